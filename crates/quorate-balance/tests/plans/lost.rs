//! Replicas in failed log directories.

use quorate_balance::BrokerState::{Active, Dead, Draining, Held};
use quorate_balance::{Error, Layout, plan};

use crate::cases::{layout, to};
use crate::check::Checker;
use crate::generate::Random;
use crate::{awkward, checked};

/// Returns the repair of one partition whose replica on broker 0 is lost.
fn repair(racks: &[usize], replicas: &[i32]) -> Layout {
    let mut layout = Layout { repair_only: true, ..layout(racks, &[(replicas, 10)]) };
    layout.partitions[0].lost = vec![0];
    layout
}

#[test]
fn a_lost_replica_is_replaced_unless_it_is_pinned() {
    for state in [Active, Held] {
        let mut layout = repair(&[0, 1, 0, 1], &[1, 0]);
        layout.brokers[0].state = state;
        assert_eq!(layout.loads()[&0].bytes, 0);
        let plan = checked(&layout);
        assert_eq!(plan.moves, [to(0, &[1, 2])]);
        assert!(plan.apply(&layout).partitions[0].lost.is_empty());
        layout.partitions[0].pinned = true;
        assert_eq!(checked(&layout).moves, []);
    }
}

#[test]
fn a_lost_replica_without_a_receiver_stays_and_blocks_no_drain() {
    assert_eq!(checked(&repair(&[0, 0], &[0, 1])).moves, []);
    let mut layout = repair(&[0, 1, 1], &[0, 1]);
    assert_eq!(checked(&layout).moves, []);
    layout.brokers[1].state = Draining;
    assert_eq!(checked(&layout).moves, [to(0, &[2, 0])]);
    layout.brokers[1].state = Dead;
    assert_eq!(checked(&layout).unavailable, [0]);
}

#[test]
fn a_lower_factor_drops_the_lost_replica_even_from_its_own_rack() {
    let mut layout = repair(&[0, 1, 1], &[1, 0, 2]);
    layout.replication_factors.insert("t".into(), 2);
    assert_eq!(plan(&layout).expect("a plan").moves, [to(0, &[1, 2])]);
}

#[test]
fn a_lost_replica_comes_before_a_drain() {
    let mut layout = layout(&[0; 4], &[(&[1, 3], 1), (&[1, 0], 1)]);
    (layout.brokers[3].state, layout.partitions[1].lost) = (Draining, vec![0]);
    assert_eq!(checked(&layout).moves.iter().map(|it| it.index).collect::<Vec<_>>(), [1, 0]);
}

#[test]
fn awkward_layouts_with_lost_replicas_follow_the_rules() {
    for seed in 0..3000 {
        let mut random = Random(seed);
        let intact = awkward::layout(&mut random);
        let mut layout = intact.clone();
        for it in &mut layout.partitions {
            it.lost.extend(it.replicas.iter().filter(|_| random.below(8) == 0));
        }
        match plan(&layout) {
            Ok(plan) => assert_eq!(Checker::new(&layout).rules(&plan.moves), Ok(()), "seed {seed}"),
            Err(Error::NoSpace { .. } | Error::NoOrder { .. }) => {}
            // A lower factor may not keep a lost replica in place of a draining one.
            Err(_) if !layout.replication_factors.is_empty() => {}
            Err(error) => assert!(plan(&intact).is_err(), "seed {seed}: {error}"),
        }
    }
}
