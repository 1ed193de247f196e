//! `cargo xtask monitoring`: Prometheus scrapes a quorum, with the shipped rules and dashboard.
//! Kafka's metrics are compared with the real exporters', and watched through a migration.

mod exporters;
pub(crate) mod jmx;
mod migration;
pub(crate) mod prometheus;
pub(crate) mod quorum;
mod strimzi;

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{End, FakeBroker, NodeSpec, ProcessCluster, Signal};
use serde_json::Value;

use self::prometheus::{JOB, Prometheus, promtool, shipped};
use self::quorum::Listeners;
use crate::brokers::requests::create_topic;
use crate::case::{Case, Stage};
use crate::secure::pki;
use crate::step::root;

const NO_QUORUM: &str = r#"ALERTS{alertname="QuorateNoQuorum",alertstate="firing"}"#;

/// Flags of `cargo xtask monitoring`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Skip the migration, the JMX bridge, the exporter 0.x, the two minutes until
    /// QuorateNodeNotReady fires, and the second outage, in which a leader loses its followers
    /// without a closed connection.
    #[arg(long)]
    quick: bool,
}

pub(crate) fn cases(options: Options) -> Vec<Case> {
    let version = VERSIONS[0];
    let mut cases = vec![
        Case::with_kafka("monitoring::exporter", version, exporters::check_exporter),
        Case::with_kafka("monitoring::reporter", version, exporters::check_reporter),
    ];
    if !options.quick {
        cases.push(Case::with_kafka("monitoring::migration", version, migration::run));
        cases.push(Case::with_kafka("monitoring::jmx", version, jmx::check));
        cases.push(Case::with_kafka("monitoring::old_exporter", version, exporters::check_old));
    }
    let is_quick = options.quick;
    cases.push(Case::new("monitoring::strimzi", move |stage| strimzi::run(stage, is_quick)));
    cases.push(Case::new("monitoring::quorum", move |stage| run(&options, stage)));
    let rules = Case::new("monitoring::rules", |_| test_rules()).without_binary();
    cases.into_iter().map(|case| case.built_by(crate::binary::debug)).chain([rules]).collect()
}

fn run(options: &Options, stage: &Stage) -> Result<String> {
    let (dir, listeners) = (&stage.dir, Listeners::reserve()?);
    // With TLS, the certificate panel has data.
    let specs = listeners.specs(&NodeSpec::quorate().properties("quorate.scrub.interval.ms=500"));
    let (mut cluster, _) = pki::format(stage.builder(), dir, specs)?;
    cluster.start_controllers()?;
    cluster.wait_for_clean_start()?;
    let mut prometheus = Prometheus::start(dir, &listeners, &shipped("alerts.yml"), 1)?;
    listeners.wait_until_ready()?;
    let broker = FakeBroker::start(&cluster, 101)?;
    create_topic(&cluster, "orders", 6, &[101])?;

    stage.step("values", || check_values(&mut prometheus))?;
    stage.step("promtool check metrics", || lint_metrics(dir, &listeners))?;
    let (queries, rules) = (dashboard_queries()?, prometheus.healthy_rules()?);
    stage.step("dashboard", || {
        // Heartbeats keep the controller's histograms moving.
        queries.iter().try_for_each(|query| prometheus.wait_for(query))?;
        Ok(format!("{} queries return data", queries.len()))
    })?;
    // A busy machine can cause real elections.
    let others = r#"alertname!~"QuorateNoQuorum|QuorateFrequentElections""#;
    let firing = prometheus.values(&format!(r#"ALERTS{{alertstate="firing",{others}}}"#))?;
    ensure!(firing.is_empty(), "{} alerts fire on a healthy quorum", firing.len());
    prometheus.wait_for(r#"absent(ALERTS{alertname="QuorateNoQuorum"})"#)?;
    broker.stop()?;

    let mut outage = Outage { cluster, listeners, prometheus };
    stage.step("two voters stop", || outage.kill_leader_and_follower())?;
    if !options.quick {
        stage.step("both followers hang", || outage.pause_followers())?;
    }
    Ok(format!("{rules} rules and {} dashboard queries; the alert fired and ended", queries.len()))
}

/// Makes each alert fire on made-up series.
fn test_rules() -> Result<String> {
    promtool(|tool| tool.args(["check", "rules", "--lint-fatal"]).arg(shipped("alerts.yml")))?;
    let file = root().join("tests/system/src/monitoring/alert-tests.yml");
    let (rules, tests) = (fs::read_to_string(shipped("alerts.yml"))?, fs::read_to_string(&file)?);
    let names: Vec<_> =
        rules.lines().filter_map(|it| it.trim().strip_prefix("- alert: ")).collect();
    for name in &names {
        ensure!(tests.contains(&format!(r#"{{alertname="{name}"}}"#)), "no test fires {name}");
    }
    promtool(|tool| tool.args(["test", "rules"]).arg(&file))?;
    Ok(format!("{} alerts fire", names.len()))
}

/// Compares metrics with what this check has set up.
fn check_values(prometheus: &mut Prometheus) -> Result<String> {
    let facts = [
        "sum(quorate_ready) == 3",
        "sum(quorate_alarms) == 0",
        "sum(quorate_controller_active) == 1",
        r#"sum(quorate_raft_state{state="follower"}) == 2"#,
        "count(quorate_raft_voters == 3) == 3",
        "count(quorate_raft_voter_lag_records) == 3",
        "count(quorate_controller_active_brokers == 1) == 3",
        "count(quorate_controller_partitions == 6) == 3",
        "count(quorate_controller_imbalanced_partitions == 0) == 3",
        r#"count(quorate_controller_broker_state{broker="101",state="active"}) == 3"#,
        r#"count(quorate_controller_broker_demoted{broker="101"} == 0) == 3"#,
        r#"count(quorate_controller_broker_probed{broker="101"} == 0) == 1"#,
        "count(quorate_controller_early_fencings_total == 0) == 12",
        "count(quorate_storage_scrub_passes_total > 0) == 3",
        r#"count(quorate_certificate_expiry_timestamp_seconds{listener="CONTROLLER"} > time()) == 6"#,
        r#"count(quorate_network_connections{listener="CONTROLLER"} >= 2) >= 1"#,
        r#"count(rate(quorate_network_received_bytes_total{listener="outbound"}[1m]) > 0) >= 2"#,
        "sum(quorate_raft_appended_records_total) >= max(quorate_raft_high_watermark)",
    ];
    facts.iter().try_for_each(|fact| prometheus.wait_for(fact))?;
    Ok(format!("{} facts", facts.len()))
}

fn lint_metrics(dir: &Path, listeners: &Listeners) -> Result<String> {
    let file = dir.join("metrics.txt");
    for id in 1..=3 {
        fs::write(&file, listeners.wait_for(id, "/metrics", 200, |_| true)?)?;
        let metrics = File::open(&file)?;
        promtool(|tool| tool.args(["check", "metrics"]).stdin(metrics))?;
    }
    Ok(String::new())
}

/// Returns the panels' queries with Grafana's variables filled in.
fn dashboard_queries() -> Result<Vec<String>> {
    let dashboard: Value = serde_json::from_slice(&fs::read(shipped("dashboard.json"))?)?;
    let mut queries = vec![format!(r#"quorate_info{{job="{JOB}"}}"#)];
    for panel in dashboard["panels"].as_array().context("the dashboard has no panels")? {
        for target in panel["targets"].as_array().context("a panel has no queries")? {
            let query = target["expr"].as_str().context("a query has no expression")?;
            queries.push(query.replace("$job", JOB).replace("$__rate_interval", "1m"));
        }
    }
    Ok(queries)
}

struct Outage {
    cluster: ProcessCluster,
    listeners: Listeners,
    prometheus: Prometheus,
}

impl Outage {
    fn kill_leader_and_follower(&mut self) -> Result<String> {
        let (leader, [follower, survivor]) = self.roles()?;
        self.cluster.end(leader, End::Kill)?;
        self.cluster.end(follower, End::Kill)?;
        let reason = self.expect_alert(survivor)?;
        self.cluster.start_controllers()?;
        self.expect_recovery()?;
        Ok(reason)
    }

    fn pause_followers(&mut self) -> Result<String> {
        let (leader, followers) = self.roles()?;
        followers.iter().try_for_each(|id| self.cluster.process(*id)?.signal(Signal::STOP))?;
        let reason = self.expect_alert(leader)?;
        followers.iter().try_for_each(|id| self.cluster.process(*id)?.signal(Signal::CONT))?;
        self.expect_recovery()?;
        Ok(reason)
    }

    fn roles(&mut self) -> Result<(i32, [i32; 2])> {
        let leader = self.cluster.wait_for_leader(0)?.leader;
        Ok((leader, [leader % 3 + 1, (leader + 1) % 3 + 1]))
    }

    /// Returns the survivor's reason for not being ready.
    fn expect_alert(&mut self, survivor: i32) -> Result<String> {
        self.prometheus.wait_for(NO_QUORUM)?;
        self.listeners.wait_for(survivor, "/live", 200, |_| true)?;
        let is_explained =
            |body: &str| body.contains("no-leader: there is no leader, because 1 of 3");
        let body = self.listeners.wait_for(survivor, "/ready", 503, is_explained)?;
        Ok(body.split(" (").next().unwrap_or_default().to_owned())
    }

    fn expect_recovery(&mut self) -> Result<()> {
        self.listeners.wait_until_ready()?;
        self.prometheus.wait_for(&format!("absent({NO_QUORUM})"))
    }
}
