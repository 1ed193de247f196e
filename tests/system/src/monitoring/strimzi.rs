//! The shipped alerts as under Strimzi: Prometheus reaches only the exporter's port, in a job that
//! has another name and includes brokers.

use std::fs;

use anyhow::{Context, Result};
use quorate_testkit::{End, FakeBroker, NodeSpec, closed_port, free_port};
use serde_json::{Value, json};
use yaml_rust2::{Yaml, YamlLoader};

use super::exporters::{agent, rule_file};
use super::prometheus::{Prometheus, shipped};
use super::quorum::Listeners;
use crate::brokers::requests::create_topic;
use crate::case::Stage;
use crate::markdown::Page;
use crate::step::root;

const JOB: &str = r#"job="quorate-kafka-my-cluster""#;
/// A busy machine can raise these on a healthy quorum.
const UNDER_LOAD: &str = "QuorateFrequentElections|QuorateSlowCommits|QuorateSlowDisk";

pub(super) fn run(stage: &Stage, is_quick: bool) -> Result<String> {
    let (listeners, rules) = (Listeners::reserve()?, stage.dir.join("rules.json"));
    fs::write(&rules, rule_file("strimzi.json")?)?;
    let exporter = |id, version| {
        let jar = format!("jmx_prometheus_javaagent-{version}.jar");
        NodeSpec::quorate().kafka_opts(&agent(jar.as_ref(), &listeners.address(id), &rules))
    };
    let reporter = NodeSpec::quorate().properties(&format!(
        "metric.reporters=io.strimzi.kafka.metrics.prometheus.ServerKafkaMetricsReporter\n\
         prometheus.metrics.reporter.listener=http://{}\n\
         prometheus.metrics.reporter.allowlist=kafka_server_raft.*",
        listeners.address(3)
    ));
    let specs = [exporter(1, "1.6.0"), exporter(2, "0.20.0"), reporter];
    let mut cluster = stage.builder().static_voters(true).controllers(specs).start()?;
    let mut prometheus =
        Prometheus::start_job(&stage.dir, &job(&listeners)?, &shipped("alerts.yml"), 1)?;
    cluster.wait_for_clean_start()?;
    let broker = FakeBroker::start(&cluster, 101)?;
    create_topic(&cluster, "orders", 6, &[101])?;

    stage.step("a healthy quorum", || {
        let rules = prometheus.healthy_rules()?;
        // An alert without series is quiet too, so the rules must have seen several samples.
        let facts = [
            format!("count(sum_over_time(quorate_ready{{{JOB}}}[1m]) >= 3) == 3"),
            "count(quorate_controller_partitions == 6) == 3".to_owned(),
            "count(count_over_time(up[1m]) >= 3) == 4".to_owned(),
            format!(r#"absent(ALERTS{{alertname!~"{UNDER_LOAD}"}})"#),
        ];
        prometheus.wait_for(&facts.join(" and "))?;
        Ok(format!("{rules} rules are quiet"))
    })?;
    broker.stop()?;

    let instance = format!(r#"{JOB},instance="{}""#, listeners.address(1));
    let not_ready = format!(r#"{instance},alertname="QuorateNodeNotReady""#);
    let config = cluster.node(1)?.config();
    let original = fs::read_to_string(&config)?;
    stage.step("a voter under repair", || {
        cluster.end(1, End::Terminate)?;
        let segment = cluster.node(1)?.log_dir().join("00000000000000000000.log");
        let mut content = fs::read(&segment)?;
        *content.get_mut(30).context("the log is empty")? ^= 1;
        fs::write(segment, content)?;
        // With these addresses it has no contact with the leader, so the repair lasts.
        let [a, b, c] =
            [free_port()?, free_port()?, free_port()?].map(|it| format!("127.0.0.1:{it}"));
        let voters = format!("controller.quorum.voters=1@{a},2@{b},3@{c}");
        fs::write(&config, format!("{original}\nlisteners=CONTROLLER://{a}\n{voters}"))?;
        cluster.start(1)?;
        prometheus
            .wait_for(&format!(r#"quorate_not_ready{{{instance},reason="under-repair"}}"#))?;
        prometheus.wait_for(&format!(
            r#"ALERTS{{{instance},alertname="QuorateDamagedData",alertstate="firing"}}"#
        ))?;
        let state = if is_quick { "pending" } else { "firing" };
        prometheus.wait_for(&format!(r#"ALERTS{{{not_ready},alertstate="{state}"}}"#))?;
        Ok(format!("QuorateDamagedData is firing, and QuorateNodeNotReady is {state}"))
    })?;
    if !is_quick {
        cluster.end(1, End::Terminate)?;
        fs::write(&config, original)?;
        cluster.start(1)?;
        prometheus
            .wait_for(&format!("sum(quorate_ready) == 3 and on() absent(ALERTS{{{not_ready}}})"))?;
    }
    Ok("the alerts work on the exporter's port alone".to_owned())
}

/// Returns a job with the pods' labels, the manual's relabeling, and a broker that is down.
fn job(listeners: &Listeners) -> Result<Value> {
    let pods = |targets: &[String], is_controller: bool| {
        let labels = json!({
            "__meta_kubernetes_namespace": "kafka",
            "__meta_kubernetes_pod_label_strimzi_io_cluster": "my-cluster",
            "__meta_kubernetes_pod_label_strimzi_io_controller_role": is_controller.to_string(),
        });
        json!({ "targets": targets, "labels": labels })
    };
    let page = Page::read(&root().join("docs/operating/strimzi.md"))?;
    let block = page.blocks.iter().find(|block| block.heading == "Alerts");
    let documents = YamlLoader::load_from_str(&block.context("the page has no relabeling")?.text)?;
    let rule = &documents.first().context("the relabeling is empty")?[0];
    let sources = rule["sourceLabels"].as_vec().context("the relabeling has no sourceLabels")?;
    let controllers = pods(&[1, 2, 3].map(|id| listeners.address(id)), true);
    let brokers = pods(&[format!("127.0.0.1:{}", closed_port())], false);
    Ok(json!({
        "job_name": "monitoring/kafka-resources-metrics",
        "static_configs": [controllers, brokers],
        "relabel_configs": [{
            "source_labels": Vec::from_iter(sources.iter().map(Yaml::as_str)),
            "regex": rule["regex"].as_str(),
            "target_label": rule["targetLabel"].as_str(),
            "replacement": rule["replacement"].as_str(),
        }],
    }))
}
