//! `cargo xtask interop snapshots`: logs that begin later than at 0, and snapshots that go from either side to the other.
//!
//! One quorum of two Java controllers and a Quorate voter, with a broker and topics: Java leads, and Quorate loses its disk; Quorate
//! leads, and a Java controller loses its disk; then each starts on the directory that the other one wrote. Who wins is arranged
//! by timeouts and kills, as in [`lead`](super::lead). Small limits have everybody make snapshots and drop what is before them;
//! Java looks once a minute whether it can.

mod download;
mod state;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::logs::{self, Compared, Log};
use quorate_testkit::{
    Description, End, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, matching_lines,
    wait_for,
};

use self::download::{Parties, Received};
use super::admin::{Admin, BROKER};
use super::{dump_log, say_errors};
use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop snapshots`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The Kafka releases to test.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', default_values_t = ["4.4.0", "4.0.0"].map(str::to_owned))]
    versions: Vec<String>,
    /// Use a static quorum, whose snapshots contain no voter set.
    #[arg(long = "static")]
    is_static: bool,
}

/// The Quorate node; the Java controllers are 2 and 3.
const QUORATE: i32 = 1;
/// The Java controller that loses its disk.
const WIPED: i32 = 3;

/// How long one may take where it may be that nobody can win.
const LONG_FOR_AN_ELECTION: Duration = Duration::from_secs(40);

/// Topics that stay, each with 12 KB of configuration.
const KEPT: u32 = 160;
/// Topics that come and go in one round.
const PASSING: u32 = 40;
/// What Quorate appends while it leads.
const WORKLOAD: &str = "inflight=8,size=1000,rate=100";

/// Not by bytes: a Java follower stops at a Fetch answer that is longer than a segment may be, and that is 8 MiB at the least.
const SEGMENT_MS: u32 = 2000;
/// Each snapshot is larger than that: all that is before the latest one goes.
const RETENTION_BYTES: u32 = 256 << 10;
const BYTES_BETWEEN: u32 = 512 << 10;
/// Hundreds of requests for a snapshot.
const SLICE_BYTES: u32 = 4 << 10;

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let is_static = options.is_static;
    let name = format!("interop::snapshots::{}", super::quorum_kind(is_static));
    super::per_release(&name, &options.versions, move |stage, release| {
        Scenario::format(stage, release.clone(), is_static)?.run(stage)
    })
}

/// The limits of a controller; none is Quorate.
fn limits(release: Option<&Release>) -> String {
    let slices = match release.is_some_and(asks_for_all) {
        true => String::new(),
        false => format!("controller.quorum.fetch.snapshot.max.bytes={SLICE_BYTES}\n"),
    };
    format!(
        "{slices}metadata.log.segment.ms={SEGMENT_MS}\n\
         metadata.log.max.record.bytes.between.snapshots={BYTES_BETWEEN}\n\
         metadata.max.retention.bytes={RETENTION_BYTES}\n"
    )
}

/// Up to Kafka 4.2 a follower asks for 8 MiB of a snapshot, which is all of it here.
fn asks_for_all(release: &Release) -> bool {
    ["3.9", "4.0", "4.1", "4.2"].contains(&release.family())
}

fn java(release: &Release) -> NodeSpec {
    NodeSpec::java(release)
        .properties("controller.quorum.election.timeout.ms=5000")
        .properties("controller.quorum.fetch.timeout.ms=4000")
        .properties(&limits(Some(release)))
}

/// A Quorate voter that never campaigns.
fn follower() -> NodeSpec {
    NodeSpec::quorate()
        .properties("controller.quorum.fetch.timeout.ms=4000\nquorate.campaign=never")
        .properties(&limits(None))
}

/// A Quorate voter that campaigns before the others do, and appends while it leads.
fn leader() -> NodeSpec {
    NodeSpec::quorate()
        .args(&["--workload", WORKLOAD])
        .properties("controller.quorum.election.timeout.ms=300")
        .properties(&limits(None))
}

struct Scenario {
    release: Release,
    quorum: ProcessCluster,
    leader: i32,
    epoch: i32,
    /// Elections that were brought about. There are no others.
    elections: u32,
    /// Snapshots that were seen, with the node's make and where they end.
    seen: BTreeMap<(i32, i64), &'static str>,
}

impl Scenario {
    fn format(stage: &Stage, release: Release, is_static: bool) -> Result<Scenario> {
        let builder = stage.builder().controllers([follower(), java(&release), java(&release)]);
        let mut quorum = builder.static_voters(is_static).format()?;
        quorum.add_broker(BROKER, NodeSpec::java(&release).properties(SMALL_JVM))?;
        let seen = BTreeMap::new();
        Ok(Scenario { release, quorum, leader: -1, epoch: 0, elections: 0, seen })
    }

    fn run(mut self, stage: &Stage) -> Result<String> {
        let mut admin = stage.step_for("start, Java leads", || {
            [QUORATE, 2, 3].into_iter().try_for_each(|id| self.quorum.start(id))?;
            self.elected(&[2, 3])?;
            let leader = self.quorum.node(self.leader)?.name();
            let summary = format!("{leader} leads epoch {}", self.epoch);
            Ok((Admin::start(&self.release, &mut self.quorum)?, summary))
        })?;
        stage.step("the logs of all begin later", || self.begin_later(&mut admin))?;
        let from_java = stage.step_for("Quorate without a disk gets Java's snapshot", || {
            self.java_serves(&mut admin)
        })?;
        stage.step("Java's leader is killed while it sends one", || self.leader_dies())?;
        stage.step("Quorate makes snapshots, and its log begins later", || {
            self.quorate_goes_on(&mut admin)
        })?;
        stage.step("Quorate leads", || self.quorate_wins())?;
        stage.step("topics are created and deleted under Quorate", || {
            admin.churn(PASSING, |_| self.look())?;
            Ok(format!("high watermark {}", self.steady()?))
        })?;
        let from_quorate = stage
            .step_for("Java without a disk gets Quorate's snapshot", || self.quorate_serves())?;
        stage.step("that Java controller leads", || self.wiped_leads(&mut admin))?;
        stage.step("each in the other's place", || self.change_places())?;
        stage.step("Java leads on Quorate's directory", || self.moved_leads(&mut admin))?;
        drop(admin);
        let mut dumped = String::new();
        stage.step("kafka-dump-log", || {
            self.quorum.end_all()?;
            dumped = self.dump()?;
            Ok(dumped.clone())
        })?;
        say_errors(&stage.name, &self.quorum)?;
        if let Some(line) = self.quorum.unexpected_java_errors()?.first() {
            bail!("an error of Java's: {line}");
        }
        let made = |make| self.seen.values().filter(|seen| **seen == make).count();
        let transfers = [&from_java, &from_quorate].map(speed);
        Ok(format!(
            "{} snapshots of Quorate's and {} of Java's seen, {}, {} elections and none unasked, {dumped}",
            made("Quorate"),
            made("Java"),
            transfers.join(" and "),
            self.elections
        ))
    }

    /// Waits for the leader that comes after the last one.
    fn elected(&mut self, wanted: &[i32]) -> Result<()> {
        let now = self.quorum.wait_for_leader(self.epoch)?;
        self.on_elected(&now, wanted)
    }

    fn on_elected(&mut self, now: &Description, wanted: &[i32]) -> Result<()> {
        (self.leader, self.epoch) = (now.leader, now.epoch);
        self.elections += 1;
        if !wanted.contains(&now.leader) {
            bail!("node {} leads epoch {}, not one of {wanted:?}", now.leader, now.epoch);
        }
        Ok(())
    }

    /// Fails if there was an election that nobody asked for; gives the high watermark.
    fn steady(&mut self) -> Result<i64> {
        let now = self.quorum.wait_for_leader(0)?;
        if (now.leader, now.epoch) != (self.leader, self.epoch) {
            bail!(
                "node {} leads epoch {} without a reason, after {} of epoch {}",
                now.leader,
                now.epoch,
                self.leader,
                self.epoch
            );
        }
        Ok(now.high_watermark)
    }

    /// Kills the leader, which has another Java controller lead with Quorate's vote, and starts it again.
    fn hand_to(&mut self, wanted: i32) -> Result<()> {
        for _ in 0..4 {
            let before = self.leader;
            self.quorum.end(before, End::Kill)?;
            let won = wait_for("a leader", LONG_FOR_AN_ELECTION, || {
                Ok(self.quorum.describe()?.filter(|now| now.epoch > self.epoch))
            });
            if let Ok(now) = &won {
                self.on_elected(now, &[wanted])?;
            }
            self.quorum.start(before)?;
            // Quorate may have been the only one to get the last record. Then nobody can win before the old leader is back.
            if won.is_err() {
                self.elected(&[2, 3, wanted])?;
            }
            self.caught_up(before)?;
            if self.leader == wanted {
                return Ok(());
            }
        }
        bail!("{} does not get its turn", self.quorum.node(wanted)?.name());
    }

    /// Waits until a node that was started again has something that was committed since, and compares.
    fn caught_up(&mut self, id: i32) -> Result<Compared> {
        let end = Log::load(&self.log_dir(id)?)?.end();
        wait_for("a later commit", TIMEOUT, || {
            Ok(self.quorum.describe()?.filter(|now| now.high_watermark > end))
        })?;
        logs::compare_committed(&mut self.quorum)
    }

    fn log_dir(&self, id: i32) -> Result<PathBuf> {
        Ok(self.quorum.node(id)?.log_dir())
    }

    /// Fails if anything has stopped, and notes which snapshots there are.
    fn look(&mut self) -> Result<()> {
        self.quorum.check()?;
        for node in self.quorum.controllers() {
            let make = if node.is_java() { "Java" } else { "Quorate" };
            for snapshot in Log::open(&node.log_dir())?.snapshots {
                self.seen.entry((node.id, snapshot.id.offset.0)).or_insert(make);
            }
        }
        Ok(())
    }

    /// Waits until the log of a node begins above this offset, while topics come and go.
    fn churn_until(&mut self, admin: &mut Admin, ids: &[i32], above: i64) -> Result<Vec<i64>> {
        let mut rounds = 0;
        loop {
            let starts: Vec<i64> = ids
                .iter()
                .map(|id| Ok(Log::open(&self.log_dir(*id)?)?.start))
                .collect::<Result<_>>()?;
            if starts.iter().all(|start| *start > above) {
                return Ok(starts);
            }
            if rounds == 40 {
                bail!("after {rounds} rounds the logs of {ids:?} begin at {starts:?}");
            }
            rounds += 1;
            admin.churn(PASSING, |_| self.look())?;
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn begin_later(&mut self, admin: &mut Admin) -> Result<String> {
        admin.make(0, KEPT, |_| self.look())?;
        let starts = self.churn_until(admin, &[QUORATE, 2, 3], 0)?;
        let compared = logs::compare_committed(&mut self.quorum)?;
        self.steady()?;
        Ok(format!("at {starts:?}, {} bytes alike", compared.bytes))
    }

    /// The latest snapshots of Quorate and of a Java controller hold the same.
    fn agree(&self, java: i32) -> Result<String> {
        let (ours, javas) = (self.log_dir(QUORATE)?, self.log_dir(java)?);
        let agreed =
            state::compare(&Log::load(&ours)?, &Log::load(&javas)?, self.release.family())?;
        let strays = match agreed.stray {
            0 => String::new(),
            stray => format!(", {stray} configurations of topics that are no more in Java's alone"),
        };
        Ok(format!(
            "ours at {} and Java's at {} agree by the log between them{strays}",
            agreed.ours, agreed.javas
        ))
    }

    /// Takes a node's disk and starts it, and watches it get the leader's snapshot.
    fn wipe_and_watch(&mut self, id: i32) -> Result<std::thread::JoinHandle<Result<Received>>> {
        let other = (1..=3).find(|other| ![id, self.leader].contains(other));
        let parties = Parties {
            receiver: self.log_dir(id)?,
            leader: self.log_dir(self.leader)?,
            other: self.log_dir(other.context("three controllers")?)?,
        };
        self.quorum.end(id, End::Kill)?;
        self.quorum.wipe(id)?;
        let folder = self.quorum.dir().join("kept").join(format!("received-{id}"));
        let watch = download::watch(parties, folder);
        self.quorum.start(id)?;
        Ok(watch)
    }

    /// Waits until the node has its snapshot and the log from there, and checks what it got.
    fn received(
        &mut self,
        watch: std::thread::JoinHandle<Result<Received>>,
        slice: u64,
    ) -> Result<(Received, String)> {
        let received =
            watch.join().map_err(|_| anyhow::anyhow!("the thread that watches panicked"))??;
        let compared = logs::compare_committed(&mut self.quorum)?;
        self.steady()?;
        if received.committed <= 0 {
            bail!("nothing was committed meanwhile");
        }
        let slices = received.snapshot.file.size.div_ceil(slice);
        if slices > 100 && received.sizes_seen < 2 {
            bail!("{} came at once, not in {slices} slices", received.snapshot.id);
        }
        let figures = format!(
            "{}, {} slices, {} records committed meanwhile, {} bytes of log alike from there",
            speed(&received),
            slices,
            received.committed,
            compared.bytes
        );
        Ok((received, figures))
    }

    fn java_serves(&mut self, admin: &mut Admin) -> Result<(Received, String)> {
        let mut watch = None;
        admin.churn(PASSING, |line| {
            if line == "created 10" {
                watch = Some(self.wipe_and_watch(QUORATE)?);
            }
            self.look()
        })?;
        self.received(watch.context("topics were made")?, u64::from(SLICE_BYTES))
    }

    /// The other Java controller has nobody but Quorate for its election, and needs its disk for each commit.
    fn leader_dies(&mut self) -> Result<String> {
        let (before, log_dir) = (self.leader, self.log_dir(QUORATE)?);
        self.quorum.end(QUORATE, End::Kill)?;
        self.quorum.wipe(QUORATE)?;
        // Like a voter that has been away since the cluster began, it votes without records.
        self.quorum.end_empty_wait(&[QUORATE])?;
        self.quorum.start(QUORATE)?;
        let deadline = Instant::now() + TIMEOUT;
        let stored = loop {
            match download::unfinished(&log_dir)?.into_iter().max() {
                Some(stored) if stored > 0 => break stored,
                _ if logs::latest_snapshot(&log_dir)?.is_some() => break 0,
                _ if Instant::now() > deadline => bail!("Quorate asks for no snapshot"),
                _ => std::thread::sleep(Duration::from_millis(1)),
            }
        };
        self.quorum.end(before, End::Kill)?;
        self.elected(&[5 - before])?;
        self.caught_up(QUORATE)?;
        let latest = logs::latest_snapshot(&log_dir)?.context("Quorate got no snapshot")?;
        self.quorum.start(before)?;
        let compared = self.caught_up(before)?;
        self.steady()?;
        Ok(format!(
            "after {stored} bytes, and Quorate got {} of {} bytes, {} bytes of log alike",
            latest.id, latest.file.size, compared.bytes
        ))
    }

    fn quorate_goes_on(&mut self, admin: &mut Admin) -> Result<String> {
        let before = logs::latest_snapshot(&self.log_dir(QUORATE)?)?;
        let start = before.context("a snapshot")?.id.offset.0;
        let starts = self.churn_until(admin, &[QUORATE], start)?;
        logs::compare_committed(&mut self.quorum)?;
        self.steady()?;
        Ok(format!("at {starts:?}, {}", self.agree(self.leader)?))
    }

    /// The leading Java controller is killed; so is the other one, which comes back having fetched nothing, and votes.
    fn quorate_wins(&mut self) -> Result<String> {
        self.quorum.end(QUORATE, End::Terminate)?;
        self.quorum.replace(QUORATE, leader())?;
        self.quorum.start(QUORATE)?;
        self.caught_up(QUORATE)?;
        for _ in 0..6 {
            let java = self.steady().map(|_| self.leader)?;
            let other = 5 - java;
            self.quorum.end(java, End::Kill)?;
            self.quorum.end(other, End::Kill)?;
            self.quorum.start(other)?;
            self.elected(&[QUORATE, other])?;
            self.quorum.start(java)?;
            self.caught_up(java)?;
            if self.leader == QUORATE {
                return Ok(format!("epoch {}", self.epoch));
            }
        }
        bail!("Quorate does not get its turn");
    }

    fn quorate_serves(&mut self) -> Result<(Received, String)> {
        let log_dir = self.log_dir(QUORATE)?;
        let before = logs::latest_snapshot(&log_dir)?.context("a snapshot")?;
        wait_for("a snapshot that Quorate makes as a leader", TIMEOUT, || {
            self.look()?;
            let latest = logs::latest_snapshot(&log_dir)?;
            Ok(latest.filter(|latest| latest.id.offset > before.id.offset))
        })?;
        let watch = self.wipe_and_watch(WIPED)?;
        while !watch.is_finished() {
            self.look()?;
            std::thread::sleep(Duration::from_millis(200));
        }
        let slice = if asks_for_all(&self.release) { 8 << 20 } else { SLICE_BYTES };
        let received = self.received(watch, u64::from(slice))?;
        let log = self.quorum.node(QUORATE)?.log();
        let is_lost = |line: &str| line.starts_with("notappended ") || line.starts_with("unknown ");
        if let Some(lost) = matching_lines(&log, is_lost)?.first() {
            bail!("not every record was committed: {lost}");
        }
        Ok(received)
    }

    /// The Java controller that has all from Quorate's snapshot leads, with the broker at work. It knows each topic.
    fn wiped_leads(&mut self, admin: &mut Admin) -> Result<String> {
        self.quorum.end(QUORATE, End::Terminate)?;
        self.elected(&[2, 3])?;
        self.quorum.replace(QUORATE, follower())?;
        self.quorum.start(QUORATE)?;
        self.caught_up(QUORATE)?;
        if self.leader != WIPED {
            self.hand_to(WIPED)?;
        }
        admin.churn(PASSING, |_| self.look())?;
        admin.delete(0, KEPT / 2, |_| self.look())?;
        let compared = logs::compare_committed(&mut self.quorum)?;
        self.steady()?;
        Ok(format!("epoch {}, {} bytes alike, {}", self.epoch, compared.bytes, self.agree(WIPED)?))
    }

    /// Java starts on Quorate's directory as it is, under the same id, and Quorate on Java's.
    fn change_places(&mut self) -> Result<String> {
        let kept = self.quorum.dir().join("kept").join("made");
        let mut figures = Vec::new();
        for (id, plan) in [(QUORATE, java(&self.release)), (2, follower())] {
            self.quorum.end(id, End::Terminate)?;
            let log_dir = self.log_dir(id)?;
            let log = Log::open(&log_dir)?;
            let (first, end) = (log.start, log.end());
            if first == 0 {
                bail!("the log of {} begins at 0", self.quorum.node(id)?.name());
            }
            if id == QUORATE {
                std::fs::create_dir_all(&kept)?;
                for snapshot in &log.snapshots {
                    std::fs::copy(&snapshot.file.path, kept.join(snapshot.file.name()))?;
                }
            }
            self.quorum.replace(id, plan)?;
            self.quorum.start(id)?;
            self.caught_up(id)?;
            self.steady()?;
            let name = self.quorum.node(id)?.name();
            // It has made one of its own at the most: one that is received takes the place of a log that ends before it.
            let latest = logs::latest_snapshot(&log_dir)?.context("a snapshot")?;
            if latest.id.offset.0 > end {
                bail!("{name} got {}, and had no use for what it found below {end}", latest.id);
            }
            figures.push(format!("{name} on {first} to {end}"));
        }
        Ok(figures.join(", "))
    }

    /// Java leads with what Quorate's snapshot and log have, and with Quorate's vote.
    fn moved_leads(&mut self, admin: &mut Admin) -> Result<String> {
        self.hand_to(QUORATE)?;
        admin.churn(PASSING, |_| self.look())?;
        admin.delete(KEPT / 2, KEPT - KEPT / 2, |_| self.look())?;
        let compared = logs::compare_committed(&mut self.quorum)?;
        self.steady()?;
        Ok(format!("epoch {}, {} bytes alike", self.epoch, compared.bytes))
    }

    /// kafka-dump-log finds nothing wrong with what Quorate made, received or sent, and as many records as we do.
    fn dump(&self) -> Result<String> {
        let (mut files, mut count) = (0, 0);
        for folder in ["made", "received-1", "received-3"] {
            let folder = self.quorum.dir().join("kept").join(folder);
            let dump = dump_log::dump(&self.release, &folder)?;
            if !dump.complaints.is_empty() {
                bail!("kafka-dump-log complains: {:?}", dump.complaints);
            }
            for snapshot in Log::open(&folder)?.snapshots {
                let name = snapshot.file.name();
                // kafka-dump-log counts control records too.
                let counts = snapshot.batches().map(|it| Ok(u64::try_from(it?.record_count())?));
                let ours = counts.sum::<Result<u64>>()?;
                let theirs = dump.checkpoints.get(name).copied().unwrap_or_default();
                if ours != theirs {
                    bail!("kafka-dump-log finds {theirs} records in {name}, and we find {ours}");
                }
                files += 1;
                count += ours;
            }
        }
        Ok(format!("{count} records in {files} checkpoints for both readers"))
    }
}

fn speed(received: &Received) -> String {
    let size = received.snapshot.file.size;
    let seconds = received.took.as_secs_f64();
    // Bytes are few: a float has them all.
    let mega = f64::from(u32::try_from(size).unwrap_or(u32::MAX)) / 1e6;
    format!("{size} bytes in {seconds:.2} s ({:.1} MB/s)", mega / seconds.max(0.001))
}
