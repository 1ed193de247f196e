//! Derives the first line of each code's section in the manual from the table of kinds, and checks
//! the procedures and the alert rules against that table.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_core::alarms::kinds::{Alert, List, Page, Severity};

use super::FindingKind;

const MANUAL: &str = "docs/operating/troubleshooting.md";
const ALERTS: &str = "docs/operating/alerts.md";
const RULES: &str = "packaging/monitoring/alerts.yml";

/// The rules that no kind names, each with the reason why `doctor` has no finding for it.
const WITHOUT_FINDING: [(&str, &str); 9] = [
    ("QuorateLeaderNotReady", "its causes are findings, such as stalled-apply"),
    ("QuorateTargetsMissing", "it concerns Prometheus"),
    ("QuorateRevocationListExpired", "it is the urgent form of revocation-list"),
    ("QuorateNodeDown", "it concerns Prometheus, or is voter-down"),
    ("QuorateVoterLagging", "it is lagging-voter or voter-down"),
    ("QuorateSlowCommits", "it needs the latencies of ten minutes"),
    ("QuorateSlowDisk", "it needs the latencies of ten minutes"),
    ("QuorateDamagedData", "the node repairs itself, and doctor has an Info line"),
    ("QuorateUncleanElection", "it is an event, which no command could clear"),
];

/// The parts of a procedure, in order. The code block belongs to the first command.
const PROCEDURE: [&str; 5] =
    ["\n**Impact:**", "\n**First command:**", "\n```sh\n", "\n**Cure:**", "\n**Confirm:**"];

/// The warnings that need no full procedure, each with the reason why it can neither stop writes
/// nor lose data.
const WITHOUT_PROCEDURE: [(&str, &str); 7] = [
    ("invalid-config", "it matters only before an upgrade"),
    ("missing-pool-member", "the node is no voter"),
    ("no-fit-spare", "the voters tolerate as many failures as without a pool"),
    ("not-examined", "it concerns the command's own connections"),
    ("removed-voter", "the node is no voter"),
    ("stale-registration", "it only prevents an upgrade"),
    ("weak-security", "the node refuses too little, never too much"),
];

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn kinds() -> impl Iterator<Item = FindingKind> {
    FindingKind::ALL.iter().copied().filter(|kind| *kind != FindingKind::Unknown)
}

fn first_line(kind: FindingKind) -> String {
    let properties = kind.properties();
    let mut places = vec!["`doctor`"];
    places.extend(match properties.list {
        List::Findings => Some("`findings`"),
        List::Warnings => Some("`clusterWarnings`"),
        List::Neither => None,
    });
    places.extend(match properties.page {
        Page::Any => Some("every page"),
        Page::Own => Some("the observing node's page"),
        Page::Library => Some("the application's metrics"),
        Page::Never => None,
    });
    let alert = match properties.alert {
        Alert::Rule(name) => format!("Alert: [{name}](alerts.md#{}).", name.to_lowercase()),
        Alert::Missing(reason) => format!("No alert: {reason}."),
    };
    format!("> **{:?}**, in {}. {alert}", properties.severity, places.join(", "))
}

#[test]
fn each_code_has_a_section_whose_first_line_is_current() {
    let path = in_repository(MANUAL);
    let page = fs::read_to_string(&path).unwrap();
    let mut updated = page.clone();
    for kind in kinds() {
        let heading = format!("\n### `{}`\n\n", kind.code());
        let Some((before, section)) = updated.split_once(&heading) else {
            panic!("{MANUAL} has no section for {}", kind.code());
        };
        let text = match section.strip_prefix("> ") {
            Some(outdated) => outdated.split_once("\n\n").unwrap().1,
            None => section,
        };
        updated = format!("{before}{heading}{}\n\n{text}", first_line(kind));
    }
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, updated).unwrap();
    } else {
        assert!(page == updated, "run UPDATE=1 cargo test -p quorate-admin reference");
    }
}

/// Returns the text between a third-level heading and the next heading.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("\n### {title}\n")).expect(title);
    let end = ["\n## ", "\n### "].into_iter().filter_map(|heading| rest.find(heading)).min();
    &rest[..end.unwrap_or(rest.len())]
}

fn assert_has_procedure(name: &str, mut text: &str) {
    for part in PROCEDURE {
        let Some((_, rest)) = text.split_once(part) else {
            panic!("the section of {name} lacks {part:?}, or has it out of order");
        };
        text = rest;
    }
}

#[test]
fn each_code_that_can_stop_writes_or_lose_data_has_a_procedure() {
    let page = fs::read_to_string(in_repository(MANUAL)).unwrap();
    for (code, _) in WITHOUT_PROCEDURE {
        let severity = FindingKind::from_code(code).properties().severity;
        assert_eq!(severity, Severity::Warning, "{code} is not a known warning");
    }
    for code in kinds().map(FindingKind::code) {
        if WITHOUT_PROCEDURE.iter().all(|(exempt, _)| *exempt != code) {
            assert_has_procedure(code, section(&page, &format!("`{code}`")));
        }
    }
}

#[test]
fn the_index_and_the_alerts_lead_to_each_procedure() {
    let page = fs::read_to_string(in_repository(MANUAL)).unwrap();
    let alerts = fs::read_to_string(in_repository(ALERTS)).unwrap();
    let (_, rest) = page.split_once("\n## Alarms and warnings\n").unwrap();
    let (index, _) = rest.split_once("\n## ").unwrap();
    for kind in kinds() {
        let code = kind.code();
        assert!(index.contains(&format!("(#{code})")), "the index lacks {code}");
        if let Alert::Rule(name) = kind.properties().alert {
            let link = format!("(troubleshooting.md#{code})");
            assert!(section(&alerts, name).contains(&link), "{name} does not link to {code}");
        }
    }
}

/// Returns the codes in a rule's pattern with this operator.
fn codes<'a>(rule: &'a str, operator: &str) -> BTreeSet<&'a str> {
    let Some((_, rest)) = rule.split_once(&format!("code{operator}\"")) else {
        return BTreeSet::new();
    };
    rest.split_once('"').unwrap().0.split('|').collect()
}

#[test]
fn each_kind_is_covered_by_the_alert_that_it_names() {
    let text = fs::read_to_string(in_repository(RULES)).unwrap();
    let rules =
        Vec::from_iter(text.split("- alert: ").skip(1).map(|rule| rule.split_once('\n').unwrap()));
    let rule = |name: &str| rules.iter().find(|(own, _)| *own == name).expect(name).1;
    let is_named = |name: &str| {
        kinds().any(|kind| matches!(kind.properties().alert, Alert::Rule(own) if own == name))
    };
    for kind in kinds() {
        let code = kind.code();
        let properties = kind.properties();
        let is_exported = matches!(properties.page, Page::Any | Page::Own);
        let is_excluded = codes(rule("QuorateFinding"), "!~").contains(code);
        let Alert::Rule(name) = properties.alert else {
            assert!(!is_excluded, "no rule covers {code}");
            continue;
        };
        let listed = codes(rule(name), "=~");
        let is_covered = match name {
            "QuorateFinding" => is_exported && !is_excluded,
            "QuorateAlarm" => {
                is_exported && (properties.severity == Severity::Alarm || listed.contains(code))
            }
            _ => listed.is_empty() || listed.contains(code),
        };
        assert!(is_covered, "{name} does not cover {code}");
    }
    for (name, rule) in &rules {
        for code in codes(rule, "=~") {
            let alert = FindingKind::from_code(code).properties().alert;
            let is_known = FindingKind::from_code(code) != FindingKind::Unknown;
            assert!(
                is_known && matches!(alert, Alert::Rule(own) if own == *name),
                "{name}: {code}"
            );
        }
        let is_explained = WITHOUT_FINDING.iter().any(|(own, _)| own == name);
        assert_ne!(is_named(name), is_explained, "{name} needs either a finding or a reason");
    }
}
