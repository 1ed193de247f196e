//! Carries out a [`Procedure`] while the plan's faults go on.

use std::collections::VecDeque;
use std::ops::Range;

use quorate_core::Offset;
use quorate_core::alarms::AlarmKind;

use super::{Draw, Happening, World};
use crate::clock::{MS, Micros};
use crate::counters::Extra;
use crate::machine;
use crate::plan::{Action, Plan, Target};
use crate::procedure::{self, Procedure, Step};
use crate::random::{Random, keyed};
use crate::workload::Workload;

const POLL_INTERVAL: Micros = 50 * MS;

pub(super) struct Operator {
    procedure: Procedure,
    random: Random,
    steps: VecDeque<Step>,
    /// The time at which the current step began.
    pub(super) since: Micros,
    /// Each node's static voters or bootstrap servers. A node without any stays stopped.
    lists: Vec<Option<Range<usize>>>,
    /// A node of the history that must work in the end.
    pub(super) survivor: usize,
}

impl Operator {
    pub(super) fn new(plan: &Plan, seed: u64) -> Option<Operator> {
        let procedure = plan.procedure()?;
        let mut random = keyed(seed, [Draw::Operator as u64, 0, 0, 0]);
        let steps = procedure.steps(plan, &mut random).into();
        let lists = (0..plan.nodes()).map(|node| (node < plan.voters).then_some(0..plan.voters));
        Some(Operator { procedure, random, steps, since: 0, lists: lists.collect(), survivor: 0 })
    }
}

impl<W: Workload> World<'_, W> {
    fn operator(&mut self) -> &mut Operator {
        self.operator.as_mut().expect("the plan has a procedure")
    }

    /// A node's static voters or bootstrap servers, unless the operator keeps it stopped.
    pub(super) fn configured_voters(&self, node: usize) -> Option<Range<usize>> {
        self.operator.as_ref().map_or(Some(0..self.plan.voters), |it| it.lists[node].clone())
    }

    pub(super) fn operate(&mut self) {
        self.after(POLL_INTERVAL, Happening::Operate);
        while let Some(step) = self.operator().steps.front().cloned() {
            if !self.try_step(step.clone()) {
                return;
            }
            self.note(0, || format!("the operator completes {step:?}"));
            self.operator().steps.pop_front();
            self.operator().since = self.now;
        }
        if matches!(self.operator().procedure, Procedure::AddMinority | Procedure::AddMajority) {
            // A voter also keeps uncommitted records. The documented remedy is a new disk.
            for node in 0..self.plan.voters {
                if self.refuses_leader(node) {
                    self.act(Action::Wipe { who: Target::Node(node), even_static: true, down: MS });
                }
            }
        }
    }

    /// Returns whether the step is complete.
    fn try_step(&mut self, step: Step) -> bool {
        self.select_surviving_history();
        match step {
            Step::Sleep(time) => return self.operator().since + time <= self.now,
            Step::Stop(mut nodes) => {
                nodes.clone().for_each(|node| self.stop(node));
                return nodes.all(|node| self.machines[node].process.is_none());
            }
            Step::Start(node, voters) => {
                self.select_history_of(node);
                if !self.plan.is_dynamic {
                    self.facts.nodes[node].first_voters =
                        machine::voter_set(self.plan, voters.clone(), 0);
                }
                self.operator().lists[node] = Some(voters);
                self.start(node);
                return self.machines[node].process.is_some();
            }
            Step::AwaitRecords(nodes) => {
                self.select_history_of(nodes.start);
                let Some((first, _)) = self.facts.committed.first() else { return false };
                return self.facts.nodes[nodes].iter().all(|node| node.durable.has(0, first));
            }
            Step::AwaitHealthy(mut nodes) => return nodes.all(|node| self.is_healthy(node)),
            Step::AwaitLag(node) => {
                self.propose(1, 1, 10);
                let node = &self.facts.nodes[node];
                let snapshot = node.landed.last().map_or(Offset::ZERO, |id| id.offset);
                return self.facts.committed_end() > node.view.end().max(snapshot);
            }
            Step::AwaitRefusal(node) => return self.refuses_leader(node),
            Step::FinishOrUndo if (0..2).all(|node| self.is_healthy(node)) => {
                self.counters.hit_extra(Extra::MajorityAdded);
                self.operator().steps.push_back(Step::Start(2, 0..3));
            }
            Step::FinishOrUndo => {
                let steps = procedure::undo(self.plan, &mut self.operator().random);
                self.operator().steps.extend(steps);
            }
            Step::Fork(nodes) => self.fork(nodes),
            Step::Format(nodes) => {
                self.end_other_history();
                nodes.for_each(|node| _ = self.replace_disk(node));
            }
            Step::Recover { voters, nodes } => {
                self.operator().survivor = nodes.start;
                self.recover(voters, nodes);
            }
        }
        true
    }

    fn stop(&mut self, node: usize) {
        let Operator { lists, random, .. } = self.operator();
        if lists[node].take().is_some() {
            let (who, down, power) = (Target::Node(node), MS, random.percent(50));
            let crash = Action::Crash { who, power, mid_write: None, down };
            let action = random.pick(&[crash, Action::Shutdown { who, down }]);
            self.act(action);
        }
    }

    fn is_healthy(&self, node: usize) -> bool {
        let Some(leader) = self.facts.leader() else { return false };
        let (epoch, node) = (self.facts.nodes[leader].role_epoch, &self.facts.nodes[node]);
        let Some((last, _)) = self.facts.committed.last() else { return false };
        let has_caught_up = node.durable.has(self.facts.committed.len() - 1, last);
        node.is_up && node.loss.is_none() && last.epoch == epoch && has_caught_up
    }

    fn refuses_leader(&self, node: usize) -> bool {
        let Some(process) = &self.machines[node].process else { return false };
        let (replica, now) = (process.driver.replica(), self.local(node, process));
        replica.alarms(now).iter().any(|alarm| alarm.kind == AlarmKind::ChangedVoterList)
            && replica.describe(now).integrity_fault.is_some()
    }

    /// In the quiet phase: what the procedure has not achieved yet.
    pub(super) fn unfinished_procedure(&self) -> Option<String> {
        if let Some(step) = self.operator.as_ref()?.steps.front() {
            return Some(format!("the operator is at {step:?}"));
        }
        let is_unaware = |node: &usize| {
            self.machines[*node].process.as_ref().is_none_or(|process| {
                let (replica, now) = (process.driver.replica(), self.local(*node, process));
                !replica.is_retired(now) || replica.leading_epoch().is_some()
            })
        };
        let mut retired =
            (0..self.machines.len()).filter(|node| self.facts.nodes[*node].is_foreign);
        let node = retired.find(is_unaware)?;
        Some(format!("n{} does not know that it is retired", node + 1))
    }
}
