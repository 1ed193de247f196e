//! Stale metadata is reconciled with the replicas that the brokers have.

use std::fs;

use quorate_wire::metadata::{
    ConfigRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord,
};

use super::fixture::{Site, feature, log, risk, topic, uuid};
use super::{json, refused};

/// A partition in leader epoch 3, led by the first member of its ISR.
fn partition(topic: u8, partition_id: i32, replicas: &[u8], isr: &[i32]) -> MetadataRecord {
    MetadataRecord::Partition(PartitionRecord {
        topic_id: uuid(topic),
        partition_id,
        replicas: replicas.iter().map(|id| i32::from(*id)).collect(),
        directories: replicas.iter().map(|id| uuid(*id)).collect(),
        isr: isr.to_vec(),
        leader: isr[0],
        leader_epoch: 3,
        partition_epoch: 7,
        ..Default::default()
    })
}

pub(crate) fn config(topic: &str, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    })
}

fn site_with(records: impl IntoIterator<Item = MetadataRecord>) -> Site {
    let site = Site::new();
    site.write_log(1, &log(&records.into_iter().map(|record| (1, record)).collect::<Vec<_>>()));
    site
}

/// Two of three voters survive.
fn complete_site_with(records: impl IntoIterator<Item = MetadataRecord>) -> Site {
    let site = Site::new();
    let batches = log(&records.into_iter().map(|record| (1, record)).collect::<Vec<_>>());
    site.write_log(1, &batches);
    site.write_log(2, &batches);
    site
}

fn broker(id: u8, broker_epoch: i64, directories: &[u8]) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: i32::from(id),
        broker_epoch,
        fenced: false,
        log_dirs: directories.iter().map(|id| uuid(*id)).collect(),
        ..Default::default()
    })
}

fn find(records: &[MetadataRecord], topic: u8, index: i32) -> &PartitionRecord {
    let found = records.iter().find_map(|record| match record {
        MetadataRecord::Partition(it) if (it.topic_id, it.partition_id) == (uuid(topic), index) => {
            Some(it)
        }
        _ => None,
    });
    found.unwrap()
}

#[test]
fn the_replica_with_the_latest_messages_leads_and_assignments_follow_the_data() {
    let partitions = (0..3).map(|index| partition(1, index, &[101, 102], &[101, 102]));
    let broker = RegisterBrokerRecord { broker_id: 101, fenced: false, ..Default::default() };
    let site = site_with([topic("t", 1)].into_iter().chain(partitions).chain([
        config("t", "unclean.leader.election.enable", "true"),
        MetadataRecord::RegisterBroker(broker),
        MetadataRecord::ProducerIds(ProducerIdsRecord {
            next_producer_id: 5,
            ..Default::default()
        }),
    ]));
    // The old leader has a longer log, of an earlier epoch.
    site.write_replica(101, "t-0", 1, &[3, 3, 3, 3]);
    site.write_replica(102, "t-0", 1, &[3, 3, 5]);
    // The partition has moved.
    site.write_replica(102, "t-1", 1, &[3]);
    site.write_replica(103, "t-1", 1, &[3, 4]);
    site.write_replica(101, "t-1.0123-delete", 1, &[3]);
    // A later leader has committed its old messages without writing new ones.
    let led = site.write_replica(101, "t-2", 1, &[3, 3, 3]);
    fs::write(led.join("leader-epoch-checkpoint"), "0\n2\n3 0\n6 3\n").unwrap();
    site.write_replica(102, "t-2", 1, &[3, 5]);
    let (data, file) = (site.path("103"), site.path("103.json"));
    let listed = json(&format!("recover inventory {} --output {}", data.display(), file.display()));
    assert_eq!(listed["replicas"], 1);

    let (report, records) = site.execute(&site.recover(&[1], &["101", "102", "103.json"]));
    let expected = [([101, 102], 102, 5), ([102, 103], 103, 4), ([101, 102], 101, 6)];
    for (index, (replicas, leader, epoch)) in (0..).zip(expected) {
        let it = find(&records, 1, index);
        assert_eq!((&it.replicas[..], &it.isr[..], it.leader), (&replicas[..], &[leader][..], -1));
        assert_eq!((it.leader_epoch, it.partition_epoch), (1_000_000 + epoch, 1_000_007));
    }
    assert_eq!(find(&records, 1, 1).directories, [uuid(102), uuid(103)]);
    assert_eq!(
        risk(&report, "truncated-replicas"),
        ["t-0 on broker 101: 4 to 2", "t-2 on broker 102: 2 to 1"]
    );
    assert_eq!(report["accept"], "lost-metadata,truncated-replicas");
    assert!(records.contains(&config("t", "unclean.leader.election.enable", "false")));
    let advanced = records.iter().filter(|record| match record {
        MetadataRecord::RegisterBroker(it) => it.fenced,
        MetadataRecord::ProducerIds(it) => it.next_producer_id == 1_000_000_005,
        _ => false,
    });
    assert_eq!(advanced.count(), 2);
}

#[test]
fn topics_and_partitions_that_only_brokers_have_are_kept() {
    let site = site_with([
        feature("eligible.leader.replicas.version", 1),
        topic("grown", 1),
        partition(1, 0, &[101], &[101]),
        topic("again", 2),
        partition(2, 0, &[101], &[101]),
        config("again", "retention.ms", "1"),
        topic("deleted", 3),
        partition(3, 0, &[101], &[101]),
    ]);
    site.write_replica(101, "grown-0", 1, &[3]);
    site.write_replica(102, "grown-2", 1, &[0]);
    let outdated = site.write_replica(102, "again-0", 2, &[3]).join("00000000000000000000.log");
    let outdated = fs::File::options().write(true).open(outdated).unwrap();
    outdated.set_modified(std::time::UNIX_EPOCH).unwrap();
    site.write_replica(101, "again-0", 4, &[0]);
    site.write_replica(101, "__consumer_offsets-0", 5, &[0]);

    let (report, records) = site.execute(&site.recover(&[1], &["101", "102"]));
    for record in [
        topic("again", 4),
        config("again", "retention.ms", "-1"),
        config("__consumer_offsets", "cleanup.policy", "compact"),
    ] {
        assert!(records.contains(&record), "{record:?}");
    }
    assert!(!records.contains(&topic("again", 2)));
    let added = find(&records, 1, 2);
    assert_eq!((&added.replicas, &added.isr), (&vec![102], &vec![]));
    assert_eq!(added.eligible_leader_replicas, Some(vec![102]));
    assert_eq!(added.last_known_elr, Some(vec![102]));
    assert_eq!(find(&records, 1, 1).last_known_elr, Some(vec![102]));
    assert_eq!(risk(&report, "rebuilt-topics").len(), 3);
    assert_eq!(risk(&report, "empty-partitions"), ["deleted-0", "grown-1"]);
    let stray = format!("again-0 with topic id {} on broker 102", uuid(2));
    assert_eq!(risk(&report, "stray-replicas"), [stray]);
}

#[test]
fn a_lagging_replica_does_not_replace_a_leader_that_was_not_inspected() {
    let site = site_with([
        topic("t", 1),
        partition(1, 0, &[101, 102], &[101]),
        partition(1, 1, &[101, 102], &[101, 102]),
        partition(1, 2, &[103, 101], &[101, 103]),
    ]);
    site.write_replica(102, "t-0", 1, &[3]);
    site.write_replica(102, "t-1", 1, &[3]);
    let (report, records) = site.execute(&site.recover(&[1], &["102"]));
    assert_eq!([0, 1, 2].map(|index| find(&records, 1, index).isr.clone()), [[101], [102], [101]]);
    assert_eq!(risk(&report, "unchecked-replicas"), ["broker 101", "broker 103"]);

    refused(&site.recover(&[1], &["102", "102"]), 1, "given twice");
    refused(&site.recover(&[1], &["plan"]), 1, "not a valid inventory");
    site.write_replica(102, "t-2000000000", 1, &[3]);
    refused(&site.recover(&[1], &["102"]), 1, "are on no broker");
    site.write_replica(103, "t-2", 1, &[i32::MAX - 5]);
    refused(&site.recover(&[1], &["103"]), 1, "of t-2 is too high");
}

#[test]
fn a_lagging_replica_leads_only_as_a_named_risk() {
    let site = complete_site_with([
        broker(101, 3, &[101, 111]),
        topic("t", 1),
        partition(1, 0, &[101, 102], &[101]),
        partition(1, 1, &[101, 102], &[101]),
        partition(1, 2, &[101, 102], &[101]),
        partition(1, 3, &[101, 102], &[101]),
    ]);
    for name in ["t-0", "t-1", "t-2"] {
        site.write_replica(102, name, 1, &[3, 3]);
    }
    // The leader's t-0 is in the omitted directory, its t-1 is damaged, and its t-2 is empty.
    let damaged = site.write_replica(101, "t-1", 1, &[3; 4]).join("00000000000000000000.log");
    let mut bytes = fs::read(&damaged).unwrap();
    let in_second_batch = bytes.len() / 2 - 3;
    bytes[in_second_batch] ^= 1;
    fs::write(damaged, bytes).unwrap();
    site.write_replica(101, "t-2", 1, &[]);
    // A later epoch shows that the recorded ISR is outdated.
    site.write_replica(102, "t-3", 1, &[3, 4]);

    let report = json(&site.recover(&[1, 2], &[site.inventory(101, "101.json"), "102"]));
    let unclean = [0, 1, 2].map(|it| format!("t-{it}: broker 102 ends at 2; [101] were in sync"));
    assert_eq!(risk(&report, "unclean-leader"), unclean);
    let omitted = format!("directory {} of broker 101", uuid(111));
    assert_eq!(risk(&report, "unchecked-replicas"), [omitted]);
    assert_eq!(
        risk(&report, "damaged-replicas"),
        ["t-1 on broker 101: 00000000000000000000.log is unreadable from offset 1"]
    );
    assert_eq!(risk(&json(&site.recover(&[1, 2], &["102"])), "unchecked-replicas"), ["broker 101"]);
    assert_eq!(json(&site.recover(&[1, 2], &[]))["accept"], "");
}

#[test]
fn each_kind_of_damage_in_a_replica_is_reported() {
    let site = site_with([]);
    let change = |name, edit: fn(&mut Vec<u8>)| {
        let segment = site.write_replica(101, name, 1, &[0; 4]).join("00000000000000000000.log");
        let mut bytes = fs::read(&segment).unwrap();
        edit(&mut bytes);
        fs::write(segment, bytes).unwrap();
    };
    change("t-0", |bytes| bytes.truncate(bytes.len() - 1));
    change("t-1", |bytes| bytes[..100].fill(0));
    change("t-2", |_| {});
    fs::write(site.path("101/t-2/leader-epoch-checkpoint"), "0\n2\n0 0\n").unwrap();
    // A preallocated segment is not damaged.
    change("t-3", |bytes| bytes.extend([0; 500]));
    let report = json(&site.recover(&[1], &["101"]));
    let damaged = risk(&report, "damaged-replicas");
    assert_eq!(damaged.iter().map(|it| &it[..3]).collect::<Vec<_>>(), ["t-0", "t-1", "t-2"]);
}

#[test]
fn an_inventory_from_before_the_last_run_of_its_broker_is_noticed() {
    let site = Site::new();
    site.write_log(101, &log(&[]));
    let old = site.inventory(101, "old.json");
    let batches = log(&[(1, topic("t", 1)), (1, broker(101, 4, &[101]))]);
    site.write_log(1, &batches);
    site.write_log(101, &batches);
    refused(&site.recover(&[1, 101], &[old]), 1, "is outdated");
    let report = json(&site.recover(&[1], &[old]));
    assert!(risk(&report, "unchecked-replicas")[0].contains("seems outdated"));
    assert!(report["inventories"][0]["takenMs"].as_i64().unwrap() > 0);
    let new = site.inventory(101, "new.json");
    assert_eq!(json(&site.recover(&[1, 101], &[new]))["accept"], "lost-metadata");
}

#[test]
fn a_leftover_replica_does_not_replace_a_topic_of_complete_metadata() {
    let site = complete_site_with([topic("t", 1), partition(1, 0, &[101], &[101])]);
    site.write_replica(102, "t-0", 2, &[3]);
    let (report, records) = site.execute(&site.recover(&[1, 2], &["102"]));
    assert!(records.contains(&topic("t", 1)));
    assert_eq!(find(&records, 1, 0).isr, [101]);
    assert_eq!(report["accept"], "unchecked-replicas,stray-replicas");
}
