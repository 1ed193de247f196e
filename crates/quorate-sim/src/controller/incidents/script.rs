//! The faults, the changes of the active controller and the operator's tasks of one seed.
//!
//! Their times and nodes are fixed before the run, so the reference run gets the same ones. Each is
//! one entry of the plan, so the shrinker can remove it.

use super::shape::{Shape, Timers};
use crate::clock::{MS, Micros, SECOND};
use crate::plan::{Action, Plan, Snapshots};
use crate::pool::Pool;
use crate::random::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerFault {
    Kill,
    /// A power cut, which closes no connection.
    LostHost,
    /// The broker dies, and returns with empty disks.
    LostDisks,
    /// SIGTERM without `can-stop`, as from a failing liveness probe.
    Terminate,
    Pause,
    HungDataDisk,
    /// The disk of the metadata log hangs too.
    HungDisks,
    SlowDisk,
    FailedDirectory,
    /// Another program fills a disk.
    FullDisk,
    /// Small packets from the controllers arrive, and large ones do not.
    NoMetadata,
    NoController,
    /// Its followers cannot connect to it.
    NoListener,
    /// It cannot connect to its leaders.
    NoFetches,
    /// A proxy of the running broker restarts, and refuses connections meanwhile.
    FalseRefusal,
    /// It does not respond to DescribeLogDirs.
    Unreadable,
    /// It is the follower of an [`Event::Link`].
    BrokenLink,
}

impl BrokerFault {
    /// Whether the running broker stops applying the metadata log.
    pub(crate) fn stops_metadata(self) -> bool {
        use BrokerFault::{HungDataDisk, HungDisks, NoMetadata};
        matches!(self, HungDataDisk | HungDisks | NoMetadata)
    }

    /// Whether healthy followers can fail to keep up with the broker while it leads.
    pub(crate) fn keeps_followers_away(self) -> bool {
        use BrokerFault::{NoListener, Pause, SlowDisk};
        self.stops_metadata() || matches!(self, NoListener | Pause | SlowDisk)
    }

    /// Whether the broker can fall behind its leaders while its heartbeats look healthy.
    pub(crate) fn stops_fetches_unseen(self) -> bool {
        use BrokerFault::{BrokenLink, HungDataDisk, NoFetches, SlowDisk};
        matches!(self, BrokenLink | HungDataDisk | NoFetches | SlowDisk)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoterFault {
    Crash,
    Pause,
    Isolation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failover {
    Resign,
    Crash,
    /// All controllers restart, one at a time.
    Roll,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Task {
    /// Restarts each broker after `can-stop --wait`.
    Roll,
    /// Stops one broker for a while, if `can-stop` approves.
    Maintain {
        broker: usize,
        lasts: Micros,
    },
    Drain {
        broker: usize,
    },
    Rebalance,
    /// Changes the replication factor of the main topic.
    Replicas {
        factor: usize,
    },
    Pause,
    Resume,
    Demote {
        broker: usize,
    },
    Promote {
        broker: usize,
    },
    /// Raises the feature levels, by the steps of the manual.
    Upgrade,
    CreateTopic {
        partitions: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Broker {
        index: usize,
        fault: BrokerFault,
        until: Micros,
    },
    /// One broker cannot fetch from another, and perhaps not the other way either.
    Link {
        leader: usize,
        follower: usize,
        is_mutual: bool,
        until: Micros,
    },
    Voter {
        node: usize,
        fault: VoterFault,
        until: Micros,
    },
    /// The password in the controllers' client file is outdated.
    WrongPassword {
        until: Micros,
    },
    Failover(Failover),
    Task(Task),
}

#[derive(Clone, Copy)]
enum Victim {
    Broker(BrokerFault),
    /// It fails again soon after each start.
    LoopingBroker(BrokerFault),
    TwoBrokers(BrokerFault),
    Link,
    Voter(VoterFault),
    LoopingVoter,
    ClientFile,
}

/// The faults and their weights.
const FAULTS: &[(Victim, u64)] = &[
    (Victim::Broker(BrokerFault::Kill), 12),
    (Victim::Broker(BrokerFault::LostHost), 6),
    (Victim::Broker(BrokerFault::LostDisks), 3),
    (Victim::Broker(BrokerFault::Terminate), 6),
    (Victim::Broker(BrokerFault::Pause), 6),
    (Victim::Broker(BrokerFault::HungDataDisk), 8),
    (Victim::Broker(BrokerFault::HungDisks), 4),
    (Victim::Broker(BrokerFault::SlowDisk), 4),
    (Victim::Broker(BrokerFault::FailedDirectory), 10),
    (Victim::Broker(BrokerFault::FullDisk), 3),
    (Victim::Broker(BrokerFault::NoMetadata), 8),
    (Victim::Broker(BrokerFault::NoController), 4),
    (Victim::Broker(BrokerFault::NoListener), 8),
    (Victim::Broker(BrokerFault::NoFetches), 4),
    (Victim::Broker(BrokerFault::FalseRefusal), 4),
    (Victim::Broker(BrokerFault::Unreadable), 3),
    (Victim::LoopingBroker(BrokerFault::Kill), 5),
    (Victim::LoopingBroker(BrokerFault::Terminate), 5),
    (Victim::TwoBrokers(BrokerFault::Kill), 3),
    (Victim::TwoBrokers(BrokerFault::Terminate), 3),
    (Victim::Link, 12),
    (Victim::Voter(VoterFault::Crash), 5),
    (Victim::Voter(VoterFault::Pause), 3),
    (Victim::Voter(VoterFault::Isolation), 3),
    (Victim::LoopingVoter, 2),
    (Victim::ClientFile, 6),
];

/// The percentage of faults after whose end the active controller changes.
const FAILOVERS_IN_RECOVERY: u64 = 35;

/// The kind of an entry of the plan. It is the remainder of the entry's number.
#[derive(Clone, Copy)]
enum Entry {
    Fault,
    Failover,
    Task,
}

const ENTRIES: [Entry; 3] = [Entry::Fault, Entry::Failover, Entry::Task];

/// The time by which the first topics exist, and the length of the whole script, in lag timeouts.
pub(crate) const SETUP: u64 = 3;
const LENGTH: u64 = 20;

pub(super) fn plan(timers: Timers, random: &mut Random) -> Plan {
    let lag = timers.lag;
    let has_spares = random.percent(15);
    let mut plan = Plan::calm(3, if has_spares { 2 } else { 0 }, true, LENGTH * lag);
    plan.disk.segment_bytes = 1 << 20;
    plan.disk.tail_bytes = 1 << 20;
    if has_spares {
        plan.changes_voters = true;
        plan.at(0, Action::pool(Pool::default()));
    }
    if random.percent(20) {
        plan.snapshots = Snapshots { every: 20_000, ..Snapshots::never() };
    }
    let mut add = |random: &mut Random, at: Micros, entry: Entry| {
        let pick = (random.number() >> 2) * ENTRIES.len() as u64 + entry as u64;
        plan.at(at, Action::Propose { pick, records: 0, size: 0 });
    };
    let onset = random.within(SETUP * lag, (SETUP + 3) * lag);
    // A healthy cluster must have no warning, so a few seeds have no fault.
    let faults = if random.percent(5) { 0 } else { random.within(2, 3) };
    for _ in 0..faults {
        let spread = random.pick(&[lag / 2, 2 * lag]);
        let at = onset + random.below(spread);
        add(random, at, Entry::Fault);
    }
    for (entry, count) in [(Entry::Failover, random.below(4)), (Entry::Task, random.within(1, 4))] {
        for _ in 0..count {
            let latest = random.pick(&[onset + 6 * lag, (LENGTH - 2) * lag]);
            let at = random.within(SETUP * lag, latest);
            add(random, at, entry);
        }
    }
    plan
}

/// Returns the events of a plan in the order of their times.
pub(crate) fn events(plan: &Plan, shape: &Shape) -> Vec<(Micros, Event)> {
    let mut events = Vec::new();
    for &(at, action) in &plan.schedule {
        let Action::Propose { pick, records: 0, size: 0 } = action else { continue };
        let random = &mut Random::new(pick);
        let kind = usize::try_from(pick % ENTRIES.len() as u64).expect("there are few kinds");
        match ENTRIES[kind] {
            Entry::Fault => events.extend(draw_fault(at, plan, shape, random)),
            Entry::Failover => events.push((at, Event::Failover(draw_failover(random)))),
            Entry::Task => {
                let tasks = draw_tasks(shape, random).into_iter();
                events.extend(tasks.map(|(delay, task)| (at + delay, Event::Task(task))));
            }
        }
    }
    events.retain(|(at, _)| *at < plan.quiet_at);
    events.sort_by_key(|(at, _)| *at);
    end_isolations_together(&mut events);
    events
}

/// The end of a shorter isolation would restore its voter's link to another isolated one.
fn end_isolations_together(events: &mut [(Micros, Event)]) {
    let isolations = events.iter_mut().filter_map(|(at, event)| match event {
        Event::Voter { fault: VoterFault::Isolation, until, .. } => Some((*at, until)),
        _ => None,
    });
    let (mut overlapping, mut end) = (Vec::new(), 0);
    for (at, until) in isolations {
        if at >= end {
            overlapping.clear();
        }
        end = end.max(*until);
        overlapping.push(until);
        overlapping.iter_mut().for_each(|until| **until = end);
    }
}

fn draw_failover(random: &mut Random) -> Failover {
    random.pick(&[Failover::Resign, Failover::Crash, Failover::Roll])
}

/// Returns a task and those that follow from it, each with its delay.
fn draw_tasks(shape: &Shape, random: &mut Random) -> Vec<(Micros, Task)> {
    let lag = shape.timers.lag;
    let broker = random.index(shape.brokers);
    let lasts = random.within(2, 8) * lag;
    let first = match random.below(28) {
        0..6 => Task::Roll,
        6..12 => Task::Maintain { broker, lasts },
        12..15 => Task::Drain { broker },
        15..18 => Task::Rebalance,
        18..20 => Task::Replicas { factor: random.pick(&[2, 4]) },
        20..24 => Task::Demote { broker },
        24..26 => Task::Upgrade,
        _ => Task::CreateTopic { partitions: shape.timers.partitions(random.pick(&[3, 12, 40])) },
    };
    let mut tasks = vec![(0, first)];
    match first {
        Task::Demote { .. } => {
            if random.percent(40) {
                let broker = random.index(shape.brokers);
                tasks.push((lag, Task::Maintain { broker, lasts }));
            }
            tasks.push((lasts, Task::Promote { broker }));
        }
        Task::Drain { .. } | Task::Rebalance if random.percent(40) => {
            tasks.extend([(SECOND, Task::Pause), (lasts, Task::Resume)]);
        }
        _ => {}
    }
    tasks
}

fn draw_victim(random: &mut Random) -> Victim {
    let mut rest = random.below(FAULTS.iter().map(|(_, weight)| weight).sum());
    for &(victim, weight) in FAULTS {
        if rest < weight {
            return victim;
        }
        rest -= weight;
    }
    unreachable!("the number is below the sum of the weights")
}

/// Returns the periods in which a fault is active. It is brief, long or lasting, and can repeat.
fn draw_periods(
    start: Micros,
    end: Micros,
    lag: Micros,
    loops: bool,
    random: &mut Random,
) -> Vec<(Micros, Micros)> {
    let repeats = random.percent(15) || loops;
    let lengths = [random.within(500 * MS, lag), random.within(lag, 5 * lag), end];
    let length = lengths[if repeats { random.index(2) } else { random.pick(&[0, 1, 1, 2, 2]) }];
    let pause = random.within(3 * SECOND, 3 * lag);
    let mut periods = Vec::new();
    let mut from = start;
    while from < end && (repeats || periods.is_empty()) {
        periods.push((from, end.min(from + length)));
        from += length + pause;
    }
    periods
}

fn draw_fault(at: Micros, plan: &Plan, shape: &Shape, random: &mut Random) -> Vec<(Micros, Event)> {
    let victim = draw_victim(random);
    let loops = matches!(victim, Victim::LoopingBroker(_) | Victim::LoopingVoter);
    let index = random.index(shape.brokers);
    let node = random.index(plan.voters);
    let periods = draw_periods(at, plan.quiet_at, shape.timers.lag, loops, random);
    let other = (index + 1 + random.index(shape.brokers - 1)) % shape.brokers;
    let is_mutual = random.percent(70);
    let mut events = Vec::new();
    // The recovery from a fault is short, so the other changes of the controller rarely hit it.
    if let Some((_, until)) = periods.first()
        && random.percent(FAILOVERS_IN_RECOVERY)
    {
        let delay = random.within(SECOND, shape.timers.lag);
        events.push((until + delay, Event::Failover(draw_failover(random))));
    }
    for (from, until) in periods {
        let mut add = |event| events.push((from, event));
        match victim {
            Victim::Broker(fault) | Victim::LoopingBroker(fault) => {
                add(Event::Broker { index, fault, until });
            }
            Victim::TwoBrokers(fault) => {
                add(Event::Broker { index, fault, until });
                add(Event::Broker { index: (index + 1) % shape.brokers, fault, until });
            }
            Victim::Link => add(Event::Link { leader: index, follower: other, is_mutual, until }),
            Victim::Voter(fault) => add(Event::Voter { node, fault, until }),
            Victim::LoopingVoter => add(Event::Voter { node, fault: VoterFault::Crash, until }),
            Victim::ClientFile if shape.has_client_file => add(Event::WrongPassword { until }),
            Victim::ClientFile => {
                add(Event::Broker { index, fault: BrokerFault::Unreadable, until });
            }
        }
    }
    events
}
