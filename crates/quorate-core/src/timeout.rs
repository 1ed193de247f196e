//! Timers: each role's action at its deadline, graceful shutdown, and the next deadline.

use core::time::Duration;

use crate::guard::Permission;
use crate::ids::{Instant, Offset};
use crate::io::{Event, Timeout};
use crate::message::Unreachable;
use crate::outbox::Context;
use crate::reasons;
use crate::replica::{Replica, Shutdown};
use crate::role::{Grace, HostHint, Role, Window};

/// The longest time for which a stopping sole voter waits for its observers.
const OBSERVER_DRAIN: Duration = Duration::from_secs(1);

impl Replica {
    /// Runs all expired timers. Only a tick seals the open batch (`append.rs`).
    pub(crate) fn expire(&mut self, cx: &mut Context<'_>, is_tick: bool) {
        for (peer, kind) in self.outbox.expire(cx.now) {
            self.on_unreachable(cx, peer, kind, Unreachable::TimedOut);
        }
        if is_tick && self.linger_deadline(cx.now).is_some_and(|at| at <= cx.now) {
            self.seal_open_batch(cx);
        }
        self.expire_parked(cx);
        if let Role::Leader(leader) = &self.role
            && (leader.change.is_some() || leader.target_request.is_some())
        {
            self.expire_change(cx);
            self.expire_target_request(cx);
        }
        // The next role's timer may be due at once, as in Resigned to Unattached to Prospective.
        for _ in 0..4 {
            if !self.expire_role(cx) {
                break;
            }
        }
    }

    fn expire_role(&mut self, cx: &mut Context<'_>) -> bool {
        let now = cx.now;
        if self.storage_failed {
            return false;
        }
        if matches!(self.role, Role::Leader(_)) && self.stuck_deadline().is_some_and(|at| at <= now)
        {
            self.become_resigned(cx, reasons::WRITE_STUCK);
            return true;
        }
        let is_shutting_down = self.is_shutting_down();
        match &self.role {
            Role::Unattached(role) => {
                let is_due = role.election_deadline.is_some_and(|at| at <= now);
                if is_due && !is_shutting_down && self.can_campaign(now) {
                    self.become_prospective(cx, "election timeout");
                    return true;
                }
            }
            Role::Follower(role) => {
                if role.campaign_at() <= now && !is_shutting_down && self.can_campaign(now) {
                    if role.turn_at.is_none() && role.fetch_deadline <= now {
                        self.await_turn();
                        return true;
                    }
                    let reason = match role.early(now) {
                        Some(early) if early.handed_over => "the leader has handed over",
                        Some(early) if early.host == HostHint::Silent => {
                            reasons::LEADER_HOST_SILENT
                        }
                        Some(_) => reasons::LEADER_REFUSES_CONNECTIONS,
                        None => "fetch timeout",
                    };
                    self.become_prospective(cx, reason);
                    return true;
                }
                let is_silent = role.silent_at().is_some_and(|at| at <= now);
                // Observers must start to grant pre-votes too: a Voters record that this replica
                // has not fetched yet may have made it a voter.
                let cannot_campaign = is_silent && !self.can_campaign(now);
                if let Role::Follower(role) = &mut self.role
                    && cannot_campaign
                {
                    role.on_silent();
                }
            }
            Role::Prospective(role) => {
                if role.election_deadline <= now {
                    self.give_up_pre_vote(cx, reasons::PRE_VOTE_TIMEOUT);
                    return true;
                }
            }
            // A stopping candidate keeps requesting votes. If it wins, it resigns gracefully.
            Role::Candidate(role) => {
                if !is_shutting_down && role.election_deadline <= now {
                    let can_campaign = self.can_campaign(now);
                    self.after_candidacy(cx, can_campaign);
                    return true;
                }
            }
            Role::Leader(_) if is_shutting_down && !self.is_only_voter() => {
                self.become_resigned(cx, reasons::SHUTTING_DOWN);
                return true;
            }
            Role::Leader(_) if self.is_removed() => {
                self.become_resigned(cx, reasons::REMOVED);
                return true;
            }
            Role::Leader(role) => {
                if self.checks_quorum() && role.check_quorum_deadline <= now {
                    self.become_resigned(cx, reasons::NO_QUORUM);
                    return true;
                }
            }
            Role::Resigned(role) => {
                if role.election_deadline <= now
                    && !is_shutting_down
                    && let Some(epoch) = self.epoch.next()
                {
                    self.become_unattached(cx, epoch, None, reasons::RESIGNATION_OVER);
                    return true;
                }
            }
        }
        false
    }

    /// Ends a failed pre-vote.
    pub(crate) fn give_up_pre_vote(&mut self, cx: &mut Context<'_>, reason: &'static str) {
        if matches!(&self.role, Role::Prospective(role) if role.early.is_none()) {
            self.search_for_voters();
            self.on_pre_vote_failed();
        }
        self.leave_pre_vote(cx, reason);
    }

    /// Follows the last known leader again, or becomes Unattached.
    pub(crate) fn leave_pre_vote(&mut self, cx: &mut Context<'_>, reason: &'static str) {
        let Role::Prospective(role) = &mut self.role else {
            return;
        };
        let early = role.early;
        match role.leader {
            Some(leader) if !role.endpoints.is_empty() => {
                let endpoints = role.endpoints.clone();
                let download = role.download.take();
                self.become_follower(cx, self.epoch, leader, endpoints, reason);
                if let Role::Follower(role) = &mut self.role {
                    role.download = download.map(|download| *download);
                }
                if let Some(early) = early {
                    self.return_from_early_round(cx.now, early);
                } else if let Role::Follower(role) = &mut self.role {
                    role.has_timed_out = true;
                    role.grace = Grace::Spent;
                }
            }
            leader => self.become_unattached(cx, self.epoch, leader, reason),
        }
    }

    fn after_candidacy(&mut self, cx: &mut Context<'_>, can_campaign: bool) {
        if can_campaign {
            self.become_prospective(cx, "election timeout");
        } else if let Role::Candidate(role) = &mut self.role {
            // Stay Candidate, and check again after another election timeout.
            role.election_deadline = cx.now + self.config.election_timeout;
        }
    }

    /// Whether check-quorum applies to this leader.
    ///
    /// Differs from Kafka, which skips the check for any voter set of size one, even if the leader
    /// has been removed and is not that voter.
    fn checks_quorum(&self) -> bool {
        !self.is_only_voter()
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.shutdown != Shutdown::NotRequested
    }

    pub(crate) fn on_shutdown(&mut self, cx: &mut Context<'_>) {
        if self.is_shutting_down() {
            return;
        }
        let mut timeout = self.config.shutdown_timeout;
        let window = Window { now: cx.now, time: OBSERVER_DRAIN };
        // A sole static voter commits alone, and an edited `controller.quorum.voters` may let its
        // observers elect the next leader. So it stops appending and lets them fetch its whole log.
        if self.is_only_voter()
            && self.voters_offset().is_none()
            && let Role::Leader(leader) = &mut self.role
            && leader.has_observer_below(Offset(i64::MAX), &window)
        {
            leader.is_draining = true;
            timeout = timeout.min(OBSERVER_DRAIN);
        }
        self.shutdown = Shutdown::Requested { deadline: cx.now + timeout };
    }

    fn has_lagging_observer(&self, now: Instant) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let window = Window { now, time: OBSERVER_DRAIN };
        leader.is_draining && leader.has_observer_below(self.log.end(), &window)
    }

    /// Completes a shutdown once another node leads, no peer needs this node, or it times out.
    pub(crate) fn check_shutdown(&mut self, cx: &mut Context<'_>) {
        let Shutdown::Requested { deadline } = self.shutdown else {
            return;
        };
        let complete = deadline <= cx.now
            || !self.may(Permission::Vote)
            || self.is_idle_observer()
            || self.is_only_voter() && !self.has_lagging_observer(cx.now)
            || self.other_leader().is_some();
        if complete {
            if matches!(&self.role, Role::Leader(leader) if leader.is_draining) {
                // This rejects the proposals that were held back.
                self.become_resigned(cx, reasons::SHUTTING_DOWN);
            }
            self.shutdown = Shutdown::Complete;
            cx.output.events.push(Event::ShutDown);
        }
    }

    /// Whether this replica is not a voter, and owes no EndQuorumEpoch as a removed leader.
    fn is_idle_observer(&self) -> bool {
        let must_notify = match &self.role {
            Role::Leader(_) => true,
            Role::Resigned(role) => !role.unacknowledged.is_empty(),
            _ => false,
        };
        !self.is_voter() && !must_notify
    }

    /// The earliest deadline of all timers, and its purpose.
    pub(crate) fn deadline(&self, now: Instant) -> Option<(Instant, Timeout)> {
        let is_leader = matches!(self.role, Role::Leader(_));
        // A stuck write prevents a campaign. That needs no timer, because `Durable` causes a step.
        let campaign = |at: Instant, why: Timeout| self.can_campaign(now).then_some((at, why));
        let role = match &self.role {
            _ if self.storage_failed => None,
            Role::Candidate(_) if self.retirement.is_retired => None,
            Role::Unattached(_) | Role::Candidate(_) if self.is_shutting_down() => None,
            Role::Unattached(role) => {
                role.election_deadline.and_then(|at| campaign(at, Timeout::Election))
            }
            Role::Follower(_) if self.is_shutting_down() => None,
            Role::Follower(role) if self.can_campaign(now) => {
                Some((role.campaign_at(), Timeout::Fetch))
            }
            Role::Follower(role) => role.silent_at().map(|at| (at, Timeout::Fetch)),
            Role::Prospective(role) => Some((role.election_deadline, Timeout::Election)),
            Role::Candidate(role) => Some((role.election_deadline, Timeout::Election)),
            Role::Leader(role) if self.checks_quorum() => {
                Some((role.check_quorum_deadline, Timeout::CheckQuorum))
            }
            Role::Leader(_) => None,
            Role::Resigned(role) => (!self.is_shutting_down() && self.epoch.next().is_some())
                .then_some((role.election_deadline, Timeout::Election)),
        };
        let throttled = self.may_fetch_at.filter(|at| now < *at);
        let begin_quorum = match &self.role {
            Role::Leader(role) if !self.is_only_voter() => {
                Some((role.begin_quorum_deadline, Timeout::BeginQuorumEpoch))
            }
            _ => None,
        };
        let shutdown = match self.shutdown {
            Shutdown::Requested { deadline } => Some((deadline, Timeout::Shutdown)),
            Shutdown::NotRequested | Shutdown::Complete => None,
        };
        let stuck = is_leader.then(|| self.stuck_deadline()).flatten();
        let change = match &self.role {
            Role::Leader(role) => {
                let under_way = role.change.as_ref().map(|change| change.deadline);
                let change = match &role.target_request {
                    Some(it) => Some(under_way.map_or(it.deadline, |at| at.min(it.deadline))),
                    // Only an observer's Fetch request can let a sole voter continue.
                    None if self.is_only_voter() => under_way,
                    None => under_way.or_else(|| self.reassignment_deadline()),
                };
                let at = match &role.transfer {
                    Some(it) => Some(change.map_or(it.deadline, |at| at.min(it.deadline))),
                    None => change,
                };
                at.map(|at| (at, Timeout::VoterChange))
            }
            _ => self.own_voter_deadline().map(|at| (at, Timeout::OwnVoter)),
        };
        [
            role,
            begin_quorum,
            shutdown,
            stuck.map(|at| (at, Timeout::StuckWrite)),
            change,
            self.parked_deadline().map(|at| (at, Timeout::ParkedFetch)),
            self.linger_deadline(now).map(|at| (at, Timeout::Linger)),
            self.outbox.deadline(),
            throttled.map(|at| (at, Timeout::Backoff)),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
