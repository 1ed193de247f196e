//! Decides which partitions a command may move, and what the operator must know first.

pub mod copying;
pub mod directories;
pub mod proposal;
pub mod risks;

use std::collections::BTreeMap;

use quorate_balance::{BrokerState, Layout, Partition};
use quorate_metadata::{BROKER_RESOURCE, Metadata, TOPIC_RESOURCE};

use crate::Refusal;
use crate::condition::format_registered;
use crate::min_isr::Files;
use crate::plans::{Kind, RATE, Selection, THROTTLED, hold, layout};

/// The purpose of a plan.
#[derive(Clone, Copy, Debug)]
pub enum Task<'a> {
    /// Repairs and evens out all partitions.
    Rebalance,
    /// Only repairs.
    Repair,
    /// Empties these brokers.
    Drain(&'a [i32]),
    /// Gives these topics this replication factor.
    Factor(&'a [String], usize),
}

impl<'a> Task<'a> {
    /// The kind of the stored plan.
    pub fn kind(self) -> Kind {
        match self {
            Task::Rebalance => Kind::Rebalance,
            Task::Repair => Kind::Repair,
            Task::Drain(_) => Kind::Drain,
            Task::Factor(..) => Kind::Replicas,
        }
    }

    /// The brokers to empty.
    pub fn drained(self) -> &'a [i32] {
        if let Task::Drain(ids) = self { ids } else { &[] }
    }

    /// Returns the planner's input without sizes, and warnings. The `unfit` brokers neither gain nor
    /// lose replicas, which the warnings do not mention.
    fn layout(
        self,
        metadata: &Metadata,
        files: Files,
        unfit: &[i32],
    ) -> Result<(Layout, Vec<String>), Refusal> {
        let mut layout = layout(metadata, self.drained());
        hold(&mut layout, unfit);
        layout.repair_only = !matches!(self, Task::Rebalance);
        if let Some(id) =
            self.drained().iter().find(|id| layout.brokers.iter().all(|it| it.id != **id))
        {
            let known = format_registered(metadata);
            return Err(Refusal::new(format!(
                "broker {id} is not registered, and has no replicas"
            ))
            .next(format!("the brokers are: {known}")));
        }
        if let Task::Factor(topics, factor) = self {
            if let Some(name) = topics.iter().find(|name| metadata.topic_by_name(name).is_none()) {
                return Err(Refusal::new(format!("topic {name} does not exist"))
                    .next("`quorate metadata topics` lists the topics"));
            }
            layout.replication_factors = topics.iter().map(|name| (name.clone(), factor)).collect();
        }

        let selection = self.select(metadata, &mut layout, files);
        check_held(&layout, &selection)?;
        if matches!(self, Task::Drain(_) | Task::Factor(..)) {
            check_minimum(&layout, &selection)?;
        }
        let name = |index: &usize| partition_name(&layout.partitions[*index]);
        let busy = selection.busy.iter().map(name).collect();
        let narrow = selection.narrow.iter().map(|(index, _)| name(index)).collect();
        let unknown = selection.assumed.iter().map(name).collect();

        let held = layout
            .brokers
            .iter()
            .filter(|broker| broker.state == BrokerState::Held && !unfit.contains(&broker.id));
        let having = |kind, key| {
            let is_set = |name: &&str| {
                !name.is_empty()
                    && metadata.config(kind, name, key).is_some_and(|it| !it.is_empty())
            };
            metadata.config_resources(kind).filter(is_set).map(str::to_owned).collect()
        };
        let lists: [(Vec<String>, &str); 7] = [
            (busy, "partitions that are offline or being reassigned stay where they are"),
            (
                narrow,
                "partitions with fewer replicas than min.insync.replicas stay until you lower it",
            ),
            (
                unknown,
                "min.insync.replicas is assumed to be 1; if the brokers' files set more, pass --min-isr or --bootstrap-server, or moves can block writes",
            ),
            (
                held.map(|it| it.id.to_string()).collect(),
                "fenced or cordoned brokers neither gain nor lose replicas",
            ),
            (
                having(TOPIC_RESOURCE, THROTTLED),
                "the rate will also apply to topics that already list throttled followers",
            ),
            (
                having(TOPIC_RESOURCE, "leader.replication.throttled.replicas"),
                "leader.replication.throttled.replicas can stall moves at any --rate; delete it from these topics",
            ),
            (
                having(BROKER_RESOURCE, RATE),
                "brokers with their own follower.replication.throttled.rate ignore --rate",
            ),
        ];
        let warnings = lists.into_iter().filter_map(|(names, text)| with_names(text, names));
        Ok((layout, warnings.collect()))
    }

    fn select(self, metadata: &Metadata, layout: &mut Layout, files: Files) -> Selection {
        match self {
            Task::Rebalance | Task::Repair => Selection::new(metadata, layout, files, |_| true),
            Task::Drain(brokers) => Selection::for_drain(metadata, layout, brokers, files),
            Task::Factor(..) => {
                let factors = layout.replication_factors.clone();
                Selection::new(metadata, layout, files, |partition| {
                    factors
                        .get(&*partition.topic)
                        .is_some_and(|new| *new != partition.replicas.len())
                })
            }
        }
    }
}

fn partition_name(partition: &Partition) -> String {
    format!("{}-{}", partition.topic, partition.partition)
}

fn new_factor(layout: &Layout, partition: &Partition) -> usize {
    layout.replication_factors.get(&*partition.topic).copied().unwrap_or(partition.replicas.len())
}

/// Refuses to lower a factor at the cost of a working replica.
fn check_held(layout: &Layout, selection: &Selection) -> Result<(), Refusal> {
    let movable = layout.partitions.iter().filter(|partition| !partition.pinned);
    let narrow = selection.narrow.iter().map(|(index, _)| &layout.partitions[*index]);
    for partition in movable.chain(narrow) {
        if new_factor(layout, partition) >= partition.replicas.len() {
            continue;
        }
        let mut held = layout.brokers.iter().filter(|broker| broker.state == BrokerState::Held);
        if let Some(broker) = held.find(|broker| partition.replicas.contains(&broker.id)) {
            return Err(Refusal::new(format!(
                "{} would lose a working replica, and keep that on the fenced, cordoned or \
                     impaired broker {}",
                partition_name(partition),
                broker.id
            ))
            .next("start, uncordon or drain that broker first"));
        }
    }
    Ok(())
}

/// Refuses a task that must move a partition with fewer replicas than its minimum ISR.
fn check_minimum(layout: &Layout, selection: &Selection) -> Result<(), Refusal> {
    let mut by_topic = BTreeMap::new();
    for (index, minimum) in &selection.narrow {
        let partition = &layout.partitions[*index];
        by_topic.entry(&*partition.topic).or_insert((partition, minimum));
    }
    let Some((topic, (partition, minimum))) = by_topic.first_key_value() else { return Ok(()) };
    let old = partition.replicas.len();
    let factor = new_factor(layout, partition).min(old);
    let effect = if factor < old {
        "would be acknowledged with too few copies"
    } else {
        "would fail during the move"
    };
    let name = partition_name(partition);
    let topics = Vec::from_iter(by_topic.keys().copied()).join(", ");
    Err(Refusal::new(format!(
        "{name}: the replication factor {factor} is below min.insync.replicas={minimum}, so \
             acks=all writes {effect}; affected topics: {topics}"
    ))
    .next(format!(
        "first run `kafka-configs.sh --alter --topic {topic} --add-config \
             min.insync.replicas={factor}`, and likewise for any others. If a reconciler such as \
             Strimzi's topic operator manages the topics, change its resources instead"
    )))
}

/// Returns a warning with the first names, unless there are none.
fn with_names(text: &str, names: Vec<String>) -> Option<String> {
    match names.split_at(names.len().min(3)) {
        ([], _) => None,
        (all, []) => Some(format!("{text}: {}", all.join(", "))),
        (first, rest) => Some(format!("{text}: {} and {} more", first.join(", "), rest.len())),
    }
}
