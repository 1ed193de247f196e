//! Fences *retired* nodes, whose logs predate a disaster recovery, from the recovered quorum.
//!
//! `quorate recover` advances the offset by more than any log can grow. The gap identifies an older
//! log without any stored list, so the knowledge survives restarts, snapshots, Java leaders and
//! voter changes. ADR 19 has the reasons.
//!
//! The rejection is a top-level error. It carries no epoch, so the retired voters cannot learn the
//! new epoch and depose the leader with a higher one.
//!
//! A replica retires only when its own request is rejected at the address of one of its committed
//! voters. Anything else only raises an alarm, because it can come from a copy that was restored
//! elsewhere as a rehearsal. The retirement is stored, and only an operator undoes it.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;

use crate::alarms::{Alarm, AlarmKind};
use crate::ids::{Endpoint, Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::io::Write;
use crate::message::{
    ErrorCode, FetchRequest, Received, Request, Response, Unreachable, VoteRequest,
};
use crate::outbox::{Context, RequestKind};
use crate::replica::Replica;
use crate::role::Role;
use crate::voters::VoterSet;
use crate::wording::term;

/// The least amount by which a recovery advances the log end offset.
pub const RECOVERY_OFFSET_MARGIN: i64 = 1 << 48;

/// The least amount by which a recovery advances the epoch.
pub const RECOVERY_EPOCH_MARGIN: i32 = 1_000_000;

/// The top-level error for a node from before a recovery.
pub(crate) const REJECTION: ErrorCode = ErrorCode::INVALID_VOTER_KEY;

fn page() -> &'static str {
    term("docs/operating/recover.md#retired-voters", "\"Backup and recovery\" in the manual")
}

/// The evidence of a recovery that a replica has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Retirement {
    /// Whether a recovered quorum has replaced this replica's own.
    pub(crate) is_retired: bool,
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

/// Whether a Vote request is a *log check*: a pre-vote in epoch 0. Nobody grants it, and only a
/// node whose log is a recovery ahead of the sender's responds with `REJECTION`.
pub(crate) fn is_log_check(request: &VoteRequest) -> bool {
    request.pre_vote && request.epoch == Epoch(0) && request.voter.is_none()
}

/// Whether a Fetch compares the record at offset 0 (`history.rs`). Only its epoch distinguishes it
/// from the Fetch of an empty log, whose response reveals the new epoch.
fn is_first_record_comparison(fetch: &FetchRequest) -> bool {
    let is_anonymous = !fetch.replica.id.is_replica();
    is_anonymous && fetch.offset == Offset::ZERO && fetch.last_fetched_epoch > Epoch(0)
}

impl Replica {
    pub(crate) fn is_recovered(&self) -> bool {
        self.log.end().0 >= RECOVERY_OFFSET_MARGIN
    }

    /// Whether a recovery separates the sender's log from this replica's. If so, raises an alarm.
    #[inline]
    pub(crate) fn crosses_recovery(&mut self, now: Instant, request: &Request) -> bool {
        if self.is_from_recovered_quorum(request) {
            self.raise_recovered_copy(now);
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
            Request::Fetch(fetch) if is_first_record_comparison(fetch) => {
                (fetch.replica, is_old_epoch(fetch.last_fetched_epoch))
            }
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
        if is_rejected && sender.id.is_replica() {
            // A retired sender that knows the new epoch must be listening at a new voter's address.
            let knows_epoch = match request {
                Request::Vote(vote) => !is_old_epoch(vote.epoch),
                Request::BeginQuorumEpoch(begin) => !is_old_epoch(begin.epoch),
                _ => false,
            };
            if knows_epoch && self.voters.voters().find(sender.id).is_some() {
                self.retirement.displaced.insert(sender.id);
            }
            let alarm = if is_older { self.older_log(sender) } else { self.other_side(sender.id) };
            self.raise(now, alarm);
        } else if self.voters.voters().contains(&sender) {
            self.retirement.displaced.remove(&sender.id);
        }
        is_rejected
    }

    /// The alarm for a retired sender, which may be a broker with partitions to preserve.
    fn older_log(&self, sender: ReplicaKey) -> Alarm {
        let (me, id) = (self.config.node, sender.id);
        let (log, page) = (term("metadata log", "log"), page());
        let which = match self.voters.voters().find(id) {
            Some(_) => format!("If the new voter {id} runs elsewhere, leave that one running"),
            None => String::from(term(
                "If it is a broker, run `quorate recover install` on it",
                "To use it again, start it with an empty directory and state",
            )),
        };
        let cause = format!(
            "node {me} rejects node {sender}, whose {log} is from before the quorum was recovered",
        );
        let step = format!("Stop it, and keep its directories. {which}. See {page}");
        Alarm::new(AlarmKind::RetiredVoter, id, cause, step)
    }

    /// Both nodes raise this alarm about each other, so it must not blame either.
    fn other_side(&self, peer: NodeId) -> Alarm {
        let cause = format!(
            "node {} and node {peer} are from different sides of a recovery, or have different \
             plans",
            self.config.node,
        );
        let step = format!(
            "Keep the side that has the new leader running, and all directories. See {}",
            page(),
        );
        Alarm::new(AlarmKind::RetiredVoter, peer, cause, step)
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
        from: NodeId,
        response: Result<Response<Received>, Unreachable>,
    ) -> Result<Response<Received>, Unreachable> {
        let rejection = Unreachable::TopLevel(REJECTION);
        let error = match &response {
            Ok(Response::Vote(response)) => Some(response.error),
            Ok(Response::BeginQuorumEpoch(response)) => Some(response.error),
            Ok(_) => None,
            Err(_) => return response,
        };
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

    /// Handles a peer's `REJECTION` of this replica's request.
    #[cold]
    pub(crate) fn on_rejected(&mut self, cx: &mut Context<'_>, from: NodeId, kind: RequestKind) {
        let is_voter = self.address_of(from).is_some_and(|at| self.has_committed_voter_at(&at));
        self.on_unreachable(cx, from, kind, Unreachable::TopLevel(REJECTION));
        // A comparison is anonymous. The next Fetch tells the recovered quorum whom it rejects.
        if kind == RequestKind::Fetch && self.comparison().is_some() {
            return self.end_comparison();
        }
        if self.log.end() == Offset::ZERO || self.retirement.is_retired || self.storage_failed {
            return;
        }
        if self.may_be_newer_side(kind) {
            if from.is_replica() {
                self.raise(cx.now, self.other_side(from));
            }
            // The other roles find out when they fetch. A leader never fetches. Neither does a
            // candidate that a voter without pre-vote sends from one election into the next.
            if is_voter && matches!(kind, RequestKind::BeginQuorumEpoch | RequestKind::Vote) {
                self.send_log_check(cx, from);
            }
        } else if is_voter {
            self.retirement.is_retired = true;
            self.outbox.write(cx, Write::Retired);
            // A vote that is still in flight must not elect this replica.
            self.outbox.forget_requests();
            if matches!(self.role, Role::Leader(_)) {
                self.become_resigned(cx, "a recovery has replaced its quorum");
            }
        } else {
            self.raise_recovered_copy(cx.now);
        }
    }

    /// Whether the peer that rejected a request of this kind may be the retired one of the two.
    /// Both sides of a recovery reject each other's election requests.
    fn may_be_newer_side(&self, kind: RequestKind) -> bool {
        if kind.is_fetch() || kind == RequestKind::LogCheck {
            return false;
        }
        // The epoch does not matter for a Vote, which is rejected only for its log end.
        let has_new_epoch = is_epoch_gap(Epoch(0), self.epoch);
        self.is_recovered() || (has_new_epoch && kind != RequestKind::Vote)
    }

    fn send_log_check(&mut self, cx: &mut Context<'_>, voter: NodeId) {
        let Some(to) = self.voter_destination(voter) else { return };
        let (replica, epoch) = (self.config.key(), Epoch(0));
        let log_end = OffsetAndEpoch::new(self.log.end(), epoch);
        let check = VoteRequest { voter: None, replica, epoch, log_end, pre_vote: true };
        self.outbox.request(cx, to, Request::Vote(check), self.config.request_timeout);
    }

    /// The address of a leader, voter or bootstrap server. The ids of identity probes have none.
    fn address_of(&self, destination: NodeId) -> Option<Endpoint> {
        match (&self.role, usize::try_from((-2i32).saturating_sub(destination.0))) {
            (_, Ok(server)) => self.config.bootstrap_servers.get(server).cloned(),
            (Role::Follower(role), _) if role.leader == destination => {
                self.leader_destination(role).map(|to| to.endpoint)
            }
            _ => self.voter_endpoint(destination).cloned(),
        }
    }

    /// Whether another voter has this address. Voters change one at a time, so the committed set is
    /// the latest one or the one before it, even while the high watermark is unknown.
    fn has_committed_voter_at(&self, address: &Endpoint) -> bool {
        let has_address = |voters: &VoterSet| {
            let mut others = voters.ids().filter(|id| *id != self.config.node);
            others.any(|id| voters.endpoint(id, &self.config.default_listener) == Some(address))
        };
        let uncertain = self.voters.voters_offset().filter(|at| *at >= self.committed);
        let previous = uncertain.map(|at| self.voters.voters_at(at)).filter(|it| !it.is_empty());
        has_address(self.voters.voters()) && previous.is_none_or(has_address)
    }

    fn raise_recovered_copy(&mut self, now: Instant) {
        let me = self.config.node;
        let cause = format!("node {me} has heard from a recovered copy of its cluster");
        let step = format!(
            "If the copy replaces this node's quorum, stop this node and keep its directories. If \
             it is a rehearsal, stop or isolate the copy. See {}",
            page(),
        );
        self.raise(now, Alarm::new(AlarmKind::RetiredVoter, me, cause, step));
    }

    /// Whether this replica has learned that a recovery has replaced its quorum. An alarm with its
    /// node id does not prove that, because a new voter can have the id of a retired one.
    pub fn is_retired(&self) -> bool {
        self.retirement.is_retired
    }
}

pub(crate) fn own_retirement(me: NodeId) -> Alarm {
    let cause = format!("node {me} is retired: a recovery or restore has replaced its quorum");
    let step = format!(
        "Stop this node, and keep its directories. To reuse it, or to abandon the recovery, see \
         {}",
        page(),
    );
    Alarm::new(AlarmKind::RetiredVoter, me, cause, step)
}
