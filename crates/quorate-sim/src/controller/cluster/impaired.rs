//! Brokers that run but do not work, and the checks of the failover from them.
//!
//! In a calm run, no session expires and no broker stops, so every fencing is an early one: for a
//! stall, or in the scenario `fencing` on false evidence. The other runs mix these faults with all
//! others, under the general checkers.

use quorate_core::Offset;
use quorate_wire::metadata::MetadataRecord;

use super::Cluster;
use crate::checkers::ensure;
use crate::clock::{Micros, SECOND};
use crate::controller::broker::{broker_id, broker_index};
use crate::controller::model::{Model, NO_LEADER, PartitionKey};
use crate::counters::Extra;
use crate::random::Random;

/// What has happened to one broker.
#[derive(Clone, Copy, Default)]
pub(super) struct Record {
    /// The start of its latest stall.
    stalled_at: Option<Micros>,
    dropped_at: Option<Micros>,
    fenced_at: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    HungDisk,
    HungMetadata,
    /// Followers cannot fetch from it, but it can fetch from them.
    Unreachable,
    NoReplication,
}

impl Cluster {
    pub(super) fn impair(&mut self, index: usize, random: &mut Random) {
        use Fault::*;
        let fault = random.pick(&[HungDisk, HungDisk, HungMetadata, Unreachable, NoReplication]);
        let until = self.now + random.within(1, 4) * self.settings.session_timeout;
        self.note(0, || format!("broker {}: {fault:?} until {until} us", broker_id(index)));
        let (outages, record) = (&mut self.brokers[index].outages, &mut self.impairments[index]);
        let is_new = record.stalled_at.is_none() || outages.metadata + 2 * SECOND < self.now;
        if matches!(fault, HungDisk | HungMetadata) && is_new {
            record.stalled_at = Some(self.now);
        }
        match fault {
            HungDisk => (outages.metadata, outages.writes) = (until, until),
            HungMetadata => outages.metadata = until,
            Unreachable => outages.listener = until,
            NoReplication => outages.replication = until,
        }
    }

    pub(super) fn check_failover(
        &mut self,
        offset: Offset,
        record: &MetadataRecord,
        [before, after]: [&Model; 2],
    ) -> Result<(), String> {
        match record {
            _ if !self.settings.is_calm => Ok(()),
            MetadataRecord::PartitionChange(it) => {
                self.check_partition((it.topic_id, it.partition_id), before, after)
            }
            _ if self.settings.impairments == 0 => Ok(()),
            MetadataRecord::BrokerRegistrationChange(it) if it.fenced > 0 => {
                self.count(Extra::StalledFenced);
                self.check_fencing(broker_index(it.broker_id), offset)
            }
            MetadataRecord::BrokerRegistrationChange(it) if it.fenced < 0 => {
                let is_held = self.is_held(broker_index(it.broker_id));
                ensure(!is_held, || format!("{} is unfenced, but has not caught up", it.broker_id))
            }
            _ => Ok(()),
        }
    }

    fn is_held(&self, index: usize) -> bool {
        self.impairments[index].fenced_at.is_some_and(|at| self.brokers[index].metadata_end <= at)
    }

    fn check_fencing(&mut self, index: usize, offset: Offset) -> Result<(), String> {
        let (id, Record { stalled_at, dropped_at, .. }) =
            (broker_id(index), self.impairments[index]);
        let is_first = !(0..self.brokers.len()).any(|other| self.is_held(other));
        self.impairments[index].fenced_at = Some(offset);
        ensure(is_first, || format!("broker {id} is fenced beside another stalled one"))?;
        let slack = self.settings.replica_lag + SECOND;
        ensure(
            stalled_at.zip(dropped_at).is_some_and(|(stall, drop)| stall <= drop + slack),
            || {
                format!(
                    "broker {id} is fenced; it stalled at {stalled_at:?}, and was dropped at {dropped_at:?}"
                )
            },
        )
    }

    fn check_partition(
        &mut self,
        key: PartitionKey,
        before: &Model,
        after: &Model,
    ) -> Result<(), String> {
        let (old, new) = (&before.partitions[&key], &after.partitions[&key]);
        if old.leader == NO_LEADER {
            return Ok(());
        }
        let leader = &self.brokers[broker_index(old.leader)];
        if leader.proposals.contains(&(key, old.epoch)) {
            for id in old.isr.iter().filter(|id| !new.isr.contains(id)) {
                self.impairments[broker_index(*id)].dropped_at = Some(self.now);
            }
        }
        if new.has_gone_offline(old) {
            self.count(if self.settings.impairments > 0 {
                Extra::StallOffline
            } else {
                Extra::LieOffline
            });
            ensure(!before.has_transactions(), || {
                format!("an early fencing takes {key:?} offline, although there are transactions")
            })?;
        }
        // The rule for a stalled broker. After proof, the unclean election waits instead.
        if self.settings.impairments == 0 {
            return Ok(());
        }
        let is_last = old.isr.len() == 1 && old.replicas.len() > 1 && old.replicas == new.replicas;
        let is_gone = new.leader == NO_LEADER || !new.isr.contains(&old.leader);
        ensure(!(is_last && is_gone && after.topics[&key.0].allows_unclean_election), || {
            format!("{key:?} allows unclean elections, and loses its last in-sync copy: {new:?}")
        })
    }
}
