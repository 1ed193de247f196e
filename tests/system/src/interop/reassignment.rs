//! `cargo xtask interop reassignment`: moves the only replica of a partition whose minimum ISR is 2.
//! The high watermark stands still during the move, so the new replica joins the ISR while empty.

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, Release};

use super::BROKER_VERSIONS;
use crate::brokers::KafkaCluster;
use crate::brokers::requests::reassign;
use crate::case::{Case, Stage};

const MESSAGES: usize = 5000;

pub(super) fn case() -> Case {
    Case::with_kafka("interop::reassignment", BROKER_VERSIONS[0], run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().controllers([NodeSpec::quorate()]);
    // Each Fetch copies one batch.
    let spec = NodeSpec::broker(release, 1).properties("replica.fetch.max.bytes=1");
    let mut cluster = KafkaCluster::with_brokers(builder, release, &[11, 12], &spec)?;
    cluster.end(12, End::Kill)?;
    let tools = cluster.tools();
    cluster.create_with_tool("t", "11 --config min.insync.replicas=2")?;
    reassign(&cluster, "t", &[12])?;
    let produce = format!(
        "kafka-producer-perf-test --topic t --num-records {MESSAGES} --record-size 1000 \
         --throughput -1 --command-property acks=1 batch.size=4096"
    );
    tools.succeeds(&produce, &[&format!("{MESSAGES} records sent")])?;
    cluster.start(12)?;
    cluster.wait("the end of the move", |it| it.topic("t").iter().any(|it| it.replicas == [12]))?;
    let end = tools.succeeds("kafka-get-offsets --topic t", &[])?;
    ensure!(
        end.trim() == format!("t:0:{MESSAGES}"),
        "of {MESSAGES} messages, the new leader has {end}"
    );
    Ok(format!("all {MESSAGES} messages were kept"))
}
