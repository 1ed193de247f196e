//! The planner's view of the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_balance::{Broker, BrokerState, Layout, Partition};
use quorate_metadata::{Metadata, NO_LEADER};

use crate::configs::flags::DRAINING;
use crate::partitions::is_replica_lost;
use crate::placement::is_cordoned;

/// Builds a layout without sizes, in which `emptied`, draining and unregistered brokers give up
/// their replicas. Partitions that are offline or being reassigned are pinned.
pub fn layout(metadata: &Metadata, emptied: &[i32]) -> Layout {
    let (mut layout, mut brokers) = (Layout::default(), BTreeMap::new());
    for broker in metadata.brokers() {
        let id = broker.id();
        let state = match emptied.contains(&id) || DRAINING.is_set(metadata, id) {
            true if broker.is_fenced() => BrokerState::Dead,
            true => BrokerState::Draining,
            false if broker.is_active() && !is_cordoned(broker) => BrokerState::Active,
            false => BrokerState::Held,
        };
        brokers.insert(
            id,
            Broker { id, rack: broker.rack().map(str::to_owned), state, capacity: None },
        );
    }
    for topic in metadata.topics(None) {
        let name: Arc<str> = topic.name().into();
        for partition in metadata.topic_partitions(topic.id()) {
            let mut replicas = partition.replicas().to_vec();
            replicas.retain(|id| !partition.removing_replicas().contains(id));
            for &id in &replicas {
                brokers.entry(id).or_insert(Broker {
                    id,
                    rack: None,
                    state: BrokerState::Dead,
                    capacity: None,
                });
            }
            let is_lost = |id: &i32| {
                !partition.isr().contains(id)
                    && metadata.broker(*id).is_some()
                    && is_replica_lost(metadata, partition, *id)
            };
            let lost = replicas.iter().copied().filter(is_lost).collect();
            let pinned = partition.is_reassigning() || partition.leader() == NO_LEADER;
            layout.partitions.push(Partition {
                topic: name.clone(),
                partition: partition.id().index,
                replicas,
                size: 0,
                write_rate: 0,
                lost,
                pinned,
            });
        }
    }
    layout.brokers = brokers.into_values().collect();
    layout
}
