use quorate_core::message::code::*;
use quorate_wire::Uuid;
use quorate_wire::message::BrokerRegistrationRequest;
use quorate_wire::metadata::MetadataRecord;

use super::cluster::*;

#[test]
fn invalid_registrations_get_kafkas_codes_and_write_nothing() {
    type Edit = fn(&mut BrokerRegistrationRequest);
    let cases: [(i16, Edit); 18] = [
        (INCONSISTENT_CLUSTER_ID, |it| (it.cluster_id, it.broker_id) = ("other".into(), 1)),
        (DUPLICATE_BROKER_REGISTRATION, |it| (it.broker_id, it.is_migrating_zk_broker) = (1, true)),
        (BROKER_ID_NOT_REGISTERED, |it| (it.is_migrating_zk_broker, it.log_dirs) = (true, vec![])),
        (INVALID_REGISTRATION, |it| {
            (it.log_dirs, it.features[0].max_supported_version) = (vec![], 32)
        }),
        (INVALID_REGISTRATION, |it| it.log_dirs.push(it.log_dirs[0])),
        (INVALID_REGISTRATION, |it| it.log_dirs.push(Uuid(99u128.to_be_bytes()))),
        (INVALID_REGISTRATION, |it| it.log_dirs.push(Uuid(u128::from(u64::MAX).to_be_bytes()))),
        (INVALID_REGISTRATION, |it| it.log_dirs.push(directory(1, 1))),
        (UNSUPPORTED_VERSION, |it| it.features[0].max_supported_version = 32),
        (UNSUPPORTED_VERSION, |it| it.features.retain(|feature| feature.name != ELR)),
        (UNSUPPORTED_VERSION, |it| {
            let kraft = it.features.iter_mut().find(|it| it.name == "kraft.version").unwrap();
            (kraft.min_supported_version, kraft.max_supported_version) = (2, 2);
        }),
        (UNSUPPORTED_VERSION, |it| it.features[0].name = "unknown".into()),
        (INVALID_REGISTRATION, |it| it.features.clear()),
        (INVALID_REGISTRATION, |it| it.features.push(it.features[0].clone())),
        (INVALID_REGISTRATION, |it| it.broker_id = -1),
        (INVALID_REGISTRATION, |it| it.listeners[0].name.clear()),
        (INVALID_REGISTRATION, |it| it.listeners[0].security_protocol = 4),
        (INVALID_REGISTRATION, |it| it.listeners.push(it.listeners[0].clone())),
    ];
    let mut cluster = Cluster::new();
    for (code, edit) in cases {
        let mut request = cluster.registration(5);
        edit(&mut request);
        let response = cluster.call(&request);
        assert_eq!((response.error_code, response.broker_epoch), (code, -1), "{request:?}");
    }
    assert_eq!(cluster.take_records(), []);
}

#[test]
fn a_registration_that_exceeds_a_batch_changes_no_isr() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1, 2], &[1, 2])]);
    let mut request = cluster.registration(1);
    cluster.pass(9, &[2]);
    cluster.take_records();

    let listener = request.listeners[0].clone();
    request.listeners = vec![listener; 300];
    for (index, listener) in request.listeners.iter_mut().enumerate() {
        (listener.name, listener.host) = (format!("L{index}"), "h".repeat(32_000));
    }
    assert_eq!(cluster.call(&request).error_code, POLICY_VIOLATION);
    assert_eq!(cluster.take_records(), []);
}

#[test]
fn a_new_incarnation_waits_for_the_session_and_registers_last_and_fenced() {
    let mut cluster = Cluster::new();
    cluster.create(2, vec![partition(&[1, 2], &[1, 2])]);
    let request = cluster.registration(1);
    cluster.pass(8, &[2]);
    assert_eq!(cluster.call(&request).error_code, DUPLICATE_BROKER_REGISTRATION);
    cluster.pass(1, &[2]);
    cluster.take_records();

    let epoch = cluster.call(&request).broker_epoch;
    assert!(epoch > cluster.epoch(4));
    let records = cluster.take_records();
    let [MetadataRecord::PartitionChange(_), MetadataRecord::RegisterBroker(record)] = &records[..]
    else {
        panic!("{records:?}");
    };
    assert_eq!((record.broker_epoch, record.fenced), (epoch, true));
}

#[test]
fn a_resent_registration_keeps_the_epoch_and_state() {
    let mut cluster = Cluster::new();
    let request = cluster.registration(5);
    let epoch = cluster.call(&request).broker_epoch;
    cluster.beat(5, |_| {});
    cluster.create(1, vec![partition(&[5], &[5])]);
    let end = cluster.end_offset();
    assert_eq!(cluster.call(&request).broker_epoch, epoch);
    assert_eq!(cluster.end_offset(), end, "an unchanged registration writes nothing");
    let mut amended = request;
    amended.log_dirs.push(directory(5, 7));
    assert_eq!(cluster.call(&amended).broker_epoch, epoch);
    assert_eq!(cluster.end_offset(), end + 1);
    assert!(!cluster.is_fenced(5));
    assert_eq!(cluster.show(0), "leader 5 isr [5]");
}

#[test]
fn overlapping_registrations_cannot_share_a_directory() {
    let mut cluster = Cluster::with(33, true, single_steps);
    cluster.create(1, vec![partition(&[1], &[1]); 10]);
    cluster.pass(9, &[]);
    let [slow, fast] = [1, 5].map(|id| {
        let mut request = cluster.registration(id);
        request.log_dirs.push(directory(9, 0));
        cluster.send(&request)
    });
    cluster.settle();
    assert_eq!(cluster.response(&fast).unwrap().error_code, 0);
    assert_eq!(cluster.response(&slow).unwrap().error_code, INVALID_REGISTRATION);
}

#[test]
fn a_broker_life_cycle_works_at_every_metadata_version() {
    for level in 7..=33 {
        let mut cluster = Cluster::with(level, level >= 23, |_| {});
        let mut moving = partition(&[3, 2], &[2]);
        (moving.adding_replicas, moving.removing_replicas) = (vec![3], vec![2]);
        cluster.create(2, vec![partition(&[2, 1], &[2, 1]), partition(&[1], &[1]), moving]);
        assert_eq!(cluster.alter(2, &[2, 3]).error_code, NONE);
        cluster.pass(45, &ALL);
        assert_eq!(cluster.partition(2).replicas, [3]);
        let response = cluster.beat(1, |it| {
            (it.cordoned_log_dirs, it.offline_log_dirs) = (Some(vec![]), vec![directory(1, 1)]);
        });
        assert_eq!(response.error_code, 0);
        let record = cluster.latest().broker(1).unwrap().record();
        assert_eq!(record.log_dirs.len(), usize::from(level >= 17));
        assert_eq!(record.cordoned_log_dirs.is_some(), level >= 30);

        cluster.beat(1, |it| it.want_shut_down = true);
        let shrunk = cluster.partition(0);
        let leader_epoch = if level < 12 { 6 } else { 5 };
        assert_eq!((shrunk.leader_epoch, shrunk.partition_epoch), (leader_epoch, 11), "{level}");
        cluster.pass(9, &[2, 3]);
        cluster.start(1, false);
        assert_eq!(cluster.partition(1).leader, 1);
        assert_eq!(cluster.alter(0, &[2, 1]).leader_epoch, leader_epoch);
    }
}
