//! `cargo xtask interop inherit`: Quorate takes over a cluster from a Java controller.
//!
//! The cluster has an older metadata.version, a reassignment under way, a stopped broker and a
//! broker with two log directories. Finally Java starts from Quorate's snapshot and leads again.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_admin::{Connector, Endpoint, block_on, create_snapshot};
use quorate_storage::{RealFs, checkpoint, meta_properties};
use quorate_testkit::{End, NodeSpec, TIMEOUT, logs};
use quorate_wire::Uuid;
use quorate_wire::metadata::MetadataRecord;

use super::history::History;
use super::{BROKER_VERSIONS, audit};
use crate::brokers::requests::reassign;
use crate::brokers::{DISKS, KafkaCluster};
use crate::case::Case;
use crate::step::step;

const JAVA: i32 = 1;
const QUORATE: i32 = 2;
const MESSAGES: [&str; 3] = ["one", "two", "three"];

/// Flags of `cargo xtask interop inherit`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The release of Apache Kafka.
    #[arg(long, default_value = BROKER_VERSIONS[0])]
    version: String,
    /// Metadata versions, separated by commas. Two log directories need 3.7, and eligible leader
    /// replicas need 4.1.
    #[arg(long, value_delimiter = ',', default_values = ["4.1", "3.7", "3.3"])]
    metadata_version: Vec<String>,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let cases = options.metadata_version.iter().cloned().map(|version| {
        let name = format!("interop::inherit::metadata-{version}");
        Case::with_kafka(&name, &options.version, move |stage, release| {
            let controllers = [NodeSpec::java(release), NodeSpec::quorate(), NodeSpec::quorate()];
            // Clusters older than 3.9 have static voters.
            let builder = stage.builder().static_voters(version.as_str() < "3.9");
            let cluster = builder.controllers(controllers).metadata_version(&version).format()?;
            Run { cluster: KafkaCluster::new(release, cluster) }.steps(&stage.name)
        })
    });
    cases.collect()
}

struct Run {
    cluster: KafkaCluster,
}

impl Run {
    /// Runs the steps that the metadata version supports, and returns their names.
    fn steps(&mut self, check: &str) -> Result<String> {
        step(check, "Java leads", || self.prepare())?;
        let epoch = self.cluster.elect(QUORATE)?.epoch;
        type Step = fn(&mut Run) -> Result<String>;
        let mut steps: Vec<(&str, Step)> = vec![("reassignment", Run::reassignment)];
        if self.cluster.history.level("eligible.leader.replicas.version") > 0 {
            steps.push(("ELR", Run::eligible_replicas));
        }
        if self.has_directories() {
            steps.push(("directories", Run::directories));
        }
        steps.push(("record versions", Run::record_versions));
        steps.push(("snapshot", Run::snapshot));
        for (name, work) in &steps {
            step(check, name, || work(self))?;
            let now = self.cluster.wait_for_leader(0)?;
            ensure!(now.epoch == epoch, "an election ended Quorate's epoch {epoch}: {now:?}");
        }
        step(check, "Java leads again", || self.hand_back())?;
        let release = self.cluster.release.clone();
        step(check, "logs", || audit::finish(check, &mut self.cluster, &release))?;
        Ok(steps.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", "))
    }

    fn prepare(&mut self) -> Result<String> {
        self.cluster.start_controllers()?;
        self.cluster.elect(JAVA)?;
        self.cluster
            .wait("the bootstrap records", |history| history.level("metadata.version") > 0)?;
        let spec = NodeSpec::broker(&self.cluster.release, 1);
        let has_directories = self.has_directories();
        self.cluster.launch_each(&[11, 12], |cluster, id| match id {
            11 if has_directories => Ok(cluster.on_disks(id, spec.clone(), &DISKS)),
            _ => Ok(spec.clone()),
        })?;
        self.cluster.create_with_tool("moving", "11")?;
        self.cluster.create_with_tool("guarded", "11:12 --config min.insync.replicas=2")?;
        self.cluster.tools().produce("moving", &MESSAGES)?;

        // The reassignment cannot complete while its target is stopped.
        self.cluster.end(12, End::Terminate)?;
        reassign(&self.cluster, "moving", &[12])?;
        self.cluster.read_log()?;
        Ok(format!("metadata.version level {}", self.cluster.history.level("metadata.version")))
    }

    fn reassignment(&mut self) -> Result<String> {
        let list = "kafka-reassign-partitions --list";
        self.cluster
            .tools()
            .succeeds(list, &["moving-0: replicas: 12,11. adding: 12. removing: 11."])?;
        self.cluster.start_brokers(&[12])?;
        self.cluster.wait("the reassignment to complete", |history| {
            history.topic("moving").iter().any(|p| p.replicas == [12]) && history.is_in_sync()
        })?;
        self.cluster.tools().succeeds(list, &["No partition reassignments found."])?;
        self.describe("moving", "Leader: 12 Replicas: 12 Isr: 12")?;
        Ok("listed and completed".to_owned())
    }

    /// KIP-966: broker 12 leaves the ISR first, and may still lead when it returns alone.
    fn eligible_replicas(&mut self) -> Result<String> {
        self.cluster.end(12, End::Terminate)?;
        self.describe("guarded", "Leader: 11 Replicas: 11,12 Isr: 11 Elr: 12 ")?;
        self.cluster.end(11, End::Terminate)?;
        self.cluster.start_brokers(&[12])?;
        self.describe("guarded", "Leader: 12 Replicas: 11,12 Isr: 12 Elr: 11 ")?;
        self.cluster.start_brokers(&[11])?;
        self.cluster.wait("all replicas to be in sync", History::is_in_sync)?;
        self.describe("guarded", "Elr: LastKnownElr:")?;
        Ok("described, elected and cleared".to_owned())
    }

    /// KIP-858: broker 11 reports where its replicas are, and then loses one directory.
    fn directories(&mut self) -> Result<String> {
        self.cluster.create_with_tool("spread", "11:12,11:12,11:12,11:12")?;
        let disks = DISKS.map(|name| self.cluster.disk(11, name));
        let ids = [directory_id(&disks[0])?, directory_id(&disks[1])?];
        self.cluster.wait(
            "each replica to be assigned to the directory that holds it",
            |history| {
                history.topic("spread").iter().all(|partition| {
                    let name = format!("spread-{}", partition.partition_id);
                    let disk = disks.iter().position(|disk| disk.join(&name).exists());
                    disk.is_some_and(|disk| partition.directories.first() == Some(&ids[disk]))
                })
            },
        )?;

        self.cluster.fail_disk(11, DISKS[1])?;
        self.cluster.wait("the directory to go offline", |history| {
            history.broker(11).is_ok_and(|broker| broker.directories == ids[..1])
        })?;
        let mut moved = 0;
        for partition in self.cluster.history.topic("spread") {
            let is_offline = partition.directories[0] == ids[1];
            let isr: &[i32] = if is_offline { &[12] } else { &[11, 12] };
            ensure!(
                partition.isr == isr && partition.leader == isr[0],
                "expected the ISR {isr:?}: {partition:?}"
            );
            moved += u32::from(is_offline);
        }
        ensure!((1..4).contains(&moved), "the failed directory held {moved} of 4 replicas");
        Ok(format!("{moved} of 4 leaders moved off the failed directory"))
    }

    /// Compares the versions of Quorate's records with those that Java wrote in this cluster.
    fn record_versions(&mut self) -> Result<String> {
        self.cluster.create_with_tool("late", "12 --config retention.ms=60000")?;
        let history = self.cluster.read_log()?;
        let level = history.level("metadata.version");
        let (javas, ours): (Vec<_>, Vec<_>) =
            history.entries.iter().partition(|entry| entry.leader == JAVA);
        for entry in &ours {
            let (name, version) = (entry.record.name(), entry.version);
            let java = javas.iter().find(|java| java.record.name() == name);
            let is_valid = match entry.record {
                // Its version depends on the fields that it sets.
                MetadataRecord::BrokerRegistrationChange(_) => {
                    version <= 1 + i16::from(level >= 17) + i16::from(level >= 30)
                }
                MetadataRecord::BeginTransaction(_) => level >= 13,
                MetadataRecord::RegisterController(_) => level >= 15,
                MetadataRecord::ClearElr(_) => level >= 23,
                _ => version == java.map_or(0, |java| java.version),
            };
            ensure!(
                is_valid,
                "{name} v{version} at offset {} does not fit level {level}",
                entry.offset
            );
        }
        Ok(format!("{} records", ours.len()))
    }

    fn snapshot(&mut self) -> Result<String> {
        self.cluster.end(JAVA, End::Kill)?;
        let endpoint = Endpoint::new("127.0.0.1", self.cluster.port(QUORATE)?);
        block_on(create_snapshot(
            &Connector::plaintext(),
            &endpoint,
            TIMEOUT,
            Duration::from_millis(50),
            |_, _| {},
        ))?;
        let log_dir = self.cluster.node(QUORATE)?.log_dir();
        let name =
            checkpoint::file_name(logs::latest_snapshot(&log_dir)?.context("no snapshot")?.id);
        let ours = fs::read(log_dir.join(&name))?;
        self.cluster.wipe(JAVA)?;
        self.cluster.start(JAVA)?;
        let spec = NodeSpec::broker(&self.cluster.release, 1);
        self.cluster.launch_brokers(&[13], &spec)?;
        self.cluster.wait_for_voters()?;
        for id in [JAVA, 13] {
            let path = self.cluster.node(id)?.log_dir().join(&name);
            let theirs = fs::read(&path).with_context(|| path.display().to_string())?;
            ensure!(theirs == ours, "{} differs from the leader's snapshot", path.display());
        }
        Ok(format!("a new broker and an empty Java controller loaded {} bytes", ours.len()))
    }

    /// Java knows the topics only from the snapshot, and so does the one broker left at the end.
    fn hand_back(&mut self) -> Result<String> {
        self.cluster.elect(JAVA)?;
        self.cluster.tools().fails("kafka-topics --create --topic late", &["already exists"])?;
        self.cluster.create_with_tool("final", "13:12:11")?;
        let consumed = self.cluster.tools().consume("moving", MESSAGES.len())?;
        ensure!(consumed == MESSAGES, "the reassigned partition holds {consumed:?}");
        self.cluster.end(11, End::Terminate)?;
        self.cluster.end(12, End::Terminate)?;
        self.describe("late", "retention.ms=60000")?;
        self.describe("moving", "Leader: none Replicas: 12 ")?;
        Ok(String::new())
    }

    fn has_directories(&self) -> bool {
        self.cluster.history.level("metadata.version") >= 17
    }

    fn describe(&self, topic: &str, expected: &str) -> Result<()> {
        let line = format!("kafka-topics --describe --topic {topic}");
        self.cluster.tools().succeeds(&line, &[expected]).map(drop)
    }
}

fn directory_id(disk: &Path) -> Result<Uuid> {
    let id = meta_properties::read(&RealFs, disk)?.and_then(|meta| meta.directory);
    Ok(id
        .with_context(|| format!("{} has no directory id", disk.display()))?
        .to_string()
        .parse()?)
}
