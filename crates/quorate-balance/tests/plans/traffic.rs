//! Evening out the writes that the brokers lead.

use std::collections::BTreeSet;

use quorate_balance::{BrokerState, Layout, plan};

use crate::check::{Checker, TARGETS};
use crate::generate::{self, Random};
use crate::{awkward, cases, checked};

/// Returns two brokers that lead two partitions each.
fn pair(rates: [u64; 4]) -> Layout {
    let mut layout =
        cases::layout(&[0, 0], &[(&[0, 1], 1), (&[0, 1], 1), (&[1, 0], 1), (&[1, 0], 1)]);
    layout.partitions.iter_mut().zip(rates).for_each(|(it, rate)| it.write_rate = rate);
    Layout { traffic: true, ..layout }
}

#[test]
fn a_busy_leadership_is_exchanged_for_an_idle_one() {
    let layout = pair([1 << 40, 1 << 40, 0, 0]);
    let plan = checked(&layout);
    assert_eq!(plan.moves.len(), 2);
    assert_eq!([layout.spread().writes, plan.apply(&layout).spread().writes], [100.0, 0.0]);
    assert_eq!(checked(&Layout { traffic: false, ..layout.clone() }).moves, []);
    assert_eq!(checked(&Layout { repair_only: true, ..layout }).moves, []);
}

#[test]
fn small_gains_need_no_plan() {
    for rates in [[0; 4], [52, 52, 48, 48], [1000, 20, 0, 0]] {
        assert_eq!(checked(&pair(rates)).moves, [], "{rates:?}");
    }
}

#[test]
fn generated_layouts_end_even_and_stay_so() {
    let mut excess = Vec::new();
    for seed in 1..=15 {
        let layout = Layout { traffic: true, ..generate::written(seed) };
        let first = checked(&layout);
        // The last two targets concern copies, which traffic does not affect.
        for ((name, limit), value) in
            TARGETS.into_iter().take(5).zip(Checker::new(&layout).score(&first.moves))
        {
            assert!(value <= limit, "seed {seed}: {name} is {value}");
        }
        let after = first.apply(&layout);
        excess.push(after.spread().writes);
        for next in
            [Layout { traffic: false, ..after.clone() }, generate::jitter(&mut Random(seed), after)]
        {
            assert_eq!(plan(&next).expect("a plan").moves, [], "seed {seed}");
        }
    }
    excess.sort_by(f64::total_cmp);
    assert!(excess[excess.len() / 2] <= 5.0, "{excess:?}");
}

#[test]
fn awkward_layouts_are_only_reordered_among_active_brokers() {
    for seed in 0..1500 {
        let mut random = Random(seed);
        let mut layout = awkward::layout(&mut random);
        layout.brokers.iter_mut().for_each(|it| it.capacity = None);
        layout.partitions.iter_mut().for_each(|it| it.write_rate = 1 << random.below(12));
        let Ok(before) = plan(&layout).map(|it| it.apply(&layout)) else { continue };
        let after = checked(&Layout { traffic: true, ..layout.clone() }).apply(&layout);
        assert_eq!(plan(&after).expect("a plan").moves, [], "seed {seed}");
        assert!(after.spread().writes <= before.spread().writes, "seed {seed}");
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            assert_eq!(BTreeSet::from_iter(&old.replicas), BTreeSet::from_iter(&new.replicas));
            for held in layout.brokers.iter().filter(|it| it.state == BrokerState::Held) {
                assert_eq!(old.replicas[0] == held.id, new.replicas[0] == held.id, "seed {seed}");
            }
        }
    }
}
