//! Generates `docs/reference/metrics.md`, and checks the metric names in `packaging/monitoring`.

use std::fs;
use std::path::{Path, PathBuf};

use super::table::GROUPS;
use super::{Metric, Source};

const MARKER: &str =
    "<!-- The rest is generated from crates/quorate-server/src/http/metrics. -->\n";

/// The short name and the MBean of each group of Kafka's metrics.
const MBEANS: [(&str, &str); 6] = [
    ("raft", "kafka.server:type=raft-metrics"),
    ("controller", "kafka.controller:type=KafkaController"),
    ("events", "kafka.controller:type=ControllerEventManager"),
    ("stats", "kafka.controller:type=ControllerStats"),
    ("loader", "kafka.server:type=MetadataLoader"),
    ("emitter", "kafka.server:type=SnapshotEmitter"),
];

/// The metrics of those groups that have no equivalent, and what to use instead.
const WITHOUT_EQUIVALENT: [(&str, &str); 3] = [
    (
        "raft:current-vote-directory-id",
        "`quorate quorum describe --json` reports each node's vote.",
    ),
    ("raft:number-unknown-voter-connections", "See `quorate_alarm{code=\"missing-listener\"}`."),
    (
        "controller:TimedOutBrokerHeartbeatCount",
        "Heartbeats go first, and never expire in the queue. See \
         `quorate_controller_broker_heartbeat_age_seconds`.",
    ),
];

fn metrics() -> impl Iterator<Item = &'static Metric> {
    GROUPS.iter().flat_map(|(_, metrics)| *metrics)
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn render() -> String {
    let mut page = String::new();
    for (title, metrics) in GROUPS {
        page += &format!("\n## {title}\n\n| Metric | Type | Meaning |\n|---|---|---|\n");
        for metric @ Metric { name, help, source, .. } in *metrics {
            let labels = match source {
                Source::Family(names, _) => format!("{{{}}}", names.join(",")),
                _ => String::new(),
            };
            page += &format!("| `{name}{labels}` | {} | {help} |\n", metric.kind().as_str());
        }
    }
    let replaced = metrics().flat_map(|metric| {
        metric.jmx.split_whitespace().map(|jmx| (jmx, format!("`{}`", metric.name)))
    });
    let missing = WITHOUT_EQUIVALENT.map(|(jmx, note)| (jmx, format!("No equivalent. {note}")));
    let mut rows: Vec<_> = replaced.chain(missing).collect();
    rows.sort();
    page += "\n## From JMX names\n";
    for (group, mbean) in MBEANS {
        page += &format!("\n### `{mbean}`\n\n| Kafka | Quorate |\n|---|---|\n");
        for (jmx, ours) in rows.extract_if(.., |(jmx, _)| jmx.split(':').next() == Some(group)) {
            page += &format!("| `{}` | {ours} |\n", &jmx[group.len() + 1..]);
        }
    }
    assert!(rows.is_empty(), "unknown groups: {rows:?}");
    page
}

#[test]
fn the_reference_page_is_current() {
    let path = in_repository("docs/reference/metrics.md");
    let page = fs::read_to_string(&path).unwrap();
    let (introduction, generated) = page.split_once(MARKER).unwrap();
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, [introduction, MARKER, &render()].concat()).unwrap();
    } else {
        assert!(generated == render(), "run UPDATE=1 cargo test -p quorate-server reference");
    }
}

/// A misspelt name in an alert is no error to Prometheus: the alert just never fires.
#[test]
fn the_alerts_and_the_dashboard_name_only_metrics_that_exist() {
    let names =
        regex::Regex::new(r"\b((?:quorate|process)_[a-z_]+?)(_bucket|_sum|_count)?\b").unwrap();
    for file in ["alerts.yml", "dashboard.json"] {
        let text = fs::read_to_string(in_repository("packaging/monitoring").join(file)).unwrap();
        assert!(names.is_match(&text), "{file}");
        for found in names.captures_iter(&text) {
            assert!(metrics().any(|metric| metric.name == &found[1]), "{file}: {}", &found[0]);
        }
    }
}
