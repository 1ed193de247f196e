//! Withdraws the claims to leadership that a Java controller has given to incomplete copies.
//!
//! Elections trust the ISR, the ELR and the last known leader. Only another leader can write them
//! wrongly, so a new leader corrects them once, among its activation records.
//!
//! The state shows most false claims. But one further record can make such a claim look true, for
//! example by adding a removed replica again. So each node notes those while it replays the log. A
//! snapshot cannot hold the notes. `docs/reference/controller.md` lists the states.
//!
//! **A switch from a Java leader, from end to end.** This module follows the log on every node, and
//! notes the replicas that Java has left eligible without their data.
//! `controller/service/activation.rs` appends the corrections before the leader becomes active.

use std::collections::{BTreeMap, BTreeSet};

use quorate_maintenance::leaders::{Candidates, LogRecords, Reason, Standing, choose};
use quorate_maintenance::links::Failures;
use quorate_maintenance::min_isr;
use quorate_maintenance::replicas::{is_online, is_unknown};
use quorate_metadata::{
    BROKER_RESOURCE, Metadata, NO_LEADER, Partition, PartitionId, PartitionSet, TOPIC_RESOURCE,
};
use quorate_wire::Uuid;
use quorate_wire::metadata::{
    ConfigRecord, MetadataRecord, PartitionChangeRecord, RegisterBrokerRecord,
};
use tracing::warn;

use crate::settings::schema::MIN_INSYNC_REPLICAS;

/// The evidence of false claims in the records since the last loaded snapshot.
#[derive(Default)]
pub(crate) struct FalseClaims {
    /// The brokers whose claim to a partition is false, until they join its ISR. There is at most
    /// one entry for each existing partition and broker, and Quorate's own records cause none.
    noted: BTreeSet<(PartitionId, i32)>,
    /// The previous directories of each broker that has replaced their ids, but kept their number.
    renamed: BTreeMap<i32, Vec<Uuid>>,
}

impl FalseClaims {
    /// Follows a committed record of another leader. `before` is the state that the record changes.
    #[inline]
    pub(crate) fn observe(&mut self, before: &Metadata, record: &MetadataRecord) {
        match record {
            MetadataRecord::PartitionChange(change) => self.observe_change(before, change),
            MetadataRecord::RegisterBroker(next) => self.observe_registration(before, next),
            MetadataRecord::Config(config) => self.observe_config(before, config),
            MetadataRecord::UnregisterBroker(record) => _ = self.renamed.remove(&record.broker_id),
            MetadataRecord::RemoveTopic(record) => {
                let first = (PartitionId::new(record.topic_id, i32::MIN), i32::MIN);
                let last = (PartitionId::new(record.topic_id, i32::MAX), i32::MAX);
                self.noted.extract_if(first..=last, |_| true).for_each(drop);
            }
            _ => {}
        }
    }

    fn observe_change(&mut self, before: &Metadata, change: &PartitionChangeRecord) {
        let id = PartitionId::new(change.topic_id, change.partition_id);
        // Most records of a fencing change only the ISR and the leader, and need no lookup.
        let can_hide_evidence = change.replicas.is_some()
            || change.directories.is_some()
            || change.eligible_leader_replicas.is_some()
            || change.last_known_elr.is_some();
        if can_hide_evidence && let Some(old) = before.partition(id) {
            for &broker in old.elr().iter().chain(old.last_known_elr()) {
                if is_outdated(before, old, broker) || self.is_emptied(before, old, change, broker)
                {
                    self.noted.insert((id, broker));
                }
            }
        }
        if !self.noted.is_empty() {
            for &broker in change.isr.iter().flatten() {
                self.noted.remove(&(id, broker));
            }
        }
    }

    /// Whether a change moves a replica out of a lost directory, so that it starts with an empty log.
    fn is_emptied(
        &self,
        before: &Metadata,
        old: Partition<'_>,
        change: &PartitionChangeRecord,
        broker: i32,
    ) -> bool {
        let Some(directories) = &change.directories else { return false };
        // Without an ELR, the rules for new directory ids may be restoring the last candidate.
        let elr = change.eligible_leader_replicas.as_deref().unwrap_or(old.elr());
        if elr.is_empty() {
            return false;
        }
        let replicas = change.replicas.as_deref().unwrap_or(old.replicas());
        let next = replicas.iter().zip(directories).find(|(replica, _)| **replica == broker);
        let Some((from, (_, &to))) = old.directory_of(broker).zip(next) else { return false };
        let is_renamed = self.renamed.get(&broker).is_some_and(|ids| ids.contains(&from));
        is_lost(before, broker, from) && !is_lost(before, broker, to) && !is_renamed
    }

    fn observe_registration(&mut self, before: &Metadata, next: &RegisterBrokerRecord) {
        let broker = next.broker_id;
        let Some(previous) = before.broker(broker) else { return };
        let previous = previous.directories();
        if previous.iter().all(|directory| next.log_dirs.contains(directory)) {
            return;
        }
        // Java empties the broker's ELRs at an unclean restart, so the rest have no new disk.
        if previous.len() == next.log_dirs.len() {
            self.renamed.insert(broker, previous.to_vec());
            return;
        }
        self.renamed.remove(&broker);
        for partition in before.partitions_in(PartitionSet::Elr(broker), None) {
            // The replica may have been in the directory that is gone.
            if partition.directory_of(broker).is_some_and(is_unknown) {
                self.noted.insert((partition.id(), broker));
            }
        }
    }

    /// While the ELR feature is off, Java keeps the ELRs at a change of the minimum ISR size. A
    /// higher minimum then hides that leaders have committed without them.
    fn observe_config(&mut self, before: &Metadata, config: &ConfigRecord) {
        if config.name != MIN_INSYNC_REPLICAS.name || before.elr_enabled() {
            return;
        }
        // A batch can change many topics, so each record visits only the partitions of its own.
        let mut only_topic = None;
        if config.resource_type == TOPIC_RESOURCE {
            let Some(topic) = before.topic_by_name(&config.resource_name) else { return };
            only_topic = Some(topic.id());
        }
        let after = only_topic.map(|topic| PartitionId::new(topic, -1));
        for partition in before.partitions_in(PartitionSet::WithElr, after) {
            if only_topic.is_some_and(|topic| topic != partition.id().topic) {
                break;
            }
            for &broker in partition.elr() {
                if is_outdated(before, partition, broker) {
                    self.noted.insert((partition.id(), broker));
                }
            }
        }
    }

    /// Returns the records that withdraw all false claims. The passes of the active controller then
    /// elect leaders, and select last known leaders, from the claims that remain.
    pub(crate) fn corrections(&self, latest: &Metadata) -> LogRecords {
        let with_elr = latest.partitions_in(PartitionSet::WithElr, None);
        // An invalid leader comes from an unclean election, and never reports its recovery.
        let recovering = latest.partitions_in(PartitionSet::Recovering, None);
        let others = recovering.filter(|partition| {
            partition.elr().is_empty() && partition.last_known_elr().is_empty()
        });
        let mut changes = LogRecords::default();
        for partition in with_elr.chain(others) {
            self.correct(latest, partition, &mut changes);
        }
        if let Some(MetadataRecord::PartitionChange(first)) = changes.first() {
            warn!(
                partitions = changes.len(),
                topic = latest.topic(first.topic_id).map(|topic| topic.name()),
                partition = first.partition_id,
                "an earlier controller left leader candidates that may lack acknowledged messages; \
                 removing them until they are in sync again"
            );
        }
        changes
    }

    fn correct(&self, latest: &Metadata, partition: Partition<'_>, changes: &mut LogRecords) {
        let leader = partition.leader();
        let has_leader = leader != NO_LEADER;
        let is_replica = |broker: i32| partition.replicas().contains(&broker);
        let is_true = |broker: i32| {
            !is_outdated(latest, partition, broker)
                && !self.noted.contains(&(partition.id(), broker))
        };
        // The pass over leaderless partitions removes their lost copies, and keeps a last candidate.
        let is_intact = |broker: i32| {
            let directory = partition.directory_of(broker).unwrap_or_default();
            !has_leader || !is_lost(latest, broker, directory)
        };
        // A sole replica has no other copy to wait for.
        let may_be_last =
            |broker: i32| !has_leader && (is_true(broker) || partition.replicas() == [broker]);
        let mut record = PartitionChangeRecord {
            isr: pruned(partition.isr(), is_replica),
            eligible_leader_replicas: pruned(partition.elr(), |id| is_true(id) && is_intact(id)),
            last_known_elr: pruned(partition.last_known_elr(), may_be_last),
            ..Default::default()
        };
        let has_changes = record != PartitionChangeRecord::default();
        record.topic_id = partition.id().topic;
        record.partition_id = partition.id().index;
        if has_leader && (!is_replica(leader) || latest.broker(leader).is_none()) {
            // No broker is available before the activation has ended.
            let standing = |_| Standing::of_kafka(false);
            changes.push_election(
                record,
                choose(Reason::CLEAN, Candidates::of(partition), &Failures::default(), standing),
            );
        } else if has_changes {
            changes.push(MetadataRecord::PartitionChange(record));
        }
    }
}

/// Returns the brokers that stay in a list, unless all do.
fn pruned(list: &[i32], stays: impl Fn(i32) -> bool) -> Option<Vec<i32>> {
    if list.iter().all(|&broker| stays(broker)) {
        return None;
    }
    Some(list.iter().copied().filter(|&broker| stays(broker)).collect())
}

/// Whether the state shows that a broker lacks committed messages: it has deleted its log because
/// it is no replica, or the leader commits without it.
fn is_outdated(metadata: &Metadata, partition: Partition<'_>, broker: i32) -> bool {
    if !partition.replicas().contains(&broker) {
        return true;
    }
    partition.leader() != NO_LEADER
        && !partition.isr().contains(&broker)
        && logged_min_isr(metadata, partition).is_some_and(|size| partition.isr().len() >= size)
}

/// The partition's minimum ISR size. With the ELR feature, the log always has a cluster default.
fn logged_min_isr(metadata: &Metadata, partition: Partition<'_>) -> Option<usize> {
    let key = MIN_INSYNC_REPLICAS.name;
    let own = metadata.config(TOPIC_RESOURCE, metadata.topic(partition.id().topic)?.name(), key);
    let text = own.or_else(|| metadata.config(BROKER_RESOURCE, "", key))?;
    Some(min_isr::parse(text).min(partition.replicas().len()))
}

fn is_lost(metadata: &Metadata, broker: i32, directory: Uuid) -> bool {
    metadata.broker(broker).is_none_or(|broker| !is_online(broker.directories(), directory))
}
