//! A run: virtual time, what is due on it, and the machines. One seed decides everything.

mod apply;
mod clients;
mod damage;
mod drive;
mod faults;
mod histories;
mod hosts;
mod members;
mod network;
mod offsets;
mod operator;
mod quiet;
mod reads;
mod scripts;
mod service;
mod snapshots;
mod spares;
mod starting;
mod steps;
mod storage;

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use bytes::Bytes;
use quorate_core::io::{CorrelationId, WriteId};
use quorate_core::message::Unreachable;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_driver::cold::ColdRead;

use crate::checkers::{self, Checker};
use crate::clock::Micros;
use crate::counters::{Count, Counters};
use crate::facts::{Facts, Seen};
use crate::history::History;
use crate::machine::{Asker, Machine};
use crate::plan::Plan;
use crate::plan::StartScript;
use crate::process::{Inbound, Reply};
use crate::random::{Digest, Random, keyed};
use crate::service::{ClientEvent, Simulation};
use crate::trace::{Trace, What};
use crate::tuning::Tuning;
use crate::workload::Workload;

use network::Links;
use operator::Operator;
use quiet::Quiet;
pub(crate) use reads::{CallInput, PendingCalls};

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The name of the checker.
    pub checker: &'static str,
    /// The checker's message.
    pub what: String,
    /// The virtual time.
    pub at: Micros,
    /// The node whose replica took the last step.
    pub node: usize,
}

pub(crate) struct World<'a, W: Workload> {
    pub(crate) plan: &'a Plan,
    seed: u64,
    tuning: Tuning,
    service: Option<Simulation<W::Machine>>,
    workload: W,
    now: Micros,
    queue: BinaryHeap<Reverse<Due>>,
    last_due: u64,
    machines: Vec<Machine<W::Machine>>,
    links: Links,
    /// Requests that have no answer yet.
    flights: BTreeMap<(usize, u64, CorrelationId), Flight>,
    /// The last Fetch of each node, for those who want it repeated.
    last_fetch: BTreeMap<usize, (usize, Bytes, Asker)>,
    facts: Facts,
    checkers: Vec<(&'static str, Box<dyn Checker>)>,
    other_history: Option<histories::OtherHistory>,
    /// The first epoch that the wiped founder has taken from another node.
    founder_took: Option<quorate_core::Epoch>,
    operator: Option<Operator>,
    spares: Option<spares::Spares>,
    pub(crate) counters: Counters,
    pub(crate) trace: Trace,
    pub(crate) digest: Digest,
    pub(crate) history: History,
    pub(crate) failure: Option<Failure>,
    pub(crate) events: u64,
    proposals: u64,
    calls: reads::Calls,
    /// What tools have asked for, and how often they did.
    wishes: BTreeMap<CorrelationId, members::Wish>,
    tools: u64,
    /// When a disk was lost last.
    last_loss: Micros,
    start_script: Option<StartScript>,
    /// What state machines have in a snapshot, as a digest: worked out from the log.
    due_states: BTreeMap<OffsetAndEpoch, u64>,
    /// Whose replica took the last step.
    stepped: usize,
    quiet: Option<Quiet>,
    is_done: bool,
}

/// A request on its way.
#[derive(Clone, Copy, Debug)]
struct Flight {
    to: usize,
    /// The connection that it left on.
    connection: u64,
    /// When its latest push arrives.
    last_push: Micros,
}

struct Due {
    at: Micros,
    number: u64,
    what: Happening,
}

enum Happening {
    /// An entry of the schedule.
    Act(usize),
    /// A process looks at its inbox.
    Wake { node: usize, boot: u64 },
    /// A process looks at its clock.
    Timer { node: usize, boot: u64 },
    /// A request arrives.
    Request { to: usize, frame: Bytes, from: Asker },
    /// A request of an extension API arrives.
    Call { to: usize, from: reads::Caller },
    /// An answer, or the news that there will be none.
    Answer { to: Asker, from: usize, frame: Result<Bytes, Unreachable> },
    /// Storage has had the time that a group of writes takes.
    Commit { node: usize, boot: u64 },
    /// The driver hears of it.
    Stored { node: usize, boot: u64, through: WriteId },
    /// A write of the committed offset ends.
    StoreOffset { node: usize, boot: u64 },
    /// Storage is idle.
    Tidy { node: usize, boot: u64 },
    /// A disk read for a response ends.
    Read { node: usize, boot: u64, read: Box<ColdRead<Reply>>, took: Micros },
    /// The apply thread wakes up.
    Apply { node: usize, boot: u64 },
    /// The lane of snapshots has had the time that a step takes.
    Lane { node: usize, boot: u64 },
    /// An input reaches the driver's inbox.
    Deliver { node: usize, boot: u64, inbound: Box<Inbound> },
    /// A client requests a snapshot.
    RequestSnapshot,
    /// A process is started.
    Start { node: usize },
    /// Nothing fits on a disk until now.
    Unfill { node: usize },
    /// A timer of a service's clients fires.
    Clients,
    /// The operator continues its procedure.
    Operate,
    /// A node dies in the middle of an automatic voter change.
    Interrupt { node: usize },
    /// A node probes its leader's host.
    ProbeHost(hosts::HostProbe),
    /// Faults end.
    Quiet,
    /// Is the cluster well again?
    Probe,
}

impl Happening {
    /// The node whose process runs. Messages only enter an inbox.
    fn node(&self) -> Option<usize> {
        match *self {
            Happening::Wake { node, .. }
            | Happening::Timer { node, .. }
            | Happening::Commit { node, .. }
            | Happening::StoreOffset { node, .. }
            | Happening::Apply { node, .. }
            | Happening::Lane { node, .. }
            | Happening::Start { node } => Some(node),
            _ => None,
        }
    }
}

impl PartialEq for Due {
    fn eq(&self, other: &Due) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Due) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    fn cmp(&self, other: &Due) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

/// What a keyed draw is for.
#[derive(Clone, Copy)]
pub(crate) enum Draw {
    Message = 1,
    Wake,
    Sync,
    Start,
    Crash,
    Replica,
    Fault,
    Lane,
    Apply,
    Operator,
    Offset,
    Host,
}

impl<'a, W: Workload> World<'a, W> {
    /// A cluster at time 0.
    pub(crate) fn new(plan: &'a Plan, seed: u64, workload: W, is_traced: bool) -> World<'a, W> {
        let (machines, nodes) = starting::machines(plan, &workload.bootstrap_records());
        let tuning = Tuning::new(plan, seed);
        let facts = Facts {
            now: 0,
            step: 0,
            tuning,
            nodes,
            committed: Vec::new(),
            inherited_epoch: Epoch(0),
            voters: crate::machine::voters(plan),
            graves: BTreeMap::new(),
            acknowledged: Offset::ZERO,
            // One to a bootstrap server is given up sooner.
            fetch_patience: micros(plan.timeouts.request.min(plan.timeouts.fetch / 2)),
        };
        let mut world = World {
            plan,
            seed,
            tuning,
            service: workload.service(plan, seed),
            workload,
            now: 0,
            queue: BinaryHeap::new(),
            last_due: 0,
            links: Links::new(machines.len()),
            machines,
            flights: BTreeMap::new(),
            last_fetch: BTreeMap::new(),
            facts,
            checkers: checkers::all(),
            other_history: None,
            founder_took: None,
            operator: Operator::new(plan, seed),
            spares: spares::Spares::new(plan),
            counters: Counters::default(),
            trace: Trace { is_on: is_traced, ..Trace::default() },
            digest: Digest::default(),
            history: History::default(),
            failure: None,
            events: 0,
            proposals: 0,
            calls: reads::Calls::default(),
            wishes: BTreeMap::new(),
            tools: 0,
            last_loss: 0,
            start_script: plan.schedule.iter().find_map(|(_, action)| action.as_start_script()),
            due_states: BTreeMap::new(),
            stepped: 0,
            quiet: None,
            is_done: false,
        };
        if plan.clock_rates.iter().any(|rate| *rate != 1_000_000) {
            world.count(Count::Drift);
        }
        for node in 0..world.machines.len() {
            let at = world.draw(Draw::Start, node, 0).below(50_000);
            world.machines[node].is_starting = true;
            world.at(at, Happening::Start { node });
        }
        for (index, (at, _)) in plan.schedule.iter().enumerate() {
            world.at(*at, Happening::Act(index));
        }
        world.at(plan.quiet_at, Happening::Quiet);
        world.request_snapshot();
        world.notify_clients(ClientEvent::Begin { is_traced });
        world
    }

    /// Lets everything happen until the quiet phase is over or a promise is broken.
    pub(crate) fn run(&mut self) {
        while self.failure.is_none() && !self.is_done {
            let Some(Reverse(due)) = self.queue.pop() else { break };
            self.now = due.at;
            self.facts.now = due.at;
            self.events += 1;
            self.happen(due.what);
        }
        self.select_surviving_history();
        self.history.end = self.now;
        self.history.voters = self.voters();
        self.history.committed = self.facts.committed_end();
        self.digest.add(self.now);
        self.digest.add(self.events);
    }

    fn happen(&mut self, what: Happening) {
        match what.node() {
            Some(node) => self.select_history_of(node),
            None => self.select_surviving_history(),
        }
        match what {
            Happening::Act(index) => self.act(self.plan.schedule[index].1),
            // These end with the process that scheduled them.
            Happening::Wake { node, boot }
            | Happening::Timer { node, boot }
            | Happening::Commit { node, boot }
            | Happening::Stored { node, boot, .. }
            | Happening::StoreOffset { node, boot }
            | Happening::Tidy { node, boot }
            | Happening::Read { node, boot, .. }
            | Happening::Apply { node, boot }
            | Happening::Lane { node, boot }
            | Happening::Deliver { node, boot, .. }
                if !self.machines[node].is_up(boot) => {}
            Happening::Wake { node, .. } => self.wake(node),
            Happening::Timer { node, .. } => self.on_timer(node),
            Happening::Commit { node, .. } => self.commit(node),
            Happening::Stored { node, through, .. } => {
                self.receive(node, Inbound::Durable(through))
            }
            Happening::StoreOffset { node, .. } => self.store_offset(node),
            Happening::Tidy { node, .. } => self.tidy(node),
            Happening::Read { node, read, took, .. } => self.read(node, read, took),
            Happening::Apply { node, .. } => self.apply(node),
            Happening::Lane { node, .. } => self.lane(node),
            Happening::Deliver { node, inbound, .. } => self.receive(node, *inbound),
            Happening::Request { to, frame, from } => self.on_request(to, frame, from),
            Happening::Call { to, from } => self.on_call(to, from),
            Happening::Answer { to, from, frame } => self.on_answer(to, from, frame),
            Happening::RequestSnapshot => self.request_snapshot(),
            Happening::Start { node } => self.start(node),
            Happening::Unfill { node } => self.machines[node].disk.fill(false),
            Happening::Clients => self.notify_clients(ClientEvent::Timer),
            Happening::Operate => self.operate(),
            Happening::Interrupt { node } => self.interrupt_change(node),
            Happening::ProbeHost(probe) => self.probe_host(probe),
            Happening::Quiet => self.begin_quiet(),
            Happening::Probe => self.probe(),
        }
    }

    fn at(&mut self, at: Micros, what: Happening) {
        self.last_due += 1;
        self.queue.push(Reverse(Due { at: at.max(self.now), number: self.last_due, what }));
    }

    fn after(&mut self, wait: Micros, what: Happening) {
        self.at(self.now + wait, what);
    }

    fn draw(&self, what: Draw, node: usize, n: u64) -> Random {
        keyed(self.seed, [what as u64, u64::try_from(node).unwrap_or(0), n, 0])
    }

    fn count(&mut self, count: Count) {
        self.counters.hit(count);
    }

    fn note(&mut self, node: usize, text: impl FnOnce() -> String) {
        self.trace.tell(self.now, node, || What::Note(text()));
    }

    /// Shows the checkers what happened, then takes it for a fact.
    fn observe(&mut self, seen: &Seen<'_>) {
        for (name, checker) in &mut self.checkers {
            if let Err(what) = checker.check(&self.facts, seen)
                && self.failure.is_none()
                && !self.plan.is_silent(name)
            {
                let (checker, at, node) = (*name, self.now, self.stepped);
                self.failure = Some(Failure { checker, what, at, node });
            }
        }
        self.facts.take(seen);
        self.notify_clients(ClientEvent::Seen(seen));
    }

    /// Something that the run cannot go on after, whether it may be told or not.
    pub(crate) fn fail(&mut self, checker: &'static str, what: String) {
        self.is_done = true;
        if self.failure.is_none() && !self.plan.is_silent(checker) {
            self.failure = Some(Failure { checker, what, at: self.now, node: self.stepped });
        }
    }

    /// How many of the first voters are damaged, or have another disk.
    fn lost_voters(&self) -> usize {
        self.gone(&crate::machine::voters(self.plan))
    }
}

pub(crate) fn micros(duration: std::time::Duration) -> Micros {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
