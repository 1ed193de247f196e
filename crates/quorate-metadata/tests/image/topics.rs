//! Topics and partitions.

use super::*;

fn partition(topic: u8, partition_id: i32) -> PartitionRecord {
    PartitionRecord {
        partition_id,
        topic_id: uuid(topic),
        replicas: vec![1, 2],
        isr: vec![1, 2],
        leader: 1,
        leader_epoch: 5,
        partition_epoch: 8,
        directories: vec![uuid(101), uuid(102)],
        ..Default::default()
    }
}

fn make(record: &PartitionRecord) -> MetadataRecord {
    MetadataRecord::Partition(record.clone())
}

fn change(topic: u8, partition_id: i32) -> PartitionChangeRecord {
    PartitionChangeRecord { partition_id, topic_id: uuid(topic), ..Default::default() }
}

fn changing(record: PartitionChangeRecord) -> MetadataRecord {
    MetadataRecord::PartitionChange(record)
}

fn remove(topic: u8) -> MetadataRecord {
    let record = RemoveTopicRecord { topic_id: uuid(topic), ..Default::default() };
    MetadataRecord::RemoveTopic(record)
}

fn clear_elr(topic: &str) -> MetadataRecord {
    MetadataRecord::ClearElr(ClearElrRecord { topic_name: topic.into(), ..Default::default() })
}

/// One topic with one partition, and the feature of eligible leader replicas on.
fn one_partition(record: &PartitionRecord) -> Log {
    let mut log = Log::at(NEWEST);
    log.append([feature("eligible.leader.replicas.version", 1), topic("t", 1), make(record)]);
    log
}

/// What becomes of `record`.
fn merged(record: &PartitionRecord, change: PartitionChangeRecord) -> PartitionRecord {
    let mut log = one_partition(record);
    log.append([changing(change)]);
    match log.kept().pop() {
        Some(MetadataRecord::Partition(record)) => record,
        other => panic!("{other:?} is not a partition"),
    }
}

#[test]
fn a_change_replaces_what_it_names_and_raises_the_epochs() {
    let before = partition(1, 0);
    let next = PartitionRecord { partition_epoch: 9, ..before.clone() };
    assert_eq!(merged(&before, change(1, 0)), next);

    // A leader that is named has a new epoch, even if it is the same one.
    let expected = PartitionRecord { leader_epoch: 6, ..next.clone() };
    let same = PartitionChangeRecord { leader: 1, ..change(1, 0) };
    assert_eq!(merged(&before, same), expected);
    let none = PartitionChangeRecord { leader: -1, ..change(1, 0) };
    assert_eq!(merged(&before, none), PartitionRecord { leader: -1, ..expected });

    let all = PartitionChangeRecord {
        isr: Some(vec![3]),
        leader: 3,
        replicas: Some(vec![3, 1]),
        removing_replicas: Some(vec![1]),
        adding_replicas: Some(vec![3]),
        leader_recovery_state: 1,
        directories: Some(vec![uuid(103), uuid(101)]),
        eligible_leader_replicas: Some(vec![1]),
        last_known_elr: Some(vec![2]),
        ..change(1, 0)
    };
    let expected = PartitionRecord {
        isr: vec![3],
        leader: 3,
        replicas: vec![3, 1],
        removing_replicas: vec![1],
        adding_replicas: vec![3],
        leader_recovery_state: 1,
        leader_epoch: 6,
        partition_epoch: 9,
        directories: vec![uuid(103), uuid(101)],
        eligible_leader_replicas: Some(vec![1]),
        last_known_elr: Some(vec![2]),
        ..before.clone()
    };
    assert_eq!(merged(&before, all), expected);

    // Empty lists empty theirs, and those of eligible leader replicas are then absent.
    let nothing = PartitionChangeRecord {
        isr: Some(vec![]),
        removing_replicas: Some(vec![]),
        adding_replicas: Some(vec![]),
        leader_recovery_state: 0,
        eligible_leader_replicas: Some(vec![]),
        last_known_elr: Some(vec![]),
        ..change(1, 0)
    };
    let emptied = PartitionRecord {
        isr: vec![],
        removing_replicas: vec![],
        adding_replicas: vec![],
        leader_recovery_state: 0,
        partition_epoch: 10,
        eligible_leader_replicas: None,
        last_known_elr: None,
        ..expected.clone()
    };
    assert_eq!(merged(&expected, nothing), emptied);
}

#[test]
fn directories_that_are_not_known_are_zero_for_each_replica() {
    let unknown = PartitionRecord { directories: vec![], ..partition(1, 0) };
    let zeros = |count| vec![Uuid::ZERO; count];
    let expected = PartitionRecord { directories: zeros(2), partition_epoch: 9, ..unknown.clone() };
    assert_eq!(merged(&unknown, change(1, 0)), expected);
    let more = PartitionChangeRecord { replicas: Some(vec![1, 2, 3]), ..change(1, 0) };
    let expected = PartitionRecord { replicas: vec![1, 2, 3], directories: zeros(3), ..expected };
    assert_eq!(merged(&unknown, more.clone()), expected);
    // That each is zero says no more.
    let zero = PartitionRecord { directories: zeros(2), ..unknown.clone() };
    assert_eq!(merged(&zero, more), expected);

    // Before there are directories they are not written at all.
    let mut log = Log::at(16);
    log.append([topic("t", 1)]);
    let made = make(&unknown).encode(0).expect("version 0 has all that is set");
    log.append_values(std::slice::from_ref(&made)).expect("it can be applied");
    assert_eq!(log.values()[2], made);
    log.append([feature("metadata.version", 17)]);
    let expected = PartitionRecord { directories: zeros(2), ..unknown };
    assert_eq!(log.versioned()[2], (make(&expected), 1));
    log.append([changing(PartitionChangeRecord {
        directories: Some(vec![uuid(7); 2]),
        ..change(1, 0)
    })]);
    let expected =
        PartitionRecord { directories: vec![uuid(7); 2], partition_epoch: 9, ..expected };
    assert_eq!(log.versioned()[2], (make(&expected), 1));
}

#[test]
fn there_is_a_directory_for_each_replica() {
    let record = PartitionRecord { directories: vec![uuid(1); 3], ..partition(1, 0) };
    let mut log = Log::at(NEWEST);
    log.append([topic("t", 1)]);
    let invalid = |record, value| ApplyErrorKind::Invalid { record, field: "directories", value };
    assert_eq!(log.refused(make(&record)), invalid("PartitionRecord", 3));

    let zero = PartitionRecord { directories: vec![Uuid::ZERO; 3], ..partition(1, 0) };
    let mut log = Log::at(NEWEST);
    log.append([topic("t", 1)]);
    assert_eq!(log.refused(make(&zero)), invalid("PartitionRecord", 3));

    let fewer = PartitionChangeRecord { replicas: Some(vec![1]), ..change(1, 0) };
    let more = PartitionChangeRecord {
        replicas: Some(vec![1]),
        directories: Some(vec![Uuid::ZERO; 2]),
        ..change(1, 0)
    };
    for wrong in [fewer, more] {
        let mut log = one_partition(&partition(1, 0));
        assert_eq!(log.refused(changing(wrong)), invalid("PartitionChangeRecord", 2));
    }
}

#[test]
fn epochs_end_and_recovery_states_are_two() {
    let record = "PartitionChangeRecord";
    let last = PartitionRecord { partition_epoch: i32::MAX, ..partition(1, 0) };
    let value = i32::MAX.into();
    let expected = ApplyErrorKind::Invalid { record, field: "partitionEpoch", value };
    assert_eq!(one_partition(&last).refused(changing(change(1, 0))), expected);

    let odd = PartitionChangeRecord { leader_recovery_state: 2, ..change(1, 0) };
    let expected = ApplyErrorKind::Invalid { record, field: "leaderRecoveryState", value: 2 };
    assert_eq!(one_partition(&partition(1, 0)).refused(changing(odd)), expected);
}

#[test]
fn a_partition_has_a_topic_and_a_change_has_a_partition() {
    let missing = |record, what: String| ApplyErrorKind::Missing { record, what };
    let mut log = Log::at(NEWEST);
    let expected = missing("PartitionRecord", format!("topic {}", uuid(1)));
    assert_eq!(log.refused(make(&partition(1, 0))), expected);

    let mut log = one_partition(&partition(1, 0));
    let what = format!("partition 1 of topic {}", uuid(1));
    assert_eq!(log.refused(changing(change(1, 1))), missing("PartitionChangeRecord", what));

    let mut log = one_partition(&partition(1, 0));
    let expected = missing("RemoveTopicRecord", format!("topic {}", uuid(2)));
    assert_eq!(log.refused(remove(2)), expected);
}

#[test]
fn a_topic_is_made_once() {
    for again in [topic("t", 2), topic("s", 1)] {
        let mut log = Log::at(NEWEST);
        log.append([topic("t", 1)]);
        assert!(matches!(log.refused(again), ApplyErrorKind::Exists { record: "TopicRecord", .. }));
    }
}

#[test]
fn a_topic_that_goes_takes_its_partitions_and_configurations_along() {
    let mut log = Log::at(NEWEST);
    let names = [("t", 2), ("ta", 1), ("", 3), ("t\0", 4)];
    for (name, id) in names {
        log.append([
            topic(name, id),
            config(2, name, "a", Some("1")),
            config(2, name, "b", Some("2")),
        ]);
        log.append((0..300).map(|index| make(&partition(id, index))));
    }
    log.append([config(4, "t", "a", Some("3"))]);
    let count = log.image.record_count();
    log.append([remove(2)]);
    assert_eq!(log.image.record_count(), count - 303);
    let left = log.kept();
    let of_it = |record: &MetadataRecord| match record {
        MetadataRecord::Topic(record) => record.name == "t",
        MetadataRecord::Partition(record) => record.topic_id == uuid(2),
        MetadataRecord::Config(record) => record.resource_type == 2 && record.resource_name == "t",
        other => panic!("{other:?} was not there"),
    };
    assert!(!left.iter().any(of_it));
    assert!(left.contains(&config(4, "t", "a", Some("3"))));

    // Its name is free again, and nothing of what was comes back.
    log.append([topic("t", 9)]);
    log.append([remove(9), remove(1), remove(3), remove(4)]);
    assert_eq!(log.kept(), [config(4, "t", "a", Some("3"))]);
}

#[test]
fn eligible_leader_replicas_are_emptied_by_topic_or_everywhere() {
    let with_elr = |topic, id| PartitionRecord {
        eligible_leader_replicas: (topic == 1).then(|| vec![3]),
        last_known_elr: Some(vec![4]),
        ..partition(topic, id)
    };
    let cleared = |topic, id| PartitionRecord { partition_epoch: 9, ..partition(topic, id) };
    let mut log = Log::at(NEWEST);
    log.append([feature("eligible.leader.replicas.version", 1), topic("a", 1), topic("b", 2)]);
    log.append([make(&with_elr(1, 0)), make(&partition(1, 1)), make(&with_elr(2, 0))]);
    log.append([clear_elr("a")]);
    let after = |log: &Log| {
        let records = log.kept().into_iter();
        records.filter(|record| matches!(record, MetadataRecord::Partition(_))).collect::<Vec<_>>()
    };
    // The epoch of one that had none stays.
    let expected = [cleared(1, 0), partition(1, 1), with_elr(2, 0)];
    assert_eq!(after(&log), expected.map(|record| make(&record)));
    log.append([clear_elr("")]);
    let expected = [cleared(1, 0), partition(1, 1), cleared(2, 0)];
    assert_eq!(after(&log), expected.map(|record| make(&record)));

    let (record, what) = ("ClearElrRecord", "topic c".into());
    assert_eq!(log.refused(clear_elr("c")), ApplyErrorKind::Missing { record, what });
}

#[test]
fn eligible_leader_replicas_are_kept_while_their_feature_is_off() {
    let record = PartitionRecord { eligible_leader_replicas: Some(vec![3]), ..partition(1, 0) };
    let mut log = one_partition(&record);
    assert_eq!(log.kept().pop(), Some(make(&record)));
    log.append([feature("eligible.leader.replicas.version", 0)]);
    assert_eq!(log.kept().pop(), Some(make(&record)));
}

#[test]
fn a_partition_is_written_as_metadata_version_wants_it() {
    for (level, version) in [(17, 1), (22, 1), (23, 2), (33, 2)] {
        let mut log = Log::at(level);
        log.append([topic("t", 1), make(&partition(1, 0))]);
        assert_eq!(log.versioned()[2], (make(&partition(1, 0)), version));
    }
}
