//! Keeps committed records from a leader that has another history, also after a restart.
//! `docs/protocol/committed-offset.md` has the rules.
//!
//! Differs from Kafka, which forgets its high watermark at a restart, and compares only offsets and
//! epochs.
//!
//! **A leader with another history, from end to end.** `driver/driver/history.rs` has
//! `storage/committed.rs` store the committed offset. After a restart, this module compares the
//! batch before that offset with the leader's, and never truncates the batch.
//! `core/history/snapshot.rs` checks a leader that has only a snapshot. After a contradiction,
//! `core/contradiction.rs` halts the node or lets it go on, and `storage/contradiction.rs` stores
//! the contradiction.

mod snapshot;

use alloc::boxed::Box;

use bytes::Bytes;

pub(crate) use self::snapshot::SnapshotCheck;
use crate::ids::{Instant, Offset, OffsetAndEpoch};
use crate::message::{FetchOutcome, FetchResponse, Received};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Follower, Role};
use crate::rpc::Handled;

/// An offset below which a replica has known its log to be committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Committed {
    /// The end of the committed records.
    pub offset: Offset,
    /// The replica has never known a higher offset.
    pub is_exact: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct History {
    /// The committed offset that the directory had at the start.
    stored: Committed,
    /// This replica has led, or has found no contradiction in its latest leader's log.
    is_verified: bool,
}

/// A follower's pending comparison. Every Fetch in that role belongs to it until it ends.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Comparison {
    /// The last committed record.
    pub(crate) record: Offset,
    /// The local batch with that record, once the driver has read it.
    pub(crate) batch: Option<Bytes>,
    /// The follower had accepted this leader, and has lost its connection since.
    pub(crate) is_repeated: bool,
}

/// The result of a comparison.
enum Evidence {
    SameBatch,
    /// The logs diverge here, below the committed offset.
    Contradiction(OffsetAndEpoch),
    /// The local batch is unreadable.
    NoLocalBatch,
    /// This snapshot has replaced the leader's batch.
    OnlySnapshot(OffsetAndEpoch),
}

impl History {
    pub(crate) fn new(mut stored: Committed, log_end: Offset) -> History {
        // A damaged log can end below its committed offset.
        if stored.offset > log_end {
            stored = Committed { offset: log_end, is_exact: false };
        }
        History { stored, is_verified: false }
    }

    /// Requires a comparison with the next leader, even if that is a known voter.
    pub(crate) fn distrust(&mut self) {
        self.is_verified = false;
    }

    /// Notes a high watermark, which makes up for what a crash has cost the stored offset.
    pub(crate) fn on_high_watermark(&mut self, offset: Offset) {
        self.stored.is_exact |= offset >= self.stored.offset;
    }
}

impl Replica {
    /// The offset below which this replica never truncates.
    pub fn known_committed(&self) -> Committed {
        let stored = self.history.stored;
        Committed { offset: stored.offset.max(self.committed), ..stored }
    }

    /// The end of the records that a leader of this replica's history must have. No such leader
    /// truncates the log of a sole voter, whose vote it needed.
    pub fn protected_end(&self) -> Offset {
        if self.dispute.stored.is_some() && self.is_only_voter() {
            return self.log.end();
        }
        self.known_committed().offset
    }

    /// The offset whose batch the replica needs as an [`Input::LastBatch`](crate::io::Input).
    #[inline]
    pub fn batch_to_compare(&self) -> Option<Offset> {
        let record = self.record_to_compare()?;
        let is_loaded = match self.comparison() {
            Some(comparison) => comparison.batch.is_some(),
            None => self.has_last_batch(),
        };
        if is_loaded { None } else { Some(record.offset) }
    }

    pub(crate) fn on_last_batch(&mut self, batch: Option<Bytes>) {
        match &mut self.role {
            Role::Follower(Follower { comparison: Some(comparison), .. }) => {
                comparison.batch = batch
            }
            _ => self.set_last_batch(batch),
        }
    }

    /// Begins a comparison with the leader that this replica has just started to follow.
    pub(crate) fn begin_comparison(&mut self) {
        match (self.next_record_to_compare(), &mut self.role) {
            (Some(record), Role::Follower(role)) => {
                let comparison = Comparison { record, batch: None, is_repeated: false };
                role.comparison = Some(Box::new(comparison));
                self.history.is_verified = false;
            }
            _ => self.end_comparison(),
        }
    }

    /// Compares the logs again after a lost connection. The next connection may reach a node that
    /// was wiped, and that leads the same epoch under the same id.
    ///
    /// The history stays verified, so that the election of another voter needs no comparison.
    #[cold]
    pub(crate) fn repeat_comparison(&mut self) {
        let Some(record) = self.next_record_to_compare() else { return };
        let Role::Follower(role) = &mut self.role else { return };
        role.comparison = Some(Box::new(Comparison { record, batch: None, is_repeated: true }));
        // What the previous connection has shown need not hold for the next one.
        role.is_announced = false;
        if role.running_download().is_none() {
            role.snapshot_check = SnapshotCheck::NotStarted;
        }
    }

    /// The last committed record, if the log still has it and no comparison is pending.
    fn next_record_to_compare(&self) -> Option<Offset> {
        let end = self.protected_end();
        let is_needed = end > self.log.start() && self.record_to_compare().is_none();
        is_needed.then(|| Offset(end.0 - 1))
    }

    /// Whether a leader needs no comparison, provided that it has addressed this replica.
    pub(crate) fn trusts(&self, leader: crate::NodeId) -> bool {
        self.history.is_verified
            && self.dispute.stored.is_none()
            && self.voters().find(leader).is_some()
    }

    pub(crate) fn end_comparison(&mut self) {
        self.history.is_verified = true;
        if let Role::Follower(role) = &mut self.role {
            role.comparison = None;
        }
    }

    #[inline]
    pub(crate) fn comparison(&self) -> Option<&Comparison> {
        match &self.role {
            Role::Follower(role) => role.comparison.as_deref(),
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

    /// Handles the response to a comparison. Without proof of two histories, the next ordinary
    /// Fetch decides.
    #[cold]
    pub(crate) fn compare_committed(
        &mut self,
        cx: &mut Context<'_>,
        response: &FetchResponse<Received>,
    ) -> Handled {
        let Some(Comparison { record, batch, .. }) = self.comparison() else {
            return Handled::BackOff;
        };
        let evidence = match &response.outcome {
            FetchOutcome::Records(received) => match received.first_offsets() {
                Some(offsets) if offsets.contains(record) => match batch {
                    Some(ours) if received.begins_with(ours) => Evidence::SameBatch,
                    Some(_) => Evidence::Contradiction(self.log.end_and_epoch()),
                    None => Evidence::NoLocalBatch,
                },
                // The leader's log ends just before the record. Any other empty response is retried.
                None if response.high_watermark == Some(*record) => {
                    Evidence::Contradiction(OffsetAndEpoch::new(*record, self.epoch))
                }
                _ => return Handled::BackOff,
            },
            FetchOutcome::Diverging(end) if (Offset::ZERO..*record).contains(&end.offset) => {
                Evidence::Contradiction(*end)
            }
            // A higher offset is that of a snapshot which has replaced the record.
            FetchOutcome::Diverging(id) | FetchOutcome::Snapshot(id) => Evidence::OnlySnapshot(*id),
        };
        match evidence {
            Evidence::Contradiction(at) => {
                return self.on_contradiction(cx, at);
            }
            Evidence::SameBatch => self.set_contradiction(cx, None),
            Evidence::NoLocalBatch => {}
            Evidence::OnlySnapshot(id) => {
                if !self.admit_snapshot(id) {
                    return Handled::Done;
                }
            }
        }
        self.accept_leader(cx.now);
        Handled::Done
    }

    /// Ends the comparison with a leader that has just responded.
    fn accept_leader(&mut self, now: Instant) {
        let is_repeated = self.comparison().is_some_and(|comparison| comparison.is_repeated);
        let is_progress = !is_repeated && !self.is_in_grace();
        self.end_comparison();
        // A leader that answers only the comparisons must still reach the fetch timeout.
        if is_progress && let Role::Follower(role) = &mut self.role {
            role.on_receiving(now + self.config.fetch_timeout);
        }
    }

    /// Whether a snapshot has a later epoch than the last committed record, but no later offset.
    pub(crate) fn contradicts_snapshot(&self, id: OffsetAndEpoch) -> bool {
        let end = self.known_committed().offset;
        id.offset <= end && id.epoch > self.log.epoch_before(end)
    }
}
