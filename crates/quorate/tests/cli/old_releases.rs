//! Files that older releases wrote. A README in each directory of `testdata` describes them.

use std::fs;

use quorate_testkit::{copy_dir, testdata};
use serde_json::{Value, json};

use crate::support::{BINARY, Home, quorate, report, text};

const VOTER: &str = "1@127.0.0.1:22193";

fn stored(name: &str) -> String {
    testdata("db4b96c").join(name).display().to_string()
}

/// The output of the older release.
fn expected(name: &str) -> Value {
    serde_json::from_slice(&fs::read(stored(name)).unwrap()).unwrap()
}

/// Compares two values, but allows additional fields in `actual`.
#[track_caller]
fn assert_includes(actual: &Value, expected: &Value) {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().for_each(|(key, value)| assert_includes(&actual[key], value));
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            actual.iter().zip(expected).for_each(|(a, b)| assert_includes(a, b));
        }
        _ => assert_eq!(actual, expected),
    }
}

fn home_with(name: &str) -> Home {
    let home = Home::new("");
    copy_dir(stored(name).as_ref(), &home.data()).unwrap();
    home
}

fn metadata(home: &Home) -> Value {
    report(&["metadata", "--all", "--directory", home.data().to_str().unwrap()])
}

fn install(home: &Home, plan: &str) -> Value {
    report(&["recover", "install", "--execute", "--plan", plan, "--config", &home.config()])
}

#[test]
fn a_controller_serves_the_metadata_of_db4b96c() {
    for name in ["controller", "recovered"] {
        let (mut home, expected) = (home_with(name), expected(&format!("{name}.json")));
        assert_includes(&metadata(&home), &expected);
        home.lead();
        let served = report(&["metadata", "--all", "--bootstrap-controller", &home.endpoint()]);
        for section in ["features", "brokers", "topics", "partitions", "configs", "users"] {
            assert_includes(&served[section], &expected[section]);
        }
    }
}

#[test]
fn a_plan_of_db4b96c_is_installed_once() {
    let (plan, home) = (stored("recovery.plan"), home_with("controller"));
    assert_eq!(install(&home, &plan)["action"], "install-snapshot");
    let (installed, expected) = (metadata(&home), expected("recovered.json"));
    for section in ["features", "brokers", "topics", "partitions", "configs", "users"] {
        assert_includes(&installed[section], &expected[section]);
    }
    assert_eq!(install(&home_with("recovered"), &plan)["action"], "nothing");
}

#[test]
fn a_backup_and_an_inventory_of_db4b96c_are_restored() {
    let (backup, mut summary) = (stored("metadata.backup"), expected("backup.json"));
    summary["file"] = json!(backup);
    assert_includes(&report(&["backup", "--verify", &backup]), &summary);

    let home = Home::new("");
    let plan = home.data().with_file_name("plan").display().to_string();
    let sources = ["restore", "--backup", &backup, "--broker-data", &stored("broker-4.json")];
    let risks = "lost-metadata,newer-metadata,rebuilt-topics";
    let output = ["--voters", VOTER, "--output", &plan, "--accept", risks];
    let planned = report(&[&sources[..], &output].concat());
    assert_eq!(planned["accept"], risks);
    install(&home, &plan);
    // Only the inventory has the topic `payments`.
    let (restored, expected) = (metadata(&home), expected("recovered.json"));
    for section in ["features", "topics", "users"] {
        assert_includes(&restored[section], &expected[section]);
    }
    // The broker has seen later metadata, so the backup's retention waits for a review.
    let (retention, suspended) = (&expected["configs"][0], &planned["suspended"][0]);
    assert_eq!(suspended["topic"], retention["resourceName"]);
    assert_eq!(suspended["recorded"]["retention.ms"], retention["value"]);
}

fn of_48033233(name: &str) -> String {
    testdata("48033233").join(name).display().to_string()
}

#[track_caller]
fn assert_recovered_like_48033233(home: &Home) {
    let expected: Value =
        serde_json::from_slice(&fs::read(of_48033233("recovered.json")).unwrap()).unwrap();
    let actual = metadata(home);
    for section in ["features", "topics", "users"] {
        assert_includes(&actual[section], &expected[section]);
    }
}

#[test]
fn a_plan_of_48033233_is_resumed_unless_the_voter_allows_unclean_elections() {
    let home = Home::new("");
    let path = |name| home.data().with_file_name(name).display().to_string();
    for name in ["recovery.plan", "recovery.plan.hosts"] {
        fs::copy(of_48033233(name), path(name)).unwrap();
    }
    let (plan, hosts) = (path("recovery.plan"), path("hosts"));
    let shell = ["--remote-shell", "env HOST={host}", "--remote-quorate", BINARY];
    let resume = ["recover", "--hosts", &hosts, "--voters", VOTER, "--output", &plan, "--execute"];
    let resume = [&resume[..], &shell].concat();

    // This plan lacks the cluster-wide default.
    let unclean = "unclean.leader.election.enable=true";
    fs::write(&hosts, format!("c1 {} --override {unclean}", home.config())).unwrap();
    let error = text(&quorate(resume.iter().copied()).stderr);
    assert!(error.contains(&format!("sets {unclean}")), "{error}");
    fs::write(&hosts, format!("c1 {}", home.config())).unwrap();
    assert_includes(&report(&resume), &json!({"resumed": true, "complete": true}));
    assert_recovered_like_48033233(&home);
}

#[test]
fn the_bundles_and_the_backup_of_48033233_make_a_plan() {
    let [controller, broker, backup] =
        ["node-1.bundle", "node-4.bundle", "metadata.backup"].map(of_48033233);
    for (origin, risks) in [
        (["recover", "--source", &controller], ""),
        (["restore", "--backup", &backup], "lost-metadata,newer-metadata,rebuilt-topics"),
    ] {
        let home = Home::new("");
        let plan = home.data().with_file_name("plan").display().to_string();
        let rest =
            ["--broker-data", &broker, "--voters", VOTER, "--output", &plan, "--accept", risks];
        let output = quorate(origin.into_iter().chain(rest));
        let notes = text(&output.stderr);
        assert!(output.status.success() && notes.contains("take that inventory again"), "{notes}");
        install(&home, &plan);
        assert_recovered_like_48033233(&home);
    }
}
