//! Controllers and brokers in network namespaces of their own, with producers and Prometheus.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_admin::{BlockingConnection, Connector, Endpoint, block_on};
use quorate_testkit::{End, NodeSpec, Process, Release, TIMEOUT, run, wait_for};
use serde_json::{Value, json};

use super::KAFKA;
use crate::brokers::requests::create_topic;
use crate::brokers::writer::Writer;
use crate::brokers::{DISKS, KafkaCluster};
use crate::case::Stage;
use crate::faults::Cluster;
use crate::monitoring::prometheus::{JOB, Prometheus, shipped};
use crate::monitoring::quorum::get;
use crate::network::{self, RAFT_PORT};

/// The first two lead a topic each.
pub(super) const BROKERS: [i32; 3] = [11, 12, 13];
const HTTP_PORT: u16 = 9404;
/// Writes count as failing after this time without an acknowledgement.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(5);
/// The alerts about the present state. The others look at the last minutes.
const ALERTS: &str = r#"ALERTS{alertname=~"Quorate(Finding|ImpairedBroker|Alarm|FencedBrokers)"}"#;

pub(super) struct Site {
    pub(super) cluster: KafkaCluster,
    pub(super) specs: BTreeMap<i32, NodeSpec>,
    pub(super) prometheus: Prometheus,
    pub(super) writers: Vec<Writer>,
    /// Whether a disk fault spares the directory with a broker's metadata log.
    pub(super) spares_first_disk: bool,
    binary: PathBuf,
}

/// What an operator is told.
#[derive(Debug)]
pub(super) struct Report {
    exit_code: Option<i32>,
    /// The kind and the node of each of `doctor`'s findings.
    pub(super) findings: Vec<(String, i64)>,
    /// The verdict of the leader's page, if it responds.
    verdict: Option<String>,
    alerts: usize,
}

impl Report {
    pub(super) fn names(&self, node: i32) -> bool {
        self.exit_code == Some(1)
            && self.findings.iter().any(|(_, id)| *id == i64::from(node))
            && matches!(self.verdict.as_deref(), Some("warning" | "alarm"))
            && self.alerts > 0
    }

    fn is_clean(&self) -> bool {
        (self.exit_code, self.verdict.as_deref(), self.alerts) == (Some(0), Some("healthy"), 0)
    }
}

fn place(id: i32, spec: NodeSpec) -> Result<NodeSpec> {
    let node = id.try_into()?;
    Ok(spec
        .host(network::ip(node).to_string().leak())
        .port(RAFT_PORT)
        .within(&network::command(node)))
}

impl Site {
    /// Up to three of the controllers vote. All nodes get `properties`, and the writers `settings`.
    pub(super) fn start(
        stage: &Stage,
        controllers: Vec<NodeSpec>,
        brokers: &[i32],
        properties: &str,
        settings: &[&str],
    ) -> Result<Site> {
        let (release, mut specs, mut targets) =
            (Release::installed(KAFKA)?, BTreeMap::new(), Vec::new());
        let shared = format!(
            "quorate.http.listener=:{HTTP_PORT}\nmin.insync.replicas=2\n\
             leader.imbalance.check.interval.seconds=2\n{properties}"
        );
        for (id, spec) in (1..).zip(controllers) {
            specs.insert(id, place(id, spec.properties(&shared))?);
            targets.push(format!("{}:{HTTP_PORT}", network::ip(id.try_into()?)));
        }
        let builder = stage.builder().release(&release).initial_voters(3);
        let mut cluster =
            KafkaCluster::new(&release, builder.controllers(specs.values().cloned()).start()?);
        for &id in brokers {
            network::add(id.try_into()?)?;
            // Quorate formats the directories, which saves a JVM.
            let formatter = cluster.on_disks(id, place(id, NodeSpec::quorate())?, &DISKS);
            cluster.add_broker(id, formatter)?;
            let spec =
                NodeSpec::broker(&release, 3).kafka_opts("-Xmx1g").properties("num.io.threads=8");
            specs.insert(id, cluster.on_disks(id, place(id, spec.properties(properties))?, &DISKS));
            cluster.replace(id, specs[&id].clone())?;
        }
        cluster.start_brokers(brokers)?;
        let mut writers = Vec::new();
        for first in 0..brokers.len().min(2) {
            let (topic, replicas) = (
                format!("led-by-{}", brokers[first]),
                [&brokers[first..], &brokers[..first]].concat(),
            );
            create_topic(&cluster, &topic, 1, &replicas)?;
            writers.push(Writer::start(&cluster, &topic, settings)?);
        }
        let job = json!({ "job_name": JOB, "static_configs": [{ "targets": targets }] });
        let prometheus = Prometheus::start_job(&stage.dir, &job, &shipped("alerts.yml"), 1)?;
        let binary = stage.binary.clone();
        Ok(Site { cluster, specs, prometheus, writers, spares_first_disk: false, binary })
    }

    /// Returns a command of `quorate` for the running controllers.
    pub(super) fn quorate(&self, line: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).args(["--bootstrap-controller", &self.cluster.bootstrap()]);
        command
    }

    /// Returns the topics as a client gets them from a broker, if that responds.
    pub(super) fn topics(&self, broker: i32) -> Result<Option<Vec<Value>>> {
        let mut kcat = Command::new("kcat");
        kcat.args(["-L", "-J", "-m", "3", "-b", &self.cluster.node(broker)?.endpoint()]);
        let listed: Value =
            serde_json::from_slice(&run(&mut kcat, TIMEOUT)?.stdout).unwrap_or_default();
        Ok(listed["topics"].as_array().cloned())
    }

    /// Returns the partitions from broker 12, which must have no fault.
    fn partitions(&self) -> Result<Option<Vec<Value>>> {
        let own = |topic: &Value| topic["partitions"].as_array().cloned().unwrap_or_default();
        Ok(self.topics(BROKERS[1])?.map(|topics| topics.iter().flat_map(own).collect()))
    }

    /// Returns what is wrong, from Kafka's APIs alone.
    pub(super) fn symptom(&self) -> Result<Option<&'static str>> {
        let size = |list: &Value| list.as_array().map(Vec::len);
        let is_whole =
            |all: Vec<Value>| all.iter().all(|it| size(&it["isrs"]) == size(&it["replicas"]));
        let quorum = block_on(self.cluster.admin().with_timeout(Duration::ZERO).leader());
        let has_voters = quorum.is_ok_and(|quorum| {
            let times =
                || quorum.partition.current_voters.iter().map(|it| it.last_caught_up_timestamp);
            times().max() <= times().min().map(|oldest| oldest + 3000)
        });
        let symptoms = [
            (self.writers.iter().any(|it| it.wait() > MAX_WAIT), "writes fail"),
            (!self.partitions()?.is_some_and(is_whole), "a copy is missing"),
            (!has_voters, "a voter is missing"),
        ];
        Ok(symptoms.into_iter().find_map(|(applies, symptom)| applies.then_some(symptom)))
    }

    /// Returns the exit code and the output of `doctor`.
    pub(super) fn doctor(&self) -> Result<(Option<i32>, Value)> {
        let output = run(&mut self.quorate("doctor --json --timeout=0"), TIMEOUT)?;
        let doctor =
            serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
        Ok((output.status.code(), doctor))
    }

    pub(super) fn report(&mut self) -> Result<Report> {
        let (exit_code, doctor) = self.doctor()?;
        let findings = doctor["findings"].as_array().context("no findings")?.iter();
        let findings = findings
            .filter_map(|it| Some((it["kind"].as_str()?.to_owned(), it["nodeId"].as_i64()?)));
        let verdict = || {
            let leader = network::ip(doctor["leaderId"].as_i64()?.try_into().ok()?);
            let (_, body) = get(&format!("http://{leader}:{HTTP_PORT}/status")).ok()?;
            Some(serde_json::from_str::<Value>(&body).ok()?["verdict"].as_str()?.to_owned())
        };
        let alerts = self.prometheus.values(ALERTS)?.len();
        Ok(Report { exit_code, findings: findings.collect(), verdict: verdict(), alerts })
    }

    /// Waits until there is no symptom, and the first replicas lead.
    pub(super) fn wait_until_whole(&mut self) -> Result<()> {
        let mut last = None;
        let result = wait_for("the cluster to recover", 2 * TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            self.cluster.check()?;
            last = self.symptom()?;
            let is_balanced =
                |all: Vec<Value>| all.iter().all(|it| it["leader"] == it["replicas"][0]["id"]);
            Ok((last.is_none() && self.partitions()?.is_some_and(is_balanced)).then_some(()))
        });
        result.with_context(|| format!("the last symptom was {last:?}"))
    }

    /// Also waits until `doctor`, the page and the alerts agree.
    pub(super) fn wait_until_clean(&mut self) -> Result<()> {
        self.wait_until_whole()?;
        let mut last = None;
        let result = wait_for("a clean report", TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            Ok(last.insert(self.report()?).is_clean().then_some(()))
        });
        result.with_context(|| format!("the last one was {last:?}"))
    }
}

impl Cluster for Site {
    type Id = i32;

    const EXIT_TIMEOUT: Duration = TIMEOUT;

    fn ids(&self) -> Vec<i32> {
        self.specs.keys().copied().collect()
    }

    fn data_dir(&self, id: i32) -> Result<PathBuf> {
        match self.spares_first_disk && BROKERS.contains(&id) {
            true => Ok(self.cluster.disk(id, DISKS[1])),
            false => Ok(self.cluster.node(id)?.data()),
        }
    }

    fn process(&mut self, id: i32) -> Result<&mut Process> {
        self.cluster.process(id)
    }

    fn take_process(&mut self, id: i32, _: End) -> Result<Process> {
        self.cluster.node_mut(id)?.take_process()
    }

    fn restart_all(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|&id| self.cluster.start(id))
    }

    /// Other nodes may have exited, because of a fault of their own.
    fn wait_until_serving(&mut self, id: i32) -> Result<()> {
        let endpoint = Endpoint::new(&network::ip(id.try_into()?).to_string(), RAFT_PORT);
        wait_for(&format!("node {id} to respond"), TIMEOUT, || {
            self.cluster.process(id)?.check()?;
            Ok(BlockingConnection::open(&Connector::plaintext(), &endpoint, Duration::from_secs(2))
                .ok()
                .map(drop))
        })
    }
}
