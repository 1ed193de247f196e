//! The faults that the metadata shows by itself, without any history. A command can therefore also
//! find them under a Java leader.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::Endpoint;
use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_maintenance::condition::Condition;
use quorate_maintenance::min_isr::Files;
use quorate_metadata::{Metadata, PartitionSet};
use quorate_rpc::diagnostics::describe_alarm;
use quorate_wire::message::ClusterHealth;

use super::census::Counts;
use super::{MAX_BROKERS, MAX_EXAMPLES, add_broker, format_partitions, partition_name};
use crate::turn::bounds::{count, shorten};

/// Describes a cluster from its metadata alone, in one pass over all partitions. A broker that
/// restarts is listed as down.
pub fn describe_metadata(metadata: &Metadata, files: Files) -> ClusterHealth {
    let counts = Counts::of(metadata, files);
    let mut health = describe(metadata, Some(&counts));
    for broker in metadata.brokers() {
        let has_replicas = counts.brokers.get(&broker.id()).map(|own| own.replicas > 0);
        add_broker(&mut health, broker.id(), Condition::in_log(broker, has_replicas));
    }
    health
}

/// Describes everything but the state of the brokers.
pub(super) fn describe(latest: &Metadata, counts: Option<&Counts>) -> ClusterHealth {
    let mut health =
        ClusterHealth { partitions: count(latest.partition_count()), ..Default::default() };
    add_offline(&mut health, latest);
    let (suspended, names) = latest.suspended_topics();
    health.suspended_count = count(suspended);
    health.suspended = names.take(MAX_EXAMPLES).map(shorten).collect();
    health.information = shared_addresses(latest);
    if let Some(counts) = counts {
        health.under_min_isr = Some(counts.under_min_isr.clone());
        health.under_replicated = Some(counts.under_replicated.clone());
        health.single_copy = Some(counts.single_copy.clone());
        health.unknown_min_isr = count(counts.unknown_min_isr);
        add_endless_reassignments(&mut health, latest, counts);
    }
    health
}

fn add_offline(health: &mut ClusterHealth, latest: &Metadata) {
    health.offline_count = count(latest.offline_partition_count());
    let runs = |id: &i32| latest.broker(*id).is_some_and(|broker| !broker.is_fenced());
    let mut awaited = BTreeSet::new();
    for partition in latest.partitions_in(PartitionSet::Leaderless, None).take(MAX_EXAMPLES) {
        let name = partition_name(latest, partition.id());
        let candidates = [partition.isr(), partition.elr(), partition.last_known_elr()];
        if candidates.iter().all(|ids| ids.is_empty()) && partition.replicas().iter().all(runs) {
            health.without_candidate.push(name.clone());
        }
        health.offline.push(name);
        // Under a Java leader, the ELR can name a broker that has deleted its copy.
        let elr = partition.elr().iter().filter(|id| partition.replicas().contains(id));
        awaited.extend(partition.isr().iter().chain(elr).take(MAX_BROKERS).copied());
    }
    health.awaited_brokers = awaited.into_iter().collect();
}

/// A replica that a reassignment is adding never counts as missing, so no other finding shows this.
fn add_endless_reassignments(health: &mut ClusterHealth, latest: &Metadata, counts: &Counts) {
    let receivers = counts.brokers.iter().filter(|(_, own)| own.adding.count > 0);
    let unregistered = receivers.filter(|(id, _)| latest.broker(**id).is_none());
    for (&id, own) in unregistered.take(MAX_EXAMPLES) {
        let cause = format!(
            "broker {id} is not registered, so the reassignment of {} cannot end",
            format_partitions(&own.adding)
        );
        let step = "Start that broker, or cancel the reassignment with \
                    `kafka-reassign-partitions.sh --cancel` or `quorate moves cancel`";
        let alarm = Alarm::new(AlarmKind::StalledMoves, NodeId(id), cause, step);
        health.alarms.push(describe_alarm(alarm));
    }
}

/// This is no finding, because an unused local listener is often the same on all brokers.
fn shared_addresses(latest: &Metadata) -> Vec<String> {
    let mut owners = BTreeMap::<_, BTreeSet<i32>>::new();
    for broker in latest.brokers().filter(|broker| !broker.is_fenced()) {
        for listener in &broker.record().end_points {
            owners.entry((listener.host.as_str(), listener.port)).or_default().insert(broker.id());
        }
    }
    let shared = owners.into_iter().filter(|(_, ids)| ids.len() > 1);
    let lines = shared.take(MAX_EXAMPLES).map(|((host, port), ids)| {
        let named = Vec::from_iter(ids.iter().take(MAX_EXAMPLES).map(i32::to_string));
        let more = if ids.len() > named.len() { ", ..." } else { "" };
        format!(
            "brokers {}{more} advertise the same address, {}. Clients of that listener may reach \
             only one of them",
            named.join(", "),
            Endpoint::new(&shorten(host), port)
        )
    });
    lines.collect()
}
