//! `cargo xtask interop demotion`: maintenance mode with three brokers under load, and in a quorum
//! with a Java controller.

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, FakeBroker, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, Tools, run, stdout_of,
    wait_for,
};
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};
use serde_json::Value;

use super::{BROKERS, Run};
use crate::brokers::KafkaCluster;
use crate::brokers::requests::create_topic;
use crate::case::{Case, Stage};
use crate::interop::history::History;
use crate::interop::{BROKER_VERSIONS, audit};

const DEMOTED: i32 = BROKERS[0];
/// The other replica of the topic [`PAIR`].
const PARTNER: i32 = BROKERS[1];
const PAIR: &str = "pair";

pub(in crate::interop) fn cases() -> Vec<Case> {
    vec![
        Case::with_kafka("interop::demotion::load", BROKER_VERSIONS[0], under_load),
        Case::with_kafka("interop::demotion::java-voter", BROKER_VERSIONS[0], with_java_voter),
    ]
}

fn under_load(stage: &Stage, release: &Release) -> Result<String> {
    let mut run = start(stage, release)?;
    create_topic(&run.cluster, PAIR, 2, &[DEMOTED, PARTNER])?;
    run.cluster.wait("a balanced cluster", is_balanced)?;
    let tools = run.cluster.tools();

    stage.step("demote", || run.demote())?;
    let demoted_at = run.cluster.history.end;
    stage.step("kafka-configs", || change_another_config(&tools))?;
    stage.step("kafka-leader-election", || {
        let line = "kafka-leader-election --election-type preferred --all-topic-partitions";
        tools.fails(line, &["PreferredLeaderNotAvailableException"])?;
        run.expect_demoted()
    })?;
    let has_left =
        changes(&run.cluster.history).flat_map(|it| &it.isr).any(|isr| !isr.contains(&DEMOTED));
    ensure!(!has_left, "broker {DEMOTED} has left an ISR");
    stage.step("the broker restarts", || {
        run.shut_down_broker(DEMOTED, 0)?;
        run.restart_broker(DEMOTED, 0)?;
        run.expect_demoted()
    })?;
    stage.step("a failover, and a new topic", || {
        let before = run.cluster.wait_for_voters()?;
        run.cluster.fail_over(&before, None, || Ok(()))?;
        create_topic(&run.cluster, "later", 3, &BROKERS)?;
        run.clients.wait_for_traffic()?;
        run.expect_demoted()
    })?;
    stage.step("it is the only in-sync replica", || run.stop_partner(&tools))?;
    stage.step("an automatic rebalance", || {
        run.restart_broker(PARTNER, 0)?;
        run.cluster.wait("the rebalance", |history| {
            history.partitions.values().all(|it| match it.replicas[0] {
                DEMOTED => it.leader != DEMOTED,
                preferred => it.leader == preferred,
            })
        })?;
        run.expect_demoted()
    })?;
    check_history(&run.cluster.history, demoted_at)?;
    stage.step("promote", || {
        let printed = stdout_of(&mut run.cluster.broker_command(&["promote", "11"]))?;
        run.cluster.wait("the leaderships to return", is_balanced)?;
        run.clients.wait_for_traffic()?;
        Ok(printed.trim_end().replace('\n', "; "))
    })?;

    stage.step("messages", || run.clients.verify_messages())?;
    run.cluster.check_fencings()?;
    let is_reordered = changes(&run.cluster.history).any(|change| change.replicas.is_some());
    ensure!(!is_reordered, "a list of replicas has changed");
    let messages = run.clients.ledger.acknowledged.len();
    drop(run.clients);
    stage.step("logs", || audit::finish(&stage.name, &mut run.cluster, release))?;
    Ok(format!("{messages} messages, none failed, lost or duplicated"))
}

/// Unlike [`Run::start`], it creates no stream of topics.
fn start(stage: &Stage, release: &Release) -> Result<Run> {
    let builder = stage.builder().properties("leader.imbalance.check.interval.seconds=2");
    let builder = builder.controllers(vec![NodeSpec::quorate(); 3]);
    let cluster =
        KafkaCluster::with_brokers(builder, release, &BROKERS, &NodeSpec::broker(release, 3))?;
    Ok(Run { clients: cluster.start_clients("start-messages")?, cluster, ours: 3, kills: 0 })
}

impl Run {
    fn demote(&mut self) -> Result<String> {
        let before = led(self.cluster.read_log()?);
        let report = json(&self.cluster, &["demote", "11"])?;
        ensure!(before > 0 && report["movedLeaderships"] == before, "{report}");
        ensure!(report["changed"] == true && report["remainingLeaderships"] == 0, "{report}");
        self.expect_demoted()?;
        self.clients.wait_for_traffic()?;
        Ok(report.to_string())
    }

    /// Checks the committed log, without waiting.
    fn expect_demoted(&mut self) -> Result<String> {
        let history = self.cluster.read_log()?;
        ensure!(led(history) == 0, "broker {DEMOTED} leads {} partitions", led(history));
        let mut own = history.partitions.values().filter(|it| it.replicas.contains(&DEMOTED));
        ensure!(own.all(|it| it.isr.contains(&DEMOTED)), "broker {DEMOTED} is not in every ISR");
        Ok(String::new())
    }

    fn stop_partner(&mut self, tools: &Tools) -> Result<String> {
        self.shut_down_broker(PARTNER, 0)?;
        let is_taken_over = self.cluster.history.topic(PAIR).iter().all(|it| it.leader == DEMOTED);
        ensure!(
            is_taken_over && led(&self.cluster.history) == 2,
            "{:?}",
            self.cluster.history.partitions
        );
        tools.produce(PAIR, &["led by the demoted broker"])?;
        let report = json(&self.cluster, &["demote", "11"])?;
        ensure!(report["changed"] == false && report["remainingLeaderships"] == 2, "{report}");
        Ok(report.to_string())
    }
}

fn change_another_config(tools: &Tools) -> Result<String> {
    let configs = format!("kafka-configs --entity-type brokers --entity-name {DEMOTED}");
    tools.succeeds(&format!("{configs} --alter --add-config log.cleaner.backoff.ms=20000"), &[])?;
    // The broker serves this from its own copy of the metadata.
    wait_for("the broker to describe both configs", TIMEOUT, || {
        let printed = tools.succeeds(&format!("{configs} --describe"), &["quorate.demoted="])?;
        let line = printed.lines().find(|line| line.contains("quorate.demoted="));
        Ok(line
            .filter(|_| printed.contains("log.cleaner.backoff.ms=20000"))
            .map(|it| it.trim().to_owned()))
    })
}

fn changes(history: &History) -> impl Iterator<Item = &PartitionChangeRecord> {
    history.entries.iter().filter_map(|entry| match &entry.record {
        MetadataRecord::PartitionChange(change) => Some(change),
        _ => None,
    })
}

/// Checks that no record from this offset on has elected the broker, not even for a moment or in a
/// new topic, except where it had no substitute.
fn check_history(history: &History, offset: i64) -> Result<()> {
    let pair = history.topics.get(PAIR).context("the topic is missing")?;
    for entry in history.entries.iter().filter(|it| it.offset >= offset) {
        let (topic, leader) = match &entry.record {
            MetadataRecord::Partition(new) => (new.topic_id, new.leader),
            MetadataRecord::PartitionChange(change) => (change.topic_id, change.leader),
            _ => continue,
        };
        ensure!(leader != DEMOTED || topic == *pair, "{:?} at {}", entry.record, entry.offset);
    }
    Ok(())
}

fn led(history: &History) -> u64 {
    history.partitions.values().map(|it| u64::from(it.leader == DEMOTED)).sum()
}

fn is_balanced(history: &History) -> bool {
    history.is_in_sync() && history.partitions.values().all(|it| it.leader == it.replicas[0])
}

fn json(cluster: &ProcessCluster, args: &[&str]) -> Result<Value> {
    let printed = stdout_of(cluster.broker_command(args).args(["--json", "--timeout=170"]))?;
    Ok(serde_json::from_str(&printed)?)
}

fn with_java_voter(stage: &Stage, release: &Release) -> Result<String> {
    let java = NodeSpec::java(release).properties(SMALL_JVM);
    let builder = stage.builder().properties(crate::case::LONG_FETCH_TIMEOUT);
    let mut cluster =
        builder.controllers([NodeSpec::quorate(), NodeSpec::quorate(), java]).format()?;
    cluster.start_controllers()?;
    cluster.wait_for_clean_start()?;
    let _broker = FakeBroker::start(&cluster, 11)?;
    elect_quorate(&mut cluster)?;
    let report = json(&cluster, &["demote", "11"])?;
    ensure!(report["warnings"].to_string().contains("voter 3 runs Apache Kafka"), "{report}");

    wait_for("the Java voter to lead", TIMEOUT, || {
        run(&mut cluster.quorum_command(&["transfer", "--to=3"]), TIMEOUT)?;
        Ok((cluster.wait_for_voters()?.leader == 3).then_some(()))
    })?;
    for (args, expected) in [
        ("demote 11", "leader 3 runs Apache Kafka, which cannot list or demote"),
        ("list", "leader 3 runs Apache Kafka, which cannot list or demote"),
        ("promote 99", "broker 99 is not registered"),
    ] {
        let output = run(&mut cluster.broker_command(&Vec::from_iter(args.split(' '))), TIMEOUT)?;
        let is_explained = String::from_utf8_lossy(&output.stderr).contains(expected);
        ensure!(output.status.code() == Some(1) && is_explained, "{args:?}: {output:?}");
    }
    let report = json(&cluster, &["promote", "11"])?;
    ensure!(report["changed"].is_null(), "{report}");

    elect_quorate(&mut cluster)?;
    let report = json(&cluster, &["list"])?;
    ensure!(report["brokers"][0]["demoted"] == false, "{report}");
    audit::check_faults(cluster.node(3)?)?;
    Ok("a Java voter causes a warning; as the leader, it allows only a promotion".to_owned())
}

/// Restarts the Java controller if it leads.
fn elect_quorate(cluster: &mut ProcessCluster) -> Result<()> {
    let now = cluster.wait_for_voters()?;
    if now.leader == 3 {
        cluster.end(3, End::Kill)?;
        cluster.wait_for_leader(now.epoch)?;
        cluster.start(3)?;
    }
    cluster.wait_for_clean_start()
}
