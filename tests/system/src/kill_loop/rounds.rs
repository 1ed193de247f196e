//! The rounds: load, kills, restarts, and the wait until records are acknowledged again.

pub(super) mod corrupt;
mod scripts;

use std::collections::HashMap;
use std::fmt;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use quorate_admin::{Connector, Endpoint, block_on, create_snapshot};
use quorate_testkit::logs::Log;
use quorate_testkit::{End, NO_IDLE_WRITES, NodeSpec, Process, ProcessCluster, Release, wait_for};

use super::disk::Disk;
use super::elections::Elections;
use super::failure::{Checked, found};
use super::history::{History, Incarnation};
use super::lines::Outcome;
use super::output::{self, Event, Printed};
use super::{Options, verdict};
use crate::binary::POWER_CUT_SEED;
use crate::faults::{Cluster, Fault, Injector};
use crate::random::Random;

/// The number of voters, except with `--sole-voter`.
pub(super) const NODES: usize = 3;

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
    starts: HashMap<i32, u32>,
    /// Whether nodes make snapshots of what they append.
    has_snapshots: bool,
    /// Whether `quorum-state` is deleted before every start.
    has_start_script: bool,
    random: Random,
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

/// Runs one round.
pub(super) fn round(faults: &mut Injector<Loop>, round: u32, of: u32) -> Checked {
    let start = Instant::now();
    let acknowledged = faults.cluster.history.acknowledged().len();
    faults.sleep(200..1000)?;
    let kind = faults.cluster.kind(round);
    let Figures { kills, leader_kills, .. } = faults.cluster.figures;
    let elections = faults.cluster.figures.leaderless_ms.len();
    inject(faults, kind, round.is_multiple_of(3))?;
    let waited = faults.cluster.wait_for_progress()?;
    let Loop { figures, history, .. } = faults.cluster;
    figures.rounds = round;
    println!(
        "kill-loop: round {round}/{of}: {kind:?}, {} killed, the leader {} times, acknowledged {}, epoch {}, \
         progress after {} ms, without a leader for {:?} ms, {:.1} s",
        figures.kills - kills,
        figures.leader_kills - leader_kills,
        history.acknowledged().len() - acknowledged,
        history.latest_leader().map_or(0, |(epoch, _)| epoch),
        waited.as_millis(),
        figures.leaderless_ms.get(elections..).unwrap_or_default(),
        start.elapsed().as_secs_f64(),
    );
    Ok(())
}

/// Injects the faults of a round, and ends them.
fn inject(faults: &mut Injector<Loop>, kind: Kind, leader_first: bool) -> Checked {
    let needs_leader = matches!(kind, Kind::Election | Kind::Deposed | Kind::Diverged);
    let leader = (leader_first || needs_leader).then(|| faults.cluster.wait_for_leader());
    let nodes = faults.order(faults.cluster.ids(), leader.transpose()?);
    let (first, others) = nodes.split_at(1);
    let is_orderly = faults.cluster.has_start_script && faults.random.one_in(2);
    let end = if is_orderly { Fault::Stop } else { Fault::Kill };
    match kind {
        Kind::One => faults.inject(end, first, 0..1500),
        Kind::Two => {
            let one = faults.begin(end, first)?;
            faults.sleep(0..300)?;
            let two = faults.begin(end, &others[..1])?;
            faults.sleep(0..300)?;
            faults.end_all([one, two])
        }
        Kind::Again => (0..2).try_for_each(|_| {
            faults.inject(Fault::Kill, first, 0..800)?;
            faults.sleep(50..900)
        }),
        Kind::Election => {
            let old = faults.begin(Fault::Kill, first)?;
            let next = faults.cluster.wait_for_leader()?;
            let new = faults.begin(Fault::Kill, &[next])?;
            faults.sleep(0..500)?;
            faults.end_all([old, new])
        }
        Kind::All => {
            let all = faults.begin(end, &nodes)?;
            faults.cluster.check_disks()?;
            faults.end(all).map(drop)
        }
        // Check-quorum takes one and a half fetch timeouts, 3 s.
        Kind::Deposed => faults.inject(Fault::Kill, others, 2500..4500),
        Kind::Diverged => {
            let followers = faults.begin(Fault::Kill, others)?;
            faults.sleep(50..300)?;
            let leader = faults.begin(Fault::Kill, first)?;
            faults.end(followers)?;
            faults.cluster.wait_for_progress()?;
            faults.end(leader)?;
            if faults.random.one_in(2) {
                faults.sleep(0..100)?;
                faults.inject(Fault::Kill, first, 0..1)?;
            }
            Ok(())
        }
    }
}

impl Cluster for Loop {
    type Id = i32;

    const EXIT_TIMEOUT: Duration = STOP_BOUND;

    fn ids(&self) -> Vec<i32> {
        self.cluster.controllers().map(|node| node.id).collect()
    }

    fn data_dir(&self, node: i32) -> Checked<PathBuf> {
        Ok(self.cluster.node(node)?.data())
    }

    fn process(&mut self, node: i32) -> Checked<&mut Process> {
        self.cluster.process(node)
    }

    fn take_process(&mut self, node: i32, how: End) -> Checked<Process> {
        self.check_running()?;
        if how == End::Terminate {
            // A process that has just started handles signals only by the time it listens.
            let address = self.cluster.node(node)?.endpoint();
            wait_for("a listener", STOP_BOUND, || Ok(TcpStream::connect(&address).ok()))?;
        } else if let Some((_, epoch)) = self.leader().filter(|(leader, _)| *leader == node) {
            self.figures.leader_kills += 1;
            self.leaderless.get_or_insert((Instant::now(), epoch));
        }
        self.cluster.node_mut(node)?.take_process()
    }

    fn restart_all(&mut self, nodes: &[i32]) -> Checked {
        for &node in self.random.shuffled(nodes) {
            let delay = self.random.millis(0..300);
            self.wait(delay)?;
            self.start_node(node, true)?;
        }
        Ok(())
    }

    /// Reads the rest of the node's output, and checks its election state. After SIGTERM, the node
    /// must hand over and exit with 0.
    fn check_exit(&mut self, node: i32, how: End, status: ExitStatus) -> Checked {
        match how {
            End::Kill => self.figures.kills += 1,
            End::Terminate if status.success() => self.figures.stops += 1,
            End::Terminate => {
                return found("stop", format!("node {node} ended with {status} after SIGTERM"));
            }
        }
        let who = self.incarnation(node);
        let is_drained = self.listen(DRAIN_BOUND, |this| this.ended.get(&who) == Some(&2))?;
        ensure!(is_drained, "node {node} is gone, but its pipes stay open");
        let file = self.quorum_state(node)?;
        // Killed before it restored the file. The next check compares with the earlier content.
        if self.has_start_script && !file.exists() {
            return Ok(());
        }
        self.elections.check(node, &file, self.history.latest_led_by(node))
    }

    fn wait(&mut self, time: Duration) -> Checked {
        self.listen(time, |_| false).map(drop)
    }
}

impl Loop {
    /// Starts all nodes and waits for the first acknowledged records.
    pub(super) fn start(
        cluster: ProcessCluster,
        random: Random,
        options: &Options,
    ) -> Checked<Loop> {
        let mut this = Loop {
            cluster,
            starts: HashMap::new(),
            has_snapshots: options.snapshots || options.corrupt,
            has_start_script: options.delete_quorum_state,
            random,
            history: History::default(),
            elections: Elections::default(),
            corruption: corrupt::Corruption::default(),
            said: sync_channel(QUEUE),
            ended: HashMap::new(),
            last_acknowledged: None,
            leaderless: None,
            figures: Figures::default(),
            start: Instant::now(),
        };
        this.start_all(true)?;
        this.wait_for_progress()?;
        let after = this.start.elapsed().as_millis();
        println!("kill-loop: the first record was acknowledged after {after} ms");
        Ok(this)
    }

    /// Stops the load, lets the quorum come to rest, stops it and judges the logs.
    pub(super) fn finish(mut self, kafka: Option<&Release>) -> Checked<Figures> {
        let delay = self.random.millis(300..600);
        self.wait(delay)?;
        self.stop_all()?;
        // Snapshots can be compared only if the log stops growing.
        if self.has_snapshots {
            self.replace_all(&NodeSpec::quorate().properties(NO_IDLE_WRITES))?;
        }
        self.start_all(false)?;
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
            _ => match self.random.below(100) {
                0..40 => Kind::One,
                40..60 => Kind::Two,
                60..80 => Kind::Again,
                _ => Kind::All,
            },
        }
    }

    /// Identifies the latest process of a node.
    fn incarnation(&self, node: i32) -> Incarnation {
        Incarnation { node, start: self.starts.get(&node).copied().unwrap_or(0) }
    }

    fn log_file(&self, who: Incarnation) -> PathBuf {
        self.cluster.dir().join(format!("node-{}-start-{:04}.log", who.node, who.start))
    }

    /// Changes the program or the properties of all nodes, which must be stopped.
    fn replace_all(&mut self, spec: &NodeSpec) -> Checked {
        self.ids().into_iter().try_for_each(|node| self.cluster.replace(node, spec.clone()))
    }

    fn start_all(&mut self, appends: bool) -> Checked {
        self.ids().into_iter().try_for_each(|node| self.start_node(node, appends))
    }

    fn start_node(&mut self, node: i32, appends: bool) -> Checked {
        let seed = self.random.below(usize::MAX);
        let keys = if self.has_snapshots { format!(",keys={KEYS}") } else { String::new() };
        self.run_start_script(node)?;
        *self.starts.entry(node).or_default() += 1;
        let who = self.incarnation(node);
        let log = self.log_file(who);
        let process = self.cluster.node_mut(node)?.start_with(|name, command, _| {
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
            self.wait(Duration::from_millis(500))?;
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
            let connector = Connector::plaintext();
            let create = create_snapshot(
                &connector,
                &endpoint,
                SETTLE_BOUND,
                Duration::from_secs(1),
                |_, _| {},
            );
            ends.push(block_on(create)?.id.offset.0);
        }
        Ok(ends)
    }

    /// Reads and decodes every node's log. All nodes must be down: a workload that runs meanwhile
    /// lengthens the logs in proportion to this work, and each later check takes longer still.
    fn read_disks(&self) -> anyhow::Result<Vec<Disk>> {
        self.cluster.nodes().map(|node| Log::load(&node.log_dir()).map(Disk::decode)).collect()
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
        self.stop(&self.cluster.running())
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
            self.wait(Duration::from_millis(200))?;
        }
    }

    /// The node that leads, as far as is known, and its epoch.
    fn leader(&self) -> Option<(i32, i32)> {
        let (epoch, who) = self.history.latest_leader()?;
        let is_running = self.cluster.node(who.node).ok()?.is_running();
        (is_running && self.incarnation(who.node) == who).then_some((who.node, epoch))
    }

    fn wait_for_leader(&mut self) -> Checked<i32> {
        self.listen(PROGRESS_BOUND, |this| this.leader().is_some())?;
        match self.leader() {
            Some((leader, _)) => Ok(leader),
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
                Err(RecvTimeoutError::Disconnected) => bail!("the channel of lines is closed"),
            }
        }
    }

    fn check_running(&mut self) -> Checked {
        for node in self.cluster.running() {
            if let Some(status) = self.process(node)?.try_wait()? {
                let log = self.log_file(self.incarnation(node));
                return found(
                    "exit",
                    format!("{status} of a node by itself, see {}", log.display()),
                );
            }
        }
        Ok(())
    }

    fn hear(&mut self, Printed { who, at, event }: Printed) -> Checked {
        let node = who.node;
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
            Event::UnderRepair(line) => self.corruption.on_report(node, line),
            Event::Malformed(line) => found("stdout", format!("node {node}: {line}")),
            Event::Closed => {
                *self.ended.entry(who).or_default() += 1;
                Ok(())
            }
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
