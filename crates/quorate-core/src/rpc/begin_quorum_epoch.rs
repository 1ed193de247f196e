//! BeginQuorumEpoch: a leader's heartbeat to voters that do not fetch (KIP-595, KIP-853). It also
//! confirms reads: see `read.rs`.

use alloc::vec::Vec;

use super::{Handled, Refusal};
use crate::ids::NodeId;
use crate::io::RequestId;
use crate::message::{
    BeginQuorumEpochRequest, CurrentLeader, ErrorCode, QuorumEpochResponse, Request, Response, Via,
};
use crate::outbox::Turn;
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    /// Every half fetch timeout, to each voter that has not fetched for as long.
    pub(super) fn send_begin_quorum_epochs(&mut self, turn: &mut Turn<'_>) {
        let period = self.config.fetch_timeout / 2;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.begin_quorum_deadline > turn.now {
            return;
        }
        leader.begin_quorum_deadline = turn.now + period;
        let silent: Vec<NodeId> = leader.silent_voters(turn.now, period).collect();
        for id in silent {
            if self.outbox.is_ready(id) {
                self.send_begin_quorum_epoch(turn, id);
            }
        }
    }

    /// Returns false if the voter has no endpoint.
    pub(crate) fn send_begin_quorum_epoch(&mut self, turn: &mut Turn<'_>, id: NodeId) -> bool {
        let Some(to) = self.voter_destination(id) else {
            return false;
        };
        let request = Request::BeginQuorumEpoch(BeginQuorumEpochRequest {
            voter: self.voters.voters().key(id),
            leader: self.config.node,
            epoch: self.epoch,
            endpoints: self.config.endpoints.clone(),
        });
        self.outbox.request(turn, to, request, self.config.request_timeout);
        true
    }

    /// Answers a leader that announces itself.
    pub(crate) fn on_begin_quorum_epoch(
        &mut self,
        turn: &mut Turn<'_>,
        id: RequestId,
        via: &Via,
        request: BeginQuorumEpochRequest,
    ) {
        self.audit_recipient(turn.now, request.voter);
        let learnt = self.check_epoch_and_sender(request.leader, request.epoch).and_then(|()| {
            self.learn_leader(
                turn,
                request.epoch,
                request.leader,
                &request.endpoints,
                "the leader announced itself",
            )
        });
        let error = match learnt {
            // The leader is known by now, whomever it meant.
            Ok(()) if !self.is_addressed(request.voter) => ErrorCode::INVALID_VOTER_KEY,
            // A replica that forgot its epoch may have helped to depose this leader, and must not
            // confirm its reads.
            Ok(()) if self.is_election_state_lost() => ErrorCode::BROKER_NOT_AVAILABLE,
            Ok(()) => ErrorCode::NONE,
            Err(Refusal::Partition(error)) => error,
            Err(Refusal::Odd(what)) => return self.refuse_odd(turn, id, request.leader, what),
        };
        let response = QuorumEpochResponse { error, current: self.current_leader(via) };
        self.outbox.answer(turn, id, Response::BeginQuorumEpoch(response));
    }

    pub(super) fn on_begin_quorum_epoch_response(
        &mut self,
        turn: &mut Turn<'_>,
        from: NodeId,
        response: &QuorumEpochResponse,
    ) -> Handled {
        match self.check_response(turn, from, response.error, &response.current) {
            Handled::GoOn if response.error == ErrorCode::NONE => {
                self.on_accepted(from, &response.current)
            }
            Handled::GoOn => Handled::BackOff,
            handled => handled,
        }
    }

    /// Counts a response without an error towards the rounds that confirm reads.
    fn on_accepted(&mut self, from: NodeId, current: &CurrentLeader) -> Handled {
        if (current.epoch, current.leader) != (self.epoch, Some(self.config.node)) {
            return Handled::BackOff;
        }
        if let Role::Leader(leader) = &mut self.role
            && let Some(key) = self.voters.voters().key(from)
        {
            leader.rounds.on_accepted(key);
        }
        Handled::Done
    }
}
