//! Seeded layouts, for the tests and for `cargo xtask bench balance`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use quorate_balance::{Broker, BrokerState, Layout, Partition};

/// The seeds of the layouts that must meet the targets.
pub(crate) const SEEDS: RangeInclusive<u64> = 1..=50;

/// The SplitMix64 generator.
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed >> 32) as usize % end
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    pub(crate) fn shuffle<T>(&mut self, items: &mut [T]) {
        (1..items.len()).for_each(|i| items.swap(i, self.below(i + 1)));
    }

    /// Multiplies `median` by a log-normal factor.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    fn size(&mut self, median: u64, sigma: f64) -> u64 {
        let normal = (0..12).map(|_| self.below(10_001) as f64 / 1e4).sum::<f64>() - 6.0;
        (median as f64 * (sigma * normal).exp()) as u64
    }
}

/// Why a layout needs a plan.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    /// Some brokers are new and empty.
    Growth,
    /// The same, and the first rack is twice as large as the others.
    UnevenRacks,
    /// The replicas were placed without regard to racks.
    ViolatedRacks,
    /// The replicas were placed at random, and some brokers were preferred.
    Skew,
    /// One broker is draining, one is dead, and one is new.
    Replacement,
}

pub(crate) fn id(index: usize) -> i32 {
    index.try_into().expect("a small index")
}

pub(crate) fn broker(index: usize, rack: Option<usize>) -> Broker {
    let rack = rack.map(|rack| format!("r{rack}"));
    Broker { id: id(index), rack, state: BrokerState::Active, capacity: None }
}

pub(crate) fn partition(topic: Arc<str>, index: usize, replicas: Vec<i32>, size: u64) -> Partition {
    let (partition, lost) = (id(index), Vec::new());
    Partition { topic, partition, replicas, size, write_rate: 0, lost, pinned: false }
}

/// Returns a layout of 6 to 40 brokers. The kinds take turns.
pub(crate) fn scored(seed: u64) -> Layout {
    let mut random = Random(seed);
    let brokers = 6 + random.below(35);
    of_size(&mut random, seed, brokers)
}

/// Returns a layout of 6, 12 or 30 brokers with write rates.
pub(crate) fn written(seed: u64) -> Layout {
    let mut random = Random(seed);
    let mut layout = of_size(&mut random, seed, [6, 12, 30][(seed % 3) as usize]);
    add_writes(&mut random, &mut layout);
    layout
}

/// Derives write rates from the log-normal sizes, and a retention of 6 hours to 30 days by topic.
pub(crate) fn add_writes(random: &mut Random, layout: &mut Layout) {
    for topic in layout.partitions.chunk_by_mut(|one, other| one.topic == other.topic) {
        let hours = random.pick(&[6, 24, 72, 168, 168, 720]);
        topic.iter_mut().for_each(|it| it.write_rate = it.size / (hours * 3600));
    }
}

/// Changes every write rate by up to 2 %, as a second measurement would.
pub(crate) fn jitter(random: &mut Random, mut layout: Layout) -> Layout {
    for it in &mut layout.partitions {
        it.write_rate = it.write_rate * (980 + random.below(41) as u64) / 1000;
    }
    layout
}

fn of_size(random: &mut Random, seed: u64, brokers: usize) -> Layout {
    use Kind::*;
    let kind = [Growth, UnevenRacks, ViolatedRacks, Skew, Replacement][(seed % 5) as usize];
    let racks = match kind {
        UnevenRacks | ViolatedRacks => random.pick(&[2, 3, 3, 4]),
        _ => random.pick(&[1, 2, 3, 3, 4]),
    };
    let partitions = brokers * (20 + random.below(60));
    layout(random, kind, brokers, racks, partitions)
}

/// Returns a layout with mixed factors, and sizes that vary between and within topics.
pub(crate) fn layout(
    random: &mut Random,
    kind: Kind,
    brokers: usize,
    racks: usize,
    partitions: usize,
) -> Layout {
    let rack = |b: usize| b % (racks + usize::from(kind == Kind::UnevenRacks)) % racks;
    let mut layout = Layout::default();
    layout.brokers.extend((0..brokers).map(|b| broker(b, (racks > 1).then_some(rack(b)))));
    let old = match kind {
        Kind::Growth | Kind::UnevenRacks => {
            brokers - (brokers * (10 + random.below(31)) / 100).max(1)
        }
        Kind::Replacement => {
            layout.brokers[0].state = BrokerState::Draining;
            layout.brokers[1].state = BrokerState::Dead;
            brokers - 1
        }
        Kind::ViolatedRacks | Kind::Skew => brokers,
    };
    let mut groups = vec![Vec::new(); if kind == Kind::ViolatedRacks { 1 } else { racks }];
    let group_count = groups.len();
    (0..old).for_each(|b| groups[rack(b) % group_count].push(id(b)));
    while layout.partitions.len() < partitions {
        let topic: Arc<str> = format!("t{}", layout.partitions.len()).into();
        let count = random.pick(&[1, 3, 6, 8, 12, 12, 24, 32, 50, 100, 200]);
        let (factor, median) =
            (random.pick(&[1, 2, 2, 3, 3, 3, 3, 3, 3, 4]), random.size(1 << 28, 1.2));
        if kind != Kind::Skew {
            groups.iter_mut().for_each(|group| random.shuffle(group));
        }
        // Like Kafka, take racks in turn, and the brokers of each rack in turn.
        let (mut turns, first) = (vec![0; group_count], random.below(group_count));
        for index in 0..count.min(partitions - layout.partitions.len()) {
            let (mut replicas, mut g) = (Vec::new(), (first + index) % group_count);
            while replicas.len() < factor {
                let len = groups[g].len();
                turns[g] = match kind {
                    Kind::Skew => random.below(len).min(random.below(2 * len)),
                    _ => turns[g] + 1,
                };
                let mut candidates = (0..len).map(|i| groups[g][(turns[g] + i) % len]);
                let next = candidates.find(|id| !replicas.contains(id));
                replicas.extend(next);
                g = (g + 1) % group_count;
            }
            let size = random.size(median, 0.5);
            layout.partitions.push(partition(topic.clone(), index, replicas, size));
        }
    }
    // The targets assume that no partition exceeds about a tenth of a broker's bytes.
    let total: u64 = layout.partitions.iter().map(|it| it.size * it.replicas.len() as u64).sum();
    layout.partitions.iter_mut().for_each(|it| it.size = it.size.min(total / brokers as u64 / 12));
    layout
}
