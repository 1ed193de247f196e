//! Rule files, good and bad. `cargo xtask monitoring` compares the results with the real exporter's.

use std::fs;
use std::time::Duration;

use quorate_node::raw::NodeStatistics;

use super::page::Page;
use super::rule_file::parse;
use super::*;
use crate::http::metrics::mbean;

const EPOCH: &str = "kafka.server<type=raft-metrics><>current-epoch";

fn sample() -> Sample {
    let mut node = NodeStatistics::default();
    (node.view.epoch, node.view.leader_id, node.view.role) = (7, 2, "leader".to_owned());
    Sample { node: Some(node), ..Sample::default() }
}

/// Returns the lines of the series.
fn apply(file: &str) -> Vec<String> {
    apply_with(Naming::ByType, file)
}

fn apply_with(naming: Naming, file: &str) -> Vec<String> {
    let mut page = Page::default();
    let rules = parse(file.as_bytes(), &mut Vec::new()).unwrap();
    rules.apply(mbean::read(&sample()), naming, &mut page).unwrap();
    page.render().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
}

fn error(file: &str) -> String {
    parse(file.as_bytes(), &mut Vec::new()).err().unwrap_or_else(|| panic!("accepted: {file}"))
}

#[test]
fn a_file_without_rules_gives_the_default_format() {
    for file in ["", "---\n# none\n", "{}", "\u{feff}{\n\t\"rules\": [{\"pattern\": \".*\"}]\n}"] {
        let lines = apply(file);
        for line in [
            "kafka_server_raft_metrics_current_epoch 7.0",
            r#"kafka_controller_KafkaController_Value{name="ActiveControllerCount"} 0.0"#,
        ] {
            assert!(lines.iter().any(|it| it == line), "{file}: {lines:?}");
        }
    }
    assert_eq!(apply("rules: []"), [""; 0]);
}

#[test]
fn the_first_matching_rule_decides_and_can_use_the_value() {
    let file = r#"
lowercaseOutputName: yes
gauge: &gauge {type: GAUGE, valueFactor: 0.5}
rules:
- {pattern: "<>current-state: <cache>", cache: true, name: ""}
- {pattern: "<>current-state: (.+)", name: never, value: 1}
- {pattern: "<>(current)-epoch: (.+)", name: "9$1--Epoch", labels: {"$1": "a\"$2", b: ""}, type: COUNTER}
- {<<: *gauge, pattern: "<>current-leader", name: leader_total}
"#;
    assert_eq!(apply(file), [r#"_9current_epoch_total{current="a\"7.0"} 7.0"#, "leader 1.0"]);
}

#[test]
fn series_with_equal_labels_are_told_apart() {
    let lines = apply("rules: [{pattern: '<>current-(epoch|leader)', name: x}]");
    assert_eq!((&lines[0], lines.len()), (&format!("x{{_objectname=\"{EPOCH}\"}} 7.0"), 2));
}

#[test]
fn the_names_of_the_exporter_0_x_are_served_beside_those_of_1_x() {
    for (rule, expected) in [
        ("name: x_total", &["x 7.0", "x_total 7.0"][..]),
        ("name: x_info, type: GAUGE", &["x 7.0", "x_info 7.0"]),
        ("name: x_count, type: COUNTER", &["x_count 7.0", "x_count_total 7.0"]),
        ("name: x_total, type: COUNTER", &["x_total 7.0"]),
        ("name: x", &["x 7.0"]),
        ("name: x_total}, {pattern: '<>current-leader', name: x", &["x 2.0", "x_total 7.0"]),
        ("name: quorate_raft_commit_latency_seconds_bucket", &[]),
    ] {
        let file = format!("rules: [{{pattern: '{EPOCH}', {rule}}}]");
        assert_eq!(apply_with(Naming::Verbatim, &file), expected, "{rule}");
    }
}

#[test]
fn a_key_that_would_change_behaviour_is_an_error_and_others_are_named() {
    for (file, expected) in [
        (
            "httpServer: {authentication: {basic: {password: hunter2}}}",
            "httpServer.authentication is",
        ),
        ("httpServer:\n  ssl:\n", "httpServer.ssl is not supported"),
        ("openTelemetry: {interval: 1}", "openTelemetry is not supported"),
        ("jmxUrl: hunter2", "jmxUrl is only for the standalone exporter"),
        ("metricCustomizers: [{mbeanFilter: {domain: kafka.server}}]", "metricCustomizers is not"),
        ("rules: [{}, {pattern: 'a(?!b)'}]", "rule 2 has an invalid or unsupported pattern"),
        ("rules: [{name: a}]", "rule 1 has a name, but no pattern"),
        ("rules: [{pattern: a, name: $1}]", "rule 1 has a $ that refers to no group"),
        ("rules: [{valueFactor: x}]", "rule 1: valueFactor is not a number"),
        ("rules: [a]", "rule 1 is not a mapping"),
        ("excludeObjectNames: [kafka]", "excludeObjectNames has kafka, which is not"),
        ("password=hunter2", "it is not a mapping"),
        ("a: b\nrules: [\n", "it is not YAML or JSON at line 3"),
        ("a: b\n---\nrules: []", "more than one YAML document"),
    ] {
        let message = error(file);
        assert!(message.contains(expected) && !message.contains("hunter2"), "{file}: {message}");
    }
    let file = "password: hunter2\nhttpServer: {threads: {}}\nrules: [{pattern: (a), name: $2, value: n/a, lables: b}]";
    let mut warnings = Vec::new();
    parse(file.as_bytes(), &mut warnings).unwrap();
    let expected = [
        "httpServer.threads is not supported, and is ignored",
        "rule 1 refers to a group that its pattern lacks: $2",
        "rule 1 gives no series: its value is not a number",
        "rule 1: lables is not supported, and is ignored",
        "password is not supported, and is ignored",
    ];
    assert_eq!(warnings, expected);
}

#[test]
fn memory_and_time_are_limited() {
    let level = |n: usize| format!("a{}: &a{0} [{}]\n", n + 1, format!("*a{n}, ").repeat(9));
    let aliases = "a0: &a0 x\n".to_owned() + &(0..12).map(level).collect::<String>();
    assert!(error(&aliases).contains("limit of 16 MiB"));
    assert!(error(&"- ".repeat(100_000)).contains("levels deep"));
    assert!(error(&format!("rules: [{}]", "{},".repeat(1001))).contains("limit is 1000"));
    assert!(error("rules: [{pattern: '(.{999}){999}'}]").contains("exceeds size limit"));
    // A backtracking engine would never finish this.
    assert_eq!(apply("rules: [{pattern: '(.*.*)*(.+)+!', name: x}]"), [""; 0]);
    let mut rules = parse(b"", &mut Vec::new()).unwrap();
    rules.timeout = Duration::ZERO;
    let reason =
        rules.apply(mbean::read(&sample()), Naming::ByType, &mut Page::default()).unwrap_err();
    assert!(reason.contains("take longer than the limit"), "{reason}");
}

#[test]
fn a_changed_file_is_reloaded_unless_it_is_invalid() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("rules.yml");
    let rule = |name| format!("rules: [{{pattern: '{EPOCH}', name: {name}}}]");
    fs::write(&path, rule("old")).unwrap();
    let mut file = RuleFile::load(&path, Naming::ByType).unwrap();
    for (text, failures) in [(rule("newer"), 0), ("rules: 1".to_owned(), 1)] {
        fs::write(&path, text).unwrap();
        let page = file.render(&sample()).unwrap();
        let failures = format!("\njmx_config_reload_failure_total {failures}.0\n");
        for line in ["\nnewer 7.0\n", "\njmx_config_reload_success_total 1.0\n", &failures] {
            assert!(page.contains(line), "{line}: {page}");
        }
    }
}

#[test]
fn the_reporter_serves_what_its_allowlist_and_classes_select() {
    let allowlist = regex::Regex::new("current_state$|activecontroller").unwrap();
    for has_yammer in [false, true] {
        let page = Reporter { allowlist: allowlist.clone(), has_yammer }.render(&sample());
        let mut expected = vec![
            "kafka_controller_kafkacontroller_activecontrollercount 0.0",
            "kafka_controller_kafkacontroller_newactivecontrollerscount 0.0",
            r#"kafka_server_raft_metrics_current_state_info{current_state="leader"} 1.0"#,
        ];
        expected.retain(|line| has_yammer || line.contains("raft"));
        assert_eq!(Vec::from_iter(page.lines().filter(|it| it.starts_with("kafka"))), expected);
    }
}
