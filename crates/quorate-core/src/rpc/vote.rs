//! Vote: pre-votes and votes (KIP-595, KIP-853, KIP-996).

use alloc::collections::BTreeMap;

use super::{Handled, Refusal};
use crate::ids::NodeId;
use crate::io::{Destination, Event, RequestId};
use crate::message::{
    CurrentLeader, ElectionRound, ErrorCode, Request, Response, Unreachable, Via, VoteRequest,
    VoteResponse, VoterAnswer,
};
use crate::outbox::Context;
use crate::reasons;
use crate::replica::Replica;
use crate::role::Role;

impl Replica {
    /// As a prospective or candidate, sends Vote to each voter that has not granted or rejected it.
    pub(super) fn send_votes(&mut self, cx: &mut Context<'_>) {
        let (tally, pre_vote) = match &self.role {
            Role::Prospective(role) => (&role.tally, true),
            Role::Candidate(role) if role.tally.is_lost() => return,
            Role::Candidate(role) => (&role.tally, false),
            _ => return,
        };
        let ready: alloc::vec::Vec<NodeId> =
            tally.undecided().filter(|id| self.outbox.is_ready(*id)).collect();
        for id in ready {
            let Some(to) = self.voter_destination(id) else {
                continue;
            };
            let log_end =
                if pre_vote { self.pre_vote_log_end(id) } else { self.log.end_and_epoch() };
            let request = VoteRequest {
                voter: self.voters.voters().key(id),
                replica: self.config.key(),
                epoch: self.epoch,
                log_end,
                pre_vote,
            };
            self.outbox.request(cx, to, Request::Vote(request), self.config.request_timeout);
        }
    }

    /// Includes a leader of an earlier epoch in the campaign, if it became a voter after the end of
    /// the local log. A pre-vote raises the recipient's epoch. Without it, a removed voter that knows
    /// none of the current voters could neither follow them nor learn of its removal.
    ///
    /// Differs from Kafka, whose replicas do not skip epochs (`repair.rs`).
    #[cold]
    pub(super) fn send_pre_vote_to_unknown_leader(
        &mut self,
        cx: &mut Context<'_>,
        current: &CurrentLeader,
    ) {
        let (Some(id), Some(endpoint)) = (current.leader, current.endpoint.clone()) else { return };
        let (replica, epoch, log_end) = (self.config.key(), self.epoch, self.log.end_and_epoch());
        if matches!(&self.role, Role::Unattached(role) if role.leader.is_none())
            && self.last_round.as_ref().is_some_and(|round| round.epoch == epoch)
            && self.can_campaign(cx.now)
            && self.voters().find(id).is_none()
            && log_end.epoch < current.epoch
            && id != replica.id
            && self.outbox.is_ready(id)
        {
            let request = VoteRequest { voter: None, replica, epoch, log_end, pre_vote: true };
            let to = Destination { id, endpoint };
            self.outbox.request(cx, to, Request::Vote(request), self.config.request_timeout);
        }
    }

    pub(crate) fn on_vote_request(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: &Via,
        request: VoteRequest,
    ) {
        let from = request.replica.id;
        if crate::discovery::is_probe(&request) {
            let error = match self.is_addressed(request.voter) {
                true => ErrorCode::NONE,
                false => ErrorCode::INVALID_VOTER_KEY,
            };
            return self.respond_to_vote(cx, id, (from, via), error, false);
        }
        self.audit_recipient(cx.now, request.voter);
        match self.check_vote(&request) {
            Ok(()) => {}
            Err(Refusal::Partition(error)) => {
                return self.respond_to_vote(cx, id, (from, via), error, false);
            }
            Err(Refusal::Invalid(what)) => return self.reject_invalid(cx, id, from, what),
        }
        // Differs from Kafka, which takes the epoch first. A node that was wiped and formatted as a
        // new cluster would then lead it in an epoch that the brokers follow.
        if !self.is_addressed(request.voter) {
            return self.respond_to_vote(cx, id, (from, via), ErrorCode::INVALID_VOTER_KEY, false);
        }
        if request.epoch > self.epoch {
            self.become_unattached(cx, request.epoch, None, "a Vote request has a higher epoch");
        }
        self.on_vote_needed();
        self.note_candidate_with_records(&request);
        let granted = self.may_vote_for(&request) && self.can_grant(&request);
        self.audit_vote(cx.now, &request, granted);
        if request.pre_vote {
            self.adjust_turn(cx.now, &request, granted);
        } else {
            self.on_rival(cx.now, &request);
        }
        if granted && !request.pre_vote {
            self.record_vote(cx, &request);
        }
        // A vote must survive a crash, so the outbox holds the response until the vote is durable.
        self.respond_to_vote(cx, id, (from, via), ErrorCode::NONE, granted);
    }

    fn check_vote(&self, request: &VoteRequest) -> Result<(), Refusal> {
        let end = request.log_end;
        // A standard vote is for a new epoch, which no record has yet.
        let is_epoch_possible =
            if request.pre_vote { end.epoch <= request.epoch } else { end.epoch < request.epoch };
        if end.offset.0 < 0 || end.epoch.0 < 0 || !is_epoch_possible {
            return Err(Refusal::Partition(ErrorCode::INVALID_REQUEST));
        }
        self.check_epoch_and_sender(request.replica.id, request.epoch)
    }

    /// Decides the vote, by role, for a request in the current epoch.
    fn can_grant(&self, request: &VoteRequest) -> bool {
        let up_to_date = request.log_end >= self.log.end_and_epoch();
        if request.pre_vote {
            return match &self.role {
                Role::Leader(_) => false,
                Role::Follower(role) => up_to_date && role.can_grant_pre_vote(),
                _ => up_to_date,
            };
        }
        match &self.role {
            Role::Unattached(_) | Role::Prospective(_) => match self.voted {
                Some(voted) => request.replica.is_named_by(&voted),
                None => self.leader().is_none() && up_to_date,
            },
            _ => false,
        }
    }

    fn record_vote(&mut self, cx: &mut Context<'_>, request: &VoteRequest) {
        if self.voted.is_some() {
            return;
        }
        self.voted = Some(request.replica);
        let deadline = self.fresh_election_deadline(cx.now);
        let is_eligible = self.is_eligible();
        match &mut self.role {
            Role::Unattached(role) => role.election_deadline = is_eligible.then_some(deadline),
            Role::Prospective(role) => {
                role.election_deadline = deadline;
                role.tally = crate::role::Tally::new(self.config.node, self.voters.voters());
                self.outbox.forget_requests();
            }
            _ => unreachable!("a {} grants no vote", self.role.name()),
        }
        self.persist_election(cx);
    }

    fn respond_to_vote(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        (from, via): (NodeId, &Via),
        error: ErrorCode,
        granted: bool,
    ) {
        let current = self.current_leader_for(from, via);
        let response = VoteResponse { error, current, granted };
        self.outbox.respond(cx, id, Response::Vote(response));
    }

    pub(super) fn on_vote_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: VoteResponse,
    ) -> Handled {
        if self.is_empty_voter() {
            return self.on_empty_log_response(cx, from, &response);
        }
        if !response.granted {
            self.note_response(
                from,
                VoterAnswer::Refused {
                    error: response.error,
                    epoch: response.current.epoch,
                    leader: response.current.leader,
                },
            );
        }
        match self.check_response(cx, from, response.error, &response.current) {
            Handled::Continue => {}
            handled => return handled,
        }
        if response.error != ErrorCode::NONE {
            return Handled::BackOff;
        }
        match &mut self.role {
            Role::Prospective(role) => role.tally.record(from, response.granted),
            Role::Candidate(role) => role.tally.record(from, response.granted),
            // `check_response` has just made this replica a follower of the epoch's leader.
            _ => return Handled::Done,
        }
        if response.granted {
            self.note_response(from, VoterAnswer::Granted);
        }
        match &self.role {
            Role::Prospective(role) if role.is_lost() => {
                self.give_up_pre_vote(cx, reasons::PRE_VOTE_LOST)
            }
            // A connection failure started this pre-vote (`hints.rs`), but the leader is alive.
            Role::Prospective(role)
                if role.is_hinted() && role.leader == Some(from) && !response.granted =>
            {
                self.give_up_pre_vote(cx, reasons::LEADER_ALIVE)
            }
            Role::Prospective(_) if self.earns_grace(from, &response) => self.begin_grace(cx),
            Role::Candidate(role) if role.tally.is_lost() => self.end_round(cx, Some(false)),
            _ => {
                self.try_candidacy(cx);
                self.try_leadership(cx);
            }
        }
        self.check_split_vote(cx.now);
        Handled::Done
    }

    /// Handles a failed Vote request. If the voter does not support pre-vote, a prospective becomes
    /// a candidate at once (KIP-996). The exception is a pre-vote started only by a connection
    /// failure (`hints.rs`): the leader may be alive, and a new epoch would depose it.
    pub(crate) fn on_vote_unreachable(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        why: Unreachable,
    ) {
        self.note_response(from, VoterAnswer::Unreachable(why));
        self.check_split_vote(cx.now);
        let has_no_pre_vote = matches!(
            why,
            Unreachable::UnsupportedVersion | Unreachable::TopLevel(ErrorCode::UNSUPPORTED_VERSION)
        );
        if has_no_pre_vote {
            self.note_voter_without_pre_vote(cx.now, from);
        }
        if has_no_pre_vote
            && matches!(&self.role, Role::Prospective(role) if !role.is_hinted())
            && self.can_campaign(cx.now)
        {
            self.become_candidate(cx, reasons::PRE_VOTE_UNSUPPORTED);
        }
    }

    /// Starts to record the responses of an election round. They decide the search for moved voters
    /// (`discovery.rs`) and the retry after a split vote (`turns.rs`), and appear in diagnostics.
    pub(crate) fn begin_round(&mut self, pre_vote: bool) {
        let others = self.voters.voters().ids().filter(|id| *id != self.config.node);
        self.last_round = Some(ElectionRound {
            epoch: self.epoch,
            pre_vote,
            log_end: self.log.end_and_epoch(),
            won: None,
            answers: others.map(|id| (id, VoterAnswer::None)).collect::<BTreeMap<_, _>>(),
        });
    }

    pub(crate) fn note_response(&mut self, from: NodeId, outcome: VoterAnswer) {
        if let Some(round) = &mut self.last_round
            && round.won.is_none()
            && let Some(entry) = round.answers.get_mut(&from)
        {
            *entry = outcome;
        }
    }

    /// Records and reports the result of the election round, unless it already has one.
    pub(crate) fn end_round(&mut self, cx: &mut Context<'_>, won: Option<bool>) {
        if let Some(round) = &mut self.last_round
            && round.won.is_none()
        {
            round.won = won;
            cx.output.events.push(Event::Round(round.clone()));
        }
    }
}
