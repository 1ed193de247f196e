//! Compares `doctor` with `describe`, and with the leader's status page and metrics.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use quorate_admin::FindingKind;
use quorate_core::alarms::kinds::{List, Page};
use quorate_testkit::matching_lines;
use serde_json::Value;

use self::Difference::{MissingInDescribe, MissingOnPage, OnlyInDescribe, OnlyOnPage};
use crate::monitoring::quorum::get;

/// Every way in which the outputs may differ, beyond the table of kinds, and the reason.
const DIFFERENCES: &[(Difference, &str, &str)] = &[
    (MissingInDescribe, "one-way-partition", PROBES),
    (MissingOnPage, "one-way-partition", PROBES),
    (MissingInDescribe, "wrong-address", PROBES),
    (MissingOnPage, "replaced-directory", ON_OWN_PAGE),
    (MissingOnPage, "under-repair", ON_OWN_PAGE),
    (MissingOnPage, "unresolvable-name", ON_OWN_PAGE),
    (MissingOnPage, "authorization-failed", ON_OWN_PAGE),
    (MissingInDescribe, "unresolvable-name", "only doctor examines the command's own addresses"),
    (
        OnlyInDescribe,
        "authentication-failed",
        "only doctor's probes show at once that it has ended",
    ),
    (MissingOnPage, "voter-down", "the leader needs a fetch timeout; the figure drops sooner"),
    (
        MissingInDescribe,
        "majority-down",
        "in a tie of cluster ids, only doctor picks the larger one",
    ),
    (OnlyInDescribe, "duplicate-node-id", "its findings also have the symptoms of two histories"),
    (OnlyInDescribe, "settings-differ", "doctor examines no cluster that has two histories"),
    (OnlyOnPage, "voter-down", "the leader sees the silence, and only doctor asks for its cause"),
];
const PROBES: &str = "only doctor has the nodes test the connections that they do not need";
const ON_OWN_PAGE: &str = "the affected node's own page has it, with details that stay there";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Difference {
    MissingInDescribe,
    OnlyInDescribe,
    MissingOnPage,
    OnlyOnPage,
}

pub(super) struct Outputs {
    /// Absent if no controller responds.
    pub(super) describe: Option<Value>,
    /// `/status` and `/metrics`. Absent without a Quorate leader.
    pub(super) page: Option<(Value, String)>,
}

/// Reads the page of the leader in a report of `doctor`, from the port in that leader's log.
pub(super) fn read_page(report: &Value, log: &Path) -> Result<Option<(Value, String)>> {
    let mut nodes = report["nodes"].as_array().context("no nodes")?.iter();
    let is_leader =
        |node: &&Value| node["nodeId"] == report["leaderId"] && node["implementation"] == "quorate";
    let Some(leader) = nodes.find(is_leader) else { return Ok(None) };
    let endpoint = leader["endpoint"].as_str().context("no endpoint")?;
    let (host, _) = endpoint.rsplit_once(':').context("no port")?;
    // Each node of a case has either a namespace of its own, or some name for the loopback address.
    let host = if host.starts_with("192.") { host } else { "127.0.0.1" };
    let line =
        matching_lines(log, |line| line.contains("serving HTTP"))?.pop().context("no page")?;
    let (_, port) = line.trim_end().rsplit_once(':').context("no port")?;
    let (_, status) = get(&format!("http://{host}:{port}/status"))?;
    let (_, metrics) = get(&format!("http://{host}:{port}/metrics"))?;
    Ok(Some((serde_json::from_str(&status)?, metrics)))
}

impl Outputs {
    /// Returns the tolerated failures of `describe`, the page and the metric.
    pub(super) fn tolerated_failures(&self) -> [Option<u64>; 3] {
        let described = self.describe.as_ref().map(|json| &json["membership"]["toleratedFailures"]);
        let shown = self.page.as_ref().map(|(status, _)| &status["toleratedFailures"]);
        let metric = self.page.as_ref().and_then(|(_, metrics)| {
            let mut lines = metrics.lines();
            let value =
                lines.find_map(|line| line.strip_prefix("quorate_raft_failures_tolerated "))?;
            value.trim_end_matches(".0").parse().ok()
        });
        [described.and_then(Value::as_u64), shown.and_then(Value::as_u64), metric]
    }
}

fn codes(findings: &Value, key: &str) -> BTreeSet<String> {
    let all = findings.as_array().into_iter().flatten();
    all.filter_map(|finding| Some(finding[key].as_str()?.to_owned())).collect()
}

/// Returns the differences from a report of `doctor` that have no stated reason.
pub(super) fn differences(report: &Value, outputs: &Outputs) -> Vec<String> {
    let diagnosed = codes(&report["findings"], "kind");
    let properties = |code: &str| FindingKind::from_code(code).properties();
    let mut found = Vec::new();
    let mut add = |difference: Difference, codes: Vec<&String>| {
        for code in codes {
            if !DIFFERENCES.iter().any(|listed| (listed.0, listed.1) == (difference, code.as_str()))
            {
                found.push(format!("{difference:?}: {code}"));
            }
        }
    };
    if let Some(describe) = &outputs.describe {
        for (list, key) in [(List::Findings, "findings"), (List::Warnings, "clusterWarnings")] {
            let described = codes(&describe[key], "kind");
            let missing = diagnosed.difference(&described);
            add(MissingInDescribe, missing.filter(|code| properties(code).list == list).collect());
            add(OnlyInDescribe, described.difference(&diagnosed).collect());
        }
    }
    let Some((status, metrics)) = &outputs.page else { return found };
    let shown = codes(&status["findings"], "code");
    let missing = diagnosed.difference(&shown);
    add(MissingOnPage, missing.filter(|code| properties(code).page != Page::Never).collect());
    add(OnlyOnPage, shown.difference(&diagnosed).collect());

    let exported = metrics.lines().filter_map(|line| line.strip_prefix("quorate_finding{code=\""));
    let exported = exported.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned()));
    if BTreeSet::from_iter(exported) != shown {
        found.push(format!("the metrics do not have the page's findings {shown:?}"));
    }
    let tolerated = outputs.tolerated_failures();
    if tolerated.iter().any(|figure| figure.is_none() || *figure != tolerated[0]) {
        found.push(format!("describe, the page and the metric tolerate {tolerated:?}"));
    }
    if shown == diagnosed && status["verdict"] != report["status"] {
        found.push(format!("the verdicts are {} and {}", report["status"], status["verdict"]));
    }
    found
}
