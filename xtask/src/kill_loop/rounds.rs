//! The rounds: load, kills, restarts, and the wait until records are acknowledged again.

pub(super) mod corrupt;
mod scripts;

use std::collections::HashMap;
use std::fmt;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use quorate_admin::{Endpoint, block_on, create_snapshot};
use quorate_testkit::logs::Log;
use quorate_testkit::{
    NO_IDLE_WRITES, NodeSpec, Process, ProcessCluster, Release, Signal, wait_for,
};
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use super::Options;
use super::disk::Disk;
use super::elections::Elections;
use super::failure::{Checked, found};
use super::history::{History, Incarnation};
use super::lines::Outcome;
use super::output::{self, Event, Printed};
use super::verdict;
use crate::binary::POWER_CUT_SEED;

/// The number of voters, except with `--sole-voter`.
pub(super) const NODES: usize = 3;
/// The node id for each index.
const IDS: [i32; NODES] = [1, 2, 3];

/// What the leader appends. The rate leaves room, so that a round's time is the quorum's own.
const WORKLOAD: &str = "inflight=64,size=64,rate=2000";
/// How many keys it has where there are snapshots: each has the last record of each key.
const KEYS: u32 = 500;
/// A round in which no record is acknowledged for so long has failed.
const PROGRESS_BOUND: Duration = Duration::from_secs(30);
/// How long a node may take to stop in good order, and the quorum to come to rest.
const STOP_BOUND: Duration = Duration::from_secs(30);
const SETTLE_BOUND: Duration = Duration::from_secs(60);
/// What a killed process wrote is read within this time.
const DRAIN_BOUND: Duration = Duration::from_secs(10);
/// Lines that may wait to be looked at.
const QUEUE: usize = 1 << 16;

/// What is killed in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// One voter.
    One,
    /// Two, one shortly after the other: no majority is left.
    Two,
    /// One, and soon after it came back once more: in the middle of its truncation or its catching up.
    Again,
    /// The leader, and the next one at the moment it says that it leads.
    Election,
    /// All at once.
    All,
    /// Both followers, until the leader gives up: the outcome of what it has in flight is unknown.
    Deposed,
    /// Both followers and then the leader, which comes back last, with records that nobody else has, and is
    /// perhaps killed once more while it truncates them.
    Diverged,
}

/// A run under way.
pub(super) struct Loop {
    cluster: ProcessCluster,
    /// How often each node has been started.
    starts: [u32; NODES],
    /// Whether nodes make snapshots of what they append.
    has_snapshots: bool,
    /// Whether `quorum-state` is deleted before every start.
    has_start_script: bool,
    random: Xoshiro256PlusPlus,
    history: History,
    elections: Elections,
    corruption: corrupt::Corruption,
    said: (SyncSender<Printed>, Receiver<Printed>),
    /// How many streams of a process have ended.
    ended: HashMap<Incarnation, u8>,
    last_acknowledged: Option<Instant>,
    /// Since when a majority is up without a leader, and the epoch of the last one.
    leaderless: Option<(Instant, i32)>,
    figures: Figures,
    start: Instant,
}

/// What the last line tells.
#[derive(Debug, Default)]
pub(super) struct Figures {
    rounds: u32,
    kills: u32,
    leader_kills: u32,
    stops: u32,
    repairs: u32,
    /// Rounds in which a damaged voter had to wait for the third one, and said so.
    diagnoses: u32,
    acknowledged: usize,
    unknown: usize,
    not_appended: usize,
    high_watermark: i64,
    /// Where the logs begin, and how many pairs of snapshots were compared, if there are any.
    snapshots: Option<(Vec<i64>, usize)>,
    leaderless_ms: Vec<u128>,
    /// The release that ran on the directories at the end.
    kafka: Option<String>,
    seconds: u64,
}

impl Loop {
    /// Starts all nodes and waits for the first acknowledged records.
    pub(super) fn start(cluster: ProcessCluster, seed: u64, options: &Options) -> Checked<Loop> {
        let mut this = Loop {
            cluster,
            starts: [0; NODES],
            has_snapshots: options.snapshots || options.corrupt,
            has_start_script: options.delete_quorum_state,
            random: Xoshiro256PlusPlus::seed_from_u64(seed),
            history: History::default(),
            elections: Elections::new(NODES),
            corruption: corrupt::Corruption::default(),
            said: sync_channel(QUEUE),
            ended: HashMap::new(),
            last_acknowledged: None,
            leaderless: None,
            figures: Figures::default(),
            start: Instant::now(),
        };
        for node in 0..this.nodes() {
            this.start_node(node, true)?;
        }
        this.wait_for_progress()?;
        let after = this.start.elapsed().as_millis();
        println!("kill-loop: the first record was acknowledged after {after} ms");
        Ok(this)
    }

    /// One round.
    pub(super) fn round(&mut self, round: u32, of: u32) -> Checked {
        let start = Instant::now();
        let acknowledged = self.history.acknowledged().len();
        self.pause(200, 1000)?;
        let kind = self.kind(round);
        let victims = self.victims(kind, round.is_multiple_of(3))?;
        let (kills, leader_kills) = (self.figures.kills, self.figures.leader_kills);
        let elections = self.figures.leaderless_ms.len();
        let is_orderly = self.has_start_script && self.below(2) == 0;
        let end = if is_orderly { Loop::stop } else { Loop::kill };
        match kind {
            Kind::One => {
                end(self, &victims)?;
                self.pause(0, 1500)?;
                self.restart(victims.clone())?;
            }
            Kind::Two => {
                for victim in &victims {
                    end(self, &[*victim])?;
                    self.pause(0, 300)?;
                }
                self.restart(victims.clone())?;
            }
            Kind::Again => {
                for _ in 0..2 {
                    self.kill(&victims)?;
                    self.pause(0, 800)?;
                    self.restart(victims.clone())?;
                    self.pause(50, 900)?;
                }
            }
            Kind::Election => {
                self.kill(&victims)?;
                let (next, _) = self.wait_for_leader()?;
                self.kill(&[next])?;
                self.pause(0, 500)?;
                self.restart(vec![next, victims.first().copied().unwrap_or(next)])?;
            }
            Kind::All => {
                end(self, &victims)?;
                self.check_disks()?;
                self.restart(victims.clone())?;
            }
            Kind::Deposed => {
                let (followers, _) = self.leave_leader_alone()?;
                // Check-quorum takes one and a half fetch timeouts, 3 s.
                self.pause(2500, 4500)?;
                self.restart(followers)?;
            }
            Kind::Diverged => {
                let (followers, leader) = self.leave_leader_alone()?;
                self.pause(50, 300)?;
                self.kill(&[leader])?;
                self.restart(followers)?;
                self.wait_for_progress()?;
                self.restart(vec![leader])?;
                if self.below(2) == 0 {
                    self.pause(0, 100)?;
                    self.kill(&[leader])?;
                    self.restart(vec![leader])?;
                }
            }
        }
        let waited = self.wait_for_progress()?;
        self.figures.rounds = round;
        println!(
            "kill-loop: round {round}/{of}: {kind:?}, {} killed, the leader {} times, acknowledged {}, epoch {}, \
             progress after {} ms, without a leader for {:?} ms, {:.1} s",
            self.figures.kills - kills,
            self.figures.leader_kills - leader_kills,
            self.history.acknowledged().len() - acknowledged,
            self.history.latest_leader().map_or(0, |(epoch, _)| epoch),
            waited.as_millis(),
            self.figures.leaderless_ms.get(elections..).unwrap_or_default(),
            start.elapsed().as_secs_f64(),
        );
        Ok(())
    }

    /// Stops the load, lets the quorum come to rest, stops it and judges the logs.
    pub(super) fn finish(mut self, kafka: Option<&Release>) -> Checked<Figures> {
        self.pause(300, 600)?;
        self.stop_all()?;
        for (node, id) in IDS.into_iter().enumerate().take(self.nodes()) {
            // Snapshots can be compared only if the log stops growing.
            if self.has_snapshots {
                self.cluster.replace(id, NodeSpec::quorate().properties(NO_IDLE_WRITES))?;
            }
            self.start_node(node, false)?;
        }
        let high_watermark = self.wait_until_settled()?;
        let last = match self.has_snapshots {
            true => Some(self.take_snapshots()?),
            false => None,
        };
        match kafka {
            Some(_) => self.stop_leader_last()?,
            None => self.stop_all()?,
        }
        let logs = self.read_disks()?;
        verdict::final_state(&self.history, &logs, high_watermark)?;
        if let Some(last) = last {
            let compared = verdict::snapshots(&self.history, &logs, KEYS)?;
            if !logs.iter().all(|disk| disk.snapshot_end == last) {
                return found("snapshot-gone", format!("not all nodes have a snapshot to {last}"));
            }
            self.figures.snapshots =
                Some((logs.iter().map(|disk| disk.log.start).collect(), compared));
        }
        if let Some(release) = kafka {
            self.switch_to_kafka_and_back(release, high_watermark)?;
        }
        self.figures.acknowledged = self.history.acknowledged().len();
        self.figures.unknown = self.history.unknown();
        self.figures.not_appended = self.history.not_appended();
        self.figures.high_watermark = high_watermark;
        self.figures.seconds = self.start.elapsed().as_secs();
        Ok(self.figures)
    }

    fn nodes(&self) -> usize {
        self.cluster.controllers().count()
    }

    /// Rare kinds come at fixed rounds, so that ten rounds have one of each.
    fn kind(&mut self, round: u32) -> Kind {
        match round % 10 {
            _ if self.nodes() == 1 && round.is_multiple_of(3) => Kind::Again,
            _ if self.nodes() == 1 => Kind::All,
            2 | 7 if self.has_start_script => Kind::All,
            _ if round.is_multiple_of(6) => Kind::Election,
            4 => Kind::Deposed,
            8 => Kind::Diverged,
            _ => match self.below(100) {
                0..40 => Kind::One,
                40..60 => Kind::Two,
                60..80 => Kind::Again,
                _ => Kind::All,
            },
        }
    }

    /// The first nodes to be killed, in order.
    fn victims(&mut self, kind: Kind, leader_first: bool) -> Checked<Vec<usize>> {
        let mut nodes: Vec<usize> = (0..self.nodes()).collect();
        self.shuffle(&mut nodes);
        if leader_first || kind == Kind::Election {
            let (leader, _) = self.wait_for_leader()?;
            nodes.sort_by_key(|node| *node != leader);
        }
        nodes.truncate(match kind {
            Kind::One | Kind::Again | Kind::Election => 1,
            Kind::Two => 2,
            Kind::All => NODES,
            // Who that is turns out when it is done.
            Kind::Deposed | Kind::Diverged => 0,
        });
        Ok(nodes)
    }

    /// Kills both followers; returns them and the leader.
    fn leave_leader_alone(&mut self) -> Checked<(Vec<usize>, usize)> {
        let (leader, _) = self.wait_for_leader()?;
        let followers: Vec<usize> = (0..NODES).filter(|node| *node != leader).collect();
        self.kill(&followers)?;
        Ok((followers, leader))
    }

    /// Kills nodes at the same time, reads their last words, and looks at what is on their disks.
    fn kill(&mut self, nodes: &[usize]) -> Checked {
        let leader = self.leader();
        let now = Instant::now();
        let mut killed = self.signal(nodes.iter().copied(), Signal::KILL)?;
        for (_, process) in &mut killed {
            process.wait(STOP_BOUND)?;
        }
        for (who, _) in killed {
            self.figures.kills += 1;
            if let Some((node, epoch)) = leader
                && node == who.node
            {
                self.figures.leader_kills += 1;
                self.leaderless.get_or_insert((now, epoch));
            }
            self.drain(who)?;
            self.check_election(who.node)?;
        }
        Ok(())
    }

    /// Signals those of `nodes` that are running, and takes their processes out of the cluster.
    fn signal(
        &mut self,
        nodes: impl Iterator<Item = usize>,
        signal: Signal,
    ) -> Checked<Vec<(Incarnation, Process)>> {
        self.check_running()?;
        let mut signalled = Vec::new();
        for node in nodes {
            let Some(who) = self.incarnation(node) else { continue };
            let mut process = self.cluster.node_mut(IDS[node])?.take_process()?;
            process.signal(signal)?;
            signalled.push((who, process));
        }
        Ok(signalled)
    }

    /// Identifies the current process of a node, if it is running.
    fn incarnation(&self, node: usize) -> Option<Incarnation> {
        let is_running = self.cluster.node(IDS[node]).ok()?.is_running();
        is_running.then_some(Incarnation { node, start: self.starts[node] })
    }

    fn log_file(&self, who: Incarnation) -> PathBuf {
        self.cluster.dir().join(format!("node-{}-start-{:04}.log", IDS[who.node], who.start))
    }

    fn check_election(&mut self, node: usize) -> Checked {
        let led = self.history.latest_led_by(node);
        let log_dir = self.cluster.node(IDS[node])?.log_dir();
        // Killed before it restored the file. The next check compares with the earlier content.
        if self.has_start_script && !log_dir.join("quorum-state").exists() {
            return Ok(());
        }
        self.elections.check(node, &log_dir, led)
    }

    /// Waits until everything that an ended process wrote was read.
    fn drain(&mut self, who: Incarnation) -> Checked {
        let all_read = |this: &Loop| this.ended.get(&who).is_some_and(|streams| *streams == 2);
        match self.listen(DRAIN_BOUND, all_read)? {
            true => Ok(()),
            false => Err(anyhow!("node {} is gone, but its pipes stay open", who.node + 1).into()),
        }
    }

    fn restart(&mut self, mut nodes: Vec<usize>) -> Checked {
        self.shuffle(&mut nodes);
        for node in nodes {
            self.pause(0, 300)?;
            self.start_node(node, true)?;
        }
        Ok(())
    }

    fn start_node(&mut self, node: usize, appends: bool) -> Checked {
        let seed = self.random.next_u64() >> 32;
        let keys = if self.has_snapshots { format!(",keys={KEYS}") } else { String::new() };
        self.run_start_script(node)?;
        self.starts[node] += 1;
        let who = Incarnation { node, start: self.starts[node] };
        let log = self.log_file(who);
        let process = self.cluster.node_mut(IDS[node])?.start_with(|name, command, _| {
            if appends {
                command.args(["--workload", &format!("{WORKLOAD}{keys}")]);
            }
            command.env(POWER_CUT_SEED, seed.to_string()).stdin(Stdio::null());
            Process::spawn(name, command.stdout(Stdio::piped()).stderr(Stdio::piped()))
        })?;
        output::watch(process, who, &log, &self.said.0)?;
        // Without a majority there can be no leader: that time is ours, not the quorum's.
        if self.cluster.running().len() == self.nodes() / 2 + 1
            && let Some((since, _)) = &mut self.leaderless
        {
            *since = Instant::now();
        }
        Ok(())
    }

    /// Has all nodes make a snapshot of the same log; returns where they end.
    fn take_snapshots(&mut self) -> Checked<i64> {
        // Each restarted node appends its registration, possibly after the log first looks settled.
        for _ in 0..=NODES {
            let high_watermark = self.wait_until_settled()?;
            // The followers have to learn the high watermark and apply the log up to it.
            self.pause(500, 500)?;
            let ends = self.snapshot_ends()?;
            if self.wait_until_settled()? != high_watermark {
                continue;
            }
            return match ends.as_slice() {
                [first, others @ ..] if others.iter().all(|end| end == first) => Ok(*first),
                _ => {
                    found("snapshots-differ", format!("snapshots of the same log end at {ends:?}"))
                }
            };
        }
        found("settle", "the log keeps growing without a workload and without idle writes")
    }

    fn snapshot_ends(&self) -> anyhow::Result<Vec<i64>> {
        let mut ends = Vec::new();
        for node in self.cluster.nodes() {
            let endpoint = Endpoint::new("127.0.0.1", node.port());
            let create =
                create_snapshot(&endpoint, SETTLE_BOUND, Duration::from_secs(1), |_, _| {});
            ends.push(block_on(create)?.id.offset.0);
        }
        Ok(ends)
    }

    /// Reads and decodes every node's log. All nodes must be down: a workload that runs meanwhile
    /// lengthens the logs in proportion to this work, and each later check takes longer still.
    fn read_disks(&self) -> anyhow::Result<Vec<Disk>> {
        let read = |node: usize| Log::load(&self.cluster.node(IDS[node])?.log_dir());
        (0..self.nodes()).map(|node| read(node).map(Disk::decode)).collect()
    }

    /// Whatever was acknowledged when all nodes were down was on the disks of a majority.
    fn check_disks(&self) -> Checked {
        let logs = self.read_disks()?;
        verdict::majority_has_acknowledged(&self.history, &logs)?;
        if self.has_snapshots {
            verdict::snapshots(&self.history, &logs, KEYS)?;
        }
        Ok(())
    }

    fn stop_all(&mut self) -> Checked {
        self.stop(&Vec::from_iter(0..self.nodes()))
    }

    /// Sends SIGTERM; each node must hand over and exit with 0.
    fn stop(&mut self, nodes: &[usize]) -> Checked {
        // A process that has just started handles signals only by the time it listens.
        for node in nodes.iter().filter(|node| self.incarnation(**node).is_some()) {
            let address = self.cluster.node(IDS[*node])?.endpoint();
            wait_for("a listener", STOP_BOUND, || Ok(TcpStream::connect(&address).ok()))?;
        }
        let stopping = self.signal(nodes.iter().copied(), Signal::TERM)?;
        let deadline = Instant::now() + STOP_BOUND;
        for (who, mut process) in stopping {
            let name = who.node + 1;
            let status = loop {
                if let Some(status) = process.try_wait()? {
                    break status;
                }
                if Instant::now() >= deadline {
                    return found("stop", format!("node {name} runs {STOP_BOUND:?} after SIGTERM"));
                }
                self.listen(Duration::from_millis(10), |_| false)?;
            };
            if !status.success() {
                return found("stop", format!("node {name} ended with {status} after SIGTERM"));
            }
            self.figures.stops += 1;
            self.drain(who)?;
            self.check_election(who.node)?;
        }
        Ok(())
    }

    fn wait_until_settled(&mut self) -> Checked<i64> {
        let deadline = Instant::now() + SETTLE_BOUND;
        loop {
            let description = self.cluster.describe();
            if let Ok(Some(now)) = &description
                && now.high_watermark > 0
                && now.log_ends == vec![now.high_watermark; self.nodes()]
            {
                return Ok(now.high_watermark);
            }
            if Instant::now() >= deadline {
                return found("settle", format!("after {SETTLE_BOUND:?}: {description:?}"));
            }
            self.listen(Duration::from_millis(200), |_| false)?;
            // `listen` returns early only if there is something to hear.
            sleep(Duration::from_millis(10));
        }
    }

    /// The node that leads, as far as is known, and its epoch.
    fn leader(&self) -> Option<(usize, i32)> {
        let (epoch, who) = self.history.latest_leader()?;
        (self.incarnation(who.node) == Some(who)).then_some((who.node, epoch))
    }

    fn wait_for_leader(&mut self) -> Checked<(usize, i32)> {
        self.listen(PROGRESS_BOUND, |this| this.leader().is_some())?;
        match self.leader() {
            Some(leader) => Ok(leader),
            None => found("progress", format!("no leader for {PROGRESS_BOUND:?}")),
        }
    }

    /// Waits for a record that is acknowledged from now on; returns how long that took.
    fn wait_for_progress(&mut self) -> Checked<Duration> {
        let now = Instant::now();
        let again = |this: &Loop| this.last_acknowledged.is_some_and(|at| at > now);
        match self.listen(PROGRESS_BOUND, again)? {
            true => Ok(now.elapsed()),
            false => found("progress", format!("nothing was acknowledged for {PROGRESS_BOUND:?}")),
        }
    }

    /// Goes on listening for a random time.
    fn pause(&mut self, from_ms: u64, to_ms: u64) -> Checked {
        let ms = from_ms + self.below(to_ms - from_ms + 1);
        self.listen(Duration::from_millis(ms), |_| false)?;
        Ok(())
    }

    /// Takes in what the nodes say until something is true, which it returns, or for so long.
    fn listen(&mut self, bound: Duration, until: impl Fn(&Loop) -> bool) -> Checked<bool> {
        let deadline = Instant::now() + bound;
        loop {
            if until(self) {
                return Ok(true);
            }
            let now = Instant::now();
            if now >= deadline {
                return Ok(false);
            }
            match self.said.1.recv_timeout((deadline - now).min(Duration::from_millis(50))) {
                Ok(said) => self.hear(said)?,
                Err(RecvTimeoutError::Timeout) => self.check_running()?,
                Err(RecvTimeoutError::Disconnected) => {
                    return Err(anyhow!("the channel of lines is closed").into());
                }
            }
        }
    }

    fn check_running(&mut self) -> Checked {
        for node in 0..NODES {
            let Some(who) = self.incarnation(node) else { continue };
            if let Some(status) = self.cluster.process(IDS[who.node])?.try_wait()? {
                let log = self.log_file(who);
                return found(
                    "exit",
                    format!("{status} of a node by itself, see {}", log.display()),
                );
            }
        }
        Ok(())
    }

    fn hear(&mut self, Printed { who, at, event }: Printed) -> Checked {
        let node = who.node + 1;
        match event {
            Event::Outcome(id, outcome) => {
                if let Outcome::Acknowledged(place) = outcome {
                    self.last_acknowledged = Some(at);
                    if let Some((since, _)) =
                        self.leaderless.take_if(|(_, epoch)| place.epoch > *epoch)
                    {
                        let ms = at.saturating_duration_since(since).as_millis();
                        self.figures.leaderless_ms.push(ms);
                    }
                }
                self.history.outcome(id, outcome)
            }
            Event::Leads(epoch) => self.history.leader(epoch, who),
            Event::IntegrityFault(line) => found("integrity-fault", format!("node {node}: {line}")),
            Event::UnderRepair(line) => self.corruption.on_report(who.node, line),
            Event::Malformed(line) => found("stdout", format!("node {node}: {line}")),
            Event::Closed => {
                *self.ended.entry(who).or_default() += 1;
                Ok(())
            }
        }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound.max(1)
    }

    fn shuffle(&mut self, nodes: &mut [usize]) {
        for last in (1..nodes.len()).rev() {
            let other = usize::try_from(self.below(last as u64 + 1)).unwrap_or(0);
            nodes.swap(last, other);
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut leaderless = self.leaderless_ms.clone();
        leaderless.sort_unstable();
        let at = |index: usize| leaderless.get(index).map_or("-".to_owned(), u128::to_string);
        write!(
            f,
            "rounds={} kills={} leader_kills={} acknowledged={} unknown={} not_appended={} high_watermark={} \
             leaderless_ms min={} median={} max={} seconds={}",
            self.rounds,
            self.kills,
            self.leader_kills,
            self.acknowledged,
            self.unknown,
            self.not_appended,
            self.high_watermark,
            at(0),
            at(leaderless.len() / 2),
            at(leaderless.len().saturating_sub(1)),
            self.seconds,
        )?;
        write!(f, " stops={} repairs={} diagnoses={}", self.stops, self.repairs, self.diagnoses)?;
        if let Some(version) = &self.kafka {
            write!(f, " kafka={version}")?;
        }
        if let Some((starts, compared)) = &self.snapshots {
            write!(f, " log_starts={starts:?} snapshots_compared={compared}")?;
        }
        Ok(())
    }
}
