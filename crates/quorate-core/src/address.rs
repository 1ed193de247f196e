//! A leader hands over if brokers may be unable to reach it at its advertised address.
//!
//! Followers fall back to a bootstrap address (`link.rs`), so check-quorum does not notice a wrong
//! one. A leader cannot test its own address either, because `localhost` would pass. So it keeps its
//! recorded address, and hands over to a voter with less [`Doubt`]. That voter then probes the new
//! address like any follower's. Each handover reduces the doubt, so the leadership does not circle.
//!
//! Without a successor the leader stays, and records its address after all: the name may be one
//! that only brokers resolve.
//!
//! Differs from Kafka, whose leader records its address in its first batch.

use alloc::collections::BTreeMap;
use alloc::format;

use crate::alarms::{Alarm, AlarmKind};
use crate::ids::{Endpoint, Instant, NodeId, ReplicaKey};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{Leader, Role};
use crate::wording::term;

/// The number of checks, half a fetch timeout apart, for which a leader waits for a successor. A
/// follower that has moved too needs more than a fetch timeout to have its address recorded.
const GRACE_CHECKS: u8 = 6;

/// The limit on attempts to hand over to one voter, which may never campaign.
const MAX_ATTEMPTS: u8 = 2;

/// The attempts to hand over to each voter since this replica last followed it.
pub(crate) type Attempts = BTreeMap<NodeId, u8>;

/// A reason to doubt a voter's advertised address, in rising order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    None,
    /// It works only on the voter's own host.
    Loopback,
    /// It is also the address of another voter.
    Shared,
    /// No leader has reached the voter there.
    Untested,
}

impl Replica {
    /// On the leader, returns the address that a replica advertises, unless it is recorded already.
    /// Only Quorate nodes report it.
    pub fn advertised_endpoint(&self, replica: ReplicaKey) -> Option<&Endpoint> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.fetch_endpoints(replica, self.voters())?.get(&self.config.default_listener)
    }

    /// Whether this voter would return the leadership to this leader because of its address.
    pub fn would_hand_back(&self, voter: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.doubt(leader, voter) > self.doubt(leader, self.config.node)
    }

    /// Whether the voter set records another address for this replica than it advertises.
    pub(crate) fn has_new_address(&self) -> bool {
        let listener = &self.config.default_listener;
        let recorded = self.voters().endpoint(self.config.node, listener);
        self.voters.kraft_version().is_reconfigurable()
            && recorded.is_some_and(|it| Some(it) != self.config.endpoints.get(listener))
    }

    /// Runs on a leader every half fetch timeout.
    pub(crate) fn check_own_address(&mut self, cx: &mut Context<'_>) {
        let is_new = self.has_new_address();
        let Role::Leader(leader) = &mut self.role else { return };
        leader.address_checks = leader.address_checks.saturating_add(is_new.into());
        let is_overdue = is_new && leader.address_checks > GRACE_CHECKS;
        if leader.transfer.is_some() || self.check_may_change().is_err() || !self.is_voter() {
            return;
        }
        if let Some(to) = self.less_doubted_voter(cx.now) {
            let (attempts, voters) = (&mut self.discovery.handovers, self.voters.voters());
            attempts.retain(|id, _| voters.find(*id).is_some());
            *attempts.entry(to).or_default() += 1;
            if self.start_transfer(cx.now, to, self.config.fetch_timeout).is_ok()
                && let Role::Leader(leader) = &mut self.role
                && let Some(transfer) = &mut leader.transfer
            {
                transfer.reason =
                    "its advertised address is untested, shared or a loopback address";
            }
            // The transfer has made the successor's parked Fetch due.
            self.expire_parked(cx);
        } else if is_overdue {
            self.record_own_address(cx);
        }
    }

    fn less_doubted_voter(&self, now: Instant) -> Option<NodeId> {
        let Role::Leader(leader) = &self.role else { return None };
        let (own, window) = (self.doubt(leader, self.config.node)?, self.liveness_window(now));
        let candidates = self.voters().ids().filter_map(|id| {
            let doubt = self.doubt(leader, id).filter(|doubt| *doubt < own)?;
            let attempts = self.discovery.handovers.get(&id).copied().unwrap_or(0);
            let follows =
                leader.is_live(id, &window) && leader.acknowledged(id) > Some(leader.epoch_start);
            (follows && attempts < MAX_ATTEMPTS).then_some((doubt, attempts, id))
        });
        candidates.min().map(|(_, _, id)| id)
    }

    /// Returns `None` if the address is unknown, as for a static voter that has not reported it.
    fn doubt(&self, leader: &Leader, id: NodeId) -> Option<Doubt> {
        let is_static = !self.voters.kraft_version().is_reconfigurable();
        let voters = leader.volatile_voters.as_ref().filter(|_| is_static).unwrap_or(self.voters());
        let key = voters.key(id).filter(|key| key.directory.is_some())?;
        let address_of = |id| voters.endpoint(id, &self.config.default_listener);
        let address = address_of(id)?;
        let is_untested = match id == self.config.node {
            true => leader.address_checks > 0,
            false => self.advertised_endpoint(key).is_some_and(|it| it != address),
        };
        Some(if is_untested {
            Doubt::Untested
        } else if voters.ids().any(|other| other != id && address_of(other) == Some(address)) {
            Doubt::Shared
        } else if address.is_loopback() {
            Doubt::Loopback
        } else {
            Doubt::None
        })
    }

    /// Records the leader's untested address, unless another voter uses it too.
    fn record_own_address(&mut self, cx: &mut Context<'_>) {
        let (me, voters, listener) = (self.id(), self.voters(), &self.config.default_listener);
        let Some(address) = self.config.endpoints.get(listener) else { return };
        let other = voters.ids().filter(|id| *id != me).find(|id| {
            let advertised = voters.key(*id).and_then(|key| self.advertised_endpoint(key));
            advertised.or(voters.endpoint(*id, listener)) == Some(address)
        });
        if let Some(other) = other {
            let cause = format!(
                "leader {me} advertises {address}, which is also the address of voter {other}, \
                 and keeps its recorded address",
            );
            let step = format!(
                "Give each voter its own {}",
                term("advertised.listeners", "advertised address"),
            );
            self.raise(cx.now, Alarm::new(AlarmKind::WrongAddress, me, cause, step));
        } else if self.check_change(false).is_ok() {
            self.append_voters(cx, None, voters.with_updated(me, self.config.voter()));
        }
    }
}
