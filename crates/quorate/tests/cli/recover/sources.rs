//! The choice among surviving logs.

use std::fs;

use quorate_storage::LOG_DIR;
use quorate_wire::metadata::MetadataRecord;
use serde_json::{Value, json};

use super::fixture::{Site, log, risk, topic, voters};
use super::{json, refused};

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
fn another_source_bridges_the_damage_in_the_longest_log() {
    let site = Site::new();
    let batches = log(&[1, 2, 3, 4].map(|id| (1, topic(&format!("t{id}"), id))));
    let segment = site.write_log(1, &batches);
    let mut bytes = batches.concat();
    bytes[batches[..3].concat().len() - 3] ^= 1;
    bytes.extend(&batches[5][..30]);
    fs::write(&segment, &bytes).unwrap();
    let alone = json(&site.recover(&[1], &[]));
    assert_eq!(alone["base"], json!({"epoch": 1, "offset": 3}));
    assert!(risk(&alone, "damaged-log")[0].ends_with("had reached offset 7 in epoch 1"));

    site.write_log(101, &batches[..4]);
    let report = json(&site.recover(&[1, 101], &[]));
    assert_eq!(states(&report), [(101, "chosen"), (1, "continues")]);
    assert_eq!((&report["topics"], risk(&report, "damaged-log").len()), (&json!(4), 0));
    assert_eq!(fs::read(&segment).unwrap(), bytes);
}

#[test]
fn a_voter_change_that_may_be_uncommitted_does_not_hide_a_loss() {
    let (site, mut batches) = (Site::new(), log(&[]));
    site.write_log(2, &batches);
    batches.push(quorate_wire::batch::encode_control(3, 1, 0, &[voters(&[1, 2])]).unwrap());
    site.write_log(1, &batches);
    assert_eq!(risk(&json(&site.recover(&[1], &[])), "lost-metadata").len(), 1);
    assert_eq!(json(&site.recover(&[1, 2], &[]))["accept"], "");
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
fn sources_that_do_not_belong_together_are_refused() {
    let site = Site::new();
    site.write_log(1, &log(&[(1, topic("a", 1))]));
    site.write_log(2, &log(&[(1, topic("b", 2))]));
    refused(&site.recover(&[1, 2], &[]), 1, "different histories at or below offset 3");
    fs::write(site.path("2/meta.properties"), "version=1\nnode.id=2\ncluster.id=D\n").unwrap();
    refused(&site.recover(&[1, 2], &[]), 1, "to cluster D");
    refused(&site.recover(&[3], &[]), 2, "has no meta.properties");
    site.write_log(3, &[]);
    refused(&site.recover(&[3], &[]), 1, "no source has usable cluster metadata");
    refused(&format!("{} --voters 8@host", site.recover(&[1], &[])), 1, "not ID@HOST:PORT");

    let state = site.path("1").join(LOG_DIR).join("quorum-state");
    let text = fs::read_to_string(&state).unwrap().replace(":9,", ":2147000000,");
    fs::write(state, text).unwrap();
    refused(&site.recover(&[1], &[]), 1, "epoch 2147000000 is too high");
}
