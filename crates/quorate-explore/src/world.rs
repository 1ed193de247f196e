//! Global transitions: the network and crash model around `node.rs`.

use std::collections::HashMap;

use quorate_core::message::{AddVoterRequest, FetchOutcome, Request, Response, Unreachable};
use quorate_core::{Epoch, OffsetAndEpoch};

use crate::batches::Batches;
use crate::cluster::{Cluster, key};
use crate::intern::{Interner, PlainBuild};
use crate::node::{ACKNOWLEDGEMENT, Answer, Deed, Happening, LATE_PUSH, Node, PUSH, Read};
use crate::rules::{History, View};
use crate::scenario::{Injection, Scenario};
use crate::state::{Action, Item, MAX_NODES, Spent, State};

/// The interned values and cached transitions.
pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) batches: Batches,
    pub(crate) nodes: Interner<Node>,
    pub(crate) requests: Interner<Request>,
    pub(crate) answers: Interner<Answer>,
    pub(crate) items: Interner<Item>,
    histories: Interner<History>,
    injections: Interner<(Injection, OffsetAndEpoch)>,
    /// The most events of the script that have happened on one path.
    pub(crate) injected: u8,
    reactions: Vec<Reaction>,
    by_cause: HashMap<(u32, u64), u32, PlainBuild>,
    /// For each node the number of directories that a crash may leave.
    crash_ways: HashMap<u32, u8, PlainBuild>,
    lost: u32,
    /// The most epochs that had a leader, and the most batches that were committed, on one path.
    pub(crate) elections: usize,
    pub(crate) committed: usize,
    /// Each node's view for the invariants, and the cached results of checking them.
    views: Interner<View>,
    view_of: Vec<u32>,
    judged: HashMap<(u32, u8, [u32; MAX_NODES]), u32, PlainBuild>,
}

/// The result of one event on a node.
#[derive(Clone)]
struct Reaction {
    node: u32,
    effects: Vec<Effect>,
}

/// A [`Deed`] with interned ids.
#[derive(Clone, Copy)]
enum Effect {
    Forget { slot: i32 },
    Ask { slot: i32, to: u8, request: u32 },
    Reply { to: u8, tag: u8, answer: u32, is_push: bool },
}

/// A node's input event, with interned ids.
#[derive(Clone, Copy)]
enum Cause {
    Request { from: u8, request: u32, is_late: bool },
    Answer { slot: i32, answer: u32 },
    Durable,
    Tick,
    Timeout,
    Propose(u8),
    Add(u8),
    Remove(u8),
    Crash(u8),
    Inject(u32),
    Acknowledgement(u32),
}

impl Cause {
    fn word(self) -> u64 {
        let pack = |kind: u64, a: u8, b: u32| kind << 40 | u64::from(a) << 32 | u64::from(b);
        match self {
            Cause::Request { from, request, is_late: false } => pack(1, from, request),
            Cause::Request { from, request, is_late: true } => pack(8, from, request),
            Cause::Answer { slot, answer } => pack(2, slot.to_le_bytes()[0], answer),
            Cause::Durable => pack(3, 0, 0),
            Cause::Tick => pack(4, 0, 0),
            Cause::Timeout => pack(5, 0, 0),
            Cause::Propose(number) => pack(6, number, 0),
            Cause::Crash(way) => pack(7, way, 0),
            Cause::Add(who) => pack(9, who, 0),
            Cause::Remove(who) => pack(10, who, 0),
            Cause::Inject(number) => pack(11, 0, number),
            Cause::Acknowledgement(request) => pack(12, 0, request),
        }
    }
}

impl World {
    /// The world of a bound, and the state in which all replicas have started.
    pub(crate) fn new(cluster: Cluster) -> Result<(World, State), String> {
        let Scenario { bound, start, .. } = cluster.scenario;
        assert!(bound.nodes() <= MAX_NODES, "{} nodes, of at most {MAX_NODES}", bound.nodes());
        let mut answers = Interner::default();
        let lost = answers.intern(Err(Unreachable::Reset));
        let mut histories = Interner::default();
        let history = histories.intern(History::default());
        let mut world = World {
            cluster,
            batches: Batches::new(start),
            nodes: Interner::default(),
            requests: Interner::default(),
            answers,
            items: Interner::default(),
            histories,
            injections: Interner::default(),
            injected: 0,
            reactions: Vec::new(),
            by_cause: HashMap::default(),
            crash_ways: HashMap::default(),
            lost,
            elections: 0,
            committed: 0,
            views: Interner::default(),
            view_of: Vec::new(),
            judged: HashMap::default(),
        };
        let mut state = State {
            nodes: [0; MAX_NODES],
            history,
            spent: Spent { injected: world.cluster.scenario.initial_events(), ..Spent::default() },
            slow_disks: 0,
            bag: Vec::new(),
        };
        for place in 0..bound.nodes() {
            let mut deeds = Vec::new();
            let number = u8::try_from(place).expect("few nodes");
            let node = Node::new(number, &world.cluster, &mut world.batches, &mut deeds)
                .map_err(|why| format!("node {place} {why}"))?;
            state.nodes[place] = world.intern_node(node);
            let effects = world.effects(deeds);
            world.take_effect(&mut state, number, &effects);
        }
        Ok((world, state))
    }

    pub(crate) fn node(&self, state: &State, place: u8) -> &Node {
        self.nodes.get(state.nodes[usize::from(place)])
    }

    /// Lists the actions enabled in a state.
    pub(crate) fn actions(&mut self, state: &State, actions: &mut Vec<Action>) {
        let bound = self.cluster.scenario.bound;
        let is_quiet = self.ordinary_actions(state, actions);
        for place in 0..bound.nodes() {
            let number = state.nodes[place];
            let node = self.nodes.get(number);
            let place_number = node.place;
            if is_quiet && node.has_tick() {
                actions.push(Action::Tick(place_number));
            }
            if is_quiet
                && node.has_timeout()
                && place < bound.campaigners
                && state.spent.timeouts < bound.timeouts
            {
                actions.push(Action::Timeout(place_number));
            }
            if is_quiet && node.role == "leader" && state.spent.proposals < bound.proposals {
                actions.push(Action::Propose(place_number));
            }
            if is_quiet && node.role == "leader" {
                let leader = place_number;
                for who in (0..bound.nodes()).map(|who| u8::try_from(who).expect("few nodes")) {
                    match node.replica.voters().contains(&key(who.into())) {
                        true if state.spent.removes < bound.removes => {
                            actions.push(Action::Remove { leader, who });
                        }
                        false if state.spent.adds < bound.adds => {
                            actions.push(Action::Add { leader, who });
                        }
                        _ => {}
                    }
                }
            }
            if state.spent.losses < bound.losses {
                let slots = node.asked().map(|slot| i8::try_from(slot).expect("few nodes"));
                actions.extend(slots.map(|slot| Action::Lose { asker: place_number, slot }));
            }
            if state.spent.crashes < bound.crashes {
                let ways = *self.crash_ways.entry(number).or_insert_with(|| {
                    u8::try_from(node.after_crash(&self.batches).len()).expect("few writes pend")
                });
                actions.extend((0..ways).map(|way| Action::Crash { node: place_number, way }));
            }
        }
        if let Some((places, injection)) =
            self.cluster.scenario.script.get(usize::from(state.spent.injected))
            && (is_quiet
                || matches!(
                    injection,
                    Injection::Damage(_) | Injection::Reopen | Injection::FailStorage
                ))
            && self.read_offset(state, *injection).is_some()
        {
            let is_enabled =
                |place: &u8| self.node(state, *place).is_enabled(*injection, &self.batches);
            actions.extend(places.clone().filter(is_enabled).map(Action::Inject));
        }
    }

    /// The argument of [`Node::inject`], or `None` if the event must wait for a confirmed read.
    fn read_offset(&self, state: &State, injection: Injection) -> Option<OffsetAndEpoch> {
        match injection {
            Injection::BeginRead | Injection::BeginOverlappingRead => {
                let log = self.histories.get(state.history).committed();
                Some(OffsetAndEpoch::new(self.batches.end(log), self.batches.last_epoch(log)))
            }
            Injection::ReadIndex => {
                state.nodes.iter().find_map(|node| match self.nodes.get(*node).read {
                    Some(Read::Confirmed(index)) => Some(index),
                    _ => None,
                })
            }
            _ => Some(OffsetAndEpoch::default()),
        }
    }

    /// Lists deliveries and write completions. Returns true if none is due immediately.
    fn ordinary_actions(&self, state: &State, actions: &mut Vec<Action>) -> bool {
        let bound = self.cluster.scenario.bound;
        let mut prompt = None;
        for place in 0..bound.nodes() {
            let node = self.nodes.get(state.nodes[place]);
            if !node.has_pending_writes() {
                continue;
            }
            if bound.delays.is_none() || state.slow_disks & (1 << place) != 0 {
                actions.push(Action::Durable(node.place));
            } else {
                prompt.get_or_insert((Action::Durable(node.place), Action::SlowDown(node.place)));
            }
        }
        let mut last = None;
        for number in &state.bag {
            let may_wait = match self.items.get(*number) {
                Item::Waiting { .. } => continue,
                Item::Request { from, to, is_held, .. }
                | Item::Answer { from, to, is_held, .. } => {
                    if self.cluster.scenario.is_partitioned(state.spent.injected, *from, *to) {
                        continue;
                    }
                    bound.delays.is_none() || *is_held
                }
            };
            if !may_wait {
                prompt.get_or_insert((Action::Deliver(*number), Action::HoldBack(*number)));
            } else if last != Some(*number) {
                actions.push(Action::Deliver(*number));
                last = Some(*number);
            }
        }
        let Some((happens, is_put_off)) = prompt else {
            return true;
        };
        actions.push(happens);
        if bound.delays.is_some_and(|delays| state.spent.delays < delays) {
            actions.push(is_put_off);
        }
        false
    }

    /// The state after an action; none if it lies outside the bound. An error is a broken rule.
    pub(crate) fn act(&mut self, state: &State, action: Action) -> Result<Option<State>, String> {
        let mut next = state.clone();
        if self.put_off(&mut next, action) {
            return Ok(Some(next));
        }
        let (place, cause) = self.prepare(&mut next, action);
        let before = next.nodes[usize::from(place)];
        let broken = |why: String| format!("node {place} {why}");
        let reaction = self.react(before, cause).map_err(broken)?;
        let Reaction { node, ref mut effects } = self.reactions[reaction];
        let effects = std::mem::take(effects);
        next.nodes[usize::from(place)] = node;
        self.take_effect(&mut next, place, &effects);
        self.reactions[reaction].effects = effects;
        if self.view_of(node) != self.view_of(before) {
            self.check(&mut next, place).map_err(broken)?;
        }
        if !self.nodes.get(node).has_pending_writes() {
            next.slow_disks &= !(1 << place);
        }
        let is_within = self.nodes.get(node).epoch <= Epoch(self.cluster.scenario.bound.epochs);
        Ok(is_within.then_some(next))
    }

    /// If the action is one that holds something back, does it.
    fn put_off(&mut self, next: &mut State, action: Action) -> bool {
        match action {
            Action::HoldBack(number) => {
                let mut item = *self.items.get(number);
                match &mut item {
                    Item::Request { is_held, .. } | Item::Answer { is_held, .. } => *is_held = true,
                    Item::Waiting { .. } => {}
                }
                next.remove(number);
                next.add(self.items.intern(item));
            }
            Action::SlowDown(place) => next.slow_disks |= 1 << place,
            _ => return false,
        }
        next.spent.delays += 1;
        true
    }

    /// Removes the messages that the action consumes. Returns the affected node and its event.
    fn prepare(&mut self, next: &mut State, action: Action) -> (u8, Cause) {
        match action {
            Action::Deliver(number) => {
                next.remove(number);
                match *self.items.get(number) {
                    Item::Request { slot: ACKNOWLEDGEMENT, to, request, .. } => {
                        (to, Cause::Acknowledgement(request))
                    }
                    Item::Request { from, slot, to, request, is_late, is_held: _ } => {
                        let tag = self.node(next, to).free_tag(from);
                        let waiting = Item::Waiting { from, slot, to, tag, is_late };
                        next.add(self.items.intern(waiting));
                        (to, Cause::Request { from, request, is_late })
                    }
                    Item::Answer { to, slot, answer, .. } => {
                        self.abandon_pushes(next, to, slot);
                        if slot == LATE_PUSH && self.is_deposed_push(next, to, number) {
                            let has_more =
                                next.bag.iter().any(|it| self.is_deposed_push(next, to, *it));
                            self.cluster.reach.borrow_mut().has_late_pushes |= has_more;
                        }
                        (to, Cause::Answer { slot, answer })
                    }
                    Item::Waiting { .. } => unreachable!("a request that arrived arrives no more"),
                }
            }
            Action::Lose { asker, slot } => {
                next.spent.losses += 1;
                let slot = i32::from(slot);
                self.forget(next, asker, slot);
                (asker, Cause::Answer { slot, answer: self.lost })
            }
            Action::HoldBack(_) | Action::SlowDown(_) => unreachable!("nothing happens to a node"),
            Action::Durable(place) => (place, Cause::Durable),
            Action::Tick(place) => (place, Cause::Tick),
            Action::Timeout(place) => {
                next.spent.timeouts += 1;
                (place, Cause::Timeout)
            }
            Action::Propose(place) => {
                next.spent.proposals += 1;
                (place, Cause::Propose(next.spent.proposals))
            }
            Action::Add { leader, who } => {
                next.spent.adds += 1;
                (leader, Cause::Add(who))
            }
            Action::Remove { leader, who } => {
                next.spent.removes += 1;
                (leader, Cause::Remove(who))
            }
            Action::Crash { node, way } => {
                next.spent.crashes += 1;
                self.disconnect(next, node);
                (node, Cause::Crash(way))
            }
            Action::Inject(node) => {
                let injection = self.cluster.scenario.script[usize::from(next.spent.injected)].1;
                next.spent.injected += 1;
                self.injected = self.injected.max(next.spent.injected);
                if let Injection::Restart | Injection::Damage(_) = injection {
                    self.disconnect(next, node);
                }
                let read = self.read_offset(next, injection).expect("the event is enabled");
                (node, Cause::Inject(self.injections.intern((injection, read))))
            }
        }
    }

    /// Ends the RPCs of a node that crashes.
    fn disconnect(&mut self, next: &mut State, node: u8) {
        let slots: Vec<i32> = self.node(next, node).asked().collect();
        for slot in slots {
            self.forget(next, node, slot);
        }
        let items = &self.items;
        let is_lost = |number: &u32| match items.get(*number) {
            Item::Waiting { to, .. } => *to == node,
            Item::Request { .. } | Item::Answer { .. } => false,
        };
        next.bag.retain(|number| !is_lost(number));
    }

    /// Computes a node's transition, or returns it from the cache.
    fn react(&mut self, before: u32, cause: Cause) -> Result<usize, String> {
        if let Some(known) = self.by_cause.get(&(before, cause.word())) {
            return Ok(usize::try_from(*known).expect("a number of ours"));
        }
        let mut deeds = Vec::new();
        let node = self.work_out(before, cause, &mut deeds)?;
        let node = self.intern_node(node);
        let effects = self.effects(deeds);
        let number = self.reactions.len();
        self.reactions.push(Reaction { node, effects });
        let short = u32::try_from(number).expect("fewer than 2^32 reactions");
        self.by_cause.insert((before, cause.word()), short);
        Ok(number)
    }

    fn work_out(
        &mut self,
        before: u32,
        cause: Cause,
        deeds: &mut Vec<Deed>,
    ) -> Result<Node, String> {
        let World { cluster, batches, nodes, requests, answers, injections, .. } = self;
        let node = nodes.get(before);
        let happening = match cause {
            Cause::Request { from, request, is_late } => {
                Happening::Request { from, request: requests.get(request), is_late }
            }
            Cause::Answer { slot, answer } => {
                Happening::Answer { slot, answer: answers.get(answer) }
            }
            Cause::Acknowledgement(request) => Happening::Acknowledgement(requests.get(request)),
            Cause::Durable => Happening::Durable,
            Cause::Tick => Happening::Tick,
            Cause::Timeout => Happening::Timeout,
            Cause::Propose(number) => Happening::Propose(number),
            Cause::Add(who) => {
                let endpoints = cluster.configs[usize::from(who)].endpoints.clone();
                let (voter, ack_when_committed) = (key(who.into()), true);
                let request = AddVoterRequest { voter, endpoints, ack_when_committed };
                Happening::Change(Request::AddVoter(request))
            }
            Cause::Remove(who) => Happening::Change(Request::RemoveVoter(key(who.into()))),
            Cause::Inject(number) => {
                return node.inject(*injections.get(number), cluster, batches, deeds);
            }
            Cause::Crash(way) => {
                let disk = node.after_crash(batches).swap_remove(usize::from(way));
                return node.restart(disk, cluster, batches, deeds);
            }
        };
        node.react(&happening, cluster, batches, deeds)
    }

    /// Recomputes a transition for a trace.
    pub(crate) fn retell(
        &mut self,
        state: &State,
        action: Action,
    ) -> (u8, Vec<Deed>, Option<Node>) {
        let mut next = state.clone();
        let (place, cause) = self.prepare(&mut next, action);
        let mut deeds = Vec::new();
        let node = self.work_out(next.nodes[usize::from(place)], cause, &mut deeds).ok();
        (place, deeds, node)
    }

    fn effects(&mut self, deeds: Vec<Deed>) -> Vec<Effect> {
        let effects = deeds.into_iter().map(|deed| match deed {
            Deed::Forget { slot } => Effect::Forget { slot },
            Deed::Ask { slot, to, request } => {
                Effect::Ask { slot, to, request: self.requests.intern(request) }
            }
            Deed::Reply { to, tag, answer, is_push } => {
                Effect::Reply { to, tag, answer: self.answers.intern(answer), is_push }
            }
        });
        effects.collect()
    }

    fn take_effect(&mut self, state: &mut State, me: u8, effects: &[Effect]) {
        for effect in effects {
            match *effect {
                Effect::Forget { slot } => self.forget(state, me, slot),
                Effect::Ask { slot, to, request } => {
                    let item = Item::Request {
                        from: me,
                        slot,
                        to,
                        request,
                        is_late: false,
                        is_held: false,
                    };
                    state.add(self.items.intern(item));
                }
                Effect::Reply { to: asker, tag, answer, is_push } => {
                    let items = &self.items;
                    let call =
                        state.bag.iter().copied().find_map(|number| match *items.get(number) {
                            Item::Waiting { from, slot, to, tag: its, is_late }
                                if (from, to, its) == (asker, me, tag) =>
                            {
                                Some((number, slot, is_late))
                            }
                            _ => None,
                        });
                    let (number, slot, is_late) = call.expect("open requests are in the bag");
                    let slot = match (is_push, is_late) {
                        (true, false) => PUSH,
                        (true, true) => LATE_PUSH,
                        (false, _) => {
                            state.remove(number);
                            slot
                        }
                    };
                    if is_push || !is_late {
                        let item =
                            Item::Answer { from: me, to: asker, slot, answer, is_held: false };
                        state.add(self.items.intern(item));
                    }
                }
            }
        }
    }

    /// Makes the pushes from this destination late, because the request to it has ended.
    fn abandon_pushes(&mut self, state: &mut State, asker: u8, destination: i32) {
        if !self.cluster.scenario.has_streams {
            return;
        }
        for number in &mut state.bag {
            if let Item::Answer { from, to, slot: PUSH, answer, is_held } = *self.items.get(*number)
                && (to, from.into()) == (asker, destination)
            {
                *number =
                    self.items.intern(Item::Answer { from, to, slot: LATE_PUSH, answer, is_held });
            }
        }
        state.bag.sort_unstable();
    }

    /// Whether an item pushes records to this node, which has a leader of a later epoch.
    fn is_deposed_push(&self, state: &State, place: u8, item: u32) -> bool {
        let Item::Answer { to, slot: LATE_PUSH, answer, .. } = *self.items.get(item) else {
            return false;
        };
        let (Ok(Response::Fetch(push)), node) = (self.answers.get(answer), self.node(state, to))
        else {
            return false;
        };
        to == place
            && push.current.epoch < node.epoch
            && node.leader.is_some()
            && matches!(&push.outcome, FetchOutcome::Records(it) if !it.batches.is_empty())
    }

    /// Abandons an RPC. The request can still arrive, but its response is dropped.
    fn forget(&mut self, state: &mut State, asker: u8, slot: i32) {
        self.abandon_pushes(state, asker, slot);
        let place = state.bag.iter().position(|number| match *self.items.get(*number) {
            Item::Request { from, slot: its, is_late: false, .. }
            | Item::Waiting { from, slot: its, is_late: false, .. } => (from, its) == (asker, slot),
            Item::Answer { to, slot: its, .. } => (to, its) == (asker, slot),
            _ => false,
        });
        let Some(place) = place else {
            return;
        };
        match *self.items.get(state.bag.remove(place)) {
            Item::Request { from, to, request, is_held, .. } => {
                let items = &self.items;
                let is_older = |number: &u32| match *items.get(*number) {
                    Item::Request { from: f, to: t, is_late: true, .. } => (f, t) == (from, to),
                    _ => false,
                };
                let older = state.bag.iter().filter(|number| is_older(number)).count();
                let late = self.cluster.scenario.bound.late;
                if older >= late {
                    state.bag.retain(|number| !is_older(number));
                }
                if late > 0 {
                    let item = Item::Request { from, slot: 0, to, request, is_late: true, is_held };
                    state.add(self.items.intern(item));
                }
            }
            Item::Waiting { from, to, tag, .. } => {
                let item = Item::Waiting { from, slot: 0, to, tag, is_late: true };
                state.add(self.items.intern(item));
            }
            Item::Answer { .. } => {}
        }
    }

    fn intern_node(&mut self, node: Node) -> u32 {
        let view = View::of(&node);
        let number = self.nodes.intern(node);
        if self.nodes.len() > self.view_of.len() {
            self.view_of.push(self.views.intern(view));
        }
        number
    }

    fn view_of(&self, node: u32) -> u32 {
        self.view_of[usize::try_from(node).expect("a number of ours")]
    }

    /// Checks the cluster-wide invariants, caching the result by history and node views.
    fn check(&mut self, state: &mut State, changed: u8) -> Result<(), String> {
        let views = state.nodes.map(|node| self.view_of(node));
        let key = (state.history, changed, views);
        if let Some(history) = self.judged.get(&key) {
            state.history = *history;
            return Ok(());
        }
        let World { cluster, batches, nodes, histories, .. } = self;
        let node = nodes.get(state.nodes[usize::from(changed)]);
        let history = histories.get(state.history).after(node, batches)?;
        let all =
            state.nodes[..cluster.scenario.bound.nodes()].iter().map(|number| nodes.get(*number));
        history.check(all, node, &cluster.voters, batches)?;
        self.elections = self.elections.max(history.elections());
        self.committed = self.committed.max(history.committed().len());
        state.history = histories.intern(history);
        self.judged.insert(key, state.history);
        Ok(())
    }
}
