//! `cargo xtask interop lead`: a Quorate leader of Java followers, and leadership to and fro.
//!
//! Who wins is arranged by timeouts alone. Java's are long, so that Quorate is ahead at the first start. A Java controller
//! that was fetching refuses pre-votes until its own fetch timeout, and then asks at once itself, so that Quorate would
//! never follow on a Java leader that was killed: in such a turn the other Java controller is killed too, and started
//! again, when it has not fetched yet.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs;
use quorate_testkit::{Description, End, NodeSpec, ProcessCluster, Release, TIMEOUT, wait_for};

use super::say_errors;
use crate::case::{Case, Stage};

/// Flags of `cargo xtask interop lead`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The Kafka releases for the Java followers. All but the first run as with --quick.
    #[arg(long, value_name = "VERSIONS", value_delimiter = ',', default_values_t = VERSIONS.map(str::to_owned))]
    versions: Vec<String>,
    /// Lead for 10 s instead of 60, and change leaders twice instead of ten times.
    #[arg(long)]
    quick: bool,
}

/// The Quorate node; the Java controllers are 2 and 3. Of followers that are equally far a Java leader that resigns prefers
/// the one with the lowest id.
const QUORATE: i32 = 1;

/// What Quorate appends while it leads.
const WORKLOAD: &str = "inflight=8,size=100,rate=200";

/// Runs each version with voters in the log, and the first of them with static voters too.
pub(super) fn cases(options: &Options) -> Vec<Case> {
    let case = |version: &String, is_static, is_quick| {
        let name = format!("interop::lead::{}", super::quorum_kind(is_static));
        Case::with_kafka(&name, version, move |stage, release| {
            run(stage, release, is_static, is_quick)
        })
    };
    let versions = options.versions.iter().enumerate();
    let dynamic = versions.map(|(at, version)| case(version, false, options.quick || at > 0));
    dynamic.chain(options.versions.first().map(|version| case(version, true, true))).collect()
}

fn run(stage: &Stage, release: &Release, is_static: bool, is_quick: bool) -> Result<String> {
    let (seconds, rounds) = if is_quick { (10, 2) } else { (60, 10) };
    let mut lead = Lead::format(stage, release, is_static)?;
    stage.step("Quorate wins an election", || lead.win())?;
    stage.step(&format!("Quorate leads for {seconds} s"), || lead.lead(seconds))?;
    let mut takeovers = 0;
    for round in 0..rounds {
        // In turn, so that each side ends in both ways.
        let how = [End::Terminate, End::Kill];
        let (ours, theirs) = (how[round % 2], how[(round / 2 + round) % 2]);
        let step_name =
            format!("takeover {} of {rounds}, Quorate by {ours:?}, Java by {theirs:?}", round + 1);
        takeovers += stage.step_for(&step_name, || lead.there_and_back(ours, theirs))?;
    }
    let figures = stage.step_for("promises kept", || lead.finish().map(|it| (it.clone(), it)))?;
    say_errors(&stage.name, &lead.quorum)?;
    Ok(format!(
        "Quorate led for {seconds} s, {rounds} times there and back in {takeovers} elections, {figures}"
    ))
}

struct Lead {
    quorum: ProcessCluster,
    /// The last leader's.
    epoch: i32,
}

impl Lead {
    fn format(stage: &Stage, release: &Release, is_static: bool) -> Result<Lead> {
        let java = NodeSpec::java(release)
            .properties("controller.quorum.election.timeout.ms=5000")
            .properties("controller.quorum.fetch.timeout.ms=4000");
        let quorate = NodeSpec::quorate()
            .args(&["--workload", WORKLOAD])
            .properties("controller.quorum.election.timeout.ms=300");
        let builder = stage.builder().controllers([quorate, java.clone(), java]);
        let quorum = builder.static_voters(is_static).format()?;
        Ok(Lead { quorum, epoch: 0 })
    }

    /// Waits for the leader of a later epoch.
    fn next_leader(&mut self) -> Result<Description> {
        let now = self.quorum.wait_for_leader(self.epoch)?;
        self.epoch = now.epoch;
        Ok(now)
    }

    fn win(&mut self) -> Result<String> {
        for id in [QUORATE, 2, 3] {
            self.quorum.start(id)?;
        }
        let mut now = self.next_leader()?;
        if now.leader != QUORATE {
            // A JVM that starts more slowly than its election timeout campaigns at once.
            now = self.quorum.elect(QUORATE)?;
            self.epoch = now.epoch;
        }
        logs::compare_committed(&mut self.quorum)?;
        Ok(format!("epoch {}", now.epoch))
    }

    fn lead(&mut self, seconds: u64) -> Result<String> {
        let end = Instant::now() + Duration::from_secs(seconds);
        let mut last = 0;
        while Instant::now() < end {
            let now = wait_for(&format!("a high watermark above {last}"), TIMEOUT, || {
                let now = self.quorum.describe()?;
                Ok(now.filter(|now| now.high_watermark > last || now.epoch != self.epoch))
            })?;
            if now.leader != QUORATE || now.epoch != self.epoch {
                bail!("node {} leads epoch {}, without a reason", now.leader, now.epoch);
            }
            last = now.high_watermark;
            std::thread::sleep(Duration::from_secs(1));
        }
        let compared = logs::compare_committed(&mut self.quorum)?;
        Ok(format!("{} records, {} bytes identical", compared.records, compared.bytes))
    }

    /// Quorate ends and a Java controller takes over; it ends too, and so on until Quorate leads again. Everybody is
    /// back at the end of each turn. Counts the elections.
    fn there_and_back(&mut self, ours: End, theirs: End) -> Result<(u32, String)> {
        let mut elections = 0;
        let mut leader = QUORATE;
        loop {
            let how = if leader == QUORATE { ours } else { theirs };
            self.quorum.end(leader, how)?;
            if leader != QUORATE && how == End::Kill {
                let other = 5 - leader;
                self.quorum.end(other, End::Kill)?;
                self.quorum.start(other)?;
            }
            let now = self.next_leader()?;
            elections += 1;
            self.quorum.start(leader)?;
            logs::compare_committed(&mut self.quorum)?;
            leader = now.leader;
            if leader == QUORATE {
                return Ok((elections, format!("{elections} elections, epoch {}", now.epoch)));
            }
            if elections > 12 {
                bail!("Quorate does not get its turn: {elections} elections");
            }
        }
    }

    /// All logs are the same below the high watermark, and every record that Quorate acknowledged is where it said.
    fn finish(&mut self) -> Result<String> {
        let compared = logs::compare_committed(&mut self.quorum)?;
        self.quorum.end_all()?;
        let node = self.quorum.node(QUORATE)?;
        let log = node.log();
        let acknowledged = logs::check_acknowledged(&[log], &node.log_dir())?;
        Ok(format!(
            "{} bytes identical below offset {}, {} records acknowledged and all there",
            compared.bytes, compared.records, acknowledged
        ))
    }
}
