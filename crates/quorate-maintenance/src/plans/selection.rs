//! Decides which partitions a plan may move. A command's drain and the controller's resumption of it
//! use the same rules.

use quorate_balance::{Layout, Partition};
use quorate_metadata::{BROKER_RESOURCE, Metadata, TOPIC_RESOURCE};

/// The selected partitions that need the operator's attention, as indexes into the layout.
#[derive(Debug, Default)]
pub struct Selection {
    /// They are offline or being reassigned, and stay.
    pub busy: Vec<usize>,
    /// They have fewer replicas than this minimum ISR, and stay.
    pub narrow: Vec<(usize, usize)>,
    /// Their minimum ISR is only in the brokers' files, and a usual value would make them narrow.
    pub assumed: Vec<usize>,
}

/// Returns a partition's minimum ISR. Any replica can become the leader, so the highest value among
/// their brokers decides. `in_file` returns the brokers' static value.
pub fn min_isr(
    metadata: &Metadata,
    topic: &str,
    replicas: &[i32],
    mut in_file: impl FnMut() -> usize,
) -> usize {
    let get =
        |kind, name: &str| metadata.config(kind, name, "min.insync.replicas")?.trim().parse().ok();
    let of_broker = |id: &i32| {
        get(BROKER_RESOURCE, &id.to_string())
            .or_else(|| get(BROKER_RESOURCE, ""))
            .unwrap_or_else(&mut in_file)
    };
    get(TOPIC_RESOURCE, topic).or_else(|| replicas.iter().map(of_broker).max()).unwrap_or(1).max(1)
}

impl Selection {
    /// Pins all partitions but those that have a replica on these brokers, and can move safely.
    pub fn for_drain(
        metadata: &Metadata,
        layout: &mut Layout,
        brokers: &[i32],
        in_file: Option<usize>,
    ) -> Selection {
        layout.repair_only = true;
        Selection::new(metadata, layout, in_file, |partition| {
            partition.replicas.iter().any(|id| brokers.contains(id))
        })
    }

    /// Pins all partitions but those that are selected, and can move safely. `in_file` is the
    /// brokers' static `min.insync.replicas`.
    pub fn new(
        metadata: &Metadata,
        layout: &mut Layout,
        in_file: Option<usize>,
        is_selected: impl Fn(&Partition) -> bool,
    ) -> Selection {
        let mut selection = Selection::default();
        for (index, partition) in layout.partitions.iter_mut().enumerate() {
            if !is_selected(partition) {
                partition.pinned = true;
                continue;
            }
            if partition.pinned {
                selection.busy.push(index);
                continue;
            }
            let old = partition.replicas.len();
            let new = layout.replication_factors.get(&*partition.topic).copied().unwrap_or(old);
            let factor = old.min(new);
            let mut is_assumed = false;
            let minimum = min_isr(metadata, &partition.topic, &partition.replicas, || {
                is_assumed = in_file.is_none();
                in_file.unwrap_or(1)
            });
            if is_assumed && factor < 3 {
                selection.assumed.push(index);
            }
            // Brokers count adding replicas when they cap the minimum, so writes would fail.
            if factor < minimum {
                partition.pinned = true;
                selection.narrow.push((index, minimum));
            }
        }
        selection
    }
}
