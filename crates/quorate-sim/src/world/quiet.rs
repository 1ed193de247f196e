//! The quiet phase: faults end, everybody is back, and within a bounded time the cluster must have a leader,
//! commit, and hold equal logs; then it must come to rest.

use quorate_core::Offset;
use quorate_driver::Outcome;

use super::{Happening, World};
use crate::clock::{MS, Micros};
use crate::plan::IDLE;
use crate::workload::Workload;

/// How far the quiet phase has come.
#[derive(Debug)]
pub(super) struct Quiet {
    /// The last proposal of the phase, and the end of what it committed.
    proposal: Option<u64>,
    committed: Option<Offset>,
    /// The node that has received that proposal.
    proposer: usize,
    /// When the cluster was found well, how often roles had changed and events happened by then.
    well: Option<(Micros, usize, u64)>,
}

impl Quiet {
    /// A crash that was planned before the quiet phase can still end the proposer. The proposal
    /// then has no outcome, so the next probe makes another.
    pub(super) fn on_process_ended(&mut self, node: usize) {
        if node == self.proposer && self.committed.is_none() {
            self.proposal = None;
        }
    }

    pub(super) fn on_outcome(&mut self, proposal: u64, outcome: &Outcome) {
        if self.proposal != Some(proposal) {
            return;
        }
        match outcome {
            Outcome::Committed { offset, .. } => self.committed = Some(offset.plus(1)),
            // Another try.
            Outcome::NotAppended(_) | Outcome::OutcomeUnknown { .. } => self.proposal = None,
        }
    }
}

const PROBE: Micros = 50 * MS;

/// More events than this, for each node and second at rest, are no rest: a fetch and its answer, ten timers.
const MAX_IDLE_EVENTS: u64 = 600;

impl<W: Workload> World<'_, W> {
    pub(super) fn begin_quiet(&mut self) {
        self.note(0, || "the quiet phase begins".to_owned());
        self.quiet = Some(Quiet { proposal: None, committed: None, proposer: 0, well: None });
        self.links.heal();
        for node in 0..self.machines.len() {
            let machine = &mut self.machines[node];
            machine.paused_until = self.now;
            machine.refuses_until = self.now;
            machine.doom = None;
            machine.disk.heal();
            let boot = machine.boot;
            if machine.stuck_until > self.now {
                machine.stuck_until = self.now;
                self.at(self.now, Happening::Commit { node, boot });
                let process = self.machines[node].process.as_ref();
                if process.is_some_and(|process| process.snapshots.is_busy) {
                    self.at(self.now, Happening::Lane { node, boot });
                }
            }
            self.at(self.now, Happening::Wake { node, boot });
            self.machines[node].is_starting = false;
            if self.machines[node].process.is_none() {
                self.start_in(node, 1 + u64::try_from(node).unwrap_or(0) * MS);
            }
        }
        self.after(PROBE, Happening::Probe);
    }

    /// Looks whether the cluster is well.
    pub(super) fn probe(&mut self) {
        let Some(quiet) = &self.quiet else { return };
        // An operator's step can stop nodes, so the time counts from the last one.
        let last_step = self.operator.as_ref().map_or(0, |operator| operator.since);
        let deadline = self.plan.deadline()
            + self.settling_time()
            + self.service.as_ref().map_or(0, |service| service.clients.settling_time())
            + last_step.saturating_sub(self.plan.quiet_at);
        if let Some((since, roles, events)) = quiet.well {
            let last = self.history.roles.last().filter(|_| self.history.roles.len() != roles);
            let change = last.map(|last| format!("a role changes at rest: {last:?}"));
            if let Some(what) = change.or_else(|| self.unsettled_service()) {
                // A message that was long under way may still do that; but not for ever.
                if self.now > deadline {
                    return self.fail("liveness", what);
                }
                if let Some(quiet) = &mut self.quiet {
                    quiet.well = None;
                }
                return self.after(PROBE, Happening::Probe);
            }
            if self.now < since + IDLE {
                return self.after(PROBE, Happening::Probe);
            }
            let nodes = u64::try_from(self.machines.len()).unwrap_or(1);
            let per_second = (self.events - events) * 1_000_000 / (self.now - since) / nodes;
            if per_second > MAX_IDLE_EVENTS {
                return self.fail("busy-loop", format!("{per_second} events a second at rest"));
            }
            self.is_done = true;
            return;
        }
        let state = self.unwell();
        match state {
            None => {
                let well = (self.now, self.history.roles.len(), self.events);
                if let Some(quiet) = &mut self.quiet {
                    quiet.well = Some(well);
                }
            }
            Some(why) if self.now > deadline => {
                let views = self.views();
                return self.fail("liveness", format!("{why} after the quiet phase: {views}"));
            }
            Some(_) => {}
        }
        self.after(PROBE, Happening::Probe);
    }

    /// Whether this is an observer that has heard of an epoch from a voter whose disk was lost since, or that it was removed
    /// with, and no other voter has got there: leaders of older epochs are none for it, and KRaft has no way back.
    fn is_stranded(&self, node: usize) -> bool {
        let epoch = |node: usize| self.facts.nodes[node].durable.election_epoch();
        let voters = self.voters();
        !voters.contains(&node)
            && (self.machines.iter().any(|it| it.has_lost_epoch) || self.plan.changes_voters)
            && voters.into_iter().all(|voter| epoch(voter) < epoch(node))
    }

    /// The nodes that must follow the leader in the end.
    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.machines.len())
            .filter(|node| !self.is_stranded(*node))
            .filter(|node| !self.comes_later(*node) && !self.is_gone(*node))
            .filter(|node| self.configured_voters(*node).is_some())
            .filter(|node| !self.facts.nodes[*node].is_foreign)
            .collect()
    }

    /// Why the cluster is not well yet; proposes if it is well but for that.
    fn unwell(&mut self) -> Option<String> {
        if let Some(why) = self.unfinished_procedure() {
            return Some(why);
        }
        let Some(leader) = self.facts.leader() else { return Some("nobody leads".to_owned()) };
        let (id, epoch) = (self.facts.nodes[leader].id, self.facts.nodes[leader].role_epoch);
        let running = self.running();
        for node in &running {
            let facts = &self.facts.nodes[*node];
            let follows = facts.is_up
                && facts
                    .described
                    .as_ref()
                    .is_some_and(|view| view.epoch == epoch && view.leader == Some(id));
            if let Some(what) = self.unhealed(*node) {
                return Some(format!("n{} {what}", node + 1));
            }
            if !follows {
                return Some(format!("n{} does not follow n{id}", node + 1));
            }
        }
        if let Some(why) = self.unsettled(leader).or_else(|| self.unsettled_service()) {
            return Some(why);
        }
        if let Some(why) = self.unsettled_calls(&running).or_else(|| self.unsettled_pool(leader)) {
            return Some(why);
        }
        let quiet = self.quiet.as_ref()?;
        if quiet.proposal.is_none() {
            let token = self.machines[leader].process.as_ref().and_then(|p| p.token.clone());
            if token.is_some() {
                // 1 picks no stale token; there is one leader.
                let proposal = self.propose(1, 1, 10);
                if let Some(quiet) = &mut self.quiet {
                    quiet.proposal = proposal;
                    quiet.proposer = leader;
                }
            }
            return Some("nothing is committed".to_owned());
        }
        let Some(committed) = quiet.committed else {
            return Some("nothing is committed".to_owned());
        };
        let end = self.facts.nodes[leader].view.end();
        let mut digests = Vec::new();
        for node in &running {
            let facts = &self.facts.nodes[*node];
            let is_level = end >= committed
                && facts.durable.end() == end
                && facts.view.end() == end
                && facts.high_watermark == end
                && facts
                    .durable
                    .has_prefix(&self.facts.nodes[leader].durable.log, facts.durable.log.len());
            if !is_level {
                return Some(format!(
                    "n{} has {} to {}, committed {}, not {end}",
                    node + 1,
                    facts.durable.end(),
                    facts.view.end(),
                    facts.high_watermark
                ));
            }
            let process = self.machines[*node].process.as_ref()?;
            let applied = process.applier.position();
            if applied != end {
                return Some(format!("n{} has applied up to {applied}, not {end}", node + 1));
            }
            if process.watch.snapshot_requests > 0 {
                return Some(format!("n{} has not responded to a snapshot request", node + 1));
            }
            digests.push(self.workload.digest(process.applier.state_machine()));
        }
        let first = digests.first().copied();
        if digests.iter().any(|digest| Some(*digest) != first) {
            self.fail("state-machine", "state machines that applied the same differ".to_owned());
        }
        None
    }

    fn views(&self) -> String {
        let views = self.facts.nodes.iter().map(|node| match &node.described {
            Some(view) if node.is_up => format!(
                "n{}: {} in {} of {:?}, end {}, committed {:?}",
                node.id, view.role, view.epoch, view.leader, view.log_end, view.high_watermark
            ),
            _ => format!("n{}: down", node.id),
        });
        views.collect::<Vec<_>>().join("; ")
    }
}
