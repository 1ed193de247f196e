//! The planner's view of the metadata.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_balance::{Broker, BrokerState, Layout, MAX_BROKERS, Partition};
use quorate_metadata::{Metadata, NO_LEADER};

use crate::condition::{Permission, conditions_in_log};
use crate::flags::DRAINING;
use crate::replicas::{is_cordoned, is_replica_lost};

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
    if brokers.len() > MAX_BROKERS {
        remove_retired(&mut brokers, metadata, emptied);
    }
    layout.brokers = brokers.into_values().collect();
    layout
}

/// Keeps these brokers from gaining replicas. Those that are being emptied still lose theirs.
pub fn hold(layout: &mut Layout, brokers: &[i32]) {
    for broker in &mut layout.brokers {
        if broker.state == BrokerState::Active && brokers.contains(&broker.id) {
            broker.state = BrokerState::Held;
        }
    }
}

/// Leaves out the brokers that hold nothing and can receive nothing, except for one in each rack.
/// The planner refuses to crowd a rack while a held broker of another one may return.
fn remove_retired(brokers: &mut BTreeMap<i32, Broker>, metadata: &Metadata, emptied: &[i32]) {
    let mut kept_racks = BTreeSet::new();
    for (broker, condition) in conditions_in_log(metadata) {
        let id = broker.id();
        if condition.permits(Permission::List) || emptied.contains(&id) {
            continue;
        }
        let is_held = brokers[&id].state == BrokerState::Held;
        if !is_held || !kept_racks.insert(broker.rack()) {
            brokers.remove(&id);
        }
    }
}
