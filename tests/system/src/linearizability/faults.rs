//! The faults. Each round injects every kind once, in a random order, and the cluster must recover
//! from one before the next. After the first round, some partitions overlap with a second fault.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use quorate_core::reasons::LEADER_HOST_SILENT;
use quorate_testkit::wait_for;

use super::cluster::{self, Cluster};
use super::stalls::{self, HANG, MAX_SHUTDOWN, MAX_WRITE_PAUSE, Stall};
use super::{CHECK, Counts, Plan, Random};
use crate::case::name_of;
use crate::faults::{self, Active, Fault};
use crate::kv::Status;
use crate::network::{self, Cut, NODES};

#[derive(Clone, Copy, PartialEq, ValueEnum)]
pub(super) enum Kind {
    /// The leader exchanges no packets with the other nodes.
    Isolation,
    /// The same, and the leader's process dies unnoticed.
    LostHost,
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
/// Counts the nodes that have campaigned because the leader's host was silent.
const HINTED: &str = "node with a hint of a lost host";
const UPGRADED: &str = "upgrade of the last node";
/// The longest times during a stall.
pub(super) const WRITE_PAUSE_MS: &str = "longest write pause in ms";
pub(super) const SHUTDOWN_MS: &str = "longest shutdown in ms";

impl Kind {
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
        let upgraded = self.upgrade_from.as_ref().map(|_| UPGRADED);
        let events = deposed.into_iter().chain(abandoned).chain(upgraded).map(str::to_owned);
        // Earlier releases do not probe, and on a busy machine the fetch timeout can come first.
        let must_hint = kinds.contains(&LostHost) && !self.quick && self.upgrade_from.is_none();
        let events = events.chain(must_hint.then(|| HINTED.to_owned()));
        kinds.iter().map(name_of).chain(events).collect()
    }
}

pub(super) struct Injector<'a> {
    faults: faults::Injector<'a, Cluster>,
    plan: &'a Plan,
    /// The faults that took effect.
    counts: &'a mut Counts,
    may_overlap: bool,
}

impl<'a> Injector<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        plan: &'a Plan,
        random: Random,
        counts: &'a mut Counts,
    ) -> Self {
        let faults = faults::Injector::new(CHECK, cluster, random);
        Injector { faults, plan, counts, may_overlap: false }
    }

    /// Injects faults, and leaves the cluster healthy.
    pub(super) fn run(mut self, stop: &AtomicBool) -> Result<()> {
        let duration = Duration::from_secs(self.plan.duration);
        let mut view = self.faults.cluster.wait_until_healthy()?;
        let mut upgrades = [false, true].into_iter().cycle();
        loop {
            for kind in self.faults.random.shuffled(self.plan.kinds()) {
                if upgrades.next() == Some(true) && self.upgrade_one()? {
                    view = self.faults.cluster.wait_until_healthy().context("an upgrade")?;
                }
                // A transfer or a voter change may be rejected while a node catches up.
                for _attempt in 0..3 {
                    let is_over = self.may_overlap && self.faults.elapsed() >= duration;
                    if is_over || stop.load(Ordering::Relaxed) {
                        return self.count_hinted();
                    }
                    let took_effect = self.inject(kind, &view).with_context(|| name_of(&kind))?;
                    self.faults.cluster.wait_until_healthy().with_context(|| name_of(&kind))?;
                    self.faults.sleep(400..1200)?;
                    view = self.faults.cluster.wait_until_healthy()?;
                    if took_effect {
                        break;
                    }
                }
            }
            self.may_overlap = true;
        }
    }

    fn count_hinted(&mut self) -> Result<()> {
        for node in NODES {
            if self.faults.cluster.has_logged(node, LEADER_HOST_SILENT)? {
                self.counts.add(HINTED);
            }
        }
        Ok(())
    }

    /// Restarts a node with the new binary. Returns false if all have it.
    fn upgrade_one(&mut self) -> Result<bool> {
        let old = self.faults.cluster.old.keys().copied();
        let Some(node) = self.faults.random.shuffled(old).pop() else { return Ok(false) };
        self.faults.cluster.old.remove(&node);
        self.say(Kill, &format!("node {node}, to upgrade it"));
        self.faults.inject(Fault::Kill, &[node], 0..500)?;
        if self.faults.cluster.old.is_empty() {
            self.counts.add(UPGRADED);
        }
        Ok(true)
    }

    /// Injects and undoes one fault. Returns whether it took effect.
    fn inject(&mut self, kind: Kind, view: &Status) -> Result<bool> {
        let leader = view.leader.context("no leader")?;
        let is_random = self.may_overlap && self.faults.random.one_in(3);
        let victim = if is_random { self.faults.random.pick(&NODES) } else { leader };
        let took_effect = match kind {
            Isolation | Refusal => {
                let how = if kind == Refusal { Cut::Refused } else { Cut::Packets };
                let cut = self.faults.begin(Fault::Partition(how), &[leader])?;
                self.watch_partition(kind, cut, view)?
            }
            LostHost => {
                let cut = self.faults.begin(Fault::Partition(Cut::Packets), &[leader])?;
                self.say(kind, &format!("node {leader}"));
                let kill = self.faults.begin(Fault::Kill, &[leader])?;
                self.faults.sleep(500..1500)?;
                let has_dropped = self.faults.end(cut)?;
                self.faults.end(kill)?;
                has_dropped
            }
            Split => {
                let nodes = self.faults.random.shuffled(NODES);
                let (left, right) = (&nodes[..2], &nodes[2 + self.faults.random.below(2)..]);
                self.watch_partition(kind, faults::partition(left, right, Cut::Packets)?, view)?
            }
            OneWayPackets | OneWayConnections => {
                let how = if kind == OneWayPackets { Cut::Packets } else { Cut::Connections };
                let cut = self.faults.begin(Fault::OneWayPartition(how), &[victim])?;
                self.watch_partition(kind, cut, view)?
            }
            Pause => {
                self.say(kind, &format!("node {victim}"));
                self.faults.inject(Fault::Pause, &[victim], 2500..4500).map(|()| true)?
            }
            Kill => {
                let all = self.may_overlap && self.faults.random.one_in(4);
                let victims = if all { NODES.to_vec() } else { vec![victim] };
                self.say(kind, &format!("nodes {victims:?}"));
                self.faults.inject(Fault::Kill, &victims, 0..2000).map(|()| true)?
            }
            Transfer => {
                let followers = view.voters.iter().copied().filter(|node| *node != leader);
                let target = self.faults.random.shuffled(followers).pop();
                let via = self.faults.random.pick(&NODES);
                target.is_some_and(|node| self.request(kind, via, &format!("TRANSFER {node}")))
            }
            AddVoter | RemoveVoter => self.change_voters(kind, leader, view.voters.clone()),
            Wipe => self.wipe(victim, view.voters.contains(&victim)).map(|()| true)?,
            _ => self.stall(kind, victim, view).map(|()| true)?,
        };
        if took_effect {
            self.counts.add(&name_of(&kind));
        }
        Ok(took_effect)
    }

    /// Looks for a deposed leader during a partition, and then heals it.
    fn watch_partition(&mut self, kind: Kind, cut: Active<Cluster>, view: &Status) -> Result<bool> {
        self.say(kind, &format!("leader {}, {}", view.leader.unwrap_or(0), cut.detail));
        let end = Instant::now() + self.faults.random.millis(2500..5000);
        if self.may_overlap && self.faults.random.one_in(3) {
            self.faults.sleep(0..2500)?;
            let second = self.faults.random.pick(&[Pause, Kill, Transfer, AddVoter, RemoveVoter]);
            self.inject(second, view)?;
        }
        let mut deposed = false;
        while Instant::now() < end {
            deposed = deposed || has_deposed_leader();
            thread::sleep(Duration::from_millis(200));
        }
        if deposed {
            self.counts.add(DEPOSED);
        }
        self.faults.end(cut)
    }

    /// Follows the guide's steps for a lost disk.
    fn wipe(&mut self, victim: u8, is_voter: bool) -> Result<()> {
        self.say(Wipe, &format!("node {victim}"));
        let wipe = self.faults.begin(Fault::WipedDisk, &[victim])?;
        self.faults.cluster.format(victim, self.faults.random.one_in(2))?;
        let via = self.faults.random.shuffled(NODES.into_iter().filter(|node| *node != victim))[0];
        let is_listed = |view: &Status| view.voters.contains(&victim);
        if is_voter {
            self.insist(Wipe, via, &format!("REMOVEVOTER {victim}"), |view| !is_listed(view))?;
        }
        self.faults.end(wipe)?;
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
        if stall.method == "commit" && !self.faults.cluster.is_on_disk(victim) {
            let kill = self.faults.begin(Fault::Kill, &[victim])?;
            self.faults.cluster.reset_state(victim, true)?;
            self.faults.end(kill)?;
            self.faults.cluster.wait_until_healthy()?;
            if view.leader == Some(victim) {
                let leads = |view: &Status| view.leader == Some(victim);
                self.insist(kind, victim, &format!("TRANSFER {victim}"), leads)?;
            }
        }
        self.say(kind, &format!("node {victim}, leader {}", view.leader.unwrap_or(0)));
        stall.begin(self.faults.cluster, victim)?;
        let lasts = if self.plan.quick { Duration::from_secs(1) } else { STALL };
        let pause = stalls::keep_writing(self.faults.cluster, victim, lasts)?;
        self.measure(kind, WRITE_PAUSE_MS, pause, MAX_WRITE_PAUSE)?;
        let shuts_down =
            if self.may_overlap { self.faults.random.one_in(2) } else { kind.blocks() };
        if self.plan.quick || !shuts_down {
            return self.faults.cluster.end_fault(victim);
        }
        let began = Instant::now();
        let stop = self.faults.begin(Fault::Stop, &[victim])?;
        self.measure(kind, SHUTDOWN_MS, began.elapsed(), MAX_SHUTDOWN)?;
        if self.faults.cluster.was_blocked {
            self.counts.add(ABANDONED);
        }
        self.faults.cluster.end_fault(victim)?;
        self.faults.end(stop).map(drop)
    }

    fn measure(&mut self, kind: Kind, name: &str, took: Duration, limit: Duration) -> Result<()> {
        let ms = u64::try_from(took.as_millis())?;
        self.say(kind, &format!("{name}: {ms}"));
        let longest = self.counts.0.entry(name.to_owned()).or_default();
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
        let observer = self.faults.random.shuffled(observers).pop();
        let via = self.faults.random.pick(&NODES);
        let add = |injector: &Self, node| {
            injector.request(kind, via, &format!("ADDVOTER {node} {}", network::raft_address(node)))
        };
        let remove =
            |injector: &Self, node| injector.request(kind, via, &format!("REMOVEVOTER {node}"));
        match (kind, observer) {
            (AddVoter, Some(node)) => add(self, node),
            (AddVoter, None) => {
                voters.retain(|node| *node != leader);
                let node = self.faults.random.pick(&voters);
                remove(self, node) && add(self, node)
            }
            _ => {
                let node = if self.faults.random.one_in(2) {
                    leader
                } else {
                    self.faults.random.pick(&voters)
                };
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

    fn say(&self, kind: Kind, detail: &str) {
        self.faults.say(&format!("{}: {detail}", name_of(&kind)));
    }
}

/// Whether a node claims to lead after another has claimed a later epoch. The second pass over the
/// nodes makes the result independent of their order.
fn has_deposed_leader() -> bool {
    let claim = |node| cluster::status(node).filter(|view| view.leader == Some(node));
    let epochs: Vec<u32> = NODES.repeat(2).into_iter().filter_map(claim).map(|v| v.epoch).collect();
    !epochs.is_sorted()
}
