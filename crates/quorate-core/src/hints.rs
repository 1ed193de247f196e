//! Failed requests, and fast failover when the connection shows that the leader died (ADR 9).
//!
//! A *hint* is a refused connection to a leader that has responded before or is stored in
//! `quorum-state`; any other endpoint may just be wrong. After a reset, a follower reconnects at
//! once to get the hint. An *early round* is a pre-vote round that begins before the fetch timeout.
//! The *delay unit* δ estimates the time that one voter needs to campaign.
//!
//! After a hint, a follower grants pre-votes. It begins an early round after `δ / 4 + rank × δ`
//! plus jitter, where the rank orders the voters other than the leader by id. If the round is not
//! won within a few δ, or the leader rejects it, the voter returns to Follower with its old fetch
//! deadline. Each further hint begins another round, with exponential backoff.
//!
//! A follower that downloads a snapshot only grants pre-votes after a hint. It cannot win a round.
//!
//! A leader's host that stops acknowledging packets is a hint too (ADR 24). The network layer
//! repeats that hint while it holds, and withdraws it when the host responds.
//!
//! A false hint cannot depose a live leader: the voters that fetch from it reject the pre-vote, and
//! a hinted round never falls back to a real election for a peer that lacks pre-vote support.
//!
//! A *handover*, the leader's EndQuorumEpoch, also begins an early round. The successor can lose it
//! if the other voters have not received that request yet, or the old leader has the longer log.
//! The successor then retries after δ, and doubles the wait each time.
//!
//! Differs from Kafka, which detects a dead leader only at the fetch timeout.

use core::time::Duration;

use crate::config::Config;
use crate::ids::{Epoch, Instant, NodeId};
use crate::io::Destination;
use crate::io::Reply;
use crate::message::{ErrorCode, Unreachable};
use crate::outbox::{Context, RequestKind};
use crate::replica::Replica;
use crate::role::{EarlyRound, HostHint, Role};

/// Round trips per δ, rounded up: connect, ApiVersions, the pre-vote, and half for the Vote.
const ROUND_TRIPS: u32 = 4;

/// The timeout of an early round, in δ. It is short because responses need only one round trip.
const ROUND_DELAYS: u32 = 5;

/// The limit on the unreachable peers that are tracked, for `link.rs` and DescribeReplica.
const MAX_UNREACHABLE: usize = 32;

/// Caps the exponential backoff between early rounds.
const MAX_DOUBLINGS: u32 = 5;

impl Replica {
    /// Handles a request that got no usable response: records the failure and backs off.
    pub(crate) fn on_unreachable(
        &mut self,
        cx: &mut Context<'_>,
        peer: NodeId,
        kind: RequestKind,
        why: Unreachable,
    ) {
        if kind == RequestKind::IdentityProbe && peer.is_replica() {
            return self.on_leader_probe(cx, Err(why));
        }
        if kind == RequestKind::IdentityProbe {
            return self.on_identity_probe(cx, peer, Err(why));
        }
        self.forget_discovered(peer);
        if why == Unreachable::TopLevel(ErrorCode::INCONSISTENT_CLUSTER_ID) {
            self.raise_cluster_id_mismatch(cx.now, peer);
        }
        match self.unreachable.get_mut(&peer) {
            // Fetch requests already track the leader's reachability, under its node id.
            _ if peer == Destination::LEADER => {}
            Some((last, _)) => *last = why,
            None => {
                // Leader ids come from the network, so the map needs a bound.
                let oldest = self.unreachable.iter().min_by_key(|(_, (_, since))| *since);
                if let Some(oldest) = oldest.map(|(id, _)| *id)
                    && self.unreachable.len() >= MAX_UNREACHABLE
                {
                    self.unreachable.remove(&oldest);
                }
                self.unreachable.insert(peer, (why, cx.now));
            }
        }
        let is_tried_again = kind.is_fetch() && self.on_fetch_unreachable(cx.now, peer, why);
        if kind == RequestKind::FetchSnapshot {
            self.on_fetch_snapshot_unreachable(cx, why);
        }
        // A top-level error is a response, so its connection is intact.
        if kind.is_fetch() && !matches!(why, Unreachable::TopLevel(_)) {
            self.repeat_comparison();
        }
        if !is_tried_again {
            self.outbox.back_off(peer, cx.now + self.config.retry_backoff);
        }
        match kind {
            RequestKind::Vote => self.on_vote_unreachable(cx, peer, why),
            RequestKind::ApiVersions => self.on_api_versions_failed(cx, peer, why),
            _ => {}
        }
    }

    /// Schedules an early round if the leader refused the connection. Returns whether to retry the
    /// fetch without backoff.
    fn on_fetch_unreachable(&mut self, now: Instant, peer: NodeId, why: Unreachable) -> bool {
        // Observers use hints too: the log may lag behind a voter change that added this replica,
        // and the other voters then need its pre-vote.
        let takes_hints = !self.config.hint_delay.is_zero();
        let rounds = match &mut self.role {
            Role::Follower(role) if takes_hints && role.leader == peer => match why {
                Unreachable::Reset => return role.on_reset(),
                Unreachable::Refused => role.rounds_for_hint(),
                _ => None,
            },
            _ => None,
        };
        if let Some(rounds) = rounds {
            self.take_hint(now, peer, rounds, HostHint::None);
        }
        false
    }

    fn take_hint(&mut self, now: Instant, leader: NodeId, rounds: u32, host: HostHint) {
        let campaign_at = now + self.hinted_wait(rounds, leader);
        if let Role::Follower(role) = &mut self.role {
            role.on_hint(campaign_at, host);
        }
    }

    /// The epoch and its leader, if the loss of that leader's host could start an early election.
    pub fn leader_to_probe(&self, now: Instant) -> Option<(Epoch, NodeId)> {
        let leader = match &self.role {
            Role::Follower(role) if role.expects_leader(now) => role.leader,
            Role::Prospective(role) if role.is_hinted() => role.leader?,
            _ => return None,
        };
        // Observers do not campaign, and the probes of thousands would burden the leader.
        if self.config.hint_delay.is_zero() || !self.is_voter() {
            return None;
        }
        // One of two voters can elect nobody.
        let voters = self.voters.voters();
        let others = voters.ids().filter(|id| *id != leader).count();
        (others >= voters.majority()).then_some((self.epoch, leader))
    }

    /// Takes or withdraws the hint that the leader's host is silent. The timers then act on it.
    pub(crate) fn on_leader_host(&mut self, now: Instant, epoch: Epoch, is_silent: bool) -> Reply {
        let Some((_, leader)) = self.leader_to_probe(now) else { return Reply::Declined };
        if epoch != self.epoch {
            return Reply::Declined;
        }
        match &mut self.role {
            Role::Follower(role) if is_silent => {
                let Some(rounds) = role.rounds_for_hint() else { return Reply::Declined };
                self.take_hint(now, leader, rounds, HostHint::Silent);
            }
            // A live host does not refute a refused connection, so that hint stays.
            Role::Follower(role) if role.host == HostHint::Silent => role.withdraw_hint(),
            Role::Prospective(role) if !is_silent => match &mut role.early {
                Some(early) if early.host == HostHint::Silent => {
                    early.host = HostHint::Withdrawn;
                    role.election_deadline = now;
                }
                _ => return Reply::Declined,
            },
            _ => return Reply::Declined,
        }
        Reply::Done
    }

    /// The leader whose silent host has started the current pre-vote round.
    pub(crate) fn silent_leader(&self) -> Option<NodeId> {
        let Role::Prospective(role) = &self.role else { return None };
        if role.early?.host == HostHint::Silent { role.leader } else { None }
    }

    pub(crate) fn early(&self, now: Instant) -> Option<EarlyRound> {
        match &self.role {
            Role::Follower(role) => role.early(now),
            _ => None,
        }
    }

    /// The deadline of an early round that begins now. A Prospective does not fetch, so after a
    /// hint the round takes at most half of the remaining fetch timeout, in case the leader is
    /// alive. After a handover there is no leader to fetch from, and the round may take all of it.
    pub(crate) fn early_round_deadline(&self, now: Instant, early: EarlyRound) -> Instant {
        let time = self.delay_unit() * ROUND_DELAYS;
        let left = early.fetch_deadline.since(now);
        now + if early.handed_over {
            left.min(time * backoff_factor(early.rounds - 1))
        } else {
            time.min(left / 2)
        }
    }

    /// Restores the follower's state after a lost early round. After a handover, schedules a retry.
    pub(crate) fn return_from_early_round(&mut self, now: Instant, early: EarlyRound) {
        let campaign_at = early.handed_over.then(|| {
            let unit = self.delay_unit();
            now + unit * backoff_factor(early.rounds - 1) + self.rng.up_to(unit / 2)
        });
        if let Role::Follower(role) = &mut self.role {
            role.on_early_round_lost(early, campaign_at);
        }
    }

    /// The delay unit δ: the measured time to connect, win the pre-vote, persist the candidacy and
    /// deliver the Vote requests, plus one write as a margin. The minimum is `hint_delay` or, since
    /// handovers need δ even with hints disabled, `retry_backoff`.
    pub(crate) fn delay_unit(&self) -> Duration {
        let Config { hint_delay, retry_backoff, .. } = &self.config;
        let least = if hint_delay.is_zero() { retry_backoff } else { hint_delay };
        let measured = self.outbox.round_trip() * ROUND_TRIPS + self.outbox.write_time() * 2;
        measured.max(*least)
    }

    /// The delay from a hint to the campaign. It is staggered by id to avoid a split vote.
    fn hinted_wait(&mut self, rounds: u32, leader: NodeId) -> Duration {
        let unit = self.delay_unit();
        let others = self.voters.voters().ids().filter(|id| *id != leader);
        let rank = others.take_while(|id| *id < self.config.node).count();
        let backoff = match rounds {
            0 => Duration::ZERO,
            rounds => unit * backoff_factor(rounds),
        };
        let in_turn = unit * u32::try_from(rank).unwrap_or(u32::MAX);
        backoff + unit / 4 + in_turn + self.rng.up_to(unit / 4)
    }
}

fn backoff_factor(times: u32) -> u32 {
    1 << times.min(MAX_DOUBLINGS)
}
