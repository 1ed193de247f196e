//! The fixture for tests with real Kafka brokers.
//!
//! [`KafkaCluster`] starts the brokers, injects faults into their processes and disks, and follows
//! the metadata log. `clients` puts a Java workload on them, and `topics` a few messages from kcat.
//! `requests` changes topics and configs without a client process.

pub(crate) mod clients;
pub(crate) mod kcat;
pub(crate) mod ledger;
pub(crate) mod observe;
pub(crate) mod requests;
pub(crate) mod topics;
mod transactions;
pub(crate) mod writer;

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;

use anyhow::{Context, Result};
use quorate_admin::block_on;
use quorate_testkit::{
    ClusterBuilder, End, NodeSpec, ProcessCluster, Release, Signal, TIMEOUT, Tools, wait_for,
};

use self::clients::Clients;
use self::observe::EarlyFencings;
use crate::interop::history::{BrokerEvent, History};

/// The names of the log directories of a broker that has two.
pub(crate) const DISKS: [&str; 2] = ["disk-a", "disk-b"];

/// Controllers and real brokers. It has all methods of [`ProcessCluster`] too, such as `end`, which
/// kills or stops a node.
pub struct KafkaCluster {
    nodes: ProcessCluster,
    /// The release of the brokers, clients and tools.
    pub(crate) release: Release,
    /// The committed metadata, as of the last [`KafkaCluster::read_log`] or [`KafkaCluster::wait`].
    pub(crate) history: History,
    /// The events that explain a fencing.
    pub(crate) stops: Vec<BrokerEvent>,
}

impl KafkaCluster {
    /// Takes over controllers, which need not be running.
    pub(crate) fn new(release: &Release, nodes: ProcessCluster) -> KafkaCluster {
        let (history, stops) = Default::default();
        KafkaCluster { nodes, release: release.clone(), history, stops }
    }

    /// Starts controllers and equal brokers, and waits until the brokers serve clients.
    pub(crate) fn with_brokers(
        controllers: ClusterBuilder,
        release: &Release,
        ids: &[i32],
        spec: &NodeSpec,
    ) -> Result<KafkaCluster> {
        let mut cluster = KafkaCluster::new(release, controllers.release(release).start()?);
        cluster.launch_brokers(ids, spec)?;
        Ok(cluster)
    }

    /// Formats and starts brokers that each have their own specification, such as one from
    /// [`KafkaCluster::on_disks`]. Waits until they serve clients.
    pub(crate) fn launch_each(
        &mut self,
        ids: &[i32],
        spec: impl Fn(&KafkaCluster, i32) -> Result<NodeSpec>,
    ) -> Result<()> {
        for &id in ids {
            let spec = spec(self, id)?;
            self.add_broker(id, spec)?;
            self.start(id)?;
        }
        ids.iter().try_for_each(|&id| self.wait_for_broker(id))
    }

    /// Starts stopped brokers together, and waits until they serve clients.
    pub(crate) fn start_brokers(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|&id| self.start(id))?;
        ids.iter().try_for_each(|&id| self.wait_for_broker(id))
    }

    /// Kills or stops a broker, starts it again, and waits until it serves clients.
    pub(crate) fn restart_broker(&mut self, id: i32, how: End) -> Result<()> {
        self.end(id, how)?;
        self.start_brokers(&[id])
    }

    /// Stops a node if it runs, and starts it with another specification. Does not wait for it.
    pub(crate) fn restart_as(&mut self, id: i32, spec: NodeSpec) -> Result<()> {
        if self.node(id)?.is_running() {
            self.end(id, End::Terminate)?;
        }
        self.replace(id, spec)?;
        self.start(id)
    }

    /// Freezes a node's process. Its connections stay open.
    pub(crate) fn pause(&mut self, id: i32) -> Result<()> {
        self.process(id)?.signal(Signal::STOP)
    }

    pub(crate) fn resume(&mut self, id: i32) -> Result<()> {
        self.process(id)?.signal(Signal::CONT)
    }

    /// Returns the path of a broker's log directory. The broker need not exist yet.
    pub(crate) fn disk(&self, id: i32, name: &str) -> PathBuf {
        self.dir().join(format!("node-{id}/data")).join(name)
    }

    /// Gives a broker's specification these log directories.
    pub(crate) fn on_disks(&self, id: i32, spec: NodeSpec, names: &[&str]) -> NodeSpec {
        let paths = names.iter().map(|name| self.disk(id, name).display().to_string());
        spec.properties(&format!("log.dirs={}", paths.collect::<Vec<_>>().join(",")))
    }

    /// Puts a file in the place of a log directory, so that the broker's next checkpoint fails.
    pub(crate) fn fail_disk(&self, id: i32, name: &str) -> Result<()> {
        let disk = self.disk(id, name);
        fs::rename(&disk, disk.with_extension("failed"))?;
        Ok(fs::write(&disk, "")?)
    }

    /// Renames a stopped node's output to `node.NNN.log`, so that its next process has a new file.
    pub(crate) fn rotate_output(&self, id: i32) -> Result<()> {
        let log = self.node(id)?.log();
        let mut names = (1..u32::MAX).map(|run| log.with_extension(format!("{run:03}.log")));
        Ok(fs::rename(&log, names.find(|name| !name.exists()).context("no free name")?)?)
    }

    /// Returns Kafka's tools for the brokers that are running now.
    pub(crate) fn tools(&self) -> Tools {
        Tools::via_brokers(&self.release, self)
    }

    /// Creates a topic with Kafka's tool. Further flags can follow the assignment.
    pub(crate) fn create_with_tool(&self, topic: &str, assignment: &str) -> Result<()> {
        let line =
            format!("kafka-topics --create --topic {topic} --replica-assignment {assignment}");
        self.tools().succeeds(&line, &["Created topic"]).map(drop)
    }

    /// Starts the Java clients with a workload, and waits for their first messages.
    pub(crate) fn start_clients(&self, command: &str) -> Result<Clients> {
        let mut clients = Clients::start(&self.release, self.dir(), &self.bootstrap_servers())?;
        clients.execute(command)?;
        clients.wait_for_traffic()?;
        Ok(clients)
    }

    /// Reads the newly committed metadata records.
    pub(crate) fn read_log(&mut self) -> Result<&History> {
        self.history.update(&mut self.nodes)
    }

    /// Waits until the committed metadata satisfies a condition.
    pub(crate) fn wait(&mut self, what: &str, holds: impl FnMut(&History) -> bool) -> Result<()> {
        self.history.wait(&mut self.nodes, what, holds)
    }

    /// Waits until these brokers have fetched from the leader all that is committed now.
    pub(crate) fn wait_for_observers(&mut self, brokers: &[i32]) -> Result<()> {
        let committed = self.wait_for_leader(0)?.high_watermark;
        let admin = self.admin().with_timeout(TIMEOUT);
        wait_for("the brokers to fetch the metadata", TIMEOUT, || {
            let mut observers = block_on(admin.leader())?.partition.observers;
            observers.retain(|observer| observer.log_end_offset >= committed);
            let has_fetched = |&id| observers.iter().any(|observer| observer.replica_id == id);
            Ok(brokers.iter().all(has_fetched).then_some(()))
        })
    }

    /// Announces that a broker is about to stop, and so must be fenced.
    pub(crate) fn expect_stop(&mut self, id: i32) -> Result<()> {
        let stop = self.read_log()?.stop_of(id)?;
        self.stops.push(stop);
        Ok(())
    }

    /// Runs `stop`, and waits until a controller has fenced the broker early with this evidence.
    pub(crate) fn fence_early(
        &mut self,
        id: i32,
        evidence: &str,
        stop: impl FnOnce(&mut KafkaCluster) -> Result<()>,
    ) -> Result<()> {
        self.expect_stop(id)?;
        let watch = EarlyFencings::watch(self, id)?;
        stop(self)?;
        watch.expect(self, evidence)?;
        self.wait(&format!("broker {id} to be fenced"), |history| {
            history.broker(id).is_ok_and(|broker| broker.fenced)
        })
    }

    /// Checks that each announced stop has led to one fencing, and that there was no other.
    pub(crate) fn check_fencings(&mut self) -> Result<()> {
        self.history.update(&mut self.nodes)?.check_fencings(&self.stops)
    }
}

impl Deref for KafkaCluster {
    type Target = ProcessCluster;

    fn deref(&self) -> &ProcessCluster {
        &self.nodes
    }
}

impl DerefMut for KafkaCluster {
    fn deref_mut(&mut self) -> &mut ProcessCluster {
        &mut self.nodes
    }
}
