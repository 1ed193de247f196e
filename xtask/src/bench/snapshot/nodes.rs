//! The line protocol of the `bench/snapshot` program, spoken to a cluster of three of them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{NodeSpec, Process, ProcessCluster, stdout_of, wait_for};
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
    pub(super) fn ask(&mut self, id: i32, command: &str) -> Result<Said> {
        self.nodes.process(id)?.send_line(command)?;
        let Ok(line) = self.responses[&id].recv_timeout(PATIENCE) else {
            self.nodes.check()?;
            bail!("node {id} has no answer to {command:?}");
        };
        Ok(Said(serde_json::from_str(&line).with_context(|| line)?))
    }

    pub(super) fn describe(&mut self, id: i32) -> Result<Said> {
        self.ask(id, "describe")
    }

    /// Waits until what a node says is as it should be.
    pub(super) fn wait(
        &mut self,
        id: i32,
        what: &str,
        is_so: impl Fn(&Said) -> Result<bool>,
    ) -> Result<Said> {
        wait_for(&format!("node {id}: {what}"), PATIENCE, || {
            let said = self.describe(id)?;
            Ok(is_so(&said)?.then_some(said))
        })
    }

    /// Who leads, and can append.
    pub(super) fn leader(&mut self) -> Result<i32> {
        wait_for("a leader", PATIENCE, || {
            for id in self.nodes.running() {
                if self.describe(id)?.flag("has_token")? {
                    return Ok(Some(id));
                }
            }
            Ok(None)
        })
    }

    /// Waits until all nodes that run have applied what the leader has.
    pub(super) fn level(&mut self, leader: i32) -> Result<Said> {
        let committed = self.describe(leader)?.number("committed")?;
        for id in self.nodes.running() {
            self.wait(id, "all is applied", |said| Ok(said.number("next")? >= committed))?;
        }
        self.describe(leader)
    }

    /// Commits so many records as fast as it goes.
    pub(super) fn bulk(&mut self, leader: i32, records: u64) -> Result<()> {
        self.ask(leader, &format!("bulk {records} {RECORD_BYTES}"))?;
        self.wait(leader, "all is committed", |said| Ok(!said.flag("is_appending")?))?;
        self.level(leader)?.check_appends()
    }

    /// Gives all nodes a state of about so many bytes.
    pub(super) fn fill(&mut self, leader: i32, bytes: u64) -> Result<()> {
        let records = bytes.div_ceil(STATE_RECORD_BYTES).max(1);
        self.ask(leader, &format!("fill 7 {records}"))?;
        for id in self.nodes.running() {
            self.wait(id, "a large state", |said| Ok(said.number("records")? == records))?;
        }
        Ok(())
    }

    /// Has these nodes make a snapshot each, and waits for all; what each said then.
    pub(super) fn snapshots(&mut self, ids: &[i32]) -> Result<Vec<Said>> {
        for id in ids {
            self.ask(*id, "snapshot")?;
        }
        let mut made = Vec::new();
        for id in ids {
            let said = self.wait(*id, "a snapshot", |said| Ok(!said.at("/made")?.is_null()))?;
            if let Some(reason) = said.at("/made")?.get("failed") {
                bail!("node {id} makes no snapshot: {reason}");
            }
            made.push(said);
        }
        Ok(made)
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

/// What a node answers.
#[derive(Clone, Debug)]
pub(super) struct Said(Value);

impl Said {
    pub(super) fn at(&self, path: &str) -> Result<&Value> {
        self.0.pointer(path).with_context(|| format!("no {path} in {}", self.0))
    }

    pub(super) fn number(&self, name: &str) -> Result<u64> {
        self.figure(&format!("/{name}"))
    }

    pub(super) fn figure(&self, path: &str) -> Result<u64> {
        self.at(path)?.as_u64().with_context(|| format!("no count {path} in {}", self.0))
    }

    pub(super) fn seconds(&self, path: &str) -> Result<Duration> {
        let seconds = self.at(path)?.as_f64().with_context(|| format!("no {path}"))?;
        Ok(Duration::try_from_secs_f64(seconds)?)
    }

    pub(super) fn flag(&self, name: &str) -> Result<bool> {
        self.at(&format!("/{name}"))?.as_bool().with_context(|| format!("no {name}"))
    }

    pub(super) fn text(&self, name: &str) -> Result<&str> {
        self.at(&format!("/{name}"))?.as_str().with_context(|| format!("no {name}"))
    }

    /// Fails if a record of this leader's was not committed, or is not known to be.
    pub(super) fn check_appends(&self) -> Result<()> {
        let failed = self.number("failed")?;
        ensure!(failed == 0, "{failed} records failed: {}", self.0["reason"]);
        Ok(())
    }

    /// What all nodes have to have alike.
    pub(super) fn state(&self) -> Result<(u64, u64, String)> {
        Ok((self.number("records")?, self.number("next")?, self.text("hash")?.to_owned()))
    }
}

/// Of commits in a while, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Latency {
    pub(super) records: u64,
    pub(super) p50: f64,
    pub(super) p99: f64,
    pub(super) most: f64,
}

/// Latencies since the last time: at a rate, and one at a time.
pub(super) fn window(cluster: &mut Cluster, leader: i32) -> Result<(Latency, Latency)> {
    let said = cluster.ask(leader, "window")?;
    let of = |kind: &str| -> Result<Latency> {
        let ms = |name: &str| -> Result<f64> {
            Ok(said.figure(&format!("/{kind}/{name}"))? as f64 / 1e3)
        };
        Ok(Latency {
            records: said.figure(&format!("/{kind}/records"))?,
            p50: ms("p50_us")?,
            p99: ms("p99_us")?,
            most: ms("max_us")?,
        })
    };
    Ok((of("rate")?, of("probe")?))
}
