//! Bootstrap, NoOps, failover, snapshots, and a leader that cannot replay the log.

use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use quorate_controller::{Controller, Hooks};
use quorate_core::Epoch;
use quorate_core::message::code::*;
use quorate_driver::service::ServiceAction;
use quorate_driver::{StateMachine, conformance};
use quorate_metadata::bootstrap::feature_level;
use quorate_wire::Uuid;
use quorate_wire::metadata::{MetadataRecord, TopicRecord};

use crate::fixtures::*;
use crate::harness::{hooked, *};
use crate::logs;

const SECOND: Duration = Duration::from_secs(1);

/// Frame version 1, record type 100, version 0.
const UNKNOWN_RECORD: Bytes = Bytes::from_static(&[1, 100, 0, 0]);

fn take_resignations(h: &mut Harness) -> usize {
    h.actions.drain(..).filter(|action| matches!(action, ServiceAction::Resign { .. })).count()
}

#[test]
fn the_first_leader_bootstraps_once_and_is_active_after_the_commit() {
    let mut config = config();
    config.set("min.insync.replicas", "2").unwrap();
    config.max_idle_interval = SECOND;
    let (sender, epochs) = mpsc::channel();
    let hooks = Hooks {
        on_active: Some(Box::new(move |epoch| sender.send(epoch).unwrap())),
        ..Hooks::default()
    };
    let controller = hooked(FEATURES, config, hooks);
    let mut h = Harness::start(controller, 8 << 20);
    h.begin_epoch(NODE);
    let early = h.send(&creation([topic("t", 1, 1)]));
    h.run();
    h.jump(SECOND * 5);
    h.run();
    let bootstrap = "BeginTransaction FeatureLevel FeatureLevel Config EndTransaction";
    assert_eq!(take_types(&mut h), [bootstrap]);
    assert_eq!(h.response(&early).unwrap().topics[0].error_code, NOT_CONTROLLER);
    assert!(epochs.try_recv().is_err() && !h.controller().statistics().is_active);

    h.settle();
    assert_eq!(h.state().config(4, "", "min.insync.replicas"), Some("2"));
    h.failover();
    assert_eq!(take_types(&mut h), ["RegisterController"]);
    assert_eq!(epochs.try_iter().collect::<Vec<_>>(), [Epoch(1), Epoch(3)]);
}

#[test]
fn old_metadata_versions_get_no_transaction_and_no_registration() {
    let transaction = "BeginTransaction FeatureLevel EndTransaction";
    for (level, expected) in [
        (12, &["FeatureLevel"][..]),
        (14, &[transaction]),
        (15, &[transaction, "RegisterController"]),
    ] {
        let mut h = Harness::start(formatted(&[("metadata.version", level)], config()), 8 << 20);
        h.elect();
        assert_eq!(take_types(&mut h), expected);
    }
}

/// KAFKA-14177: logs of Kafka 3.2 and earlier have no FeatureLevelRecord.
#[test]
fn a_log_with_data_but_no_metadata_version_gets_one_and_can_be_upgraded() {
    let mut h = Harness::start(formatted(&[("metadata.version", 7)], config()), 8 << 20);
    h.inherit(&[broker_config("", "flush.ms", Some("1"))]);
    assert_eq!(take_types(&mut h), ["FeatureLevel"]);
    assert_eq!(h.call(&feature_update(1, &[("metadata.version", 8)])).error_code, 0);
    assert_eq!(h.state().config(4, "", "flush.ms"), Some("1"));
}

#[test]
fn an_interrupted_bootstrap_is_aborted_and_repeated() {
    for committed in 1..=3 {
        let mut h = Harness::start(formatted(FEATURES, config()), 230);
        h.begin_epoch(NODE);
        h.run();
        let first = take_types(&mut h);
        assert!(first.len() > committed, "{first:?}");
        h.commit_first(committed);
        h.run();
        assert!(h.host.snapshot().is_none() && !h.controller().statistics().is_active);
        h.failover();
        assert_eq!(take_types(&mut h).join(" "), format!("AbortTransaction {}", first.join(" ")));
        assert!(h.state().elr_enabled() && h.controller().statistics().is_active);
    }
}

#[test]
fn an_inherited_transaction_is_aborted_with_or_without_bootstrap_records() {
    for controller in [Controller::new(config(), Hooks::default()), formatted(FEATURES, config())] {
        let mut h = Harness::start(controller, 8 << 20);
        h.append(&[feature_level("metadata.version", 25).unwrap()]);
        h.commit();
        let begin = MetadataRecord::BeginTransaction(Default::default());
        h.inherit(&[begin, broker_config("", "lost", Some("1"))]);
        assert_eq!(take_types(&mut h), ["AbortTransaction", "RegisterController"]);
        assert_eq!(h.state().config(4, "", "lost"), None);
        assert_eq!(h.controller().image().metadata_version(), Some(25));
    }
}

#[test]
fn a_leader_without_valid_bootstrap_records_writes_nothing_and_resigns() {
    for controller in [
        Controller::new(config(), Hooks::default()),
        formatted(&[("metadata.version", 3)], config()),
    ] {
        let mut h = Harness::start(controller, 8 << 20);
        h.may_resign = true;
        h.elect();
        let message = create(&mut h, topic("t", 1, 1)).error_message.unwrap();
        assert!(message.contains("the log has no metadata.version"), "{message}");
        h.advance(SECOND);
        assert_eq!((take_resignations(&mut h), h.take_records()), (1, vec![]));
    }
}

#[test]
fn only_the_active_controller_writes_no_ops() {
    let mut h = Harness::with(FEATURES, |config| config.max_idle_interval = SECOND / 2);
    h.advance(SECOND * 2);
    assert_eq!(take_types(&mut h), ["NoOp"; 4]);
    h.depose();
    for mut idle in [h, Harness::new()] {
        idle.advance(SECOND * 60);
        assert_eq!(idle.take_records(), []);
    }
}

#[test]
fn responses_statistics_and_snapshots_wait_for_the_commit() {
    let (sender, counts) = mpsc::channel();
    let hooks = Hooks {
        on_statistics: Some(Box::new(move |statistics| {
            sender.send(statistics.partitions).unwrap()
        })),
        ..Hooks::default()
    };
    let controller = hooked(FEATURES, config(), hooks);
    let mut h = Harness::start(controller, 8 << 20);
    h.elect();
    add_brokers(&mut h, [broker(1)]);
    let before: Vec<_> = h.host.snapshot().unwrap().collect();

    // The second request writes nothing, but its error reveals the first one's records.
    let sent = [(); 2].map(|()| h.send(&creation([topic("t", 2, 1)])));
    h.run();
    assert!(sent.iter().all(|sent| h.response(sent).is_none()));
    assert_eq!(h.host.snapshot().unwrap().collect::<Vec<_>>(), before);
    assert_eq!(counts.try_iter().max(), Some(0));
    h.commit();
    assert_eq!(
        sent.map(|sent| h.response(&sent).unwrap().topics[0].error_code),
        [0, TOPIC_ALREADY_EXISTS]
    );
    assert_eq!(counts.try_iter().collect::<Vec<_>>(), [2]);
}

#[test]
fn failover_fails_held_and_queued_requests_and_rolls_back() {
    for survives in [false, true] {
        let mut h = cluster();
        let held = h.send(&creation([topic("a", 1, 1)]));
        let forwarded = h.send(&envelope(&creation([topic("b", 1, 1)])));
        h.run();
        let queued = h.send(&deletion(&[(Some("a"), Uuid::ZERO)]));
        h.depose();
        assert_eq!(h.response(&held).unwrap().topics[0].error_code, NOT_CONTROLLER);
        let forwarded = h.response(&forwarded).unwrap();
        assert_eq!((forwarded.error_code, forwarded.response_data), (NOT_CONTROLLER, None));
        let queued = h.response(&queued).unwrap().responses.remove(0);
        assert_eq!(queued.error_code, NOT_CONTROLLER);
        assert_eq!(queued.error_message.unwrap(), "The active controller appears to be node 3001.");

        if survives {
            let records = h.take_records();
            h.replicate(&records);
        }
        h.elect();
        assert_eq!(
            create(&mut h, topic("a", 1, 1)).error_code,
            if survives { TOPIC_ALREADY_EXISTS } else { 0 }
        );
    }
}

#[test]
fn a_leader_that_cannot_replay_fails_requests_and_resigns_with_backoff() {
    let mut h = Harness::with(FEATURES, |config| config.max_idle_interval = SECOND / 2);
    h.may_resign = true;
    h.append(&[UNKNOWN_RECORD]);
    h.append(&[UNKNOWN_RECORD]);
    h.settle();
    let statistics = h.controller().statistics();
    assert!(statistics.has_failed && !statistics.is_active && h.host.snapshot().is_none());
    // One error from the leader and one from the standby, not one for each batch.
    assert_eq!(logs::take().matches("cannot replay the metadata log").count(), 2);

    for delay in [1, 4, 16, 64, 256, 300, 300] {
        let result = create(&mut h, topic("t", 1, 1));
        assert_eq!(result.error_code, UNKNOWN_SERVER_ERROR);
        assert!(result.error_message.unwrap().contains("cannot replay record"));
        h.advance(SECOND * delay - Duration::from_millis(1));
        assert_eq!(take_resignations(&mut h), 0);
        h.advance(Duration::from_millis(1));
        assert_eq!(take_resignations(&mut h), 1);
        h.elect();
        assert!(logs::take().contains("cannot act as the controller"));
    }
    h.advance(SECOND * 7200);
    h.elect();
    h.advance(SECOND);
    assert_eq!((take_resignations(&mut h), h.take_records()), (2, vec![]));
}

#[test]
fn the_controller_keeps_the_state_machine_contract() {
    logs::capture();
    let (level, _) =
        MetadataRecord::decode(feature_level("metadata.version", 33).unwrap()).unwrap();
    let topic = TopicRecord { name: "t".into(), topic_id: Uuid([7; 16]), ..Default::default() };
    let batches = [
        vec![level, broker_config("", "a", Some("1")), broker_config("", "b", Some("2"))],
        vec![broker_config("", "a", None), MetadataRecord::Topic(topic)],
        vec![MetadataRecord::BeginTransaction(Default::default())],
        vec![broker_config("", "b", Some("3"))],
        vec![MetadataRecord::EndTransaction(Default::default())],
        vec![broker_config("", "c", Some("4"))],
    ];
    let batches =
        batches.map(|batch| batch.iter().map(|record| record.encode(0).unwrap()).collect());
    let view = |controller: &Controller| controller.image().committed();
    conformance::check(|| Controller::new(config(), Hooks::default()), view, &batches).unwrap();
}

/// Returns a node that is replaying its log, and the unsupported level that it reports.
fn replaying() -> (Harness, mpsc::Receiver<String>) {
    let (sender, reports) = mpsc::channel();
    let hooks = Hooks {
        on_unsupported_level: Some(Box::new(move |level| sender.send(level.reason).unwrap())),
        ..Hooks::default()
    };
    let controller = Controller::new(config(), hooks);
    let mut h = Harness::start(controller, 8 << 20);
    commit_level(&mut h, "metadata.version", 33);
    (h, reports)
}

fn commit_level(h: &mut Harness, name: &str, level: i16) {
    h.append(&[feature_level(name, level).unwrap()]);
    h.commit();
}

#[test]
fn a_level_above_the_range_counts_only_while_it_is_committed() {
    for (name, level, highest) in [
        ("metadata.version", 34, 33),
        ("metadata.version", 35, 33),
        ("share.version", 3, 2),
        ("future.version", 1, 0),
    ] {
        let (mut h, reports) = replaying();
        commit_level(&mut h, name, level);
        h.may_resign = true;
        h.inherit(&[MetadataRecord::BeginTransaction(Default::default())]);
        let reason = reports.try_recv().unwrap();
        assert!(reason.contains(name) && reason.ends_with(&format!("to {highest}")), "{reason}");
        assert!(create(&mut h, topic("t", 1, 1)).error_message.unwrap().contains(&reason));
        h.advance(SECOND);
        assert_eq!((take_resignations(&mut h), h.take_records()), (1, vec![]));

        // The level was lowered again, and then raised in a transaction that never ends.
        let (mut h, reports) = replaying();
        commit_level(&mut h, name, level);
        assert!(h.host.snapshot().is_none());
        commit_level(&mut h, name, highest);
        h.host.caught_up();
        h.replicate(&[MetadataRecord::BeginTransaction(Default::default())]);
        commit_level(&mut h, name, level);
        h.elect();
        assert!(h.controller().statistics().is_active && reports.try_recv().is_err());

        h.depose();
        commit_level(&mut h, name, level);
        assert_eq!(reports.try_recv(), Ok(reason));
    }
}

#[test]
fn an_unsupported_level_is_reported_although_its_records_cannot_be_replayed() {
    let (mut h, reports) = replaying();
    commit_level(&mut h, "metadata.version", 35);
    h.append(&[UNKNOWN_RECORD]);
    h.commit();
    h.host.caught_up();
    assert!(reports.try_recv().is_ok() && logs::take().contains("cannot replay"));
}
