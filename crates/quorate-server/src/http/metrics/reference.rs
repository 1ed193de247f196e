//! Generates `docs/reference/metrics.md`, and checks the metric names in `packaging/monitoring`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use super::Metric;
use super::table::{GROUPS, MBEANS_ONLY};

const MARKER: &str =
    "<!-- The rest is generated from crates/quorate-server/src/http/metrics. -->\n";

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
        for metric @ Metric { name, help, .. } in *metrics {
            let labels = match metric.labels() {
                [] => String::new(),
                names => format!("{{{}}}", names.join(",")),
            };
            page += &format!("| `{name}{labels}` | {} | {help} |\n", metric.kind().as_str());
        }
    }
    let shared = metrics().map(|metric| (metric, format!("`{}`", metric.name)));
    let mut groups = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (metric, ours) in shared.chain(MBEANS_ONLY.iter().map(|it| (it, it.help.to_owned()))) {
        for mbean in metric.mbeans {
            let rows = groups.entry((mbean.group.domain, mbean.group.kind)).or_default();
            assert!(
                rows.insert(mbean.name, ours.clone()).is_none(),
                "{} is listed twice",
                mbean.name
            );
        }
    }
    page += "\n## From JMX names\n";
    for ((domain, kind), rows) in groups {
        page += &format!("\n### `{domain}:type={kind}`\n\n| Kafka | Quorate |\n|---|---|\n");
        // Neighbours with one meaning, such as a rate and its total, share a row.
        let rows: Vec<(&str, String)> = rows.into_iter().collect();
        for same in rows.chunk_by(|a, b| a.1 == b.1) {
            let names: Vec<&str> = same.iter().map(|row| row.0).collect();
            page += &format!("| `{}` | {} |\n", names.join("`, `"), same[0].1);
        }
    }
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
