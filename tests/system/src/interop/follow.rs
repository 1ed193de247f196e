//! `cargo xtask interop follow`: a Quorate voter that never campaigns among Java controllers.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs::{self, Compared, Log};
use quorate_testkit::{End, NodeSpec, ProcessCluster, Release, SMALL_JVM, copy_dir};
use quorate_wire::batch::control_records;
use quorate_wire::control::ControlRecord;

use super::admin::{Admin, BROKER};
use super::{dump_log, say_errors};
use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop follow`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The Kafka releases for the second Java controller. The first runs the newest release.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', default_values_t = VERSIONS.map(str::to_owned))]
    versions: Vec<String>,
}

/// The Quorate node; the Java controllers are 1, of the newest release, and [`OTHER`].
const QUORATE: i32 = 3;
/// The Java controller of the scenario's release.
const OTHER: i32 = 2;

/// Runs each version with voters in the log, and the first of them with static voters too.
pub(super) fn cases(options: &Options) -> Vec<Case> {
    let dynamic = options.versions.iter().map(|version| (version, false));
    let runs = dynamic.chain(options.versions.first().map(|version| (version, true)));
    let cases = runs.map(|(version, is_static)| {
        let name = format!("interop::follow::{}", super::quorum_kind(is_static));
        Case::with_kafka(&name, version, move |stage, release| {
            let compared = Scenario::format(stage, release, is_static)?.run(stage)?;
            Ok(format!(
                "{} topics, {} records and {} bytes identical below the high watermark, an \
                 election decided by Quorate's vote, directories exchanged both ways",
                TOPICS + TOPICS / 2 + 2 * LATER_TOPICS,
                compared.records,
                compared.bytes
            ))
        })
    });
    cases.collect()
}

/// The number of topics in the first round of churn.
const TOPICS: u32 = 200;
/// Topics made with one controller down, and after the exchange of directories.
const LATER_TOPICS: u32 = 20;

/// Java's own timeouts are half of these, which a busy machine can exceed.
const TIMEOUTS: &str =
    "controller.quorum.election.timeout.ms=2000\ncontroller.quorum.fetch.timeout.ms=4000\n";

/// Small, so that every log has several. Production keys begin at 8 MiB.
const SEGMENT_BYTES: u32 = 128 << 10;

/// Timeouts and segments for a controller of a release; none is Quorate.
fn properties(release: Option<&Release>) -> String {
    let segments = match release.map(Release::family) {
        Some("4.0") => format!(
            "metadata.log.segment.min.bytes={SEGMENT_BYTES}\nmetadata.log.segment.bytes={SEGMENT_BYTES}\n"
        ),
        _ => format!("internal.metadata.log.segment.bytes={SEGMENT_BYTES}\n"),
    };
    format!("{TIMEOUTS}{segments}")
}

struct Scenario {
    /// The release of [`OTHER`], of the broker, and of the tools.
    release: Release,
    quorum: ProcessCluster,
}

impl Scenario {
    fn format(stage: &Stage, other: &Release, is_static: bool) -> Result<Scenario> {
        let newest = Release::installed(VERSIONS[0])?;
        let java = |release| NodeSpec::java(release).properties(&properties(Some(release)));
        let quorate =
            NodeSpec::quorate().properties(&properties(None)).properties("quorate.campaign=never");
        let builder = stage.builder().controllers([java(&newest), java(other), quorate]);
        let mut quorum = builder.static_voters(is_static).format()?;
        quorum.add_broker(BROKER, NodeSpec::java(other).properties(SMALL_JVM))?;
        Ok(Scenario { release: other.clone(), quorum })
    }

    fn run(mut self, stage: &Stage) -> Result<Compared> {
        let mut admin = stage.step_for("start", || {
            for id in [QUORATE, 1, 2] {
                self.quorum.start(id)?;
            }
            let now = self.quorum.wait_for_leader(0)?;
            let summary =
                format!("{} leads epoch {}", self.quorum.node(now.leader)?.name(), now.epoch);
            Ok((Admin::start(&self.release, &mut self.quorum)?, summary))
        })?;
        stage
            .step("topics, Quorate killed and back", || self.churn_and_kill(&mut admin, TOPICS))?;
        stage.step("Quorate's vote decides", || self.election(&mut admin))?;
        // Under the other leader now.
        stage.step("topics, Quorate killed and back", || {
            self.churn_and_kill(&mut admin, TOPICS / 2)
        })?;
        let compared = stage.step_for("logs compared", || {
            let compared = logs::compare_committed(&mut self.quorum)?;
            let summary = format!("{} bytes below offset {}", compared.bytes, compared.records);
            Ok((compared, summary))
        })?;
        drop(admin);
        stage.step("kafka-dump-log", || self.dump(&compared))?;
        stage.step("directories exchanged", || self.exchange(&compared))?;
        say_errors(&stage.name, &self.quorum)?;
        Ok(compared)
    }

    /// Topics come and go; Quorate is killed before most of them are made, and comes back.
    fn churn_and_kill(&mut self, admin: &mut Admin, topics: u32) -> Result<String> {
        let quorum = &mut self.quorum;
        admin.churn(topics, |line| {
            if line == "created 10" {
                quorum.end(QUORATE, End::Kill)?;
            } else if line == format!("created {topics}") {
                quorum.start(QUORATE)?;
            }
            quorum.check()
        })?;
        let compared = logs::compare_committed(quorum)?;
        let leader = quorum.wait_for_leader(0)?.leader;
        let leader = quorum.node(leader)?.name();
        Ok(format!(
            "{topics} topics made and deleted, {} records, {leader} leads",
            compared.records
        ))
    }

    /// The leading Java controller is killed: the other one needs Quorate's vote, and then its disk for each commit.
    fn election(&mut self, admin: &mut Admin) -> Result<String> {
        let before = self.quorum.wait_for_leader(0)?;
        if before.leader == QUORATE {
            bail!("Quorate leads, although it never campaigns");
        }
        self.quorum.end(before.leader, End::Kill)?;
        let after = self.quorum.wait_for_leader(before.epoch)?;
        let other = 3 - before.leader;
        if after.leader != other {
            bail!("node {} leads, where {other} should", after.leader);
        }
        admin.churn(LATER_TOPICS, |_| self.quorum.check())?;
        let log_dir = self.quorum.node(QUORATE)?.log_dir();
        let (leader, mut granting) =
            election(&Log::load(&log_dir)?, after.epoch)?.with_context(|| {
                format!("Quorate's log has no LeaderChange of epoch {}", after.epoch)
            })?;
        granting.sort_unstable();
        if leader != other || granting != [other, QUORATE] {
            bail!("epoch {} is led by {leader} with the votes of {granting:?}", after.epoch);
        }
        logs::compare_committed(&mut self.quorum)?;
        self.quorum.start(before.leader)?;
        // It is back, or there would be no majority without Quorate.
        logs::compare_committed(&mut self.quorum)?;
        Ok(format!(
            "{} took over in epoch {} with Quorate's vote",
            self.quorum.node(other)?.name(),
            after.epoch
        ))
    }

    /// kafka-dump-log must say of Quorate's directory what it says of Java's.
    fn dump(&mut self, had: &Compared) -> Result<String> {
        self.quorum.end_all()?;
        let log_dir = |id| Ok::<_, anyhow::Error>(self.quorum.node(id)?.log_dir());
        let (java, ours) = (log_dir(OTHER)?, log_dir(QUORATE)?);
        let (java, ours) = std::thread::scope(|scope| {
            let java = scope.spawn(|| dump_log::dump(&self.release, &java));
            let ours = dump_log::dump(&self.release, &ours);
            (java.join(), ours)
        });
        let java = java.map_err(|_| anyhow::anyhow!("the thread of kafka-dump-log panicked"))??;
        let ours = ours?;
        let new: Vec<&String> =
            ours.complaints.iter().filter(|line| !java.complaints.contains(line)).collect();
        if !new.is_empty() {
            bail!("kafka-dump-log complains of Quorate's directory alone: {new:?}");
        }
        // What was never committed may differ: a leader's last batch, as it was told to stop.
        let common = java.records.len().min(ours.records.len());
        let records_of = |dump: &dump_log::Dump| {
            dump.records.iter().filter(|line| line.starts_with('|')).count()
        };
        let least = records_of(&java).min(records_of(&ours));
        if i64::try_from(least)? < had.records {
            bail!("kafka-dump-log prints {least} records, {} are committed", had.records);
        }
        let differs = java.records.iter().zip(&ours.records).find(|(a, b)| a != b);
        if let Some((java, ours)) = differs {
            bail!("kafka-dump-log prints other records:\n  {java}\n  {ours}");
        }
        Ok(format!("{} lines alike, {} complaints about both", common, java.complaints.len()))
    }

    /// With all stopped, Java's [`OTHER`] gets a copy of Quorate's directory and Quorate one of Java's, each with its own
    /// identity in it.
    fn exchange(&mut self, had: &Compared) -> Result<String> {
        let mut before = Vec::new();
        for (id, from) in [(OTHER, QUORATE), (QUORATE, OTHER)] {
            let kept = self.quorum.dir().join(format!("kept-{from}"));
            std::fs::rename(self.quorum.node(from)?.data(), &kept)
                .with_context(|| kept.display().to_string())?;
            before.push((id, kept));
        }
        let mut begun = Vec::new();
        for (id, kept) in &before {
            let node = self.quorum.node(*id)?;
            copy_dir(kept, &node.data())?;
            // Java holds this file as its lock; it is no part of what is handed over.
            let lock = node.data().join(".lock");
            if lock.try_exists()? {
                std::fs::remove_file(&lock)?;
            }
            let identity = self.quorum.dir().join(format!("kept-{id}/meta.properties"));
            std::fs::copy(identity, node.data().join("meta.properties"))?;
            begun.push((*id, first_segment(&node.log_dir())?));
        }
        // These two first: what both had dropped nobody could give back. A first segment that one had fetched anew would be
        // another file.
        for id in [QUORATE, OTHER] {
            self.quorum.start(id)?;
        }
        let alone = logs::compare_committed(&mut self.quorum)?;
        if alone.records < had.records {
            bail!("{} records of {} are there after the exchange", alone.records, had.records);
        }
        for (id, first) in begun {
            if first_segment(&self.quorum.node(id)?.log_dir())? != first {
                bail!("{} has written its first segment anew", self.quorum.node(id)?.name());
            }
        }
        self.quorum.start(1)?;
        let mut admin = Admin::start(&self.release, &mut self.quorum)?;
        admin.churn(LATER_TOPICS, |_| self.quorum.check())?;
        let compared = logs::compare_committed(&mut self.quorum)?;
        std::thread::sleep(Duration::from_millis(500));
        self.quorum.check()?;
        drop(admin);
        self.quorum.end_all()?;
        Ok(format!("{} records", compared.records))
    }
}

/// Returns the leader and the granting voters in an epoch's LeaderChange record.
fn election(log: &Log, epoch: i32) -> Result<Option<(i32, Vec<i32>)>> {
    for batch in log.intact_batches().filter(|batch| batch.leader_epoch() == epoch) {
        for (_, record) in control_records(&batch)? {
            if let ControlRecord::LeaderChange(change) = record {
                let granting = change.granting_voters.iter().map(|voter| voter.voter_id).collect();
                return Ok(Some((change.leader_id, granting)));
            }
        }
    }
    Ok(None)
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
