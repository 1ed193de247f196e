//! `cargo xtask interop slow-link`: a voter with default settings catches up from a Java leader,
//! although one Fetch response takes longer than every timeout.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_testkit::logs::Log;
use quorate_testkit::{
    End, NO_IDLE_WRITES, NO_SNAPSHOTS, NodeSpec, Probe, Release, SMALL_JVM, SlowLink, TIMEOUT,
    matching_lines, wait_for,
};

use super::BROKER_VERSIONS;
use crate::case::{Case, Stage};

const BYTES_PER_SECOND: u32 = 250_000;

/// Flags of `cargo xtask interop slow-link`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The releases of the Java leader. Before 4.3 it ignores the size that a Fetch requests.
    #[arg(long, value_delimiter = ',', default_values_t = BROKER_VERSIONS.map(str::to_owned))]
    versions: Vec<String>,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    super::per_release("interop::slow-link", &options.versions, run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let version = release.version();
    let writer = NodeSpec::quorate().args(&["--workload", "inflight=8,size=10000,rate=100"]);
    let follower = NodeSpec::quorate().properties("quorate.campaign=never");
    let mut cluster = stage
        .builder()
        .controllers([writer, follower, NodeSpec::quorate()])
        .release(release)
        .static_voters(true)
        .properties(NO_SNAPSHOTS)
        .properties(NO_IDLE_WRITES)
        .format()?;
    let mut probe = Probe::new(cluster.port(1)?);
    cluster.end_empty_wait(&[1, 2])?;
    cluster.start(1)?;
    cluster.start(2)?;
    wait_for("a backlog of 2 MB", TIMEOUT, || {
        Ok(cluster.describe()?.filter(|now| now.high_watermark > 210))
    })?;
    // A leader sends records before it writes them. Node 2 does not campaign, so it would block
    // the next election if it ended with the longer log.
    cluster.end(2, End::Kill)?;
    let follower_end = Log::load(&cluster.node(2)?.log_dir())?.end();
    let leader_dir = cluster.node(1)?.log_dir();
    wait_for("the leader to write what it has sent", TIMEOUT, || {
        Ok((Log::load(&leader_dir)?.end() >= follower_end).then_some(()))
    })?;
    cluster.kill_all();

    let link = SlowLink::start(cluster.port(1)?, BYTES_PER_SECOND)?;
    let slow = format!("127.0.0.1:{}", link.port());
    let voters = cluster.quorum_property().replace(&cluster.node(1)?.endpoint(), &slow);
    let java = NodeSpec::java(release).properties(SMALL_JVM).properties(&voters);
    cluster.replace(1, java.properties(&format!("advertised.listeners=CONTROLLER://{slow}")))?;
    cluster.replace(3, NodeSpec::quorate().properties(&voters))?;
    cluster.start(1)?;
    cluster.start(2)?;
    let end = cluster.wait_for_leader(0)?.high_watermark;
    let segment = cluster.node(1)?.log_dir().join("00000000000000000000.log");
    let backlog = usize::try_from(segment.metadata()?.len())?;

    let (began, carried_before) = (Instant::now(), link.carried());
    cluster.start(3)?;
    wait_for("node 3 catches up", TIMEOUT, || {
        cluster.check()?;
        Ok(probe.describe().ok().flatten().filter(|now| now.log_ends.get(2) >= Some(&end)))
    })?;
    let (seconds, carried) = (began.elapsed().as_secs_f64(), link.carried() - carried_before);
    ensure!(
        (backlog * 9 / 10..backlog * 3 / 2).contains(&carried),
        "{version}: the link carried {carried} bytes for a log of {backlog}"
    );
    let warnings = matching_lines(&cluster.node(3)?.log(), |line| line.contains("slow link"))?;
    ensure!(!warnings.is_empty(), "{version}: node 3 did not warn about the slow link");
    Ok(format!("{version}: {} kB in {seconds:.1} s", backlog / 1000))
}
