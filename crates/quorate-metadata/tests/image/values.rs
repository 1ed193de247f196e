//! Records that are a value under a key: the last one counts, until it is removed.

use quorate_wire::UnknownTags;
use quorate_wire::message::QuotaEntity;

use super::*;

#[test]
fn metadata_version_is_the_first_of_all_records() {
    let mut log = Log::new();
    log.append([config(4, "", "k", Some("v")), feature("group.version", 1)]);
    assert!(log.image.snapshot().is_none(), "no reader takes it without metadata.version");
    assert_eq!((log.image.metadata_version(), log.image.snapshot_id()), (None, None));
    log.append([feature("metadata.version", 25)]);
    assert_eq!(log.image.metadata_version(), Some(25));
    let (first, rest) = (feature("metadata.version", 25), feature("group.version", 1));
    assert_eq!(log.versioned()[..2], [(first, 0), (rest, 0)]);
    log.append([feature("metadata.version", 33)]);
    assert_eq!(log.versioned()[0].0, feature("metadata.version", 33));
    assert_eq!(log.image.record_count(), 3);
}

#[test]
fn level_zero_removes_a_feature_but_not_metadata_version() {
    let mut log = Log::at(NEWEST);
    log.append([feature("group.version", 1), feature("share.version", 2)]);
    log.append([feature("group.version", 0), feature("streams.version", 0)]);
    assert_eq!(log.kept(), [feature("share.version", 2)]);
    let error = log.refused(feature("metadata.version", 0));
    let (record, field) = ("FeatureLevelRecord", "featureLevel");
    assert_eq!(error, ApplyErrorKind::Invalid { record, field, value: 0 });
}

#[test]
fn kraft_version_lives_in_control_records() {
    let mut log = Log::at(NEWEST);
    log.append([feature("kraft.version", 1)]);
    assert_eq!(log.kept(), []);
}

#[test]
fn the_last_value_of_a_configuration_counts_and_no_value_removes_it() {
    let mut log = Log::at(NEWEST);
    log.append([config(4, "", "a", Some("1")), config(4, "1", "a", Some("2"))]);
    log.append([config(2, "1", "a", Some("3")), config(4, "", "b", Some(""))]);
    log.append([config(4, "", "a", Some("4"))]);
    log.append([config(4, "1", "a", None), config(4, "none", "a", None)]);
    let expected = [
        config(2, "1", "a", Some("3")),
        config(4, "", "a", Some("4")),
        config(4, "", "b", Some("")),
    ];
    assert_eq!(log.kept(), expected);
}

fn quota(parts: &[(&str, Option<&str>)], key: &str, value: f64, remove: bool) -> MetadataRecord {
    let part = |(entity_type, name): &(&str, Option<&str>)| QuotaEntity {
        entity_type: (*entity_type).into(),
        entity_name: name.map(String::from),
        ..Default::default()
    };
    let entity = parts.iter().map(part).collect();
    MetadataRecord::ClientQuota(ClientQuotaRecord {
        entity,
        key: key.into(),
        value,
        remove,
        ..Default::default()
    })
}

#[test]
fn a_quota_is_one_of_an_entity_whatever_the_order_of_its_parts() {
    let (user, client) = (("user", Some("u")), ("client-id", Some("c")));
    let mut log = Log::at(NEWEST);
    log.append([quota(&[user, client], "producer_byte_rate", 1.0, false)]);
    log.append([quota(&[client, user], "producer_byte_rate", 2.0, false)]);
    assert_eq!(log.kept(), [quota(&[client, user], "producer_byte_rate", 2.0, false)]);
    // Others: the default entity, one whose name is empty, another key, a part of it.
    let others = [
        quota(&[("user", None)], "producer_byte_rate", 3.0, false),
        quota(&[("user", Some(""))], "producer_byte_rate", 4.0, false),
        quota(&[user], "producer_byte_rate", 5.0, false),
        quota(&[user], "request_percentage", 6.5, false),
    ];
    log.append(others.clone());
    assert_eq!(log.kept().len(), 5);
    log.append([quota(&[user, client], "producer_byte_rate", 0.0, true)]);
    assert_eq!(log.kept(), others);
    log.append([quota(&[user], "none", 0.0, true)]);
    assert_eq!(log.kept(), others);
}

#[test]
fn a_part_that_stands_in_an_entity_twice_counts_as_it_does_last() {
    let mut log = Log::at(NEWEST);
    let twice = [("user", Some("a")), ("client-id", None), ("user", Some("b"))];
    log.append([quota(&twice, "request_percentage", 1.0, false)]);
    let once = [("client-id", None), ("user", Some("b"))];
    assert_eq!(log.kept(), [quota(&once, "request_percentage", 1.0, false)]);
}

fn producer_ids(broker_id: i32, broker_epoch: i64, next_producer_id: i64) -> MetadataRecord {
    MetadataRecord::ProducerIds(ProducerIdsRecord {
        broker_id,
        broker_epoch,
        next_producer_id,
        ..Default::default()
    })
}

#[test]
fn of_producer_ids_the_next_one_is_kept() {
    let mut log = Log::at(NEWEST);
    log.append([producer_ids(1, 20, 1000)]);
    log.append([producer_ids(2, 21, 2000)]);
    assert_eq!(log.kept(), [producer_ids(-1, -1, 2000)]);
}

fn acl(id: u8, principal: &str) -> MetadataRecord {
    MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
        id: uuid(id),
        resource_type: 2,
        resource_name: "t".into(),
        pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    })
}

#[test]
fn acls_go_by_their_id() {
    let mut log = Log::at(NEWEST);
    log.append([acl(1, "User:a"), acl(2, "User:b"), acl(3, "User:a")]);
    let remove = |id| {
        let record = RemoveAccessControlEntryRecord { id: uuid(id), ..Default::default() };
        MetadataRecord::RemoveAccessControlEntry(record)
    };
    log.append([remove(2)]);
    assert_eq!(log.kept(), [acl(1, "User:a"), acl(3, "User:a")]);
    assert!(matches!(log.refused(remove(2)), ApplyErrorKind::Missing { .. }));
}

fn credential(name: &str, mechanism: i8, iterations: i32) -> MetadataRecord {
    MetadataRecord::UserScramCredential(UserScramCredentialRecord {
        name: name.into(),
        mechanism,
        salt: Bytes::from_static(b"salt"),
        stored_key: Bytes::from_static(b"stored"),
        server_key: Bytes::from_static(b"server"),
        iterations,
        ..Default::default()
    })
}

#[test]
fn credentials_go_by_user_and_mechanism() {
    let mut log = Log::at(NEWEST);
    log.append([credential("a", 1, 4096), credential("a", 2, 4096), credential("b", 1, 4096)]);
    log.append([credential("a", 1, 8192)]);
    let remove = |name: &str, mechanism| {
        let (name, unknown) = (name.into(), UnknownTags::default());
        let record = RemoveUserScramCredentialRecord { name, mechanism, unknown };
        MetadataRecord::RemoveUserScramCredential(record)
    };
    log.append([remove("b", 1), remove("b", 2)]);
    assert_eq!(log.kept(), [credential("a", 1, 8192), credential("a", 2, 4096)]);
}

fn token(token_id: &str, expiration_timestamp: i64) -> MetadataRecord {
    MetadataRecord::DelegationToken(DelegationTokenRecord {
        owner: "User:a".into(),
        requester: "User:b".into(),
        renewers: vec!["User:c".into(), "User:d".into()],
        issue_timestamp: 1,
        max_timestamp: 100,
        expiration_timestamp,
        token_id: token_id.into(),
        ..Default::default()
    })
}

#[test]
fn tokens_are_renewed_and_removed() {
    let mut log = Log::at(NEWEST);
    log.append([token("x", 10), token("y", 10), token("x", 20)]);
    let record = RemoveDelegationTokenRecord { token_id: "y".into(), ..Default::default() };
    log.append([MetadataRecord::RemoveDelegationToken(record)]);
    assert_eq!(log.kept(), [token("x", 20)]);
}

#[test]
fn some_records_do_nothing() {
    let mut log = Log::at(NEWEST);
    let migration = ZkMigrationStateRecord { zk_migration_state: 0, ..Default::default() };
    let mut no_op = NoOpRecord::default();
    no_op.unknown.push(9, Bytes::from_static(b"?"));
    log.append([MetadataRecord::NoOp(no_op), MetadataRecord::ZkMigrationState(migration)]);
    assert_eq!(log.kept(), []);
}

#[test]
fn snapshots_keep_the_state_of_a_zookeeper_migration() {
    let state = |zk_migration_state| {
        let record = ZkMigrationStateRecord { zk_migration_state, ..Default::default() };
        MetadataRecord::ZkMigrationState(record)
    };
    let mut log = Log::at(21);
    for step in [2, 1, 3] {
        log.append([state(step)]);
        assert_eq!(log.kept(), [state(step)]);
    }
    log.append([state(0)]);
    assert_eq!(log.kept(), []);
}

#[test]
fn kinds_come_in_the_order_of_java() {
    let broker = RegisterBrokerRecord { broker_id: 4, ..Default::default() };
    let controller = RegisterControllerRecord { controller_id: 3, ..Default::default() };
    let partition = PartitionRecord { partition_id: 0, topic_id: uuid(7), ..Default::default() };
    let in_order = [
        feature("metadata.version", NEWEST),
        feature("eligible.leader.replicas.version", 1),
        MetadataRecord::RegisterBroker(broker),
        MetadataRecord::RegisterController(controller),
        topic("t", 7),
        MetadataRecord::Partition(partition),
        topic("s", 8),
        config(2, "t", "a", Some("b")),
        quota(&[("user", None)], "producer_byte_rate", 3.0, false),
        producer_ids(-1, -1, 1000),
        acl(1, "User:a"),
        credential("a", 1, 4096),
        token("x", 10),
    ];
    let mut log = Log::new();
    let (topics, others): (Vec<_>, Vec<_>) = in_order.iter().cloned().rev().partition(|record| {
        matches!(record, MetadataRecord::Topic(_) | MetadataRecord::Partition(_))
    });
    log.append(others);
    log.append(topics.into_iter().rev());
    let records: Vec<_> = log.versioned().into_iter().map(|(record, _)| record).collect();
    assert_eq!(records, in_order);
}

#[test]
fn tagged_fields_that_are_not_known_stay_with_a_record_that_is_kept() {
    let mut record = FeatureLevelRecord::default();
    (record.name, record.feature_level) = ("future.version".into(), 1);
    record.unknown.push(3, Bytes::from_static(b"new"));
    let record = MetadataRecord::FeatureLevel(record);
    let mut log = Log::at(NEWEST);
    log.append([record.clone()]);
    assert_eq!(log.kept(), [record]);
}
