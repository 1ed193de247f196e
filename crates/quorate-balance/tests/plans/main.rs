//! Plans for generated, random and hand-written layouts, judged by an independent checker.

mod awkward;
mod cases;
mod check;
mod crowded;
mod generate;
mod json;
mod lost;
mod traffic;

use quorate_balance::{BrokerState, Layout, Plan, plan};

use self::check::{Checker, MEDIAN_COPIED, TARGETS};
use self::generate::SEEDS;

/// Returns a plan that follows the rules, and whose result needs no further plan.
#[track_caller]
fn checked(layout: &Layout) -> Plan {
    let first = plan(layout).expect("a plan");
    assert_eq!(Checker::new(layout).rules(&first.moves), Ok(()));
    assert_eq!(plan(&first.apply(layout)).expect("a second plan").moves, []);
    first
}

#[test]
fn generated_layouts_meet_the_targets() {
    let mut copied = Vec::new();
    for seed in SEEDS {
        let layout = generate::scored(seed);
        let plan = checked(&layout);
        let score = Checker::new(&layout).score(&plan.moves);
        for ((name, limit), value) in TARGETS.into_iter().zip(score) {
            assert!(value <= limit, "seed {seed}: {name} is {value}");
        }
        assert!(Checker::new(&layout).crowding(&plan.moves) <= 1.0, "seed {seed}");
        let spread = plan.apply(&layout).spread();
        for (ours, theirs) in [spread.replicas, spread.leaders, spread.bytes].iter().zip(score) {
            assert!((ours - theirs).abs() < 1e-6, "seed {seed}: {spread:?}, {score:?}");
        }
        copied.push(score[6]);
    }
    copied.sort_by(f64::total_cmp);
    assert!(copied[copied.len() / 2] <= MEDIAN_COPIED, "{copied:?}");
}

#[test]
fn repairs_keep_a_cluster_even() {
    for seed in 1..=12 {
        let layout = generate::scored(seed);
        let mut layout = plan(&layout).expect("a plan").apply(&layout);
        layout.repair_only = true;
        let topics = layout.partitions.iter().map(|it| it.topic.to_string());
        match seed % 4 {
            0 => layout.brokers[2].state = BrokerState::Draining,
            1 => layout.brokers[2].state = BrokerState::Dead,
            2 => layout.replication_factors = topics.map(|it| (it, 2)).collect(),
            _ => layout.replication_factors = topics.map(|it| (it, 4)).collect(),
        }
        let checker = Checker::new(&layout);
        let (before, after) = (checker.score(&[]), checker.score(&checked(&layout).moves));
        assert!((0..3).all(|i| after[i] <= before[i].max(10.0)), "seed {seed}: {after:?}");
    }
}

#[test]
fn nearly_full_disks_are_relieved_within_the_limits() {
    for seed in 1..=10 {
        let mut layout = generate::scored(seed);
        // The disks of an even cluster would be 83 % full.
        let even = plan(&layout).expect("a plan").apply(&layout).loads();
        layout.brokers.iter_mut().for_each(|it| it.capacity = Some(even[&it.id].bytes * 100 / 83));
        for (id, load) in checked(&layout).apply(&layout).loads() {
            assert!(load.bytes * 83 <= even[&id].bytes * 85, "seed {seed}, broker {id}");
        }
    }
}
