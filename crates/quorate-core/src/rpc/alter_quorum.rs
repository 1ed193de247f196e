//! AlterQuorum: the leader leads its quorum to other voters, one at a time (KIP-595, which sketched it; private to Quorate).
//!
//! The target lives in the leader's memory. Whoever wants it asks the next leader again, which goes on from where the voters
//! stand. Why it is not in the log: `docs/adr/0012-a-target-in-memory.md`.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use crate::ids::{Instant, NodeId, ReplicaKey};
use crate::io::RequestId;
use crate::message::{AddVoterRequest, Changed, ErrorCode, Response};
use crate::outbox::Turn;
use crate::reassignment::{Step, plan};
use crate::replica::Replica;
use crate::role::{Reassignment, Role, Stage};

/// How long a step waits that cannot be done yet.
const PAUSE: Duration = Duration::from_millis(100);

/// Each try looks for each new voter among all observers.
const MAX_TARGET: usize = 64;

impl Replica {
    /// Takes up a target, in place of an older one, or gives it up. The answer says only that.
    pub(crate) fn on_alter_quorum(
        &mut self,
        turn: &mut Turn<'_>,
        id: RequestId,
        target: Option<BTreeSet<NodeId>>,
    ) {
        let outcome = self.check_leads().and_then(|()| self.check_target(target.as_ref()));
        if let (Ok(()), Role::Leader(leader)) = (&outcome, &mut self.role) {
            let same = leader.reassignment.take().filter(|it| Some(&it.target) == target.as_ref());
            let since = same.map_or(turn.now, |same| same.since);
            // Who is only being asked yet, and wanted no more, is not added.
            let is_wanted = |id| target.as_ref().is_some_and(|target| target.contains(&id));
            leader.change.take_if(|change| {
                change.asker.is_none()
                    && matches!(&change.stage, Stage::Probe(add) if !is_wanted(add.voter.id))
            });
            leader.reassignment = target.map(|target| Reassignment {
                target,
                since,
                next_at: turn.now,
                waits_for: None,
            });
        }
        let outcome = outcome.err().unwrap_or(Changed::DONE);
        self.outbox.answer_tool(turn, id, Response::AlterQuorum(outcome));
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

    /// Takes the next step towards the target, once the last one is committed.
    pub(super) fn go_on_reassigning(&mut self, turn: &mut Turn<'_>) {
        if self.reassignment_deadline().is_none_or(|at| at > turn.now) {
            return;
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(reassignment) = &mut leader.reassignment else { return };
        reassignment.next_at = turn.now + PAUSE;
        let voters: BTreeSet<NodeId> = self.voters.voters().ids().collect();
        let steps = plan(&voters, &reassignment.target, Some(self.config.node));
        if steps.is_empty() {
            leader.reassignment = None;
            return;
        }
        let outcome = self.take_one(turn, &steps).err().unwrap_or(Changed::DONE);
        self.note_reassignment(turn.now, outcome);
    }

    /// When the next step is due; not as long as one is under way.
    pub(crate) fn reassignment_deadline(&self) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_free = leader.change.is_none() && !self.is_shutting_down();
        leader.reassignment.as_ref().filter(|_| is_free).map(|reassignment| reassignment.next_at)
    }

    /// How a step went that nobody else waits for.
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

    /// Adds the observer of this id that fetches and has caught up.
    fn add_by_id(&mut self, turn: &mut Turn<'_>, id: NodeId) -> Result<(), Changed> {
        let late = self.late(turn.now);
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        let known: Vec<_> = leader.candidates(late).filter(|(key, _)| key.id == id).collect();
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
        if !leader.is_caught_up(&voter, &late) {
            return waits(format!("{voter} has not caught up with the log yet"));
        }
        let request = AddVoterRequest { voter, endpoints, ack_when_committed: true };
        self.begin_add(turn, None, request)
    }

    /// Takes the first of these steps that can be taken: who is to come may be away, and a voter may have to stay until another
    /// one, which is dead, is out. Nobody goes before all have come.
    fn take_one(&mut self, turn: &mut Turn<'_>, steps: &[Step]) -> Result<(), Changed> {
        let somebody_comes = steps.iter().any(|step| matches!(step, Step::Add(_)));
        let mut outcome = Ok(());
        for step in steps {
            let taken = match *step {
                Step::Add(id) => self.add_by_id(turn, id),
                Step::Remove(_) if somebody_comes => break,
                // Without this leader nobody knows of the others.
                Step::Remove(id) if id == self.config.node && steps.len() > 1 => continue,
                Step::Remove(id) => self.remove_by_id(turn, id),
            };
            if taken.is_ok() {
                return taken;
            }
            outcome = outcome.and(taken);
        }
        outcome
    }

    /// Removes a voter if a majority of the others lives.
    fn remove_by_id(&mut self, turn: &mut Turn<'_>, id: NodeId) -> Result<(), Changed> {
        let mut late = self.late(turn.now);
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        if let Some(reassignment) = &leader.reassignment {
            late.time = late.time.min(turn.now.since(reassignment.since));
        }
        let left = self.voters.voters().without(id);
        let live = leader.live_voters(&left, &late);
        if live < left.majority() {
            let message = format!(
                "without node {id} only {live} of {} voters are known to be alive",
                left.len()
            );
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        let voter = self.voters.voters().key(id).unwrap_or(ReplicaKey::new(id, None));
        self.begin_remove(turn, None, voter)
    }
}
