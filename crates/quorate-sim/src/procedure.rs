//! An operator's procedures that change the voters outside the protocol, as lists of steps.

use std::cmp::Ordering;
use std::ops::Range;

use crate::clock::{MS, Micros, SECOND};
use crate::plan::Plan;
use crate::random::Random;
use crate::world::micros;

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
    /// The same edit, but the new voters, which lack the guard of an empty voter, elect a leader
    /// alone. The operator then undoes it.
    Fork,
    /// The same with the guard, so that the new voters elect no leader.
    PreventedFork,
    /// Recovers the quorum on the last nodes. The other voters return with their logs.
    Recover,
    /// Goes from three voters to five in one rolling edit. The added voters start first.
    Grow,
    /// The added voters lag, and restart beside a previous voter that has missed an election.
    GrowAfterAbsence,
    /// Goes from five voters to three in one rolling edit. The removed voters stop first.
    Shrink,
    /// The same edit while all are stopped. The leader stops last and returns last.
    ShrinkWithTail,
    /// Formats the founder standalone again, and later returns to the first history.
    WipeFounder,
}

/// A step. The operator begins the next one when it is complete.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Sleep(Micros),
    /// Shuts the nodes down or kills them, and keeps them stopped.
    Stop(Range<usize>),
    /// Shuts the node down, and keeps it stopped.
    ShutDown(usize),
    /// Waits for a leader and kills it. It restarts after this time.
    KillLeader(Micros),
    /// Separates the nodes in this bit set from the others, until the next such step.
    Partition(u64),
    /// Waits for a leader among the first three nodes, and continues with [`around_leader`].
    FindLeader,
    /// Proposes a record.
    Write,
    /// Starts a node with these static voters or bootstrap servers.
    Start(usize, Range<usize>),
    /// Waits until each node has a committed record.
    AwaitRecords(Range<usize>),
    /// Waits until none of the nodes is under repair, as a first voter can be that was slow.
    AwaitRepairs(Range<usize>),
    /// Waits until the nodes have caught up with one leader, and none is under repair.
    AwaitHealthy(Range<usize>),
    /// Waits until these nodes are the voters, and each has known that for a second.
    AwaitVoters(Range<usize>),
    /// Waits until a record is committed that this stopped node lacks.
    AwaitLag(usize),
    /// Waits until the node refuses its leader and raises `changed-voter-list`.
    AwaitRefusal(usize),
    /// Completes the change to three voters if the first two have committed, or else undoes it.
    FinishOrUndo,
    /// From here on, these stopped nodes have a history of their own.
    Fork(Range<usize>),
    /// Formats the stopped first node as the only voter of a new history.
    WipeFounder,
    /// Restarts the founder and writes to it, until its epoch and its log end compare at least like
    /// this with those of the others.
    AdvanceFounder {
        epoch: Ordering,
        end: Ordering,
    },
    /// Waits until the founder runs, does not lead, and raises `two-histories`.
    AwaitStoppedFounder,
    /// Gives the stopped nodes empty directories, which ends their history.
    Format(Range<usize>),
    /// Installs a recovery with these voters on the nodes, from the log of the first node.
    Recover {
        voters: Range<usize>,
        nodes: Range<usize>,
    },
}

impl Procedure {
    pub(crate) const ALL: [Procedure; 12] = [
        Self::Add,
        Self::Remove,
        Self::AddMinority,
        Self::AddMajority,
        Self::Fork,
        Self::PreventedFork,
        Self::Recover,
        Self::Grow,
        Self::GrowAfterAbsence,
        Self::Shrink,
        Self::ShrinkWithTail,
        Self::WipeFounder,
    ];

    pub(crate) fn steps(self, plan: &Plan, random: &mut Random) -> Vec<Step> {
        let (voters, nodes) = (plan.voters, plan.nodes());
        // The manual has the operator check the quorum first. A voter under repair counts as down.
        let checks = vec![Step::AwaitRecords(0..voters), Step::AwaitRepairs(0..voters)];
        let mut script = Script::new(checks, random);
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
            Procedure::PreventedFork => script.prevented_fork(plan),
            Procedure::Recover => script.recover(plan),
            Procedure::Grow => {
                script.start(3..5, |_| 0..5);
                script.steps.extend([Step::AwaitHealthy(3..5), Step::FindLeader]);
                script.restart(0..3, 0..5);
            }
            Procedure::GrowAfterAbsence => script.grow_after_absence(plan),
            Procedure::Shrink => {
                script.stop_removed(plan);
                script.restart(0..3, 0..3);
            }
            Procedure::ShrinkWithTail => {
                script.stop_removed(plan);
                script.steps.push(Step::FindLeader);
            }
            Procedure::WipeFounder => script.wipe_founder(plan),
        }
        script.steps
    }
}

/// The documented steps after a failed edit from one voter to three.
pub(crate) fn undo(plan: &Plan, random: &mut Random) -> Vec<Step> {
    let steps = vec![Step::Stop(0..3), drain(plan), Step::Format(1..3), Step::Start(0, 0..1)];
    let mut script = Script::new(steps, random);
    (1..3).for_each(|node| script.add(node));
    script.steps
}

/// The documented steps for the voters that refuse the leader after an edit from five voters to
/// three. New disks would not do: two of the three can refuse, and a repair needs a leader.
pub(crate) fn rejoin_after_shrink(refusing: &[usize]) -> Vec<Step> {
    let mut steps = Vec::new();
    for node in refusing {
        steps.extend([Step::ShutDown(*node), Step::Start(*node, 0..5)]);
    }
    for node in refusing {
        steps.extend([Step::AwaitHealthy(0..3), Step::ShutDown(*node), Step::Start(*node, 0..3)]);
    }
    steps
}

/// The steps of a resize that depend on which of the first three nodes leads.
pub(crate) fn around_leader(plan: &Plan, leader: usize, random: &mut Random) -> Vec<Step> {
    let [first, second] = [1, 2].map(|n| (leader + n) % 3);
    let election = Step::Sleep(random.below(election_time(plan)));
    if plan.procedure() == Some(Procedure::Grow) {
        let mut steps = vec![
            Step::Partition(1 << leader | 1 << first),
            Step::Write,
            election,
            Step::Partition(0),
        ];
        if random.percent(40) {
            // The previous voter on the side of the added ones already has the new list.
            let pause = Step::Sleep(random.below(3 * SECOND));
            steps.splice(..0, [Step::Stop(second..second + 1), Step::Start(second, 0..5), pause]);
        }
        return steps;
    }
    vec![
        Step::ShutDown(first),
        Step::ShutDown(second),
        Step::Write,
        Step::Sleep(random.below(SECOND)),
        Step::ShutDown(leader),
        Step::Start(first, 0..3),
        Step::Start(second, 0..3),
        election,
        Step::Start(leader, 0..3),
    ]
}

/// A pause that outlasts the requests in flight.
fn drain(plan: &Plan) -> Step {
    Step::Sleep(2 * plan.network.late_by + 2 * SECOND)
}

/// Enough time to miss a leader and to hold a few elections.
fn election_time(plan: &Plan) -> Micros {
    micros(plan.timeouts.fetch * 2 + plan.timeouts.election * 4)
}

struct Script<'a> {
    steps: Vec<Step>,
    random: &'a mut Random,
    /// Whether the leader is killed at each step of a rolling edit.
    kills_leaders: bool,
}

impl Script<'_> {
    fn new(steps: Vec<Step>, random: &mut Random) -> Script<'_> {
        Script { steps, kills_leaders: random.percent(50), random }
    }

    fn kill_leader(&mut self) {
        if self.kills_leaders {
            self.steps.push(Step::KillLeader(self.random.pick(&[MS, 500 * MS, 3 * SECOND])));
        }
    }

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
        self.kill_leader();
        for node in self.shuffled(nodes) {
            self.steps.extend([Step::Stop(node..node + 1), Step::Start(node, voters.clone())]);
            self.sleep(SECOND);
            self.kill_leader();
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
        self.steps.push(Step::Stop(node..node + 1));
        self.kill_leader();
        self.steps.push(Step::AwaitHealthy(0..node));
    }

    fn grow_after_absence(&mut self, plan: &Plan) {
        self.steps.extend([Step::Stop(2..3), Step::KillLeader(MS)]);
        self.start(3..5, |_| 0..5);
        self.steps.extend([Step::AwaitHealthy(3..5), Step::Stop(3..5)]);
        self.steps.extend([Step::AwaitLag(3), Step::AwaitLag(4), Step::Stop(0..2)]);
        self.start(2..5, |_| 0..5);
        self.sleep(election_time(plan));
        self.start(0..2, |_| 0..5);
    }

    /// After these steps, each of the three remaining voters has every committed record.
    fn stop_removed(&mut self, plan: &Plan) {
        self.steps.extend([Step::Stop(3..5), Step::AwaitLag(3), Step::AwaitLag(4), drain(plan)]);
        self.steps.push(Step::AwaitHealthy(0..3));
    }

    fn wipe_founder(&mut self, plan: &Plan) {
        let (all, others) = (0..plan.nodes(), 1..plan.nodes());
        self.steps.extend(others.clone().map(|node| Step::Start(node, all.clone())));
        self.steps.push(Step::AwaitVoters(all.clone()));
        self.kill_leader();
        self.sleep(3 * SECOND);
        let stopped = self.random.pick(&[1, 2, all.end, all.end]);
        // The founder is alone until it has a record. An empty log belongs to no history.
        self.steps.extend([Step::Stop(0..stopped), Step::Partition(1), drain(plan)]);
        self.steps.extend([
            Step::WipeFounder,
            Step::Start(0, all.clone()),
            Step::AwaitRecords(0..1),
        ]);
        let epoch = self.random.pick(&[Ordering::Less, Ordering::Equal, Ordering::Greater]);
        let end = self.random.pick(&[Ordering::Less, Ordering::Greater]);
        self.steps.push(Step::AdvanceFounder { epoch, end });
        let first_stopped = self.random.index(2);
        self.steps.extend([Step::Stop(first_stopped..1), Step::Partition(0)]);
        for node in self.shuffled(first_stopped..stopped) {
            self.steps.push(Step::Start(node, all.clone()));
            self.restart_at_random(plan, 0..1);
        }
        for _ in 0..self.random.below(4) {
            self.restart_at_random(plan, all.clone());
        }

        // The intact voters need no command, although the founder keeps running.
        self.steps.extend([Step::Start(0, all.clone()), Step::AwaitHealthy(others)]);
        self.steps.extend([Step::AwaitStoppedFounder, Step::Stop(0..1), drain(plan)]);
        self.steps.extend([Step::Format(0..1), Step::Start(0, all)]);
    }

    /// Pauses, and in half of the cases restarts the founder or another of the nodes.
    fn restart_at_random(&mut self, plan: &Plan, nodes: Range<usize>) {
        let pause = self.random.pick(&[50 * MS, election_time(plan)]);
        self.sleep(pause);
        if self.random.percent(50) {
            let other = nodes.start + self.random.index(nodes.len());
            let node = self.random.pick(&[0, other]);
            self.steps.extend([Step::Stop(node..node + 1), Step::Start(node, 0..plan.nodes())]);
        }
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

    /// There is one history, so the checkers fail if the new voters elect a leader.
    fn prevented_fork(&mut self, plan: &Plan) {
        self.observe();
        self.steps.extend([Step::Stop(1..2), Step::AwaitLag(1), Step::Stop(0..1), drain(plan)]);
        self.start(1..3, |_| 0..3);
        self.steps.extend([Step::Sleep(election_time(plan)), Step::Start(0, 0..3)]);
        self.sleep(election_time(plan));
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
