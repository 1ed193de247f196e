//! A static quorum with mutual TLS is lost while a transaction is open.

use std::fs;

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{End, NodeSpec, SMALL_JVM, TIMEOUT, stdout_of, wait_for};
use quorate_wire::message::{CreatePartitionsRequest, CreatePartitionsTopic};

use super::Setting;
use super::steps::{Steps, install_line};
use crate::brokers::clients::Clients;
use crate::brokers::requests::{create_topic, delete_topic};
use crate::brokers::topics::Topics;
use crate::brokers::{KafkaCluster, kcat};
use crate::secure::pki;

/// With `is_restore`, no metadata log survives, and the backup is from before the internal topics.
/// One topic has since been created again, and another has grown.
pub(super) fn run(setting: &Setting<'_>, is_restore: bool) -> Result<()> {
    let Setting { stage, release } = setting;
    let steps = Steps { stage, security: "--command-config admin.properties" };
    let builder = stage.builder().release(release).static_voters(true).properties(SMALL_JVM);
    let (cluster, ca) = pki::format(builder, &stage.dir, vec![NodeSpec::quorate(); 3])?;
    let mut cluster = KafkaCluster::new(release, cluster);
    let admin = pki::store_properties(&stage.dir, 0, &ca)?;
    fs::write(stage.dir.join("admin.properties"), format!("security.protocol=SSL\n{admin}"))?;
    let broker =
        NodeSpec::broker(release, 1).properties(&pki::store_properties(&stage.dir, 11, &ca)?);
    let protocols = "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT";
    cluster.start_controllers()?;
    cluster.launch_brokers(&[11], &broker.properties(protocols))?;

    let mut topics = Topics::default();
    stage.step("change topics after a backup", || {
        ["transactions", "again", "grown"]
            .iter()
            .try_for_each(|it| create_topic(&cluster, it, 1, &[11]))?;
        topics.track("again");
        topics.track("grown");
        topics.produce(&mut cluster)?;
        steps.connect(&cluster, "backup --output backup")?;
        delete_topic(&cluster, "again")?;
        topics.create(&cluster, "again", &[11])?;
        let grown = CreatePartitionsTopic {
            name: "grown".into(),
            count: 2,
            assignments: None,
            ..Default::default()
        };
        let request = CreatePartitionsRequest {
            topics: vec![grown],
            timeout_ms: 60_000,
            ..Default::default()
        };
        let response = block_on(cluster.admin().send_to_controller_with(&request, |_| false))?;
        ensure!(response.results.iter().all(|it| it.error_code == 0), "{response:?}");
        let added = cluster.node(11)?.data().join("grown-1/partition.metadata");
        wait_for("the new partition", TIMEOUT, || Ok(added.exists().then_some(())))?;
        topics.forget("grown");
        topics.produce(&mut cluster).map(|()| String::new())
    })?;
    let mut client =
        Clients::start_with(release, &stage.dir, &cluster.bootstrap_servers(), "", TIMEOUT)?;
    client.execute("open-transaction")?;
    cluster.kill_all();

    stage.step("rebuild the quorum without the broker", || {
        let lost = if is_restore { &[1, 2, 3][..] } else { &[1, 2] };
        lost.iter()
            .try_for_each(|id| anyhow::Ok(fs::remove_dir_all(cluster.node(*id)?.data())?))?;
        let (origin, risks) = match is_restore {
            true => ("restore --backup backup", "lost-metadata,rebuilt-topics"),
            false => ("recover --source node-3/data node-11/data", "lost-metadata"),
        };
        if is_restore {
            fs::remove_dir_all(cluster.node(11)?.log_dir())?;
        }
        steps.install(&steps.dry_run(&cluster, origin, &[11])?, "plan", risks, &[1, 2, 3])?;
        cluster.start_controllers().map(|()| String::new())
    })?;
    if !is_restore {
        stage.step("the broker is rejected without the plan", || {
            cluster.start(11)?;
            let mut describe = steps.command(&format!(
                "quorum describe --bootstrap-controller {} {}",
                cluster.bootstrap(),
                steps.security
            ));
            wait_for("the alarm retired-voter", TIMEOUT, || {
                let report = quorate_testkit::run(&mut describe, TIMEOUT)?.stdout;
                Ok(String::from_utf8(report)?.contains("retired-voter").then_some(()))
            })?;
            cluster.end(11, End::Kill).map(|()| String::new())
        })?;
    }
    stage.step("commit the transaction, and read", || {
        steps.expect(0, &install_line("plan", 11))?;
        cluster.start_brokers(&[11])?;
        let mut seen = String::new();
        client.follow("commit-transaction", |line| {
            seen += line;
            Ok(())
        })?;
        ensure!(seen == "classic=1 consumer=1 committed open", "the client has read {seen}");
        topics.produce(&mut cluster)?;
        let grown = stdout_of(kcat::command(&cluster, "grown").arg("-L"))?;
        ensure!(grown.contains("with 2 partitions"), "{grown}");
        Ok(format!("{seen}, and {} messages", topics.verify(&mut cluster)?))
    })
}
