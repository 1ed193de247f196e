//! `cargo xtask interop follow` and `interop lead`: one Quorate voter and two Java controllers.
//!
//! In `follow`, Quorate never campaigns. In `lead`, timeouts alone decide who wins: Java's are
//! long, so that Quorate is ahead at the first start.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Result, anyhow, bail, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs::{self, Compared, Log};
use quorate_testkit::{
    End, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, copy_dir, wait_for,
};
use quorate_wire::batch::control_records;
use quorate_wire::control::ControlRecord;

use super::admin::{Admin, BROKER};
use super::dump_log::{self, Dump};
use super::{quorum_kind, say_errors};
use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop follow`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The Kafka releases to run. In `follow`, one Java controller always has the newest release.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', default_values_t = VERSIONS.map(str::to_owned))]
    versions: Vec<String>,
}

/// Flags of `cargo xtask interop lead`.
#[derive(clap::Args)]
pub(super) struct LeadOptions {
    #[command(flatten)]
    shared: Options,
    /// Lead for 10 s instead of 60, and change leaders twice instead of ten times. All releases but
    /// the first always run this way.
    #[arg(long)]
    quick: bool,
}

/// Quorate's id in `lead`. Of equally advanced followers, a resigning Java leader prefers the one
/// with the lowest id.
const LEADER: i32 = 1;
/// Quorate's id in `follow`.
const FOLLOWER: i32 = 3;
/// The Java controller that has the case's release in `follow`.
const OTHER: i32 = 2;

/// The number of topics in the first round of churn.
const TOPICS: u32 = 200;
/// The number of topics with one controller down, and after the exchange of directories.
const LATER_TOPICS: u32 = 20;

/// Java's own timeouts are half of these, which a busy machine can exceed.
const TIMEOUTS: &str =
    "controller.quorum.election.timeout.ms=2000\ncontroller.quorum.fetch.timeout.ms=4000\n";

/// Small, so that every log has several. Production keys begin at 8 MiB.
const SEGMENT_BYTES: u32 = 128 << 10;

pub(super) fn follow_cases(options: &Options) -> Vec<Case> {
    cases("follow", options, |stage, release, is_static, _| follow(stage, release, is_static))
}

pub(super) fn lead_cases(options: &LeadOptions) -> Vec<Case> {
    let quick = options.quick;
    cases("lead", &options.shared, move |stage, release, is_static, is_first| {
        lead(stage, release, is_static, quick || !is_first)
    })
}

/// Runs each release with voters in the log, and the first one with static voters too. `work` is
/// told whether the voters are static, and whether this is the first case.
fn cases(
    name: &str,
    options: &Options,
    work: impl Fn(&Stage, &Release, bool, bool) -> Result<String> + Copy + Send + 'static,
) -> Vec<Case> {
    let dynamic = options.versions.iter().map(|version| (version, false));
    let runs = dynamic.chain(options.versions.first().map(|version| (version, true)));
    let cases = runs.enumerate().map(|(index, (version, is_static))| {
        let name = format!("interop::{name}::{}", quorum_kind(is_static));
        Case::with_kafka(&name, version, move |stage, release| {
            work(stage, release, is_static, index == 0)
        })
    });
    cases.collect()
}

fn follow(stage: &Stage, release: &Release, is_static: bool) -> Result<String> {
    let java = |release: &Release| NodeSpec::java(release).properties(&segments(release.family()));
    let quorate =
        NodeSpec::quorate().properties(&segments("")).properties("quorate.campaign=never");
    let specs = [java(&Release::installed(VERSIONS[0])?), java(release), quorate];
    let mut quorum = Quorum::format(stage, specs.map(|it| it.properties(TIMEOUTS)), is_static)?;
    quorum.cluster.add_broker(BROKER, NodeSpec::java(release).properties(SMALL_JVM))?;
    let mut admin = stage.step_for("start", || {
        let leader = quorum.start([FOLLOWER, 1, OTHER])?;
        let summary = format!("{} leads epoch {}", quorum.name(leader)?, quorum.epoch);
        Ok((Admin::start(release, &mut quorum.cluster)?, summary))
    })?;
    let churn = "topics, Quorate killed and back";
    stage.step(churn, || quorum.churn_and_kill(&mut admin, TOPICS))?;
    stage.step("Quorate's vote decides", || quorum.decide_election(&mut admin))?;
    // The other Java controller leads now.
    stage.step(churn, || quorum.churn_and_kill(&mut admin, TOPICS / 2))?;
    let compared = quorum.compare()?;
    drop(admin);
    stage.step("kafka-dump-log", || quorum.compare_dumps(release, compared.records))?;
    stage.step("directories exchanged", || quorum.exchange(release, compared.records))?;
    say_errors(&stage.name, &quorum.cluster)?;
    Ok(format!(
        "{} topics, {}, an election decided by Quorate's vote, directories exchanged both ways",
        TOPICS + TOPICS / 2 + 2 * LATER_TOPICS,
        identical(&compared)
    ))
}

fn lead(stage: &Stage, release: &Release, is_static: bool, is_quick: bool) -> Result<String> {
    let (seconds, rounds) = if is_quick { (10, 2) } else { (60, 10) };
    let java = NodeSpec::java(release)
        .properties("controller.quorum.election.timeout.ms=5000")
        .properties("controller.quorum.fetch.timeout.ms=4000");
    let quorate = NodeSpec::quorate()
        .args(&["--workload", "inflight=8,size=100,rate=200"])
        .properties("controller.quorum.election.timeout.ms=300");
    let mut quorum = Quorum::format(stage, [quorate, java.clone(), java], is_static)?;
    stage.step("Quorate wins an election", || {
        // A JVM that starts more slowly than its election timeout campaigns at once.
        if quorum.start([LEADER, 2, 3])? != LEADER {
            quorum.epoch = quorum.cluster.elect(LEADER)?.epoch;
        }
        quorum.compare().map(|_| format!("epoch {}", quorum.epoch))
    })?;
    stage.step(&format!("Quorate leads for {seconds} s"), || quorum.keep_leading(seconds))?;
    let mut elections = 0;
    for round in 0..rounds {
        // Each side ends in both ways.
        let how = [End::Terminate, End::Kill];
        let (ours, theirs) = (how[round % 2], how[(round / 2 + round) % 2]);
        let name =
            format!("takeover {} of {rounds}, Quorate by {ours:?}, Java by {theirs:?}", round + 1);
        elections += stage.step_for(&name, || quorum.there_and_back(ours, theirs))?;
    }
    let compared = quorum.compare()?;
    quorum.cluster.end_all()?;
    let node = quorum.cluster.node(LEADER)?;
    let acknowledged = logs::check_acknowledged(&[node.log()], &node.log_dir())?;
    say_errors(&stage.name, &quorum.cluster)?;
    Ok(format!(
        "Quorate led for {seconds} s, {rounds} times there and back in {elections} elections, {}, \
         {acknowledged} records acknowledged and all there",
        identical(&compared)
    ))
}

/// Returns the properties for small segments in a release family. Quorate has the newest keys.
fn segments(family: &str) -> String {
    match family {
        "4.0" => format!(
            "metadata.log.segment.min.bytes={SEGMENT_BYTES}\nmetadata.log.segment.bytes={SEGMENT_BYTES}"
        ),
        _ => format!("internal.metadata.log.segment.bytes={SEGMENT_BYTES}"),
    }
}

fn identical(Compared { records, bytes, .. }: &Compared) -> String {
    format!("{records} records and {bytes} bytes identical below the high watermark")
}

struct Quorum {
    cluster: ProcessCluster,
    /// The epoch of the last leader that was seen.
    epoch: i32,
}

impl Quorum {
    fn format(stage: &Stage, specs: [NodeSpec; 3], is_static: bool) -> Result<Quorum> {
        let cluster = stage.builder().controllers(specs).static_voters(is_static).format()?;
        Ok(Quorum { cluster, epoch: 0 })
    }

    /// Starts the voters in this order, and returns their leader.
    fn start(&mut self, ids: [i32; 3]) -> Result<i32> {
        ids.into_iter().try_for_each(|id| self.cluster.start(id))?;
        self.leader_after(0)
    }

    /// Waits for the leader of a later epoch.
    fn leader_after(&mut self, epoch: i32) -> Result<i32> {
        let now = self.cluster.wait_for_leader(epoch)?;
        self.epoch = now.epoch;
        Ok(now.leader)
    }

    /// Checks that the running voters have the same log below the high watermark.
    fn compare(&mut self) -> Result<Compared> {
        logs::compare_committed(&mut self.cluster)
    }

    /// Starts a voter, and compares the logs once it has caught up.
    fn rejoin(&mut self, id: i32) -> Result<Compared> {
        self.cluster.start(id)?;
        self.compare()
    }

    fn name(&self, id: i32) -> Result<String> {
        Ok(self.cluster.node(id)?.name())
    }

    /// Creates and deletes topics. Quorate is down while most of them are created.
    fn churn_and_kill(&mut self, admin: &mut Admin, topics: u32) -> Result<String> {
        admin.churn(topics, |line| {
            if line == "created 10" {
                self.cluster.end(FOLLOWER, End::Kill)?;
            } else if line == format!("created {topics}") {
                self.cluster.start(FOLLOWER)?;
            }
            self.cluster.check()
        })?;
        let (records, leader) = (self.compare()?.records, self.leader_after(0)?);
        Ok(format!("{topics} topics, {records} records, {} leads", self.name(leader)?))
    }

    /// Kills the Java leader. The other one needs Quorate's vote, and its disk for each commit.
    fn decide_election(&mut self, admin: &mut Admin) -> Result<String> {
        let killed = self.leader_after(0)?;
        ensure!(killed != FOLLOWER, "Quorate leads, although it never campaigns");
        self.cluster.end(killed, End::Kill)?;
        let (leader, other) = (self.leader_after(self.epoch)?, 3 - killed);
        ensure!(leader == other, "node {leader} leads instead of node {other}");
        admin.churn(LATER_TOPICS, |_| self.cluster.check())?;
        let (log, epoch) = (Log::load(&self.cluster.node(FOLLOWER)?.log_dir())?, self.epoch);
        let (leader, mut votes) = election(&log, epoch)?;
        votes.sort_unstable();
        ensure!(
            leader == other && votes == [other, FOLLOWER],
            "epoch {epoch} is led by {leader} with the votes of {votes:?}"
        );
        self.compare()?;
        // Without this voter there would be no majority while Quorate is down.
        self.rejoin(killed)?;
        Ok(format!("{} took over in epoch {epoch} with Quorate's vote", self.name(other)?))
    }

    /// Stops all nodes. kafka-dump-log must print the same for Quorate's directory as for Java's.
    fn compare_dumps(&mut self, release: &Release, committed: i64) -> Result<String> {
        self.cluster.end_all()?;
        let (java, ours) =
            (self.cluster.node(OTHER)?.log_dir(), self.cluster.node(FOLLOWER)?.log_dir());
        let (ours, java) = thread::scope(|scope| {
            let java = scope.spawn(|| dump_log::dump(release, &java));
            (dump_log::dump(release, &ours), java.join())
        });
        let (ours, java) = (ours?, java.map_err(|_| anyhow!("kafka-dump-log's thread panicked"))??);
        let new = Vec::from_iter(ours.complaints.iter().filter(|it| !java.complaints.contains(it)));
        ensure!(new.is_empty(), "kafka-dump-log reports errors only for Quorate: {new:?}");
        let count = |dump: &Dump| dump.records.iter().filter(|line| line.starts_with('|')).count();
        let least = i64::try_from(count(&java).min(count(&ours)))?;
        ensure!(least >= committed, "kafka-dump-log prints {least} of {committed} records");
        // One log may be longer, by the uncommitted last batch of a leader that was stopping.
        for (java, ours) in java.records.iter().zip(&ours.records) {
            ensure!(java == ours, "kafka-dump-log prints other records:\n  {java}\n  {ours}");
        }
        Ok(format!("{least} records alike, {} errors for both", java.complaints.len()))
    }

    /// Gives Quorate and [`OTHER`] a copy of each other's directory. Each keeps its identity.
    fn exchange(&mut self, release: &Release, committed: i64) -> Result<String> {
        let dir = self.cluster.dir().to_owned();
        let kept = |id| dir.join(format!("kept-{id}"));
        for id in [FOLLOWER, OTHER] {
            fs::rename(self.cluster.node(id)?.data(), kept(id))?;
        }
        let mut first_segments = Vec::new();
        for (id, from) in [(FOLLOWER, OTHER), (OTHER, FOLLOWER)] {
            let node = self.cluster.node(id)?;
            copy_dir(&kept(from), &node.data())?;
            // The lock file is not part of what is handed over.
            let lock = node.data().join(".lock");
            if lock.try_exists()? {
                fs::remove_file(&lock)?;
            }
            fs::copy(kept(id).join("meta.properties"), node.data().join("meta.properties"))?;
            first_segments.push((id, first_segment(&node.log_dir())?));
        }
        // These two start alone, so that no node can restore records that both have dropped.
        self.cluster.start(FOLLOWER)?;
        let records = self.rejoin(OTHER)?.records;
        ensure!(records >= committed, "{records} of {committed} records survived the exchange");
        for (id, before) in first_segments {
            let is_kept = first_segment(&self.cluster.node(id)?.log_dir())? == before;
            ensure!(is_kept, "{} has written its first segment again", self.name(id)?);
        }
        self.cluster.start(1)?;
        let mut admin = Admin::start(release, &mut self.cluster)?;
        admin.churn(LATER_TOPICS, |_| self.cluster.check())?;
        let compared = self.compare()?;
        thread::sleep(Duration::from_millis(500));
        self.cluster.check()?;
        drop(admin);
        self.cluster.end_all().map(|()| identical(&compared))
    }

    /// Checks that Quorate keeps committing in its epoch.
    fn keep_leading(&mut self, seconds: u64) -> Result<String> {
        let end = Instant::now() + Duration::from_secs(seconds);
        let mut last = 0;
        while Instant::now() < end {
            let now = wait_for(&format!("a high watermark above {last}"), TIMEOUT, || {
                let now = self.cluster.describe()?;
                Ok(now.filter(|now| now.high_watermark > last || now.epoch != self.epoch))
            })?;
            let (leader, epoch) = (now.leader, now.epoch);
            ensure!(leader == LEADER && epoch == self.epoch, "node {leader} won epoch {epoch}");
            last = now.high_watermark;
            thread::sleep(Duration::from_secs(1));
        }
        Ok(identical(&self.compare()?))
    }

    /// Ends and restarts each leader until Quorate leads again. Returns the number of elections.
    fn there_and_back(&mut self, ours: End, theirs: End) -> Result<(u32, String)> {
        let mut leader = LEADER;
        for elections in 1..=13 {
            self.cluster.end(leader, if leader == LEADER { ours } else { theirs })?;
            // A Java follower that has fetched rejects pre-votes until its fetch timeout, and then
            // campaigns at once. Only a restart of that follower gives Quorate a chance.
            if leader != LEADER && theirs == End::Kill {
                let other = 5 - leader;
                self.cluster.end(other, End::Kill)?;
                self.cluster.start(other)?;
            }
            let next = self.leader_after(self.epoch)?;
            self.rejoin(leader)?;
            if next == LEADER {
                return Ok((elections, format!("{elections} elections, epoch {}", self.epoch)));
            }
            leader = next;
        }
        bail!("Quorate has not won any of 13 elections")
    }
}

/// Returns the leader and the granting voters in an epoch's LeaderChange record.
fn election(log: &Log, epoch: i32) -> Result<(i32, Vec<i32>)> {
    for batch in log.intact_batches().filter(|batch| batch.leader_epoch() == epoch) {
        for (_, record) in control_records(&batch)? {
            if let ControlRecord::LeaderChange(change) = record {
                let granting = change.granting_voters.iter().map(|voter| voter.voter_id).collect();
                return Ok((change.leader_id, granting));
            }
        }
    }
    bail!("Quorate's log has no LeaderChange of epoch {epoch}")
}

/// Identifies the first segment by inode, size and modification time. It must not be active.
fn first_segment(log_dir: &Path) -> Result<(u64, u64, SystemTime)> {
    let segments = Log::open(log_dir)?.segments;
    let [(_, first), _, ..] = segments.as_slice() else {
        bail!("{} has {} segments, not several", log_dir.display(), segments.len());
    };
    let metadata = first.path.metadata()?;
    Ok((metadata.ino(), metadata.len(), metadata.modified()?))
}
