//! Moving a quorum to a target voter set, one change at a time.
//!
//! A Quorate leader commits the target and takes the steps itself, and its successors continue. With
//! a Java leader the client takes each step. It also adds Java observers, which do not tell the
//! leader their address.

use std::collections::BTreeSet;

use quorate_core::NodeId;
use quorate_core::message::{Changed, ErrorCode};
use quorate_core::reassignment::{MAX_TARGET, Step, plan};
use quorate_core::wording::{join_ids, term};
use quorate_rpc::alter_quorum::{request_out, response_in};

use crate::connection::{WRITE_TIMEOUT, send_with};
use crate::error::printable;
use crate::quorum::Quorum;
use crate::watch::{CommitCheck, Watch};
use crate::{Admin, Error, ErrorKind, Result, VoterChange, Voters};

/// The reason to poll again when the leader's view predates its election.
const NEW_LEADER: &str = "there is a new leader";

/// The steps from the current voters to a target.
#[derive(Debug)]
pub struct ReassignmentPlan {
    target: BTreeSet<i32>,
    before: Voters,
    steps: Vec<(Step, Voters)>,
    watch: Watch,
}

/// The result of [`Admin::cancel_reassignment`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Cancellation {
    /// The target that was cancelled, or `None` if there was no reassignment.
    pub target: Option<Vec<i32>>,
    /// The voters afterwards.
    pub voters: Voters,
}

impl Admin {
    /// Plans a reassignment: additions first, the leader's removal last. Changes nothing.
    pub async fn plan_reassignment(&self, target: BTreeSet<i32>) -> Result<ReassignmentPlan> {
        if target.len() > MAX_TARGET {
            let message =
                format!("the target has {} voters, but the limit is {MAX_TARGET}", target.len());
            return Err(ErrorKind::Rejected.error(message).next("name fewer voters"));
        }
        let mut watch = Watch::new(self);
        let quorum = watch.poll_confirmed().await?;
        quorum.check_reconfigurable()?;
        let before = quorum.description.voters();
        let mut voters = before.clone();
        let steps = remaining_steps(&quorum, &target).into_iter().map(|step| {
            voters = match step {
                Step::Add(id) => voters.with(id.0, is_observing(&quorum, id)),
                Step::Remove(id) => voters.without(id.0),
            };
            (step, voters.clone())
        });
        Ok(ReassignmentPlan { steps: steps.collect(), target, before, watch })
    }

    /// Cancels the leader's reassignment. Its target must equal `expected`, unless that is empty.
    ///
    /// Returns once the cancellation is committed.
    pub async fn cancel_reassignment(&self, expected: &BTreeSet<i32>) -> Result<Cancellation> {
        let mut watch = Watch::new(self);
        // The target of a cancellation that was sent, but not acknowledged.
        let mut sent = None;
        let target = loop {
            let quorum = watch.poll().await?;
            if quorum.leader_view().is_none() {
                return Err(ErrorKind::Unsupported
                    .error("the leader is a Kafka controller, which does not run reassignments")
                    .next(
                        "stop the `quorate quorum reassign` command that is making the changes",
                    ));
            }
            if quorum.changes().is_none() {
                watch.wait(not_yet(NEW_LEADER)).await?;
                continue;
            }
            let Some(target) = quorum.target().cloned() else {
                // The target returns if the record that ended it is truncated.
                if quorum.leader_view().is_some_and(|it| it.high_watermark > it.voters_offset) {
                    break sent;
                }
                let reason = ErrorKind::OutcomeUnknown
                    .error("the leader has no target, but its voter set is not committed yet")
                    .next("check that a majority of the voters is running, then cancel again");
                watch.wait(reason).await?;
                continue;
            };
            if !expected.is_empty() && target.iter().ne(expected) {
                return Err(ErrorKind::Rejected
                    .error(format!(
                        "the reassignment in progress has the target {}",
                        join_ids(target)
                    ))
                    .next(term(
                        "omit --target to cancel that reassignment",
                        "pass an empty set to cancel that reassignment",
                    )));
            }
            if set_target(None, &quorum, &mut watch).await? {
                break Some(target);
            }
            sent = Some(target);
        };
        // A step that was in flight may still be committed.
        Ok(Cancellation { target, voters: watch.poll_confirmed().await?.description.voters() })
    }
}

impl ReassignmentPlan {
    /// Returns the voters at the time of planning.
    pub fn before(&self) -> &Voters {
        &self.before
    }

    /// Returns each step with the voters after it.
    pub fn steps(&self) -> &[(Step, Voters)] {
        &self.steps
    }

    /// Runs until the target is committed. The timeout restarts after each step.
    ///
    /// Quorate leaders continue the reassignment if this call times out or is dropped.
    pub async fn run(self) -> Result<()> {
        let ReassignmentPlan { target, mut before, mut watch, .. } = self;
        let mut commit = CommitCheck::default();
        // The epoch of the leader that has accepted the target. Its successors have the target unless
        // it was cancelled, so sending it again could undo a cancellation.
        let mut accepted_in: Option<i32> = None;
        loop {
            let quorum = watch.poll_confirmed().await?;
            let voters = quorum.description.voters();
            if before.ids().ne(voters.ids()) {
                watch.advance(&voters);
            }
            before = voters;
            let steps = remaining_steps(&quorum, &target);
            let epoch = quorum.description.partition.leader_epoch;
            if accepted_in.is_some_and(|accepted_in| accepted_in > epoch) {
                watch.wait(not_yet(NEW_LEADER)).await?;
                continue;
            }
            let is_accepted = accepted_in.is_some();
            let Some(first) = steps.first() else {
                // An older target would move the voters away again.
                let has_target = quorum.target().is_some();
                if commit.is_committed(&quorum) && !has_target {
                    return Ok(());
                }
                if has_target
                    && !is_accepted
                    && set_target(Some(&target), &quorum, &mut watch).await?
                {
                    accepted_in = Some(epoch);
                }
                watch.wait(not_yet("the last step is not committed yet")).await?;
                continue;
            };
            commit = CommitCheck::default();
            if quorum.leader_view().is_none() {
                // A Java leader has cancelled the replicated target.
                accepted_in = None;
                // Add new voters in the order in which they start.
                let is_ready = |s: &&Step| matches!(s, Step::Add(id) if is_observing(&quorum, *id));
                let change = match steps.iter().find(is_ready).unwrap_or(first) {
                    Step::Add(id) => VoterChange::add(id.0),
                    Step::Remove(id) => VoterChange::remove(id.0),
                };
                let proposal = change.propose(&mut watch).await?;
                change.commit(&proposal, &mut watch).await?;
                continue;
            }
            let Some(changes) = quorum.changes() else {
                watch.wait(not_yet(NEW_LEADER)).await?;
                continue;
            };
            if is_accepted {
                check_same_target(&quorum, &target)?;
                let lacks_address = |id: NodeId| {
                    is_observing(&quorum, id)
                        && changes.observers.iter().all(|it| it.observer_id != id.0)
                };
                if let Some(Step::Add(id)) =
                    steps.iter().find(|step| matches!(step, Step::Add(id) if lacks_address(*id)))
                {
                    let change = VoterChange::add(id.0);
                    let proposal = change.propose(&mut watch).await?;
                    // The reassignment may have been cancelled while the node caught up.
                    if watch.poll().await?.target().is_some_and(|it| it.contains(&id.0)) {
                        change.commit(&proposal, &mut watch).await?;
                    }
                    continue;
                }
                let reason = changes.waits_for.as_deref().or(changes.under_way.as_deref());
                watch.wait(not_yet(reason.unwrap_or("the next step is about to start"))).await?;
            } else if set_target(Some(&target), &quorum, &mut watch).await? {
                accepted_in = Some(epoch);
            }
        }
    }
}

fn remaining_steps(quorum: &Quorum, target: &BTreeSet<i32>) -> Vec<Step> {
    let voters = quorum.description.voters().ids().map(NodeId).collect();
    let target = target.iter().copied().map(NodeId).collect();
    plan(&voters, &target, Some(NodeId(quorum.description.partition.leader_id)))
}

fn is_observing(quorum: &Quorum, id: NodeId) -> bool {
    quorum.description.live_observers(id.0).next().is_some()
}

fn check_same_target(quorum: &Quorum, target: &BTreeSet<i32>) -> Result<()> {
    // The leader's view can be newer than its description of the quorum.
    let is_reached = quorum.leader_view().is_some_and(|view| {
        view.voters.iter().map(|voter| voter.voter_id).collect::<BTreeSet<_>>() == *target
    });
    match quorum.target().cloned().map(BTreeSet::from_iter) {
        None if is_reached => Ok(()),
        Some(current) if current == *target => Ok(()),
        Some(other) => Err(ErrorKind::Rejected
            .error(format!("another client changed the target to {}", join_ids(other)))
            .next("agree on one target, then retry")),
        None => Err(ErrorKind::Rejected
            .error("another client cancelled the reassignment, or a leader did not continue it")
            .next(format!("the voters are {}; retry to continue", quorum.description.voters()))),
    }
}

fn not_yet(reason: &str) -> Error {
    let message = format!("the reassignment is not complete: {}", printable(reason));
    ErrorKind::TimedOut.error(message).next(term(
        "a Quorate leader continues without this command: `quorate quorum describe` shows its \
         progress, and `quorate quorum reassign --cancel` stops it",
        "a Quorate leader continues on its own, and `Admin::cancel_reassignment` stops it",
    ))
}

/// Sets or clears a Quorate leader's target. Returns false if the request must be repeated.
async fn set_target(
    target: Option<&BTreeSet<i32>>,
    quorum: &Quorum,
    watch: &mut Watch,
) -> Result<bool> {
    let target = target.map(|target| target.iter().copied().map(NodeId).collect());
    let mut request = request_out(target.as_ref());
    request.cluster_id = watch.cluster_id();
    let outcome = match send_with(
        &quorum.survey.connector,
        &quorum.description.endpoint,
        &request,
        WRITE_TIMEOUT,
    )
    .await
    {
        Ok(response) => response_in(response),
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            return Err(error.next("use `quorate quorum add` and `remove` for each step"));
        }
        Err(error) => Changed::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, error.to_string()),
    };
    let message = printable(&outcome.message.unwrap_or_default());
    match outcome.error {
        ErrorCode::NONE => Ok(true),
        ErrorCode::NOT_LEADER_OR_FOLLOWER
        | ErrorCode::BROKER_NOT_AVAILABLE
        | ErrorCode::REQUEST_TIMED_OUT => {
            let what = if target.is_some() { "target" } else { "cancellation" };
            let reason = ErrorKind::TimedOut
                .error(format!("the {what} is not known to be committed: {message}"))
                .next("`quorate quorum describe` shows the current target; retry if it is wrong");
            watch.wait(reason).await.map(|()| false)
        }
        _ => Err(quorum.rejection(&message).next("`quorate quorum describe` shows the voters")),
    }
}
