//! CreateTopics and DeleteTopics.

use std::time::Duration;

use quorate_core::message::code::*;
use quorate_driver::service::ServiceAction;
use quorate_wire::Uuid;
use quorate_wire::message::*;
use quorate_wire::metadata::{MetadataRecord, RegisterBrokerRecord};

use crate::fixtures::*;
use crate::harness::*;

/// Brokers 1 to 3 are active, 4 has stopped, and 5 is cordoned.
fn mixed_cluster() -> Harness {
    let mut h = cluster();
    let stopped = RegisterBrokerRecord { fenced: true, in_controlled_shutdown: true, ..broker(4) };
    let cordoned =
        RegisterBrokerRecord { cordoned_log_dirs: Some(vec![directory(5)]), ..broker(5) };
    add_brokers(&mut h, [stopped, cordoned]);
    h
}

#[test]
fn the_valid_topics_of_a_request_are_written_in_one_batch() {
    let mut h = cluster();
    let configs = [("min.insync.replicas", "2"), ("cleanup.policy", "compact")];
    let twice = topic("twice", 1, 1);
    let topics = [configured("a", &configs), twice.clone(), topic("b", 2, 3), twice];
    let mut request = CreateTopicsRequest { validate_only: true, ..creation(topics) };
    for expected in [&[][..], &["Topic Config Config ClearElr Partition Topic Partition Partition"]]
    {
        let results = h.call(&request).topics;
        let shapes = results.iter().map(|t| (t.error_code, t.num_partitions, t.replication_factor));
        assert_eq!(shapes.collect::<Vec<_>>(), [(0, 1, 1), (0, 2, 3), (INVALID_REQUEST, -1, -1)]);
        assert_eq!(take_types(&mut h), expected);
        assert_eq!(h.state().topic(results[1].topic_id).is_none(), request.validate_only);
        request.validate_only = false;
    }
}

#[test]
fn invalid_topics_get_kafkas_codes_and_messages() {
    let mut h = mixed_cluster();
    assert_eq!(create(&mut h, topic("a.b", 1, 1)).error_code, 0);
    h.take_batches();
    let manual = assigned("t", &[(0, &[1])]);
    let mut null = configured("t", &[("retention.ms", "")]);
    null.configs[0].value = None;
    let long = "é".repeat(16_383);
    let mut refuses = |code, cases: Vec<(CreatableTopic, &str)>| {
        for (topic, message) in cases {
            let result = create(&mut h, topic);
            let actual = result.error_message.unwrap_or_default();
            assert!(result.error_code == code && actual.contains(message), "{message}: {actual}");
        }
    };
    refuses(
        INVALID_TOPIC_EXCEPTION,
        vec![
            (topic("", 1, 1), "Topic name is invalid: the empty string is not allowed"),
            (topic("..", 1, 1), "Topic name is invalid: '..' is not allowed"),
            (topic("a b", 1, 1), "'a b' contains one or more characters other than ASCII"),
            (topic(&"x".repeat(250), 1, 1), "is longer than the max allowed length 249"),
            (topic(&long, 1, 1), "is longer than the max allowed length 249"),
            (topic("a_b", 1, 1), "Topic 'a_b' collides with existing topic: a.b"),
        ],
    );
    refuses(TOPIC_ALREADY_EXISTS, vec![(topic("a.b", 1, 1), "Topic 'a.b' already exists.")]);
    refuses(
        INVALID_REQUEST,
        vec![
            (topic("__cluster_metadata", 1, 1), "internal topic __cluster_metadata is prohibited."),
            (CreatableTopic { replication_factor: 1, ..manual.clone() }, "but replication factor"),
            (CreatableTopic { num_partitions: 1, ..manual }, "numPartitions was not set to -1."),
        ],
    );
    refuses(
        INVALID_CONFIG,
        vec![
            (null, "Null value not supported for topic configs: retention.ms"),
            (configured("t", &[(&long, "")]), "Unknown topic config name: é"),
            (configured("t", &[("flush.ms", &long)]), "flush.ms: Not a number of type LONG"),
        ],
    );
    refuses(
        INVALID_REPLICATION_FACTOR,
        vec![
            (topic("t", 0, 0), "Replication factor must be larger than 0, or -1"),
            (topic("t", 1, -2), "Replication factor must be larger than 0, or -1"),
            (topic("t", 1, 5), "factor of 5 cannot be reached because only 4 broker(s) are"),
        ],
    );
    refuses(
        INVALID_PARTITIONS,
        vec![
            (topic("t", 0, 1), "Number of partitions was set to an invalid non-positive value."),
            (topic("t", i32::MIN, 1), "invalid non-positive value"),
        ],
    );
    refuses(
        INVALID_REPLICA_ASSIGNMENT,
        vec![
            (assigned("t", &[(0, &[1]), (0, &[2])]), "Found multiple manual partition assignments"),
            (assigned("t", &[(0, &[])]), "assignment includes an empty replica list."),
            (assigned("t", &[(0, &[9, 8])]), "broker 8, but no such broker is registered."),
            (assigned("t", &[(0, &[5])]), "broker 5, but all its log directories are cordoned."),
            (assigned("t", &[(0, &[1, 2, 1])]), "includes the broker 1 more than once."),
            (assigned("t", &[(0, &[1]), (1, &[1, 2])]), "2 replica(s), but this is not consistent"),
            (assigned("t", &[(0, &[4])]), "for partition 0 are fenced or in controlled shutdown."),
            (assigned("t", &[(1, &[1])]), "should be a consecutive 0-based integer sequence"),
        ],
    );
    assert_eq!(h.take_records(), []);
    assert_eq!(create(&mut h, topic(&"x".repeat(249), 1, 1)).error_code, 0);

    let mut h = Harness::new();
    add_brokers(&mut h, [RegisterBrokerRecord { fenced: true, ..broker(1) }]);
    let message = create(&mut h, topic("t", 1, 1)).error_message.unwrap();
    assert!(message.starts_with("Unable to replicate the partition 1 time(s): All brokers are"));
}

#[test]
fn a_stopped_broker_gets_replicas_but_is_not_in_the_isr() {
    let mut h = mixed_cluster();
    let two_disks =
        RegisterBrokerRecord { log_dirs: vec![directory(6), directory(7)], ..broker(6) };
    add_brokers(&mut h, [two_disks]);
    create(&mut h, assigned("manual", &[(1, &[1, 2, 3]), (0, &[4, 6, 1])]));
    let MetadataRecord::Partition(first) = &h.take_records()[1] else { panic!("a partition") };
    assert_eq!((first.partition_id, first.leader, &first.isr[..]), (0, 6, &[6, 1][..]));
    assert_eq!(first.directories, [directory(4), Uuid(1u128.to_be_bytes()), directory(1)]);
    assert_eq!((first.leader_epoch, first.partition_epoch), (0, 0));

    create(&mut h, topic("automatic", 1, 5));
    let MetadataRecord::Partition(first) = &h.take_records()[1] else { panic!("a partition") };
    assert_eq!((first.replicas[4], &first.isr[..]), (4, &first.replicas[..4]));
}

#[test]
fn records_follow_the_metadata_version() {
    for level in 7..=33 {
        let mut h = Harness::with(&[("metadata.version", level)], |_| {});
        let log_dirs = if level >= 17 { vec![directory(1)] } else { Vec::new() };
        add_brokers(&mut h, [RegisterBrokerRecord { log_dirs, ..broker(1) }]);
        h.send(&creation([configured("t", &[("min.insync.replicas", "1")])]));
        h.host.poll(Default::default());
        let Some(ServiceAction::Append { records, .. }) = h.host.take_actions().next() else {
            panic!("no append at level {level}")
        };
        let versions = records.into_iter().map(|value| MetadataRecord::decode(value).unwrap().1);
        let partition = i16::from(level >= 17) + i16::from(level >= 23);
        assert_eq!(versions.collect::<Vec<_>>(), [0, 0, partition], "level {level}");
    }
}

#[test]
fn defaults_come_from_the_controller_and_ids_are_usable_as_arguments() {
    let mut h = Harness::with(FEATURES, |config| {
        config.set("num.partitions", "3").unwrap();
        config.set("default.replication.factor", "2").unwrap();
    });
    add_brokers(&mut h, [1, 2].map(broker));
    let results = h.call(&creation((0..400).map(|n| topic(&n.to_string(), -1, -1)))).topics;
    assert_eq!(h.state().partition_count(), 1200);
    for result in results {
        assert_eq!(result.replication_factor, 2);
        assert!(!result.topic_id.to_string().starts_with('-'));
    }
}

#[test]
fn the_timeout_covers_the_queue_but_not_the_commit() {
    let mut h = cluster();
    let create =
        |name, timeout_ms| CreateTopicsRequest { timeout_ms, ..creation([topic(name, 1, 1)]) };
    let sent = [("a", -1), ("b", 1000), ("c", 1001)].map(|(name, ms)| h.send(&create(name, ms)));
    let delete = h.send(&deletion(&[(Some("c"), Uuid::ZERO)]));
    h.jump(Duration::from_secs(1));
    h.run();
    h.jump(Duration::from_secs(1));
    h.settle();
    assert_eq!(
        sent.map(|sent| h.response(&sent).unwrap().topics[0].error_code),
        [REQUEST_TIMED_OUT, REQUEST_TIMED_OUT, 0]
    );
    assert_eq!(h.response(&delete).unwrap().responses[0].error_code, REQUEST_TIMED_OUT);
    assert_eq!(take_types(&mut h), ["Topic Partition"]);
}

#[test]
fn topics_are_deleted_by_name_or_id_with_their_configs() {
    let mut h = cluster();
    let [a, b, c] =
        ["a", "b", "c"].map(|name| create(&mut h, configured(name, &[("flush.ms", "1")])).topic_id);
    h.take_batches();
    let name = |name| (Some(name), Uuid::ZERO);
    for (targets, code) in [
        (&[(None, Uuid::ZERO)][..], INVALID_REQUEST),
        (&[(Some("c"), c)], INVALID_REQUEST),
        (&[name("c"), name("c")], INVALID_REQUEST),
        (&[(None, c), (None, c)], INVALID_REQUEST),
        (&[name("c"), (None, c)], INVALID_REQUEST),
        (&[name("unknown")], 3),
        (&[(None, Uuid([9; 16]))], UNKNOWN_TOPIC_ID),
    ] {
        let [result] = h.call(&deletion(targets)).responses.try_into().unwrap();
        assert_eq!(result.error_code, code, "{targets:?}");
    }
    let results = h.call(&deletion(&[name("a"), (None, b)])).responses;
    let results = results.iter().map(|t| (t.name.as_deref(), t.topic_id, t.error_code));
    assert_eq!(results.collect::<Vec<_>>(), [(Some("a"), a, 0), (Some("b"), b, 0)]);
    assert_eq!(take_types(&mut h), ["RemoveTopic RemoveTopic"]);
    assert_ne!(create(&mut h, topic("a", 1, 1)).topic_id, a);
    assert_eq!((h.state().partition_count(), h.state().config(2, "a", "flush.ms")), (2, None));
}

#[test]
fn deletion_can_be_disabled() {
    let mut h = Harness::with(FEATURES, |config| config.delete_topic_enable = false);
    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..deletion(&[]) };
    for (version, code) in
        [(2, INVALID_REQUEST), (3, TOPIC_DELETION_DISABLED), (5, TOPIC_DELETION_DISABLED)]
    {
        let [result] = h.call_at(version, &request).responses.try_into().unwrap();
        assert_eq!((result.name.as_deref(), result.error_code), (Some("t"), code));
    }
}
