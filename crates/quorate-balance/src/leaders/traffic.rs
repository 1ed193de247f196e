//! Evens out the writes that the brokers lead, by exchanging busy and idle leaderships.
//!
//! No exchange breaks rule 6 or makes the brokers' totals less even. Topics become less even only
//! within the tolerance of a balanced layout, so a later rebalance undoes nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Aim, Leaders, MISPLACED_PERCENT};
use crate::shares::{BALANCED_PERCENT, Band};

/// The search relieves the brokers above this multiple of the mean. The distance to
/// [`BALANCED_PERCENT`] absorbs the noise of the next measurement.
const TARGET: f64 = 1.02;
/// A result must lower an excessive load by this fraction, which is more than noise can offer.
const MIN_RELIEF: f64 = 0.025;
/// The first round must gain this fraction of the busiest broker's excess. Where a large excess has to
/// stay, noise would otherwise keep offering small improvements.
const MIN_PROGRESS: f64 = 0.2;
/// An exchange moves at least this fraction of the mean partition's writes.
const MIN_TRANSFER: f64 = 0.1;
/// Misplacing a leader within its topic costs as much as reordering so many partitions.
const MISPLACED_PRICE: f64 = 8.0;
/// How many partitions are tried on each side of the ideal write rate.
const SAMPLE: usize = 12;
/// A broker takes the best exchange among so many partners that offer one.
const ENOUGH_PARTNERS: usize = 4;
/// Bounds the repetitions of the search.
const MAX_ROUNDS: usize = 16;

/// A partition, with its old and its new leader.
type Handover = (usize, usize, usize);

/// Partitions, sorted by their write rates.
type ByRate = BTreeSet<(i64, usize)>;

struct Traffic<'a> {
    leaders: Leaders<'a>,
    /// By broker.
    writes: Vec<i64>,
    /// The partitions that may be handed over, by their old and their new leader.
    offers: Vec<BTreeMap<usize, ByRate>>,
    /// Each topic's leaders above and below the brokers' bands.
    outside: Vec<[f64; 2]>,
    /// How many more leaders may be misplaced within their topics.
    allowance: f64,
    min_transfer: f64,
}

/// Repeats the search until it brings too little relief, and discards that round. A second plan
/// starts with the same round, and so changes nothing.
pub(super) fn even_out(leaders: &mut Leaders) {
    let nodes = &leaders.cluster.nodes;
    let active: Vec<usize> = (0..nodes.len()).filter(|&b| nodes[b].is_active).collect();
    let ranked = |leaders: &Leaders| {
        let writes = leaders.writes();
        let mut loads: Vec<f64> = active.iter().map(|&b| writes[b] as f64).collect();
        loads.sort_by(|x, y| y.total_cmp(x));
        loads
    };
    for round in 0..MAX_ROUNDS {
        let mut excessive = ranked(leaders);
        let mean = excessive.iter().sum::<f64>() / active.len() as f64;
        excessive.retain(|&load| load > mean * (1.0 + BALANCED_PERCENT / 100.0));
        if excessive.is_empty() {
            return;
        }
        let mut next = Traffic::new(leaders.clone()).relieve(&active, TARGET * mean);
        // In an unbalanced layout, exchanges may open paths that a later plan would use.
        next.spread_crowded_topics();
        next.balance();
        let after = ranked(&next);
        let progress = if round == 0 { MIN_PROGRESS * (excessive[0] - mean) } else { 0.0 };
        let is_relieved = |(old, new): (&f64, &f64)| old - new >= progress.max(MIN_RELIEF * old);
        if after[0] > excessive[0] || !excessive.iter().zip(&after).any(is_relieved) {
            return;
        }
        *leaders = next;
    }
}

impl Leaders<'_> {
    fn rate(&self, p: usize) -> i64 {
        self.cluster.input(p).write_rate.cast_signed()
    }

    fn writes(&self) -> Vec<i64> {
        let mut writes = vec![0; self.totals.len()];
        for (p, leader) in self.chosen.iter().enumerate() {
            leader.iter().for_each(|&b| writes[b] += self.rate(p));
        }
        writes
    }
}

impl<'a> Traffic<'a> {
    fn new(leaders: Leaders<'a>) -> Self {
        let (writes, count) = (leaders.writes(), leaders.chosen.len());
        let outside =
            |t: usize| leaders.topics[t].outside(writes.len(), |_| leaders.topic_share(t));
        let unused = MISPLACED_PERCENT * count as f64 / 100.0 - leaders.misplaced();
        let mut traffic = Traffic {
            offers: vec![BTreeMap::new(); writes.len()],
            outside: (0..leaders.topics.len()).map(outside).collect(),
            allowance: if leaders.is_balanced() { unused } else { 0.0 },
            min_transfer: MIN_TRANSFER * writes.iter().sum::<i64>() as f64 / count as f64,
            writes,
            leaders,
        };
        (0..count).for_each(|p| traffic.update_offers(p, ByRate::insert));
        traffic
    }

    fn update_offers(&mut self, p: usize, update: fn(&mut ByRate, (i64, usize)) -> bool) {
        let Some(a) = self.leaders.chosen[p].filter(|_| self.leaders.is_open(p)) else { return };
        for b in self.leaders.cluster.candidates(p).filter(|&b| b != a) {
            update(self.offers[a].entry(b).or_default(), (self.leaders.rate(p), p));
        }
    }

    /// Relieves the busiest broker, until none above `target` has a useful exchange.
    fn relieve(mut self, active: &[usize], target: f64) -> Leaders<'a> {
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            let mut sources = active.to_vec();
            while let Some(&a) = sources.iter().max_by_key(|&&a| self.writes[a])
                && self.writes[a] as f64 > target
            {
                match self.best_exchange(a) {
                    Some(exchange) => {
                        exchange.into_iter().for_each(|handover| self.apply(handover));
                        has_changed = true;
                    }
                    None => sources.retain(|&b| b != a),
                }
            }
        }
        self.leaders
    }

    /// Finds a busy partition for `a` to hand over, alone or in return for a less busy one.
    fn best_exchange(&self, a: usize) -> Option<Vec<Handover>> {
        let mut partners: Vec<_> = self.offers[a].iter().collect();
        partners.sort_by_key(|&(&b, _)| self.writes[b]);
        let exchanges = partners.into_iter().filter_map(|(&b, offers)| {
            let gap = Some(self.writes[a] - self.writes[b]).filter(|&gap| gap > 0)?;
            let (mut best, mut highest) = (None, 0.0);
            let mut consider = |transfer: i64, exchange: &[Handover]| {
                // The sum of the squared loads falls by twice this product.
                let gain = transfer as f64 * (gap - transfer) as f64;
                if transfer.min(gap - transfer) as f64 >= self.min_transfer
                    && gain > highest
                    && let Some(price) = self.price(exchange)
                    && gain / price > highest
                {
                    (best, highest) = (Some(exchange.to_vec()), gain / price);
                }
            };
            for (ours, p) in near(offers, gap / 2) {
                consider(ours, &[(p, a, b)]);
                let returns = self.offers[b].get(&a).into_iter();
                for (theirs, q) in returns.flat_map(|it| near(it, ours - gap / 2)) {
                    consider(ours - theirs, &[(p, a, b), (q, b, a)]);
                }
            }
            Some((highest, best?))
        });
        exchanges.take(ENOUGH_PARTNERS).max_by(|x, y| x.0.total_cmp(&y.0)).map(|it| it.1)
    }

    /// Returns the price of an exchange, which is at least 1, unless the exchange is forbidden.
    fn price(&self, exchange: &[Handover]) -> Option<f64> {
        let leaders = &self.leaders;
        let topic = |p: usize| leaders.cluster.parts[p].topic;
        let misplaced = match *exchange {
            [(_, a, b)] if leaders.cost(Aim::Totals, b, 0) > leaders.cost(Aim::Totals, a, -1) => {
                return None;
            }
            [(p, ..), (q, ..)] if topic(p) == topic(q) => 0.0,
            _ => exchange
                .iter()
                .map(|&(p, a, b)| {
                    leaders
                        .allows(Aim::TotalsOnly, topic(p), a, b)
                        .then(|| self.effect(topic(p), a, b).1)
                })
                .sum::<Option<f64>>()?,
        };
        (misplaced <= self.allowance)
            .then_some(exchange.len() as f64 + MISPLACED_PRICE * misplaced.max(0.0))
    }

    /// Returns a topic's `outside` after a handover, and the rise of its misplaced leaders.
    fn effect(&self, topic: usize, a: usize, b: usize) -> ([f64; 2], f64) {
        let share = self.leaders.topic_share(topic);
        let band = Band::between(share, share, true);
        let [mut above, mut below] = self.outside[topic];
        let before = above.max(below);
        for (broker, change) in [(a, -1), (b, 1)] {
            let count = self.leaders.topics[topic].get(broker);
            let [old, new] = [count, count + change].map(|it| band.excess(it.into()));
            above += new.max(0.0) - old.max(0.0);
            below += old.min(0.0) - new.min(0.0);
        }
        ([above, below], above.max(below) - before)
    }

    fn apply(&mut self, (p, a, b): Handover) {
        let topic = self.leaders.cluster.parts[p].topic;
        let (outside, misplaced) = self.effect(topic, a, b);
        self.outside[topic] = outside;
        self.allowance -= misplaced;
        self.writes[a] -= self.leaders.rate(p);
        self.writes[b] += self.leaders.rate(p);
        self.update_offers(p, |offers, offer| offers.remove(&offer));
        self.leaders.set(p, b);
        self.update_offers(p, ByRate::insert);
    }
}

/// Returns the partitions whose write rates are closest to `rate`.
fn near(offers: &ByRate, rate: i64) -> impl Iterator<Item = (i64, usize)> {
    let below = offers.range(..(rate, 0)).rev().take(SAMPLE);
    below.chain(offers.range((rate, 0)..).take(SAMPLE)).copied()
}
