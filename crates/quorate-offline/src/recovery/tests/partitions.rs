//! Stale metadata is reconciled with the replicas that the brokers have.

use quorate_metadata::TOPIC_RESOURCE;
use quorate_storage::{LOG_DIR, checkpoint};
use quorate_wire::metadata::{
    MetadataRecord, PartitionRecord, ProducerIdsRecord, RegisterBrokerRecord, RemoveTopicRecord,
};

use super::{Site, assert_refused, dir, feature, log, topic, uuid};
use crate::ErrorKind::{Invalid, Mismatch};
use crate::recovery::cleanup;
use crate::recovery::plan::{config, parse_topics};
use crate::recovery::risks::Kind;

/// A partition in leader epoch 3, led by the first member of its ISR.
pub(super) fn partition(
    topic: u8,
    partition_id: i32,
    replicas: &[u8],
    isr: &[i32],
) -> MetadataRecord {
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

fn broker(id: u8, broker_epoch: i64, directories: &[u8]) -> MetadataRecord {
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: i32::from(id),
        broker_epoch,
        fenced: false,
        log_dirs: directories.iter().map(|id| uuid(*id)).collect(),
        ..Default::default()
    })
}

#[test]
fn the_replica_with_the_latest_messages_leads_and_assignments_follow_the_data() {
    let site = Site::new(
        &[1],
        &[
            topic("t", 1),
            partition(1, 0, &[101, 102], &[101, 102]),
            partition(1, 1, &[101, 102], &[101, 102]),
            partition(1, 2, &[101, 102], &[101, 102]),
            config(TOPIC_RESOURCE, "t", "unclean.leader.election.enable", "true"),
            broker(101, 0, &[]),
            MetadataRecord::ProducerIds(ProducerIdsRecord {
                next_producer_id: 5,
                ..Default::default()
            }),
        ],
    );
    // The old leader has a longer log, of an earlier epoch.
    site.write_replica(101, "t-0", 1, &[3, 3, 3, 3]);
    site.write_replica(102, "t-0", 1, &[3, 3, 5]);
    // The partition has moved.
    site.write_replica(102, "t-1", 1, &[3]);
    site.write_replica(103, "t-1", 1, &[3, 4]);
    site.write_replica(101, "t-1.0123-delete", 1, &[3]);
    // A later leader has committed its old messages without writing new ones.
    site.write_replica(101, "t-2", 1, &[3, 3, 3]);
    site.write(101, "t-2", "leader-epoch-checkpoint", b"0\n2\n3 0\n6 3\n");
    site.write_replica(102, "t-2", 1, &[3, 5]);

    let outcome = site.recover(&[1], &[101, 102, 103]).unwrap();
    let expected = [([101, 102], 102, 5), ([102, 103], 103, 4), ([101, 102], 101, 6)];
    for (index, (replicas, leader, epoch)) in (0..).zip(expected) {
        let it = outcome.partition(1, index).unwrap();
        assert_eq!((&it.replicas[..], &it.isr[..], it.leader), (&replicas[..], &[leader][..], -1));
        assert_eq!((it.leader_epoch, it.partition_epoch), (1_000_000 + epoch, 1_000_007));
    }
    assert_eq!(outcome.partition(1, 1).unwrap().directories, [uuid(102), uuid(103)]);
    assert_eq!(
        outcome.risk(Kind::TruncatedReplicas),
        ["t-0 on broker 101: 4 to 2", "t-2 on broker 102: 2 to 1"]
    );
    assert_eq!(outcome.plan.risks.names(), "lost-metadata,truncated-replicas");
    assert!(outcome.records.contains(&config(
        TOPIC_RESOURCE,
        "t",
        "unclean.leader.election.enable",
        "false"
    )));
    let advanced = outcome.records.iter().filter(|record| match record {
        MetadataRecord::RegisterBroker(it) => it.fenced,
        MetadataRecord::ProducerIds(it) => it.next_producer_id == 1_000_000_005,
        _ => false,
    });
    assert_eq!(advanced.count(), 2);
}

#[test]
fn topics_and_partitions_that_only_brokers_have_are_kept() {
    let site = Site::new(
        &[1],
        &[
            feature("eligible.leader.replicas.version", 1),
            topic("grown", 1),
            partition(1, 0, &[101], &[101]),
            topic("again", 2),
            partition(2, 0, &[101], &[101]),
            config(TOPIC_RESOURCE, "again", "retention.ms", "1"),
            topic("deleted", 3),
            partition(3, 0, &[101], &[101]),
        ],
    );
    site.write_replica(101, "grown-0", 1, &[3]);
    site.write_replica(102, "grown-2", 1, &[0]);
    site.write_replica(102, "again-0", 2, &[3]);
    site.write_replica(101, "again-0", 4, &[0]);
    site.write_replica(101, "__consumer_offsets-0", 5, &[0]);

    let directories = site.inventory(&[101, 102]).unwrap();
    let choose = |entries: &[&str]| {
        let entries: Vec<_> = entries.iter().map(|it| (*it).to_owned()).collect();
        site.plan(site.base(&[1]), &directories, &parse_topics(&entries)?, &[])
    };
    let open = choose(&[]).unwrap();
    let expected = [
        format!("again={}: recorded, on the brokers [102], with end offsets that total 1", uuid(2)),
        format!(
            "again={}: not recorded, on the brokers [101], with end offsets that total 1",
            uuid(4)
        ),
    ];
    assert_eq!(open.risk(Kind::AmbiguousTopics), expected);
    let all = Kind::ALL.map(|kind| kind.name().to_owned());
    assert!(open.plan.risks.check_accepted(&all).unwrap_err().message.contains("several ids"));
    for wrong in ["again=none", &format!("again={}", uuid(9))] {
        assert_refused(choose(&[wrong]), Invalid, "does not name a topic id of again");
    }
    assert_refused(choose(&["other=none"]), Invalid, "which is no topic");
    assert_refused(choose(&["again"]), Invalid, "is not NAME=ID");
    let rejected = choose(&["__consumer_offsets=none"]).unwrap();
    assert!(rejected.partition(5, 0).is_none() && rejected.risk(Kind::StrayReplicas).len() == 2);

    let outcome = choose(&[&format!("again={}", uuid(4))]).unwrap();
    for record in [
        topic("again", 4),
        config(TOPIC_RESOURCE, "again", "retention.ms", "-1"),
        config(TOPIC_RESOURCE, "__consumer_offsets", "cleanup.policy", "compact"),
    ] {
        assert!(outcome.records.contains(&record), "{record:?}");
    }
    assert!(!outcome.records.contains(&topic("again", 2)));
    let added = outcome.partition(1, 2).unwrap();
    assert_eq!((&added.replicas, &added.isr), (&vec![102], &vec![]));
    assert_eq!(added.eligible_leader_replicas, Some(vec![102]));
    assert_eq!(added.last_known_elr, Some(vec![102]));
    assert_eq!(outcome.partition(1, 1).unwrap().last_known_elr, Some(vec![102]));
    assert_eq!(outcome.risk(Kind::RebuiltTopics).len(), 3);
    assert_eq!(outcome.risk(Kind::EmptyPartitions), ["deleted-0", "grown-1"]);
    let stray = format!("again-0 with topic id {} on broker 102", uuid(2));
    assert_eq!(outcome.risk(Kind::StrayReplicas), [stray]);
}

#[test]
fn a_lagging_replica_does_not_replace_a_leader_that_was_not_inspected() {
    let site = Site::new(
        &[1],
        &[
            topic("t", 1),
            partition(1, 0, &[101, 102], &[101]),
            partition(1, 1, &[101, 102], &[101, 102]),
            partition(1, 2, &[103, 101], &[101, 103]),
        ],
    );
    site.write_replica(102, "t-0", 1, &[3]);
    site.write_replica(102, "t-1", 1, &[3]);
    let outcome = site.recover(&[1], &[102]).unwrap();
    assert_eq!(
        [0, 1, 2].map(|index| outcome.partition(1, index).unwrap().isr.clone()),
        [[101], [102], [101]]
    );
    assert_eq!(
        outcome.risk(Kind::UncheckedReplicas),
        [
            "broker 101",
            "broker 103",
            "t-0: it is offline until broker 101 returns",
            "t-1: broker 101 was the leader; broker 102 leads from offset 1",
            "t-2: broker 103 may have led later; it waits for [101]",
            "t-2: it is offline until broker 101 returns",
        ]
    );
    let wait_for = |ids| site.plan(site.base(&[1]), &site.inventory(&[102])?, &[], ids);
    assert_eq!(wait_for(&[101]).unwrap().partition(1, 1).unwrap().isr, [101]);
    assert_refused(wait_for(&[102]), Invalid, "no uninspected broker");

    assert_refused(site.recover(&[1], &[102, 102]), Invalid, "given twice");
    site.0.install(&dir(9), b"text");
    assert_refused(site.recover(&[1], &[9]), Invalid, "not a valid inventory");
    site.write_replica(102, "t-2000000000", 1, &[3]);
    assert_refused(site.recover(&[1], &[102]), Invalid, "are on no broker");
    site.write_replica(103, "t-2", 1, &[i32::MAX - 5]);
    assert_refused(site.recover(&[1], &[103]), Invalid, "of t-2 is too high");
}

#[test]
fn a_claim_that_java_may_have_left_behind_does_not_replace_a_complete_copy() {
    let offline = |index, replicas: &[u8], adding: &[i32], elr: &[i32]| {
        let MetadataRecord::Partition(record) = partition(1, index, replicas, &[101]) else {
            unreachable!("the fixture is a partition")
        };
        MetadataRecord::Partition(PartitionRecord {
            leader: -1,
            isr: Vec::new(),
            adding_replicas: adding.to_vec(),
            eligible_leader_replicas: Some(elr.to_vec()),
            ..record
        })
    };
    let site = Site::new(
        &[1],
        &[
            feature("eligible.leader.replicas.version", 1),
            topic("t", 1),
            // Broker 103 is no replica, or is being added. In the last partition, 102 is being added.
            offline(0, &[101, 102], &[], &[103, 101]),
            offline(1, &[101, 102, 103], &[103], &[103, 101]),
            offline(2, &[101, 102], &[102], &[102, 101]),
        ],
    );
    for name in ["t-0", "t-1", "t-2"] {
        site.write_replica(102, name, 1, &[3]);
    }
    let outcome = site.recover(&[1], &[102]).unwrap();
    for index in 0..3 {
        let planned = outcome.partition(1, index).unwrap();
        assert_eq!(planned.eligible_leader_replicas, Some(vec![101]), "{planned:?}");
    }
}

#[test]
fn a_lagging_replica_leads_only_as_a_named_risk() {
    let site = Site::new(
        &[1, 2],
        &[
            broker(101, 3, &[101, 111]),
            topic("t", 1),
            partition(1, 0, &[101, 102], &[101]),
            partition(1, 1, &[101, 102], &[101]),
            partition(1, 2, &[101, 102], &[101]),
            partition(1, 3, &[101, 102], &[101]),
        ],
    );
    for name in ["t-0", "t-1", "t-2"] {
        site.write_replica(102, name, 1, &[3, 3]);
    }
    // The leader's t-0 is in the omitted directory, its t-1 is damaged, and its t-2 is empty.
    site.damage(&site.write_replica(101, "t-1", 1, &[3; 4]), 1, 4);
    site.write_replica(101, "t-2", 1, &[]);
    // A later epoch shows that the recorded ISR is outdated.
    site.write_replica(102, "t-3", 1, &[3, 4]);

    let outcome = site.recover(&[1, 2], &[101, 102]).unwrap();
    let unclean = [0, 1, 2].map(|it| format!("t-{it}: broker 102 ends at 2; [101] were in sync"));
    assert_eq!(outcome.risk(Kind::UncleanLeader), unclean);
    let omitted = format!("directory {} of broker 101", uuid(111));
    assert_eq!(outcome.risk(Kind::UncheckedReplicas), [omitted]);
    assert_eq!(
        outcome.risk(Kind::DamagedReplicas),
        ["t-1 on broker 101: 00000000000000000000.log is unreadable from offset 1"]
    );
    let without_101 = site.recover(&[1, 2], &[102]).unwrap();
    assert_eq!(without_101.risk(Kind::UncheckedReplicas)[0], "broker 101");
    assert_eq!(site.recover(&[1, 2], &[]).unwrap().plan.risks.names(), "");
}

#[test]
fn each_kind_of_damage_in_a_replica_is_reported() {
    let site = Site::new(&[1], &[]);
    let change = |name, edit: fn(&mut Vec<u8>)| {
        site.edit(&site.write_replica(101, name, 1, &[0; 4]), edit);
    };
    change("t-0", |bytes| bytes.truncate(bytes.len() - 1));
    change("t-1", |bytes| bytes[..100].fill(0));
    change("t-2", |_| {});
    site.write(101, "t-2", "leader-epoch-checkpoint", b"0\n2\n0 0\n");
    // A preallocated segment is not damaged.
    change("t-3", |bytes| bytes.extend([0; 500]));
    let outcome = site.recover(&[1], &[101]).unwrap();
    let damaged = outcome.risk(Kind::DamagedReplicas);
    assert_eq!(damaged.iter().map(|it| &it[..3]).collect::<Vec<_>>(), ["t-0", "t-1", "t-2"]);
}

#[test]
fn an_inventory_from_before_the_last_run_of_its_broker_is_noticed() {
    let site = Site::new(&[101], &[]);
    let old = site.inventory(&[101]).unwrap();
    let batches = log(&[topic("t", 1), broker(101, 4, &[101])]);
    site.write_log(1, &batches);
    site.write_log(101, &batches);
    assert_refused(site.recover_with(&[1, 101], &old), Mismatch, "is outdated");
    let outcome = site.recover_with(&[1], &old).unwrap();
    assert!(outcome.risk(Kind::UncheckedReplicas)[0].contains("seems outdated"));
    assert_eq!(site.recover(&[1, 101], &[101]).unwrap().plan.risks.names(), "lost-metadata");
}

#[test]
fn a_leftover_replica_does_not_replace_a_topic_of_complete_metadata() {
    let site = Site::new(&[1, 2], &[topic("t", 1), partition(1, 0, &[101], &[101])]);
    site.write_replica(102, "t-0", 2, &[3]);
    let outcome = site.recover(&[1, 2], &[102]).unwrap();
    assert!(outcome.records.contains(&topic("t", 1)));
    assert_eq!(outcome.partition(1, 0).unwrap().isr, [101]);
    assert_eq!(outcome.plan.risks.names(), "unchecked-replicas");
}

#[test]
fn a_second_recovery_remembers_deleted_topics_and_suspended_configs() {
    let before = [
        topic("erased", 1),
        partition(1, 0, &[102], &[102]),
        topic("kept", 2),
        partition(2, 0, &[101], &[101]),
        config(TOPIC_RESOURCE, "kept", "retention.ms", "123"),
    ];
    let removal = RemoveTopicRecord { topic_id: uuid(1), ..Default::default() };
    let site = Site::new(&[1, 102], &before);
    site.write_log(101, &log(&[&before[..], &[MetadataRecord::RemoveTopic(removal)]].concat()));
    site.write_replica(101, "kept-0", 2, &[3]);
    site.write_replica(102, "erased-0", 1, &[3]);
    let first = site.recover(&[1], &[101]).unwrap();
    first.plan.file.basis.as_ref().unwrap().history.write(&site.0, &dir(101)).unwrap();

    // The new quorum and broker 101 have only the plan's snapshot.
    let start = first.plan.file.manifest.start;
    let name = checkpoint::file_name(start.into());
    site.write_log(101, &[]);
    site.write(101, LOG_DIR, &name, &first.plan.file.snapshot);
    let second = site.recover(&[101], &[101, 102]).unwrap();
    assert_eq!(second.plan.base, start);
    let (running, suspended) = (site.base(&[101]).replay, second.plan.file.suspended());
    assert_eq!(cleanup::unknown(&[], running.metadata()), ["kept"]);
    assert!(cleanup::unknown(suspended, running.metadata()).is_empty());
    assert!(second.partition(1, 0).is_none() && second.risk(Kind::StrayReplicas).is_empty());
    assert_eq!(second.plan.file.suspended()[0].recorded["retention.ms"].as_deref(), Some("123"));
}

#[test]
fn a_plan_of_moves_does_not_resume() {
    let state = |value| config(quorate_metadata::BROKER_RESOURCE, "", "quorate.moves.state", value);
    let outcome = Site::new(&[1], &[state("running:9000000000000")]).recover(&[1], &[]).unwrap();
    assert!(outcome.records.contains(&state("recovered")));
    assert!(outcome.plan.changes.iter().any(|it| it.contains("quorate moves cancel")));
}
