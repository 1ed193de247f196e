//! AlterQuorum: the leader moves the quorum to a target voter set, one voter at a time. KIP-595
//! sketched the API, which is private to Quorate.
//!
//! Every Voters record that the leader appends carries the target, until one reaches or cancels
//! it. A new leader restates it in its first batch. See `docs/adr/0012-a-replicated-target.md`.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ids::{Instant, NodeId, ReplicaKey};
use crate::io::RequestId;
use crate::message::{AddVoterRequest, Changed, ErrorCode};
use crate::outbox::Context;
use crate::reassignment::{MAX_TARGET, Step, Target, plan};
use crate::replica::Replica;
use crate::role::{ChangeKind, Reassignment, Role, Stage, TargetRequest};
use crate::voters::VoterSet;

/// The delay before a reassignment retries a blocked voter change.
const STEP_RETRY_DELAY: Duration = Duration::from_millis(100);

impl Replica {
    /// The target of the reassignment in progress, according to this replica's log. Like the voter
    /// set, it may not be committed yet.
    pub fn target(&self) -> Option<&BTreeSet<NodeId>> {
        let recorded = self.voters.voters().target()?;
        (recorded.epoch() == self.log.last_epoch()).then(|| recorded.voters())
    }

    /// Continues the previous leader's reassignment, and returns whether there is one. Must run
    /// before the first append of the epoch.
    pub(crate) fn inherit_target(&mut self, now: Instant) -> bool {
        let target = self.target().filter(|_| self.voters.kraft_version().is_reconfigurable());
        let inherited = target.map(|target| Reassignment::new(target.clone(), now));
        let Role::Leader(leader) = &mut self.role else { return false };
        leader.reassignment = inherited;
        leader.reassignment.is_some()
    }

    /// Adds the target to a voter set that this leader is about to append. The set that reaches
    /// the target carries none, so the last step and the end of the reassignment commit together.
    pub(crate) fn stamp_target(&mut self, voters: VoterSet) -> VoterSet {
        let Role::Leader(leader) = &mut self.role else { return voters };
        leader.reassignment.take_if(|it| it.target.iter().copied().eq(voters.ids()));
        let target = leader.reassignment.as_ref().map(|it| it.target.clone());
        voters.with_target(target.and_then(|target| Target::new(self.epoch, target)))
    }

    /// Sets, replaces or cancels the target voter set. Responds once its record is committed.
    pub(crate) fn on_alter_quorum(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        target: Option<BTreeSet<NodeId>>,
    ) {
        let checked = self.check_leads().and_then(|()| self.check_target(target.as_ref()));
        let outcome = match (checked, &mut self.role) {
            (Err(refused), _) => refused,
            (Ok(()), Role::Leader(leader)) if leader.target_request.is_some() => Changed::refused(
                ErrorCode::REQUEST_TIMED_OUT,
                "another request to change the target is in progress: retry after it",
            ),
            (Ok(()), Role::Leader(leader)) if self.voters.kraft_version().is_reconfigurable() => {
                // Abandon the old reassignment's voter change if it is not in the log yet.
                leader
                    .change
                    .take_if(|it| it.client.is_none() && matches!(it.stage, Stage::Probe(_)));
                let deadline = cx.now + self.config.request_timeout;
                leader.target_request = Some(TargetRequest { id, target, deadline });
                return;
            }
            // A static quorum has no reassignment to cancel.
            (Ok(()), _) => Changed::DONE,
        };
        self.respond_to_change(cx, Some((id, ChangeKind::Target)), outcome);
    }

    /// Appends the requested target voter ids, as soon as a voter change would be allowed.
    ///
    /// A request that changes nothing gets a record too. Only its commit proves that no newer
    /// leader has another target.
    fn record_target(&mut self, cx: &mut Context<'_>) {
        let is_requested = matches!(&self.role, Role::Leader(it) if it.target_request.is_some());
        if !is_requested || self.check_change(true).is_err() {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(TargetRequest { id, target, .. }) = leader.target_request.take() else { return };
        let same = leader.reassignment.take().filter(|it| Some(&it.target) == target.as_ref());
        leader.reassignment = same.or(target.map(|target| Reassignment::new(target, cx.now)));
        let voters = self.voters.voters().clone();
        self.append_voters(cx, Some((id, ChangeKind::Target)), voters);
    }

    /// Rejects a request that has waited too long for the previous change.
    pub(crate) fn expire_target_request(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(request) = leader.target_request.take_if(|it| it.deadline <= cx.now) else {
            return;
        };
        let reason = self.check_change(true).err().and_then(|refused| refused.message);
        let reason = reason.as_deref().unwrap_or("the request timed out");
        let message = format!("the target was not changed: {reason}");
        let outcome = Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message);
        self.respond_to_change(cx, Some((request.id, ChangeKind::Target)), outcome);
    }

    /// Rejects the waiting request of a replica that no longer leads.
    pub(crate) fn fail_target_request(
        &mut self,
        cx: &mut Context<'_>,
        request: Option<TargetRequest>,
    ) {
        let Some(request) = request else { return };
        let message = "this node stopped leading the quorum before it changed the target";
        let outcome = Changed::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, message);
        self.respond_to_change(cx, Some((request.id, ChangeKind::Target)), outcome);
    }

    fn check_target(&self, target: Option<&BTreeSet<NodeId>>) -> Result<(), Changed> {
        let Some(target) = target else { return Ok(()) };
        let refused = |error, message: &str| Err(Changed::refused(error, message));
        if target.is_empty() || target.iter().any(|id| !id.is_replica()) {
            return refused(
                ErrorCode::INVALID_REQUEST,
                "a quorum needs at least one voter, and node ids must not be negative",
            );
        }
        if target.len() > MAX_TARGET {
            return refused(ErrorCode::INVALID_REQUEST, "the target has too many voters");
        }
        if !self.voters.kraft_version().is_reconfigurable() {
            return refused(
                ErrorCode::UNSUPPORTED_VERSION,
                "this cluster has a static quorum: raise kraft.version to 1 first",
            );
        }
        Ok(())
    }

    /// Starts the reassignment's next voter change, once the last one is committed.
    pub(super) fn continue_reassignment(&mut self, cx: &mut Context<'_>) {
        self.record_target(cx);
        if self.reassignment_deadline().is_none_or(|at| at > cx.now) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(reassignment) = &mut leader.reassignment else { return };
        reassignment.next_at = cx.now + STEP_RETRY_DELAY;
        let voters: BTreeSet<NodeId> = self.voters.voters().ids().collect();
        let mut steps = plan(&voters, &reassignment.target, Some(self.config.node));
        // An observer that fetches but cannot be reached must not hold up the others.
        if let Some(failed) = reassignment.last_tried.filter(|id| !voters.contains(id)) {
            steps.sort_by_key(|step| !matches!(step, Step::Add(id) if *id > failed));
        }
        let outcome = self.start_next_step(cx, &steps).err().unwrap_or(Changed::DONE);
        self.note_reassignment(cx.now, outcome);
    }

    /// When to continue the reassignment. `None` during a voter change, AlterQuorum or shutdown.
    pub(crate) fn reassignment_deadline(&self) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_free =
            leader.change.is_none() && leader.target_request.is_none() && !self.is_shutting_down();
        leader.reassignment.as_ref().filter(|_| is_free).map(|reassignment| reassignment.next_at)
    }

    /// Records the outcome of a voter change that has no client, such as a reassignment step.
    pub(super) fn note_reassignment(&mut self, now: Instant, outcome: Changed) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(reassignment) = &mut leader.reassignment
        {
            if outcome == Changed::DONE {
                match leader.change {
                    Some(_) => reassignment.since = now,
                    None => reassignment.next_at = now,
                }
            }
            reassignment.waits_for = outcome.message;
        }
    }

    /// Starts to add the observer with this node id, if exactly one is fetching and has caught up.
    fn add_by_id(&mut self, cx: &mut Context<'_>, id: NodeId) -> Result<(), Changed> {
        let window = self.liveness_window(cx.now);
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        let known: Vec<_> = leader.candidates(window).filter(|(key, _)| key.id == id).collect();
        let waits = |message: String| Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        let (voter, endpoints) = match known.as_slice() {
            [] => {
                return waits(format!(
                    "node {id} is not fetching or does not report its endpoint: start it, or \
                     add it with its endpoint"
                ));
            }
            [(voter, endpoints)] => (*voter, (*endpoints).clone()),
            several => {
                let keys: Vec<String> = several.iter().map(|(key, _)| format!("{key}")).collect();
                return waits(format!(
                    "{} are fetching with the same node id: stop all but one",
                    keys.join(" and ")
                ));
            }
        };
        if !leader.is_caught_up(&voter, &window) {
            return waits(format!("{voter} has not caught up with the log yet"));
        }
        let request = AddVoterRequest { voter, endpoints, ack_when_committed: true };
        self.begin_add(cx, None, request)?;
        if let Role::Leader(leader) = &mut self.role
            && let Some(reassignment) = &mut leader.reassignment
        {
            reassignment.last_tried = Some(id);
        }
        Ok(())
    }

    /// Starts the first voter change that is not blocked: a new voter may be down, and a live voter
    /// may be needed until a dead one is removed. Removals wait until all additions are done.
    fn start_next_step(&mut self, cx: &mut Context<'_>, steps: &[Step]) -> Result<(), Changed> {
        let has_additions = steps.iter().any(|step| matches!(step, Step::Add(_)));
        let mut outcome = Ok(());
        for step in steps {
            let taken = match *step {
                Step::Add(id) => self.add_by_id(cx, id),
                Step::Remove(_) if has_additions => break,
                // The leader goes last, so that the reassignment causes at most one election.
                Step::Remove(id) if id == self.config.node && steps.len() > 1 => continue,
                Step::Remove(id) => self.remove_by_id(cx, id),
            };
            if taken.is_ok() {
                return taken;
            }
            outcome = outcome.and(taken);
        }
        outcome
    }

    /// Starts to remove a voter, if a majority of the remaining voters is alive.
    fn remove_by_id(&mut self, cx: &mut Context<'_>, id: NodeId) -> Result<(), Changed> {
        let mut window = self.liveness_window(cx.now);
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        if let Some(reassignment) = &leader.reassignment {
            window.time = window.time.min(cx.now.since(reassignment.since));
        }
        let left = self.voters.voters().without(id);
        let live = leader.live_voters(&left, &window);
        if live < left.majority() {
            let message = format!(
                "without node {id} only {live} of {} voters are known to be alive",
                left.len()
            );
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        let voter = self.voters.voters().key(id).unwrap_or(ReplicaKey::new(id, None));
        self.begin_remove(cx, None, voter)
    }
}
