//! Staggers campaigns, so that an election takes one round (ADR 9). A *turn* is the time slot in
//! which one voter campaigns, and a *rival* is another voter that is campaigning.
//!
//! The followers of a silent leader time out together. If all campaigned at once, they would grant
//! each other's pre-votes and then split the vote. Three rules prevent that:
//!
//! 1. At the fetch timeout a follower starts to grant pre-votes, but it campaigns only after one
//!    turn for each voter with a lower id.
//! 2. A voter that grants a pre-vote gives the sender time to win. If both are campaigning, each
//!    that learns of the other starts again, since the other may have won its pre-vote already. The
//!    longer log goes first, and then the lower id. A voter that rejects a pre-vote just before its
//!    own fetch timeout waits too, if the others can elect the sender.
//! 3. A voter that rejects a pre-vote for the sender's shorter log retries its own failed campaign.
//!    The sender now grants pre-votes, and may be unable to win itself. A request to the sender
//!    that is still in flight is sent again.
//!
//! Two campaigns can still begin together. If neither candidate can win with the reachable voters,
//! the first by rule 2 retries after every voter's turn, instead of after the election timeout. If
//! a voter is unreachable, the other candidates retry one round of turns later.
//!
//! Safety does not depend on these rules: they only move pre-votes and timeouts by a bounded time.
//!
//! Differs from Kafka, which resolves a split vote after the election timeout.

use core::time::Duration;

use crate::ids::{Instant, NodeId};
use crate::message::{VoteRequest, VoterAnswer};
use crate::replica::Replica;
use crate::role::{Grace, Rivals, Role, Tally};

impl Replica {
    /// Schedules the campaign of a follower whose fetch timeout has passed.
    pub(crate) fn await_turn(&mut self) {
        let wait = self.turn_length() * self.rank(self.config.node);
        if let Role::Follower(role) = &mut self.role {
            role.on_silent();
            role.has_timed_out = true;
            role.turn_at = Some(role.fetch_deadline + wait);
        }
    }

    /// Reschedules this voter's campaign after it grants or rejects a pre-vote (rules 2 and 3).
    pub(crate) fn adjust_turn(&mut self, now: Instant, rival: &VoteRequest, granted: bool) {
        if !self.voters.voters().contains(&rival.replica) || !self.can_campaign(now) {
            return;
        }
        let (me, log_end) = (self.config.node, self.log.end_and_epoch());
        let (length, count) = (self.turn_length(), self.contender_count());
        // The turns continue from the rival, in the order of the ids and wrapping around.
        let distance = (self.rank(me) + count - self.rank(rival.replica.id)) % count;
        let turn_at = now + length * distance.max(1);
        let is_ahead = log_end > rival.log_end;
        match &mut self.role {
            // In the grace period, the leader may need this voter's Fetch, and a retry is near.
            Role::Follower(role)
                if is_ahead && role.has_timed_out && role.grace != Grace::Running =>
            {
                role.turn_at.get_or_insert(turn_at);
            }
            // The limit keeps a rival that cannot receive responses from blocking this voter.
            Role::Prospective(role) if role.restarts < count => {
                let is_better = rival.log_end > log_end || rival.replica.id < me;
                let goes_first = granted && !is_better && now >= self.pre_votes_at;
                let retries = is_ahead && role.tally.has_rejected(rival.replica.id);
                if granted || retries {
                    role.restarts += 1;
                    role.tally = Tally::new(me, self.voters.voters());
                    self.outbox.forget_requests();
                    self.pre_votes_at = if goes_first { now + length / 2 } else { turn_at };
                    self.delay_pre_votes(now);
                } else if is_ahead
                    && now >= self.pre_votes_at
                    && role.tally.undecided().any(|id| id == rival.replica.id)
                {
                    self.outbox.forget_request(rival.replica.id);
                }
            }
            _ if granted => self.pre_votes_at = turn_at,
            // This voter is about to time out too, and the rival can win without it.
            Role::Follower(role)
                if !is_ahead
                    && (now..now + length).contains(&role.fetch_deadline)
                    && count as usize > self.voters.voters().majority() =>
            {
                self.pre_votes_at = turn_at
            }
            _ => {}
        }
    }

    /// Notes the Vote request of another candidate in this epoch.
    pub(crate) fn on_rival(&mut self, now: Instant, rival: &VoteRequest) {
        let log_end = self.log.end_and_epoch();
        let is_worse = (rival.log_end, self.config.node) < (log_end, rival.replica.id);
        if let Role::Candidate(role) = &mut self.role
            && self.voters.voters().contains(&rival.replica)
        {
            let rivals = if is_worse { Rivals::SomeWorse } else { Rivals::AllBetter };
            role.rivals = role.rivals.max(rivals);
        }
        self.check_split_vote(now);
    }

    /// Shortens the election timeout after a split vote, but only if all undecided voters are
    /// unreachable. A slow voter could still elect the rival, which a new campaign would depose.
    pub(crate) fn check_split_vote(&mut self, now: Instant) {
        let (Role::Candidate(role), Some(round)) = (&self.role, &self.last_round) else { return };
        // A lost round records no further answers.
        let is_unreachable = |id| {
            matches!(round.answers.get(&id), Some(VoterAnswer::Unreachable(_)))
                || role.tally.is_lost() && self.unreachable.contains_key(&id)
        };
        if role.rivals == Rivals::None || !role.tally.undecided().all(is_unreachable) {
            return;
        }
        let goes_first = role.rivals == Rivals::SomeWorse && !role.tally.is_rejected_by_majority();
        let has_unreachable_voter = role.tally.undecided().next().is_some();
        let rounds = if goes_first {
            1
        } else if has_unreachable_voter {
            // A voter with a longer log can have rejected every candidate, so that none goes first.
            // A rival that has won announces itself long before the second round of turns ends.
            2
        } else {
            return;
        };
        let turns = rounds * self.contender_count() + self.rank(self.config.node);
        let retry_at = now + self.turn_length() * turns;
        if let Role::Candidate(role) = &mut self.role {
            role.election_deadline = role.election_deadline.min(retry_at);
        }
    }

    /// Holds back the requests of a new round while it is another voter's turn.
    pub(crate) fn delay_pre_votes(&mut self, now: Instant) {
        if let Role::Prospective(role) = &self.role
            && now < self.pre_votes_at
        {
            role.tally.undecided().for_each(|id| self.outbox.pause(id, self.pre_votes_at));
        }
    }

    /// All turns together take at most half an election timeout, however slow the disk is.
    fn turn_length(&self) -> Duration {
        self.delay_unit().min(self.config.election_timeout / (2 * self.contender_count()))
    }

    /// The number of contenders with a lower id.
    fn rank(&self, node: NodeId) -> u32 {
        self.contenders().map(|id| u32::from(id < node)).sum()
    }

    fn contender_count(&self) -> u32 {
        self.contenders().map(|_| 1).sum::<u32>().max(1)
    }

    /// The voters other than the last known leader.
    fn contenders(&self) -> impl Iterator<Item = NodeId> {
        self.voters.voters().ids().filter(|id| Some(*id) != self.leader())
    }
}
