//! Decides which partitions a plan may move. A command's drain and the controller's resumption of it
//! use the same rules.

use quorate_balance::{Layout, Partition};
use quorate_metadata::Metadata;

use crate::min_isr::{Files, MinIsrs};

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

impl Selection {
    /// Pins all partitions but those that have a replica on these brokers, and can move safely.
    pub fn for_drain(
        metadata: &Metadata,
        layout: &mut Layout,
        brokers: &[i32],
        files: Files,
    ) -> Selection {
        layout.repair_only = true;
        Selection::new(metadata, layout, files, |partition| {
            partition.replicas.iter().any(|id| brokers.contains(id))
        })
    }

    /// Pins all partitions but those that are selected, and can move safely.
    pub fn new(
        metadata: &Metadata,
        layout: &mut Layout,
        files: Files,
        is_selected: impl Fn(&Partition) -> bool,
    ) -> Selection {
        let minimums = MinIsrs::new(metadata, files);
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
            let min_isr = minimums.of_replicas(&partition.topic, &partition.replicas);
            let minimum = min_isr.at_least();
            if !min_isr.is_known() && factor < 3 {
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
