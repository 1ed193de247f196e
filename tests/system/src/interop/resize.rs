//! `cargo xtask interop resize`: the manual's changes of a static quorum, with Java voters. The
//! leader is killed after each step.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::logs;
use quorate_testkit::{
    End, NO_SNAPSHOTS, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, stdout_of, wait_for,
};

use super::BROKER_VERSIONS;
use crate::case::{Case, Stage};
use crate::step::step;

pub(super) fn cases() -> Vec<Case> {
    let resizes = [("old-java-voter", 2), ("new-java-voter", 4)].map(|(name, java)| {
        let name = format!("interop::resize::{name}");
        Case::with_kafka(&name, BROKER_VERSIONS[0], move |stage, release| {
            resize(stage, release, java)
        })
    });
    resizes.into()
}

struct Quorum {
    cluster: ProcessCluster,
    java: (i32, NodeSpec),
    kills: usize,
}

/// Goes from three voters to four, replaces a disk, and goes back.
fn resize(stage: &Stage, release: &Release, java: i32) -> Result<String> {
    let builder = stage.builder().controllers(vec![NodeSpec::quorate(); 4]).release(release);
    let cluster = builder.static_voters(true).properties(NO_SNAPSHOTS).format()?;
    let java = (java, NodeSpec::java(release).properties(SMALL_JVM));
    let mut quorum = Quorum { cluster, java, kills: 0 };
    (1..=3).try_for_each(|id| quorum.restart(id, 3))?;
    quorum.catch_up()?;
    [4, 1, 2, 3].into_iter().try_for_each(|id| quorum.change(stage, id, 4))?;
    step(&stage.name, "node 3 gets a new disk", || {
        let cluster = &mut quorum.cluster;
        cluster.end(3, End::Kill)?;
        let node = cluster.node(3)?;
        fs::remove_dir_all(node.data())?;
        let mut format = Command::new(&stage.binary);
        format.args(["format", "--repair", "--cluster-id", cluster.cluster_id()]);
        stdout_of(format.arg(node.config()))?;
        cluster.start(3)?;
        let result = quorum.kill_leader()?;
        quorum.cluster.wait_for_log(3, "the repair is complete").map(|()| result)
    })?;
    (1..=3).try_for_each(|id| quorum.change(stage, id, 3))?;
    quorum.cluster.end(4, End::Terminate)?;
    quorum.kill_leader()?;
    let voters = quorum.cluster.wait_for_voters()?.voters;
    ensure!(voters == [1, 2, 3], "the voters are {voters:?}");
    Ok(format!("three voters to four and back, with {} kills of the leader", quorum.kills))
}

impl Quorum {
    fn change(&mut self, stage: &Stage, id: i32, voters: i32) -> Result<()> {
        step(&stage.name, &format!("node {id} gets a list of {voters}"), || {
            self.restart(id, voters)?;
            self.catch_up()?;
            self.kill_leader()
        })
    }

    /// Starts a node with the voters 1 to `voters`.
    fn restart(&mut self, id: i32, voters: i32) -> Result<()> {
        if self.cluster.node(id)?.is_running() {
            self.cluster.end(id, End::Terminate)?;
        }
        let listed = self.cluster.controllers().filter(|node| node.id <= voters);
        let list = Vec::from_iter(listed.map(|node| format!("{}@{}", node.id, node.endpoint())));
        let spec = if id == self.java.0 { self.java.1.clone() } else { NodeSpec::quorate() };
        let list = format!("controller.quorum.voters={}", list.join(","));
        self.cluster.replace(id, spec.properties(&list))?;
        self.cluster.start(id)
    }

    fn kill_leader(&mut self) -> Result<String> {
        let before = self.cluster.wait_for_leader(0)?;
        self.cluster.end(before.leader, End::Kill)?;
        self.cluster.start(before.leader)?;
        self.kills += 1;
        let after = self.cluster.wait_for_leader(before.epoch)?;
        self.catch_up()?;
        Ok(format!("node {} succeeds node {}", after.leader, before.leader))
    }

    /// Waits until every running node has the same log, up to a record that is yet to be written.
    fn catch_up(&mut self) -> Result<()> {
        let before = self.cluster.wait_for_leader(0)?.high_watermark;
        wait_for("a commit", TIMEOUT, || {
            Ok(self.cluster.describe()?.filter(|now| now.high_watermark > before))
        })?;
        logs::compare_committed(&mut self.cluster).map(drop)
    }
}
