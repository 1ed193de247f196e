//! The command's inputs, report and exit codes. The planner's tests are in quorate-offline.

use std::fs;

use quorate_storage::LOG_DIR;
use quorate_wire::metadata::MetadataRecord;
use serde_json::{Value, json};

use super::fixture::{Site, log};
use super::{json, refused};
use crate::support::topic;

fn states(report: &Value) -> Vec<(i64, &str)> {
    let sources = report["origin"]["comparison"]["sources"].as_array().unwrap().iter();
    sources.map(|it| (it["nodeId"].as_i64().unwrap(), it["state"].as_str().unwrap())).collect()
}

#[test]
fn a_later_epoch_wins_over_a_longer_log_even_on_a_broker() {
    let site = Site::new();
    site.write_log(1, &log(&[(1, topic("a", 1)), (1, topic("x", 8)), (1, topic("y", 9))]));
    site.write_log(2, &log(&[(1, topic("a", 1))]));
    site.write_log(101, &log(&[(1, topic("a", 1)), (2, topic("b", 2))]));
    let (report, records) = site.execute(&site.recover(&[1, 2], &["101"]));
    assert_eq!(states(&report), [(101, "chosen"), (1, "diverged"), (2, "behind")]);
    assert!(records.contains(&topic("b", 2)) && !records.contains(&topic("x", 8)));
    // Two of three voters include one that has each committed record.
    assert_eq!(report["accept"], "");
    assert_eq!(report["plan"]["start"]["epoch"], 1_000_009);
    assert_eq!(json(&site.recover(&[2], &["101"]))["accept"], "lost-metadata");

    let moved = json(&site.install(101, "broker"));
    assert!(fs::exists(moved["oldLog"].as_str().unwrap()).unwrap());
    assert!(!site.path("101").join(LOG_DIR).exists());
    refused(&site.install(1, "controller"), 1, "not a voter of this plan");
    site.write_log(102, &log(&[(1, topic("a", 1)), (2, topic("b", 2)), (2, topic("c", 3))]));
    refused(&site.install(102, "broker"), 1, "newer than the plan's sources");
    assert!(site.path("102").join(LOG_DIR).exists());
}

#[test]
fn an_inventory_file_stands_for_its_broker() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.write_replica(101, "t-0", 1, &[3]);
    let file = site.path("101.json");
    let take =
        format!("recover inventory {} --output {}", site.node(101).display(), file.display());
    assert_eq!(json(&take)["replicas"], 1);
    let stored: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert!(stored["directories"][0]["replicas"][0]["modifiedMs"].as_i64().unwrap() > 0);

    let report = json(&site.recover(&[1], &["101.json"]));
    assert!(report["inventories"][0]["takenMs"].as_i64().unwrap() > 0);
    assert_eq!(report["base"], json!({"epoch": 1, "offset": 3}));
    assert_eq!(report["risks"][1]["kind"], "rebuilt-topics");
    assert_eq!(report["risks"][1]["items"], json!(["topic t (1 partition)"]));
}

#[test]
fn an_open_transaction_is_discarded() {
    let site = Site::new();
    let begin = MetadataRecord::BeginTransaction(Default::default());
    site.write_log(1, &log(&[(1, topic("a", 1)), (1, begin), (1, topic("b", 2))]));
    let (report, records) = site.execute(&site.recover(&[1], &[]));
    assert_eq!(report["origin"]["comparison"]["abortedTransaction"], 4);
    assert!(records.contains(&topic("a", 1)) && !records.contains(&topic("b", 2)));
}

#[test]
fn invalid_input_and_an_unusable_directory_have_different_exit_codes() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    refused(&site.recover(&[3], &[]), 2, "has no meta.properties");
    refused(&site.recover(&[1], &["1", "1"]), 1, "given twice");
    refused(&format!("{} --voters 8@host", site.recover(&[1], &[])), 1, "not ID@HOST:PORT");
}
