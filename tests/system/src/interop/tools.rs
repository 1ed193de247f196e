//! `cargo xtask interop tools`: Kafka's unmodified tools against a Quorate leader.

mod bad_input;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{NodeSpec, ProcessCluster, Release, Tools};

use super::history::History;
use super::{BROKER_VERSIONS, audit};
use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};
use crate::step::step;

/// The controller that is added to the voters and removed again.
const OBSERVER: i32 = 4;
const BROKER: i32 = 11;

/// Flags of `cargo xtask interop tools`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// Releases of Apache Kafka, separated by commas.
    #[arg(long, value_delimiter = ',', default_values = BROKER_VERSIONS)]
    version: Vec<String>,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    super::per_release("interop::tools", &options.version, run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let check = &stage.name;
    let builder = stage.builder().properties(LONG_FETCH_TIMEOUT).release(release).initial_voters(3);
    let cluster = &mut builder.controllers(vec![NodeSpec::quorate(); 4]).start()?;
    cluster.launch_brokers(&[BROKER], &NodeSpec::broker(release, 1))?;
    let before = cluster.wait_for_voters()?;
    let forwarded = &Tools::via_brokers(release, cluster);
    let direct = &Tools::via_controllers(release, cluster);

    step(check, "kafka-topics", || topics(cluster, forwarded))?;
    for (route, tools) in [("--bootstrap-server", forwarded), ("--bootstrap-controller", direct)] {
        step(check, &format!("kafka-metadata-quorum {route}"), || {
            describe_quorum(cluster, tools)?;
            change_voters(cluster, tools)
        })?;
        step(check, &format!("kafka-features {route}"), || features(cluster, tools, release))?;
    }
    step(check, "kafka-cluster", || endpoints(cluster, forwarded, direct))?;
    bad_input::run(check, cluster, forwarded, direct)?;

    let epoch = cluster.wait_for_leader(0)?.epoch;
    ensure!(epoch == before.epoch, "an election moved the epoch from {} to {epoch}", before.epoch);
    History::default().update(cluster)?.check_fencings(&[])?;
    step(check, "logs", || audit::finish(check, cluster, release))?;
    Ok("the tools work, and bad input is rejected without an election".to_owned())
}

fn topics(cluster: &mut ProcessCluster, tools: &Tools) -> Result<String> {
    let create = "kafka-topics --create --topic orders --partitions 3 --config retention.ms=60000";
    let describe = "kafka-topics --describe --topic orders";
    tools.succeeds(create, &["Created topic orders."])?;
    tools.fails(create, &["Topic 'orders' already exists."])?;
    let mut history = History::default();
    let id = *history.update(cluster)?.topics.get("orders").context("no TopicRecord")?;
    let topic = format!("TopicId: {id} PartitionCount: 3 ReplicationFactor: 1");
    let partition = format!("Partition: 2 Leader: {BROKER} Replicas: {BROKER} Isr: {BROKER}");
    tools.succeeds(describe, &[&topic, "retention.ms=60000", &partition])?;
    tools.succeeds("kafka-topics --delete --topic orders", &[])?;
    ensure!(history.update(cluster)?.topics.is_empty(), "no RemoveTopicRecord");
    tools.fails(describe, &["orders", "does not exist"])?;
    Ok("create, describe, delete".to_owned())
}

fn describe_quorum(cluster: &mut ProcessCluster, tools: &Tools) -> Result<()> {
    let now = cluster.wait_for_leader(0)?;
    let status = format!(
        "ClusterId: {} LeaderId: {} LeaderEpoch: {} HighWatermark:",
        cluster.cluster_id(),
        now.leader,
        now.epoch
    );
    let endpoint = format!("CONTROLLER://{}", cluster.node(now.leader)?.endpoint());
    tools.succeeds("kafka-metadata-quorum describe --status", &[&status, &endpoint])?;
    let table = tools.succeeds("kafka-metadata-quorum describe --replication", &[])?;
    for node in cluster.nodes() {
        let role = match node.id {
            id if id == now.leader => "Leader",
            OBSERVER | BROKER => "Observer",
            _ => "Follower",
        };
        let row = row(&table, &[&node.id.to_string(), &cluster.directory(node.id)?])?;
        ensure!(row.last() == Some(&role), "expected {role} in {row:?}");
    }
    Ok(())
}

fn change_voters(cluster: &mut ProcessCluster, tools: &Tools) -> Result<String> {
    let config = cluster.node(OBSERVER)?.config();
    let config = config.strip_prefix(cluster.dir())?.display();
    let directory = cluster.directory(OBSERVER)?;
    let subject = format!("controller {OBSERVER} with directory id {directory}");
    let add = format!("kafka-metadata-quorum --command-config {config} add-controller");
    let remove = format!("kafka-metadata-quorum remove-controller -i {OBSERVER} -d {directory}");
    for (line, verb, expected) in
        [(&add, "Added", &[1, 2, 3, 4][..]), (&remove, "Removed", &[1, 2, 3])]
    {
        tools.succeeds(line, &[verb, &subject])?;
        let voters = cluster.wait_for_leader(0)?.voters;
        ensure!(voters == expected, "the voters are {voters:?} after {line}");
    }
    tools.fails(&remove, &["VoterNotFoundException"])?;
    Ok("describe, add-controller, remove-controller".to_owned())
}

fn features(cluster: &mut ProcessCluster, tools: &Tools, release: &Release) -> Result<String> {
    let table = tools.succeeds("kafka-features describe", &[])?;
    let mut features = History::default().update(cluster)?.features.clone();
    features.insert("kraft.version".to_owned(), 1);
    for (name, level) in &features {
        let expected = match name.as_str() {
            "metadata.version" => format!("FinalizedVersionLevel: {}-IV", release.family()),
            _ => format!("FinalizedVersionLevel: {level} "),
        };
        let row = row(&table, &["Feature:", name])?.join(" ");
        ensure!(row.contains(&expected), "expected {expected:?} in {row:?}");
    }
    Ok(format!("{} finalized features", features.len()))
}

fn endpoints(cluster: &ProcessCluster, forwarded: &Tools, direct: &Tools) -> Result<String> {
    let line = "kafka-cluster list-endpoints";
    let tables =
        direct.succeeds(line, &["controller"])? + &forwarded.succeeds(line, &["unfenced"])?;
    for node in cluster.nodes() {
        row(&tables, &[&node.id.to_string(), "127.0.0.1", &node.port().to_string()])?;
    }
    Ok(format!("{} endpoints", cluster.nodes().count()))
}

/// Finds the row of a printed table that starts with these cells.
fn row<'a>(table: &'a str, start: &[&str]) -> Result<Vec<&'a str>> {
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.find(|row| row.starts_with(start))
        .with_context(|| format!("no row {start:?} in:\n{table}"))
}
