//! The leader's append path, which corresponds to Kafka's `BatchAccumulator`.
//!
//! Proposals collect in the *open batch* until the leader *seals* it: assigns offsets and appends
//! it to the log. A proposal never spans batches, so its records commit atomically.
//!
//! The linger is an upper bound (ADR 5). The batch is sealed earlier if all local appends are
//! durable, if a voter's Fetch is waiting, or at the size limit. Except at that limit, sealing
//! waits for an immediate [`Tick`](crate::io::Input::Tick), so that queued proposals share a batch.

use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use crate::ids::{Epoch, Instant, NodeId, Offset};
use crate::io::{Batch, Content, Event, NotAppended, ProposalId, Write};
use crate::message::ControlRecord;
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::{BOOTSTRAP_OFFSET, Voter};

#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct OpenBatch {
    records: Vec<Bytes>,
    /// Each proposal with its record count, in the order of `records`.
    pub(crate) proposals: Vec<(ProposalId, usize)>,
    records_len: usize,
    opened: Option<Instant>,
}

/// The largest vector capacity, in records or proposals, that carries over to the next batch.
const RETAINED_CAPACITY: usize = 1024;

/// The length of a record batch's header (record batch v2).
const BATCH_HEADER_LEN: usize = 61;

fn varint_len(value: usize) -> usize {
    // Zigzag encoding doubles a non-negative number.
    let bits = usize::BITS - (value << 1).leading_zeros();
    usize::try_from(bits.div_ceil(7)).unwrap_or(usize::MAX).max(1)
}

/// The encoded size of a data record: attributes, timestamp delta, offset delta, null key, value
/// and header count.
fn record_len(offset_delta: usize, value_len: usize) -> usize {
    let body = 1 + 1 + varint_len(offset_delta) + 1 + varint_len(value_len) + value_len + 1;
    varint_len(body) + body
}

fn control_record_len(offset_delta: usize, record: &ControlRecord) -> usize {
    // A compact length is the unsigned varint of `len + 1`. Halving undoes the zigzag doubling.
    let compact = |len: usize| varint_len((len + 1).div_ceil(2));
    let value_len = match record {
        ControlRecord::LeaderChange { voters, granting, .. } => {
            2 + 4
                + compact(voters.len())
                + 5 * voters.len()
                + compact(granting.len())
                + 5 * granting.len()
                + 1
        }
        ControlRecord::KRaftVersion(_) => 2 + 2 + 1,
        ControlRecord::Voters(voters) => {
            let voter_len = |voter: &Voter| {
                let endpoints: usize = voter
                    .endpoints
                    .iter()
                    .map(|(name, endpoint)| {
                        let (name, host) = (name.as_str().len(), endpoint.host.len());
                        compact(name) + name + compact(host) + host + 2 + 1
                    })
                    .sum();
                4 + 16 + compact(voter.endpoints.len()) + endpoints + 2 + 2 + 1 + 1
            };
            // A reassignment's target is a tagged field: three-byte tag, size, epoch and voter ids.
            let target_len = voters.target().map_or(0, |target| {
                let len = 4 + 4 * target.voters().len();
                3 + compact(len - 1) + len
            });
            2 + compact(voters.len())
                + voters.iter().map(|(_, voter)| voter_len(voter)).sum::<usize>()
                + 1
                + target_len
        }
        ControlRecord::SnapshotHeader { .. } => 2 + 8 + 1,
        ControlRecord::SnapshotFooter => 2 + 1,
    };
    // The key is a version and a type, two bytes each.
    let body = 1 + 1 + varint_len(offset_delta) + 1 + 4 + varint_len(value_len) + value_len + 1;
    varint_len(body) + body
}

impl OpenBatch {
    fn len_with(&self, records: &[Bytes]) -> usize {
        let added: usize = records
            .iter()
            .enumerate()
            .map(|(i, value)| record_len(self.records.len() + i, value.len()))
            .sum();
        BATCH_HEADER_LEN + self.records_len + added
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }
}

impl Replica {
    /// Adds a proposal to the open batch, or rejects it with `Event::NotAppended`.
    pub(crate) fn on_propose(
        &mut self,
        cx: &mut Context<'_>,
        id: ProposalId,
        epoch: Epoch,
        records: Vec<Bytes>,
    ) {
        let refused = match &self.role {
            Role::Leader(leader) if epoch == self.epoch => {
                let bytes = OpenBatch::default().len_with(&records);
                let waiting = leader.uncommitted_bytes() + leader.open.records_len;
                if records.is_empty() || records.iter().any(Bytes::is_empty) {
                    Some(NotAppended::Empty)
                } else if bytes > self.config.max_batch_bytes {
                    Some(NotAppended::TooLarge { bytes, limit: self.config.max_batch_bytes })
                } else if waiting > 0 && waiting + bytes > self.config.max_uncommitted_bytes {
                    Some(NotAppended::QueueFull)
                } else {
                    None
                }
            }
            _ => Some(NotAppended::NotLeader { epoch: self.epoch, leader: self.other_leader() }),
        };
        if let Some(reason) = refused {
            cx.output.events.push(Event::NotAppended { id, reason });
            return;
        }
        if let Role::Leader(leader) = &self.role
            && !leader.open.is_empty()
            && leader.open.len_with(&records) > self.config.max_batch_bytes
        {
            if leader.is_paused() {
                let reason = NotAppended::QueueFull;
                return cx.output.events.push(Event::NotAppended { id, reason });
            }
            self.seal_open_batch(cx);
        }
        if let Role::Leader(leader) = &mut self.role {
            let open = &mut leader.open;
            open.opened.get_or_insert(cx.now);
            open.records_len = open.len_with(&records) - BATCH_HEADER_LEN;
            open.proposals.push((id, records.len()));
            open.records.extend(records);
        }
    }

    /// The time to seal the open batch. `None` if it is empty or appends are paused.
    pub(crate) fn linger_deadline(&self, now: Instant) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        let opened = leader.open.opened.filter(|_| !leader.is_paused())?;
        let seal_now =
            !self.log.has_unflushed_appends() || leader.has_parked_voter(self.voters.voters());
        Some(if seal_now { now } else { opened + self.config.linger })
    }

    /// Appends the open batch to the log, and reports the offsets of each proposal.
    pub(crate) fn seal_open_batch(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.open.is_empty() {
            return;
        }
        // The driver takes the vector, so allocate another for a batch of similar size.
        let capacity = leader.open.records.len().min(RETAINED_CAPACITY);
        let next = OpenBatch { records: Vec::with_capacity(capacity), ..OpenBatch::default() };
        let mut open = core::mem::replace(&mut leader.open, next);
        let encoded_len = BATCH_HEADER_LEN + open.records_len;
        let (base, end) =
            self.append_own(cx, open.records.len(), encoded_len, Content::Data(open.records));
        let mut next = base;
        for (id, count) in open.proposals.drain(..) {
            let proposal_end = next.plus(count);
            let event = Event::Appended { id, base: next, end: proposal_end, epoch: self.epoch };
            cx.output.events.push(event);
            next = proposal_end;
        }
        assert!(next == end, "every record belongs to a proposal");
        if let Role::Leader(leader) = &mut self.role {
            open.proposals.shrink_to(RETAINED_CAPACITY);
            leader.open.proposals = open.proposals;
        }
        self.on_log_grown(cx);
    }

    /// Appends the LeaderChange record (KIP-595). The voter set follows (KIP-853) if the log lacks
    /// it, the leader's entry is outdated, or a reassignment must continue in this epoch.
    pub(crate) fn append_start_of_epoch(&mut self, cx: &mut Context<'_>, granting: Vec<NodeId>) {
        let voters = self.voters.voters().clone();
        let mut records = vec![ControlRecord::LeaderChange {
            leader: self.config.node,
            voters: voters.ids().collect(),
            granting,
        }];
        // A new address waits for another voter to test it (`address.rs`).
        let waits = self.has_new_address() && !self.is_only_voter();
        let kept = voters.find(self.config.node).filter(|_| waits).cloned();
        let mine = kept.unwrap_or_else(|| self.config.voter());
        let is_new = self.voters.voters_offset() == Some(BOOTSTRAP_OFFSET);
        let has_moved = voters.find(self.config.node).is_some_and(|stored| *stored != mine);
        let has_target = self.inherit_target(cx.now);
        if self.voters.kraft_version().is_reconfigurable() && (is_new || has_moved || has_target) {
            records.push(ControlRecord::KRaftVersion(self.voters.kraft_version()));
            records.push(ControlRecord::Voters(voters.with_updated(self.config.node, mine)));
        }
        self.append_control(cx, records);
    }

    /// Appends and applies a batch of control records. Returns the offset of the last record.
    pub(crate) fn append_control(
        &mut self,
        cx: &mut Context<'_>,
        records: Vec<ControlRecord>,
    ) -> Offset {
        let stamp = |record| match record {
            ControlRecord::Voters(voters) => ControlRecord::Voters(self.stamp_target(voters)),
            other => other,
        };
        let records: Vec<ControlRecord> = records.into_iter().map(stamp).collect();
        let encoded_len = BATCH_HEADER_LEN
            + records
                .iter()
                .enumerate()
                .map(|(i, record)| control_record_len(i, record))
                .sum::<usize>();
        let (base, _) =
            self.append_own(cx, records.len(), encoded_len, Content::Control(records.clone()));
        let mut last = base;
        for (i, record) in records.into_iter().enumerate() {
            last = base.plus(i);
            self.apply_control(cx.now, last, record);
        }
        self.on_log_grown(cx);
        last
    }

    fn append_own(
        &mut self,
        cx: &mut Context<'_>,
        count: usize,
        encoded_len: usize,
        content: Content,
    ) -> (Offset, Offset) {
        let (base, end) = (self.log.end(), self.log.end().plus(count));
        let batch = Batch { base, end, epoch: self.epoch, encoded_len, content };
        let write = self.outbox.write(cx, Write::Append(batch));
        self.log.append(write, self.epoch, base, end);
        if let Role::Leader(leader) = &mut self.role {
            leader.on_appended(end, encoded_len);
        }
        (base, end)
    }

    /// Applies a control record. Voters and kraft.version take effect before they commit (KIP-853).
    pub(crate) fn apply_control(&mut self, now: Instant, offset: Offset, record: ControlRecord) {
        match record {
            ControlRecord::KRaftVersion(version) => self.voters.add_kraft_version(offset, version),
            ControlRecord::Voters(set) => {
                if let Role::Leader(leader) = &mut self.role {
                    let deadline = now + self.config.check_quorum_timeout();
                    leader.on_voters(self.voters.voters(), &set, deadline);
                }
                self.voters.add_voters(offset, set);
            }
            ControlRecord::LeaderChange { voters, .. } => {
                self.on_leader_change_record(offset, &voters);
            }
            ControlRecord::SnapshotHeader { .. } | ControlRecord::SnapshotFooter => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_those_of_the_worked_encodings() {
        // A NoOpRecord of 4 bytes takes 72 bytes as a batch.
        assert_eq!(BATCH_HEADER_LEN + record_len(0, 4), 72);
        // A LeaderChange record with one voter takes 91 bytes as a batch.
        let change = ControlRecord::LeaderChange {
            leader: NodeId(1),
            voters: vec![NodeId(1)],
            granting: vec![NodeId(1)],
        };
        assert_eq!(BATCH_HEADER_LEN + control_record_len(0, &change), 91);
        assert_eq!(
            [varint_len(0), varint_len(63), varint_len(64), varint_len(8191), varint_len(8192)],
            [1, 1, 2, 2, 3]
        );
    }
}
