//! Carries out a [`Procedure`] while the plan's faults go on.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;

use quorate_core::Offset;
use quorate_core::alarms::AlarmKind;
use quorate_core::io::Event;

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
    /// Whether a node with all nodes in its list has been elected.
    has_grown: bool,
}

impl Operator {
    pub(super) fn new(plan: &Plan, seed: u64) -> Option<Operator> {
        let procedure = plan.procedure()?;
        let mut random = keyed(seed, [Draw::Operator as u64, 0, 0, 0]);
        let steps = procedure.steps(plan, &mut random).into();
        let lists = (0..plan.nodes()).map(|node| (node < plan.voters).then_some(0..plan.voters));
        Some(Operator {
            procedure,
            random,
            steps,
            since: 0,
            lists: lists.collect(),
            survivor: 0,
            has_grown: false,
        })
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
        self.cure_refusing_voters();
        while let Some(step) = self.operator().steps.front().cloned() {
            if !self.try_step(step.clone()) {
                return;
            }
            self.note(0, || format!("the operator completes {step:?}"));
            self.operator().steps.pop_front();
            self.operator().since = self.now;
        }
    }

    /// After a crash, or if the added voters are a majority, a voter also keeps uncommitted
    /// records. Once the edit is complete, the operator applies the documented cure.
    fn cure_refusing_voters(&mut self) {
        use Procedure::*;
        if !self.operator().steps.is_empty() {
            return;
        }
        let procedure = self.operator().procedure;
        let may_refuse = |node: usize| match procedure {
            AddMajority => true,
            AddMinority | Grow | GrowAfterAbsence | Shrink | ShrinkWithTail => {
                !self.machines[node].stopped_cleanly
            }
            _ => false,
        };
        let refusing: Vec<usize> = (0..self.plan.voters)
            .filter(|node| may_refuse(*node) && self.refuses_leader(*node))
            .collect();
        if matches!(procedure, Shrink | ShrinkWithTail) {
            self.operator().steps.extend(procedure::rejoin_after_shrink(&refusing));
            return;
        }
        for node in refusing {
            self.act(Action::Wipe { who: Target::Node(node), even_static: true, down: MS });
        }
    }

    /// Follows the alarm `election-blocked` during a change of one voter. A stopped voter returns
    /// by itself and ends the alarm, but a voter under repair needs a leader first.
    fn unblock_election(&mut self) {
        let procedure = self.operator().procedure;
        let is_under_repair = self.facts.nodes.iter().any(|node| node.loss.is_some());
        if !matches!(procedure, Procedure::Add | Procedure::Remove) || !is_under_repair {
            return;
        }
        let lists = self.operator().lists.clone();
        for (node, shorter) in lists.iter().enumerate() {
            let Some(shorter) = shorter.clone() else { continue };
            let longer = 0..shorter.end + 1;
            let lists_differ = lists.contains(&Some(longer.clone()));
            if !lists_differ || !self.has_alarm(node, AlarmKind::ElectionBlocked) {
                continue;
            }
            let stop = Step::Stop(node..node + 1);
            let mut steps = vec![stop.clone(), Step::Start(node, longer.clone())];
            if procedure == Procedure::Remove {
                // The cure has undone a part of the removal, which continues after the repair.
                steps.extend([Step::AwaitHealthy(longer), stop, Step::Start(node, shorter)]);
            }
            self.note(node, || "the operator follows election-blocked".to_owned());
            steps.into_iter().rev().for_each(|step| self.operator().steps.push_front(step));
            return;
        }
    }

    pub(super) fn watch_resize(&mut self, node: usize, event: &Event) {
        let Some(operator) = &mut self.operator else { return };
        let list = self.facts.nodes[node].first_voters.len();
        match (operator.procedure, event) {
            (Procedure::Grow, Event::Role { role: "leader", .. }) if list == 5 => {
                operator.has_grown = true;
                if operator.lists.contains(&Some(0..3)) {
                    self.counters.hit_extra(Extra::LedMidResize);
                }
            }
            (Procedure::ShrinkWithTail, Event::Truncated { .. })
                if list == 3 && self.machines[node].stopped_cleanly =>
            {
                self.counters.hit_extra(Extra::TailTruncated)
            }
            _ => {}
        }
    }

    /// Keeps a rolling edit from three voters to five out of the sequence that needs joint
    /// consensus: an election under the old list, after one under the new list. Such a candidate is
    /// killed, and restarts with the new list.
    pub(super) fn prevent_unsafe_election(&mut self, node: usize) {
        let Some(operator) = self.operator.as_mut().filter(|it| it.has_grown) else { return };
        let facts = &mut self.facts.nodes[node];
        if facts.role == "candidate" && facts.first_voters.len() == 3 {
            facts.first_voters = machine::voter_set(self.plan, 0..5, 0);
            operator.lists[node] = operator.lists[node].take().map(|_| 0..5);
            self.crash(node, false, None, MS);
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
            Step::ShutDown(node) => {
                if self.operator().lists[node].take().is_some() {
                    self.act(Action::Shutdown { who: Target::Node(node), down: MS });
                }
                return self.machines[node].process.is_none();
            }
            Step::KillLeader(down) => {
                let Some(leader) = self.facts.leader() else {
                    self.unblock_election();
                    return false;
                };
                let power = self.operator().random.percent(50);
                self.crash(leader, power, None, down);
            }
            Step::Partition(side) => self.links.side = side,
            Step::FindLeader => {
                let Some(leader) = self.facts.leader().filter(|it| *it < 3) else { return false };
                let next = procedure::around_leader(self.plan, leader, &mut self.operator().random);
                next.into_iter().rev().for_each(|step| self.operator().steps.insert(1, step));
            }
            Step::Write => _ = self.propose(1, 1, 10),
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
            Step::AwaitRepairs(nodes) => {
                return self.facts.nodes[nodes].iter().all(|node| node.loss.is_none());
            }
            Step::AwaitHealthy(mut nodes) => return nodes.all(|node| self.is_healthy(node)),
            Step::AwaitVoters(nodes) => {
                self.select_history_of(nodes.start);
                nodes.clone().for_each(|node| self.add_if_removed(node));
                return self.facts.nodes[nodes.clone()].iter().all(|node| {
                    let voters = node.durable.voters_below(node.known.settled(self.now));
                    voters.is_some_and(|voters| voters.len() == nodes.len())
                });
            }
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
            Step::WipeFounder => {
                self.operator().survivor = 1;
                self.wipe_founder();
            }
            Step::AdvanceFounder { epoch, end } => return self.advance_founder(epoch, end),
            Step::AwaitStoppedFounder => {
                let process = self.machines[0].process.as_ref();
                let leads = process
                    .is_some_and(|process| process.driver.replica().leading_epoch().is_some());
                return !leads && self.has_alarm(0, AlarmKind::TwoHistories);
            }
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

    /// Follows the alarm `removed-voter`. A node also raises it if a snapshot has replaced its
    /// uncommitted addition, which it cannot tell from a removal.
    fn add_if_removed(&mut self, node: usize) {
        let view = self.facts.nodes[node].described.as_ref();
        if view.is_some_and(|view| view.removed_at.is_some() && !view.is_voter) {
            self.add_voter(node);
        }
    }

    /// Returns whether the founder leads, and has come far enough.
    fn advance_founder(&mut self, min_epoch: Ordering, min_end: Ordering) -> bool {
        let (epoch, end) = self.compare_founder();
        let process = self.machines[0].process.as_ref();
        let Some(token) = process.and_then(|it| it.token.clone()) else { return false };
        if epoch < min_epoch {
            self.crash(0, false, None, MS);
            return false;
        }
        if end < min_end {
            let records = self.operator().random.within(1, 20);
            self.propose_to(0, token, records, 10);
            return false;
        }
        self.counters.hit_extra(match (epoch, end.is_lt()) {
            (Ordering::Less, true) => Extra::LowerShorter,
            (Ordering::Less, false) => Extra::LowerLonger,
            (Ordering::Equal, true) => Extra::EqualShorter,
            (Ordering::Equal, false) => Extra::EqualLonger,
            (Ordering::Greater, true) => Extra::HigherShorter,
            (Ordering::Greater, false) => Extra::HigherLonger,
        });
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
        // `doctor` reports a failed disk at once, although the process still runs for a moment.
        if self.machines[node].process.as_ref().is_some_and(|process| process.store_failed) {
            return false;
        }
        let (epoch, node) = (self.facts.nodes[leader].role_epoch, &self.facts.nodes[node]);
        let Some((last, _)) = self.facts.committed.last() else { return false };
        let has_caught_up = node.durable.has(self.facts.committed.len() - 1, last);
        node.is_up && node.loss.is_none() && last.epoch == epoch && has_caught_up
    }

    fn refuses_leader(&self, node: usize) -> bool {
        let Some(process) = &self.machines[node].process else { return false };
        let description = process.driver.replica().describe(self.local(node, process));
        self.has_alarm(node, AlarmKind::ChangedVoterList) && description.integrity_fault.is_some()
    }

    fn has_alarm(&self, node: usize, kind: AlarmKind) -> bool {
        let Some(process) = &self.machines[node].process else { return false };
        let alarms = process.driver.replica().alarms(self.local(node, process));
        alarms.iter().any(|alarm| alarm.kind == kind)
    }

    /// In the quiet phase: what the procedure has not achieved yet.
    pub(super) fn unfinished_procedure(&self) -> Option<String> {
        if let Some(step) = self.operator.as_ref()?.steps.front() {
            return Some(format!("the operator is at {step:?}"));
        }
        let is_unaware = |node: &usize| {
            self.machines[*node].process.as_ref().is_none_or(|process| {
                let replica = process.driver.replica();
                !replica.is_retired() || replica.leading_epoch().is_some()
            })
        };
        let mut retired =
            (0..self.machines.len()).filter(|node| self.facts.nodes[*node].is_foreign);
        let node = retired.find(is_unaware)?;
        Some(format!("n{} does not know that it is retired", node + 1))
    }
}
