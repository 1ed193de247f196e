//! The line protocol of the `bench/snapshot` program, spoken to a cluster of three of them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use quorate_testkit::{NodeSpec, Process, ProcessCluster, stdout_of, wait_for};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(super) const NODES: [i32; 3] = [1, 2, 3];

/// A record of the log has so many bytes.
pub(super) const RECORD_BYTES: u64 = 200;

/// A record of the state, with what a batch has of it beside.
const STATE_RECORD_BYTES: u64 = 1034;

/// How long anything may take that a node is told, or does of its own accord.
pub(super) const PATIENCE: Duration = Duration::from_secs(600);

/// The nodes and their responses. The program takes flags instead of a configuration file.
pub(super) struct Cluster {
    pub(super) nodes: ProcessCluster,
    binary: PathBuf,
    flags: Vec<String>,
    responses: BTreeMap<i32, Receiver<String>>,
}

impl Cluster {
    /// Formats all nodes and starts them with `flags`.
    pub(super) fn start(binary: &Path, dir: &Path, flags: &[String]) -> Result<Cluster> {
        let specs = NODES.map(|_| NodeSpec::quorate());
        let nodes = ProcessCluster::builder(binary, dir).controllers(specs).unformatted()?;
        let ports: Vec<String> = nodes.nodes().map(|node| node.port().to_string()).collect();
        let flags = [flags, &[format!("--ports={}", ports.join(","))]].concat();
        let mut cluster =
            Cluster { nodes, binary: binary.to_owned(), flags, responses: BTreeMap::new() };
        for id in NODES {
            cluster.format(id)?;
            cluster.start_node(id)?;
        }
        Ok(cluster)
    }

    pub(super) fn log_dir(&self, id: i32) -> Result<PathBuf> {
        Ok(self.nodes.node(id)?.log_dir())
    }

    fn command(&self, verb: &str, id: i32) -> Result<Command> {
        let mut command = Command::new(&self.binary);
        command.args([verb, "--node", &id.to_string(), "--dir"]).arg(self.nodes.node(id)?.data());
        Ok(command)
    }

    /// Formats a node, with the same directory id each time.
    pub(super) fn format(&self, id: i32) -> Result<()> {
        stdout_of(&mut self.command("format", id)?).map(drop)
    }

    pub(super) fn start_node(&mut self, id: i32) -> Result<()> {
        let mut run = self.command("run", id)?;
        run.args(&self.flags);
        let node = self.nodes.node_mut(id)?;
        let process = node.start_with(|name, _, log| Process::start_piped(name, &mut run, log))?;
        self.responses.insert(id, process.stdout_lines()?);
        Ok(())
    }

    /// Sends a command to a node and returns its response.
    fn ask<T: DeserializeOwned>(&mut self, id: i32, command: &str) -> Result<T> {
        self.nodes.process(id)?.send_line(command)?;
        let Ok(line) = self.responses[&id].recv_timeout(PATIENCE) else {
            self.nodes.check()?;
            bail!("node {id} has no answer to {command:?}");
        };
        serde_json::from_str(&line).with_context(|| line)
    }

    /// Sends a command whose response is empty.
    pub(super) fn tell(&mut self, id: i32, command: &str) -> Result<()> {
        self.ask::<Value>(id, command).map(drop)
    }

    /// Returns the leader's commit latencies since the last call.
    pub(super) fn window(&mut self, leader: i32) -> Result<Window> {
        self.ask(leader, "window")
    }

    pub(super) fn describe(&mut self, id: i32) -> Result<Said> {
        self.ask(id, "describe")
    }

    /// Waits until what a node says is as it should be.
    pub(super) fn wait(
        &mut self,
        id: i32,
        what: &str,
        is_so: impl Fn(&Said) -> bool,
    ) -> Result<Said> {
        wait_for(&format!("node {id}: {what}"), PATIENCE, || {
            let said = self.describe(id)?;
            Ok(is_so(&said).then_some(said))
        })
    }

    /// Who leads, and can append.
    pub(super) fn leader(&mut self) -> Result<i32> {
        wait_for("a leader", PATIENCE, || {
            for id in self.nodes.running() {
                if self.describe(id)?.has_token {
                    return Ok(Some(id));
                }
            }
            Ok(None)
        })
    }

    /// Waits until all nodes that run have applied what the leader has. Fails if an append failed.
    fn level(&mut self, leader: i32) -> Result<Said> {
        let committed = self.describe(leader)?.committed;
        for id in self.nodes.running() {
            self.wait(id, "all is applied", |said| said.next >= committed)?;
        }
        let said = self.describe(leader)?;
        ensure!(said.failed == 0, "{} records failed: {:?}", said.failed, said.reason);
        Ok(said)
    }

    /// Commits so many records as fast as it goes.
    pub(super) fn bulk(&mut self, leader: i32, records: u64) -> Result<()> {
        self.tell(leader, &format!("bulk {records} {RECORD_BYTES}"))?;
        self.wait(leader, "all is committed", |said| !said.is_appending)?;
        self.level(leader).map(drop)
    }

    /// Gives all nodes a state of about so many bytes.
    pub(super) fn fill(&mut self, leader: i32, bytes: u64) -> Result<()> {
        let records = bytes.div_ceil(STATE_RECORD_BYTES).max(1);
        self.tell(leader, &format!("fill 7 {records}"))?;
        for id in self.nodes.running() {
            self.wait(id, "a large state", |said| said.records == records)?;
        }
        Ok(())
    }

    /// Has each of these nodes create a snapshot, and waits for all.
    pub(super) fn snapshots(&mut self, ids: &[i32]) -> Result<Vec<Made>> {
        ids.iter().try_for_each(|id| self.tell(*id, "snapshot"))?;
        let made = |&id| {
            let made = wait_for("a snapshot", PATIENCE, || Ok(self.describe(id)?.made))?;
            made.map_err(|reason| anyhow!("node {id} makes no snapshot: {reason}"))
        };
        ids.iter().map(made).collect()
    }

    /// Checks that no append has failed and that all nodes have the leader's state. Returns what
    /// each node says.
    pub(super) fn check_states(&mut self, leader: i32) -> Result<Vec<Said>> {
        let said = self.level(leader)?;
        let check = |id| {
            let other = self.describe(id)?;
            ensure!(other.state() == said.state(), "node {id} has {other:?}, the leader {said:?}");
            Ok(other)
        };
        NODES.into_iter().map(check).collect()
    }

    /// Begins to count a node's peak of memory anew.
    pub(super) fn reset_peak(&mut self, id: i32) -> Result<()> {
        let file = format!("/proc/{}/clear_refs", self.nodes.process(id)?.id());
        fs::write(&file, "5").context(file)
    }

    /// The most memory that a node had since then, in MiB.
    pub(super) fn peak_mib(&mut self, id: i32) -> Result<f64> {
        Ok(self.nodes.usage(id)?.peak_kib as f64 / 1024.0)
    }
}

/// Returns a node that is not the leader.
pub(super) fn follower_of(leader: i32) -> i32 {
    if leader == NODES[0] { NODES[1] } else { NODES[0] }
}

/// The response to `describe`.
#[derive(Debug, Deserialize)]
pub(super) struct Said {
    pub(super) role: String,
    has_token: bool,
    pub(super) epoch: i32,
    pub(super) log_start: u64,
    pub(super) download: Option<Download>,
    records: u64,
    pub(super) next: u64,
    hash: u64,
    pub(super) is_loaded: bool,
    made: Option<Result<Made, String>>,
    pub(super) is_appending: bool,
    pub(super) committed: u64,
    failed: u64,
    reason: Option<String>,
}

impl Said {
    /// What all nodes have to have alike.
    pub(super) fn state(&self) -> [u64; 3] {
        [self.records, self.next, self.hash]
    }
}

#[derive(Debug, Deserialize)]
pub(super) struct Download {
    pub(super) position: u64,
    pub(super) size: Option<u64>,
}

/// A snapshot that a node has created.
#[derive(Debug, Deserialize)]
pub(super) struct Made {
    pub(super) offset: u64,
    pub(super) size: u64,
    pub(super) took: Duration,
}

/// The response to `window`: the latencies at a fixed rate, and those of the sequential client.
#[derive(Deserialize)]
pub(super) struct Window {
    pub(super) rate: Latency,
    pub(super) probe: Latency,
}

#[derive(Deserialize)]
pub(super) struct Latency {
    pub(super) records: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) max_ms: f64,
}
