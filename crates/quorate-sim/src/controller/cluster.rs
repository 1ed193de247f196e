//! The brokers, admin clients and checkers of one run, and their event queue.

mod brokers;
mod commits;
mod disks;
mod faults;
mod impaired;
pub(super) mod incidents;
mod network;
mod quiet;
mod receivers;

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};

use quorate_controller::Hooks;
use quorate_core::Offset;
use quorate_core::io::{Event, Input, NotAppended};
use quorate_driver::service::{HostConfig, ServiceAction, ServiceHost, ServiceInput};
use quorate_storage::StoreWrite;

use self::commits::data_batches;
use self::network::{Caller, Network, Packet};
use super::admin::Admin;
use super::broker::{Broker, broker_id};
use super::checkers::append_prefix::{self, AppendPrefix};
use super::checkers::availability::{self, Availability};
use super::checkers::images::{self, Images};
use super::checkers::messages::Messages;
use super::checkers::producer_ids::ProducerIds;
use super::checkers::records;
use super::checkers::snapshot_state::{self, SnapshotState};
use super::evidence::Appearances;
use super::history::History;
use super::model::Timeline;
use super::probe::{Probe, Report};
use super::settings::Settings;
use crate::clock::{MS, Micros};
use crate::counters::Extra;
use crate::facts::{Facts, Seen};
use crate::plan::{Action, Plan, Target};
use crate::random::Random;
use crate::service::{ClientEvent, Clients, Effect};

pub(super) struct Cluster {
    settings: Settings,
    random: Random,
    now: Micros,
    quiet_at: Micros,
    max_batch_bytes: usize,
    is_traced: bool,
    timers: BTreeMap<(Micros, u64), Timer>,
    last_timer: u64,
    effects: Vec<Effect>,
    reporter: Sender<(usize, Report)>,
    reports: Receiver<(usize, Report)>,
    /// The end of what each node's controller has applied.
    applied: Vec<Offset>,
    /// The number of committed batches in `timeline`.
    replayed: usize,
    timeline: Timeline,
    /// The followers that the current batch has evicted from an ISR, and that are still active.
    evicted: Vec<i32>,
    network: Network,
    brokers: Vec<Broker>,
    /// The broker that stays away after an outage. In the quiet phase, the others recover first.
    absent: Option<usize>,
    /// The part of the quiet phase for which the controller may remember a broken link.
    link_delay: Micros,
    /// Present with early fencing.
    appearances: Option<Appearances>,
    impairments: Vec<impaired::Record>,
    disks: Option<disks::Disks>,
    receivers: Option<receivers::Receivers>,
    incidents: Option<Box<incidents::Run>>,
    admin: Admin,
    history: History,
    prefix: AppendPrefix,
    images: Images,
    snapshots: SnapshotState,
    messages: Messages,
    /// The acknowledged messages that clean elections have lost.
    lost_messages: usize,
    producer_ids: ProducerIds,
}

enum Timer {
    /// The brokers do their periodic work, and requests time out.
    Tick,
    Arrival(Packet),
    Fault(Action),
}

impl Cluster {
    pub(super) fn new(plan: &Plan, seed: u64, workload: super::Controllers) -> Cluster {
        let super::Controllers { has_early_fencing, has_moves, has_failover, has_disks } = workload;
        let mut random = Random::new(seed);
        let mut settings = Settings::draw(&mut random);
        let is_calm = plan.quiet_at == super::scenario::CALM;
        if has_early_fencing {
            settings = settings.with_early_fencing(is_calm, &mut random);
        }
        if has_moves {
            settings = settings.with_moves(&mut random);
        }
        if has_failover {
            settings = settings.with_failover(is_calm, &mut random);
        }
        if has_disks {
            settings = settings.with_disks(&mut random);
        }
        if has_early_fencing || has_failover {
            settings = settings.with_floors(&mut Random::new(!seed));
        }
        let disks = has_disks.then(|| disks::Disks::new(&mut random));
        let receivers = (has_moves || has_disks).then(|| {
            receivers::Receivers::new(settings.brokers, has_disks, &mut Random::new(!seed))
        });
        let mut cluster = Cluster::with_settings(plan, settings, random);
        cluster.appearances = has_early_fencing.then(Appearances::default);
        Cluster { disks, receivers, ..cluster }
    }

    fn with_settings(plan: &Plan, settings: Settings, random: Random) -> Cluster {
        let (reporter, reports) = channel();
        Cluster {
            settings,
            random,
            now: 0,
            quiet_at: plan.quiet_at,
            max_batch_bytes: plan.disk.max_batch_bytes,
            is_traced: false,
            timers: BTreeMap::new(),
            last_timer: 0,
            effects: Vec::new(),
            reporter,
            reports,
            applied: vec![Offset::ZERO; plan.nodes()],
            replayed: 0,
            timeline: Timeline::new(settings.min_isr),
            evicted: Vec::new(),
            network: Network::new(plan.network),
            brokers: (0..settings.brokers).map(|index| Broker::new(index, &settings)).collect(),
            absent: None,
            link_delay: 0,
            appearances: None,
            impairments: vec![Default::default(); settings.brokers],
            disks: None,
            receivers: None,
            incidents: None,
            admin: Admin::default(),
            history: History::default(),
            prefix: AppendPrefix::default(),
            images: Images::default(),
            snapshots: SnapshotState::default(),
            messages: Messages::default(),
            lost_messages: 0,
            producer_ids: ProducerIds::default(),
        }
    }

    fn is_quiet(&self) -> bool {
        self.now >= self.quiet_at
    }

    fn after(&mut self, delay: Micros, timer: Timer) {
        self.last_timer += 1;
        self.timers.insert((self.now + delay, self.last_timer), timer);
        self.effects.push(Effect::Timer(self.now + delay));
    }

    fn count(&mut self, counter: Extra) {
        self.effects.push(Effect::Count(counter));
    }

    fn note(&mut self, node: usize, text: impl FnOnce() -> String) {
        if self.is_traced {
            self.effects.push(Effect::Note { node, text: text() });
        }
    }

    fn verify(&mut self, checker: &'static str, result: Result<(), String>) {
        self.effects.extend(result.err().map(|what| Effect::Violation { checker, what }));
    }

    fn availability(&self) -> Availability<'_> {
        let (history, brokers) = (&self.history, &self.brokers);
        Availability { model: self.timeline.latest(), history, brokers }
    }

    fn on_timer(&mut self, facts: &Facts) {
        match self.timers.pop_first().expect("every timer fires once").1 {
            Timer::Tick => {
                if self.settings.has_incidents {
                    self.with_run(|cluster, run| cluster.tick_incidents(run, facts));
                } else {
                    self.tick_brokers(facts);
                    self.tick_disks();
                    self.tick_receivers();
                    self.update_appearances(facts);
                }
                self.retry_calls(facts);
                self.verify(availability::NAME, self.availability().check());
                if self.is_quiet() {
                    self.recover(facts);
                }
                let fixed = self.incidents.as_ref().map(|run| run.timers().tick);
                let delay = fixed.unwrap_or_else(|| self.random.within(10 * MS, 50 * MS));
                self.after(delay, Timer::Tick);
            }
            Timer::Arrival(packet) => self.on_packet(facts, packet),
            Timer::Fault(_) if self.is_quiet() => {}
            Timer::Fault(action) => {
                if !matches!(action, Action::Blackout { .. }) {
                    self.count(Extra::Interruption);
                }
                self.effects.push(Effect::Fault(action));
            }
        }
    }

    fn update_appearances(&mut self, facts: &Facts) {
        let (now, is_quiet) = (self.now, self.is_quiet());
        if self.appearances.as_mut().is_some_and(|it| it.update(now, is_quiet, &self.brokers)) {
            self.wake_controllers(facts);
        }
    }

    fn wake_controllers(&mut self, facts: &Facts) {
        let running = (0..facts.nodes.len()).filter(|node| facts.nodes[*node].is_up);
        self.effects.extend(running.map(|node| Effect::Input { node, input: ServiceInput::Wake }));
    }

    fn operate(&mut self, facts: &Facts, pick: u64) {
        let random = &mut Random::new(pick);
        let broker = random.index(self.brokers.len());
        if let Some(appearances) = &mut self.appearances
            && random.percent(self.settings.lies)
            && let Some(lie) =
                appearances.lie(self.now, &mut self.brokers[broker], &self.settings, random)
        {
            self.note(0, || format!("broker {} appears {lie:?}", broker_id(broker)));
        } else if self.settings.impairments > 0 && random.percent(self.settings.impairments) {
            self.impair(broker, random);
        } else if let Some(receivers) = &self.receivers
            && Random::new(!pick).percent(receivers.percent)
        {
            self.disturb_receiver(broker, random);
        } else if self.disks.is_some() && random.percent(4) {
            self.stop_or_damage(broker, random);
        } else if random.percent(self.settings.broker_faults) {
            self.disturb_brokers(broker, random);
        } else if random.percent(25) {
            if let Some(request) = self.brokers[broker].allocate_producer_ids() {
                self.call(facts, Caller::ProducerIds(broker), request);
            }
        } else {
            let request = self.admin.request(self.timeline.latest(), &self.settings, random);
            self.call(facts, Caller::Admin(random.below(4)), request);
        }
    }

    fn on_report(&mut self, node: usize, report: Report) {
        match report {
            Report::Sample(sample) => {
                self.applied[node] = sample.end;
                let is_new = self.images.is_new(sample.end);
                let result = self.images.check(node, &sample, self.timeline.at(sample.end));
                self.verify(images::NAME, result);
                if let Some(snapshot) = sample.snapshot.filter(|_| is_new) {
                    let result = self.snapshots.check(&sample.committed, snapshot);
                    self.verify(snapshot_state::NAME, result);
                }
            }
            Report::Applied(end) => self.applied[node] = end,
            Report::Appended(id) => self.network.on_appended(id),
            Report::Count(counter) => {
                self.count(counter);
                if counter == Extra::FencedDisconnected && !self.settings.has_silence_timeout {
                    let what = "closed connections fence a broker without a silence timeout";
                    self.verify(records::NAME, Err(what.to_owned()));
                }
                let steps = [Extra::FencingStep, Extra::ShutdownStep, Extra::ElectionStep];
                if steps.contains(&counter) && self.random.percent(self.settings.interruptions) {
                    self.interrupt(node);
                }
            }
        }
    }

    /// Ends a leadership during a long operation. Scheduled faults rarely hit so short a time.
    fn interrupt(&mut self, node: usize) {
        let who = Target::Node(node);
        let crash = Action::Crash { who, power: false, mid_write: None, down: 100 * MS };
        let action = self.random.pick(&[crash, Action::Resign { who }]);
        let delay = self.random.pick(&[0, MS, 10 * MS]);
        self.after(delay, Timer::Fault(action));
    }

    fn on_seen(&mut self, seen: &Seen<'_>) {
        match seen {
            Seen::Proposed { values, .. } => self.prefix.on_proposal(values),
            Seen::Submitted { write: StoreWrite::Append(batch), .. } => {
                let result = data_batches(&batch.bytes).try_for_each(|it| self.prefix.check(&it));
                self.verify(append_prefix::NAME, result);
            }
            Seen::Service { action: ServiceAction::Append { epoch, records, .. }, .. } => {
                self.prefix.on_append(*epoch, records);
            }
            Seen::Service { node, action: ServiceAction::Resign { epoch } } => {
                let what = format!("n{} resigns epoch {epoch} after an internal error", node + 1);
                self.verify("nothing-odd", Err(what));
            }
            Seen::Stepped { step, .. } => {
                let is_full = |event: &Event| {
                    matches!(event, Event::NotAppended { reason: NotAppended::QueueFull, .. })
                };
                if let Some(Input::Propose { records, .. }) = &step.input
                    && step.output.events.iter().any(is_full)
                    && !self.prefix.is_proposal(&records[0])
                {
                    self.count(Extra::ServiceQueueFull);
                }
            }
            Seen::Crashed { node } => {
                self.applied[*node] = Offset::ZERO;
                self.disconnect(*node);
            }
            _ => {}
        }
    }
}

impl Clients<ServiceHost<Probe>> for Cluster {
    fn start(&mut self, node: usize) -> ServiceHost<Probe> {
        let seed = std::array::from_fn(|_| self.random.number().to_le_bytes()[0]);
        let mut config = HostConfig::new(seed);
        config.max_batch_bytes = self.max_batch_bytes;
        config.max_uncommitted_bytes = self.settings.max_uncommitted_bytes;
        let reports = Some(self.reporter.clone());
        if let Some(run) = &self.incidents {
            let probe = Probe::new(run.controller(&self.settings, node), node, reports);
            return ServiceHost::new(probe.without_details(), config);
        }
        let mut hooks = Hooks::default();
        if let Some(appearances) = &self.appearances {
            appearances.attach(&mut hooks);
            Appearances::count(&mut hooks, node, self.reporter.clone());
        }
        self.disks.iter().for_each(|it| it.attach(&mut hooks));
        if let Some(receivers) = &self.receivers {
            receivers.attach(&mut hooks);
        }
        let controller = self.settings.controller(self.settings.config(node), hooks);
        ServiceHost::new(Probe::new(controller, node, reports), config)
    }

    fn handle(&mut self, facts: &Facts, event: ClientEvent<'_>) -> Vec<Effect> {
        self.now = facts.now;
        self.replay_commits(facts);
        while let Ok((node, report)) = self.reports.try_recv() {
            self.on_report(node, report);
        }
        match event {
            ClientEvent::Begin { is_traced } => {
                self.is_traced = is_traced;
                let settings = self.settings;
                self.note(0, || format!("{settings:?}"));
                self.after(0, Timer::Tick);
            }
            ClientEvent::Timer => self.on_timer(facts),
            // The script has read these from the plan.
            ClientEvent::Operation(_) if self.settings.has_incidents => {}
            ClientEvent::Operation(pick) => self.operate(facts, pick),
            ClientEvent::Seen(seen) => self.on_seen(seen),
            ClientEvent::Response { node, id, frame } => self.on_reply(facts, node, id, frame),
            ClientEvent::LeaderCall { node, call } => self.register_controller(facts, node, call),
            ClientEvent::ApplyFailed { .. } => {}
            ClientEvent::Views(views) => self.with_run(|cluster, run| cluster.assess(run, views)),
        }
        std::mem::take(&mut self.effects)
    }

    fn unsettled(&self, nodes: &[usize]) -> Option<String> {
        let of_incidents = self.incidents.as_ref().and_then(|run| run.unsettled());
        of_incidents.or_else(|| self.check_settled(nodes).err())
    }

    fn settling_time(&self) -> Micros {
        self.link_delay + self.incidents.as_ref().map_or(0, |run| run.timers().longest_rest())
    }
}
