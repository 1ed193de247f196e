//! Protects a log against an edit of the *static voter list*, `controller.quorum.voters`.
//!
//! Raft needs every two majorities to overlap, which an edited `controller.quorum.voters` does not
//! ensure. The new voters can elect a leader that lacks committed records, or even create a second
//! cluster whose log has the same offsets and epochs. A replica cannot prevent that, but it can
//! keep its own log. It does so until an epoch under the new list is committed in that log.
//! `docs/protocol/membership.md` has the rules.
//!
//! Differs from Kafka, which truncates the log or continues it with the other history's records.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use bytes::Bytes;

use crate::alarms::{Alarm, AlarmKind};
use crate::guard::Permission;
use crate::ids::{Epoch, NodeId, Offset, OffsetAndEpoch};
use crate::io::ElectionState;
use crate::message::{ControlRecord, FetchOutcome, Received, VoteRequest};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Tally;
use crate::wording::term;

/// The number of failed pre-votes after which the change raises an alarm.
const FAILED_ROUNDS: u8 = 2;

/// An edit of `controller.quorum.voters`, until this log commits an epoch under the new list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ListChange {
    /// The voters under which the log was written. They stay in the stored election state.
    pub(crate) previous: Vec<NodeId>,
    /// Whether the added voters are a majority by themselves, and so can write a separate log.
    can_fork: bool,
    /// Whether voters were only added, so that the previous ones can still decide elections.
    is_growth: bool,
    /// The log end when this replica started.
    end: OffsetAndEpoch,
    /// The batch before `end`. Its timestamps distinguish logs with equal offsets and epochs.
    last_batch: Option<Bytes>,
    /// Records below this offset are protected from truncation: the previous voters may have
    /// committed them without the new leader.
    kept: Offset,
    /// The epoch whose leader is known to have `last_batch`.
    verified: Option<Epoch>,
    /// The offset of the latest LeaderChange record, if that has the new list.
    confirmed_at: Option<Offset>,
    /// The pre-votes that have failed since a leader last responded, up to `FAILED_ROUNDS`.
    failed_rounds: u8,
    /// The leader that this replica does not follow, and the reason.
    refusal: Option<(NodeId, &'static str)>,
}

impl Replica {
    /// Compares the configured voters with those of the log's last LeaderChange record or, if
    /// retention has removed that, with the stored ones.
    pub(crate) fn find_list_change(
        &self,
        stored: Option<&ElectionState>,
        leader_changes: &[(Offset, ControlRecord)],
    ) -> Option<Box<ListChange>> {
        let (me, end) = (self.config.node, self.log.end_and_epoch());
        let stored = stored.map_or(Vec::new(), |state| state.voters.clone());
        let (mut previous, led_from) = match leader_changes.last().cloned() {
            // This replica may have won under the new list but committed nothing, so the record
            // does not confirm that list.
            Some((at, ControlRecord::LeaderChange { leader, voters, .. }))
                if leader == me && self.is_configured_list(&voters) =>
            {
                (stored, Some(at))
            }
            Some((at, ControlRecord::LeaderChange { leader, voters, .. })) => {
                (voters, (leader == me).then_some(at))
            }
            // Without a LeaderChange record, assume that this replica led the last epoch.
            _ => (stored, Some(self.log.end_of_epoch(Epoch(end.epoch.0 - 1)).offset)),
        };
        previous.sort_unstable();
        previous.dedup();
        let current = self.voters();
        if self.voters_offset().is_some() || end.offset == Offset::ZERO || !previous.contains(&me) {
            return None;
        }
        // The edit is safe if an old and a new majority must share one of the common voters.
        let common = previous.iter().filter(|id| current.find(**id).is_some()).count();
        let needed = |len: usize| (len / 2 + 1).saturating_sub(len - common);
        if current.is_empty() || needed(previous.len()) + needed(current.len()) > common {
            return None;
        }
        let can_fork = needed(current.len()) == 0;
        // A former leader's tail is often uncommitted. It may be truncated if the previous voters
        // still decide elections, because another of them has any committed part.
        let is_growth = common == previous.len();
        let has_witness = is_growth && !can_fork;
        let kept = match self.known_committed() {
            known if known.is_exact && !can_fork => known.offset,
            _ => led_from.filter(|_| has_witness).unwrap_or(end.offset),
        };
        // A restart must not protect more than the first start with the new list did. A leader
        // under that list has whatever was committed in its epochs.
        let kept = match self.start_of_configured_list(leader_changes) {
            Some(edited_at) if !can_fork => kept.min(edited_at),
            _ => kept,
        };
        Some(Box::new(ListChange {
            previous,
            can_fork,
            is_growth,
            end,
            last_batch: None,
            kept,
            verified: None,
            confirmed_at: None,
            failed_rounds: 0,
            refusal: None,
        }))
    }

    /// The offset from which every epoch in the log was led under the configured list.
    fn start_of_configured_list(&self, changes: &[(Offset, ControlRecord)]) -> Option<Offset> {
        let under_list = changes.iter().rev().take_while(|(_, record)| {
            matches!(record, ControlRecord::LeaderChange { voters, .. } if self.is_configured_list(voters))
        });
        under_list.last().map(|(offset, _)| *offset)
    }

    fn is_configured_list(&self, voters: &[NodeId]) -> bool {
        let configured = &self.config.static_voters;
        voters.len() == configured.len() && configured.ids().all(|id| voters.contains(&id))
    }

    pub(crate) fn set_last_batch(&mut self, batch: Option<Bytes>) {
        if let Some(change) = self.list_change.as_mut().filter(|change| change.can_fork) {
            change.last_batch = batch;
        }
    }

    pub(crate) fn has_last_batch(&self) -> bool {
        self.list_change.as_ref().is_some_and(|change| change.last_batch.is_some())
    }

    /// After voters were added, requires votes from a majority of the previous voters too. That
    /// ensures that the winner has every record that they committed.
    pub(crate) fn has_previous_majority(&self, tally: &Tally) -> bool {
        self.list_change.as_ref().filter(|change| change.is_growth).is_none_or(|change| {
            let granted = tally.granted().filter(|id| change.previous.contains(id));
            granted.count() > change.previous.len() / 2
        })
    }

    /// Whether the static list, if it applies, permits a vote for this candidate (KIP-595). Only a
    /// dynamic quorum names a voter's directory, and this log may lack the upgrade to it.
    ///
    /// Differs from Kafka, whose static voters can help a second majority under a longer list.
    pub(crate) fn list_admits(&self, request: &VoteRequest) -> bool {
        let candidate = request.replica.id;
        request.voter.is_some_and(|voter| voter.directory.is_some())
            || !self.is_unlisted(candidate) && !self.is_premature_candidate(candidate)
    }

    pub(crate) fn is_unlisted(&self, node: NodeId) -> bool {
        self.voters_offset().is_none() && self.is_voter() && self.voters().find(node).is_none()
    }

    /// Whether to reject an added voter, which is unaware of the edit and would skip
    /// `has_previous_majority`. That is futile if the added voters are a majority by themselves.
    fn is_premature_candidate(&self, candidate: NodeId) -> bool {
        self.list_change.as_ref().is_some_and(|change| {
            change.is_growth && !change.can_fork && !change.previous.contains(&candidate)
        })
    }

    /// The log end to name in a pre-vote request. A new voter that may have another history is
    /// shown an empty log, and so grants the request only if its own log is empty.
    pub(crate) fn pre_vote_log_end(&self, voter: NodeId) -> OffsetAndEpoch {
        match &self.list_change {
            Some(change) if change.can_fork && !change.previous.contains(&voter) => {
                OffsetAndEpoch::default()
            }
            _ => self.log.end_and_epoch(),
        }
    }

    /// The last local record, while it must be fetched again to compare it with the leader's copy.
    #[inline]
    pub(crate) fn last_record_before_edit(&self) -> Option<OffsetAndEpoch> {
        let change = self.list_change.as_ref()?;
        let last = OffsetAndEpoch::new(Offset(change.end.offset.0 - 1), change.end.epoch);
        (change.can_fork && change.verified != Some(self.epoch)).then_some(last)
    }

    /// Compares the leader's copy of the last batch with the local one. Returns whether they match.
    #[cold]
    pub(crate) fn compare_logs(
        &mut self,
        cx: &mut Context<'_>,
        outcome: &FetchOutcome<Received>,
    ) -> bool {
        let Some(change) = &mut self.list_change else { return false };
        let reason = match (outcome, &change.last_batch) {
            (FetchOutcome::Records(theirs), Some(ours)) => match theirs.first_offsets() {
                Some(_) if theirs.begins_with(ours) => {
                    (change.verified, change.refusal) = (Some(self.epoch), None);
                    return true;
                }
                Some(_) => "has other records at the same offsets",
                None if theirs.rejected.is_some() => return false,
                None => LACKS_RECORDS,
            },
            (FetchOutcome::Diverging(_), _) => LACKS_RECORDS,
            _ => "cannot be compared with it, because a snapshot has replaced the records",
        };
        let end = change.end;
        self.refuse_leader(cx, reason, end);
        false
    }

    /// Whether a truncation to `target` would remove records that the previous voters may have
    /// committed. If so, the leader is refused.
    pub(crate) fn refuse_truncation(
        &mut self,
        cx: &mut Context<'_>,
        target: Offset,
        diverging: OffsetAndEpoch,
    ) -> bool {
        let keeps = self.list_change.as_ref().is_some_and(|change| {
            // A leader from the previous list passed `has_previous_majority`, so it may truncate.
            let is_previous = self.leader().is_some_and(|id| change.previous.contains(&id));
            target < change.kept && !(is_previous && change.is_growth && !change.can_fork)
        });
        if keeps {
            self.refuse_leader(cx, LACKS_RECORDS, diverging);
        }
        keeps
    }

    fn refuse_leader(&mut self, cx: &mut Context<'_>, reason: &'static str, at: OffsetAndEpoch) {
        self.note_refused_leader(reason);
        if let Some(fault) = self.fault_at(at) {
            self.enter_integrity_fault(cx, fault);
        }
    }

    /// Records for the alarm `changed-voter-list` why this replica does not follow its leader.
    pub(crate) fn note_refused_leader(&mut self, reason: &'static str) {
        if let (Some(leader), Some(change)) = (self.leader(), &mut self.list_change) {
            change.refusal = Some((leader, reason));
        }
    }

    pub(crate) fn on_leader_change_record(&mut self, offset: Offset, voters: &[NodeId]) {
        let is_confirmation = self.is_configured_list(voters);
        if let Some(change) = &mut self.list_change {
            (change.confirmed_at, change.refusal) = (is_confirmation.then_some(offset), None);
        }
    }

    /// Notes the log start of a verified leader. If retention has deleted its copy of `last_batch`,
    /// no later leader could be verified, so the new list counts as confirmed.
    pub(crate) fn on_leader_log_start(&mut self, start: Option<Offset>) {
        let may_confirm = !self.may_follow_previous_list();
        let Some(change) = &mut self.list_change else { return };
        change.failed_rounds = 0;
        if may_confirm && start.is_some_and(|start| start >= change.end.offset) {
            change.confirmed_at = Some(change.end.offset);
        }
    }

    pub(crate) fn on_pre_vote_failed(&mut self) {
        if let Some(change) = &mut self.list_change {
            change.failed_rounds = FAILED_ROUNDS.min(change.failed_rounds + 1);
        }
    }

    /// Notes that the leader's snapshot has replaced the log, so that nothing is left to keep.
    pub(crate) fn on_log_replaced(&mut self) {
        let may_confirm = !self.may_follow_previous_list();
        if let Some(change) = &mut self.list_change {
            change.kept = Offset::ZERO;
            change.confirmed_at = may_confirm.then_some(Offset::ZERO).or(change.confirmed_at);
        }
    }

    /// Whether the leader may still commit under the list from before voters were added, as in a
    /// rolling edit. Only a LeaderChange record can then end the rules for elections.
    fn may_follow_previous_list(&self) -> bool {
        self.list_change.as_ref().is_some_and(|change| {
            change.is_growth
                && !change.can_fork
                && self.leader().is_none_or(|id| change.previous.contains(&id))
        })
    }

    /// Stores the edited `controller.quorum.voters` once the committed log confirms it.
    #[cold]
    pub(crate) fn check_list_change(&mut self, cx: &mut Context<'_>) {
        let Some(change) = &self.list_change else { return };
        let is_confirmed = change.confirmed_at.is_some_and(|at| at < self.committed)
            || self.voters_offset().is_some_and(|at| at < self.committed);
        // If this `Replica::step` wrote the election state, appends may follow, so await the next.
        if is_confirmed && cx.election_write.is_none() && self.may(Permission::Replicate) {
            self.list_change = None;
            self.persist_voter_list(cx);
        }
    }

    /// Whether this replica refuses to follow the leader after a `controller.quorum.voters` edit.
    pub(crate) fn refuses_leader(&self) -> bool {
        self.list_change.as_ref().is_some_and(|change| change.refusal.is_some())
    }

    /// The alarm text, if a `controller.quorum.voters` edit blocks following or being elected.
    pub(crate) fn list_change_alarm(&self) -> Option<Alarm> {
        let change = self.list_change.as_ref()?;
        let me = self.config.node;
        let changed = format!(
            "{} of node {me} has changed from {} to {}",
            term("controller.quorum.voters", "`Config::static_voters`"),
            list(change.previous.iter().copied()),
            list(self.voters().ids())
        );
        let is_blocked = change.failed_rounds == FAILED_ROUNDS && self.leading_epoch().is_none();
        match change.refusal {
            Some((leader, reason)) => {
                let cause = format!(
                    "{changed}, and the log of leader {leader} {reason}, so node {me} keeps its \
                     log, which ends at {}, and does not follow",
                    self.log.end_and_epoch(),
                );
                let step = format!(
                    "Do not wipe node {me}: it may have the only copy of the metadata. See \
                     \"Change a static voter list\" in docs/operating/voters.md",
                );
                Some(Alarm::new(AlarmKind::ChangedVoterList, me, cause, step))
            }
            None if change.can_fork && is_blocked => {
                let cause = format!(
                    "{changed}, and node {me} does not ask new voters that have records to elect \
                     it, because they could have another history",
                );
                let step = "Start all voters, or restore the previous list";
                Some(Alarm::new(AlarmKind::ChangedVoterList, me, cause, step))
            }
            None if change.is_growth && is_blocked => {
                let cause = format!(
                    "{changed}, and the first leader under the new list needs a majority of the \
                     previous voters, and must be one of them",
                );
                let step = "Start all previous voters. If one is gone for good and has never \
                            led under the new list, restore the previous list";
                Some(Alarm::new(AlarmKind::ChangedVoterList, me, cause, step))
            }
            None => None,
        }
    }
}

const LACKS_RECORDS: &str = "lacks records that the previous voters may have committed";

fn list(ids: impl Iterator<Item = NodeId>) -> String {
    format!("[{}]", ids.map(|id| id.to_string()).collect::<Vec<_>>().join(", "))
}
