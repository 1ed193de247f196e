//! What the network knows early, and what is made of it: a peer refused, reset, timed out, or cannot be sent a
//! message.
//!
//! A death that shows on the socket is a hint, if the leader has answered before or is stored
//! in `quorum-state`: any other endpoint may be wrong. When the connection to the leader is reset, a new one is
//! tried at once; when that is refused, nothing listens where the leader was. Then this voter no longer vouches for the leader
//! (it would grant a PreVote), and campaigns after `δ / 4 + rank × δ` and some jitter, rank counted among the other
//! voters by id. A round that is not won within a few δ, or that the leader itself refuses, leads back to Follower with the
//! old fetch deadline. Another refused connection leads to one more, which waits twice as long. A live leader is safe: the
//! voters that fetch from it refuse, and one that knows no PreVote is not asked for its vote instead before the fetch
//! timeout.
//!
//! A successor to whom the leader has handed over may lose its round too: the others have not heard of it yet, or the old
//! leader has the longer log. It tries again after δ, and waits twice as long each time.
//!
//! Differs from Kafka, where every death takes the fetch timeout to be noticed.

use core::time::Duration;

use crate::config::Config;
use crate::ids::{Instant, NodeId};
use crate::io::Destination;
use crate::message::{ErrorCode, Unreachable};
use crate::outbox::{Context, RequestKind};
use crate::replica::Replica;
use crate::role::{EarlyRound, Role};

/// So many round trips are in a δ: two for a connection and its versions, one for the pre-vote, half a one for the vote.
const ROUND_TRIPS: u32 = 4;

/// An early round may take so many δ: the other voters' answers are a round trip away.
const ROUND_DELAYS: u32 = 5;

/// So many unreachable peers are remembered.
const MAX_UNREACHABLE: usize = 32;

/// From then on the wait between early rounds stays the same.
const MAX_DOUBLINGS: u32 = 5;

impl Replica {
    /// A request has no usable answer: the peer is left alone for a while.
    pub(crate) fn on_unreachable(
        &mut self,
        cx: &mut Context<'_>,
        peer: NodeId,
        kind: RequestKind,
        why: Unreachable,
    ) {
        if kind == RequestKind::IdentityProbe {
            return self.on_identity_probe(cx, peer, Err(why));
        }
        self.forget_discovered(peer);
        if why == Unreachable::TopLevel(ErrorCode::INCONSISTENT_CLUSTER_ID) {
            self.raise_cluster_id_mismatch(cx.now, peer);
        }
        match self.unreachable.get_mut(&peer) {
            // The Fetches tell more of the leader.
            _ if peer == Destination::LEADER => {}
            Some((last, _)) => *last = why,
            None => {
                // Leaders come from the network, so their number needs a bound.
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
        if !is_tried_again {
            self.outbox.back_off(peer, cx.now + self.config.retry_backoff);
        }
        match kind {
            RequestKind::Vote => self.on_vote_unreachable(cx, peer, why),
            RequestKind::ApiVersions => self.on_probe_unreachable(cx, peer, why),
            _ => {}
        }
    }

    /// Takes the hint, if it is about the leader. Returns whether to ask the peer again at once.
    fn on_fetch_unreachable(&mut self, now: Instant, peer: NodeId, why: Unreachable) -> bool {
        // An observer too, though it does not campaign: the others may have made it a voter, and need its vote at once.
        let takes_hints = !self.config.hint_delay.is_zero();
        let rounds = match &mut self.role {
            Role::Follower(role) if takes_hints && role.leader == peer => match why {
                Unreachable::Reset => return role.on_reset(),
                Unreachable::Refused => role.refusal_hint(),
                _ => None,
            },
            _ => None,
        };
        let Some(rounds) = rounds else { return false };
        let campaign_at = now + self.hinted_wait(rounds, peer);
        if let Role::Follower(role) = &mut self.role {
            role.on_refused(campaign_at);
        }
        false
    }

    /// What a campaign that begins now returns to, if it begins before the fetch timeout.
    pub(crate) fn early(&self, now: Instant) -> Option<EarlyRound> {
        match &self.role {
            Role::Follower(role) => role.early(now),
            _ => None,
        }
    }

    /// When an early round ends that begins now. Who asks for pre-votes does not fetch: after a hint it stays short, and leaves
    /// a leader that lives half of the time until the fetch timeout. After a hand-over nobody is there to fetch from.
    pub(crate) fn early_round_deadline(&self, now: Instant, early: EarlyRound) -> Instant {
        let time = self.delay_unit() * ROUND_DELAYS;
        let left = early.fetch_deadline.since(now);
        now + if early.handed_over {
            left.min(time * doubled(early.rounds - 1))
        } else {
            time.min(left / 2)
        }
    }

    /// An early round was not won: as before it, but for the next one.
    pub(crate) fn return_from_early_round(&mut self, now: Instant, early: EarlyRound) {
        let campaign_at = early.handed_over.then(|| {
            let unit = self.delay_unit();
            now + unit * doubled(early.rounds - 1) + self.rng.up_to(unit / 2)
        });
        if let Role::Follower(role) = &mut self.role {
            role.on_early_round_lost(early, campaign_at);
        }
    }

    /// δ: the configured one, or what a nominee needs until the others have its vote request, where that takes longer: a
    /// new connection, a round of pre-votes, a write; and the same write again for good measure. Where hints are turned off
    /// hand-overs need one still.
    pub(crate) fn delay_unit(&self) -> Duration {
        let Config { hint_delay, retry_backoff, .. } = &self.config;
        let least = if hint_delay.is_zero() { retry_backoff } else { hint_delay };
        let measured = self.outbox.round_trip() * ROUND_TRIPS + self.outbox.write_time() * 2;
        measured.max(*least)
    }

    /// How long this voter waits after a hint, so that the voters try one after another.
    fn hinted_wait(&mut self, rounds: u32, leader: NodeId) -> Duration {
        let unit = self.delay_unit();
        let others = self.voters.voters().ids().filter(|id| *id != leader);
        let rank = others.take_while(|id| *id < self.config.node).count();
        let backoff = match rounds {
            0 => Duration::ZERO,
            rounds => unit * doubled(rounds),
        };
        let in_turn = unit * u32::try_from(rank).unwrap_or(u32::MAX);
        backoff + unit / 4 + in_turn + self.rng.up_to(unit / 4)
    }
}

/// 1, 2, 4 and so on.
fn doubled(times: u32) -> u32 {
    1 << times.min(MAX_DOUBLINGS)
}
