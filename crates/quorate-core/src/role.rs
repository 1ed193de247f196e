//! The six roles (KIP-595, KIP-996), and the only functions that move a replica between them.
//!
//! | From | To | When |
//! |---|---|---|
//! | any | Unattached | a higher epoch without a known leader |
//! | Resigned | Unattached | the election timeout (epoch + 1) |
//! | any but the epoch's Leader | Follower | the leader, or more of its endpoints, become known |
//! | Unattached, Candidate | Prospective | a voter's election timeout |
//! | Follower | Prospective | a voter's fetch timeout, or an early round (`hints.rs`) |
//! | Prospective | Follower, or Unattached without a leader | the pre-vote is lost or times out |
//! | Prospective | Follower | the leader rejects a hinted round, or the first one (`grace.rs`) |
//! | Prospective | Candidate | the pre-vote is won, or a voter does not support it (epoch + 1) |
//! | Candidate | Leader | a majority granted its votes |
//! | Leader | Resigned | check-quorum, `Input::Resign`, a disk fault, shutdown, removal, transfer |
//!
//! Every transition cancels the requests in flight. It also cancels a snapshot download, except for
//! a pre-vote round that returns to the same leader. The election state is written if the epoch,
//! leader or vote changed, which is never so for Prospective and Resigned.

mod candidate;
mod download;
mod follower;
mod leader;
mod prospective;
mod resigned;
mod unattached;

pub(crate) use candidate::{Candidate, Rivals};
pub(crate) use download::{Download, DownloadBackoff, Mismatch};
pub(crate) use follower::{Follower, Grace, HostHint};
pub(crate) use leader::{
    Change, ChangeKind, Leader, Parked, Reassignment, Stage, TargetRequest, Window,
};
pub(crate) use prospective::{EarlyRound, Prospective, Tally};
pub(crate) use resigned::Resigned;
pub(crate) use unattached::Unattached;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

use crate::ids::{Endpoints, Epoch, Instant, NodeId, ReplicaKey};
use crate::io::{Event, NotAppended};
use crate::message::{Unreachable, VoterAnswer};
use crate::outbox::Context;
use crate::replica::Replica;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    Unattached(Unattached),
    Prospective(Prospective),
    Candidate(Candidate),
    Leader(Box<Leader>),
    Follower(Follower),
    Resigned(Resigned),
}

impl Role {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Role::Unattached(_) => "unattached",
            Role::Prospective(_) => "prospective",
            Role::Candidate(_) => "candidate",
            Role::Leader(_) => "leader",
            Role::Follower(_) => "follower",
            Role::Resigned(_) => "resigned",
        }
    }

    /// The epoch's leader, if known. It is `me` for Leader and Resigned.
    pub(crate) fn leader(&self, me: NodeId) -> Option<NodeId> {
        match self {
            Role::Unattached(role) => role.leader,
            Role::Prospective(role) => role.leader,
            Role::Candidate(_) => None,
            Role::Leader(_) | Role::Resigned(_) => Some(me),
            Role::Follower(role) => Some(role.leader),
        }
    }

    /// The snapshot download, whether it is running or paused.
    pub(crate) fn download_mut(&mut self) -> Option<&mut Download> {
        match self {
            Role::Follower(role) => role.download.as_mut(),
            Role::Prospective(role) => role.download.as_deref_mut(),
            _ => None,
        }
    }
}

impl Replica {
    /// Moves to an epoch whose leader, or the leader's endpoint, is unknown.
    pub(crate) fn become_unattached(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        leader: Option<NodeId>,
        reason: &'static str,
    ) {
        let election_deadline = self.unattached_deadline(cx.now);
        self.enter_epoch(epoch);
        let role = Unattached { leader, election_deadline };
        self.enter(cx, Role::Unattached(role), reason);
    }

    /// The election deadline on becoming Unattached. A running timer is kept, so that repeated
    /// epoch bumps cannot postpone this voter's campaign.
    fn unattached_deadline(&mut self, now: Instant) -> Option<Instant> {
        if !self.is_eligible() {
            return None;
        }
        let waiting = match &self.role {
            Role::Unattached(role) => role.election_deadline,
            Role::Candidate(role) => Some(role.election_deadline),
            Role::Resigned(role) => Some(role.election_deadline),
            // Do not keep the deadline of an early round (`hints.rs`), which is much too short.
            Role::Prospective(role) => {
                (!role.is_lost() && role.early.is_none()).then_some(role.election_deadline)
            }
            Role::Leader(_) | Role::Follower(_) => None,
        };
        Some(waiting.unwrap_or_else(|| self.fresh_election_deadline(now)))
    }

    pub(crate) fn fresh_election_deadline(&mut self, now: Instant) -> Instant {
        now + self.rng.spread(self.config.election_timeout)
    }

    pub(crate) fn become_follower(
        &mut self,
        cx: &mut Context<'_>,
        epoch: Epoch,
        leader: NodeId,
        endpoints: Endpoints,
        reason: &'static str,
    ) {
        assert!(leader != self.config.node, "a replica does not follow itself");
        assert!(!endpoints.is_empty(), "a leader is followed at its endpoints");
        let known = self.leader();
        assert!(
            epoch > self.epoch || known.is_none_or(|known| known == leader),
            "epoch {epoch} has the leader {known:?} already, not {leader}"
        );
        self.enter_epoch(epoch);
        self.end_leader_probe(leader);
        self.discovery.handovers.remove(&leader);
        // At another address, the node id may be that of another quorum's leader.
        let has_elected = known.is_none()
            && self.voted.is_some_and(|voted| voted.id == leader)
            && self.is_recorded_address(leader, &endpoints);
        let role = Follower::new(leader, endpoints, cx.now + self.config.fetch_timeout);
        self.enter(cx, Role::Follower(role), reason);
        if !(has_elected && self.trusts(leader)) {
            self.begin_comparison();
        }
    }

    /// Starts a pre-vote round, which tests for a majority without raising the epoch (KIP-996).
    pub(crate) fn become_prospective(&mut self, cx: &mut Context<'_>, reason: &'static str) {
        assert!(self.is_eligible(), "only voters campaign");
        let (leader, endpoints) = match &self.role {
            Role::Unattached(role) => (role.leader, Endpoints::new()),
            Role::Follower(role) => (Some(role.leader), role.endpoints.clone()),
            Role::Candidate(_) => (None, Endpoints::new()),
            Role::Prospective(_) | Role::Leader(_) | Role::Resigned(_) => {
                unreachable!("{} does not become prospective", self.role.name())
            }
        };
        let early = self.early(cx.now);
        let election_deadline = match early {
            Some(early) => self.early_round_deadline(cx.now, early),
            None => self.fresh_election_deadline(cx.now),
        };
        let tally = Tally::new(self.config.node, self.voters.voters());
        let offers_grace = early.is_none()
            && matches!(&self.role, Role::Follower(role) if role.grace == Grace::Available);
        let download = match &mut self.role {
            Role::Follower(role) => role.pause_download(),
            _ => None,
        };
        let role = Prospective {
            leader,
            endpoints,
            tally,
            election_deadline,
            early,
            offers_grace,
            download,
            restarts: 0,
        };
        self.enter(cx, Role::Prospective(role), reason);
        self.begin_round(true);
        self.delay_pre_votes(cx.now);
        self.try_candidacy(cx);
    }

    pub(crate) fn try_candidacy(&mut self, cx: &mut Context<'_>) {
        if let Role::Prospective(role) = &self.role
            && role.tally.is_won()
            && self.has_previous_majority(&role.tally)
        {
            self.become_candidate(cx, "won the pre-vote");
        }
    }

    pub(crate) fn become_candidate(&mut self, cx: &mut Context<'_>, reason: &'static str) {
        assert!(matches!(self.role, Role::Prospective(_)), "a pre-vote comes first");
        assert!(self.is_eligible(), "only voters campaign");
        let epoch = self.epoch.next().expect("only campaigns while an epoch is left");
        self.end_round(cx, Some(true));
        self.enter_epoch(epoch);
        self.voted = Some(self.config.key());
        let election_deadline = self.fresh_election_deadline(cx.now);
        let tally = Tally::new(self.config.node, self.voters.voters());
        let candidate = Candidate { tally, election_deadline, rivals: Rivals::None };
        let silent_leader = self.silent_leader();
        self.enter(cx, Role::Candidate(candidate), reason);
        self.begin_round(false);
        // Voters notice a lost host at different times, so their turns can collide. A split vote
        // must not wait for that host's vote (`turns.rs`).
        if let Some(leader) = silent_leader {
            self.note_response(leader, VoterAnswer::Unreachable(Unreachable::TimedOut));
        }
        self.try_leadership(cx);
    }

    pub(crate) fn try_leadership(&mut self, cx: &mut Context<'_>) {
        let Role::Candidate(role) = &self.role else {
            return;
        };
        if !role.tally.is_won() || !self.has_previous_majority(&role.tally) {
            return;
        }
        assert!(self.is_eligible(), "only voters lead");
        let granting: Vec<NodeId> = role.tally.granted().collect();
        self.end_round(cx, Some(true));
        self.voted = None;
        self.high_watermark = None;
        let mut leader = Leader::new(
            cx.now,
            self.log.end(),
            self.config.key(),
            self.voters.voters(),
            self.config.check_quorum_timeout(),
        );
        if !self.voters.kraft_version().is_reconfigurable() {
            let volatile_voters =
                self.voters.voters().with_updated(self.config.node, self.config.voter());
            leader.volatile_voters = Some(volatile_voters);
        }
        self.enter(cx, Role::Leader(Box::new(leader)), "won the election");
        self.end_comparison();
        self.append_start_of_epoch(cx, granting);
    }

    pub(crate) fn become_resigned(&mut self, cx: &mut Context<'_>, reason: &'static str) {
        let Role::Leader(leader) = &self.role else {
            unreachable!("{} does not resign", self.role.name())
        };
        let preferred = leader.successors(self.config.node, self.voters.voters());
        let role = self.resigned(cx.now, preferred);
        self.high_watermark = None;
        self.enter(cx, Role::Resigned(role), reason);
    }

    /// Creates the Resigned state, with the preferred successors ordered best first.
    pub(crate) fn resigned(&mut self, now: Instant, preferred: Vec<ReplicaKey>) -> Resigned {
        let me = self.config.node;
        Resigned {
            preferred,
            target: None,
            unacknowledged: self.voters.voters().ids().filter(|id| *id != me).collect(),
            election_deadline: self.fresh_election_deadline(now),
        }
    }

    fn enter_epoch(&mut self, epoch: Epoch) {
        assert!(epoch >= self.epoch, "epochs never go back");
        if epoch > self.epoch {
            self.epoch = epoch;
            self.voted = None;
            self.dispute.on_new_epoch();
        }
    }

    /// The one place where the role changes.
    fn enter(&mut self, cx: &mut Context<'_>, role: Role, reason: &'static str) {
        if matches!(self.role, Role::Prospective(_) | Role::Candidate(_)) {
            self.end_round(cx, Some(false));
        }
        let left = mem::replace(&mut self.role, role);
        self.outbox.forget_requests();
        cx.output.events.push(Event::Role { role: self.role.name(), epoch: self.epoch, reason });
        self.note_leader(cx.now);
        // Persist first, so that the responses below, which carry the new epoch, wait for it.
        if !matches!(self.role, Role::Prospective(_) | Role::Resigned(_)) {
            self.persist_election(cx);
        }
        match left {
            Role::Leader(leader) => self.leave_leader(cx, *leader),
            Role::Follower(mut follower) => {
                cx.output.snapshot_writes.extend(follower.abandon_download());
            }
            Role::Prospective(Prospective { download: Some(download), .. }) => {
                cx.output.snapshot_writes.extend(download.abandon());
            }
            _ => {}
        }
    }

    /// Fails all requests and proposals that were waiting at the former leader.
    ///
    /// Differs from Kafka, where a leader that becomes Unattached leaves Fetch requests waiting.
    fn leave_leader(&mut self, cx: &mut Context<'_>, leader: Leader) {
        for parked in leader.parked.into_iter().chain(leader.streams.into_fetches()) {
            self.fail_parked_fetch(cx, &parked);
        }
        self.fail_change(cx, leader.change);
        self.fail_target_request(cx, leader.target_request);
        self.fail_endpoint_probes(cx, leader.endpoint_probes);
        let reason = NotAppended::NotLeader { epoch: self.epoch, leader: self.other_leader() };
        for (id, _) in leader.open.proposals {
            cx.output.events.push(Event::NotAppended { id, reason: reason.clone() });
        }
    }
}
