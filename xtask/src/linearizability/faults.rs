//! The faults. Each round injects every kind once, in a random order, and the cluster must recover
//! from one before the next. After the first round, some partitions overlap with a second fault.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use quorate_testkit::{Signal, wait_for};

use super::cluster::{self, Cluster};
use super::stalls::{self, HANG, MAX_SHUTDOWN, MAX_WRITE_PAUSE, Stall};
use super::{CHECK, Counts, Plan, Random};
use crate::kv::Status;
use crate::network::{self, Cut, NODES};

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Kind {
    /// The leader exchanges no packets with the other nodes.
    Isolation,
    /// The leader and the others refuse each other's connections. They replace it within
    /// milliseconds, long before it resigns.
    Refusal,
    /// Two random sides, sometimes with a node that reaches both.
    Split,
    OneWayPackets,
    OneWayConnections,
    Pause,
    Kill,
    Transfer,
    AddVoter,
    RemoveVoter,
    /// A node loses its disk. A voter is removed, joins as an observer and is added again.
    Wipe,
    BlockedApply,
    BlockedCommit,
    BlockedSnapshot,
    BlockedIterator,
    SlowApply,
    SlowCommit,
    SlowSnapshot,
}

use Kind::*;

/// The time for which a stall lasts. A leader hands over sooner.
const STALL: Duration = Duration::from_secs(8);

/// Counts the partitions in which a node claimed to lead after another had won a later epoch.
pub(super) const DEPOSED: &str = "deposed leader";
/// Counts the shutdowns that left a blocked call behind.
const ABANDONED: &str = "shutdown without a blocked thread";
/// The longest times during a stall.
pub(super) const WRITE_PAUSE_MS: &str = "longest write pause in ms";
pub(super) const SHUTDOWN_MS: &str = "longest shutdown in ms";

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Isolation => "isolation",
            Refusal => "refusal",
            Split => "split",
            OneWayPackets => "one-way packet loss",
            OneWayConnections => "one-way connection loss",
            Pause => "pause",
            Kill => "kill",
            Transfer => "transfer",
            AddVoter => "voter added",
            RemoveVoter => "voter removed",
            Wipe => "wiped disk",
            BlockedApply => "blocked apply",
            BlockedCommit => "blocked commit",
            BlockedSnapshot => "blocked snapshot",
            BlockedIterator => "blocked snapshot iterator",
            SlowApply => "slow apply",
            SlowCommit => "slow commit",
            SlowSnapshot => "slow snapshot",
        }
    }

    fn stall(self) -> Option<Stall> {
        let (method, delay_ms) = match self {
            BlockedApply => ("apply", None),
            BlockedCommit => ("commit", None),
            BlockedSnapshot => ("snapshot", None),
            BlockedIterator => ("iterator", None),
            SlowApply => ("apply", Some(300)),
            SlowCommit => ("commit", Some(1500)),
            SlowSnapshot => ("snapshot", Some(5000)),
            _ => return None,
        };
        Some(Stall { method, delay_ms })
    }

    fn blocks(self) -> bool {
        self.stall().is_some_and(|stall| stall.delay_ms.is_none())
    }
}

impl Plan {
    pub(super) fn kinds(&self) -> Vec<Kind> {
        let is_wanted = |kind: &Kind| match self.only.is_empty() {
            true => !self.quick || kind.stall().is_none() || *kind == BlockedApply,
            false => self.only.contains(kind),
        };
        Kind::value_variants().iter().copied().filter(is_wanted).collect()
    }

    /// Returns the counts that must not be zero.
    pub(super) fn required(&self) -> Vec<String> {
        let kinds = self.kinds();
        let deposed = kinds.contains(&Refusal).then_some(DEPOSED);
        let abandoned =
            (!self.quick && kinds.iter().any(|kind| kind.blocks())).then_some(ABANDONED);
        let names = kinds.into_iter().map(Kind::name).chain(deposed).chain(abandoned);
        names.map(str::to_owned).collect()
    }
}

pub(super) struct Injector<'a> {
    cluster: &'a mut Cluster,
    plan: &'a Plan,
    random: Random,
    /// The faults that took effect.
    counts: &'a mut Counts,
    start: Instant,
    may_overlap: bool,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        plan: &'a Plan,
        random: Random,
        counts: &'a mut Counts,
    ) -> Self {
        Injector { cluster, plan, random, counts, start: Instant::now(), may_overlap: false }
    }

    /// Injects faults, and leaves the cluster healthy.
    pub(super) fn run(mut self, stop: &AtomicBool) -> Result<()> {
        let duration = Duration::from_secs(self.plan.duration);
        let mut view = self.cluster.wait_until_healthy()?;
        loop {
            for kind in self.random.shuffled(self.plan.kinds()) {
                // A transfer or a voter change may be rejected while a node catches up.
                for _attempt in 0..3 {
                    let is_over = self.may_overlap && self.start.elapsed() >= duration;
                    if is_over || stop.load(Ordering::Relaxed) {
                        return Ok(());
                    }
                    let took_effect = self.inject(kind, &view).with_context(|| kind.name())?;
                    self.cluster.wait_until_healthy().with_context(|| kind.name())?;
                    thread::sleep(self.millis(400, 1200));
                    view = self.cluster.wait_until_healthy()?;
                    if took_effect {
                        break;
                    }
                }
            }
            self.may_overlap = true;
        }
    }

    /// Injects and undoes one fault. Returns whether it took effect.
    fn inject(&mut self, kind: Kind, view: &Status) -> Result<bool> {
        let leader = view.leader.context("no leader")?;
        let is_random = self.may_overlap && self.random.one_in(3);
        let victim = if is_random { self.random.pick(&NODES) } else { leader };
        let others = |node| NODES.into_iter().filter(move |other| *other != node);
        let both_ways = |node| others(node).flat_map(|to| [(node, to), (to, node)]).collect();
        let took_effect = match kind {
            Isolation => self.partition(kind, both_ways(leader), Cut::Packets, view)?,
            Refusal => self.partition(kind, both_ways(leader), Cut::Refused, view)?,
            Split => {
                let nodes = self.random.shuffled(NODES);
                let (left, right) = (&nodes[..2], &nodes[2 + self.random.below(2)..]);
                let links =
                    left.iter().flat_map(|a| right.iter().flat_map(|b| [(*a, *b), (*b, *a)]));
                self.partition(kind, links.collect(), Cut::Packets, view)?
            }
            OneWayPackets | OneWayConnections => {
                let inbound = self.random.one_in(2);
                let link = |other| if inbound { (other, victim) } else { (victim, other) };
                let how =
                    if matches!(kind, OneWayPackets) { Cut::Packets } else { Cut::Connections };
                self.partition(kind, others(victim).map(link).collect(), how, view)?
            }
            Pause => {
                self.say(kind, &format!("node {victim}"));
                self.cluster.signal(victim, Signal::STOP)?;
                thread::sleep(self.millis(2500, 4500));
                self.cluster.signal(victim, Signal::CONT)?;
                true
            }
            Kill => {
                let all = self.may_overlap && self.random.one_in(4);
                let victims = if all { NODES.to_vec() } else { vec![victim] };
                self.say(kind, &format!("nodes {victims:?}"));
                victims.iter().try_for_each(|node| self.cluster.kill(*node))?;
                thread::sleep(self.millis(0, 2000));
                victims.iter().try_for_each(|node| self.cluster.restart(*node))?;
                true
            }
            Transfer => {
                let followers = others(leader).filter(|node| view.voters.contains(node));
                let target = self.random.shuffled(followers).pop();
                let via = self.random.pick(&NODES);
                target.is_some_and(|node| self.request(kind, via, &format!("TRANSFER {node}")))
            }
            AddVoter | RemoveVoter => self.change_voters(kind, leader, view.voters.clone()),
            Wipe => self.wipe(victim, view.voters.contains(&victim)).map(|()| true)?,
            _ => self.stall(kind, victim, view).map(|()| true)?,
        };
        if took_effect {
            self.count(kind.name());
        }
        Ok(took_effect)
    }

    fn partition(
        &mut self,
        kind: Kind,
        links: Vec<(u8, u8)>,
        how: Cut,
        view: &Status,
    ) -> Result<bool> {
        self.say(kind, &format!("leader {}, links {links:?}", view.leader.unwrap_or(0)));
        let end = Instant::now() + self.millis(2500, 5000);
        network::cut(&links, how)?;
        if self.may_overlap && self.random.one_in(3) {
            thread::sleep(self.millis(0, 2500));
            let second = self.random.pick(&[Pause, Kill, Transfer, AddVoter, RemoveVoter]);
            self.inject(second, view)?;
        }
        let mut deposed = false;
        while Instant::now() < end {
            deposed = deposed || has_deposed_leader();
            thread::sleep(Duration::from_millis(200));
        }
        if deposed {
            self.count(DEPOSED);
        }
        Ok(network::heal()? > 0)
    }

    /// Follows the guide's steps for a lost disk.
    fn wipe(&mut self, victim: u8, is_voter: bool) -> Result<()> {
        self.say(Wipe, &format!("node {victim}"));
        self.cluster.kill(victim)?;
        self.cluster.wipe(victim, self.random.one_in(2))?;
        let via = self.random.shuffled(NODES.into_iter().filter(|node| *node != victim))[0];
        let is_listed = |view: &Status| view.voters.contains(&victim);
        if is_voter {
            self.insist(Wipe, via, &format!("REMOVEVOTER {victim}"), |view| !is_listed(view))?;
        }
        self.cluster.restart(victim)?;
        if is_voter {
            let add = format!("ADDVOTER {victim} {}", network::raft_address(victim));
            self.insist(Wipe, via, &add, is_listed)?;
        }
        Ok(())
    }

    /// Stalls a node's application while the others must keep writing. The stall then ends, or the
    /// node is shut down in the middle of it.
    fn stall(&mut self, kind: Kind, victim: u8, view: &Status) -> Result<()> {
        let stall = kind.stall().context("not a stall")?;
        if stall.method == "commit" && !self.cluster.is_on_disk(victim) {
            self.cluster.kill(victim)?;
            self.cluster.reset_state(victim, true)?;
            self.cluster.restart(victim)?;
            self.cluster.wait_until_healthy()?;
            if view.leader == Some(victim) {
                let leads = |view: &Status| view.leader == Some(victim);
                self.insist(kind, victim, &format!("TRANSFER {victim}"), leads)?;
            }
        }
        self.say(kind, &format!("node {victim}, leader {}", view.leader.unwrap_or(0)));
        stall.begin(self.cluster, victim)?;
        let lasts = if self.plan.quick { Duration::from_secs(1) } else { STALL };
        let pause = stalls::keep_writing(self.cluster, victim, lasts)?;
        self.measure(kind, WRITE_PAUSE_MS, pause, MAX_WRITE_PAUSE)?;
        let shuts_down = if self.may_overlap { self.random.one_in(2) } else { kind.blocks() };
        if self.plan.quick || !shuts_down {
            return self.cluster.end_fault(victim);
        }
        let (took, was_blocked) = self.cluster.shut_down(victim)?;
        self.measure(kind, SHUTDOWN_MS, took, MAX_SHUTDOWN)?;
        if was_blocked {
            self.count(ABANDONED);
        }
        self.cluster.end_fault(victim)?;
        self.cluster.restart(victim)
    }

    fn measure(&mut self, kind: Kind, name: &str, took: Duration, limit: Duration) -> Result<()> {
        let ms = u64::try_from(took.as_millis())?;
        self.say(kind, &format!("{name}: {ms}"));
        let longest = self.counts.entry(name.to_owned()).or_default();
        *longest = ms.max(*longest);
        ensure!(self.plan.quick || took <= limit, "{name}: {ms}, but the limit is {limit:?}");
        Ok(())
    }

    /// Repeats a request until the node's view shows its effect.
    fn insist(
        &self,
        kind: Kind,
        node: u8,
        command: &str,
        is_done: impl Fn(&Status) -> bool,
    ) -> Result<()> {
        wait_for(command, HANG, || {
            if cluster::status(node).is_some_and(|view| is_done(&view)) {
                return Ok(Some(()));
            }
            self.request(kind, node, command);
            thread::sleep(Duration::from_millis(300));
            Ok(None)
        })
    }

    /// Keeps between three and five voters, by making the opposite change first if necessary.
    fn change_voters(&mut self, kind: Kind, leader: u8, mut voters: Vec<u8>) -> bool {
        let observers = NODES.into_iter().filter(|node| !voters.contains(node));
        let observer = self.random.shuffled(observers).pop();
        let via = self.random.pick(&NODES);
        let add = |injector: &Self, node| {
            injector.request(kind, via, &format!("ADDVOTER {node} {}", network::raft_address(node)))
        };
        let remove =
            |injector: &Self, node| injector.request(kind, via, &format!("REMOVEVOTER {node}"));
        match (kind, observer) {
            (AddVoter, Some(node)) => add(self, node),
            (AddVoter, None) => {
                voters.retain(|node| *node != leader);
                let node = self.random.pick(&voters);
                remove(self, node) && add(self, node)
            }
            _ => {
                let node = if self.random.one_in(2) { leader } else { self.random.pick(&voters) };
                let has_spare = voters.len() > 3 || observer.is_some_and(|node| add(self, node));
                has_spare && remove(self, node)
            }
        }
    }

    fn request(&self, kind: Kind, node: u8, command: &str) -> bool {
        let connected = cluster::connect(node, Duration::from_secs(6));
        let result = connected.and_then(|mut client| client.ok(command));
        match &result {
            Ok(()) => self.say(kind, &format!("node {node}: {command}")),
            Err(error) => self.say(kind, &format!("node {node}: failed: {error:#}")),
        }
        result.is_ok()
    }

    fn millis(&mut self, least: usize, most: usize) -> Duration {
        Duration::from_millis((least + self.random.below(most - least)) as u64)
    }

    fn count(&mut self, name: &str) {
        *self.counts.entry(name.to_owned()).or_default() += 1;
    }

    fn say(&self, kind: Kind, detail: &str) {
        println!(
            "{CHECK}: {:6.1} s: {}: {detail}",
            self.start.elapsed().as_secs_f64(),
            kind.name()
        );
    }
}

/// Whether a node claims to lead after another has claimed a later epoch. The second pass over the
/// nodes makes the result independent of their order.
fn has_deposed_leader() -> bool {
    let claim = |node| cluster::status(node).filter(|view| view.leader == Some(node));
    let epochs: Vec<u32> = NODES.repeat(2).into_iter().filter_map(claim).map(|v| v.epoch).collect();
    !epochs.is_sorted()
}
