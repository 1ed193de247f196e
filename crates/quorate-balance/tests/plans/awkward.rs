//! The rules on small random layouts that combine every awkward feature.

use quorate_balance::BrokerState::{Active, Dead, Draining, Held};
use quorate_balance::{Error, Layout, Partition, plan};

use crate::check::Checker;
use crate::generate::{Random, broker, id, partition};

pub(crate) fn layout(random: &mut Random) -> Layout {
    let (brokers, racks) = (1 + random.below(8), 1 + random.below(4));
    let mut layout = Layout { repair_only: random.below(3) == 0, ..Layout::default() };
    for b in 0..brokers {
        layout.brokers.push(broker(b, random.below(racks).checked_sub(1)));
        if random.below(3) == 0 {
            layout.brokers[b].state = random.pick(&[Active, Held, Draining, Dead]);
        }
    }
    let mut ids: Vec<i32> = (0..brokers - random.below(brokers.div_ceil(2))).map(id).collect();
    let sizes = random.pick(&[1, 3, 100, 100_000]);
    for topic in (0..1 + random.below(4)).map(|it| format!("t{it}")) {
        let factor = 1 + random.below(3);
        for index in 0..1 + random.below(10) {
            random.shuffle(&mut ids);
            let count = ids.len().min(factor + usize::from(random.below(20) == 0));
            let size = random.below(sizes) as u64 * if random.below(60) == 0 { 1000 } else { 1 };
            let (topic, replicas) = (topic.as_str().into(), ids[..count].to_vec());
            let pinned = random.below(15) == 0;
            layout.partitions.push(Partition { pinned, ..partition(topic, index, replicas, size) });
        }
        if random.below(6) == 0 {
            layout.replication_factors.insert(topic, 1 + random.below(4));
        }
    }
    if random.below(2) == 0 {
        let mean = layout.loads().values().map(|it| it.bytes).sum::<u64>() / brokers as u64;
        for broker in &mut layout.brokers {
            broker.capacity = Some(mean * random.pick(&[90, 120, 130, 150, 200, 400]) / 100);
        }
    }
    layout
}

#[test]
fn plans_follow_the_rules_and_errors_have_a_cause() {
    let (mut planned, mut continued) = (0, 0);
    for seed in 0..3000 {
        let mut random = Random(seed);
        let layout = layout(&mut random);
        let (checker, all) = (Checker::new(&layout), &layout.partitions);
        let first = match plan(&layout) {
            Ok(plan) => plan,
            Err(error) => {
                let open = all.iter().filter(|it| !it.pinned && !checker.is_unavailable(it));
                let mut copies = open.map(|it| checker.fewest_copies(it));
                let has_cause = match error {
                    Error::NoSpace { .. } | Error::NoOrder { .. } => {
                        layout.brokers[0].capacity.is_some() && copies.any(|it| it != Some(0))
                    }
                    _ => copies.any(|it| it.is_none()),
                };
                assert!(has_cause, "seed {seed}: {error}");
                continue;
            }
        };
        planned += usize::from(!first.moves.is_empty());
        assert_eq!(checker.rules(&first.moves), Ok(()), "seed {seed}");
        let unavailable = (0..all.len()).filter(|&index| checker.is_unavailable(&all[index]));
        assert_eq!(first.unavailable, unavailable.collect::<Vec<_>>(), "seed {seed}");
        let second = plan(&first.apply(&layout)).expect("a second plan").moves;
        if !second.is_empty() {
            // This is allowed only if one plan with both parts would overfill a disk on the way.
            let mut both = first.moves.clone();
            both.retain(|it| second.iter().all(|later| later.index != it.index));
            both.extend(second.into_iter().filter(|it| it.replicas != all[it.index].replicas));
            assert!(checker.rules(&both).is_err_and(|it| it.ends_with("90 %")), "seed {seed}");
            continued += 1;
        }

        let mut shuffled = layout.clone();
        random.shuffle(&mut shuffled.brokers);
        random.shuffle(&mut shuffled.partitions);
        let again = plan(&shuffled).map(|it| it.to_kafka_json(&shuffled));
        assert_eq!(again, Ok(first.to_kafka_json(&layout)), "seed {seed}");
    }
    assert!(continued <= 3, "{continued} layouts needed two plans");
    assert!(planned > 1000, "only {planned} layouts had moves");
}
