//! Fences *retired* nodes, whose logs predate a disaster recovery, from the recovered quorum.
//!
//! `quorate recover` advances the offset by more than any log can grow. The gap identifies an older
//! log without any stored list, so the knowledge survives restarts, snapshots, Java leaders and
//! voter changes. ADR 19 has the reasons.
//!
//! The rejection is a top-level error. It carries no epoch, so the retired voters cannot learn the
//! new epoch and depose the leader with a higher one.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use crate::alarms::AlarmKind;
use crate::ids::{Epoch, Instant, NodeId, Offset, ReplicaKey};
use crate::message::{ErrorCode, Received, Request, Response, Unreachable};
use crate::outbox::RequestKind;
use crate::replica::Replica;

/// The least amount by which a recovery advances the log end offset.
pub const RECOVERY_OFFSET_MARGIN: i64 = 1 << 48;

/// The least amount by which a recovery advances the epoch.
pub const RECOVERY_EPOCH_MARGIN: i32 = 1_000_000;

/// The top-level error for a node from before a recovery.
pub(crate) const REJECTION: ErrorCode = ErrorCode::INVALID_VOTER_KEY;

const PAGE: &str = "docs/operating/recover.md#retired-voters";

/// The evidence of a recovery that a replica has seen since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Retirement {
    /// The node of a recovered quorum that has rejected this replica. The replica does not
    /// campaign until that node responds normally, or a leader serves it.
    pub(crate) rejected_by: Option<NodeId>,
    /// Voters at whose address another directory responds. Their responses are discarded, because a
    /// retired Java voter adopts the epoch of any request, and can later report a higher one.
    displaced: BTreeSet<NodeId>,
}

/// Whether a recovery lies between two log ends. Half of the margin suffices, because the retired
/// voters may have kept appending. An empty log is never retired.
fn is_offset_gap(old: Offset, new: Offset) -> bool {
    old > Offset::ZERO && new.0.saturating_sub(old.0) >= RECOVERY_OFFSET_MARGIN / 2
}

fn is_epoch_gap(old: Epoch, new: Epoch) -> bool {
    new.0.saturating_sub(old.0) >= RECOVERY_EPOCH_MARGIN / 2
}

impl Replica {
    fn is_recovered(&self) -> bool {
        self.log.end().0 >= RECOVERY_OFFSET_MARGIN
    }

    /// Whether a recovery separates the sender's log from this replica's. If so, raises an alarm.
    #[inline]
    pub(crate) fn crosses_recovery(&mut self, now: Instant, request: &Request) -> bool {
        if self.is_from_recovered_quorum(request) {
            self.raise_own_retirement(now);
            return true;
        }
        self.is_recovered() && self.audit_sender(now, request)
    }

    fn audit_sender(&mut self, now: Instant, request: &Request) -> bool {
        let is_old_log = |end| is_offset_gap(end, self.log.end());
        let is_old_epoch = |epoch| is_epoch_gap(epoch, self.log.last_epoch());
        // Unknown directory ids do not prove that the sender is the retired node: it may have been
        // recovered from a different plan.
        let mut is_foreign = false;
        let (sender, is_older) = match request {
            Request::Vote(vote) => (vote.replica, is_old_log(vote.log_end.offset)),
            Request::Fetch(fetch) => (fetch.replica, is_old_log(fetch.offset)),
            Request::FetchSnapshot(fetch) => (fetch.replica, is_old_log(fetch.snapshot.offset)),
            Request::UpdateVoter(update) => (update.voter, is_old_epoch(update.epoch)),
            Request::BeginQuorumEpoch(begin) => {
                is_foreign = self.is_foreign(begin.voter);
                (ReplicaKey::new(begin.leader, None), is_old_epoch(begin.epoch))
            }
            Request::EndQuorumEpoch(end) => {
                let successors = &end.preferred_candidates;
                is_foreign = !successors.is_empty()
                    && successors.iter().all(|key| self.is_foreign(Some(*key)));
                (ReplicaKey::new(end.leader, None), is_old_epoch(end.epoch))
            }
            _ => return false,
        };
        let is_rejected = is_older || is_foreign;
        if is_rejected {
            // A retired sender that knows the new epoch must be listening at a new voter's address.
            let knows_epoch = match request {
                Request::Vote(vote) => !is_old_epoch(vote.epoch),
                Request::BeginQuorumEpoch(begin) => !is_old_epoch(begin.epoch),
                _ => false,
            };
            if knows_epoch && self.voters.voters().find(sender.id).is_some() {
                self.retirement.displaced.insert(sender.id);
            }
            let message = match is_older {
                true => self.older_log(sender),
                false => self.other_side(sender.id),
            };
            self.raise(now, AlarmKind::RetiredVoter, sender.id, message);
        } else if self.voters.voters().contains(&sender) {
            self.retirement.displaced.remove(&sender.id);
        }
        is_rejected
    }

    /// The alarm text for a retired sender, which may be a broker with partitions to preserve.
    fn older_log(&self, sender: ReplicaKey) -> String {
        let (me, id) = (self.config.node, sender.id);
        let which = match self.voters.voters().find(id) {
            Some(_) => format!("If the new voter {id} runs elsewhere, leave that one running"),
            None => "If it is a broker, run `quorate recover install` on it".into(),
        };
        format!(
            "node {me} rejects node {sender}, whose metadata log is from before the quorum was \
             recovered. Stop it, and keep its directories. {which}. See {PAGE}"
        )
    }

    /// Both nodes raise this alarm about each other, so it must not blame either.
    fn other_side(&self, peer: NodeId) -> String {
        format!(
            "node {} and node {peer} are from different sides of a recovery, or have different \
             plans. Keep the side that has the new leader running, and all directories. See {PAGE}",
            self.config.node
        )
    }

    /// Whether a peer names a voter `key` that is missing from this voter's dynamic voter set.
    fn is_foreign(&self, key: Option<ReplicaKey>) -> bool {
        let is_dynamic = self.voters.kraft_version_offset().is_some_and(|at| at < self.committed);
        is_dynamic && self.is_voter() && key.is_some_and(|key| !self.voters.voters().contains(&key))
    }

    /// Whether the recovered quorum has reached this replica at the address of a new voter.
    fn is_from_recovered_quorum(&self, request: &Request) -> bool {
        let (epoch, is_foreign) = match request {
            Request::Vote(vote) => (vote.epoch, is_offset_gap(self.log.end(), vote.log_end.offset)),
            Request::BeginQuorumEpoch(begin) => {
                let has_history = self.log.end() > Offset::ZERO;
                (begin.epoch, has_history && self.is_foreign(begin.voter))
            }
            _ => return false,
        };
        is_foreign && is_epoch_gap(self.log.last_epoch(), epoch)
    }

    /// Whether to ignore a leader's announcement that may be meant for this directory's successor.
    /// With its epoch, retired voters could depose the new leader. The evidence is too weak for an
    /// alarm: a voter that is only far behind finds the leader through its own requests.
    #[inline]
    pub(crate) fn may_cross_recovery(&self, request: &Request) -> bool {
        let (epoch, named) = match request {
            Request::BeginQuorumEpoch(begin) => (begin.epoch, begin.voter.as_slice()),
            Request::EndQuorumEpoch(end) => (end.epoch, &end.preferred_candidates[..]),
            _ => return false,
        };
        // An epoch that is out of range has its own error.
        is_epoch_gap(self.log.last_epoch(), epoch)
            && self.epoch.may_jump_to(epoch)
            && self.log.end() > Offset::ZERO
            && !named.contains(&self.config.key())
    }

    /// Replaces the response of a possibly retired voter with an error, so that neither its epoch
    /// nor its leader is adopted.
    #[inline]
    pub(crate) fn screen_response(
        &mut self,
        now: Instant,
        (from, kind): (NodeId, RequestKind),
        response: Result<Response<Received>, Unreachable>,
    ) -> Result<Response<Received>, Unreachable> {
        let rejection = Unreachable::TopLevel(REJECTION);
        let error = match &response {
            Ok(Response::Vote(response)) => Some(response.error),
            Ok(Response::BeginQuorumEpoch(response)) => Some(response.error),
            Ok(Response::TopLevel(REJECTION)) | Err(Unreachable::TopLevel(REJECTION)) => {
                self.on_rejected(now, from, kind);
                return response;
            }
            Ok(_) => None,
            Err(_) => return response,
        };
        let is_served =
            matches!(&response, Ok(Response::Fetch(fetch)) if fetch.error == ErrorCode::NONE);
        self.retirement.rejected_by.take_if(|by| *by == from || is_served);
        if !self.is_recovered() {
            return response;
        }
        let (voters, displaced) = (self.voters.voters(), &mut self.retirement.displaced);
        displaced.retain(|id| voters.find(*id).is_some());
        match error {
            Some(ErrorCode::NONE) => _ = displaced.remove(&from),
            Some(ErrorCode::INVALID_VOTER_KEY) if voters.find(from).is_some() => {
                displaced.insert(from);
                return Err(rejection);
            }
            _ => {}
        }
        // The current leader is exempt, because the message that announced it passed these checks.
        let is_displaced = displaced.contains(&from) && self.leader() != Some(from);
        if is_displaced { Err(rejection) } else { response }
    }

    /// Handles a peer's `REJECTION`. Retired and recovered nodes reject each other's election
    /// requests, but a rejected fetch proves that this replica is the retired node.
    fn on_rejected(&mut self, now: Instant, from: NodeId, kind: RequestKind) {
        if self.log.end() == Offset::ZERO {
            return;
        }
        if kind.is_fetch() || !self.is_recovered() {
            self.retirement.rejected_by = Some(from);
            self.raise_own_retirement(now);
        } else if from.is_replica() {
            let message = self.other_side(from);
            self.raise(now, AlarmKind::RetiredVoter, from, message);
        }
    }

    fn raise_own_retirement(&mut self, now: Instant) {
        let me = self.config.node;
        self.raise(now, AlarmKind::RetiredVoter, me, own_retirement(me));
    }

    /// Whether this replica has learned that its own log is from before a recovery. An alarm with
    /// its node id does not prove that, because a new voter can have the id of a retired one.
    pub fn is_retired(&self, now: Instant) -> bool {
        let me = self.config.node;
        let alarm = self.incident(now, AlarmKind::RetiredVoter, me);
        self.retirement.rejected_by.is_some() || alarm.is_some_and(|it| it == own_retirement(me))
    }
}

fn own_retirement(me: NodeId) -> String {
    format!(
        "node {me} is retired: its quorum has been replaced with `quorate recover` or `quorate \
         restore`. Stop this node, and keep its directories. See {PAGE}"
    )
}
