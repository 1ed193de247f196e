//! Clears the ELRs that a config or feature change makes stale.
//!
//! Under another `min.insync.replicas`, a leader can commit messages that its ELR lacks (KIP-966).
//! A partition without a leader commits nothing, so it keeps its candidates.
//!
//! The event that writes the change clears every such ELR. If there are many, a [`Clearing`] first
//! removes most of them in steps. That is not enough by itself: ELRs fill again between the steps.

use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId, PartitionSet};
use quorate_wire::Uuid;
use quorate_wire::metadata::{ClearElrRecord, MetadataRecord, PartitionChangeRecord};

use crate::brokers::Brokers;
use crate::turn::Turn;
use crate::turn::request::{Postponed, Reply};

/// One topic, or all topics.
type Scope = Option<Uuid>;

/// The ELRs of partitions with a leader, in the topics that a change covers.
#[derive(Default)]
pub(crate) struct StaleElrs {
    /// Records for the batch of the change itself.
    pub(crate) topics: Vec<MetadataRecord>,
    /// The scopes in which each partition needs its own record.
    by_partition: Vec<Scope>,
    scopes: Vec<Scope>,
}

impl StaleElrs {
    /// Adds a topic, or all topics if the name is empty.
    pub(crate) fn add(&mut self, latest: &Metadata, topic: &str) {
        let scope = latest.topic_by_name(topic).map(|topic| topic.id());
        self.scopes.push(scope);
        if latest.partitions_in_topic(PartitionSet::Leaderless, scope, None).any(has_elr) {
            // Differs from Kafka, whose ClearElrRecord leaves offline partitions without candidates.
            self.by_partition.push(scope);
        } else {
            let record = ClearElrRecord { topic_name: topic.to_owned(), ..Default::default() };
            self.topics.push(MetadataRecord::ClearElr(record));
        }
    }

    /// The ELRs for turning that feature on or off. While it is off, a config change clears
    /// nothing, so no ELR of a partition with a leader may outlive the switch.
    pub(crate) fn of_feature_switch(latest: &Metadata) -> StaleElrs {
        let mut stale = StaleElrs::default();
        if stale_in(latest, &[None]).next().is_some() {
            stale.add(latest, "");
        }
        stale
    }

    /// Returns the records to append before the change, in the same event. They need not fit into
    /// one batch, because clearing such an ELR is safe even if the change is never committed.
    pub(crate) fn partitions(&self, latest: &Metadata) -> Vec<MetadataRecord> {
        stale_in(latest, &self.by_partition).map(clear).collect()
    }

    /// Starts a [`Clearing`] if the ELRs exceed one batch, and returns whether it has. The request is
    /// then handled again afterwards. It waits only once, so ELRs that keep filling cannot starve it.
    ///
    /// Every change waits behind a postponed one, which would otherwise overwrite it.
    pub(crate) fn postpone(
        &self,
        brokers: &mut Brokers,
        turn: &mut Turn<'_, '_>,
        reply: &Reply,
    ) -> bool {
        let limit = turn.config().atomic_partitions;
        let is_large = || stale_in(turn.latest(), &self.scopes).nth(limit).is_some();
        if reply.was_postponed || !(brokers.is_clearing() || is_large()) {
            return false;
        }
        let request = Postponed::new(turn, reply);
        brokers.queue_clearing(Clearing { scopes: self.scopes.clone(), cursor: None, request });
        true
    }
}

/// A pass that clears ELRs, and the request that waits for it.
pub(crate) struct Clearing {
    /// The remaining scopes. The last is the current one.
    scopes: Vec<Scope>,
    /// The last partition visited in it.
    cursor: Option<PartitionId>,
    request: Postponed,
}

impl Clearing {
    /// Clears the next ELRs. Returns the pass if more remain, and resumes the request otherwise.
    pub(crate) fn step(mut self, brokers: &mut Brokers, turn: &mut Turn<'_, '_>) -> Option<Self> {
        let records = self.visit(turn);
        let result = brokers.append(turn, records);
        // The request itself meets the same error, and reports it.
        if result.is_ok() && !self.scopes.is_empty() {
            return Some(self);
        }
        turn.requests.resumed.push(self.request);
        None
    }

    fn visit(&mut self, turn: &Turn<'_, '_>) -> Vec<MetadataRecord> {
        let limit = turn.config().step_partitions.max(1);
        let (mut records, mut visits) = (Vec::new(), 0);
        while let Some(&scope) = self.scopes.last()
            && visits < limit
        {
            let mut rest =
                turn.latest().partitions_in_topic(PartitionSet::WithElr, scope, self.cursor);
            let before = visits;
            for partition in rest.by_ref().take(limit - visits) {
                visits += 1;
                self.cursor = Some(partition.id());
                if has_leader(partition) {
                    records.push(clear(partition));
                }
            }
            if rest.next().is_none() {
                self.scopes.pop();
                self.cursor = None;
                // A topic without an ELR costs a search too.
                visits = visits.max(before + 1);
            }
        }
        turn.cx.spend(visits);
        records
    }
}

fn stale_in<'a>(latest: &'a Metadata, scopes: &[Scope]) -> impl Iterator<Item = Partition<'a>> {
    let with_elr = scopes
        .iter()
        .flat_map(|scope| latest.partitions_in_topic(PartitionSet::WithElr, *scope, None));
    with_elr.filter(|partition| has_leader(*partition))
}

fn has_leader(partition: Partition<'_>) -> bool {
    partition.leader() != NO_LEADER
}

fn has_elr(partition: Partition<'_>) -> bool {
    !partition.elr().is_empty() || !partition.last_known_elr().is_empty()
}

fn clear(partition: Partition<'_>) -> MetadataRecord {
    let cleared = |list: &[i32]| (!list.is_empty()).then(Vec::new);
    MetadataRecord::PartitionChange(PartitionChangeRecord {
        topic_id: partition.id().topic,
        partition_id: partition.id().index,
        eligible_leader_replicas: cleared(partition.elr()),
        last_known_elr: cleared(partition.last_known_elr()),
        ..Default::default()
    })
}
