//! Replicas with several segments, of which some are torn or only in remote storage.

use std::cell::Cell;

use quorate_metadata::TOPIC_RESOURCE;

use super::partitions::partition;
use super::{Site, dir, topic};
use crate::Progress;
use crate::recovery::inventory::Inventory;
use crate::recovery::plan::config;
use crate::recovery::risks::Kind;

type Edit = fn(&mut Vec<u8>);

const TORN: Edit = |bytes| bytes.truncate(bytes.len() / 2 + 1);
const SHORTENED: Edit = |bytes| bytes.truncate(bytes.len() / 2);
const ZEROED: Edit = |bytes| {
    let half = bytes.len() / 2;
    bytes[half..].fill(0);
};

#[test]
fn a_replica_ends_where_its_broker_will_truncate_it() {
    // The change to the leader's first segment, the length of its second one, a checkpoint, and
    // the expected log end and leader.
    let cases = [
        (TORN, 5, ("recovery-point", ""), 5, 102),
        (TORN, 0, ("recovery-point", "t 0 9\n"), 5, 102),
        (TORN, 5, ("recovery-point", "t 0 10\n"), 15, 101),
        (TORN, 5, ("recovery-point", "t 0 10\nmalformed\n"), 5, 102),
        (ZEROED, 5, ("recovery-point", ""), 5, 102),
        (SHORTENED, 5, ("recovery-point", ""), 15, 102),
        (SHORTENED, 0, ("recovery-point", ""), 5, 102),
        (SHORTENED, 5, ("cleaner", "t 0 10\n"), 15, 101),
    ];
    for (index, (edit, more, (kind, lines), end, leader)) in cases.into_iter().enumerate() {
        let site = Site::new(&[1], &[topic("t", 1), partition(1, 0, &[101, 102], &[101, 102])]);
        site.write_replica(102, "t-0", 1, &[3; 15]);
        site.edit(&site.write_replica(101, "t-0", 1, &[3; 10]), edit);
        site.write_segment(101, "t-0", 1, 10, &[3; 5][..more]);
        site.write_offsets(101, kind, lines);
        assert_eq!(site.inventory(&[101]).unwrap()[0].replicas[0].end_offset, end, "case {index}");
        let outcome = site.recover(&[1], &[101, 102]).unwrap();
        assert_eq!(outcome.partition(1, 0).unwrap().isr, [leader], "case {index}");
        assert_eq!(outcome.risk(Kind::DamagedReplicas).is_empty(), leader == 101, "case {index}");
    }
}

#[test]
fn the_epochs_of_a_torn_leader_decide_between_diverging_replicas() {
    let site = Site::new(&[1], &[topic("t", 1), partition(1, 0, &[101, 102, 103], &[101])]);
    site.damage(&site.write_replica(101, "t-0", 1, &[1, 1, 1, 1, 3]), 1, 5);
    site.write(101, "t-0", "leader-epoch-checkpoint", b"0\n2\n1 0\n3 4\n");
    site.write_replica(102, "t-0", 1, &[1, 1, 2]);
    site.write_replica(103, "t-0", 1, &[1, 1, 1, 1]);
    assert_eq!(site.recover(&[1], &[101, 102, 103]).unwrap().partition(1, 0).unwrap().isr, [103]);
}

#[test]
fn progress_is_reported_for_each_batch_and_a_clean_shutdown_needs_one_segment() {
    let site = Site::new(&[], &[]);
    for base in [0, 10, 20] {
        site.write_segment(101, "t-0", 1, base, &[0; 10]);
    }
    let count_steps = || {
        let (steps, last) = (Cell::new(0), Cell::new(0));
        let count = |progress: Progress<'_>| {
            if let Progress::Directory { bytes, .. } = progress {
                steps.set(steps.get() + usize::from(last.replace(bytes) < bytes));
            }
        };
        Inventory::read(&site.0, &[dir(101)], &count).unwrap();
        steps.get()
    };
    assert_eq!(count_steps(), 30);
    site.write(101, "", ".kafka_cleanshutdown", b"");
    assert_eq!(count_steps(), 10);
}

#[test]
fn tiering_is_turned_on_only_with_proof_that_nothing_contradicts() {
    let (zero, positive, other) = ("t 0 0\n", "t 0 7\n", ("segment.ms", "1"));
    // The sources, a recorded config, the entries of both brokers, and the result.
    let cases: [(&[u8], _, _, _); 10] = [
        (&[1], other, [zero, zero], "on"),
        (&[1], other, [zero, positive], "on"),
        (&[1], other, [positive, positive], "named"),
        (&[1], other, [zero, ""], "named"),
        (&[1], ("remote.storage.enable", "false"), [zero, zero], "named"),
        (&[1], ("cleanup.policy", "compact"), [zero, zero], "named"),
        (&[1], ("remote.storage.enable", "true"), [zero, zero], "unchanged"),
        (&[1], other, ["t 0 52\n", ""], "unchanged"),
        (&[1, 2], other, [zero, zero], "unchanged"),
        (&[1, 101, 102], other, [positive, positive], "unchanged"),
    ];
    for case @ (sources, (key, value), entries, expected) in cases {
        let records = [
            topic("t", 1),
            partition(1, 0, &[101, 102], &[101, 102]),
            config(TOPIC_RESOURCE, "t", key, value),
        ];
        let site = Site::new(sources, &records);
        for (broker, entry) in (101..).zip(entries) {
            site.write_segment(broker, "t-0", 1, 50, &[3; 5]);
            site.write_offsets(broker, "log-start", entry);
        }
        let outcome = site.recover(sources, &[101, 102]).unwrap();
        assert_eq!(outcome.plan.tiered == ["t"], expected == "on", "{case:?}");
        assert_eq!(outcome.risk(Kind::TieredTopics).is_empty(), expected != "named", "{case:?}");
    }
}

#[test]
fn an_intact_replica_is_named_if_one_with_a_gap_leads() {
    let site = Site::new(&[1], &[topic("t", 1), partition(1, 0, &[101, 102], &[101, 102])]);
    site.write_replica(102, "t-0", 1, &[3; 15]);
    site.edit(&site.write_replica(101, "t-0", 1, &[3; 10]), SHORTENED);
    site.write_segment(101, "t-0", 1, 10, &[3; 6]);
    let outcome = site.recover(&[1], &[101, 102]).unwrap();
    assert!(
        outcome
            .risk(Kind::DamagedReplicas)
            .concat()
            .contains("the intact one on broker 102, which ends at 15")
    );
}
