//! `cargo xtask interop zookeeper`: the whole way of a Kafka 3.9 cluster, under load. It leaves
//! ZooKeeper, switches to Quorate, goes back, switches again, and upgrades its brokers.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::kafka::{LAST_WITH_ZOOKEEPER, VERSIONS};
use quorate_testkit::{
    End, NodeSpec, Process, Release, SMALL_JVM, TIMEOUT, Tools, free_port, logs, stdout_of,
    wait_for,
};
use serde_json::Value;

use super::{AUTHORIZER, finish, migrate_check, wait_until_healthy};
use crate::brokers::KafkaCluster;
use crate::brokers::clients::Clients;
use crate::case::{Case, Stage};
use crate::interop::audit;

const CONTROLLERS: [i32; 3] = [1, 2, 3];
const BROKERS: [i32; 3] = [11, 12, 13];
const SHARED: &str = "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT\n\
    inter.broker.listener.name=PLAINTEXT\nmetadata.log.max.snapshot.interval.ms=5000";
const OLD_CONFIGS: &str = "--config segment.bytes=65536 --config message.format.version=2.8 \
    --config message.downconversion.enable=false --config message.timestamp.difference.max.ms=3600000";

pub(in crate::interop) fn case() -> Case {
    Case::with_kafka("interop::zookeeper", LAST_WITH_ZOOKEEPER, run)
}

struct Run<'a> {
    stage: &'a Stage,
    cluster: KafkaCluster,
    clients: Clients,
}

fn run(stage: &Stage, old: &Release) -> Result<String> {
    let new = Release::install(VERSIONS[0])?;
    let (java, ours) =
        (NodeSpec::java(old).properties(SMALL_JVM), NodeSpec::quorate().through_launcher());
    let mut run = Run::leave_zookeeper(stage, old, &new, &java)?;
    run.switch("to Quorate", &ours)?;
    stage.step("old configs, and a move", || {
        create_with_old_configs(&run.cluster, old, "from-quorate")?;
        for factor in [2, 3] {
            run.quorate(&format!(
                "topic replicas from-zookeeper from-quorate --factor {factor} --yes --wait"
            ))?;
            wait_for("the brokers' ISRs", TIMEOUT, || {
                Ok(run.clients.degraded_topics()?.filter(|it| it.is_empty() == (factor == 3)))
            })?;
        }
        Ok(String::new())
    })?;
    run.switch("back to Java", &java)?;
    stage.step("an empty volume beside Java", || {
        run.cluster.end(1, End::Terminate)?;
        run.cluster.wipe(1)?;
        run.restart(1, &ours)?;
        wait_until_healthy(&mut run.cluster).map(|()| String::new())
    })?;
    run.switch("to Quorate again", &ours)?;
    stage.step("upgrade the brokers", || run.upgrade(&new))?;
    stage.step("messages", || run.clients.verify_messages())?;
    let read = run.cluster.tools().consume("from-zookeeper", 1)?;
    ensure!(read == ["first"], "read {read:?}");
    let messages = run.clients.ledger.acknowledged.len();
    drop(run.clients);
    finish(&stage.name, &mut run.cluster)?;
    Ok(format!(
        "from ZooKeeper to Kafka {}, {messages} messages, none lost or duplicated",
        new.version()
    ))
}

/// A newer tool would refuse the configs by itself.
fn create_with_old_configs(cluster: &KafkaCluster, old: &Release, topic: &str) -> Result<String> {
    let line = format!(
        "kafka-topics --create --topic {topic} --replica-assignment 11:12:13 {OLD_CONFIGS}"
    );
    Tools::via_brokers(old, cluster).succeeds(&line, &["Created topic"])
}

/// Starts a ZooKeeper that has the id of the formatted controllers.
fn start_zookeeper(cluster: &KafkaCluster, release: &Release, port: u16) -> Result<Process> {
    let (dir, config) =
        (cluster.dir().join("zookeeper"), cluster.dir().join("zookeeper.properties"));
    fs::write(
        &config,
        format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false",
            dir.display()
        ),
    )?;
    let mut server = release.java("org.apache.zookeeper.server.ZooKeeperServerMain");
    let server = Process::start("ZooKeeper", server.arg(config), &dir.with_extension("log"))?;
    let id = format!(r#"{{"version":"1","id":"{}"}}"#, cluster.cluster_id());
    for node in [&["/cluster"][..], &["/cluster/id", &id]] {
        let mut shell = release.java("org.apache.zookeeper.ZooKeeperMain");
        stdout_of(
            shell
                .args(["-waitforconnection", "-server", &format!("127.0.0.1:{port}"), "create"])
                .args(node),
        )?;
    }
    Ok(server)
}

impl<'a> Run<'a> {
    /// Follows KIP-866. The clients and tools are those of `new`.
    fn leave_zookeeper(
        stage: &'a Stage,
        old: &Release,
        new: &Release,
        java: &NodeSpec,
    ) -> Result<Run<'a>> {
        let port = free_port()?;
        let migration =
            format!("zookeeper.connect=127.0.0.1:{port}\nzookeeper.metadata.migration.enable=true");
        let builder = stage.builder().static_voters(true).properties(AUTHORIZER).properties(SHARED);
        let builder = builder.controllers(CONTROLLERS.map(|_| java.clone().properties(&migration)));
        let mut cluster = KafkaCluster::new(new, builder.format()?);
        let _zookeeper = start_zookeeper(&cluster, old, port)?;
        let broker = NodeSpec::broker(old, 3).properties(AUTHORIZER).properties(SHARED);
        let migrating = broker.clone().properties(&migration).properties(
            "process.roles=\nauthorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        );
        for id in BROKERS {
            cluster.add_broker(id, broker.clone())?;
            fs::remove_dir_all(cluster.node(id)?.data())?;
            cluster.restart_as(
                id,
                migrating.clone().properties(
                    "zookeeper.metadata.migration.enable=false\ncontroller.listener.names=",
                ),
            )?;
        }
        BROKERS.into_iter().try_for_each(|id| cluster.wait_for_broker(id))?;
        create_with_old_configs(&cluster, old, "from-zookeeper")?;
        let tools = cluster.tools();
        tools.produce("from-zookeeper", &["first"])?;
        tools.succeeds(
            "kafka-acls --add --allow-principal User:reader --operation read --topic messages",
            &[],
        )?;
        for config in ["SCRAM-SHA-256=[password=secret]", "consumer_byte_rate=1000"] {
            tools.succeeds(
                &format!("kafka-configs --alter --user reader --add-config {config}"),
                &[],
            )?;
        }
        let mut run = Run { stage, clients: cluster.start_clients("start-messages")?, cluster };
        stage.step("leave ZooKeeper", || {
            let (is_ready, report) = migrate_check(&stage.binary, run.cluster.node(1)?, &[])?;
            ensure!(!is_ready && report.to_string().contains("begin a migration"), "{report}");
            run.cluster.start_controllers()?;
            run.roll_brokers(&migrating)?;
            let mut topics = Command::new(&stage.binary);
            topics.args(["topic", "list", "--bootstrap-controller", &run.cluster.bootstrap()]);
            wait_for("the migration", TIMEOUT, || Ok(stdout_of(&mut topics)?.find("messages")))?;
            let (is_ready, report) = migrate_check(&stage.binary, run.cluster.node(1)?, &[])?;
            ensure!(!is_ready && report.to_string().contains("is not finished"), "{report}");
            run.roll_brokers(&broker)?;
            for id in CONTROLLERS {
                run.restart(id, java)?;
                wait_until_healthy(&mut run.cluster)?;
            }
            Ok(String::new())
        })?;
        Ok(run)
    }

    fn roll_brokers(&mut self, spec: &NodeSpec) -> Result<()> {
        for id in BROKERS {
            self.restart(id, spec)?;
            self.cluster.wait_for_broker(id)?;
            wait_for("full ISRs", TIMEOUT, || {
                Ok(self.clients.degraded_topics()?.filter(Vec::is_empty))
            })?;
        }
        self.clients.wait_for_traffic()
    }

    fn restart(&mut self, id: i32, spec: &NodeSpec) -> Result<()> {
        if self.cluster.node(id)?.is_running() {
            self.cluster.end(id, End::Terminate)?;
        }
        audit::check_faults(self.cluster.node(id)?)?;
        self.cluster.rotate_output(id)?;
        self.cluster.restart_as(id, spec.clone())
    }

    /// Replaces the controllers, each of which starts from a new snapshot of its predecessor.
    fn switch(&mut self, name: &str, to: &NodeSpec) -> Result<()> {
        let (before, stage, quorum) =
            (self.entities()?, self.stage, self.cluster.wait_for_leader(0)?);
        for id in CONTROLLERS.into_iter().filter(|&id| id != quorum.leader).chain([quorum.leader]) {
            stage.step(&format!("{name}: controller {id}"), || {
                let node = self.cluster.node(id)?;
                wait_for("a snapshot", TIMEOUT, || {
                    Ok(logs::latest_snapshot(&node.log_dir())?
                        .filter(|it| it.id.offset.0 > quorum.high_watermark))
                })?;
                let (is_ready, report) = migrate_check(&stage.binary, node, &[])?;
                ensure!(is_ready, "{report}");
                self.restart(id, to)?;
                wait_until_healthy(&mut self.cluster)?;
                self.clients.wait_for_traffic().map(|()| String::new())
            })?;
        }
        let after = self.entities()?;
        ensure!(before == after, "the metadata changed from {before} to {after}");
        Ok(())
    }

    fn entities(&self) -> Result<Value> {
        let mut all: Value = serde_json::from_str(&self.quorate("metadata --json")?)?;
        ["endOffset", "epoch", "controllers", "brokers"]
            .into_iter()
            .for_each(|it| all[it] = Value::Null);
        ensure!(all.to_string().matches("reader").count() == 3, "no ACL, login or quota: {all}");
        Ok(all)
    }

    fn upgrade(&mut self, new: &Release) -> Result<String> {
        let report = quorate_testkit::run(&mut self.command("doctor --timeout 0"), TIMEOUT)?;
        ensure!(String::from_utf8_lossy(&report.stdout).contains("segment.bytes"), "{report:?}");
        let tools = self.cluster.tools();
        for topic in ["from-zookeeper", "from-quorate"] {
            tools.succeeds(
                &format!("kafka-configs --alter --topic {topic} --delete-config segment.bytes"),
                &[],
            )?;
        }
        self.roll_brokers(&NodeSpec::broker(new, 3).properties(AUTHORIZER))?;
        tools.fails(
            "kafka-configs --alter --topic messages --add-config segment.bytes=65536",
            &["1048576"],
        )?;
        let upgrade = format!("kafka-features upgrade --release-version {}", new.family());
        tools.succeeds(&upgrade, &["metadata.version was upgraded"])?;
        self.clients.wait_for_traffic().map(|()| String::new())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(&self.stage.binary);
        command
            .args(line.split(' '))
            .args(["--bootstrap-server", &self.cluster.bootstrap_servers()]);
        command
    }

    fn quorate(&self, line: &str) -> Result<String> {
        stdout_of(&mut self.command(line))
    }
}
