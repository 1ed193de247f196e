//! Prometheus watches Kafka's two usual controller alerts while Quorate replaces Java controllers.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, FakeBroker, NodeSpec, ProcessCluster, Release, SMALL_JVM};
use serde_json::{Value, json};

use super::exporters::{agent, compare, install, rule_file, scrape};
use super::prometheus::Prometheus;
use super::quorum::Listeners;
use crate::brokers::requests::create_topic;
use crate::case::Stage;

const ACTIVE: &str = "kafka_controller_kafkacontroller_activecontrollercount";
const OFFLINE: &str = "kafka_controller_kafkacontroller_offlinepartitionscount";
/// A busy machine must not fence the broker.
const PROPERTIES: &str = "broker.session.timeout.ms=30000";

pub(super) fn run(stage: &Stage, release: &Release) -> Result<String> {
    let (jar, listeners) = (install(release)?, Listeners::reserve()?);
    let (rules, alerts) = (stage.dir.join("rules.json"), stage.dir.join("alerts.yml"));
    let mut file: Value = serde_json::from_str(&rule_file("strimzi.json")?)?;
    // The JVMs could not keep up with frequent scrapes of all MBeans.
    file["includeObjectNames"] = json!(["kafka.controller:*", "kafka.server:type=raft*"]);
    fs::write(&rules, file.to_string())?;
    let alert = |name, expr| json!({ "alert": name, "expr": expr, "for": "20s" });
    let both = [
        alert("ActiveControllers", format!("sum({ACTIVE}) != 1")),
        alert("OfflinePartitions", format!("sum({OFFLINE}) > 0")),
    ];
    fs::write(&alerts, json!({ "groups": [{ "name": "kafka", "rules": both }] }).to_string())?;

    let with_agent =
        |spec: NodeSpec, id| spec.kafka_opts(&agent(&jar, &listeners.address(id), &rules));
    let specs = [1, 2, 3].map(|id| with_agent(NodeSpec::java(release).properties(SMALL_JVM), id));
    let mut cluster = stage.builder().properties(PROPERTIES).controllers(specs).start()?;
    cluster.wait_for_clean_start()?;
    let broker = FakeBroker::start(&cluster, 101)?;
    create_topic(&cluster, "orders", 6, &[101])?;
    let mut prometheus = Prometheus::start(&stage.dir, &listeners, &alerts, 3)?;
    wait_until_healthy(&mut prometheus, &cluster)?;

    for step in 1..=3 {
        stage.step(&format!("controller {step} of 3"), || {
            let leader = cluster.wait_for_voters()?.leader;
            let java = cluster.controllers().filter(|node| node.is_java()).map(|node| node.id);
            let id = java.min_by_key(|id| *id == leader).context("no Java controller is left")?;
            let before = scrape(&listeners.address(id))?;
            cluster.end(id, End::Terminate)?;
            cluster.replace(id, with_agent(NodeSpec::quorate(), id))?;
            cluster.start(id)?;
            let leader_after = cluster.wait_for_voters()?.leader;
            wait_until_healthy(&mut prometheus, &cluster)?;
            // The last Java controller may have restarted, and then lacks BrokerRegistrationState.
            if step == 3 || id == leader || id == leader_after {
                return Ok(format!("node {leader_after} leads"));
            }
            let (count, _) = compare(&before, &scrape(&listeners.address(id))?)?;
            if step == 2 {
                // Quorate leads while a Java controller remains.
                cluster.elect(id)?;
                wait_until_healthy(&mut prometheus, &cluster)?;
            }
            Ok(format!("the follower has the same {count} series"))
        })?;
    }
    let fired = prometheus.values(r#"count_over_time(ALERTS{alertstate="firing"}[1h])"#)?;
    ensure!(fired.is_empty(), "{} alerts have fired during the migration", fired.len());

    let firing = |name| format!(r#"ALERTS{{alertname="{name}",alertstate="firing"}}"#);
    stage.step("the broker stops", || {
        broker.stop()?;
        prometheus.wait_for(&format!(
            "{} and on() count({OFFLINE} == 6) == 3",
            firing("OfflinePartitions")
        ))?;
        prometheus.wait_for(&format!("absent({})", firing("ActiveControllers")))?;
        Ok("the alert fires".to_owned())
    })?;
    stage.step("both followers stop", || {
        let leader = cluster.wait_for_leader(0)?.leader;
        (1..=3).filter(|id| *id != leader).try_for_each(|id| cluster.end(id, End::Kill))?;
        prometheus.wait_for(&firing("ActiveControllers"))?;
        cluster.start_controllers()?;
        prometheus.wait_for(&format!("absent({})", firing("ActiveControllers")))?;
        Ok("the alert fires and ends".to_owned())
    })?;
    Ok("both alerts stayed quiet through the migration, and fired afterwards".to_owned())
}

/// An alert without series is quiet too, so this requires them from every node.
fn wait_until_healthy(prometheus: &mut Prometheus, cluster: &ProcessCluster) -> Result<()> {
    let jvms = cluster.controllers().filter(|node| node.is_java()).count();
    let facts = [
        format!("(count(jvm_threads_current) or vector(0)) == {jvms}"),
        format!("count({ACTIVE}) == 3"),
        format!("sum({ACTIVE}) == 1"),
        "(count(ALERTS) or vector(0)) == 0".to_owned(),
        format!("count({OFFLINE} == 0) == 3"),
        "count(kafka_controller_kafkacontroller_globalpartitioncount == 6) == 3".to_owned(),
        "count(kafka_server_raftchannelmetrics_incoming_byte_total > 0) >= 2".to_owned(),
    ];
    prometheus.wait_for(&facts.join(" and "))
}
