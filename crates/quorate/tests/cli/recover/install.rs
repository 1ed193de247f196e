//! Plans that are repeated, mixed up, or follow an earlier one.

use std::fs;

use bytes::Bytes;
use quorate_storage::LOG_DIR;
use quorate_testkit::copy_dir;
use quorate_wire::batch::encode_data;
use quorate_wire::crc::crc32c;
use quorate_wire::metadata::MetadataRecord;
use serde_json::Value;

use super::fixture::{ALL_RISKS, Site, log, next_producer_id};
use super::{json, refused};
use crate::support::{quorate, text, topic};

/// Replaces the plan file.
fn write_plan(site: &Site, dry_run: &str) {
    let plan = site.path("plan");
    fs::remove_file(&plan).unwrap();
    json(&format!("{dry_run} --output {} --accept {ALL_RISKS}", plan.display()));
}

/// Gives a broker the log of the recovered quorum.
fn fetch_snapshot(site: &Site, broker: u8) {
    copy_dir(&site.path("7").join(LOG_DIR), &site.node(broker).join(LOG_DIR)).unwrap();
}

fn generation(report: &Value) -> i64 {
    report["plan"]["start"]["offset"].as_i64().unwrap() >> 48
}

#[test]
fn a_broker_recognizes_only_its_own_plan() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    let recover = site.recover(&[1], &[]);
    site.execute(&recover);
    site.node(101);
    site.node(102);
    for broker in [101, 102] {
        assert_eq!(json(&site.install(broker, "broker"))["action"], "move-log-aside");
        assert_eq!(json(&site.install(broker, "broker"))["action"], "nothing");
    }
    fetch_snapshot(&site, 101);
    assert_eq!(json(&site.install(101, "broker"))["action"], "nothing");
    fetch_snapshot(&site, 103);
    refused(&site.install(103, "broker"), 1, "needs no plan");

    write_plan(&site, &recover);
    for broker in [101, 102, 103] {
        refused(&site.install(broker, "broker"), 1, "does not succeed");
    }
    assert!(site.path("101").join(LOG_DIR).exists());
    write_plan(&site, &site.recover(&[1], &["101", "102"]));
    for broker in [101, 102, 103] {
        assert_eq!(json(&site.install(broker, "broker"))["action"], "move-log-aside");
    }
}

#[test]
fn an_old_log_that_a_broker_has_fetched_again_is_moved_again() {
    let (site, old) = (Site::new(), log(&[]));
    site.write_log(101, &old);
    site.execute(&site.recover(&[101], &[]));
    let first = json(&site.install(101, "broker"))["oldLog"].as_str().unwrap().to_owned();
    site.write_log(101, &old);
    let second = json(&site.install(101, "broker"));
    assert_eq!(second["oldLog"], first.replace("-stray", "-2-stray"));
    assert!(fs::exists(&first).unwrap() && !site.path("101").join(LOG_DIR).exists());

    site.write_log(101, &log(&[(2, topic("later", 1))]));
    refused(&site.install(101, "broker"), 1, "out of its data directories, and repeat");
    fs::rename(site.path("101").join(LOG_DIR), site.path("kept")).unwrap();
    assert_eq!(json(&site.install(101, "broker"))["action"], "nothing");
}

#[test]
fn producer_ids_exceed_all_earlier_ones_when_the_same_metadata_is_used_again() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.node(101);
    let recover = |inventory| {
        let (report, records) = site.execute(&site.recover(&[1], &[inventory]));
        json(&site.install(101, "broker"));
        fs::remove_file(site.path("plan")).unwrap();
        (generation(&report), next_producer_id(&records))
    };
    let lose_voter = || fs::remove_dir_all(site.path("7")).unwrap();
    assert_eq!(recover(site.inventory(101, "first")), (1, 1_000_000_000));
    // Only the broker's marker shows that there was a recovery.
    lose_voter();
    assert_eq!(recover(site.inventory(101, "second")), (2, 2_000_000_000));
    // Only its metadata log does.
    fetch_snapshot(&site, 101);
    fs::remove_file(site.path("101/quorate-recovery")).unwrap();
    lose_voter();
    assert_eq!(recover(site.inventory(101, "third")), (3, 3_000_000_000));

    // Only its messages do. The second id is a client's invention.
    let batches = [(0, 3_000_000_007_i64), (1, i64::MAX)].map(|(offset, producer)| {
        let mut batch = encode_data(offset, 0, 0, &[Bytes::from("message")]).to_vec();
        batch[43..51].copy_from_slice(&producer.to_be_bytes());
        let crc = crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        batch
    });
    let segment = site.write_replica(101, "t-0", 1, &[]).join("00000000000000000000.log");
    fs::write(segment, batches.concat()).unwrap();
    fs::remove_file(site.path("101/quorate-recovery")).unwrap();
    lose_voter();
    assert_eq!(recover(site.inventory(101, "fourth")).1, 4_000_000_007);
}

#[test]
fn an_empty_list_accepts_no_risk() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.write_log(2, &log(&[]));
    let write = |sources: &[u8]| {
        format!("{} --output {} --accept ", site.recover(sources, &[]), site.path("plan").display())
    };
    refused(&write(&[1]), 1, "not accepted: lost-metadata");
    refused(&format!("{}nonsense", write(&[1, 2])), 1, "invalid value");
    assert!(json(&write(&[1, 2]))["output"].is_string());
}

#[test]
fn a_plan_overrides_a_controller_that_would_elect_any_replica() {
    const KEY: &str = "unclean.leader.election.enable";
    let site = Site::new();
    site.write_log(1, &log(&[]));
    let (report, records) = site.execute(&site.recover(&[1], &[]));
    assert!(has_config(&records, "", KEY, "false"));
    assert!(report["changes"][0].as_str().unwrap().contains(&format!("--delete-config {KEY}")));
    fs::remove_dir_all(site.path("7")).unwrap();
    let install = format!("{} --override {KEY}=true", site.install(7, "controller"));
    assert_eq!(json(&install)["executed"], true);
}

fn has_config(records: &[MetadataRecord], resource: &str, key: &str, value: &str) -> bool {
    records.iter().any(|record| {
        matches!(record, MetadataRecord::Config(it)
            if it.resource_name == resource && it.name == key && it.value.as_deref() == Some(value))
    })
}

#[test]
fn the_operator_decides_about_tiering_where_the_disk_is_ambiguous() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    for (name, id) in [("plain-0", 1), ("t-0", 2)] {
        let dir = site.write_replica(101, name, id, &[]);
        let [from, to] = [0, 50].map(|base| dir.join(format!("{base:020}.log")));
        fs::rename(from, to).unwrap();
    }
    fs::write(site.path("101/log-start-offset-checkpoint"), "0\n1\nt 0 7\n").unwrap();
    let recover = site.recover(&[1], &[site.inventory(101, "101.json")]);
    assert_eq!(json(&recover)["accept"], "lost-metadata,rebuilt-topics,tiered-topics");
    refused(&format!("{recover} --tiered plain"), 1, "no remote messages at risk");
    let (report, records) = site.execute(&format!("{recover} --tiered t"));
    assert_eq!(report["tiered"], serde_json::json!(["t"]));
    assert!(has_config(&records, "t", "remote.storage.enable", "true"));
}

#[test]
fn only_root_is_warned_before_it_creates_a_directory_in_that_of_another_user() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.execute(&site.recover(&[1], &[]));
    let parent = site.path("home");
    fs::create_dir(&parent).unwrap();
    let is_root = std::os::unix::fs::chown(&parent, Some(1), None).is_ok();
    let install =
        format!("{} --override log.dirs={}/a/b", site.install(7, "controller"), parent.display());
    let output = quorate(install.split(' '));
    assert!(output.status.success());
    assert_eq!(text(&output.stderr).contains("home is not root's"), is_root);
}

#[test]
fn a_late_broker_refuses_to_lose_messages_until_that_is_accepted() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.write_replica(102, "t-0", 1, &[0]);
    site.execute(&site.recover(&[1], &["102"]));
    site.write_log(101, &log(&[]));
    site.write_replica(101, "t-0", 1, &[0, 0, 0]);
    let install = site.install(101, "broker");
    let dry_run = json(&install.replace(" --execute", ""));
    assert!(dry_run["risks"][0]["items"][0].as_str().unwrap().starts_with("t-0 on broker 101"));
    refused(&install, 1, "not accepted: stray-replicas");
    assert!(site.path("101").join(LOG_DIR).exists());
    assert_eq!(json(&format!("{install} --accept stray-replicas"))["executed"], true);
    assert_eq!(json(&install)["action"], "nothing");
    // The plan's history reaches the inventory for a later recovery.
    let inventory = fs::read(site.path(site.inventory(101, "again"))).unwrap();
    let inventory: Value = serde_json::from_slice(&inventory).unwrap();
    assert_ne!(inventory["directories"][0]["history"]["views"].as_array().unwrap().len(), 0);
}

#[test]
fn a_retired_controller_that_has_partitions_is_not_to_be_wiped() {
    let site = Site::new();
    site.write_log(1, &log(&[]));
    site.execute(&site.recover(&[1], &[]));
    refused(
        &site.install(1, "controller"),
        1,
        "once the new quorum runs, move its directory aside",
    );
    site.write_replica(1, "t-0", 1, &[0]);
    refused(&site.install(1, "controller"), 1, "keep its directories");
}
