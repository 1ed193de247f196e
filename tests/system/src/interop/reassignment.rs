//! `cargo xtask interop reassignment`: moves the only replica of a partition whose minimum ISR is 2.
//! The high watermark stands still during the move, so the new replica joins the ISR while empty.

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{End, NodeSpec, Release, Tools};
use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};

use super::BROKER_VERSIONS;
use super::history::History;
use crate::case::{Case, Stage};

const MESSAGES: usize = 5000;

pub(super) fn case() -> Case {
    Case::with_kafka("interop::reassignment", BROKER_VERSIONS[0], run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let mut cluster =
        stage.builder().release(release).controllers([NodeSpec::quorate()]).format()?;
    cluster.start_controllers()?;
    // Each Fetch copies one batch.
    let spec = NodeSpec::broker(release, 1).properties("replica.fetch.max.bytes=1");
    cluster.launch_brokers(&[11, 12], &spec)?;
    cluster.end(12, End::Kill)?;
    let (tools, mut history) = (Tools::via_brokers(release, &cluster), History::default());
    tools.succeeds(
        "kafka-topics --create --topic t --replica-assignment 11 --config min.insync.replicas=2",
        &[],
    )?;
    // Kafka's tool refuses a target that is not running.
    let partitions = vec![ReassignablePartition { replicas: Some(vec![12]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = block_on(cluster.admin().send_to_controller(&request))?;
    ensure!(response.responses[0].partitions[0].error_code == 0, "{response:?}");
    let produce = format!(
        "kafka-producer-perf-test --topic t --num-records {MESSAGES} --record-size 1000 \
         --throughput -1 --command-property acks=1 batch.size=4096"
    );
    tools.succeeds(&produce, &[&format!("{MESSAGES} records sent")])?;
    cluster.start(12)?;
    history.wait(&mut cluster, "the end of the move", |it| {
        it.topic("t").iter().any(|it| it.replicas == [12])
    })?;
    let end = tools.succeeds("kafka-get-offsets --topic t", &[])?;
    ensure!(
        end.trim() == format!("t:0:{MESSAGES}"),
        "of {MESSAGES} messages, the new leader has {end}"
    );
    Ok(format!("all {MESSAGES} messages were kept"))
}
