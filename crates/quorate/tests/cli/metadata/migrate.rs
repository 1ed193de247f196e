//! `quorate migrate check` agrees with `quorate run`, also on what older Kafka releases wrote.

use std::fs;
use std::path::PathBuf;

use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_storage::SnapshotContent;
use quorate_wire::batch::{encode_control, encode_data};
use quorate_wire::control::{ControlRecord, LeaderChangeMessage};
use quorate_wire::message::RegisteredFeature;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord, RegisterBrokerRecord};
use serde_json::Value;

use super::{Tree, all, broker_config, contents};
use crate::support::{Home, feature, quorate, text, topic, wait_until};

const ACTIVE: &str = "this node is the active controller";

fn version(feature_level: i16) -> MetadataRecord {
    feature("metadata.version", feature_level)
}

fn log_file(home: &Home, name: &str) -> PathBuf {
    home.node.log_dir().join(name)
}

/// The directory of Kafka's sole static voter. Each batch has an epoch and its records; one without
/// records is the LeaderChange record.
fn kafkas(log: &[(i32, &[MetadataRecord])]) -> Home {
    let home = Home::new("");
    home.node.configure(&format!("controller.quorum.voters=1@{}", home.endpoint())).unwrap();
    fs::create_dir_all(home.node.log_dir()).unwrap();
    fs::write(home.data().join("meta.properties"), "version=1\nnode.id=1\ncluster.id=cluster\n")
        .unwrap();
    let (mut segment, mut epochs, mut end, mut last) = (Vec::new(), Vec::new(), 0, 0);
    for (epoch, records) in log {
        if std::mem::replace(&mut last, *epoch) != *epoch {
            epochs.push(format!("{epoch} {end}\n"));
        }
        let values: Vec<_> = records.iter().map(|record| record.encode(0).unwrap()).collect();
        let change = LeaderChangeMessage { leader_id: 1, ..Default::default() };
        segment.extend(match values.is_empty() {
            true => encode_control(end, last, 0, &[ControlRecord::LeaderChange(change)]).unwrap(),
            false => encode_data(end, last, 0, &values),
        });
        end += i64::try_from(values.len().max(1)).unwrap();
    }
    let state = format!(
        r#"{{"clusterId":"","leaderId":1,"leaderEpoch":{last},"votedId":-1,"appliedOffset":0,"currentVoters":[{{"voterId":1}}],"data_version":0}}"#
    );
    let checkpoint = format!("0\n{}\n{}", epochs.len(), epochs.concat());
    fs::write(log_file(&home, "00000000000000000000.log"), segment).unwrap();
    fs::write(log_file(&home, "quorum-state"), state).unwrap();
    fs::write(log_file(&home, "leader-epoch-checkpoint"), checkpoint).unwrap();
    home
}

fn sound() -> Home {
    kafkas(&[(1, &[]), (1, &[version(21)])])
}

/// Runs the check, which must change nothing, and returns its problems and warnings.
fn check(home: &Home) -> (String, String) {
    let before = contents(&home.data()).unwrap();
    let output = quorate(["migrate", "check", "--json", &home.config()]);
    assert!(before == contents(&home.data()).unwrap(), "the files have changed");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(output.status.success(), report["problems"] == serde_json::json!([]), "{report}");
    (report["problems"].to_string(), report["warnings"].to_string())
}

fn topics(flag: &str, source: &str) -> usize {
    all(flag, source)["topics"].as_array().unwrap().len()
}

fn topic_config(topic: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })
}

#[test]
fn a_log_with_batches_before_the_leader_change_is_served_and_replicated() {
    let mut home = kafkas(&[
        (3, &[version(11), topic("a", 1)]),
        (3, &[]),
        (4, &[topic("b", 2)]),
        (6, &[topic("c", 3)]),
        (6, &[]),
    ]);
    let verify = |home: &Home| {
        let output = quorate(["log", "verify", &home.data().display().to_string()]);
        assert!(output.status.success(), "{}", text(&output.stdout));
    };
    verify(&home);
    assert_eq!(check(&home).0, "[]");
    home.start(&[]);
    home.wait_for(ACTIVE);
    assert_eq!(topics("--bootstrap-controller", &home.endpoint()), 3);

    let mut observer = Home::new("node.id=2");
    observer
        .node
        .configure(&format!("controller.quorum.bootstrap.servers={}", home.endpoint()))
        .unwrap();
    observer.format(&["--no-initial-controllers"]);
    observer.start(&[]);
    let dir = observer.data().display().to_string();
    wait_until("the observer has the log", || topics("-d", &dir) == 3);
    observer.stop();
    verify(&observer);
}

#[test]
fn a_snapshot_that_ends_inside_a_batch_loses_no_record() {
    let records = [version(21), topic("a", 1), topic("b", 2)];
    let mut home = kafkas(&[(1, &[]), (1, &records), (1, &[topic("c", 3)])]);
    let id = OffsetAndEpoch::new(Offset(3), Epoch(1));
    let content = SnapshotContent { id, last_contained_log_timestamp: 0, control: Vec::new() };
    let values = records[..2].iter().map(|record| record.encode(0).unwrap());
    let snapshot: Vec<u8> = content.batches(values, || 0).flat_map(Result::unwrap).collect();
    fs::write(log_file(&home, "00000000000000000003-0000000001.checkpoint"), snapshot).unwrap();
    assert_eq!(topics("-d", &home.data().display().to_string()), 3);
    assert_eq!(check(&home).0, "[]");
    home.start(&[]);
    home.wait_for(ACTIVE);
    assert_eq!(topics("--bootstrap-controller", &home.endpoint()), 3);
}

#[test]
fn a_node_that_cannot_activate_is_not_ready() {
    let mut home = kafkas(&[(1, &[]), (1, &[topic("a", 1)])]);
    let (problems, _) = check(&home);
    assert!(
        problems.contains("no metadata.version") && problems.contains("Kafka 3.9"),
        "{problems}"
    );
    home.start(&[]);
    home.wait_for("cannot act as the controller");

    let (problems, _) = check(&kafkas(&[(1, &[]), (1, &[version(4)])]));
    assert!(problems.contains("level 4") && problems.contains("Kafka 3.9"), "{problems}");

    // The first leader sets the version of a log without metadata.
    let mut home = kafkas(&[(1, &[])]);
    assert_eq!(check(&home).0, "[]");
    home.start(&[]);
    home.wait_for(ACTIVE);
}

#[test]
fn a_node_that_cannot_start_is_not_ready() {
    let configured = |lines: fn(&str) -> String| {
        let home = sound();
        let old = fs::read_to_string(home.config()).unwrap();
        fs::write(home.config(), format!("{old}\n{}\n", lines(&home.endpoint()))).unwrap();
        home
    };
    let without_directory_id = Home::formatted("");
    let meta = without_directory_id.data().join("meta.properties");
    fs::write(meta, "version=1\nnode.id=1\ncluster.id=cluster\n").unwrap();
    let bad_bootstrap = kafkas(&[(1, &[])]);
    let checkpoint = encode_data(0, 0, 0, &[topic("a", 1).encode(0).unwrap()]);
    fs::write(bad_bootstrap.data().join("bootstrap.checkpoint"), checkpoint).unwrap();
    for (home, reason) in [
        (without_directory_id, "has no directory.id"),
        (bad_bootstrap, "the bootstrap metadata is invalid"),
        (
            configured(|at| {
                format!("controller.quorum.voters=\ncontroller.quorum.bootstrap.servers={at}")
            }),
            "belongs to a static quorum",
        ),
        (configured(|at| format!("quorate.http.listener={at}")), "cannot listen on"),
    ] {
        let ((problems, _), (code, error)) = (check(&home), home.refused());
        assert!(problems.contains(reason), "{reason}: {problems}");
        assert!(code != Some(0) && error.contains(reason), "{reason}: {error}");
    }
}

#[test]
fn a_changed_static_voter_list_is_a_warning() {
    let tree = Tree::new("run-static");
    for (ids, is_changed, is_outvoted) in [
        (&[3, 2, 1][..], false, false),
        (&[1, 2, 3, 4, 5], true, false),
        (&[1, 2, 4, 5], true, false),
        (&[1, 4, 5], true, true),
    ] {
        let voters: Vec<_> = ids.iter().map(|id| format!("{id}@127.0.0.1:2100{id}")).collect();
        let report = tree.check(&[&format!("controller.quorum.voters={}", voters.join(","))]);
        let warnings = report["warnings"].to_string();
        assert_eq!(report["ready"], true, "{report}");
        assert_eq!(warnings.contains("the voters [1, 2, 3]"), is_changed, "{warnings}");
        assert_eq!(warnings.contains("are a majority"), is_outvoted, "{warnings}");
    }
}

#[test]
fn old_brokers_and_outdated_configs_are_warnings() {
    let broker = |broker_id, max_supported_version| {
        let name = "metadata.version".to_owned();
        let features =
            vec![RegisteredFeature { name, max_supported_version, ..Default::default() }];
        MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id,
            features,
            ..Default::default()
        })
    };
    let mut records = vec![version(20), broker(11, 20), broker(12, 21)];
    for (name, id) in ["a", "b", "c", "d", "e"].into_iter().zip(1..) {
        let bytes = if name == "a" { "1048576" } else { "1024" };
        records.extend([topic(name, id), topic_config(name, "segment.bytes", bytes)]);
    }
    records.extend([
        topic_config("a", "message.timestamp.difference.max.ms", "5"),
        broker_config("log.segment.bytes", "1024"),
        broker_config("plugin.token", "SECRET"),
    ]);
    let mut home = kafkas(&[(1, &[]), (1, &records)]);
    let (problems, warnings) = check(&home);
    assert_eq!(problems, "[]");
    for expected in [
        "the brokers [11] last registered",
        "segment.bytes has an invalid value for topics b, c, d and 1 more (Value must be at least 1048576)",
        "message.timestamp.difference.max.ms is stored for topic a,",
        "log.segment.bytes has an invalid value for broker <default>",
    ] {
        assert!(warnings.contains(expected), "{expected}: {warnings}");
    }
    assert!(!warnings.contains("plugin.token"), "{warnings}");
    let alias =
        ["migrate", "check", &home.config(), "--override", "delegation.token.master.key=SECRET"]
            .map(str::to_owned);
    let output = quorate(alias);
    let printed = text(&output.stdout);
    assert!(
        !output.status.success() && printed.contains("rename it") && !printed.contains("SECRET"),
        "{printed}"
    );
    home.start(&[]);
    wait_until("doctor warns", || {
        let output = quorate(["doctor", "--timeout=1", "--bootstrap-controller", &home.endpoint()]);
        text(&output.stdout).contains("Warning: invalid-config: segment.bytes has an invalid value")
    });
    for name in ["run-full", "run-snapshot-4.0.0"] {
        let warnings = Tree::new(name).check(&[])["warnings"].to_string();
        assert!(!warnings.contains("Kafka 4."), "{name}: {warnings}");
    }
}
