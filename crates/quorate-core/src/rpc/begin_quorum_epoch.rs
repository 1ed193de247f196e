//! BeginQuorumEpoch: a leader's heartbeat to voters that do not fetch (KIP-595, KIP-853). It also
//! confirms reads: see `read.rs`.

use alloc::vec::Vec;

use super::{Handled, Refusal};
use crate::guard::Permission;
use crate::ids::NodeId;
use crate::io::{CorrelationId, RequestId};
use crate::message::{
    BeginQuorumEpochRequest, CurrentLeader, ErrorCode, QuorumEpochResponse, Request, Response, Via,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    /// Every half fetch timeout, sends BeginQuorumEpoch to voters that did not fetch in that time.
    /// The check of the leader's own address shares this timer.
    pub(super) fn send_begin_quorum_epochs(&mut self, cx: &mut Context<'_>) {
        let period = self.config.fetch_timeout / 2;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.begin_quorum_deadline > cx.now {
            return;
        }
        leader.begin_quorum_deadline = cx.now + period;
        let silent: Vec<NodeId> = leader.silent_voters(cx.now, period).collect();
        for id in silent {
            if self.outbox.is_ready(id) {
                self.send_begin_quorum_epoch(cx, id);
            }
        }
        self.check_own_address(cx);
    }

    /// Sends nothing if the voter has no endpoint.
    pub(crate) fn send_begin_quorum_epoch(&mut self, cx: &mut Context<'_>, id: NodeId) {
        let Some(to) = self.voter_destination(id) else {
            return;
        };
        let (voter, is_alone) = (self.voters.voters().key(id), self.outbox.is_ready(id));
        let request = Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
            voter,
            leader: self.config.node,
            epoch: self.epoch,
            endpoints: self.config.endpoints.clone(),
        });
        self.outbox.request(cx, to, request, self.config.request_timeout);
        if let (Role::Leader(leader), Some(key)) = (&mut self.role, voter) {
            leader.rounds.on_sent(key, self.outbox.last_request(), is_alone);
        }
    }

    pub(crate) fn on_begin_quorum_epoch(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: &Via,
        request: BeginQuorumEpochRequest,
    ) {
        self.audit_recipient(cx.now, request.voter);
        let learned = self.check_epoch_and_sender(request.leader, request.epoch).and_then(|()| {
            self.learn_leader(
                cx,
                request.epoch,
                request.leader,
                &request.endpoints,
                request.voter,
                "the leader announced itself",
            )
        });
        let error = match learned {
            // This replica has learned the leader even if the request was meant for another voter.
            Ok(()) if !self.is_addressed(request.voter) => ErrorCode::INVALID_VOTER_KEY,
            Ok(()) if !self.may(Permission::Confirm) => ErrorCode::BROKER_NOT_AVAILABLE,
            Ok(()) => ErrorCode::NONE,
            Err(Refusal::Partition(error)) => error,
            Err(Refusal::Invalid(what)) => {
                return self.reject_invalid(cx, id, request.leader, what);
            }
        };
        let response = QuorumEpochResponse { error, current: self.current_leader(via) };
        self.outbox.respond(cx, id, Response::BeginQuorumEpoch(response));
    }

    pub(super) fn on_begin_quorum_epoch_response(
        &mut self,
        cx: &mut Context<'_>,
        (from, id): (NodeId, CorrelationId),
        response: &QuorumEpochResponse,
    ) -> Handled {
        match self.check_response(cx, from, response.error, &response.current) {
            Handled::Continue if response.error == ErrorCode::NONE => {
                self.on_accepted(from, id, &response.current)
            }
            Handled::Continue => Handled::BackOff,
            handled => handled,
        }
    }

    /// Counts a voter's acceptance of this leader towards confirming pending reads (`read.rs`).
    fn on_accepted(&mut self, from: NodeId, id: CorrelationId, current: &CurrentLeader) -> Handled {
        if (current.epoch, current.leader) != (self.epoch, Some(self.config.node)) {
            return Handled::BackOff;
        }
        if let Role::Leader(leader) = &mut self.role
            && let Some(key) = self.voters.voters().key(from)
        {
            leader.rounds.on_accepted(key, id);
        }
        Handled::Done
    }
}
