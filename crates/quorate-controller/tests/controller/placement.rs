//! The properties of automatic replica placement.

use std::collections::BTreeMap;

use quorate_wire::metadata::RegisterBrokerRecord;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

use crate::fixtures::*;
use crate::harness::Harness;

/// Creates a topic and returns the replicas of its partitions.
fn place(h: &mut Harness, partitions: usize, replication_factor: usize) -> Vec<Vec<i32>> {
    let name = format!("t{}", h.end_offset());
    let topic =
        topic(&name, partitions.try_into().unwrap(), replication_factor.try_into().unwrap());
    let result = create(h, topic);
    assert_eq!(result.error_message, None);
    let state = h.state();
    state.topic_partitions(result.topic_id).map(|partition| partition.replicas().to_vec()).collect()
}

fn counts<T: Ord>(items: impl Iterator<Item = T>) -> Vec<usize> {
    let mut counts = BTreeMap::new();
    items.for_each(|item| *counts.entry(item).or_default() += 1);
    counts.into_values().collect()
}

#[test]
fn placement_respects_racks_and_broker_states_in_random_clusters() {
    for seed in 0..150 {
        let mut random = SplitMix64::seed_from_u64(seed);
        let mut below = |bound: usize| random.next_u32() as usize % bound;
        let racks = &[None, Some("a"), Some("b"), Some("c")][..=below(4)];
        let brokers = (0..).take(1 + below(12)).map(|id| RegisterBrokerRecord {
            rack: racks[below(racks.len())].map(str::to_owned),
            fenced: id > 0 && below(4) == 0,
            in_controlled_shutdown: id > 0 && below(8) == 0,
            cordoned_log_dirs: (id > 0 && below(8) == 0).then(|| vec![directory(id)]),
            ..broker(id)
        });
        let mut brokers: Vec<_> = brokers.collect();
        let mut h = Harness::new();
        add_brokers(&mut h, brokers.clone());
        brokers
            .retain(|b| b.cordoned_log_dirs.is_none() && (b.fenced || !b.in_controlled_shutdown));
        let active: Vec<_> = brokers.iter().filter(|b| !b.fenced).map(|b| b.broker_id).collect();

        let factor = 1 + below(brokers.len());
        let partitions = place(&mut h, active.len(), factor);
        let mut leaders: Vec<_> = partitions.iter().map(|replicas| replicas[0]).collect();
        leaders.sort_unstable();
        assert_eq!(leaders, active, "seed {seed}");
        for replicas in partitions {
            let (used, unused): (Vec<_>, Vec<_>) =
                brokers.iter().partition(|broker| replicas.contains(&broker.broker_id));
            assert_eq!((used.len(), replicas.len()), (factor, factor), "seed {seed}");
            let fullest = counts(used.iter().map(|b| &b.rack)).into_iter().max().unwrap();
            for spare in unused {
                let neighbours: Vec<_> = used.iter().filter(|b| b.rack == spare.rack).collect();
                assert!(neighbours.len() + 1 >= fullest, "seed {seed}: uneven racks");
                assert!(spare.fenced || neighbours.iter().all(|b| !b.fenced), "seed {seed}");
            }
        }
    }
}

#[test]
fn equal_racks_get_equal_load_and_each_leader_has_many_successors() {
    for (racks, successors) in [(1, 5), (2, 3), (3, 4), (6, 5)] {
        let mut h = Harness::new();
        let rack = |id: i32| Some((id % racks).to_string());
        add_brokers(&mut h, (0..6).map(|id| RegisterBrokerRecord { rack: rack(id), ..broker(id) }));
        let partitions = place(&mut h, 600, 3);
        assert_eq!(counts(partitions.iter().flatten()), [300; 6], "{racks} racks");
        let pairs = counts(partitions.iter().map(|replicas| &replicas[..2]));
        assert_eq!(pairs.len(), 6 * successors, "{racks} racks");
    }
}

#[test]
fn small_topics_are_spread_over_all_brokers() {
    let mut h = cluster();
    let counts = counts((0..90).map(|_| place(&mut h, 1, 1)));
    assert!(counts.len() == 3 && counts.iter().all(|count| *count > 15), "{counts:?}");
}
