//! The leader's test of a voter's new endpoint before it records it (KAFKA-20661). Voters that
//! cannot reach each other at their recorded endpoints cannot elect the next leader.
//!
//! Differs from Kafka, which sends ApiVersions after every UpdateRaftVoter request:
//!
//! - The request is the identity probe of `discovery.rs`, so an endpoint that leads to another
//!   node, as `localhost` does, fails too.
//! - An endpoint that is already recorded or configured is not probed.
//! - A probe does not delay other voter changes. A misconfigured voter retries forever, and could
//!   otherwise block its own removal.
//! - The timeout is short, because a Java follower does not fetch until it has the response.

use alloc::collections::BTreeMap;
use alloc::format;

use crate::alarms::{Alarm, AlarmKind};
use crate::ids::{Endpoint, Instant, NodeId};
use crate::io::RequestId;
use crate::message::{ErrorCode, Unreachable, UpdateVoterRequest, Via};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::wording::term;

/// The number of fetch timeouts for which probes may fail without an alarm. A new pod's name often
/// takes seconds to resolve.
const GRACE_TIMEOUTS: u32 = 5;

/// A leader's probes, by the destination id of each.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct EndpointProbes {
    waiting: BTreeMap<NodeId, PendingUpdate>,
    /// The first and the latest of each voter's consecutive failures.
    failures: BTreeMap<NodeId, (Instant, Instant)>,
}

/// Omits `failures`, which only raise alarms and do not affect the protocol.
impl core::hash::Hash for EndpointProbes {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        self.waiting.hash(state);
    }
}

/// An UpdateRaftVoter request whose probe is in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct PendingUpdate {
    pub(super) id: RequestId,
    pub(super) via: Via,
    pub(super) request: UpdateVoterRequest,
}

impl Replica {
    /// Probes the endpoint `at`, unless the voter's previous request is still waiting.
    pub(super) fn probe_endpoint(
        &mut self,
        cx: &mut Context<'_>,
        update: PendingUpdate,
        at: Endpoint,
    ) {
        let voter = update.request.voter;
        // Use a separate destination id: the voter's node id stands for its recorded endpoint.
        let position = self.voters.voters().ids().take_while(|id| *id != voter.id).count();
        let id = self.probe_id(self.config.bootstrap_servers.len() + position);
        match &mut self.role {
            Role::Leader(leader) if self.outbox.is_ready(id) => {
                leader.endpoint_probes.waiting.insert(id, update);
                let timeout = self.config.request_timeout.min(self.config.fetch_timeout / 4);
                self.send_identity_probe(cx, voter, (id, at), timeout);
            }
            _ => self.respond_to_update(cx, &update, ErrorCode::REQUEST_TIMED_OUT),
        }
    }

    /// Handles the outcome of an identity probe that this leader has sent.
    pub(crate) fn on_endpoint_probe(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        outcome: Result<ErrorCode, Unreachable>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(update) = leader.endpoint_probes.waiting.remove(&from) else { return };
        let voter = update.request.voter.id;
        let failures = &mut leader.endpoint_probes.failures;
        // Kafka 3.9 has no pre-vote, but its ApiVersions response shows that it is reachable.
        if matches!(outcome, Ok(ErrorCode::NONE) | Err(Unreachable::UnsupportedVersion)) {
            failures.remove(&voter);
            return self.complete_update(cx, &update);
        }
        let grace = self.config.fetch_timeout * GRACE_TIMEOUTS;
        failures.retain(|_, (_, latest)| cx.now.since(*latest) < grace);
        let (first, latest) = failures.entry(voter).or_insert((cx.now, cx.now));
        *latest = cx.now;
        // A static quorum does not record endpoints.
        if cx.now.since(*first) >= grace
            && self.voters.kraft_version().is_reconfigurable()
            && let Some(endpoint) = update.request.endpoints.get(&self.config.default_listener)
        {
            let cause = format!(
                "voter {voter} advertises {endpoint}, but the leader does not reach it there, and \
                 keeps the recorded address",
            );
            let step = format!(
                "Correct that voter's {}",
                term("advertised.listeners", "advertised address"),
            );
            self.raise(cx.now, Alarm::new(AlarmKind::WrongAddress, voter, cause, step));
        }
        self.respond_to_update(cx, &update, ErrorCode::REQUEST_TIMED_OUT);
    }

    /// Rejects the waiting requests of a replica that no longer leads.
    pub(crate) fn fail_endpoint_probes(&mut self, cx: &mut Context<'_>, probes: EndpointProbes) {
        for update in probes.waiting.into_values() {
            self.respond_to_update(cx, &update, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
    }
}
