//! Rule 6, and rebalances of some topics only.

use quorate_balance::Layout;

use crate::check::Checker;
use crate::checked;
use crate::generate::{self, broker, id, partition};

fn add(layout: &mut Layout, topic: &str, count: usize, replicas: impl Fn(usize) -> [usize; 3]) {
    let new = |i| partition(topic.into(), i, replicas(i).map(|b| id(b % 12)).to_vec(), 100);
    layout.partitions.extend((0..count).map(new));
}

/// Returns 12 brokers with 3,000 even partitions.
fn even() -> Layout {
    let mut layout = Layout::default();
    layout.brokers.extend((0..12).map(|b| broker(b, None)));
    (0..50).for_each(|t| add(&mut layout, &format!("t{t}"), 60, |i| [i, i + 1, i + 2]));
    layout
}

#[track_caller]
fn assert_only_the_last_topic_is_spread(layout: &Layout) {
    let (checker, moves) = (Checker::new(layout), checked(layout).moves);
    assert!(checker.rules(&[]).is_err_and(|it| it.starts_with("rule 6")));
    assert!(checker.crowding(&moves) <= 1.0);
    assert!(moves.iter().all(|it| it.index >= 3000), "{moves:?}");
}

#[test]
fn a_topic_on_three_brokers_is_spread() {
    let mut layout = even();
    add(&mut layout, "crowded", 24, |i| [i, i + 1, i + 2].map(|b| b % 3));
    assert_only_the_last_topic_is_spread(&layout);
}

#[test]
fn a_topic_that_one_broker_leads_is_spread() {
    let mut layout = even();
    add(&mut layout, "crowded", 12, |i| [0, 1 + 2 * i % 11, 1 + (2 * i + 1) % 11]);
    assert_only_the_last_topic_is_spread(&layout);
}

#[test]
fn crowded_leaders_on_even_replicas_are_spread() {
    let mut layout = even();
    add(&mut layout, "crowded", 12, |i| [3 * i, 3 * i + 1, 3 * i + 2]);
    assert_only_the_last_topic_is_spread(&layout);
}

#[test]
fn a_broker_at_the_bound_makes_way() {
    // Two crowded brokers have only replicas that must stay in their rack, which is at the bound.
    let layout = generate::written(92);
    assert!(Checker::new(&layout).crowding(&checked(&layout).moves) <= 1.0);
}

#[test]
fn pinned_crowded_topics_move_no_others() {
    let mut layout = even();
    // This unevenness is within the tolerance, but any search would remove it.
    layout.partitions[0].replicas = vec![3, 4, 5];
    (0..12).for_each(|b| add(&mut layout, &format!("pinned{b}"), 24, |_| [b, b + 1, b + 2]));
    layout.partitions[3000..].iter_mut().for_each(|it| it.pinned = true);
    assert_eq!(checked(&layout).moves, []);
}

#[test]
fn selected_topics_do_not_make_up_for_pinned_ones() {
    let mut layout = even();
    layout.brokers.push(broker(12, None));
    layout.partitions[60..].iter_mut().for_each(|it| it.pinned = true);
    let new = checked(&layout).apply(&layout).loads()[&12];
    assert!((13..=15).contains(&new.replicas) && (4..=6).contains(&new.leaders), "{new:?}");
    for seed in 1..=15 {
        let mut layout = generate::scored(seed);
        layout
            .partitions
            .iter_mut()
            .for_each(|it| it.pinned = !it.topic.ends_with(['0', '1', '2']));
        assert!(Checker::new(&layout).crowding(&checked(&layout).moves) <= 1.0, "seed {seed}");
    }
}
