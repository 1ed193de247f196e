//! Logs against snapshots by the image of Kafka 4.4.0. `Snapshots.java` beside the data made them and tells its form.

use std::collections::BTreeSet;

use super::golden::{apply, data, in_order, log_dir, whole_log};
use super::*;

fn hex(text: &str) -> Bytes {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).expect("two digits");
    (0..text.len()).step_by(2).map(byte).collect()
}

/// What the snapshots differ in is the order within a kind, and within lists that are hash maps in Java.
fn assert_same(image: &MetadataImage, by_kafka: &[Bytes], what: &str) {
    let mut by_us: Vec<Bytes> = image.snapshot().expect("no transaction is open").collect();
    if !image.latest().elr_enabled() {
        by_us = by_us.into_iter().map(without_elr).collect();
    }
    assert_eq!(by_us[0], by_kafka[0], "{what}: metadata.version comes first");
    let set = |values: &[Bytes]| values.iter().map(in_order).collect::<BTreeSet<_>>();
    let (by_us_set, by_kafka_set) = (set(&by_us), set(by_kafka));
    let show = |values: Vec<&Bytes>| {
        let values = values.into_iter().map(|value| MetadataRecord::decode(value.clone()));
        values.collect::<Vec<_>>()
    };
    let ours = show(by_us_set.difference(&by_kafka_set).collect());
    let theirs = show(by_kafka_set.difference(&by_us_set).collect());
    assert!(ours.is_empty() && theirs.is_empty(), "{what}: {ours:#?} instead of {theirs:#?}");
    assert_eq!(by_us.len(), by_kafka.len(), "{what}");
    // Kinds come in the same order.
    let kinds = |values: &[Bytes]| {
        let mut kinds: Vec<_> = values.iter().map(|value| kind(value)).collect();
        kinds.dedup();
        kinds
    };
    assert_eq!(kinds(&by_us), kinds(by_kafka), "{what}");
}

/// Kafka omits these lists while the feature is off.
fn without_elr(value: Bytes) -> Bytes {
    let Ok((MetadataRecord::Partition(mut record), version)) =
        MetadataRecord::decode(value.clone())
    else {
        return value;
    };
    (record.eligible_leader_replicas, record.last_known_elr) = (None, None);
    MetadataRecord::Partition(record).encode(version).expect("it was decoded at this version")
}

fn kind(value: &Bytes) -> &'static str {
    match MetadataRecord::decode(value.clone()).expect("it decodes").0 {
        // They take turns.
        MetadataRecord::Partition(_) => "TopicRecord",
        record => record.name(),
    }
}

#[test]
fn every_kind_of_record_at_every_metadata_version() {
    let mut log = Log::new();
    let (mut stages, mut types) = (0, BTreeSet::new());
    let mut check = |log: &Log, what: &str, snapshot: &mut Vec<Bytes>| {
        if !snapshot.is_empty() {
            assert_same(&log.image, snapshot, what);
            snapshot.clear();
            stages += 1;
        }
    };
    let (mut what, mut snapshot) = ("", Vec::new());
    for line in include_str!("../data/records.txt").lines() {
        let (mark, rest) = line.split_at(2);
        if mark == "< " {
            snapshot.push(hex(rest));
            continue;
        }
        check(&log, what, &mut snapshot);
        match mark {
            "# " => what = rest,
            "> " => {
                let value = hex(rest);
                let (record, _) = MetadataRecord::decode(value.clone()).expect("it decodes");
                types.insert(record.name());
                log.append_values(&[value]).expect("Kafka applied it");
            }
            _ => panic!("{line}"),
        }
    }
    check(&log, what, &mut snapshot);
    assert_eq!((stages, types.len()), (11, 24), "all types but those of transactions");
}

#[test]
fn a_cluster_with_brokers() {
    let mut image = MetadataImage::default();
    for batch in data(&whole_log(&log_dir("run-full"))) {
        apply(&mut image, batch);
    }
    let lines = include_str!("../data/run-full.txt").lines();
    let by_kafka: Vec<Bytes> = lines.filter_map(|line| line.strip_prefix("< ")).map(hex).collect();
    assert!(by_kafka.len() > 50, "it holds topics, partitions and more");
    assert_same(&image, &by_kafka, "run-full");
}
