//! Chooses the preferred leaders among the planned replicas.
//!
//! Two brokers may have no partition in common. Leadership then passes along a path, on which
//! every broker but the first and the last gains one leader and loses another.

mod traffic;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::cluster::Cluster;
use crate::shares::{BALANCED_PERCENT, Band, EPSILON, spread};
use crate::topics::{Counts, crowding, crowds, step_cost};

/// A path ends at the best broker that so many partitions offer, or else at the first useful one.
const ENOUGH_CHOICES: usize = 32;
/// In a balanced layout, evening out every topic would change at most this part of the leaders.
const MISPLACED_PERCENT: f64 = 2.0;

/// The measure that a path improves.
#[derive(Clone, Copy, PartialEq)]
enum Aim {
    /// Rule 6 for one topic, with partitions of that topic.
    Bound(usize),
    /// The spread of one topic, with partitions of that topic.
    Topic(usize),
    /// The brokers' totals, without making a topic less even.
    Totals,
    /// The brokers' totals, even at the expense of topics. A rebalance still keeps rule 6.
    TotalsOnly,
}

/// The partitions that each broker leads and may hand over.
type Led = BTreeMap<usize, BTreeSet<usize>>;

#[derive(Clone)]
struct Leaders<'a> {
    cluster: &'a Cluster<'a>,
    /// By partition. A pinned partition may have no leader among the remaining brokers.
    chosen: Vec<Option<usize>>,
    totals: Vec<i32>,
    topics: Vec<Counts>,
    share: f64,
    band: Band,
}

/// Returns the leader of each partition. Held brokers keep theirs, and get no others if avoidable.
pub(crate) fn choose(cluster: &Cluster) -> Vec<Option<usize>> {
    let (parts, brokers) = (&cluster.parts, cluster.nodes.len());
    let share = parts.len() as f64 / brokers as f64;
    let mut leaders = Leaders {
        cluster,
        chosen: vec![None; parts.len()],
        totals: vec![0; brokers],
        topics: cluster.topics.iter().map(|it| Counts::new(it.parts.len(), brokers)).collect(),
        share,
        band: Band::around(share, true),
    };
    for (p, part) in parts.iter().enumerate() {
        let leads = |b: &usize| cluster.input(p).replicas.first() == Some(&cluster.nodes[*b].id);
        let is_fixed = part.is_pinned || (cluster.layout.repair_only && !part.is_repaired);
        let replicas = part.replicas.iter().copied().filter(|b| is_fixed || !part.lost.contains(b));
        let other =
            replicas.clone().min_by_key(|&b| (!cluster.nodes[b].is_active, !part.is_copy(b)));
        if let Some(b) = replicas.clone().find(leads).or(other.filter(|_| !part.is_pinned)) {
            leaders.set(p, b);
        }
    }
    // Partitions that move anyway come first, which keeps the plan short.
    leaders.improve(|p| parts[p].is_repaired || parts[p].added().next().is_some());
    if !cluster.layout.repair_only {
        leaders.spread_crowded_topics();
        leaders.balance();
        if cluster.layout.traffic {
            traffic::even_out(&mut leaders);
        }
    }
    leaders.chosen
}

impl Leaders<'_> {
    fn set(&mut self, p: usize, b: usize) {
        let topic = &mut self.topics[self.cluster.parts[p].topic];
        if let Some(a) = self.chosen[p].replace(b) {
            self.totals[a] -= 1;
            topic.add(a, -1);
        }
        self.totals[b] += 1;
        topic.add(b, 1);
    }

    fn topic_share(&self, topic: usize) -> f64 {
        self.cluster.topics[topic].parts.len() as f64 / self.totals.len() as f64
    }

    fn crowding(&self, topic: usize, b: usize) -> f64 {
        crowding(self.topics[topic].get(b), self.topic_share(topic))
    }

    /// Returns whether `aim` lets a partition of a topic pass from `a` to `b`.
    fn allows(&self, aim: Aim, topic: usize, a: usize, b: usize) -> bool {
        match aim {
            Aim::Totals => {
                self.cost(Aim::Topic(topic), b, 0) <= self.cost(Aim::Topic(topic), a, -1)
            }
            Aim::TotalsOnly if !self.cluster.layout.repair_only => {
                !crowds(self.crowding(topic, a), self.crowding(topic, b))
            }
            _ => true,
        }
    }

    fn misplaced(&self) -> f64 {
        let topics =
            self.topics.iter().enumerate().filter(|it| !self.cluster.topics[it.0].is_pinned);
        topics.map(|(topic, it)| it.misplaced(self.totals.len(), |_| self.topic_share(topic))).sum()
    }

    fn is_balanced(&self) -> bool {
        let shares = vec![self.share; self.totals.len()];
        spread(&shares, true, |b| self.totals[b].into()) <= BALANCED_PERCENT
            && 100.0 * self.misplaced() <= MISPLACED_PERCENT * self.chosen.len() as f64
    }

    fn penalty(&self, total: i32) -> f64 {
        self.band.excess(total.into()).powi(2)
    }

    /// Lower is better, and the totals come before the topics.
    fn score(&self) -> (f64, f64) {
        (self.totals.iter().map(|&total| self.penalty(total)).sum(), self.misplaced())
    }

    /// Returns whether a partition's leader may change.
    fn is_open(&self, p: usize) -> bool {
        !self.cluster.parts[p].is_pinned
            && self.chosen[p].is_some_and(|b| self.cluster.nodes[b].is_active)
    }

    /// Satisfies rule 6 as far as the replicas allow. No later step makes a topic more crowded.
    fn spread_crowded_topics(&mut self) {
        for (topic, it) in self.cluster.topics.iter().enumerate() {
            let open: Vec<usize> = it.parts.clone().filter(|&p| self.is_open(p)).collect();
            if open.iter().filter_map(|&p| self.chosen[p]).any(|b| self.crowding(topic, b) > 0.0) {
                self.even_out(&open, Aim::Bound(topic));
            }
        }
    }

    fn balance(&mut self) {
        if !self.is_balanced() {
            self.improve(|_| true);
        }
    }

    /// Repeats a round until it is no improvement, and discards that round. A second plan starts
    /// with the same round, and so changes nothing.
    fn improve(&mut self, may_change: impl Fn(usize) -> bool) {
        let parts = &self.cluster.parts;
        let open: Vec<usize> =
            (0..parts.len()).filter(|&p| may_change(p) && self.is_open(p)).collect();
        loop {
            let mut next = self.clone();
            for topic in open.chunk_by(|&p, &q| parts[p].topic == parts[q].topic) {
                next.even_out(topic, Aim::Topic(parts[topic[0]].topic));
            }
            next.even_out(&open, Aim::Totals);
            next.even_out(&open, Aim::TotalsOnly);
            if next.score() >= self.score() {
                return;
            }
            *self = next;
        }
    }

    /// Returns the cost of a broker's next leader (0), or of the last one that it has (-1).
    fn cost(&self, aim: Aim, b: usize, offset: i32) -> f64 {
        match aim {
            Aim::Bound(topic) => (self.crowding(topic, b) + f64::from(offset + 1)).max(0.0),
            Aim::Topic(topic) => {
                let share = self.topic_share(topic);
                step_cost(self.topics[topic].get(b) + offset, share, share)
            }
            _ => self.penalty(self.totals[b] + offset + 1) - self.penalty(self.totals[b] + offset),
        }
    }

    /// Passes leadership from the most loaded brokers along paths, until there are none.
    fn even_out(&mut self, partitions: &[usize], aim: Aim) {
        let mut led = Led::new();
        for &p in partitions {
            for b in self.cluster.candidates(p) {
                led.entry(b).or_default().extend((self.chosen[p] == Some(b)).then_some(p));
            }
        }
        let mut sources: Vec<usize> = led.keys().copied().collect();
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            let gain = |b: usize| self.cost(aim, b, -1);
            sources.sort_by(|&a, &b| {
                gain(b).total_cmp(&gain(a)).then(self.totals[b].cmp(&self.totals[a]))
            });
            let lowest = sources.iter().map(|&b| self.cost(aim, b, 0)).fold(f64::MAX, f64::min);
            let (mut exhausted, mut least_gain) = (BTreeSet::new(), lowest + EPSILON);
            for &a in &sources {
                let gain = self.cost(aim, a, -1);
                if gain < least_gain || exhausted.contains(&a) {
                    continue;
                }
                for (p, from, to) in self.path(a, aim, &led, &mut exhausted) {
                    led.entry(from).or_default().remove(&p);
                    led.entry(to).or_default().insert(p);
                    self.set(p, to);
                    has_changed = true;
                    // Brokers with much less to gain wait until the most loaded ones are done.
                    least_gain = least_gain.max(gain - gain.abs() / 2.0);
                }
            }
        }
    }

    /// Finds a shortest useful path, as partitions with their old and new leaders. The brokers that
    /// a failed search reaches are `exhausted`: they cannot help a less loaded source either.
    fn path(
        &self,
        source: usize,
        aim: Aim,
        led: &Led,
        exhausted: &mut BTreeSet<usize>,
    ) -> Vec<(usize, usize, usize)> {
        let gain = self.cost(aim, source, -1) - EPSILON;
        let mut reached = BTreeMap::from([(source, None)]);
        let mut queue = VecDeque::from([source]);
        while let Some(a) = queue.pop_front() {
            let mut best = None;
            for (tried, &p) in led[&a].iter().enumerate() {
                let topic = self.cluster.parts[p].topic;
                for b in self.cluster.candidates(p).filter(|&b| b != a) {
                    if reached.contains_key(&b)
                        || exhausted.contains(&b)
                        || !self.allows(aim, topic, a, b)
                    {
                        continue;
                    }
                    reached.insert(b, Some((p, a, b)));
                    queue.push_back(b);
                    let end = (self.cost(aim, b, 0), self.totals[b], b);
                    if end.0 < gain && best.is_none_or(|best| end < best) {
                        best = Some(end);
                    }
                }
                if best.is_some() && tried >= ENOUGH_CHOICES {
                    break;
                }
            }
            if let Some((_, _, end)) = best {
                return std::iter::successors(reached[&end], |step| reached[&step.1]).collect();
            }
        }
        exhausted.extend(reached.into_keys());
        Vec::new()
    }
}
