//! `quorate topic elect` under a consumer quota, with tiered and emptied partitions and a shared
//! address.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{End, NO_SNAPSHOTS, NodeSpec, Release, TIMEOUT, free_port, run, wait_for};

use super::BROKERS;
use crate::brokers::requests::{configure_topic, create_assigned, create_topic};
use crate::brokers::{KafkaCluster, kcat};
use crate::case::Stage;
use crate::drills::power_cut::{REMOTE_STORAGE, tiered_broker};
use crate::interop::moves::receivers::with_shared_address;

/// Their last batches together exceed what a quota of 1 MiB/s allows at once.
const PARTITIONS: usize = 20;
const BATCH_BYTES: usize = 700_000;
const TIERING: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.ms", "1"), ("segment.ms", "1")];
const DELETION: &str =
    r#"{"version": 1, "partitions": [{"topic": "emptied", "partition": 0, "offset": 2}]}"#;

pub(super) fn check(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().properties(NO_SNAPSHOTS).properties(REMOTE_STORAGE);
    let nodes = builder.controllers([NodeSpec::quorate()]).release(release).start()?;
    let mut cluster = KafkaCluster::new(release, nodes);
    let shared = free_port()?;
    let broker = tiered_broker(stage, release)?
        .properties("rlmm.config.remote.log.metadata.topic.replication.factor=3");
    cluster.launch_each(&BROKERS, |_, id| with_shared_address(broker.clone(), shared, id == 11))?;
    stage.step("lose the brokers in turn", || lose_brokers(&mut cluster))?;

    let tools = cluster.tools();
    let set_quota = |bytes: u32| {
        let line = "kafka-configs --alter --client-defaults --add-config consumer_byte_rate";
        tools.succeeds(&format!("{line}={bytes}"), &[])
    };
    let elect = |line: &str| {
        let mut command = Command::new(&stage.binary);
        command.args(["topic", "elect", "--yes"]).args(line.split(' '));
        let output =
            run(command.args(["--bootstrap-controller", &cluster.bootstrap()]), 3 * TIMEOUT)?;
        let printed = String::from_utf8([output.stderr, output.stdout].concat())?;
        anyhow::Ok((output.status.success(), printed))
    };
    let local = format!("--bootstrap-server 127.0.0.1:{shared}");
    stage.step("a tiered partition without local records", || {
        let (is_elected, printed) = elect(&format!("tiered --give-up 13 {local}"))?;
        let has_chosen = printed.contains("tiered-0: elect broker 12");
        ensure!(is_elected && has_chosen && printed.contains("epoch not known"), "{printed}");
        Ok(printed)
    })?;
    stage.step("a partition whose newer copy has deleted its records", || {
        let (is_elected, printed) = elect("emptied --give-up 13")?;
        ensure!(is_elected && printed.contains("emptied-0: elect broker 12"), "{printed}");
        Ok(printed)
    })?;
    set_quota(1000)?;
    stage.step("a quota that never allows a batch", || {
        let (is_elected, printed) = elect("large --give-up 11,12,13")?;
        let names_quota = printed.contains("consumer_byte_rate") && !printed.contains("--give-up");
        ensure!(!is_elected && names_quota, "{printed}");
        Ok(String::new())
    })?;
    set_quota(1 << 20)?;
    let (is_elected, printed) = elect("large --give-up 13")?;
    ensure!(is_elected && printed.contains("waiting for a quota"), "{printed}");
    set_quota(1 << 30)?;
    let partitions = cluster.read_log()?.topic("large");
    ensure!(partitions.iter().all(|partition| partition.leader == 12), "{partitions:?}");
    wait_for("all messages", TIMEOUT, || {
        let read = run(kcat::consumer(&cluster, "large").args(["-f", "."]), TIMEOUT)?;
        Ok((read.stdout.len() == 2 * PARTITIONS).then_some(()))
    })?;
    Ok(format!("all {} surviving messages kept", 2 * PARTITIONS))
}

/// Leaves one message of each partition on broker 11, and two on broker 12.
fn lose_brokers(cluster: &mut KafkaCluster) -> Result<String> {
    create_assigned(cluster, "large", std::iter::repeat_n(BROKERS.to_vec(), PARTITIONS))?;
    create_topic(cluster, "tiered", 1, &BROKERS)?;
    create_topic(cluster, "emptied", 1, &BROKERS)?;
    configure_topic(cluster, "tiered", &TIERING)?;
    let large = ["x".repeat(BATCH_BYTES)];
    for id in BROKERS {
        for partition in 0..PARTITIONS {
            kcat::produce(cluster, "large", &large, &["-p", &partition.to_string()])?;
        }
        for topic in ["tiered", "emptied"] {
            kcat::produce(cluster, topic, &["message".to_owned()], &[])?;
        }
        if id == 12 {
            let offsets = cluster.dir().join("offsets.json");
            fs::write(&offsets, DELETION)?;
            let line = format!("kafka-delete-records --offset-json-file {}", offsets.display());
            cluster.tools().succeeds(&line, &["low_watermark: 2"])?;
            let directory = cluster.node(id)?.data().join("tiered-0");
            wait_for("the deletion of the local records", 2 * TIMEOUT, || {
                let is_local = |offset: u8| directory.join(format!("{offset:020}.log")).exists();
                Ok((is_local(2) && !is_local(1) && !is_local(0)).then_some(()))
            })?;
        }
        cluster.end(id, End::Kill)?;
        cluster.wait("a fencing", |log| log.broker(id).is_ok_and(|broker| broker.fenced))?;
    }
    cluster.start_brokers(&[11, 12]).map(|()| String::new())
}
