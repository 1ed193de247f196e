//! Lookups, indexes and cursors.

use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId, PartitionSet};

use super::*;

pub(super) fn broker(broker_id: i32, directories: &[u8]) -> MetadataRecord {
    let log_dirs = directories.iter().copied().map(uuid).collect();
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id,
        log_dirs,
        ..Default::default()
    })
}

pub(super) fn partition(topic_id: Uuid, partition_id: i32, replicas: &[i32]) -> PartitionRecord {
    let directory = |broker: &i32| Uuid((1000 + i128::from(*broker)).to_be_bytes());
    PartitionRecord {
        topic_id,
        partition_id,
        replicas: replicas.to_vec(),
        isr: replicas.to_vec(),
        leader: replicas.first().copied().unwrap_or(NO_LEADER),
        directories: replicas.iter().map(directory).collect(),
        ..Default::default()
    }
}

/// Compares each index with a scan of its table, for brokers and directories 0 to 3.
pub(super) fn assert_queries_match_scans(state: &Metadata) {
    assert_eq!(state.check_indexes(), Ok(()));
    let all: Vec<_> = state.partitions(None).collect();
    let check = |set, member: &dyn Fn(&Partition<'_>) -> bool| {
        for after in [None, all.get(all.len() / 2).map(Partition::id)] {
            let scan = all.iter().copied().filter(|p| Some(p.id()) > after && member(p));
            assert!(state.partitions_in(set, after).eq(scan), "{set:?} after {after:?}");
        }
    };
    let led_by = |id| all.iter().filter(|p| p.leader() == id).count();
    check(PartitionSet::Leaderless, &|p| p.leader() == NO_LEADER);
    check(PartitionSet::Reassigning, &|p| p.is_reassigning());
    check(PartitionSet::Recovering, &|p| p.leader_recovery_state() == 1);
    check(PartitionSet::WithElr, &|p| !p.elr().is_empty() || !p.last_known_elr().is_empty());
    for (id, directory) in (0..4).map(|id| (i32::from(id), uuid(id))) {
        check(PartitionSet::Isr(id), &|p| p.isr().contains(&id));
        check(PartitionSet::Elr(id), &|p| p.elr().contains(&id));
        assert_eq!(state.leader_count(id), led_by(id));
        let owner = state.brokers().find(|broker| broker.directories().contains(&directory));
        assert_eq!(state.directory_owner(directory), owner.map(|broker| broker.id()));
    }
    for topic in state.topics(None) {
        assert_eq!(state.topic_by_name(topic.name()), Some(topic));
        assert_eq!(topic.partition_count(), state.topic_partitions(topic.id()).count());
    }
    assert_eq!(state.topic_count(), state.topics(None).count());
    assert_eq!(state.partition_count(), all.len());
    assert_eq!(state.offline_partition_count(), led_by(NO_LEADER));
    let fenced = state.brokers().filter(|broker| broker.is_fenced()).count();
    assert_eq!(state.summary().fenced_broker_count(), fenced);
}

#[test]
fn a_partition_keeps_every_field_at_any_replication_factor() {
    let mut log = Log::at(NEWEST);
    log.append([topic("a", 1)]);
    for replicas in [0..0, 0..1, 0..300, 2..1000, 1..4] {
        let record = PartitionRecord {
            adding_replicas: vec![5],
            removing_replicas: vec![6, 7],
            eligible_leader_replicas: Some(vec![3, 3]),
            last_known_elr: Some(vec![i32::MIN]),
            leader_recovery_state: 1,
            leader_epoch: 8,
            partition_epoch: 9,
            ..partition(uuid(1), 0, &Vec::from_iter(replicas.clone()))
        };
        log.append([MetadataRecord::Partition(record.clone())]);
        let stored = log.image.latest().partition(PartitionId::new(uuid(1), 0)).unwrap();
        assert_eq!(stored.to_record(), record);
        assert_eq!(stored.directory_of(replicas.end - 1), record.directories.last().copied());
        assert_queries_match_scans(log.image.latest());
    }
}

#[test]
fn a_cursor_resumes_after_its_partition_has_left_the_set() {
    let indexes = [i32::MIN, -33, -1, 0, 1, 31, 32, 33, 1 << 20, i32::MAX];
    let put = |index, broker| MetadataRecord::Partition(partition(uuid(1), index, &[broker]));
    let mut log = Log::at(NEWEST);
    log.append([topic("a", 1)].into_iter().chain(indexes.map(|index| put(index, 1))));
    let mut cursor = None;
    for expected in indexes.map(Some).into_iter().chain([None]) {
        let next = log.image.latest().partitions_in(PartitionSet::Isr(1), cursor).next();
        cursor = next.map(|partition| partition.id());
        assert_eq!(cursor.map(|id| id.index), expected);
        log.append(expected.filter(|index| index % 2 == 0).map(|index| put(index, 2)));
    }
}

#[test]
fn topic_names_collide_on_dots_and_underscores() {
    let mut log = Log::at(NEWEST);
    log.append([topic("a.b_c", 1), topic("other", 2)]);
    let state = log.image.latest();
    let found = ["a_b.c", "a.b_c", "a-b_c"].map(|name| Some(state.colliding_topic(name)?.name()));
    assert_eq!(found, [Some("a.b_c"), Some("a.b_c"), None]);
    assert_eq!(state.topic_by_name("a_b_c"), None);
    assert!(state.topics(Some(uuid(1))).map(|topic| topic.name()).eq(["other"]));
}

#[test]
fn configs_are_found_by_resource() {
    let mut log = Log::at(NEWEST);
    let keys = [(2, "a", "y"), (2, "a", "x"), (2, "ab", "z"), (4, "a", "w")];
    log.append(keys.map(|(kind, resource, name)| config(kind, resource, name, Some(name))));
    let state = log.image.latest();
    assert!(state.configs(2, "a").eq([("x", "x"), ("y", "y")]));
    assert_eq!([2, 4].map(|kind| state.config(kind, "a", "w")), [None, Some("w")]);
}

#[test]
fn a_difference_in_any_table_is_reported_without_secrets() {
    let mut log = Log::at(NEWEST);
    for record in [
        feature("group.version", 1),
        MetadataRecord::RegisterController(Default::default()),
        broker(1, &[1]),
        broker(1, &[2]),
        topic("a", 1),
        MetadataRecord::Partition(partition(uuid(1), 0, &[1])),
        MetadataRecord::Partition(partition(uuid(1), 0, &[2])),
        config(4, "", "password", Some("secret 1")),
        config(4, "", "password", Some("secret 2")),
        MetadataRecord::AccessControlEntry(Default::default()),
    ] {
        let before = log.image.committed();
        log.append([record.clone()]);
        let difference = before.difference(log.image.latest());
        let difference = difference.unwrap_or_else(|| panic!("{record:?} made no difference"));
        assert!(!format!("{difference} {before:?}").contains("secret"));
    }
}

#[test]
fn a_change_that_no_snapshot_could_encode_is_rejected() {
    let mut full = partition(uuid(1), 0, &[1]);
    for tag in (100..).take(quorate_wire::codec::MAX_TAGS) {
        full.unknown.push(tag, Bytes::new());
    }
    let mut log = Log::at(NEWEST);
    log.append([topic("a", 1), MetadataRecord::Partition(full)]);
    let error = log.refused(MetadataRecord::PartitionChange(PartitionChangeRecord {
        topic_id: uuid(1),
        partition_id: 0,
        leader_recovery_state: 1,
        ..Default::default()
    }));
    assert!(matches!(error, ApplyErrorKind::Encode(_)), "{error}");
}

#[test]
fn indexes_are_right_after_batches_that_touch_many_brokers_and_topics() {
    // Brokers whose ids are equal modulo 32 displace each other's collected index changes.
    let records = |shift: i32| {
        let ids = (0..600).map(|number| (uuid(1 + u8::from(number % 150 > 99)), number));
        ids.map(move |(topic_id, index)| {
            let replicas = [0, 32, 29].map(|broker| (index * shift) % 70 + broker);
            let record = partition(topic_id, index, &replicas);
            let leader = if index % 7 == shift { NO_LEADER } else { record.leader };
            MetadataRecord::Partition(PartitionRecord { leader, ..record })
        })
    };
    let check = |state: &Metadata| {
        assert_queries_match_scans(state);
        for id in 0..102 {
            let scan = state.partitions(None).filter(|it| it.isr().contains(&id));
            assert!(state.partitions_in(PartitionSet::Isr(id), None).eq(scan), "broker {id}");
            let led = state.partitions(None).filter(|it| it.leader() == id).count();
            assert_eq!(state.leader_count(id), led, "broker {id}");
        }
    };
    let mut log = Log::at(NEWEST);
    log.append([topic("a", 1), topic("b", 2)].into_iter().chain(records(1)));
    check(log.image.latest());
    log.image.stage(Offset(log.next), records(3).chain(records(0))).unwrap();
    check(log.image.latest());
    check(&log.image.committed());
    log.image.rollback();
    check(log.image.latest());
}
