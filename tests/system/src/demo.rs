//! `cargo xtask demo`: a Kafka broker on three Quorate controllers, through a controller failure.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{End, NodeSpec, Release, Tools};

use crate::case::{Case, Stage};

/// Flags of `cargo xtask demo`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The release of Apache Kafka.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
}

pub(crate) fn case(options: &Options) -> Case {
    Case::with_kafka("demo", &options.version, demo)
}

fn demo(stage: &Stage, release: &Release) -> Result<String> {
    let builder = stage.builder().release(release);
    let mut cluster = builder.controllers(vec![NodeSpec::quorate(); 3]).start()?;
    let leader = cluster.wait_for_leader(0)?.leader;
    println!("Started three Quorate controllers. Controller {leader} is active.");
    cluster.launch_brokers(&[11], &NodeSpec::broker(release, 1))?;
    println!("Started an unmodified Kafka broker on {}.", cluster.bootstrap_servers());
    let tools = Tools::via_brokers(release, &cluster);
    round_trip(&tools, "before", &["one", "two", "three"])?;

    let before = cluster.wait_for_voters()?;
    let killed = Instant::now();
    cluster.end(before.leader, End::Kill)?;
    let leader = cluster.wait_for_leader(before.epoch)?.leader;
    println!(
        "Killed controller {} with SIGKILL. Controller {leader} took over in {} ms.",
        before.leader,
        killed.elapsed().as_millis()
    );
    round_trip(&tools, "after", &["four", "five", "six"])?;
    cluster.end(11, End::Terminate)?;
    cluster.check()?;
    Ok(format!("Kafka {} kept working through a controller failure", release.version()))
}

/// Creates a topic, and checks that the messages produced to it can be consumed.
pub fn round_trip(tools: &Tools, topic: &str, messages: &[&str]) -> Result<()> {
    tools.succeeds(&format!("kafka-topics --create --topic {topic}"), &["Created topic"])?;
    tools.produce(topic, messages)?;
    println!("Created the topic {topic:?} and produced: {}.", messages.join(", "));
    let consumed = tools.consume(topic, messages.len())?;
    ensure!(consumed == messages, "produced {messages:?}, but consumed {consumed:?}");
    println!("Consumed: {}.", consumed.join(", "));
    Ok(())
}
