//! `cargo xtask interop creation`: empty Quorate voters create a cluster with empty Java voters.

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, ProcessCluster, Release, SMALL_JVM, logs};

use super::{BROKER_VERSIONS, quorum_kind};
use crate::case::{Case, Stage};

/// The last release whose controllers know no pre-vote.
const WITHOUT_PRE_VOTE: &str = "3.9.2";

pub(super) fn cases() -> Vec<Case> {
    let mut cases = Vec::new();
    for is_static in [true, false] {
        let name = |java: &str| format!("interop::creation::{java}-{}", quorum_kind(is_static));
        for (java, count, version) in [
            ("minority", 1, BROKER_VERSIONS[0]),
            ("majority", 2, BROKER_VERSIONS[0]),
            ("majority", 2, WITHOUT_PRE_VOTE),
        ] {
            cases.push(Case::with_kafka(&name(java), version, move |stage, release| {
                wait_for_creation(&mut start(stage, release, count, is_static)?)
            }));
        }
        cases.push(Case::with_kafka(&name("minority"), WITHOUT_PRE_VOTE, move |stage, release| {
            beside_old_minority(stage, release, is_static)
        }));
    }
    cases
}

/// Starts three empty voters, of which the last `java_voters` run Java.
fn start(
    stage: &Stage,
    release: &Release,
    java_voters: usize,
    is_static: bool,
) -> Result<ProcessCluster> {
    let mut specs = vec![NodeSpec::quorate(); 3 - java_voters];
    specs.resize(3, NodeSpec::java(release).properties(SMALL_JVM));
    stage.builder().controllers(specs).static_voters(is_static).start()
}

/// An empty voter acknowledges no record while it waits, so each has then ended its wait.
fn wait_for_creation(cluster: &mut ProcessCluster) -> Result<String> {
    let quorum = cluster.wait_for_voters()?;
    logs::compare_committed(cluster)?;
    Ok(format!("{} leads epoch {}", cluster.node(quorum.leader)?.name(), quorum.epoch))
}

fn beside_old_minority(stage: &Stage, release: &Release, is_static: bool) -> Result<String> {
    let cluster = &mut start(stage, release, 1, is_static)?;
    for id in [1, 2] {
        cluster.wait_for_log(id, "The voters 3 run Kafka 3.9 or older")?;
    }
    ensure!(cluster.describe()?.is_none(), "the voters have elected a leader");
    // The message's step: Java on a majority.
    cluster.end(2, End::Terminate)?;
    cluster.replace(2, NodeSpec::java(release).properties(SMALL_JVM))?;
    cluster.start(2)?;
    Ok(format!("the voters waited; with a second Java voter, {}", wait_for_creation(cluster)?))
}
