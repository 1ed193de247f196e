//! The three controllers of one run, their elections, and the control.

use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Result, bail, ensure};
use quorate_admin::Connector;
use quorate_core::reasons::LEADER_HOST_SILENT;
use quorate_testkit::{NodeSpec, ProcessCluster, Signal, TIMEOUT, matching_lines, wait_for};

use super::{OUTCOME, Outcome, Probes, TASK, Task, links};
use crate::case::Stage;
use crate::network::{self, RAFT_PORT};

pub(super) const VOTERS: [u8; 3] = [1, 2, 3];

/// The time for the probes to connect and to measure the round trip. It exceeds a short SASL session.
const SETTLING: Duration = Duration::from_secs(5);

pub(super) struct Quorum<'a> {
    stage: &'a Stage,
    task: Task,
    cluster: ProcessCluster,
    failover: Duration,
    /// The leader at the start of the condition.
    pub(super) leader: u8,
    epoch: i32,
}

impl Quorum<'_> {
    /// Starts the voters, and runs the control.
    pub(super) fn start<'a>(stage: &'a Stage, spec: &NodeSpec) -> Result<Quorum<'a>> {
        Quorum::start_with(stage, Connector::plaintext(), |_| Ok(spec.clone()))
    }

    pub(super) fn start_with(
        stage: &Stage,
        connector: Connector,
        spec: impl Fn(u8) -> Result<NodeSpec>,
    ) -> Result<Quorum<'_>> {
        let task: Task = serde_json::from_slice(&fs::read(stage.binary.with_file_name(TASK))?)?;
        let mut specs = Vec::new();
        for node in VOTERS {
            let host = network::ip(node).to_string().leak();
            specs.push(spec(node)?.host(host).port(RAFT_PORT).within(&network::command(node)));
        }
        let mut builder = stage.builder().controllers(specs);
        if task.probes == Probes::Off {
            builder = builder.properties("quorate.leader.host.probe.enable=false");
        }
        let mut cluster = builder.start()?;
        cluster.set_connector(connector);
        let mut quorum =
            Quorum { stage, task, cluster, failover: Duration::ZERO, leader: 0, epoch: 0 };
        quorum.settle()?;
        // The fetch timeout can come first on a slow link, or while a SASL session is renewed.
        for _attempt in 0..5 {
            let has_hinted = quorum.lose_host()?;
            let should_hint = quorum.task.probes == Probes::On;
            ensure!(should_hint || !has_hinted, "the baseline probes its leader");
            quorum.settle()?;
            if has_hinted == should_hint {
                return Ok(quorum);
            }
        }
        bail!("the control failed: no lost host has started an early round")
    }

    fn settle(&mut self) -> Result<()> {
        self.cluster.wait_for_leader(self.epoch)?;
        self.cluster.wait_for_voters()?;
        thread::sleep(SETTLING);
        let view = self.cluster.wait_for_leader(self.epoch)?;
        self.leader = view.leader.try_into()?;
        self.epoch = view.epoch;
        Ok(())
    }

    /// Returns whether a follower has campaigned because of the probes.
    fn lose_host(&mut self) -> Result<bool> {
        const ELECTED: &str = "won the election";
        let leaders = self.count_lines(ELECTED)?;
        let hints = self.count_lines(LEADER_HOST_SILENT)?;
        links::isolate(self.leader)?;
        let lost_at = Instant::now();
        wait_for("a new leader", TIMEOUT, || {
            Ok((self.count_lines(ELECTED)? > leaders).then_some(()))
        })?;
        self.failover = lost_at.elapsed();
        network::heal()?;
        Ok(self.count_lines(LEADER_HOST_SILENT)? > hints)
    }

    /// Repeats `disturb` for the duration of the run, and reports the elections. `finish` ends the
    /// condition, and describes its effect.
    pub(super) fn endure(
        mut self,
        mut disturb: impl FnMut(&mut Self) -> Result<()>,
        finish: impl FnOnce(&Self) -> Result<String>,
    ) -> Result<()> {
        let hints = self.count_lines(LEADER_HOST_SILENT)?;
        let end = Instant::now() + Duration::from_secs(self.task.seconds);
        while Instant::now() < end {
            disturb(&mut self)?;
        }
        let outcome = Outcome {
            effect: finish(&self)?,
            elections: self.cluster.wait_for_leader(0)?.epoch - self.epoch,
            false_rounds: self.count_lines(LEADER_HOST_SILENT)? - hints,
            failover_ms: self.failover.as_millis(),
        };
        // The parent judges the run after its temporary files are gone.
        for node in self.cluster.nodes() {
            fs::copy(node.log(), self.stage.binary.with_file_name(format!("{}.log", node.id)))?;
        }
        Ok(fs::write(self.stage.binary.with_file_name(OUTCOME), serde_json::to_vec(&outcome)?)?)
    }

    pub(super) fn followers(&self) -> Vec<u8> {
        VOTERS.into_iter().filter(|node| *node != self.leader).collect()
    }

    pub(super) fn kill(&mut self, node: u8) -> Result<()> {
        self.cluster.node_mut(node.into())?.take_process()?.signal(Signal::KILL)
    }

    pub(super) fn pause(&mut self, nodes: &[u8], time: Duration) -> Result<()> {
        for &node in nodes {
            self.cluster.process(node.into())?.signal(Signal::STOP)?;
        }
        thread::sleep(time);
        nodes.iter().try_for_each(|&node| self.cluster.process(node.into())?.signal(Signal::CONT))
    }

    pub(super) fn count_lines(&self, text: &str) -> Result<usize> {
        let logs = self.cluster.nodes().map(|node| node.log());
        logs.map(|log| Ok(matching_lines(&log, |line| line.contains(text))?.len())).sum()
    }
}
