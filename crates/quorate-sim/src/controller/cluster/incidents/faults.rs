//! Starts the events of the script, and remembers the faults for the judges.

use super::Run;
use crate::clock::{MS, Micros, SECOND};
use crate::controller::broker::{Phase, broker_id};
use crate::controller::cluster::{Cluster, Timer};
use crate::controller::incidents::script::{BrokerFault, Event, Failover, VoterFault};
use crate::facts::Facts;
use crate::plan::{Action, Target};

/// The time between two restarts of a rollout of the controllers, and the length of each.
const ROLL_PAUSE: Micros = 3 * SECOND;
const RESTART: Micros = SECOND;
/// The longest time from SIGTERM to a controller's exit, and from a fault's time to its start.
const MAX_SHUTDOWN: Micros = 5 * SECOND;
const MAX_DELAY: Micros = 20 * MS;

#[derive(Clone, Copy)]
pub(super) struct Period {
    /// The index of a broker or a controller.
    pub(super) node: usize,
    pub(super) from: Micros,
    pub(super) until: Micros,
}

/// The faults that have begun.
#[derive(Default)]
pub(super) struct Faults {
    brokers: Vec<(Period, BrokerFault)>,
    /// The two brokers of each broken link, and the end of that fault.
    pub(super) links: Vec<([usize; 2], Micros)>,
    /// These include the restarts of controllers.
    voters: Vec<Period>,
    /// The same periods, up to the latest time at which the node can be running again.
    reserved: Vec<Period>,
    pub(super) wrong_password_until: Micros,
    /// The start of the latest fault.
    pub(super) latest: Option<Micros>,
    has_lost_disks: bool,
}

impl Faults {
    /// Returns the faults of a broker that were active at some time since `since`.
    pub(super) fn of_broker(
        &self,
        index: usize,
        since: Micros,
    ) -> impl Iterator<Item = BrokerFault> {
        let own =
            self.brokers.iter().filter(move |(own, _)| own.node == index && own.until > since);
        own.map(|(_, fault)| *fault)
    }

    /// Whether all faults of brokers so far were those of links.
    pub(super) fn has_only_links(&self) -> bool {
        self.brokers.iter().all(|(_, fault)| *fault == BrokerFault::BrokenLink)
    }

    pub(super) fn has(&self, index: usize, fault: BrokerFault, now: Micros) -> bool {
        self.of_broker(index, now).any(|own| own == fault)
    }

    /// Returns the faults of controllers that were active at some time from `since` to `now`.
    pub(super) fn of_voters(&self, since: Micros, now: Micros) -> impl Iterator<Item = &Period> {
        self.voters.iter().filter(move |period| period.from <= now && period.until > since)
    }
}

fn extend(outage: &mut Micros, until: Micros) {
    *outage = until.max(*outage);
}

impl Cluster {
    pub(super) fn begin(&mut self, run: &mut Run, facts: &Facts, event: Event) {
        let now = self.now;
        match event {
            Event::Broker { index, fault, until } => self.break_broker(run, index, fault, until),
            Event::Link { leader, follower, is_mutual, until } => {
                self.break_link(run, leader, follower, until);
                if is_mutual {
                    self.break_link(run, follower, leader, until);
                }
            }
            Event::Voter { node, fault, until } => {
                run.timeline.fault(now, format!("controller {}: {fault:?}", node + 1), until);
                let who = Target::Node(node);
                let lasts = until.saturating_sub(now).max(MS);
                let action = match fault {
                    VoterFault::Crash => {
                        Action::Crash { who, power: false, mid_write: None, down: lasts }
                    }
                    VoterFault::Pause => Action::Pause { who, lasts },
                    VoterFault::Isolation => {
                        Action::Isolate { who, sends: false, hears: false, observers: true, lasts }
                    }
                };
                self.break_voter(run, Period { node, from: now, until }, action);
            }
            Event::WrongPassword { until } => {
                run.timeline.fault(now, "the client file has a wrong password".to_owned(), until);
                extend(&mut run.faults.wrong_password_until, until);
                run.faults.latest = Some(now);
            }
            Event::Failover(kind) => self.fail_over(run, facts, kind),
            Event::Task(task) => run.operator.add(task),
        }
    }

    fn break_link(&mut self, run: &mut Run, leader: usize, follower: usize, until: Micros) {
        let now = self.now;
        let text =
            format!("broker {} cannot reach broker {}", broker_id(follower), broker_id(leader));
        run.timeline.fault(now, text, until);
        extend(self.brokers[follower].cut_off.entry(broker_id(leader)).or_default(), until);
        let period = Period { node: follower, from: now, until };
        run.faults.brokers.push((period, BrokerFault::BrokenLink));
        run.faults.links.push(([leader, follower], until));
        run.faults.latest = Some(now);
    }

    fn break_voter(&mut self, run: &mut Run, period: Period, action: Action) {
        // A second fault of a node could end the first, or miss a node that is still restarting. The
        // judges would then expect the wrong one.
        let shutdown = if matches!(action, Action::Shutdown { .. }) { MAX_SHUTDOWN } else { 0 };
        let own = Period { until: period.until + shutdown + MAX_DELAY, ..period };
        let overlaps = |other: &Period| {
            other.node == own.node && other.from <= own.until && other.until > own.from
        };
        if run.faults.reserved.iter().any(overlaps) {
            let text = format!("controller {} has a fault already", period.node + 1);
            return run.timeline.add(self.now, "fault", text);
        }
        run.faults.voters.push(period);
        run.faults.reserved.push(own);
        // The delay lets a fault also hit between two steps of what this tick has started.
        let delay = period.from - self.now + self.random.below(MAX_DELAY);
        self.after(delay, Timer::Fault(action));
    }

    fn fail_over(&mut self, run: &mut Run, facts: &Facts, kind: Failover) {
        let Some(leader) = facts.leader() else { return };
        run.timeline.add(self.now, "fault", format!("the controllers fail over: {kind:?}"));
        let period = |node, from| Period { node, from, until: from + RESTART };
        let who = Target::Node(leader);
        match kind {
            Failover::Resign => {
                self.break_voter(run, period(leader, self.now), Action::Resign { who });
            }
            Failover::Crash => {
                let crash = Action::Crash { who, power: false, mid_write: None, down: RESTART };
                self.break_voter(run, period(leader, self.now), crash);
            }
            Failover::Roll => {
                for node in 0..facts.nodes.len() {
                    let restart = Action::Shutdown { who: Target::Node(node), down: RESTART };
                    let from = self.now + node as u64 * ROLL_PAUSE;
                    self.break_voter(run, period(node, from), restart);
                }
            }
        }
    }

    fn break_broker(&mut self, run: &mut Run, index: usize, mut fault: BrokerFault, until: Micros) {
        // No protocol can keep a message whose copies are all lost.
        let may_lose_disks = run.shape.has_second_copies() && !run.faults.has_lost_disks;
        if fault == BrokerFault::LostDisks && !may_lose_disks {
            fault = BrokerFault::Kill;
        }
        let now = self.now;
        run.timeline.fault(now, format!("broker {}: {fault:?}", broker_id(index)), until);
        run.faults.brokers.push((Period { node: index, from: now, until }, fault));
        run.faults.latest = Some(now);
        let broker = &mut self.brokers[index];
        let is_serving = broker.is_serving();
        let outages = &mut broker.outages;
        match fault {
            BrokerFault::Kill => self.kill(run, index, until),
            BrokerFault::LostHost => {
                extend(&mut outages.controller, until);
                broker.has_lost_power |= is_serving;
                self.kill(run, index, until);
            }
            BrokerFault::LostDisks => {
                run.faults.has_lost_disks = true;
                run.hosts[index].needs_new_disks = true;
                self.kill(run, index, until);
            }
            BrokerFault::Terminate => self.terminate(run, index, until),
            BrokerFault::Pause => {
                extend(&mut outages.controller, until);
                extend(&mut outages.writes, until);
                extend(&mut outages.replication, until);
            }
            BrokerFault::HungDataDisk => extend(&mut outages.writes, until),
            BrokerFault::HungDisks => {
                extend(&mut outages.writes, until);
                extend(&mut outages.metadata, until);
            }
            BrokerFault::FailedDirectory => {
                let directory = broker.directories()[0];
                self.fail_directory(run, index, directory, until);
            }
            BrokerFault::FullDisk => run.storage.fill(index, now, until),
            BrokerFault::NoMetadata => extend(&mut outages.metadata, until),
            BrokerFault::NoController | BrokerFault::FalseRefusal => {
                extend(&mut outages.controller, until);
            }
            BrokerFault::NoListener => extend(&mut outages.listener, until),
            BrokerFault::NoFetches => extend(&mut outages.fetches, until),
            // Others look these up in the list of faults.
            BrokerFault::SlowDisk | BrokerFault::Unreadable => {}
            BrokerFault::BrokenLink => unreachable!("a link is an event of its own"),
        }
    }

    pub(super) fn kill(&mut self, run: &mut Run, index: usize, until: Micros) {
        extend(&mut self.brokers[index].outages.process, until);
        if self.brokers[index].phase != Phase::Down {
            run.truth.brokers[index].on_stop(self.now, false);
            self.stop_broker(index, false);
        }
    }

    /// Sends SIGTERM. The broker starts again at `until`, or as soon as it has stopped.
    pub(super) fn terminate(&mut self, run: &mut Run, index: usize, until: Micros) {
        let broker = &mut self.brokers[index];
        if !broker.is_serving() {
            return self.kill(run, index, until);
        }
        extend(&mut broker.outages.process, until);
        if broker.phase != Phase::ShuttingDown {
            broker.phase = Phase::ShuttingDown;
            broker.next_heartbeat = 0;
            run.hosts[index].terminated_at = self.now;
            run.truth.brokers[index].on_stop(self.now, true);
        }
    }

    /// Fails a directory until an operator repairs it. A broker exits if it has no other.
    pub(super) fn fail_directory(
        &mut self,
        run: &mut Run,
        index: usize,
        directory: quorate_wire::Uuid,
        until: Micros,
    ) {
        let broker = &mut self.brokers[index];
        let has_other = broker.working_directories().iter().any(|other| *other != directory);
        if !has_other || !broker.is_serving() {
            return self.kill(run, index, until);
        }
        extend(&mut broker.outages.directory, until);
        let failed = broker.fail(directory);
        self.history.on_failed_directory(self.timeline.latest(), broker, failed);
    }
}
