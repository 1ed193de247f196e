//! A voter that starts with an empty directory, which may be new or may replace a lost one.
//!
//! It asks every other voter for a pre-vote. Only a voter without records grants one to an empty
//! log, so a grant from all of them proves that the cluster is new. If it learns of a leader first,
//! it repairs a lost election state instead.
//!
//! Differs from Kafka, where an empty voter votes at once.

use core::fmt;

use super::{Loss, RepairStatus, list, recovery_step};
use crate::guard::Permission;
use crate::ids::{Epoch, Instant, NodeId, Offset};
use crate::message::{ErrorCode, Request, VoteRequest, VoteResponse};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::rpc::Handled;
use crate::wording::term;

impl Replica {
    /// Whether this replica started empty, and does not know yet if the cluster already exists.
    pub(crate) fn is_empty_voter(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.loss == Loss::Unknown)
    }

    /// Whether to grant this pre-vote, to tell another empty voter that this log is empty too.
    pub(crate) fn confirms_empty_log(&self, request: &VoteRequest) -> bool {
        self.is_empty_voter() && request.pre_vote && request.log_end.offset == Offset::ZERO
    }

    /// Notes a voter that campaigns with records. One that knows no pre-vote shows them only so.
    pub(crate) fn note_candidate_with_records(&mut self, request: &VoteRequest) {
        let candidate = request.replica.id;
        let has_records = request.log_end.offset > Offset::ZERO;
        if self.is_empty_voter()
            && has_records
            && self.voters().find(candidate).is_some()
            && let Some(repair) = &mut self.repair
        {
            repair.refused.insert(candidate);
        }
    }

    /// Notes a voter that cannot confirm an empty log, so that the status can name the cause.
    pub(crate) fn note_voter_without_pre_vote(&mut self, now: Instant, voter: NodeId) {
        if self.is_empty_voter()
            && let Some(repair) = &mut self.repair
        {
            repair.outdated.insert(voter, now + self.config.election_timeout);
        }
    }

    /// Whether an operator could create the cluster without the silent voters. A peer with records
    /// has raised the stored epoch, so this stays false after its silence and after a restart.
    pub(super) fn has_new_majority(&self) -> bool {
        let Some(repair) = &self.repair else { return false };
        let empty_voters = self.voters().len() - self.unconfirmed_voters().count();
        self.is_empty_voter()
            && self.epoch == Epoch(0)
            && repair.refused.is_empty()
            && empty_voters >= self.voters().majority()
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
        let Some(repair) = &self.repair else { return };
        // A voter without pre-votes names its leader only in a Fetch response. The pause leaves its
        // connection free for that Fetch.
        let is_due = |id: &NodeId| repair.outdated.get(id).is_none_or(|due| *due <= cx.now);
        let ready = self.unconfirmed_voters().filter(|id| self.outbox.is_ready(*id) && is_due(id));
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
        repair.outdated.remove(&from);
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

impl RepairStatus {
    /// Names the voters that an empty voter waits for, and the next step.
    pub(super) fn describe_empty_voter(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The `doctor` of 0.1.5 looks for these words.
        f.write_str("empty and not voting: ")?;
        let needed = list(&self.needed_voters);
        if !self.used_voters.is_empty() {
            write!(
                f,
                "the cluster exists (the voters {} have records or are under repair), and needs {} \
                 voters with undamaged data to elect a leader. ",
                list(&self.used_voters),
                self.majority
            )?;
            let mut missing = self.needed_voters.clone();
            missing.retain(|voter| !self.used_voters.contains(voter));
            f.write_str("Keep them running")?;
            if !missing.is_empty() {
                write!(f, ", and start the voters {}", list(&missing))?;
            }
            return write!(f, "; if too few are left, {}", recovery_step());
        }
        write!(
            f,
            "it helps to create a cluster only once every other voter has responded that it has no \
             records; waiting for the voters {needed}. Start them, or check their connection and how they were formatted"
        )?;
        if !self.outdated_voters.is_empty() {
            return write!(
                f,
                ". The voters {} run Kafka 3.9 or older, which cannot give that response: for a new \
                 cluster, run Kafka 4.0 or newer on them, or Java on a majority of the voters",
                list(&self.outdated_voters)
            );
        }
        if !self.has_new_majority {
            return Ok(());
        }
        let flag_value = needed.replace(' ', "");
        let step = term(
            alloc::format!(
                "stop each running voter in turn, run `quorate log repair FILE --accept-loss \
                 --lost-voter {flag_value}`, and start it again"
            ),
            "move the directories of all running nodes aside, and start them with a list that \
             lacks those voters"
                .into(),
        );
        write!(f, ". Only if this cluster has never run, you can do without them: {step}")
    }
}
