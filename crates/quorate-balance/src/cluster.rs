//! The placement that is being planned, and the cost of changing it.
//!
//! Throughout the planner, `p` and `q` index [`Cluster::parts`], and `a` and `b` index
//! [`Cluster::nodes`]. Both are sorted, so the order of the input does not affect the plan.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::shares::{BALANCED_PERCENT, Band, Shares, spread};
use crate::topics::{Counts, crowding, step_cost};
use crate::{BrokerState, Layout, Move, Partition};

/// The cost of the first replica outside a band. The relative distance is added for later ones.
const BASE_COST: f64 = 0.01;
/// The cost of exceeding the disk limit outweighs all others.
const FULL_COST: f64 = 1e4;
/// A replica outside its topic's band costs as much as one on a broker this far outside its bands.
const TOPIC_WEIGHT: f64 = 0.05;
/// A repair cannot correct the brokers' totals with other partitions, so those come first.
const REPAIR_TOPIC_WEIGHT: f64 = 0.001;

/// A load, or a change of it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) replicas: i64,
    pub(crate) bytes: i64,
    /// The partitions with one replica, whose leader changes only by a copy.
    singles: i64,
}

impl Usage {
    pub(crate) fn plus(self, times: i64, other: Usage) -> Usage {
        Usage {
            replicas: self.replicas + times * other.replicas,
            bytes: self.bytes + times * other.bytes,
            singles: self.singles + times * other.singles,
        }
    }
}

/// A convex penalty for a load outside its band, in units of an average replica.
#[derive(Clone, Copy)]
pub(crate) struct Goal {
    band: Band,
    linear: f64,
    quadratic: f64,
}

impl Goal {
    fn new(band: Band, share: f64, unit: f64) -> Goal {
        Goal { band, linear: BASE_COST / unit, quadratic: 0.5 / share.max(unit) / unit }
    }

    fn penalty(&self, load: i64) -> f64 {
        let distance = self.band.excess(load as f64).abs();
        distance * (self.linear + distance * self.quadratic)
    }

    /// Returns the most that each added unit can lower the penalty.
    pub(crate) fn demand(&self, load: i64) -> f64 {
        let missing = self.band.low - load as f64;
        if missing > 0.0 { self.linear + 2.0 * missing * self.quadratic } else { 0.0 }
    }
}

/// A remaining broker.
pub(crate) struct Node {
    pub(crate) id: i32,
    pub(crate) rack: usize,
    pub(crate) is_active: bool,
    pub(crate) usage: Usage,
    /// The bytes before the plan.
    pub(crate) initial: i64,
    /// The bytes that the plan copies to the broker.
    pub(crate) received: i64,
    /// 85 % of the capacity.
    pub(crate) limit: i64,
    /// 90 % of the capacity.
    pub(crate) peak_limit: i64,
    /// Whether new replicas may take the space that other moves free.
    reuses_space: bool,
    pub(crate) replicas: Goal,
    pub(crate) bytes: Goal,
    singles: Goal,
    /// The penalty of `usage`.
    penalty: f64,
}

impl Node {
    fn penalty_of(&self, usage: Usage) -> f64 {
        let full = match usage.bytes - self.limit {
            ..=0 => 0.0,
            over => FULL_COST * (1.0 + over as f64 * self.bytes.linear),
        };
        let counts = self.replicas.penalty(usage.replicas) + self.singles.penalty(usage.singles);
        full + counts + self.bytes.penalty(usage.bytes)
    }

    /// Returns how the penalty changes if the broker gains (1) or loses (-1) a load.
    pub(crate) fn cost(&self, sign: i64, load: Usage) -> f64 {
        self.penalty_of(self.usage.plus(sign, load)) - self.penalty
    }

    /// Returns the bytes that the broker can still receive, after losing `freed` bytes.
    pub(crate) fn free(&self, freed: i64) -> i64 {
        let free = self.limit - (self.usage.bytes - freed);
        match self.reuses_space {
            true => free,
            false => free.min(self.peak_limit - self.initial - self.received),
        }
    }

    /// Returns whether the broker has a problem that a swap can solve. Bytes that miss their band
    /// by up to 1 % are not worth two copies.
    pub(crate) fn needs_swap(&self) -> bool {
        let band = self.bytes.band;
        band.excess(self.usage.bytes as f64).abs() > 0.01 * band.low
            || self.singles.penalty(self.usage.singles) > 0.0
            || self.is_full()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.usage.bytes > self.limit
    }

    /// Returns whether the broker receives bytes that it has no space for.
    pub(crate) fn is_overcommitted(&self) -> bool {
        self.received > 0 && self.is_full()
    }
}

/// A partition with a replica that is neither dead nor lost.
pub(crate) struct Part {
    /// The index in the layout.
    index: usize,
    pub(crate) topic: usize,
    pub(crate) factor: usize,
    pub(crate) size: i64,
    /// The remaining brokers before the plan, in their order.
    pub(crate) original: Vec<usize>,
    /// The planned brokers, sorted.
    pub(crate) replicas: Vec<usize>,
    /// The brokers that lost their copy. They hold no bytes of it, and cannot get a new one.
    pub(crate) lost: Vec<usize>,
    pub(crate) is_pinned: bool,
    /// Whether the partition broke rule 1 or 2.
    pub(crate) is_repaired: bool,
}

impl Part {
    pub(crate) fn usage(&self) -> Usage {
        Usage { replicas: 1, bytes: self.size, singles: (self.factor == 1).into() }
    }

    pub(crate) fn size_on(&self, b: usize) -> i64 {
        if self.lost.contains(&b) { 0 } else { self.size }
    }

    /// Returns whether a replica on this broker has to be copied.
    pub(crate) fn is_copy(&self, b: usize) -> bool {
        !self.original.contains(&b)
    }

    pub(crate) fn added(&self) -> impl Iterator<Item = usize> {
        self.replicas.iter().copied().filter(|&b| self.is_copy(b))
    }

    /// Returns the brokers that give up an intact replica.
    pub(crate) fn removed(&self) -> impl Iterator<Item = usize> {
        let intact = self.original.iter().copied().filter(|b| !self.lost.contains(b));
        intact.filter(|b| self.replicas.binary_search(b).is_err())
    }
}

/// The partitions of a topic, and its replicas per broker.
pub(crate) struct Topic {
    pub(crate) parts: Range<usize>,
    pub(crate) counts: Counts,
    /// Whether all partitions are pinned. The topic's spread is then no reason for a plan.
    pub(crate) is_pinned: bool,
    /// Each replication factor, with its number of partitions.
    factors: Vec<(usize, f64)>,
    /// The mean replicas per broker.
    mean: f64,
    /// Grows with the size of the partitions, as the price of a copy does.
    weight: f64,
}

/// The remaining brokers, and the partitions on them.
pub(crate) struct Cluster<'a> {
    pub(crate) layout: &'a Layout,
    pub(crate) nodes: Vec<Node>,
    pub(crate) parts: Vec<Part>,
    pub(crate) topics: Vec<Topic>,
    pub(crate) shares: Shares,
    /// The mean size of a replica, but at least 1.
    pub(crate) mean_size: f64,
    pub(crate) unavailable: Vec<usize>,
}

impl<'a> Cluster<'a> {
    /// Indexes a valid layout.
    pub(crate) fn new(layout: &'a Layout, no_reuse: &[i32]) -> Cluster<'a> {
        let (brokers, dead, all) = (layout.remaining(), layout.dead(), &layout.partitions);
        let (unavailable, mut sorted): (Vec<_>, Vec<_>) =
            (0..all.len()).partition(|&index| all[index].is_unavailable(&dead));
        sorted.sort_by_key(|&index| (&all[index].topic, all[index].partition));
        let mut parts = Vec::with_capacity(sorted.len());
        for (topic, indexes) in sorted.chunk_by(|&i, &j| all[i].topic == all[j].topic).enumerate() {
            parts.extend(indexes.iter().map(|&index| {
                let it = &all[index];
                let find = |id| brokers.binary_search_by_key(id, |broker| broker.id).ok();
                let original: Vec<usize> = it.replicas.iter().filter_map(find).collect();
                Part {
                    index,
                    topic,
                    factor: if it.pinned { original.len() } else { layout.factor(it) },
                    size: it.size.cast_signed(),
                    replicas: Vec::with_capacity(original.len()),
                    original,
                    lost: it.lost.iter().filter_map(find).collect(),
                    is_pinned: it.pinned,
                    is_repaired: false,
                }
            }));
        }
        let shares = Shares::new(&brokers, parts.iter().map(|it| (it.factor, all[it.index].size)));
        let [bytes, replicas] = [&shares.bytes, &shares.replicas].map(|it| it.iter().sum::<f64>());
        let mean_size = (bytes / replicas.max(1.0)).max(1.0);
        let (nodes, topics) = (Vec::new(), Vec::new());
        let mut cluster = Cluster { layout, nodes, parts, topics, shares, mean_size, unavailable };
        cluster.add_nodes(no_reuse);
        cluster.add_topics();
        for p in 0..cluster.parts.len() {
            for b in cluster.parts[p].original.clone() {
                cluster.add(p, b);
                cluster.nodes[b].initial += cluster.parts[p].size_on(b);
            }
        }
        cluster
    }

    fn add_nodes(&mut self, no_reuse: &[i32]) {
        let brokers = self.layout.remaining();
        let leaders = self.parts.len() as f64 / brokers.len() as f64;
        for (b, broker) in brokers.iter().enumerate() {
            let capacity = u128::from(broker.capacity.unwrap_or(u64::MAX));
            let percent = |percent| i64::try_from(capacity * percent / 100).unwrap_or(i64::MAX);
            let (replicas, bytes) = (self.shares.replicas[b], self.shares.bytes[b]);
            let reachable = bytes.min(percent(85) as f64);
            let mut node = Node {
                id: broker.id,
                rack: 0,
                is_active: broker.state == BrokerState::Active,
                usage: Usage::default(),
                initial: 0,
                received: 0,
                limit: percent(85),
                peak_limit: percent(90),
                reuses_space: !no_reuse.contains(&broker.id),
                replicas: Goal::new(Band::around(replicas, true), replicas, 1.0),
                bytes: Goal::new(Band::around(reachable, false), bytes, self.mean_size),
                singles: Goal::new(Band { low: 0.0, ..Band::around(leaders, true) }, leaders, 1.0),
                penalty: 0.0,
            };
            node.penalty = node.penalty_of(node.usage);
            self.nodes.push(node);
        }
        for (rack, members) in self.shares.racks.iter().enumerate() {
            members.iter().for_each(|&b| self.nodes[b].rack = rack);
        }
    }

    fn add_topics(&mut self) {
        let weight = if self.layout.repair_only { REPAIR_TOPIC_WEIGHT } else { TOPIC_WEIGHT };
        let brokers = self.nodes.len();
        for parts in self.parts.chunk_by(|one, other| one.topic == other.topic) {
            let mut factors = BTreeMap::new();
            parts.iter().for_each(|part| *factors.entry(part.factor).or_default() += 1.0);
            let size = parts.iter().map(|part| part.size as f64).sum::<f64>() / parts.len() as f64;
            let replicas = parts.iter().map(|part| part.factor.min(brokers)).sum();
            let start = self.topics.last().map_or(0, |topic| topic.parts.end);
            self.topics.push(Topic {
                parts: start..start + parts.len(),
                counts: Counts::new(replicas, brokers),
                is_pinned: parts.iter().all(|part| part.is_pinned),
                mean: replicas as f64 / brokers as f64,
                factors: factors.into_iter().collect(),
                weight: weight * (1.0 + size / self.mean_size),
            });
        }
    }

    /// Returns a partition as the layout has it.
    pub(crate) fn input(&self, p: usize) -> &'a Partition {
        &self.layout.partitions[self.parts[p].index]
    }

    pub(crate) fn add(&mut self, p: usize, b: usize) {
        let replicas = &mut self.parts[p].replicas;
        replicas.insert(replicas.partition_point(|&other| other < b), b);
        self.count(p, b, 1);
    }

    pub(crate) fn remove(&mut self, p: usize, b: usize) {
        self.parts[p].replicas.retain(|&other| other != b);
        self.count(p, b, -1);
    }

    fn count(&mut self, p: usize, b: usize, sign: i32) {
        let (part, node) = (&self.parts[p], &mut self.nodes[b]);
        node.usage = node.usage.plus(sign.into(), Usage { bytes: part.size_on(b), ..part.usage() });
        node.penalty = node.penalty_of(node.usage);
        node.received += if part.is_copy(b) { i64::from(sign) * part.size } else { 0 };
        self.topics[part.topic].counts.add(b, sign);
    }

    fn topic_share(&self, topic: &Topic, b: usize) -> f64 {
        topic.factors.iter().map(|&(factor, count)| count * self.shares.fraction(factor, b)).sum()
    }

    /// Returns the [`crowding`] of a topic's replicas on a broker.
    pub(crate) fn crowding(&self, topic: usize, b: usize) -> f64 {
        let topic = &self.topics[topic];
        crowding(topic.counts.get(b), self.topic_share(topic, b))
    }

    /// Returns how a topic's penalty changes if a broker gains (1) or loses (-1) a replica.
    pub(crate) fn topic_cost(&self, topic: usize, b: usize, sign: i32) -> f64 {
        let topic = &self.topics[topic];
        let lower = topic.counts.get(b) + sign.min(0);
        f64::from(sign) * topic.weight * step_cost(lower, self.topic_share(topic, b), topic.mean)
    }

    /// Returns how all penalties change if a broker gains (1) or loses (-1) a replica.
    pub(crate) fn cost(&self, part: &Part, b: usize, sign: i32) -> f64 {
        self.nodes[b].cost(sign.into(), part.usage()) + self.topic_cost(part.topic, b, sign)
    }

    /// Returns the brokers that may become a partition's preferred leader.
    pub(crate) fn candidates(&self, p: usize) -> impl Iterator<Item = usize> {
        let Part { replicas, lost, .. } = &self.parts[p];
        replicas.iter().copied().filter(|b| self.nodes[*b].is_active && !lost.contains(b))
    }

    /// Returns a partition's number of replicas in a rack.
    pub(crate) fn in_rack(&self, part: &Part, rack: usize) -> usize {
        part.replicas.iter().filter(|&&b| self.nodes[b].rack == rack).count()
    }

    /// Returns whether the replicas are even enough that nothing should be copied, with the
    /// limits multiplied by `margin`. Rule 6 is checked separately.
    pub(crate) fn is_balanced(&self, margin: f64) -> bool {
        let (nodes, shares) = (&self.nodes, &self.shares);
        let misplaced = |it: &Topic| it.counts.misplaced(nodes.len(), |b| self.topic_share(it, b));
        let leaders = vec![self.parts.len() as f64 / nodes.len() as f64; nodes.len()];
        let spreads = [
            spread(&shares.replicas, true, |b| nodes[b].usage.replicas as f64),
            spread(&shares.bytes, false, |b| nodes[b].usage.bytes as f64),
            spread(&leaders, true, |b| leaders[b].max(nodes[b].usage.singles as f64)),
        ];
        spreads.iter().all(|&percent| percent <= margin * BALANCED_PERCENT)
            && !nodes.iter().any(|node| node.is_active && node.is_full())
            && 100.0 * self.topics.iter().filter(|it| !it.is_pinned).map(misplaced).sum::<f64>()
                <= margin * shares.replicas.iter().sum::<f64>()
    }

    /// Returns a partition's move, if it changes. The kept followers stay in their order.
    pub(crate) fn to_move(&self, p: usize, leader: Option<usize>) -> Option<Move> {
        let part = &self.parts[p];
        let kept = part.original.iter().copied().filter(|b| part.replicas.contains(b));
        let followers = kept.chain(part.added()).filter(|&b| Some(b) != leader);
        let replicas: Vec<_> =
            leader.into_iter().chain(followers).map(|b| self.nodes[b].id).collect();
        (!part.is_pinned && replicas != self.input(p).replicas)
            .then_some(Move { index: part.index, replicas })
    }
}
