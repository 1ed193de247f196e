//! Compares Quorate's listeners for Kafka's metrics with the real JMX exporter and the real Strimzi
//! Metrics Reporter, on a Java controller that has the same brokers and topics.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    FakeBroker, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, Task, free_port, wait_for,
};

use super::quorum::get;
use crate::brokers::requests::create_topic;
use crate::case::Stage;
use crate::markdown::Page;
use crate::step::root;

const EXPORTER: &str = "1.0.1";
const OLD_EXPORTER: &str = "0.20.0";
const REPORTER: &str = "0.4.0";
const RULE_FILES: [&str; 4] = ["strimzi.json", "confluent.yml", "example.yml", "other-keys.yml"];
/// No rules, and none of the MBeans that only cost time.
const DEFAULT_FORMAT: &str = "excludeObjectNames: ['java.*:*', 'kafka.network:*']";

/// The series that Quorate must have, by the start of their letters and digits.
const REQUIRED: [&str; 6] = [
    "kafkacontroller",
    "kafkaserverraft",
    "kafkaservermetadataloader",
    "kafkaserversnapshotemitter",
    "kafkaservernodemetrics",
    "process",
];

const FENCED_AGE: &str = r#"broker="102",name="TimeSinceLastHeartbeatReceivedMs""#;

/// Parts of the series whose values are equal on both controllers.
const EQUAL: [&str; 16] = [
    "ActiveControllerCount",
    "BrokerCount",
    "BrokerRegistrationState",
    "Global",
    "OfflinePartitionsCount",
    "ImbalanceCount",
    "MetadataErrorCount",
    "IgnoredStaticVoters",
    "TimedOut",
    "Current",
    "FinalizedLevel",
    "supported_level",
    "current_leader",
    "current_vote",
    "raft_metrics_number_",
    "authentication_rate",
];

/// Returns the exporter's jar, in a directory that also has Kafka and the reporter.
pub(super) fn install(release: &Release) -> Result<PathBuf> {
    let artifacts = [
        "org.slf4j:slf4j-simple:1.7.36".to_owned(),
        format!("io.prometheus.jmx:jmx_prometheus_javaagent:{EXPORTER}"),
        format!("io.strimzi:server-metrics-reporter:{REPORTER}"),
    ];
    // Several cases can start at once.
    let lock = fs::File::open(release.libs())?;
    lock.lock()?;
    let libs = Release::install_with(release.version(), "exporters", &artifacts)?;
    Ok(libs.join(format!("jmx_prometheus_javaagent-{EXPORTER}.jar")))
}

pub(super) fn rule_file(name: &str) -> Result<String> {
    Ok(fs::read_to_string(root().join("tests/system/src/monitoring/rules").join(name))?)
}

pub(super) fn agent(jar: &Path, address: &str, rules: &Path) -> String {
    format!("-javaagent:{}={address}:{}", jar.display(), rules.display())
}

pub(super) fn check_exporter(stage: &Stage, release: &Release) -> Result<String> {
    let (jar, rules, began) = (install(release)?, stage.dir.join("rules"), Instant::now());
    fs::write(&rules, DEFAULT_FORMAT)?;
    let configure = |spec: NodeSpec, address: &str| spec.kafka_opts(&agent(&jar, address, &rules));
    let pair = Pair::start(stage, release, NodeSpec::java(release), configure)?;
    stage.step("values and units", || {
        // The fenced broker's heartbeat age stops at the session timeout.
        let [java, ours] = wait_for("the end of a session", TIMEOUT, || {
            let has_ended =
                |scrape: &Scrape| select(scrape, FENCED_AGE).is_ok_and(|it| *it[0].1 == 9000.0);
            if !has_ended(&scrape(&pair.0[1].address)?) {
                return Ok(None);
            }
            let both = pair.scrape()?;
            Ok(has_ended(&both[0]).then_some(both))
        })?;
        EQUAL.iter().try_for_each(|part| check_equal(&java, &ours, part))?;
        let elapsed_ms = began.elapsed().as_secs_f64() * 1e3;
        // Java measures whole milliseconds.
        check_units(&java, 0.0, elapsed_ms).context("Java")?;
        check_units(&ours, 0.02, elapsed_ms).context("Quorate")?;
        Ok(format!("{} kinds of series are equal", EQUAL.len()))
    })?;
    stage.step("default format", || {
        let [java, ours] = pair.scrape()?;
        let (count, unused) = compare(&java, &ours)?;
        ensure!(unused.is_empty(), "the list of missing metrics has stale entries: {unused:?}");
        Ok(format!("{count} series"))
    })?;
    for name in RULE_FILES {
        stage.step(name, || {
            // Both read the file again when it has changed.
            fs::write(&rules, rule_file(name)?)?;
            let [java, ours] = pair.scrape()?;
            let is_new = !ours.keys().any(|series| series.contains("KafkaController_Value"));
            ensure!(is_new, "the rules were not reloaded");
            if name == "other-keys.yml" {
                check_equal(&java, &ours, "kafka_controller_Partitions")?;
            }
            Ok(format!("{} series", compare(&java, &ours)?.0))
        })?;
    }
    Ok(format!("the same series as the JMX exporter {EXPORTER}"))
}

/// Quorate must have Java's series, and may have them again under their names in the exporter 1.x.
pub(super) fn check_old(stage: &Stage, release: &Release) -> Result<String> {
    let artifacts = [
        "org.slf4j:slf4j-simple:1.7.36".to_owned(),
        format!("io.prometheus.jmx:jmx_prometheus_javaagent:{OLD_EXPORTER}"),
    ];
    let libs = Release::install_with(release.version(), "old-exporter", &artifacts)?;
    let jar = libs.join(format!("jmx_prometheus_javaagent-{OLD_EXPORTER}.jar"));
    let rules = stage.dir.join("rules");
    fs::write(&rules, DEFAULT_FORMAT)?;
    let configure = |spec: NodeSpec, address: &str| spec.kafka_opts(&agent(&jar, address, &rules));
    let pair = Pair::start(stage, release, NodeSpec::java(release), configure)?;
    // This exporter can declare a type for another name than that of the series.
    let without_types = |scrape: Scrape| -> Scrape {
        let strip = |series: String| series.trim_end_matches(char::is_alphabetic).to_owned();
        scrape.into_iter().map(|(series, value)| (strip(series), value)).collect()
    };
    let base = |series: &String| series.replace("_total{", "{").replace("_info{", "{");
    let check = || {
        let [java, mut ours] = pair.scrape()?.map(without_types);
        let (shared, all) = (ours.keys().filter(|it| java.contains_key(*it)), ours.len());
        let shared: BTreeSet<_> = shared.map(base).collect();
        ours.retain(|series, _| java.contains_key(series) || !shared.contains(&base(series)));
        let count = compare(&java, &ours)?.0;
        Ok(format!("{count} series, and {} under a second name", all - ours.len()))
    };
    stage.step("default format", check)?;
    for name in ["strimzi.json", "confluent.yml", "example.yml"] {
        fs::write(&rules, rule_file(name)?)?;
        stage.step(name, check)?;
    }
    Ok(format!("every series of the JMX exporter {OLD_EXPORTER}"))
}

pub(super) fn check_reporter(stage: &Stage, release: &Release) -> Result<String> {
    // The exporter's jar has another release of the reporter's libraries.
    let exporter = install(release)?;
    let jars = fs::read_dir(exporter.with_file_name(""))?.map(|entry| Ok(entry?.path()));
    let mut jars = jars.collect::<Result<Vec<_>>>()?;
    jars.retain(|jar| *jar != exporter);
    let class_path = format!("-cp {}", std::env::join_paths(jars)?.display());
    let configure = |spec: NodeSpec, address: &str| {
        let package = "io.strimzi.kafka.metrics.prometheus";
        spec.properties(&format!(
            "metric.reporters={package}.ServerKafkaMetricsReporter\n\
             kafka.metrics.reporters={package}.ServerYammerMetricsReporter\n\
             prometheus.metrics.reporter.listener=http://{address}\n\
             prometheus.metrics.reporter.allowlist=kafka_controller.*,kafka_server_[^s].*,.*_socket_.*,.*bytes"
        ))
    };
    let pair =
        Pair::start(stage, release, NodeSpec::java(release).kafka_opts(&class_path), configure)?;
    let [java, ours] = pair.scrape()?;
    // Text is a label here, and each cluster has its own ids.
    let without_ids = |scrape: Scrape| -> Scrape {
        let mask = |series: String| match series.split_once("d=\"") {
            Some((start, _)) if start.contains("_info{") => start.to_owned(),
            _ => series,
        };
        scrape.into_iter().map(|(series, value)| (mask(series), value)).collect()
    };
    let (count, _) = compare(&without_ids(java), &without_ids(ours))?;
    Ok(format!("the same {count} series as the Strimzi Metrics Reporter {REPORTER}"))
}

/// A Java controller and a Quorate controller, each in a cluster of its own.
struct Pair([Side; 2]);

/// A sole controller, with an active and a fenced broker.
struct Side {
    address: String,
    _broker: FakeBroker,
    _cluster: ProcessCluster,
}

impl Pair {
    /// `configure` adds the listener for the metrics.
    fn start(
        stage: &Stage,
        release: &Release,
        java: NodeSpec,
        configure: impl Fn(NodeSpec, &str) -> NodeSpec,
    ) -> Result<Pair> {
        let start = |name, spec| -> Result<Side> {
            let address = format!("127.0.0.1:{}", free_port()?);
            let builder = stage.within(name).builder().release(release);
            let mut cluster = builder.controllers([configure(spec, &address)]).start()?;
            cluster.wait_for_leader(0)?;
            let broker = FakeBroker::start(&cluster, 101)?;
            let mut fenced = FakeBroker::start(&cluster, 102)?;
            create_topic(&cluster, "shared", 4, &[101, 102])?;
            create_topic(&cluster, "offline", 3, &[102])?;
            Task::stop_all(fenced.heartbeats().take())?;
            fenced.leave(false)?;
            // Quorate samples its metrics twice per second, and Java updates its own after a commit.
            wait_for("the offline partitions in the metrics", TIMEOUT, || {
                let has_them = scrape(&address)?.iter().any(|(series, value)| {
                    series.to_lowercase().contains("offlinepartitions") && *value == 3.0
                });
                Ok(has_them.then_some(()))
            })?;
            Ok(Side { address, _broker: broker, _cluster: cluster })
        };
        Ok(Pair([
            start("java", java.properties(SMALL_JVM))?,
            start("quorate", NodeSpec::quorate())?,
        ]))
    }

    fn scrape(&self) -> Result<[Scrape; 2]> {
        Ok([scrape(&self.0[0].address)?, scrape(&self.0[1].address)?])
    }
}

/// The values by `NAME{SORTED LABELS} TYPE`.
pub(super) type Scrape = BTreeMap<String, f64>;

/// Leaves out the `quorate_` series, which Java cannot have.
pub(super) fn scrape(address: &str) -> Result<Scrape> {
    let (status, text) = get(&format!("http://{address}/metrics"))?;
    ensure!(status == 200, "status {status} from {address}: {text}");
    let (mut all, mut kind) = (Scrape::new(), "");
    for line in
        text.lines().filter(|line| !line.starts_with("# HELP") && !line.starts_with("quorate_"))
    {
        let (series, last) = line.rsplit_once(' ').context("a line has no value")?;
        if line.starts_with("# TYPE") {
            kind = last;
            continue;
        }
        let (name, labels) = series.trim_end_matches('}').split_once('{').unwrap_or((series, ""));
        let labels =
            Vec::from_iter(labels.split_terminator(',').collect::<BTreeSet<_>>()).join(",");
        all.insert(format!("{name}{{{labels}}} {kind}"), last.parse()?);
    }
    Ok(all)
}

/// Requires the same names, labels and types, except for the documented gaps. Returns the number of
/// shared series, and the documented gaps that do not occur.
pub(super) fn compare(java: &Scrape, ours: &Scrape) -> Result<(usize, BTreeSet<String>)> {
    let gaps = documented_gaps()?;
    let mut unused = BTreeSet::from_iter(gaps.clone());
    // Rules change the case and the separators, and Prometheus's client removes `_total`.
    let letters = |text: &str| text.to_lowercase().replace(|c: char| !c.is_alphanumeric(), "");
    let mut missing = Vec::new();
    for series in java.keys().filter(|series| !ours.contains_key(*series)) {
        let name = letters(series.split('{').next().unwrap_or_default());
        let is_gap = |gap: &&String| {
            let gap = letters(&format!("kafka.server raft-channel-metrics {gap}"));
            gap.trim_end_matches("total") == name.trim_end_matches("total")
        };
        match gaps.iter().find(is_gap) {
            Some(gap) => drop(unused.remove(gap)),
            None if REQUIRED.iter().any(|start| name.starts_with(start)) => missing.push(series),
            None => {}
        }
    }
    let invented = Vec::from_iter(ours.keys().filter(|series| !java.contains_key(*series)));
    ensure!(
        missing.is_empty() && invented.is_empty(),
        "only Java has {missing:#?}; only Quorate has {invented:#?}"
    );
    let count = ours.keys().filter(|series| series.starts_with("kafka_")).count();
    ensure!(count >= 10, "there are only {count} series");
    Ok((count, unused))
}

/// Lists the attributes of `raft-channel-metrics` that the manual calls absent.
pub(super) fn documented_gaps() -> Result<Vec<String>> {
    let page = Page::read(&root().join("docs/reference/metrics.md"))?;
    let blocks = page.blocks.iter().filter(|block| block.heading == "Metrics without a meaning");
    Ok(blocks.flat_map(|block| block.text.split_whitespace()).map(str::to_owned).collect())
}

fn select<'a>(scrape: &'a Scrape, part: &str) -> Result<Vec<(&'a String, &'a f64)>> {
    let found = Vec::from_iter(scrape.iter().filter(|(series, _)| series.contains(part)));
    ensure!(!found.is_empty(), "no series has {part}");
    Ok(found)
}

fn check_equal(java: &Scrape, ours: &Scrape, part: &str) -> Result<()> {
    let (mut java, ours) = (select(java, part)?, select(ours, part)?);
    // `compare` checks which series exist.
    java.retain(|(series, _)| ours.iter().any(|(other, _)| other == series));
    ensure!(java == ours, "Java has {java:?}, and Quorate has {ours:?}");
    Ok(())
}

/// Checks measurements that differ between the two, with ranges that another unit would miss.
fn check_units(scrape: &Scrape, least_ms: f64, elapsed_ms: f64) -> Result<()> {
    let now_ms = std::time::UNIX_EPOCH.elapsed()?.as_secs_f64() * 1e3;
    let ranges: [(&str, RangeInclusive<f64>); 10] = [
        ("LastAppliedRecordTimestamp", now_ms - elapsed_ms..=now_ms),
        ("LastAppliedRecordLagMs", 0.0..=elapsed_ms),
        ("LatestSnapshotGeneratedAgeMs", 5000.0..=elapsed_ms),
        ("AvgIdleRatio", 0.0..=1.0),
        ("poll_idle_ratio_avg", 0.0..=1.0),
        ("append_records_rate", 0.05..=50.0),
        ("commit_latency_max", least_ms..=elapsed_ms),
        ("ControllerEventManager_Max{name=\"EventQueueProcessingTimeMs", least_ms..=elapsed_ms),
        ("process_start_time_seconds", (now_ms - elapsed_ms) / 1e3 - 60.0..=now_ms / 1e3 + 60.0),
        ("process_resident_memory_bytes", 1e6..=1e10),
    ];
    for (part, range) in ranges {
        for (series, value) in select(scrape, part)? {
            ensure!(range.contains(value), "{series} is {value}, which is not in {range:?}");
        }
    }
    Ok(())
}
