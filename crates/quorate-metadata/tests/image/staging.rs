//! A leader that stages records, compared with a standby that only applies them.

use std::collections::VecDeque;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use quorate_metadata::Metadata;

use super::queries::{assert_queries_match_scans, broker, partition};
use super::*;

macro_rules! record {
    ($kind:ident($record:ident { $($fields:tt)* })) => {
        MetadataRecord::$kind($record { $($fields)*, ..Default::default() })
    };
}

/// Records over few keys, so that they often conflict.
fn record() -> impl Strategy<Value = MetadataRecord> {
    let list = || prop::collection::vec(0..4i32, 0..3);
    let keys = (0..3u8, select(&["a.b", "a_b", "c"][..]), select(&[0, 1, i32::MAX][..]));
    (0..28, keys, any::<bool>(), -2..3i32, list(), list()).prop_map(
        |(kind, (id, name, partition_id), on, leader, one, other)| {
            let (topic_id, broker_id) = (uuid(id), i32::from(id));
            let mut unknown = quorate_wire::UnknownTags::default();
            if on {
                unknown.push(99, Bytes::from(vec![id]));
            }
            match kind {
                0 => MetadataRecord::BeginTransaction(Default::default()),
                1 | 2 => MetadataRecord::EndTransaction(Default::default()),
                3 => MetadataRecord::AbortTransaction(Default::default()),
                4 => MetadataRecord::NoOp(NoOpRecord { unknown }),
                5 => feature("eligible.leader.replicas.version", on.into()),
                6 => broker(broker_id, &[id + u8::from(on)]),
                7 => record!(UnfenceBroker(UnfenceBrokerRecord { id: broker_id })),
                8 => record!(UnregisterBroker(UnregisterBrokerRecord { broker_id })),
                9 => {
                    record!(RegisterController(RegisterControllerRecord { controller_id: leader }))
                }
                10 => record!(ProducerIds(ProducerIdsRecord { next_producer_id: leader.into() })),
                11 => record!(RemoveTopic(RemoveTopicRecord { topic_id })),
                12 => {
                    let topic_name = if on { name.into() } else { String::new() };
                    record!(ClearElr(ClearElrRecord { topic_name }))
                }
                13..=15 => {
                    MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id, unknown })
                }
                16..=19 => config(2, name, "key", on.then_some(&id.to_string())),
                20..=23 => MetadataRecord::Partition(PartitionRecord {
                    eligible_leader_replicas: Some(other),
                    unknown,
                    ..partition(topic_id, partition_id, &one)
                }),
                _ => MetadataRecord::PartitionChange(PartitionChangeRecord {
                    topic_id,
                    partition_id,
                    leader,
                    isr: Some(one),
                    adding_replicas: on.then(|| other.clone()),
                    last_known_elr: (!on).then_some(other),
                    ..Default::default()
                }),
            }
        },
    )
}

#[derive(Clone, Debug)]
enum Step {
    Stage {
        records: Vec<MetadataRecord>,
        refused: bool,
    },
    /// One batch. `None` is the oldest staged record; the others were never staged.
    Commit(Vec<Option<MetadataRecord>>),
    Rollback,
}

fn step() -> impl Strategy<Value = Step> {
    let stage = (prop::collection::vec(record(), 1..3), prop::bool::weighted(0.15));
    let batch = prop::collection::vec(prop::option::weighted(0.3, record()), 1..5);
    prop_oneof![
        20 => stage.prop_map(|(records, refused)| Step::Stage { records, refused }),
        8 => batch.prop_map(Step::Commit),
        1 => Just(Step::Rollback),
    ]
}

struct Pair {
    leader: Log,
    standby: Log,
    committed: Vec<Bytes>,
    pending: VecDeque<Bytes>,
}

impl Pair {
    fn new() -> Pair {
        let [leader, standby] = [NEWEST; 2].map(Log::at);
        Pair { leader, standby, committed: Vec::new(), pending: VecDeque::new() }
    }

    fn run(&mut self, step: Step) {
        match step {
            Step::Stage { records, refused } => {
                let first = Offset(self.leader.next).plus(self.pending.len());
                let staged = self.leader.image.stage(first, records);
                if refused {
                    self.leader.image.unstage_last();
                } else {
                    let is_no_op = |value: &Bytes| value.starts_with(&[1, 20]);
                    self.pending.extend(staged.into_iter().flatten().filter(|v| !is_no_op(v)));
                }
            }
            Step::Commit(records) => {
                let start = self.committed.len();
                for record in records {
                    let front = || self.pending.front().cloned();
                    let Some(value) = record.map(encoded).or_else(front) else { continue };
                    self.pending.pop_front_if(|oldest| *oldest == value);
                    self.committed.push(value);
                }
                let result = self.standby.append_values(&self.committed[start..]);
                assert_eq!(self.leader.append_values(&self.committed[start..]), result);
                if result.is_err() {
                    // Both images failed alike. Continue from the state before this batch.
                    self.committed.truncate(start);
                    self.pending.clear();
                    for log in [&mut self.leader, &mut self.standby] {
                        *log = Log::at(NEWEST);
                        log.append_values(&self.committed).unwrap();
                    }
                }
            }
            Step::Rollback => {
                self.leader.image.rollback();
                self.pending.clear();
            }
        }
    }

    fn check(&mut self) {
        let (leader, standby) = (&self.leader.image, &self.standby.image);
        let committed = leader.committed();
        assert_eq!(committed.difference(standby.latest()), None);
        assert_eq!(offsets(&committed), offsets(standby.latest()));
        assert_eq!(leader.committed_summary(), standby.latest().summary());
        assert_eq!(leader.transaction_start(), standby.transaction_start());
        assert_eq!(leader.snapshot_id(), standby.snapshot_id());
        assert_eq!(leader.snapshot().map(Vec::from_iter), standby.snapshot().map(Vec::from_iter));
        assert_eq!(leader.staged_count(), self.pending.len());
        assert_eq!(committed.check_indexes(), Ok(()));
        assert_queries_match_scans(leader.latest());

        let mut replayed = Log::at(NEWEST);
        replayed.append_values(&self.committed).unwrap();
        // A record that was never staged can invalidate a pending one. Then no replay exists.
        if replayed.append_values(self.pending.make_contiguous()).is_ok() {
            assert_eq!(leader.latest().difference(replayed.image.latest()), None);
        }
    }
}

fn offsets(state: &Metadata) -> Vec<Offset> {
    let brokers = state.brokers().map(|broker| broker.registration_offset());
    brokers.chain(state.summary().features_offset()).collect()
}

fn compare_with_replay(cases: u32) {
    let config =
        ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(cases) };
    proptest!(config, |(steps in prop::collection::vec(step(), 1..200))| {
        let mut pair = Pair::new();
        for step in steps.into_iter().chain([Step::Rollback]) {
            pair.run(step);
            pair.check();
        }
    });
}

#[test]
fn staging_and_rollback_equal_replay() {
    compare_with_replay(12);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn staging_and_rollback_equal_replay_in_full() {
    compare_with_replay(64);
}

#[test]
fn a_commit_corrects_the_registration_offset() {
    let mut log = Log::at(NEWEST);
    let unfence = record!(UnfenceBroker(UnfenceBrokerRecord { id: 1 }));
    let values = log.image.stage(Offset(1), [broker(1, &[1]), unfence]).unwrap();
    let state = |log: &Log| {
        let broker = log.image.latest().broker(1).unwrap();
        (broker.registration_offset().0, broker.is_active())
    };
    assert_eq!(state(&log), (1, true));
    log.next = 5;
    log.append_values(&values[..1]).unwrap();
    assert_eq!(state(&log), (5, true));
    log.image.rollback();
    assert_eq!(state(&log), (5, false));

    log.append([no_op(), no_op()]);
    log.image.stage(Offset(8), [topic("dropped", 1)]).unwrap();
    log.image.load(log.end(), log.values().iter().map(Ok::<_, ApplyError>)).unwrap();
    assert_eq!(state(&log), (7, false));
    assert_eq!((log.image.staged_count(), log.image.latest().topic_count()), (0, 0));
}

#[test]
fn a_failed_call_stages_nothing_and_keeps_earlier_calls() {
    let mut log = Log::at(16);
    log.image.stage_encoded(Offset(1), [(topic("a", 1), encoded(topic("a", 1)))]).unwrap();
    let before = log.image.latest().clone();
    // The name exists, and level 16 has no log directories.
    for bad in [topic("a", 3), broker(1, &[1])] {
        let error = log.image.stage(Offset(2), [topic("b", 2), bad]).unwrap_err();
        assert_eq!(error.offset, Offset(3));
        log.image.unstage_last();
        assert_eq!((log.image.latest(), log.image.failure()), (&before, None));
    }
}

#[test]
fn a_staged_topic_removal_also_removes_a_config_committed_before_it() {
    let mut log = Log::at(NEWEST);
    log.append([topic("a", 1)]);
    let remove = record!(RemoveTopic(RemoveTopicRecord { topic_id: uuid(1) }));
    log.image.stage(Offset(2), [remove]).unwrap();
    log.append([config(2, "a", "key", Some("value"))]);
    assert_eq!(log.image.latest().config(2, "a", "key"), None);
    assert_eq!(log.image.committed().config(2, "a", "key"), Some("value"));
}

#[test]
fn another_thread_writes_the_committed_state_while_the_image_changes() {
    let mut log = Log::at(NEWEST);
    let partitions = |replicas: &'static [i32]| {
        (0..5000).map(|index| MetadataRecord::Partition(partition(uuid(1), index, replicas)))
    };
    log.append([topic("a", 1)].into_iter().chain(partitions(&[1, 2])));
    let expected = log.values();
    let values = log.image.stage(Offset(log.next), partitions(&[3, 2, 1])).unwrap();
    let snapshot = log.image.snapshot().unwrap();
    let writer = std::thread::spawn(move || snapshot.collect::<Vec<_>>());
    log.append_values(&values).unwrap();
    log.append([record!(RemoveTopic(RemoveTopicRecord { topic_id: uuid(1) }))]);
    assert!(writer.join().unwrap() == expected);
    assert_eq!(log.image.latest().check_indexes(), Ok(()));
}

#[test]
fn a_record_that_fails_stages_nothing_even_if_its_error_is_ignored() {
    let mut log = Log::at(NEWEST);
    let result = log.image.stage_with(Offset(1), |stager| {
        let records = [topic("a", 1), topic("a", 2), topic("b", 3)];
        let pushed = records.map(|it| stager.push(&it, encoded(it.clone())).is_ok());
        assert_eq!(pushed, [true, false, false]);
        Ok::<_, ApplyError>(())
    });
    assert_eq!(result.unwrap_err().offset, Offset(2));
    assert_eq!((log.image.staged_count(), log.image.latest().topic_count()), (0, 0));
}
