//! Keeps committed records from a leader that has another history, also after a restart.
//! `docs/protocol/committed-offset.md` has the rules.
//!
//! Differs from Kafka, which forgets its high watermark at a restart, and compares only offsets and
//! epochs.

use alloc::format;
use alloc::string::String;

use bytes::Bytes;

use crate::ids::{Offset, OffsetAndEpoch};
use crate::message::{FetchOutcome, FetchResponse, Received};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::rpc::Handled;
use crate::wording::term;

/// An offset below which a replica has known its log to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Committed {
    pub offset: Offset,
    /// The replica has never known a higher offset.
    pub is_exact: bool,
}

/// The stored state for which the released `Recovered` has no field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// The result of [`Replica::is_retired`].
    pub is_retired: bool,
    /// The result of [`Replica::known_committed`]. With `None`, the replica compares no batches,
    /// and its driver need not call [`Replica::load_last_batch`] before Fetch responses.
    pub committed: Option<Committed>,
}

impl From<bool> for Stored {
    fn from(is_retired: bool) -> Stored {
        Stored { is_retired, committed: None }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    pub(crate) stored: Option<Committed>,
    /// This replica has led, or has found no contradiction in its latest leader's log.
    is_verified: bool,
    /// A leader has contradicted a committed record.
    is_contradicted: bool,
}

/// A follower's pending comparison. Every Fetch in that role belongs to it until it ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Comparison {
    /// The last committed record.
    pub(crate) record: Offset,
    /// The local batch with that record, once the driver has read it.
    pub(crate) batch: Option<Bytes>,
}

impl History {
    pub(crate) fn new(stored: Option<Committed>, log_end: Offset) -> History {
        let stored = stored.map(|stored| match stored.offset <= log_end {
            true => stored,
            false => Committed { offset: log_end, is_exact: false },
        });
        History { stored, ..History::default() }
    }

    /// Notes a high watermark, which makes up for what a crash has cost the stored offset.
    pub(crate) fn on_high_watermark(&mut self, offset: Offset) {
        if let Some(stored) = &mut self.stored {
            stored.is_exact |= offset >= stored.offset;
        }
    }
}

impl Replica {
    /// The offset below which this replica never truncates.
    #[doc(hidden)]
    pub fn known_committed(&self) -> Committed {
        let stored = self.history.stored.unwrap_or_default();
        Committed { offset: stored.offset.max(self.committed), ..stored }
    }

    /// Begins a comparison with the leader that this replica has just started to follow.
    pub(crate) fn begin_comparison(&mut self) {
        let end = self.known_committed().offset;
        let is_needed = self.history.stored.is_some()
            && end > self.log.start()
            && self.record_to_compare().is_none();
        match &mut self.role {
            Role::Follower(role) if is_needed => {
                role.comparison = Some(Comparison { record: Offset(end.0 - 1), batch: None });
                self.history.is_verified = false;
            }
            _ => self.end_comparison(),
        }
    }

    /// Whether a leader needs no comparison, provided that it has addressed this replica.
    pub(crate) fn trusts(&self, leader: crate::NodeId) -> bool {
        self.history.is_verified && self.voters().find(leader).is_some()
    }

    pub(crate) fn end_comparison(&mut self) {
        self.history.is_verified = self.history.stored.is_some();
        if let Role::Follower(role) = &mut self.role {
            role.comparison = None;
        }
    }

    #[inline]
    pub(crate) fn comparison(&self) -> Option<&Comparison> {
        match &self.role {
            Role::Follower(role) => role.comparison.as_ref(),
            _ => None,
        }
    }

    /// The position to fetch from, while a local batch must be compared with the leader's copy.
    #[inline]
    pub(crate) fn record_to_compare(&self) -> Option<OffsetAndEpoch> {
        match self.comparison() {
            // A leader's own epoch matches at every offset of its log.
            Some(comparison) => Some(OffsetAndEpoch::new(comparison.record, self.epoch)),
            None => self.last_record_before_edit(),
        }
    }

    /// Ends the comparison. Without proof of two histories, the next ordinary Fetch decides.
    #[cold]
    pub(crate) fn compare_committed(
        &mut self,
        cx: &mut Context<'_>,
        response: &FetchResponse<Received>,
    ) -> Handled {
        let Some(Comparison { record, batch }) = self.comparison() else { return Handled::BackOff };
        let contradiction = match &response.outcome {
            FetchOutcome::Records(received) => match received.batches.first() {
                Some(theirs) if (theirs.base..theirs.end).contains(record) => {
                    let differs = batch.as_ref().is_some_and(|ours| *ours != theirs.bytes);
                    differs.then(|| self.log.end_and_epoch())
                }
                // The leader's log ends just before the record. Any other empty response is retried.
                None if response.high_watermark == Some(*record) => {
                    Some(OffsetAndEpoch::new(*record, self.epoch))
                }
                _ => return Handled::BackOff,
            },
            // A higher offset is that of a snapshot which has replaced the record.
            FetchOutcome::Diverging(end) => {
                (Offset::ZERO..*record).contains(&end.offset).then_some(*end)
            }
            FetchOutcome::Snapshot(_) => None,
        };
        if let Some(at) = contradiction {
            return self.on_contradiction(cx, at);
        }
        self.end_comparison();
        if let Role::Follower(role) = &mut self.role {
            role.on_receiving(cx.now + self.config.fetch_timeout);
        }
        Handled::Done
    }

    /// Whether a snapshot has a later epoch than the last committed record, but no later offset.
    pub(crate) fn contradicts_snapshot(&self, id: OffsetAndEpoch) -> bool {
        let end = self.known_committed().offset;
        id.offset <= end && id.epoch > self.log.epoch_before(end)
    }

    /// Refuses a leader whose log lacks a record that this replica knows to be committed.
    pub(crate) fn on_contradiction(&mut self, cx: &mut Context<'_>, at: OffsetAndEpoch) -> Handled {
        self.history.is_contradicted |= !self.is_election_state_lost();
        self.refuse_leader(cx, "lacks records that this node knows to be committed", at);
        Handled::BackOff
    }

    /// The text of the alarm `two-histories`.
    pub(crate) fn two_histories_alarm(&self) -> Option<String> {
        let fault = self.integrity_fault.as_ref().filter(|_| self.history.is_contradicted)?;
        let (me, leader) = (self.config.node, fault.leader);
        let format = match self.voters_offset() {
            Some(_) => "`quorate format --no-initial-controllers`",
            None => "`quorate format --repair`",
        };
        Some(format!(
            "node {me} has committed records, below offset {}, that leader {leader} (epoch {}) \
             does not have, so it keeps its log and does not follow. {}To keep the history of node \
             {me}, stop node {leader} and its followers, and then restart the nodes that refuse \
             it. To keep the history of node {leader}, stop the nodes that refuse it. Once the \
             kept side has a leader, move the directories of the stopped nodes aside, and start \
             them on new ones from {}",
            fault.high_watermark,
            fault.epoch,
            term("First stop the brokers, which can set their partitions aside. ", ""),
            term(
                format!(
                    "{format}. Before you start the brokers, see two-histories in \
                     docs/operating/troubleshooting.md"
                ),
                "`Format::joining`".into()
            )
        ))
    }
}
