//! Small layouts whose right result is known.

use quorate_balance::BrokerState::{Dead, Draining, Held};
use quorate_balance::{Error, Layout, Move, Spread, plan};

use crate::check::Checker;
use crate::checked;
use crate::generate::{broker, partition};

/// Builds one topic from each broker's rack, and each partition's replicas and size.
pub(crate) fn layout(racks: &[usize], partitions: &[(&[i32], u64)]) -> Layout {
    let partition = |(index, &(replicas, size)): (usize, &(&[i32], u64))| {
        partition("t".into(), index, replicas.to_vec(), size)
    };
    Layout {
        brokers: racks.iter().enumerate().map(|(b, &rack)| broker(b, Some(rack))).collect(),
        partitions: partitions.iter().enumerate().map(partition).collect(),
        ..Layout::default()
    }
}

pub(crate) fn to(index: usize, replicas: &[i32]) -> Move {
    Move { index, replicas: replicas.to_vec() }
}

#[test]
fn empty_and_balanced_layouts_need_no_plan() {
    assert_eq!(Layout::default().spread(), Spread::default());
    let close = layout(&[0, 0], &[(&[0], 54), (&[0], 50), (&[1], 50), (&[1], 46)]);
    for layout in [Layout::default(), layout(&[0], &[]), close] {
        assert_eq!(checked(&layout).moves, []);
    }
}

#[test]
fn shares_follow_the_racks() {
    // Broker 4 has 8 replicas. Its share is 2 and the mean is 3; the leaders' share is 1.
    let layout = layout(&[0, 0, 1, 1, 2, 2, 2, 2], &[(&[0, 2, 4][..], 10); 8]);
    let Spread { replicas, leaders, bytes, .. } = layout.spread();
    assert_eq!([replicas, leaders, bytes].map(f64::round), [250.0, 700.0, 250.0]);
    assert_eq!(Checker::new(&layout).score(&[]).map(f64::round)[..3], [250.0, 700.0, 250.0]);
    let loads = checked(&layout).apply(&layout).loads();
    assert_eq!(loads.values().map(|it| it.replicas).collect::<Vec<_>>(), [4, 4, 4, 4, 2, 2, 2, 2]);
}

#[test]
fn a_new_broker_is_filled_despite_zero_sizes_or_a_huge_partition() {
    for (size, first) in [(0, 0), (100, 10_000), (100, 1 << 50)] {
        let mut layout =
            layout(&[0; 4], &[(&[0, 1][..], size), (&[1, 2], size), (&[2, 0], size)].repeat(20));
        layout.partitions[0].size = first;
        let after = checked(&layout).apply(&layout);
        assert!(after.loads()[&3].replicas >= 30, "{:?}", after.loads());
        assert!(first == 0 || after.partitions[0].replicas.iter().all(|&id| id < 2));
    }
}

#[test]
fn a_held_broker_blocks_only_the_repairs_that_need_it() {
    let mut layout = layout(&[0, 0, 1, 1], &[(&[0, 1], 1), (&[0, 2], 1)]);
    layout.repair_only = true;
    (layout.brokers[2].state, layout.brokers[3].state) = (Held, Held);
    assert_eq!(checked(&layout).moves, []);
    layout.brokers[2].state = Draining;
    assert_eq!(plan(&layout), Err(Error::TooFewRacks { partition: "t-1".into(), broker: 3 }));
    layout.partitions[1].pinned = true;
    assert_eq!(checked(&layout).moves, []);
    layout.replication_factors.insert("t".into(), usize::MAX);
    assert!(matches!(plan(&layout), Err(Error::TooFewBrokers { usable: 2, .. })));
    layout.replication_factors.insert("t".into(), 1);
    (layout.brokers[0].state, layout.brokers[1].state) = (Held, Held);
    assert!(matches!(plan(&layout), Err(Error::Held { .. })));
}

#[test]
fn pinned_partitions_are_load_even_with_invalid_replicas() {
    let mut layout = layout(&[0; 3], &[(&[0], 1), (&[9, 1, 1], 5), (&[], 5)]);
    layout.brokers[0].state = Draining;
    layout.partitions[1..].iter_mut().for_each(|it| it.pinned = true);
    assert_eq!(plan(&layout).expect("a plan").moves, [to(0, &[2])]);
}

#[test]
fn lost_replicas_are_rebuilt_first() {
    let mut layout = layout(&[0; 4], &[(&[2, 0], 1), (&[1], 1), (&[2, 1], 1)]);
    (layout.brokers[0].state, layout.brokers[1].state) = (Draining, Dead);
    let plan = checked(&layout);
    assert_eq!(plan.moves.iter().map(|it| it.index).collect::<Vec<_>>(), [2, 0]);
    assert_eq!(plan.unavailable, [1]);
}

#[test]
fn a_rebalance_frees_the_space_that_a_repair_lacks() {
    let mut layout = layout(&[0; 3], &[(&[0], 80), (&[1], 30)]);
    layout.brokers[0].state = Draining;
    (layout.brokers[1].capacity, layout.brokers[2].capacity) = (Some(100), Some(50));
    assert_eq!(checked(&layout).moves, [to(1, &[2]), to(0, &[1])]);
    layout.repair_only = true;
    assert!(matches!(plan(&layout), Err(Error::NoSpace { bytes: 110, limit: 85, .. })));
}

#[test]
fn the_checker_finds_each_violation() {
    let mut layout = layout(&[0, 0, 1, 1], &[(&[0, 2], 88), (&[1, 3], 10)]);
    layout.brokers[1].capacity = Some(100);
    let found = |layout: &Layout, moves: &[Move]| Checker::new(layout).rules(moves).unwrap_err();
    assert!(found(&layout, &[to(0, &[0, 0])]).contains("rule 1"));
    assert!(found(&layout, &[to(0, &[2, 3])]).contains("rule 2"));
    assert!(found(&layout, &[to(0, &[1, 2]), to(1, &[0, 3])]).contains("above 90 %"));
    assert!(found(&layout, &[to(1, &[0, 3]), to(0, &[1, 2])]).contains("above 85 %"));
    assert!(found(&layout, &[to(0, &[0, 2])]).contains("needless"));
    layout.repair_only = true;
    assert!(found(&layout, &[to(0, &[2, 0])]).contains("rule 4"));
}
