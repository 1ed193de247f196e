//! `quorate metadata` and `quorate migrate check`, on directories that Kafka wrote.

use std::fs;

use quorate_testkit::{contents, copy_dir, testdata};
use quorate_wire::batch::{batches, encode_data};
use quorate_wire::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ZkMigrationStateRecord,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::records::{log, topic, uuid};
use crate::support::{Home, feature, quorate, refusal, success, text, wait_until};

mod migrate;

const SEGMENT: &str = "n1/__cluster_metadata-0/00000000000000000000.log";

/// A copy of the directories of a Kafka cluster.
struct Tree(TempDir);

impl Tree {
    fn new(name: &str) -> Tree {
        let tree = Tree(tempfile::tempdir().unwrap());
        // The damaged trees have no configuration of their own.
        let config = fs::read(testdata("dirs/run-killed/n1.properties")).unwrap();
        fs::write(tree.path("n1.properties"), config).unwrap();
        copy_dir(&testdata("dirs").join(name), tree.0.path()).unwrap();
        tree
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn append(&self, records: &[MetadataRecord]) {
        let mut log = fs::read(self.path(SEGMENT)).unwrap();
        let last = batches(log.clone().into()).last().unwrap().unwrap();
        let values: Vec<_> = records.iter().map(|record| record.encode(0).unwrap()).collect();
        log.extend(encode_data(last.end_offset(), last.leader_epoch(), 0, &values));
        fs::write(self.path(SEGMENT), log).unwrap();
    }

    /// Runs `migrate check` for node 1, which must change nothing.
    fn check(&self, overrides: &[&str]) -> Value {
        let before = contents(self.0.path()).unwrap();
        let (file, dir) = (self.path("n1.properties"), format!("log.dirs={}", self.path("n1")));
        let mut args = vec!["migrate", "check", "--json", "-c", &file, "--override", &dir];
        args.extend(overrides.iter().flat_map(|pair| ["--override", pair]));
        let output = quorate(args);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(i32::from(report["ready"] != true)));
        assert!(before == contents(self.0.path()).unwrap(), "the files have changed");
        report
    }
}

fn broker_config(name: &str, value: &str) -> MetadataRecord {
    let (name, value) = (name.to_owned(), Some(value.to_owned()));
    MetadataRecord::Config(ConfigRecord { resource_type: 4, name, value, ..Default::default() })
}

#[track_caller]
fn show(args: &[&str]) -> String {
    success(&quorate([&["metadata"], args].concat()))
}

/// Returns all sections, without the position in the log.
#[track_caller]
fn all(flag: &str, source: &str) -> Value {
    let mut all: Value = serde_json::from_str(&show(&["--all", "--json", flag, source])).unwrap();
    assert!(all["endOffset"].take().is_i64() && all["epoch"].take().is_i64());
    all
}

#[test]
fn a_directory_shows_the_result_of_its_records() {
    let tree = Tree::new("run-full");
    let shown = all("--directory", &tree.path("n1"));
    assert_eq!(shown, all("--directory", &tree.path("n2/__cluster_metadata-0")));
    for (section, count, row) in [
        ("features", 7, json!({"name": "metadata.version", "level": 33, "release": "4.4-IV2"})),
        (
            "controllers",
            3,
            json!({"id": 2, "voter": true, "listeners": ["CONTROLLER://127.0.0.1:21002"]}),
        ),
        ("brokers", 1, json!({"id": 4, "epoch": 31, "fenced": true})),
        ("topics", 15, json!({"name": "plain-001", "id": "CgH2uVv1RjWAliwYsuaLLQ"})),
        ("configs", 11, json!({"resourceType": "BROKER", "name": "num.io.threads", "value": "6"})),
        ("acls", 1, json!({"patternType": "PREFIXED", "operation": "READ", "permission": "ALLOW"})),
        ("quotas", 1, json!({"entity": {"client-id": null, "user": "bob"}, "value": 12.25})),
        ("users", 1, json!({"name": "alice", "mechanism": "SCRAM-SHA-256", "iterations": 8192})),
    ] {
        let rows = shown[section].as_array().unwrap();
        let matches = |found: &Value| row.as_object().unwrap().iter().all(|(k, v)| found[k] == *v);
        assert!(rows.len() == count && rows.iter().any(matches), "{}", shown[section]);
    }
    assert_eq!(
        show(&["configs", "--topic", "plain-001", "-d", &tree.path("n1")])
            .split_once("\n\n")
            .unwrap()
            .1,
        "configs:\n  ResourceType  ResourceName  Name          Value\n  \
         TOPIC         plain-001     retention.ms  3600000\n"
    );
}

#[test]
fn partitions_can_be_limited_to_offline_and_under_replicated_ones() {
    let partition = |topic, partition_id, leader, [replicas, isr, adding]: [&[i32]; 3]| {
        MetadataRecord::Partition(PartitionRecord {
            topic_id: uuid(topic),
            partition_id,
            leader,
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            adding_replicas: adding.to_vec(),
            directories: vec![uuid(9); replicas.len()],
            ..Default::default()
        })
    };
    let records = [
        topic("healthy", 1),
        partition(1, 0, 4, [&[4, 5], &[4, 5], &[]]),
        topic("mixed", 2),
        partition(2, 0, 4, [&[4, 5, 6], &[4, 5], &[6]]),
        partition(2, 1, 4, [&[4, 5], &[4], &[]]),
        partition(2, 2, -1, [&[5], &[5], &[]]),
        partition(2, 3, -1, [&[5, 6], &[5], &[]]),
    ];
    let dir = tempfile::tempdir().unwrap();
    let segment = log(&records.map(|record| (1, record))).concat();
    fs::write(dir.path().join("00000000000000000000.log"), segment).unwrap();
    for (flags, section, column, expected) in [
        (&["--offline"][..], "partitions", "partition", json!([2, 3])),
        (&["partitions", "--under-replicated"], "partitions", "partition", json!([1, 3])),
        (&["--offline", "--under-replicated"], "partitions", "partition", json!([1, 2, 3])),
        (&["--offline", "--topic", "healthy"], "partitions", "partition", json!([])),
        (&["topics", "--offline"], "topics", "name", json!(["mixed"])),
    ] {
        let shown = show(&[flags, &["--json", "-d", dir.path().to_str().unwrap()]].concat());
        let shown: Value = serde_json::from_str(&shown).unwrap();
        let cells = shown[section].as_array().unwrap().iter().map(|row| row[column].clone());
        assert_eq!(Value::from_iter(cells), expected, "{flags:?}");
        assert_eq!(shown.as_object().unwrap().len(), 3, "{shown}");
    }
}

#[test]
fn kafkas_snapshot_equals_the_replay_of_its_log() {
    let tree = Tree::new("run-snapshot-4.4.0");
    let log_dir = tree.path("n1/__cluster_metadata-0");
    let snapshot = all("--snapshot", &format!("{log_dir}/{:020}-{:010}.checkpoint", 334, 1));
    let (current, files) = (all("--directory", &log_dir), contents(log_dir.as_ref()).unwrap());
    let segments = files.into_iter().filter(|(path, _)| path.to_str().unwrap().contains(".log"));
    let log: Vec<_> = segments.flat_map(|(_, bytes)| batches(bytes.into()).flatten()).collect();
    for (end, expected) in [(334, snapshot), (i64::MAX, current)] {
        let prefix = log.iter().filter(|batch| batch.end_offset() <= end);
        let bytes: Vec<u8> = prefix.flat_map(|batch| batch.bytes().clone()).collect();
        fs::write(tree.path("00000000000000000000.log"), bytes).unwrap();
        assert_eq!(all("--directory", &tree.path("")), expected);
        assert_ne!(expected["controllers"], json!([]));
    }
}

#[test]
fn secrets_control_characters_and_open_transactions_are_not_shown() {
    let tree = Tree::new("run-full");
    tree.append(&[
        broker_config("listener.name.a.ssl.keystore.password", "SECRET"),
        broker_config("plugin.token", "SECRET"),
        broker_config("compression.type", "a\x1b\u{9b}\nb"),
        MetadataRecord::BeginTransaction(Default::default()),
        broker_config("num.io.threads", "UNFINISHED"),
    ]);
    let dir = tree.path("n1");
    for output in [show(&["-d", &dir]), show(&["--json", "-d", &dir])] {
        assert_eq!(output.matches("[hidden]").count(), 2);
        assert!(output.contains(r"a\u001b\u009b\nb"), "{output}");
        assert!(!["SECRET", "UNFINISHED", "uTUNEPWz"].iter().any(|text| output.contains(text)));
    }
    assert!(!text(&quorate(["log", "dump", &tree.path(SEGMENT)]).stdout).contains("SECRET"));
}

#[test]
fn a_url_with_a_login_or_a_query_is_hidden_in_the_metadata_and_in_both_dumps() {
    const KEY: &str = "sasl.oauthbearer.jwks.endpoint.url";
    let records = [
        broker_config(KEY, "https://user:SECRET@idp.example/jwks"),
        broker_config(&format!("listener.name.a.{KEY}"), "https://idp.example/jwks?token=SECRET"),
        broker_config("sasl.oauthbearer.token.endpoint.url", "https://idp.example/public"),
    ];
    let tree = Tree::new("run-full");
    tree.append(&records);
    let snapshot = tree.path("00000000000000000003-0000000001.checkpoint");
    let values: Vec<_> = records.iter().map(|record| record.encode(0).unwrap()).collect();
    fs::write(&snapshot, encode_data(0, 1, 0, &values)).unwrap();
    let dump = |args: &[&str]| text(&quorate(args).stdout);
    for output in [
        show(&["-d", &tree.path("n1")]),
        show(&["--json", "-d", &tree.path("n1")]),
        dump(&["log", "dump", &tree.path(SEGMENT)]),
        dump(&["snapshot", "dump", &snapshot]),
    ] {
        assert!(output.contains("idp.example/public") && !output.contains("SECRET"), "{output}");
    }
    let shown = dump(&["snapshot", "dump", "--show-secrets", &snapshot]);
    assert_eq!(shown.matches("SECRET").count(), 2, "{shown}");
}

#[test]
fn unusable_sources_are_errors_and_new_directories_are_not() {
    let (damaged, gap) = (Tree::new("damaged-first-segment"), Tree::new("run-killed"));
    fs::remove_file(gap.path("n1/__cluster_metadata-0/00000000000000000098.log")).unwrap();
    for (flag, path, reason) in [
        ("-d", damaged.path("n1"), "00000000000000000000.log"),
        ("-d", gap.path("n1"), "the log jumps from 98"),
        ("-d", gap.path(""), "is not a metadata log directory"),
        ("-s", gap.path("n1"), "is not a snapshot file"),
        ("-s", gap.path(SEGMENT), "00000000000000000000.log"),
    ] {
        let error = refusal(&quorate(["metadata", flag, &path]));
        assert!(error.contains(reason), "{error}");
    }
    for name in ["format-4.0.0-scram", "format-4.4.0-scram"] {
        assert_eq!(all("-d", &Tree::new(name).path("n1"))["users"][1]["name"], "bob");
    }
}

#[test]
fn a_running_quorum_shows_the_same_as_its_directory() {
    let mut home = Home::formatted("");
    let (endpoint, dir) = (home.endpoint(), home.data().display().to_string());
    // Enough data for the log and the snapshot to need several requests each.
    home.start(&["--workload", "keys=50,size=30000,rate=100"]);
    wait_until("all keys", || all("-d", &dir)["configs"].as_array().unwrap().len() > 50);
    success(&quorate(["migrate", "check", &home.config()]));
    home.stop();
    home.lead();
    let from_log = all("--bootstrap-controller", &endpoint);
    assert!(from_log["configs"] == all("-d", &dir)["configs"]);
    let create = ["snapshot", "create", "--bootstrap-controller", &endpoint];
    wait_until("a snapshot", || quorate(create).status.success());
    assert!(all("--bootstrap-controller", &endpoint)["configs"] == from_log["configs"]);
}

#[test]
fn kafkas_controllers_are_ready_to_migrate() {
    for (name, quorum) in [
        ("run-plain-4.0.0", "dynamic"),
        ("run-plain-4.2.1", "dynamic"),
        ("run-snapshot-4.0.0", "dynamic"),
        ("run-snapshot-4.4.0", "dynamic"),
        ("run-full", "dynamic"),
        ("run-killed", "dynamic"),
        ("run-static", "static"),
        ("run-static-upgraded", "dynamic"),
        ("damaged-torn-tail", "dynamic"),
    ] {
        let report = Tree::new(name).check(&[]);
        assert!(report["ready"] == true && report["quorum"] == quorum, "{name}: {report}");
    }
    let tree = Tree::new("run-full");
    fs::remove_file(tree.path("n1/__cluster_metadata-0/quorum-state")).unwrap();
    assert_eq!(tree.check(&[])["ready"], true, "start scripts delete this file");
    for name in ["damaged-first-segment", "damaged-newest-segment", "damaged-epoch-higher"] {
        let report = Tree::new(name).check(&[]);
        assert!(report["problems"][0].to_string().contains("log verify"), "{name}: {report}");
    }
}

#[test]
fn migrate_check_lists_all_problems_at_once() {
    let tree = Tree::new("run-full");
    tree.append(&[
        feature("future.version", 1),
        feature("metadata.version", 21),
        MetadataRecord::ZkMigrationState(ZkMigrationStateRecord {
            zk_migration_state: 1,
            ..Default::default()
        }),
        broker_config("max.connections.per.ip", "9"),
    ]);
    let report = tree.check(&[
        "internal.metadata.max.batch.size.in.bytes=9999999",
        "process.roles=broker,controller",
        "listener.security.protocol.map=CONTROLLER:SSL",
        "create.topic.policy.class.name=com.example.Policy",
        "node.id=2",
    ]);
    let expected = [
        "max.batch.size",
        "process.roles",
        "com.example.Policy",
        "ssl.keystore",
        "belongs to node 1",
        "future.version",
        "ZooKeeper",
    ];
    let problems = report["problems"].as_array().unwrap();
    assert_eq!(problems.len(), expected.len(), "{report}");
    for (problem, expected) in problems.iter().zip(expected) {
        assert!(problem["message"].as_str().unwrap().contains(expected), "{problem}");
        assert!(!problem["nextStep"].as_str().unwrap().is_empty());
    }
}
