//! The clients of an application, and each node's writer.
//!
//! A leader's own writes take the path of forwarded ones. Requests are lost, delayed and repeated,
//! but partitions do not apply to them, so a node can write without learning the outcome.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use bytes::Bytes;
use quorate_app::{
    App, Codec, Level, Machine, Output, Proposal, Reports, SessionId, SharedState, Update,
    WriteError, Writer,
};
use quorate_core::{Epoch, Instant};
use quorate_driver::StateMachine as _;
use quorate_driver::service::{HostConfig, ReplyId, ServiceHost, ServiceInput};
use quorate_rpc::ApiKey;
use quorate_rpc::client::decode_answer;
use quorate_wire::frame::{SIZE_LEN, encode_request};

use super::checked::{Call, Checked, digest};
use super::history::{self, History};
use super::leases::{self, ClockChecker};
use super::{Apps, reports};
use crate::clock::{MS, Micros, SECOND};
use crate::counters::Extra;
use crate::facts::{Facts, Seen};
use crate::machine::{CLUSTER, node_id};
use crate::plan::{Network, Plan};
use crate::random::Random;
use crate::service::{ClientEvent, Clients, Effect};

const SESSIONS: usize = 4;
const REQUEST_TIMEOUT: Micros = 300 * MS;

pub(super) struct AppClients<A: App> {
    apps: Apps<A>,
    random: Random,
    network: Network,
    max_batch_bytes: usize,
    max_sessions: u32,
    /// Whether the cluster begins in the latest stored format, instead of the first.
    is_new_cluster: bool,
    /// The time of the next round of reports. The first one lets an old cluster change its format.
    report_at: Micros,
    write_timeout: Micros,
    quiet_at: Micros,
    now: Micros,
    last_id: u64,
    timers: BTreeMap<(Micros, u64), Timer>,
    effects: Vec<Effect>,
    nodes: BTreeMap<usize, Node<A>>,
    sessions: [Session; SESSIONS],
    applications: (Sender<Call>, Receiver<Call>),
    clock: ClockChecker,
    history: History,
}

struct Node<A: App> {
    writer: Writer<Caller, A::Reply>,
    updates: Receiver<Update<A::Reply>>,
    reports: Reports,
    state: SharedState<Checked<A>>,
    level: Option<Level>,
    leader: Option<(Epoch, usize)>,
    /// The request in flight, and the time at which it times out.
    call: Option<(ReplyId, Micros)>,
}

#[derive(Clone, Copy, Debug)]
enum Caller {
    Plain(u64),
    Session(usize),
}

#[derive(Clone, Default)]
struct Session {
    id: Option<SessionId>,
    sequence: u64,
    /// The id of the unfinished command, and its encoding. A retry must not see a later state.
    command: Option<(u64, Bytes)>,
    is_waiting: bool,
}

enum Timer {
    Tick,
    Request { to: usize, id: ReplyId, frame: Bytes },
    Response { id: ReplyId, frame: Bytes },
}

impl<A: App> AppClients<A> {
    pub(super) fn new(apps: Apps<A>, plan: &Plan, seed: u64) -> AppClients<A> {
        let mut random = Random::new(seed);
        AppClients {
            apps,
            network: plan.network,
            max_batch_bytes: plan.disk.max_batch_bytes,
            max_sessions: random.pick(&[3, 100]),
            is_new_cluster: seed % 2 == 1,
            report_at: [plan.quiet_at, 0, plan.quiet_at / 4, 0]
                [usize::from(seed.to_le_bytes()[0] % 4)],
            clock: ClockChecker::new(plan),
            write_timeout: random.pick(&[100 * MS, SECOND, 5 * SECOND]),
            quiet_at: plan.quiet_at,
            random,
            now: 0,
            last_id: 0,
            timers: BTreeMap::new(),
            effects: Vec::new(),
            nodes: BTreeMap::new(),
            sessions: Default::default(),
            applications: channel(),
            history: History::default(),
        }
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn is_quiet(&self) -> bool {
        self.now >= self.quiet_at
    }

    fn after(&mut self, delay: Micros, timer: Timer) {
        let key = (self.now + delay, self.next_id());
        self.timers.insert(key, timer);
        self.effects.push(Effect::Timer(key.0));
    }

    fn transmit(&mut self, packet: Timer) {
        let Network { latency, lost, late, late_by, .. } = self.network;
        let mut delay = self.random.within(latency.0, latency.1);
        if !self.is_quiet() {
            if self.random.per_mille(lost + 20) {
                return;
            } else if self.random.per_mille(late + 20) {
                delay += self.random.below(late_by + SECOND);
            }
        }
        self.after(delay, packet);
    }

    fn verify(&mut self, result: Result<(), String>) {
        let checker = history::NAME;
        self.effects.extend(result.err().map(|what| Effect::Violation { checker, what }));
    }

    fn operate(&mut self, pick: u64) {
        let (command, mut random) = (self.next_id(), Random::new(pick));
        let index = random.index(2 * SESSIONS);
        if index >= SESSIONS {
            let proposal = self.proposal(command, self.generate(pick), None);
            self.submit(proposal, Caller::Plain(command), None);
        } else if self.sessions[index].command.is_none() {
            let mut encoded = Vec::new();
            self.generate(random.number()).encode(&mut encoded).expect("the command is valid");
            self.sessions[index].command = Some((command, encoded.into()));
        }
    }

    /// Makes a command from the state of some running replica.
    fn generate(&self, number: u64) -> A::Command {
        // Otherwise the user's own choices by that number would each see only one replica.
        let index = Random::new(!number).index(self.nodes.len().max(1));
        let from_state = |checked: &Checked<A>| (self.apps.command)(&checked.app, number);
        let command = self.nodes.values().nth(index).and_then(|node| node.state.read(from_state));
        command.unwrap_or_else(|| self.apps.first_command(number))
    }

    fn proposal(
        &mut self,
        id: u64,
        command: A::Command,
        session: Option<(SessionId, u64)>,
    ) -> Result<Proposal, WriteError> {
        self.clock.on_sent(id, self.now);
        Proposal::of::<Checked<A>>(&(id, command), session)
    }

    fn report(&mut self, facts: &Facts) {
        let Some((&node, leader)) = facts.leader().and_then(|it| self.nodes.get_key_value(&it))
        else {
            return;
        };
        let nodes: Vec<_> = self.nodes.iter().map(|(at, it)| (node_id(*at), &it.reports)).collect();
        match reports::exchange(instant(self.now), &leader.reports, &nodes, !self.is_quiet()) {
            Ok(true) => self.effects.push(Effect::Input { node, input: ServiceInput::Wake }),
            Ok(false) => {}
            Err(what) => self.effects.push(Effect::Violation { checker: "state-machine", what }),
        }
        self.report_at = self.now + SECOND;
    }

    /// Submits a write on the given node or a random one. Returns whether a node took it.
    fn submit(
        &mut self,
        proposal: Result<Proposal, WriteError>,
        caller: Caller,
        node: Option<usize>,
    ) -> bool {
        let timeout = if self.is_quiet() { 10 * SECOND } else { self.write_timeout };
        let (proposal, deadline) = (proposal.expect("the command is valid"), self.now + timeout);
        let node = node
            .or_else(|| self.nodes.keys().copied().nth(self.random.index(self.nodes.len().max(1))));
        // As on a real node, a command stays out of the log until its version is available.
        let lowest = |node| self.nodes.get(&self.nodes.get(&node)?.leader?.1)?.level?.lowest;
        let node = node.filter(|node| proposal.required() <= lowest(*node).unwrap_or(0));
        let node = node.and_then(|node| self.nodes.get_mut(&node));
        node.map(|node| node.writer.submit(proposal, instant(deadline), caller)).is_some()
    }

    fn tick(&mut self, facts: &Facts) {
        if self.now >= self.report_at {
            self.report(facts);
        }
        for index in 0..SESSIONS {
            let Session { id, sequence, command, is_waiting } = self.sessions[index].clone();
            if is_waiting {
                continue;
            }
            let Some((command, encoded)) = command else { continue };
            let proposal = match id {
                Some(id) => {
                    let decoded = A::Command::decode(&encoded).expect("the command is valid");
                    self.proposal(command, decoded, Some((id, sequence)))
                }
                None => Proposal::open_session(self.max_sessions),
            };
            let node = facts.leader().filter(|_| self.is_quiet());
            self.sessions[index].is_waiting = self.submit(proposal, Caller::Session(index), node);
        }
        for index in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.forward(index);
        }
        let delay = self.random.within(5 * MS, 40 * MS);
        self.after(delay, Timer::Tick);
    }

    fn forward(&mut self, index: usize) {
        let (id, now) = (ReplyId::new(self.next_id()), self.now);
        let Some(node) = self.nodes.get_mut(&index) else { return };
        node.writer.expire(instant(now));
        node.call.take_if(|(_, timeout)| *timeout <= now);
        if let (None, Some((epoch, to))) = (node.call, node.leader)
            && let Some((_, request)) = node.writer.next_request(epoch, 0)
        {
            node.call = Some((id, now + REQUEST_TIMEOUT));
            let frame = encode_request(0, 0, "", &request).expect("a small request").concat();
            self.transmit(Timer::Request { to, id, frame: Bytes::from(frame).slice(SIZE_LEN..) });
        }
    }

    fn on_timer(&mut self, facts: &Facts) {
        match self.timers.pop_first().expect("every timer fires once").1 {
            Timer::Tick => self.tick(facts),
            Timer::Request { to, id, frame } if self.nodes.contains_key(&to) => {
                self.effects.push(Effect::Request { node: to, id, frame });
            }
            Timer::Request { .. } => {}
            Timer::Response { id, frame } => {
                for node in self.nodes.values_mut() {
                    if node.call.take_if(|(call, _)| *call == id).is_some() {
                        let response = decode_answer(ApiKey::Envelope, 0, frame.clone());
                        node.writer.on_response(0, &response.expect("a valid response"));
                    }
                }
            }
        }
    }

    fn on_seen(&mut self, seen: &Seen<'_>) {
        match seen {
            Seen::LeaderChanged { node, leadership, .. } => {
                if let Some(node) = self.nodes.get_mut(node) {
                    let leader = leadership.leader.and_then(|id| usize::try_from(id.0 - 1).ok());
                    (node.leader, node.call) = (leader.map(|it| (leadership.epoch, it)), None);
                }
            }
            Seen::Crashed { node } => {
                self.nodes.entry(*node).and_modify(|node| node.writer.stop());
                self.collect(None);
                self.nodes.remove(node);
            }
            _ => {}
        }
    }

    /// Takes in what the nodes have applied, and ends the writes that have finished.
    ///
    /// `damaged_node` has just read a damaged file. If that was a snapshot, its records ended early,
    /// so the load must fail. The node then stops with the storage error (docs/protocol/recovery.md).
    fn collect(&mut self, damaged_node: Option<usize>) {
        while let Ok((at, applied)) = self.applications.1.try_recv() {
            if let Err(what) = self.clock.on_call(&at, applied.map(|it| it.command), self.now) {
                self.effects.push(Effect::Violation { checker: leases::NAME, what });
            }
            let first = applied.filter(|applied| !self.history.is_applied(applied.command));
            if let Some((kind, is_success)) = first.and_then(|first| first.outcome)
                && let Some(kinds) = &self.apps.rules.kinds
            {
                kinds.count(kind, is_success);
            }
            let result = applied.map_or(Ok(()), |applied| self.history.on_applied(applied));
            self.verify(result);
        }
        let mut finished = Vec::new();
        for (index, node) in &mut self.nodes {
            let is_damaged = damaged_node == Some(*index);
            for update in node.updates.try_iter() {
                if let Update::Failed(what) = &update
                    && !(is_damaged && what.starts_with("cannot load snapshot"))
                {
                    let (checker, what) = ("state-machine", what.clone());
                    self.effects.push(Effect::Violation { checker, what });
                }
                if let Update::Level(level) = update {
                    node.level = Some(level);
                }
                node.writer.on_update(update);
            }
            finished.extend(node.writer.take_finished());
        }
        for (caller, result) in finished {
            let result = self.on_finished(caller, result.map(|(_, output)| output));
            self.verify(result);
        }
    }

    fn on_finished(
        &mut self,
        caller: Caller,
        result: Result<Output<A::Reply>, WriteError>,
    ) -> Result<(), String> {
        use WriteError::{SessionExpired, Stopped, Unavailable, Unknown, VersionTooLow};
        let index = match (caller, &result) {
            (Caller::Session(index), _) => index,
            (Caller::Plain(command), Ok(Output::Reply(reply))) => {
                return self.history.on_reply(command, digest(reply));
            }
            (Caller::Plain(command), Err(Stopped | Unavailable | VersionTooLow { .. })) => {
                self.effects.push(Effect::Count(Extra::WriteRefused));
                return self.history.on_refused(command);
            }
            (Caller::Plain(_), Err(Unknown)) => return Ok(()),
            (Caller::Plain(_), other) => return Err(unexpected(other)),
        };
        let is_reply_lost = !self.is_quiet() && self.random.percent(20);
        let session = &mut self.sessions[index];
        let (command, _) = session.command.clone().expect("a session waits only for its command");
        session.is_waiting = false;
        match &result {
            Ok(Output::Session(id)) => (session.id, session.sequence) = (Some(*id), 1),
            Ok(Output::Reply(reply)) => {
                if !is_reply_lost {
                    (session.command, session.sequence) = (None, session.sequence + 1);
                }
                self.history.on_reply(command, digest(reply))?;
            }
            Err(SessionExpired(_)) => {
                *session = Session::default();
                self.effects.push(Effect::Count(Extra::SessionExpired));
            }
            Err(Unknown) if self.history.is_applied(command) => {
                self.effects.push(Effect::Count(Extra::SessionRetried));
            }
            Err(Unknown | Unavailable | Stopped | VersionTooLow { .. }) => {}
            other => return Err(unexpected(other)),
        }
        Ok(())
    }
}

impl<A: App> Clients<ServiceHost<Machine<Checked<A>>>> for AppClients<A> {
    fn start(&mut self, node: usize) -> ServiceHost<Machine<Checked<A>>> {
        let (id, (sender, updates)) = (self.next_id(), channel());
        let writer = Writer::new(id, CLUSTER, self.max_batch_bytes);
        let app = Checked::new(
            (self.apps.app)(),
            self.apps.rules.clone(),
            Some(self.applications.0.clone()),
        );
        let report = move |update| drop(sender.send(update));
        let mut machine =
            Machine::open(app, CLUSTER, id, |_| true, report).expect("the state is new");
        let (reports, state) = (machine.reports(), machine.state());
        self.nodes.insert(
            node,
            Node { writer, updates, reports, state, level: None, leader: None, call: None },
        );
        if self.is_new_cluster {
            machine.bootstrap(&[Level::of_new_cluster()]);
        }
        let mut config = HostConfig::new([0; 32]);
        config.max_batch_bytes = self.max_batch_bytes;
        ServiceHost::new(machine, config)
    }

    fn handle(&mut self, facts: &Facts, event: ClientEvent<'_>) -> Vec<Effect> {
        self.now = facts.now;
        let damaged_node = match event {
            ClientEvent::ApplyFailed { node } => Some(node),
            _ => None,
        };
        self.collect(damaged_node);
        match event {
            ClientEvent::Begin { .. } => self.after(0, Timer::Tick),
            ClientEvent::Timer => self.on_timer(facts),
            ClientEvent::Operation(pick) => self.operate(pick),
            ClientEvent::Seen(seen) => self.on_seen(seen),
            ClientEvent::Response { id, frame: Some(frame), .. } => {
                self.transmit(Timer::Response { id, frame });
            }
            ClientEvent::Response { .. }
            | ClientEvent::LeaderCall { .. }
            | ClientEvent::ApplyFailed { .. }
            | ClientEvent::Views(_) => {}
        }
        std::mem::take(&mut self.effects)
    }

    fn unsettled(&self, running: &[usize]) -> Option<String> {
        let has_deadline = |node: &Node<A>| node.state.read(App::next_deadline).flatten().is_some();
        if self.apps.awaits_deadlines
            && running.iter().filter_map(|it| self.nodes.get(it)).any(has_deadline)
        {
            return Some("a lease has not expired".to_owned());
        }
        let is_writing = self.nodes.values().any(|node| node.writer.deadline().is_some());
        let is_busy = is_writing || self.sessions.iter().any(|session| session.command.is_some());
        is_busy.then(|| "a client still waits for a reply".to_owned())
    }
}

fn instant(at: Micros) -> Instant {
    Instant::from_start(Duration::from_micros(at))
}

fn unexpected<R>(result: &Result<Output<R>, WriteError>) -> String {
    let error = result.as_ref().err();
    error.map_or("a write gets another's reply".to_owned(), |error| {
        format!("a write fails: {error}")
    })
}
