//! Believes a leader once when it rejects the pre-vote that follows the fetch timeout (ADR 9).
//!
//! A Prospective does not fetch. While another voter is down, its round can be neither won nor
//! lost, and lasts the whole election timeout. A live leader that needs this voter would meanwhile
//! fail check-quorum, so a pause of either node would cause an election.
//!
//! The leader's rejection therefore ends the first round since that leader last served a Fetch. The
//! voter follows it again for a short *grace period*. If no Fetch is served in that time, every
//! further round runs in full, because a leader can reject pre-votes although its records never
//! arrive.
//!
//! Safety does not depend on this rule: it only moves a pre-vote by a bounded time.
//!
//! Differs from Kafka, where a round ends only when a majority has decided it, or at its timeout.

use core::time::Duration;

use crate::guard::Permission;
use crate::ids::NodeId;
use crate::message::VoteResponse;
use crate::outbox::Context;
use crate::reasons;
use crate::replica::Replica;
use crate::role::{Grace, Role};

impl Replica {
    /// Whether this response, which has no error and is of the current epoch, begins the grace
    /// period.
    pub(crate) fn earns_grace(&self, from: NodeId, response: &VoteResponse) -> bool {
        let Role::Prospective(role) = &self.role else { return false };
        let is_leader = role.leader == Some(from) && response.current.leader == Some(from);
        // A voter that refuses its leader would fetch nothing from it.
        role.offers_grace && is_leader && !response.granted && self.may(Permission::Follow)
    }

    /// Returns to the leader. The round has not failed, so it starts no search for moved voters.
    pub(crate) fn begin_grace(&mut self, cx: &mut Context<'_>) {
        self.leave_pre_vote(cx, reasons::LEADER_ALIVE);
        let fetch_deadline = cx.now + self.grace_period();
        let Role::Follower(role) = &mut self.role else {
            unreachable!("only a former follower offers a grace period")
        };
        role.grace = Grace::Running;
        role.fetch_deadline = fetch_deadline;
    }

    /// Whether this follower awaits a Fetch response from a leader that it has just believed.
    pub(crate) fn is_in_grace(&self) -> bool {
        matches!(&self.role, Role::Follower(role) if role.grace == Grace::Running)
    }

    /// The time for a new connection, a comparison and a Fetch, which grows with the measured delays.
    /// It is also the time by which a leader that serves no Fetch is replaced later.
    pub(crate) fn grace_period(&self) -> Duration {
        let fetch_timeout = self.config.fetch_timeout;
        (self.delay_unit() * 2).clamp(fetch_timeout / 4, fetch_timeout)
    }
}
