//! A cluster of child processes: starting, stopping and observing its nodes.

mod brokers;
mod failover;
mod setup;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_admin::{Admin, Connector, block_on};

pub use self::setup::ClusterBuilder;
use crate::kafka::Release;
use crate::node::Node;
use crate::probe::{Description, Probe};
use crate::process::{End, Process, matching_lines, stdout_of};
use crate::usage::{self, Usage};
use crate::wait::{TIMEOUT, wait_for};

/// Quorate controllers, Java controllers and brokers. Dropping the cluster kills them and keeps
/// their directories.
#[derive(Debug)]
pub struct ProcessCluster {
    binary: PathBuf,
    dir: PathBuf,
    cluster_id: String,
    is_static: bool,
    /// The release whose features all directories are formatted with.
    release: Option<Release>,
    metadata_version: Option<String>,
    /// More arguments for formatting controllers.
    format_args: Vec<String>,
    /// Properties of all controllers.
    properties: String,
    /// The directory ids of the initial voters.
    initial_voters: BTreeMap<i32, String>,
    nodes: Vec<Node>,
    /// Whether a wait for a leader has ended.
    has_had_leader: bool,
    connector: Connector,
}

impl ProcessCluster {
    /// Returns the directory that holds the nodes' directories.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the cluster id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the controllers, then the brokers.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Returns the controllers, running or not.
    pub fn controllers(&self) -> impl Iterator<Item = &Node> {
        self.nodes().filter(|node| !node.is_broker)
    }

    /// Returns the brokers, running or not.
    pub fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes().filter(|node| node.is_broker)
    }

    /// Returns the ids of the running nodes.
    pub fn running(&self) -> Vec<i32> {
        self.nodes().filter(|node| node.is_running()).map(|node| node.id).collect()
    }

    /// Looks up a node.
    pub fn node(&self, id: i32) -> Result<&Node> {
        self.nodes().find(|node| node.id == id).with_context(|| format!("no node {id}"))
    }

    /// Looks up a node, for example to call [`Node::start_with`].
    pub fn node_mut(&mut self, id: i32) -> Result<&mut Node> {
        self.nodes.iter_mut().find(|node| node.id == id).with_context(|| format!("no node {id}"))
    }

    /// Returns the port of a node's listener.
    pub fn port(&self, id: i32) -> Result<u16> {
        Ok(self.node(id)?.port())
    }

    /// Returns the process of a running node.
    pub fn process(&mut self, id: i32) -> Result<&mut Process> {
        self.node_mut(id)?.process.as_mut().with_context(|| format!("node {id} is not running"))
    }

    /// Reads the resource usage of a running node.
    pub fn usage(&self, id: i32) -> Result<Usage> {
        let process = self.node(id)?.process.as_ref();
        usage::of(process.with_context(|| format!("node {id} is not running"))?.id())
    }

    /// Returns the largest resident set of any running node, in KiB.
    pub fn most_resident_kib(&self) -> Result<u64> {
        let all = self.running().into_iter().map(|id| Ok(self.usage(id)?.resident_kib));
        all.collect::<Result<Vec<_>>>()?.into_iter().max().context("no node is running")
    }

    /// Starts a stopped node, without waiting until it is ready.
    pub fn start(&mut self, id: i32) -> Result<()> {
        self.node_mut(id)?.start_with(Process::start).map(drop)
    }

    /// Starts all stopped controllers.
    pub fn start_controllers(&mut self) -> Result<()> {
        let mut stopped =
            self.nodes.iter_mut().filter(|node| !node.is_broker && !node.is_running());
        stopped.try_for_each(|node| node.start_with(Process::start).map(drop))
    }

    /// Stops a running node; see [`Node::end`].
    pub fn end(&mut self, id: i32, how: End) -> Result<()> {
        self.node_mut(id)?.end(how)
    }

    /// Stops all running nodes with SIGTERM, one at a time, brokers first.
    pub fn end_all(&mut self) -> Result<()> {
        let running = self.brokers().chain(self.controllers()).filter(|node| node.is_running());
        let ids: Vec<i32> = running.map(|node| node.id).collect();
        ids.into_iter().try_for_each(|id| self.end(id, End::Terminate))
    }

    /// Kills all running nodes.
    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.process = None);
    }

    /// Fails if a node has exited by itself.
    pub fn check(&mut self) -> Result<()> {
        self.nodes.iter_mut().filter_map(|node| node.process.as_mut()).try_for_each(Process::check)
    }

    /// Returns the running controllers as a value for `--bootstrap-controller`.
    pub fn bootstrap(&self) -> String {
        let running = self.controllers().filter(|node| node.is_running());
        running.map(Node::endpoint).collect::<Vec<_>>().join(",")
    }

    /// Returns an admin client for the running controllers.
    pub fn admin(&self) -> Admin {
        let running = self.controllers().filter(|node| node.is_running());
        Admin::new(running.map(Node::address)).with_connector(self.connector.clone())
    }

    /// Sets how [`ProcessCluster::admin`] and [`ProcessCluster::probe`] connect to secured
    /// controllers. Every method that observes the quorum uses one of them.
    pub fn set_connector(&mut self, connector: Connector) {
        self.connector = connector;
    }

    /// Returns a probe for one controller.
    pub fn probe(&self, id: i32) -> Result<Probe> {
        Ok(Probe::new(self.port(id)?).with_connector(self.connector.clone()))
    }

    /// Returns the command `quorate quorum ARGS` for the running controllers.
    pub fn quorum_command(&self, args: &[&str]) -> Command {
        self.command("quorum", args)
    }

    /// Returns the command `quorate broker ARGS` for the running controllers.
    pub fn broker_command(&self, args: &[&str]) -> Command {
        self.command("broker", args)
    }

    fn command(&self, group: &str, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.env("NO_COLOR", "1").arg(group).args(args);
        command.args(["--bootstrap-controller", &self.bootstrap()]);
        command
    }

    /// Runs `quorate quorum ARGS`, which must succeed, and returns its stdout.
    pub fn run_quorum_command(&self, args: &[&str]) -> Result<String> {
        stdout_of(&mut self.quorum_command(args))
            .with_context(|| format!("quorum {}", args.join(" ")))
    }

    /// Makes one attempt to find a leader that has committed in its epoch. Fails if a node has
    /// exited by itself.
    pub fn describe(&mut self) -> Result<Option<Description>> {
        self.check()?;
        let leader = block_on(self.admin().with_timeout(Duration::ZERO).leader());
        Ok(leader.ok().map(Description::from).filter(|now| now.high_watermark >= 0))
    }

    /// Waits for a leader that has committed in an epoch after `above_epoch`.
    ///
    /// A new voter that is slower than the first election repairs its log before it votes. So the
    /// first call also waits until each running voter has fetched under its own id.
    pub fn wait_for_leader(&mut self, above_epoch: i32) -> Result<Description> {
        let awaited = if self.has_had_leader { Vec::new() } else { self.running() };
        let is_complete = |quorum: &Description| {
            let mut voters = quorum.voters.iter().zip(&quorum.log_ends);
            voters.all(|(id, log_end)| *log_end >= 0 || !awaited.contains(id))
        };
        let quorum = wait_for(&format!("a leader after epoch {above_epoch}"), TIMEOUT, || {
            Ok(self.describe()?.filter(|now| now.epoch > above_epoch && is_complete(now)))
        })?;
        self.has_had_leader = true;
        Ok(quorum)
    }

    /// Waits until all voters have caught up and all nodes respond to the admin client.
    pub fn wait_for_clean_start(&mut self) -> Result<()> {
        wait_for("all nodes to respond", TIMEOUT, || {
            self.wait_for_voters()?;
            let described = block_on(self.admin().describe());
            Ok(described.is_ok_and(|(survey, _)| survey.unreachable.is_empty()).then_some(()))
        })
    }

    /// Returns the ERROR and FATAL lines that Java nodes have logged, each with its exception.
    pub fn java_errors(&self) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for node in self.nodes().filter(|node| node.is_java() && node.log().exists()) {
            let lines = matching_lines(&node.log(), |_| true)?;
            for (index, line) in lines.iter().enumerate() {
                if line.contains(" ERROR ") || line.contains("FATAL") {
                    // A log line starts with the date, a stack trace with the exception.
                    let next =
                        lines.get(index + 1).filter(|it| it.starts_with(char::is_alphabetic));
                    let exception = next.map(|it| format!(" ({it})")).unwrap_or_default();
                    found.push(format!("{}: {line}{exception}", node.name()));
                }
            }
        }
        Ok(found)
    }

    /// Like [`Self::java_errors`], without those that a healthy cluster of Java nodes logs too.
    pub fn unexpected_java_errors(&self) -> Result<Vec<String>> {
        let mut errors = self.java_errors()?;
        errors.retain(|line| {
            !EXPECTED_ERRORS.iter().any(|parts| parts.iter().all(|part| line.contains(part)))
        });
        Ok(errors)
    }
}

/// The errors that Java may log: a newly elected Java leader rejects requests until it is active,
/// the last controllers to stop find no successor, and a busy machine is slow.
const EXPECTED_ERRORS: [&[&str]; 4] = [
    &["handling request RequestHeader(apiKey=CONTROLLER_REGISTRATION", "NotControllerException"],
    &["handling request RequestHeader(apiKey=BROKER_HEARTBEAT", "NotControllerException"],
    &["Graceful shutdown of RaftClient failed"],
    &["Exceptionally slow controller event"],
];
