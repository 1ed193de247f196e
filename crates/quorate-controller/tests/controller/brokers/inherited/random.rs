//! Random histories of one partition: first under a model of Java, and then under the controller.
//! The checks rely on a model of the replicas that really have all committed messages.

use std::collections::{BTreeMap, BTreeSet};

use quorate_wire::Uuid;
use quorate_wire::message::UnregisterBrokerRequest;
use quorate_wire::metadata::PartitionRecord;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::java::Java;
use super::{ROUTES, Route};
use crate::admin::configs::edits;
use crate::brokers::cluster::*;
use crate::brokers::directories::assign_as;
use crate::fixtures::reassignment;

pub(super) const UNASSIGNED: Uuid = Uuid(1u128.to_be_bytes());
const MAX_EVENTS_UNDER_JAVA: usize = 120;
const EVENTS_AFTER_THE_SWITCH: usize = 25;

#[derive(Debug)]
pub(super) enum Event {
    Stop(i32),
    /// A broker registers after a crash, or cleanly but without the directory of its replica.
    Register {
        id: i32,
        is_clean: bool,
        directories: Vec<Uuid>,
    },
    Unfence(i32),
    Unregister(i32),
    /// A broker reports the directory of its replica.
    Report(i32, Uuid),
    Isr(Vec<i32>),
    Reassign(Vec<i32>),
    Cancel,
    MinIsr {
        size: usize,
        is_feature_off: bool,
    },
}

/// The reason why a member of the ELR lacks committed messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Flaw {
    NoReplica,
    LostCopy,
    /// The leader commits without it.
    Overtaken,
    /// The state does not show these three.
    AddedAgain,
    Emptied,
    OvertakenEarlier,
}

const FLAWS: usize = Flaw::OvertakenEarlier as usize + 1;

struct Run {
    cluster: Cluster,
    random: SplitMix64,
    /// The weight of a new minimum ISR size. All other events together have 39.
    config_weight: usize,
    min_isr: usize,
    /// The replicas that have all committed messages.
    complete: BTreeSet<i32>,
    /// The reason why each other broker does not.
    causes: BTreeMap<i32, Flaw>,
    /// The seed, and each event with its result.
    trace: String,
}

#[test]
fn no_history_under_java_lets_an_incomplete_copy_lead() {
    assert!(!run_seeds(8).is_empty(), "no flaw was inherited");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn no_history_under_java_lets_an_incomplete_copy_lead_in_full() {
    let inherited = run_seeds(120);
    println!("{inherited:?}");
    assert_eq!(inherited.len(), ROUTES.len() * FLAWS, "a flaw was never inherited");
}

/// Returns how often the controller has inherited each flaw.
fn run_seeds(count: u64) -> BTreeMap<(Route, Flaw), usize> {
    let mut inherited = BTreeMap::new();
    for seed in 0..count {
        for route in ROUTES {
            let mut run = Run::new(seed, route);
            run.under_java(route);
            for flaw in run.flaws() {
                *inherited.entry((route, flaw)).or_default() += 1;
            }
            run.switch();
            run.under_quorate();
        }
    }
    inherited
}

impl Run {
    fn new(seed: u64, route: Route) -> Run {
        let mut run = Run {
            cluster: Cluster::new(),
            random: SplitMix64::seed_from_u64(seed),
            config_weight: if seed.is_multiple_of(3) { 12 } else { 1 },
            min_isr: 0,
            complete: BTreeSet::new(),
            causes: BTreeMap::new(),
            trace: format!("seed {seed}, {route:?}"),
        };
        run.min_isr = 2 + run.below(2);
        let replicas = &ALL[..=run.below(3)];
        run.cluster.create(run.min_isr, vec![partition(replicas, replicas)]);
        run.complete.extend(replicas);
        run
    }

    /// Ends at a random point after Java has made a mistake.
    fn under_java(&mut self, route: Route) {
        let mut java = Java {
            min_isr: self.min_isr,
            foreign_cap: [None, None, Some(3), Some(1)][self.below(4)],
            template: self.cluster.latest().broker(1).unwrap().record().clone(),
        };
        self.cluster.depose();
        for _ in 0..MAX_EVENTS_UNDER_JAVA {
            let event = self.next_event();
            java.handle(&mut self.cluster, &event);
            self.follow(&event);
            self.accept_leader();
            self.commit_messages();

            let flaws = self.flaws();
            // A later snapshot would equal one in which the claims are true.
            let is_evident = flaws.iter().all(|&flaw| flaw < Flaw::AddedAgain);
            if route == Route::Snapshot && is_evident {
                self.cluster.restart_from_snapshot();
            }
            if !flaws.is_empty() && self.below(if is_evident { 12 } else { 3 }) == 0 {
                break;
            }
        }
    }

    fn switch(&mut self) {
        let mut entitled = elr(&self.cluster.partition(0)).to_vec();
        entitled.retain(|id| self.complete.contains(id));
        self.cluster.elect();
        self.trace += &format!("\nswitch: {}", self.cluster.show(0));
        let state = self.cluster.partition(0);
        if !self.can_commit(&state) {
            let kept = [&state.isr, elr(&state)].concat();
            assert!(without(&entitled, &kept).is_empty(), "a true claim is gone: {}", self.trace);
        }
        self.check();
    }

    fn under_quorate(&mut self) {
        for _ in 0..EVENTS_AFTER_THE_SWITCH {
            if self.below(10) == 0 {
                self.cluster.failover();
            }
            let event = self.next_event();
            send(&mut self.cluster, &event);
            self.follow(&event);
            self.check();
        }
    }

    fn check(&mut self) {
        let state = self.cluster.partition(0);
        if state.leader_recovery_state == 1 {
            let is_new = self.causes.get(&state.leader) == Some(&Flaw::AddedAgain);
            assert!(!is_new, "a replica leads that was never in sync: {}", self.trace);
            self.accept_leader();
            self.cluster.alter(0, &[state.leader]);
        }
        self.commit_messages();
        let state = self.cluster.partition(0);
        for id in state.isr.iter().chain(elr(&state)) {
            assert!(self.complete.contains(id), "broker {id} lacks messages: {}", self.trace);
        }
        let could_lead = elr(&state).iter().any(|&id| can_lead(&self.cluster, &state, id));
        assert!(state.leader >= 0 || !could_lead, "no leader is elected: {}", self.trace);
    }

    /// Updates the copies after an event that the controller has handled.
    fn follow(&mut self, event: &Event) {
        let state = self.cluster.partition(0);
        self.trace += &format!("\n{event:?}: {:?} {}", state.replicas, self.cluster.show(0));
        match event {
            &(Event::Register { id, .. } | Event::Unregister(id)) => self.lose(id, Flaw::Emptied),
            Event::Isr(isr) => {
                self.complete.extend(isr);
                self.causes.retain(|id, _| !isr.contains(id));
            }
            &Event::MinIsr { size, .. } => self.min_isr = size,
            _ => {}
        }
        for id in without(&ALL, &state.replicas) {
            self.complete.remove(&id);
            self.causes.insert(id, Flaw::AddedAgain);
        }
    }

    fn lose(&mut self, id: i32, cause: Flaw) {
        if self.complete.remove(&id) {
            self.causes.insert(id, cause);
        }
    }

    /// The log of a leader that lacked messages is the new truth. The complete copies have all of it.
    fn accept_leader(&mut self) {
        let leader = self.cluster.partition(0).leader;
        if leader >= 0 {
            self.complete.insert(leader);
            self.causes.remove(&leader);
        }
    }

    /// Producers write all the time.
    fn commit_messages(&mut self) {
        let state = self.cluster.partition(0);
        if self.can_commit(&state) {
            for id in without(&ALL, &state.isr) {
                self.lose(id, Flaw::OvertakenEarlier);
            }
        }
    }

    fn can_commit(&self, state: &PartitionRecord) -> bool {
        state.leader >= 0 && state.isr.len() >= self.min_isr.min(state.replicas.len())
    }

    fn flaws(&self) -> Vec<Flaw> {
        let state = self.cluster.partition(0);
        let incomplete = elr(&state).iter().filter(|id| !self.complete.contains(id));
        let flaw = |id: &i32| {
            if !state.replicas.contains(id) {
                Flaw::NoReplica
            } else if !is_reachable(&self.cluster, &state, *id) {
                Flaw::LostCopy
            } else if self.can_commit(&state) {
                Flaw::Overtaken
            } else {
                self.causes[id]
            }
        };
        incomplete.map(flaw).collect()
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.random.next_u32()).unwrap() % limit
    }

    fn next_event(&mut self) -> Event {
        loop {
            if let Some(event) = self.try_event() {
                return event;
            }
        }
    }

    /// Draws an event, and returns it if it can happen now.
    fn try_event(&mut self) -> Option<Event> {
        let kind = self.below(39 + self.config_weight);
        let id = ALL[self.below(ALL.len())];
        let choice = self.below(1 << ALL.len());
        let cluster = &self.cluster;
        let state = cluster.partition(0);
        let both = vec![directory(id, 0), directory(id, 1)];
        let Some(broker) = cluster.latest().broker(id) else {
            return (kind < 8).then_some(Event::Register {
                id,
                is_clean: false,
                directories: both,
            });
        };
        let is_stopped = broker.is_fenced();
        let mut directories = broker.directories().to_vec();
        let own = directory_of(&state, id);
        match kind {
            0..4 if !is_stopped => Some(Event::Stop(id)),
            4..10 if is_stopped => Some(Event::Unfence(id)),
            10..12 if is_stopped => {
                Some(Event::Register { id, is_clean: false, directories: both })
            }
            12..15 if is_stopped && directories.len() == 2 => {
                directories.remove(usize::from(own == Some(directories[1])));
                Some(Event::Register { id, is_clean: true, directories })
            }
            15 if is_stopped => Some(Event::Unregister(id)),
            16..20 if !directories.contains(&own?) => Some(Event::Report(id, directories[0])),
            20..28 if state.leader >= 0 && !state.isr.contains(&id) => {
                can_lead(cluster, &state, id).then(|| Event::Isr([&state.isr[..], &[id]].concat()))
            }
            28..32 if state.isr.contains(&id) && id != state.leader => {
                Some(Event::Isr(without(&state.isr, &[id])))
            }
            32..36 => {
                let mut target = ALL.to_vec();
                target.retain(|&id| choice & (1 << (id - 1)) != 0);
                target.retain(|&id| cluster.latest().broker(id).is_some());
                (!target.is_empty()).then_some(Event::Reassign(target))
            }
            36..39 if !state.adding_replicas.is_empty() => {
                (!without(&state.isr, &state.adding_replicas).is_empty()).then_some(Event::Cancel)
            }
            39.. => {
                let is_feature_off = state.leader >= 0 && choice >= 2;
                let size = 1 + choice % 3;
                (size != self.min_isr).then_some(Event::MinIsr { size, is_feature_off })
            }
            _ => None,
        }
    }
}

/// Sends the requests of an event to the active controller.
fn send(cluster: &mut Cluster, event: &Event) {
    match event {
        &Event::Stop(id) => {
            cluster.fence(id);
            assert!(cluster.beat(id, |request| request.want_shut_down = true).should_shut_down);
        }
        Event::Register { id, is_clean, directories } => {
            register(cluster, *id, *is_clean, directories.clone());
            // This ends the session, so that the broker can register again.
            cluster.beat(*id, |request| request.want_shut_down = true);
        }
        &Event::Unfence(id) => {
            let directories = cluster.latest().broker(id).unwrap().directories().to_vec();
            register(cluster, id, true, directories);
            assert!(!cluster.beat(id, |_| {}).is_fenced);
        }
        &Event::Unregister(broker_id) => {
            let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
            assert_eq!(cluster.call(&request).error_code, 0);
        }
        &Event::Report(id, directory) => {
            assert_eq!(assign_as(cluster, id, &[(TOPIC, 0, directory)]), [0, 0]);
        }
        Event::Isr(isr) => _ = cluster.alter(0, isr),
        Event::Reassign(target) => _ = cluster.call(&reassignment("t", &[(0, Some(target))])),
        Event::Cancel => _ = cluster.call(&reassignment("t", &[(0, None)])),
        Event::MinIsr { size, .. } => {
            let request = edits(2, "t", &[&format!("min.insync.replicas={size}")]);
            assert_eq!(cluster.call(&request).responses[0].error_code, 0);
        }
    }
}

fn register(cluster: &mut Cluster, id: i32, is_clean: bool, directories: Vec<Uuid>) {
    let mut request = cluster.registration(id);
    request.previous_broker_epoch = if is_clean { cluster.epoch(id) } else { -1 };
    request.log_dirs = directories;
    assert_eq!(cluster.call(&request).error_code, 0);
}

pub(super) fn elr(state: &PartitionRecord) -> &[i32] {
    state.eligible_leader_replicas.as_deref().unwrap_or_default()
}

pub(super) fn without(ids: &[i32], excluded: &[i32]) -> Vec<i32> {
    ids.iter().copied().filter(|id| !excluded.contains(id)).collect()
}

fn directory_of(state: &PartitionRecord, id: i32) -> Option<Uuid> {
    let position = state.replicas.iter().position(|&replica| replica == id)?;
    Some(state.directories[position])
}

fn is_reachable(cluster: &Cluster, state: &PartitionRecord, id: i32) -> bool {
    let copy = cluster.latest().broker(id).zip(directory_of(state, id));
    copy.is_some_and(|(broker, own)| own == UNASSIGNED || broker.directories().contains(&own))
}

pub(super) fn can_lead(cluster: &Cluster, state: &PartitionRecord, id: i32) -> bool {
    is_reachable(cluster, state, id) && !cluster.is_fenced(id)
}
