//! One replica of a data partition: its message log and, on the leader, the ISR and high watermark.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::Uuid;
use quorate_wire::message::{
    AlterPartitionRequestPartition, AlterPartitionResponsePartition, IsrBrokerState,
};

use super::model::{Model, Partition};
use crate::clock::Micros;

/// A produced message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Message {
    pub(super) offset: usize,
    pub(super) leader_epoch: i32,
    /// Distinguishes messages with the same offset and epoch, which must not exist.
    produced_at: Micros,
}

#[derive(Debug, Default)]
pub(super) struct Replica {
    pub(super) log: Vec<Message>,
    /// The number of messages that survive a power cut.
    pub(super) flushed: usize,
    pub(super) directory: Uuid,
    /// Its directory has failed, so it neither leads nor fetches.
    pub(super) is_offline: bool,
    pub(super) leader: Option<Leader>,
    /// The last time at which it acknowledged messages as the leader.
    pub(super) acknowledged_at: Micros,
    /// The bytes on its disk, and those that it must copy before it can keep up. Only the scenario
    /// `incidents` counts them.
    pub(super) stored_bytes: u64,
    pub(super) missing_bytes: u64,
}

/// The state of one leader epoch.
#[derive(Debug)]
pub(super) struct Leader {
    id: i32,
    epoch: i32,
    partition_epoch: i32,
    min_isr: usize,
    isr: Vec<i32>,
    /// Replicas proposed for the ISR in this partition epoch. The high watermark waits for them.
    ///
    /// Differs from Kafka: a rejection does not clear them, because the simulated network can still
    /// deliver an earlier copy of the request.
    proposed: BTreeSet<i32>,
    followers: BTreeMap<i32, Follower>,
    elected_at: Micros,
    /// The high watermark, or the start offset of the epoch if that is higher.
    required_end: usize,
}

#[derive(Clone, Copy, Debug)]
struct Follower {
    broker_epoch: i64,
    end: usize,
    fetched_at: Micros,
}

/// A follower's Fetch request.
pub(super) struct Fetch {
    pub(super) broker: i32,
    pub(super) broker_epoch: i64,
    pub(super) leader_epoch: i32,
}

impl Replica {
    /// Becomes the leader or a follower, as the metadata says.
    pub(super) fn on_metadata(&mut self, now: Micros, id: i32, state: &Partition, min_isr: usize) {
        match &mut self.leader {
            _ if state.leader != id || self.is_offline => self.leader = None,
            Some(leader) if leader.epoch == state.leader_epoch => {
                leader.min_isr = min_isr;
                leader.set_isr(state.epoch, &state.isr);
            }
            _ => {
                self.leader = Some(Leader {
                    id,
                    epoch: state.leader_epoch,
                    partition_epoch: state.epoch,
                    min_isr,
                    isr: state.isr.clone(),
                    proposed: BTreeSet::new(),
                    followers: BTreeMap::new(),
                    elected_at: now,
                    required_end: self.log.len(),
                });
            }
        }
    }

    /// Appends a message with `acks=all`, if this is a leader with enough in-sync replicas.
    pub(super) fn produce(&mut self, now: Micros) {
        if let Some(leader) = self.leader.as_ref().filter(|it| it.isr.len() >= it.min_isr) {
            let offset = self.log.len();
            self.log.push(Message { offset, leader_epoch: leader.epoch, produced_at: now });
        }
    }

    /// Advances the high watermark, and returns the messages that this acknowledges.
    pub(super) fn acknowledge(&mut self) -> &[Message] {
        // KIP-966: the high watermark stands still below the min ISR, which keeps the ELR complete.
        let Some(leader) = self.leader.as_mut().filter(|it| it.isr.len() >= it.min_isr) else {
            return &[];
        };
        let others = leader.isr.iter().chain(&leader.proposed).filter(|id| **id != leader.id);
        let ends = others.map(|id| leader.followers.get(id).map_or(0, |follower| follower.end));
        let from = leader.required_end;
        leader.required_end = ends.min().unwrap_or(self.log.len()).max(from);
        &self.log[from..leader.required_end]
    }

    /// Sends one Fetch to `source` and handles the response. Returns whether it truncated the log.
    pub(super) fn fetch(&mut self, now: Micros, fetch: &Fetch, source: &mut Replica) -> bool {
        let Some(leader) = source.leader.as_mut().filter(|it| it.epoch == fetch.leader_epoch)
        else {
            return false;
        };
        // KIP-101, KIP-279: divergence is found by leader epochs, not by comparing messages.
        let last_epoch = |log: &[Message]| log.last().map_or(-1, |message| message.leader_epoch);
        let end_of = |log: &[Message], epoch| log.partition_point(|it| it.leader_epoch <= epoch);
        let source_end = end_of(&source.log, last_epoch(&self.log));
        let end = source_end.min(end_of(&self.log, last_epoch(&source.log[..source_end])));
        if end < self.log.len() {
            self.log.truncate(end);
            self.flushed = self.flushed.min(end);
            return true;
        }
        let follower = Follower { broker_epoch: fetch.broker_epoch, end, fetched_at: now };
        leader.followers.insert(fetch.broker, follower);
        self.log.extend_from_slice(&source.log[end..]);
        false
    }

    pub(super) fn last_epoch(&self) -> Option<i32> {
        self.log.last().map(|message| message.leader_epoch)
    }

    pub(super) fn holds(&self, message: &Message) -> bool {
        self.log.get(message.offset) == Some(message)
    }
}

impl Leader {
    /// Proposes to remove the followers that have not fetched since `oldest`, or else to add one
    /// that has caught up.
    pub(super) fn propose_isr(
        &mut self,
        oldest: Micros,
        metadata: &Model,
        own_epoch: i64,
    ) -> Option<AlterPartitionRequestPartition> {
        let fetched_at = |id| self.followers.get(&id).map_or(self.elected_at, |it| it.fetched_at);
        let is_in_sync = |id: &i32| *id == self.id || fetched_at(*id) >= oldest;
        let isr: Vec<i32> = if self.isr.iter().all(is_in_sync) {
            let (id, _) = self.followers.iter().find(|(id, follower)| {
                let epoch = follower.broker_epoch;
                !self.isr.contains(id)
                    && is_in_sync(id)
                    && follower.end >= self.required_end
                    && metadata.is_active(**id)
                    && (epoch == -1 || metadata.registration(**id, epoch).is_some())
            })?;
            self.proposed.insert(*id);
            self.isr.iter().chain([id]).copied().collect()
        } else {
            self.isr.iter().copied().filter(is_in_sync).collect()
        };
        let with_epoch = |broker_id| {
            let fetched_with = self.followers.get(&broker_id).map_or(-1, |it| it.broker_epoch);
            let broker_epoch = if broker_id == self.id { own_epoch } else { fetched_with };
            IsrBrokerState { broker_id, broker_epoch, ..Default::default() }
        };
        Some(AlterPartitionRequestPartition {
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            new_isr_with_epochs: isr.into_iter().map(with_epoch).collect(),
            ..Default::default()
        })
    }

    /// Uses the ISR of a successful response before the metadata log delivers it.
    pub(super) fn on_altered(&mut self, response: &AlterPartitionResponsePartition) {
        if response.error_code == 0 && response.leader_epoch == self.epoch {
            self.set_isr(response.partition_epoch, &response.isr);
        }
    }

    /// Stops waiting for a rejected replica, as Kafka does. The network must deliver no late copies.
    pub(super) fn withdraw_proposal(&mut self) {
        self.proposed.clear();
    }

    fn set_isr(&mut self, partition_epoch: i32, isr: &[i32]) {
        if partition_epoch > self.partition_epoch {
            self.partition_epoch = partition_epoch;
            self.isr = isr.to_vec();
            self.proposed.clear();
        }
    }
}
