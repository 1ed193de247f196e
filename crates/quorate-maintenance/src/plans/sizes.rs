//! Plans with the sizes of replicas and directories, for the commands and for healing.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use quorate_balance::{Error, Layout, Partition, Plan};
use quorate_metadata::{Metadata, PartitionId};

use super::disks::Replica;
use super::{Disks, Fill, Name};

const MAX_ATTEMPTS: usize = 8;

/// The disks of the brokers that could be read, by id.
#[derive(Clone, Debug, Default)]
pub struct Sizes(pub BTreeMap<i32, Arc<Disks>>);

/// The directories of a broker's new replicas, where its own choice could fill one.
#[derive(Debug)]
pub struct Placement {
    /// The path for each partition.
    pub choices: Vec<(Name, String)>,
    /// The bytes that certainly fit, if the rest does only on separate volumes.
    pub shared_budget: Option<u64>,
}

/// The placements, by broker id.
pub type Placements = BTreeMap<i32, Placement>;

/// The reason why a layout has no plan.
#[derive(Clone, Debug)]
pub enum PlanError {
    /// The planner has found none.
    Planner(Error),
    /// A new replica fits into its broker, but into none of its directories.
    NoDirectory {
        /// The partition.
        name: Name,
        /// The bytes of one replica.
        size: u64,
        /// The receiver.
        broker: i32,
    },
}

impl PlanError {
    /// Whether a plan for fewer or smaller partitions may exist.
    pub fn lacks_space(&self) -> bool {
        matches!(
            self,
            PlanError::NoDirectory { .. }
                | PlanError::Planner(Error::NoSpace { .. } | Error::NoOrder { .. })
        )
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PlanError::Planner(error) => error.fmt(f),
            PlanError::NoDirectory { name: (topic, index), size, broker } => write!(
                f,
                "too little space: partition {topic}-{index} ({size} bytes) fits into no log \
                 directory of broker {broker} beside the other new replicas; add brokers or disk \
                 space, or run `quorate rebalance --disks`"
            ),
        }
    }
}

impl Sizes {
    /// Returns the active brokers whose disks are not known. They must receive nothing.
    pub fn unread(&self, metadata: &Metadata) -> Vec<i32> {
        let active = metadata.brokers().filter(|broker| broker.is_active());
        active.map(|broker| broker.id()).filter(|id| !self.0.contains_key(id)).collect()
    }

    /// Pins the partitions whose size is not known, and returns their indexes. Only an in-sync
    /// replica shows the size, because any other may be empty.
    pub fn pin_unknown(&self, metadata: &Metadata, layout: &mut Layout) -> Vec<usize> {
        let mut unknown = Vec::new();
        for (index, partition) in layout.partitions.iter_mut().enumerate() {
            if partition.pinned || partition.replicas.iter().all(|id| self.0.contains_key(id)) {
                continue;
            }
            let topic = metadata.topic_by_name(&partition.topic);
            let id = topic.map(|topic| PartitionId::new(topic.id(), partition.partition));
            let isr = id.and_then(|id| metadata.partition(id)).map_or(&[][..], |state| state.isr());
            if !isr.iter().any(|id| self.0.contains_key(id)) {
                partition.pinned = true;
                unknown.push(index);
            }
        }
        unknown
    }

    /// Returns the largest of these brokers' replicas. Among equal ones, a replica that has grown
    /// faster was catching up.
    pub fn largest(&self, brokers: &[i32], topic: &str, index: i32) -> Option<Replica> {
        let replicas = brokers.iter().filter_map(|id| self.0.get(id)?.replica(topic, index));
        replicas.max_by_key(|it| (it.size, Reverse(it.write_rate())))
    }

    /// Adds sizes, write rates and capacities to a layout.
    pub fn apply(&self, layout: &mut Layout) {
        for it in &mut layout.partitions {
            let replica = self.largest(&it.replicas, &it.topic, it.partition).unwrap_or_default();
            (it.size, it.write_rate) = (replica.size, replica.write_rate());
        }
        for broker in &mut layout.brokers {
            broker.capacity = self.0.get(&broker.id).map(|disks| {
                let has_open = disks.open().next().is_some();
                let capacities =
                    disks.directories.iter().map(|it| match it.is_cordoned && has_open {
                        true => capacity_for(it.used),
                        false => it.used + it.free,
                    });
                capacities.sum()
            });
        }
    }

    /// Plans so that each new replica fits into one directory.
    pub fn plan(&self, layout: &Layout) -> Result<(Plan, Placements), PlanError> {
        let mut layout = Cow::Borrowed(layout);
        let mut misfit = None;
        for _ in 0..MAX_ATTEMPTS {
            // After the capacities were lowered, the planner's own figures would mislead.
            let plan = quorate_balance::plan(&layout)
                .map_err(|error| misfit.take().unwrap_or(PlanError::Planner(error)))?;
            let mut placements = Placements::new();
            let mut excess = BTreeMap::new();
            for (broker, arrivals) in arrivals(&layout, &plan) {
                let Some(disks) = self.0.get(&broker).filter(|disks| disks.has_choice()) else {
                    continue;
                };
                let (placement, misfits) = place(disks, arrivals);
                placements.extend(placement.map(|placement| (broker, placement)));
                if let Some(first) = misfits.first() {
                    excess.insert(broker, misfits.iter().map(|own| own.size).sum::<u64>());
                    let name = (first.topic.to_string(), first.partition);
                    misfit = Some(PlanError::NoDirectory { name, size: first.size, broker });
                }
            }
            if excess.is_empty() {
                return Ok((plan, placements));
            }
            let loads = plan.apply(&layout).loads();
            for broker in &mut layout.to_mut().brokers {
                if let Some(excess) = excess.get(&broker.id) {
                    let fitting = loads[&broker.id].bytes.saturating_sub(*excess);
                    broker.capacity = Some(capacity_for(fitting));
                }
            }
        }
        Err(misfit.expect("only a misfit leads to another attempt"))
    }
}

/// The capacity at which the planner adds nothing to these bytes.
pub fn capacity_for(bytes: u64) -> u64 {
    bytes.div_ceil(Fill::Planned as u64) * 100
}

/// Returns each broker's new replicas, in the order of the moves.
pub fn arrivals<'a>(layout: &'a Layout, plan: &Plan) -> BTreeMap<i32, Vec<&'a Partition>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for it in &plan.moves {
        let old = &layout.partitions[it.index];
        let receivers = it.replicas.iter().filter(|id| !old.replicas.contains(id));
        receivers.for_each(|id| all.entry(*id).or_default().push(old));
    }
    all
}

/// Puts each replica into the directory with the most space, largest first, and returns those that
/// do not fit. Space that the plan frees does not count, because moves are ordered by broker.
fn place<'a>(
    disks: &Disks,
    mut arrivals: Vec<&'a Partition>,
) -> (Option<Placement>, Vec<&'a Partition>) {
    let space = |it, fill| u64::try_from(disks.space(it, fill)).unwrap_or(0);
    let total: u64 = arrivals.iter().map(|it| it.size).sum();
    if !disks.has_failed_directory && disks.open().all(|it| total <= space(it, Fill::Planned)) {
        return (None, Vec::new());
    }
    // The free and the assigned bytes.
    let mut all = BTreeMap::from_iter(disks.open().map(|it| (it, (space(it, Fill::Planned), 0))));
    let mut choices = Vec::new();
    // The broker spreads empty replicas by their number.
    arrivals.retain(|it| it.size > 0 || disks.has_failed_directory);
    arrivals.sort_by_key(|it| Reverse(it.size));
    arrivals.retain(|it| {
        let best = all.iter_mut().max_by_key(|(_, (free, _))| *free);
        let Some((index, (free, assigned))) = best.filter(|(_, (free, _))| it.size <= *free) else {
            return true;
        };
        (*free, *assigned) = (free.saturating_sub(it.size.max(1)), *assigned + it.size);
        choices
            .push(((it.topic.to_string(), it.partition), disks.directories[*index].path.clone()));
        false
    });
    let budgets = disks.open().filter_map(|a| {
        let assigned: u64 =
            all.iter().filter(|(b, _)| disks.may_share(a, **b)).map(|(_, it)| it.1).sum();
        Some(space(a, Fill::Starting)).filter(|free| assigned > *free)
    });
    (Some(Placement { choices, shared_budget: budgets.min() }), arrivals)
}
