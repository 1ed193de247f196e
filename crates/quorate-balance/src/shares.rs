//! Each broker's share of the load, and distances from it.

use std::collections::BTreeMap;

use crate::Broker;

/// Differences below this are rounding errors.
pub(crate) const EPSILON: f64 = 1e-6;

/// A spread up to this needs no plan.
pub(crate) const BALANCED_PERCENT: f64 = 5.0;

/// Plans aim for this fraction around a share, so that a little growth needs no new plan.
const TOLERANCE: f64 = 0.03;

/// The shares of the remaining brokers.
pub(crate) struct Shares {
    /// The brokers of each rack.
    pub(crate) racks: Vec<Vec<usize>>,
    pub(crate) replicas: Vec<f64>,
    pub(crate) bytes: Vec<f64>,
    /// Each broker's class. Brokers in racks of the same size have the same shares.
    classes: Vec<usize>,
    /// A broker's share of one partition, by replication factor and class.
    fractions: Vec<Vec<f64>>,
}

impl Shares {
    /// Divides partitions, given by replication factor and size.
    pub(crate) fn new(brokers: &[&Broker], partitions: impl Iterator<Item = (usize, u64)>) -> Self {
        let count = brokers.len();
        let mut racks: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (b, broker) in brokers.iter().enumerate() {
            racks.entry(&broker.rack).or_default().push(b);
        }
        let mut sizes: Vec<usize> = racks.values().map(Vec::len).collect();
        sizes.sort_unstable();
        let sizes: Vec<_> = sizes.chunk_by(usize::eq).map(|it| (it[0], it.len())).collect();
        let class = |it: &&Broker| sizes.partition_point(|size| size.0 < racks[&it.rack].len());
        let mut shares = Shares {
            classes: brokers.iter().map(class).collect(),
            racks: racks.into_values().collect(),
            replicas: vec![0.0; count],
            bytes: vec![0.0; count],
            fractions: vec![Vec::new(); count + 1],
        };
        let mut totals = vec![(0u64, 0u128); count + 1];
        for (factor, size) in partitions {
            let total = &mut totals[factor.min(count)];
            *total = (total.0 + 1, total.1 + u128::from(size));
        }
        for (factor, total) in totals.iter().enumerate().filter(|(_, total)| total.0 > 0) {
            shares.fractions[factor] = divide(factor, &sizes);
            for b in 0..count {
                let fraction = shares.fraction(factor, b);
                shares.replicas[b] += fraction * total.0 as f64;
                shares.bytes[b] += fraction * total.1 as f64;
            }
        }
        shares
    }

    /// Returns a broker's share of one partition, for a factor that [`Shares::new`] was given.
    pub(crate) fn fraction(&self, factor: usize, b: usize) -> f64 {
        self.fractions[factor.min(self.classes.len())][self.classes[b]]
    }
}

/// Divides one partition. `sizes` has each rack size, with the number of such racks.
fn divide(factor: usize, sizes: &[(usize, usize)]) -> Vec<f64> {
    // Every rack has `level` replicas or one more, as far as it has the brokers.
    let filled = |level| sizes.iter().map(|&(size, racks)| size.min(level) * racks).sum::<usize>();
    let level = (1..=factor).take_while(|&level| filled(level) <= factor).count();
    let of_rack = |size: usize, fraction: f64| {
        (fraction * size as f64).clamp(size.min(level) as f64, size.min(level + 1) as f64)
    };
    let (mut low, mut high) = (0.0, 1.0);
    for _ in 0..64 {
        let middle = f64::midpoint(low, high);
        let sum: f64 =
            sizes.iter().map(|&(size, racks)| of_rack(size, middle) * racks as f64).sum();
        *(if sum < factor as f64 { &mut low } else { &mut high }) = middle;
    }
    sizes.iter().map(|&(size, _)| of_rack(size, low) / size as f64).collect()
}

/// A range of acceptable loads.
#[derive(Clone, Copy)]
pub(crate) struct Band {
    pub(crate) low: f64,
    pub(crate) high: f64,
}

impl Band {
    /// Returns the band between two loads, rounded outwards for counts.
    pub(crate) fn between(a: f64, b: f64, is_count: bool) -> Band {
        match is_count {
            true => Band { low: (a.min(b) + EPSILON).floor(), high: (a.max(b) - EPSILON).ceil() },
            false => Band { low: a.min(b), high: a.max(b) },
        }
    }

    /// Returns the band that plans aim for.
    pub(crate) fn around(share: f64, is_count: bool) -> Band {
        let (low, high) = (share * (1.0 - TOLERANCE), share * (1.0 + TOLERANCE));
        match is_count {
            true => Band::between(low.ceil().min(share), high.floor().max(share), true),
            false => Band { low, high },
        }
    }

    /// Returns how far a load is above the band, or a negative number if it is below.
    pub(crate) fn excess(self, load: f64) -> f64 {
        if load > self.high {
            load - self.high
        } else if load < self.low {
            load - self.low
        } else {
            0.0
        }
    }
}

/// Returns one measure of [`Spread`](crate::Spread).
pub(crate) fn spread(shares: &[f64], is_count: bool, load: impl Fn(usize) -> f64) -> f64 {
    let mean = shares.iter().sum::<f64>() / shares.len() as f64;
    let percent = |(b, &share): (usize, &f64)| {
        let fraction = Band::between(share, mean, is_count).excess(load(b)).abs() / share;
        if share > 0.0 && fraction > EPSILON * EPSILON { 100.0 * fraction } else { 0.0 }
    };
    shares.iter().enumerate().map(percent).fold(0.0, f64::max)
}
