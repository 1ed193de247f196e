//! A voter that starts with an empty directory, which may be new or may replace a lost one.
//!
//! It asks every other voter for a pre-vote. Only a voter without records grants one to an empty
//! log, so a grant from all of them proves that the cluster is new. If it learns of a leader first,
//! it repairs a lost election state instead.
//!
//! Differs from Kafka, where an empty voter votes at once.

use super::Loss;
use crate::guard::Permission;
use crate::ids::{Epoch, NodeId, Offset};
use crate::message::{ErrorCode, Request, VoteRequest, VoteResponse};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::rpc::Handled;

impl Replica {
    /// Whether this replica started empty, and does not know yet if the cluster already exists.
    pub(crate) fn is_empty_voter(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.loss == Loss::Unknown)
    }

    /// Whether to grant this pre-vote, to tell another empty voter that this log is empty too.
    pub(crate) fn confirms_empty_log(&self, request: &VoteRequest) -> bool {
        self.is_empty_voter() && request.pre_vote && request.log_end.offset == Offset::ZERO
    }

    pub(super) fn check_empty_voter(&mut self, cx: &mut Context<'_>) {
        let has_leader = self.leader().is_some();
        if let Some(repair) = self.repair.as_mut().filter(|_| has_leader) {
            repair.loss = Loss::ElectionState;
        } else if self.unconfirmed_voters().next().is_none() && self.may(Permission::Replicate) {
            match self.epoch {
                Epoch(0) => self.end_empty_wait(cx),
                // If this directory replaces a lost one, the node may have voted in this epoch.
                _ => self.skip_epochs(cx, 1),
            }
        }
    }

    /// Ends the repair in a new cluster. The campaign waits an election timeout, so that the other
    /// voters can finish too: one that learns of a leader first must assume that it lost its disk.
    fn end_empty_wait(&mut self, cx: &mut Context<'_>) {
        self.repair = None;
        let deadline = self.is_eligible().then(|| self.fresh_election_deadline(cx.now));
        if let Role::Unattached(role) = &mut self.role {
            role.election_deadline = deadline;
        }
    }

    pub(super) fn probe_empty_logs(&mut self, cx: &mut Context<'_>) {
        let ready = self.unconfirmed_voters().filter(|id| self.outbox.is_ready(*id));
        for id in ready.collect::<alloc::vec::Vec<_>>() {
            let Some(to) = self.voter_destination(id) else { continue };
            let request = VoteRequest {
                voter: self.voters().key(id),
                replica: self.config.key(),
                epoch: self.epoch,
                log_end: self.log.end_and_epoch(),
                pre_vote: true,
            };
            self.outbox.request(cx, to, Request::Vote(request), self.config.request_timeout);
        }
    }

    pub(crate) fn on_empty_log_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: &VoteResponse,
    ) -> Handled {
        let handled = self.check_response(cx, from, response.error, &response.current);
        let (Handled::Continue, Some(repair)) = (&handled, &mut self.repair) else {
            return handled;
        };
        if response.error != ErrorCode::NONE {
            return Handled::BackOff;
        }
        if response.granted {
            repair.refused.remove(&from);
            repair.confirmed.insert(from);
        } else {
            repair.refused.insert(from);
            self.outbox.back_off(from, cx.now + self.config.election_timeout / 10);
        }
        Handled::Done
    }
}
