//! A follower's link to its leader, when that link is slow or the advertised address is unusable.

use crate::ids::{Instant, NodeId};
use crate::io::CorrelationId;
use crate::message::{ErrorCode, FetchResponse, Received};
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    pub(crate) fn extend_fetch(&mut self, now: Instant, id: CorrelationId) {
        // The beginning of a response that never ends must not buy the leader a whole timeout.
        let time = if self.is_in_grace() { self.grace_period() } else { self.config.fetch_timeout };
        if let Some(from) = self.outbox.extend_timeout(id, now + self.config.request_timeout)
            && let Role::Follower(role) = &mut self.role
            && role.leader == from
        {
            role.on_receiving(now + time);
        }
    }

    /// Keeps using a bootstrap address at which an otherwise unreachable leader has responded.
    /// Other replicas are still told the advertised address.
    ///
    /// Differs from Kafka, which returns to the advertised address for every Fetch.
    pub(crate) fn learn_fallback(&mut self, from: NodeId, response: &FetchResponse<Received>) {
        if !from.is_replica()
            && response.error == ErrorCode::NONE
            && let Role::Follower(role) = &mut self.role
            && (response.current.epoch, response.current.leader) == (self.epoch, Some(role.leader))
            // After a restart, the recorded address may lead to another node.
            && (self.unreachable.contains_key(&role.leader) || role.is_resumed)
        {
            // Bootstrap servers have the ids -2, -3 and so on.
            let index = usize::try_from(-2 - from.0).ok();
            let server = index.and_then(|index| self.config.bootstrap_servers.get(index));
            let advertised = role.endpoints.get(&self.config.default_listener);
            role.fallback = server.filter(|server| Some(*server) != advertised).cloned();
            if role.fallback.is_some() {
                self.outbox.end_backoff(role.leader);
            }
        }
    }

    /// Returns to the leader's advertised address after a request to its bootstrap address failed.
    pub(crate) fn forget_failed_fallback(&mut self) {
        if let Role::Follower(role) = &mut self.role {
            role.fallback.take_if(|_| self.outbox.is_backing_off(role.leader));
        }
    }
}
