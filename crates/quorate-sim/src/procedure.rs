//! An operator's procedures that change the voters outside the protocol, as lists of steps.

use std::ops::Range;

use crate::clock::{MS, Micros, SECOND};
use crate::plan::Plan;
use crate::random::Random;

/// A procedure. The plan's observers stay stopped until it makes them voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Procedure {
    /// Adds static voters one at a time, as `docs/operating/voters.md` says.
    Add,
    /// Removes two static voters in the same way.
    Remove,
    /// Adds a minority of new voters in one edit, while all nodes are stopped.
    AddMinority,
    /// Goes from one voter to three in one edit, and starts the third voter late.
    AddMajority,
    /// The same edit, but the new voters elect a leader alone. The operator then undoes it.
    Fork,
    /// Recovers the quorum on the last nodes. The other voters return with their logs.
    Recover,
}

/// A step. The operator begins the next one when it is complete.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Sleep(Micros),
    /// Shuts the nodes down or kills them, and keeps them stopped.
    Stop(Range<usize>),
    /// Starts a node with these static voters or bootstrap servers.
    Start(usize, Range<usize>),
    /// Waits until each node has a committed record.
    AwaitRecords(Range<usize>),
    /// Waits until the nodes have caught up with one leader, and none is under repair.
    AwaitHealthy(Range<usize>),
    /// Waits until a record is committed that this stopped node lacks.
    AwaitLag(usize),
    /// Waits until the node refuses its leader and raises `changed-voter-list`.
    AwaitRefusal(usize),
    /// Completes the change to three voters if the first two have committed, or else undoes it.
    FinishOrUndo,
    /// From here on, these stopped nodes have a history of their own.
    Fork(Range<usize>),
    /// Gives the stopped nodes empty directories, which ends their history.
    Format(Range<usize>),
    /// Installs a recovery with these voters on the nodes, from the log of the first node.
    Recover {
        voters: Range<usize>,
        nodes: Range<usize>,
    },
}

impl Procedure {
    pub(crate) const ALL: [Procedure; 6] =
        [Self::Add, Self::Remove, Self::AddMinority, Self::AddMajority, Self::Fork, Self::Recover];

    pub(crate) fn steps(self, plan: &Plan, random: &mut Random) -> Vec<Step> {
        let (voters, nodes) = (plan.voters, plan.nodes());
        let mut script = Script { steps: vec![Step::AwaitRecords(0..voters)], random };
        script.sleep(plan.quiet_at / 3);
        match self {
            Procedure::Add => (voters..nodes).for_each(|node| script.add(node)),
            Procedure::Remove => (voters - 2..voters).rev().for_each(|node| script.remove(node)),
            Procedure::AddMinority => {
                script.stop_one_by_one(0..voters);
                script.start(0..nodes, |_| 0..nodes);
            }
            Procedure::AddMajority => {
                script.observe();
                script.stop_one_by_one(0..2);
                script.start(0..2, |_| 0..3);
                script.sleep(8 * SECOND);
                script.steps.push(Step::FinishOrUndo);
            }
            Procedure::Fork => script.fork(plan),
            Procedure::Recover => script.recover(plan),
        }
        script.steps
    }
}

/// The documented steps after a failed edit from one voter to three.
pub(crate) fn undo(plan: &Plan, random: &mut Random) -> Vec<Step> {
    // The backup outlasts the requests that are in flight.
    let backup = Step::Sleep(2 * plan.network.late_by + 2 * SECOND);
    let steps = vec![Step::Stop(0..3), backup, Step::Format(1..3), Step::Start(0, 0..1)];
    let mut script = Script { steps, random };
    (1..3).for_each(|node| script.add(node));
    script.steps
}

struct Script<'a> {
    steps: Vec<Step>,
    random: &'a mut Random,
}

impl Script<'_> {
    fn sleep(&mut self, max: Micros) {
        self.steps.push(Step::Sleep(self.random.below(max)));
    }

    fn shuffled(&mut self, nodes: Range<usize>) -> Vec<usize> {
        let mut nodes: Vec<usize> = nodes.collect();
        nodes.sort_by_cached_key(|_| self.random.number());
        nodes
    }

    /// The nodes that stop first lag behind the others.
    fn stop_one_by_one(&mut self, nodes: Range<usize>) {
        for node in self.shuffled(nodes) {
            self.steps.push(Step::Stop(node..node + 1));
            self.sleep(SECOND);
        }
    }

    fn start(&mut self, nodes: Range<usize>, voters_of: impl Fn(usize) -> Range<usize>) {
        for node in self.shuffled(nodes) {
            self.steps.push(Step::Start(node, voters_of(node)));
            let max = self.random.pick(&[MS, 3 * SECOND]);
            self.sleep(max);
        }
    }

    fn restart(&mut self, nodes: Range<usize>, voters: Range<usize>) {
        for node in self.shuffled(nodes) {
            self.steps.extend([Step::Stop(node..node + 1), Step::Start(node, voters.clone())]);
            self.sleep(SECOND);
        }
    }

    fn add(&mut self, node: usize) {
        let voters = 0..node + 1;
        self.steps.extend([Step::Start(node, voters.clone()), Step::AwaitHealthy(node..node + 1)]);
        self.restart(0..node, voters.clone());
        self.steps.push(Step::AwaitHealthy(voters));
    }

    fn remove(&mut self, node: usize) {
        self.restart(0..node, 0..node);
        self.steps.extend([Step::Stop(node..node + 1), Step::AwaitHealthy(0..node)]);
    }

    /// In half of the runs, the second node first copies records from the sole voter.
    fn observe(&mut self) {
        if self.random.percent(50) {
            self.steps.extend([Step::Start(1, 0..3), Step::AwaitRecords(1..2)]);
        }
    }

    fn fork(&mut self, plan: &Plan) {
        self.observe();
        self.steps.extend([Step::Stop(1..2), Step::AwaitLag(1), Step::Stop(0..1)]);
        // A start shows which of its unsynced writes the node takes into the new history.
        self.steps.extend([Step::Start(1, 0..3), Step::Stop(1..2), Step::Fork(1..3)]);
        self.start(1..3, |_| 0..3);
        self.steps.push(Step::AwaitRecords(1..3));
        self.sleep(plan.quiet_at / 3);
        self.steps.extend([Step::Start(0, 0..3), Step::AwaitRefusal(0)]);
        self.sleep(3 * SECOND);
        self.steps.extend(undo(plan, self.random));
    }

    fn recover(&mut self, plan: &Plan) {
        let (old, end) = (0..plan.voters, plan.nodes());
        let voters = end - if plan.observers == 0 { 1 } else { 3 }..end;
        // A voter that misses the installation returns at the address of a new voter.
        let is_missed = plan.observers == 1 && self.random.percent(50);
        let nodes = voters.start + usize::from(is_missed)..end;
        self.stop_one_by_one(old.clone());
        self.steps.push(Step::Recover { voters: voters.clone(), nodes: nodes.clone() });
        self.start(0..end, |node| if nodes.contains(&node) { &voters } else { &old }.clone());
    }
}
