//! The local search that moves and swaps replicas.
//!
//! A second plan is empty only if it tries nothing that the last pass of the first plan did not
//! try. The candidates must therefore not depend on the price or on the number of the pass.

use std::collections::BTreeSet;

use crate::Error;
use crate::cluster::{Cluster, Node, Part};
use crate::shares::EPSILON;
use crate::topics::crowds;

/// The price of a copy falls by a constant ratio from the first to the last.
const FIRST_PRICE: f64 = 1.5;
const LAST_PRICE: f64 = 0.001;
const PRICE_RATIO: f64 = 0.7;
/// Swaps take longer than moves, so only some steps try them.
const STEPS_PER_SAVING: usize = 3;
/// The search stops early within this part of the limits of a balanced layout.
const MARGIN: f64 = 0.8;
/// Bounds the work at the last price.
const MAX_PASSES: usize = 200;
/// How many candidates a partition takes from a list. This keeps a pass linear in the partitions.
const SAMPLE: usize = 24;

/// Which replicas may move.
#[derive(Clone, Copy, PartialEq)]
enum Scope {
    /// Those on overcommitted brokers.
    Relief,
    /// Those of repaired partitions, without more copies.
    Repair,
    All,
}

/// The goal of a swap.
#[derive(Clone, Copy, PartialEq)]
enum Swap {
    /// Copying less, by undoing one move in exchange for another.
    Saving,
    /// Helping the brokers that single moves leave far from their share.
    Balancing,
}

struct Search<'a, 'b> {
    cluster: &'a mut Cluster<'b>,
    scope: Scope,
    price: f64,
    active: Vec<usize>,
    /// The mean bytes of a broker.
    mean_bytes: f64,
}

/// Improves a placement that follows rules 1 and 2, and makes it fit the disks.
pub(crate) fn run(cluster: &mut Cluster) -> Result<(), Error> {
    let active = (0..cluster.nodes.len()).filter(|&b| cluster.nodes[b].is_active).collect();
    let mean_bytes = cluster.shares.bytes.iter().sum::<f64>() / cluster.nodes.len() as f64;
    let mut search =
        Search { cluster, scope: Scope::Relief, price: LAST_PRICE, active, mean_bytes };
    if search.cluster.nodes.iter().any(Node::is_overcommitted) {
        search.converge();
    }
    search.scope = Scope::Repair;
    search.converge();
    check_space(search.cluster)?;
    if !search.cluster.layout.repair_only {
        search.scope = Scope::All;
        for _ in 0..MAX_PASSES {
            if !search.cluster.is_balanced(1.0) {
                search.balance();
            }
            if !search.spread_crowded_topics() {
                break;
            }
        }
    }
    Ok(())
}

fn check_space(cluster: &Cluster) -> Result<(), Error> {
    for (p, part) in cluster.parts.iter().enumerate().filter(|(_, part)| part.size > 0) {
        if let Some(node) = part.added().map(|b| &cluster.nodes[b]).find(|node| node.is_full()) {
            let (partition, size) = (cluster.input(p).name(), part.size);
            let (broker, bytes, limit) = (node.id, node.usage.bytes, node.limit);
            return Err(Error::NoSpace { partition, size, broker, bytes, limit });
        }
    }
    Ok(())
}

/// Returns up to [`SAMPLE`] evenly spaced positions below `len`, the same for the same `seed`.
fn positions(len: usize, seed: usize) -> impl Iterator<Item = usize> {
    let offset = if len > SAMPLE { seed.wrapping_mul(0x9e37_79b1) % len } else { 0 };
    (0..len.min(SAMPLE)).map(move |i| if len > SAMPLE { (offset + i * len) / SAMPLE } else { i })
}

fn sample(list: &[usize], seed: usize) -> impl Iterator<Item = usize> {
    positions(list.len(), seed).map(|at| list[at])
}

impl Search<'_, '_> {
    /// Lowers the price until the layout is balanced, or at a local minimum.
    fn balance(&mut self) {
        self.price = FIRST_PRICE;
        let mut step = 0;
        while self.price > LAST_PRICE {
            step += 1;
            self.move_replicas();
            if step % STEPS_PER_SAVING == 0 {
                self.swap_replicas(Swap::Saving);
                if self.cluster.is_balanced(MARGIN) {
                    return;
                }
            }
            self.price *= PRICE_RATIO;
        }
        self.converge();
    }

    /// Moves the replicas that break rule 6, at any price. Returns whether it moved any.
    fn spread_crowded_topics(&mut self) -> bool {
        let cluster = &*self.cluster;
        let mut crowded = Vec::new();
        for (p, part) in cluster.parts.iter().enumerate().filter(|(_, part)| !part.is_pinned) {
            let sources = cluster.candidates(p).filter(|&a| cluster.crowding(part.topic, a) > 0.0);
            crowded.extend(sources.map(|a| (!part.is_copy(a), part.size, p, a)));
        }
        // Redirecting a planned copy is free, and small replicas are the next cheapest.
        crowded.sort_unstable();
        let mut has_changed = false;
        for &(.., p, a) in &crowded {
            let excess = self.cluster.crowding(self.cluster.parts[p].topic, a);
            has_changed |= excess > 0.0 && self.move_away(p, a, excess - 1.0);
        }
        if has_changed {
            return true;
        }
        // Racks may allow only receivers at the bound, which must first pass on another replica.
        let mut tried = BTreeSet::new();
        for (.., p, a) in crowded {
            let topic = self.cluster.parts[p].topic;
            for (_, b) in self.receivers(p, a, 1.0).collect::<Vec<_>>() {
                if self.cluster.crowding(topic, a) > 0.0
                    && tried.insert((topic, b))
                    && self.cluster.topics[topic]
                        .parts
                        .clone()
                        .any(|q| q != p && self.move_away(q, b, 0.0))
                {
                    has_changed |= self.move_away(p, a, 0.0);
                }
            }
        }
        has_changed
    }

    /// Moves a replica to the cheapest of its receivers, and returns whether there was one.
    fn move_away(&mut self, p: usize, a: usize, limit: f64) -> bool {
        let best = self.receivers(p, a, limit).min_by(|x, y| x.0.total_cmp(&y.0));
        best.inspect(|&(_, b)| self.apply(p, a, b)).is_some()
    }

    /// Returns the brokers with a crowding below `limit` that can take `p` from `a`, with the cost.
    fn receivers(&self, p: usize, a: usize, limit: f64) -> impl Iterator<Item = (f64, usize)> {
        let (cluster, part) = (&*self.cluster, &self.cluster.parts[p]);
        let can_leave =
            part.replicas.contains(&a) && self.is_movable(part) && self.is_source(part, a);
        let brokers = if can_leave { &self.active[..] } else { &[] };
        brokers
            .iter()
            .filter(|&&b| part.size == 0 || part.size <= cluster.nodes[b].free(0))
            .filter(move |&&b| cluster.crowding(part.topic, b) < limit)
            .filter_map(move |&b| {
                Some((self.move_price(part, a, b)? + cluster.cost(part, b, 1), b))
            })
    }

    /// Returns whether rule 6 forbids a move, unless that relieves a full disk.
    fn crowds(&self, part: &Part, a: usize, b: usize) -> bool {
        let crowding = |b| self.cluster.crowding(part.topic, b);
        self.scope == Scope::All && crowds(crowding(a), crowding(b))
    }

    fn converge(&mut self) {
        for _ in 0..MAX_PASSES {
            if !self.move_replicas() && !self.swap_replicas(Swap::Balancing) {
                break;
            }
        }
    }

    fn may_copy(&self) -> bool {
        self.scope != Scope::Repair && !self.cluster.layout.repair_only
    }

    fn is_movable(&self, part: &Part) -> bool {
        part.is_repaired || (!part.is_pinned && self.may_copy())
    }

    fn is_source(&self, part: &Part, a: usize) -> bool {
        let node = &self.cluster.nodes[a];
        node.is_active
            && !part.lost.contains(&a)
            && (self.scope != Scope::Relief || node.is_overcommitted())
    }

    /// Returns the price of one copy. A huge partition unbalances any broker, so it has a surcharge
    /// that keeps it from moving for a small gain.
    fn copy_price(&self, part: &Part) -> f64 {
        let (size, fraction) =
            (part.size as f64 / self.cluster.mean_size, part.size as f64 / self.mean_bytes);
        self.price * (1.0 + size) + if fraction > 0.25 { 0.25 * size * fraction } else { 0.0 }
    }

    /// Returns how a move changes the price of the plan, unless a rule forbids it. Ignores space.
    fn move_price(&self, part: &Part, a: usize, b: usize) -> Option<f64> {
        let cluster = &*self.cluster;
        let (from, to) = (cluster.nodes[a].rack, cluster.nodes[b].rack);
        if !cluster.nodes[b].is_active
            || part.replicas.contains(&b)
            || part.lost.contains(&b)
            || (from != to && cluster.in_rack(part, from) <= cluster.in_rack(part, to))
        {
            return None;
        }
        let copies = i32::from(part.is_copy(b)) - i32::from(part.is_copy(a));
        (copies <= 0 || self.may_copy()).then(|| f64::from(copies) * self.copy_price(part))
    }

    fn apply(&mut self, p: usize, a: usize, b: usize) {
        self.cluster.remove(p, a);
        self.cluster.add(p, b);
    }

    /// Makes the best move of each partition, and returns whether there was any.
    fn move_replicas(&mut self) -> bool {
        // The brokers below a band, and the most that a replica and a byte can gain there.
        let (mut needy, mut per_replica, mut per_byte) = (Vec::new(), 0f64, 0f64);
        for &b in &self.active {
            let Node { replicas, bytes, usage, .. } = &self.cluster.nodes[b];
            let demand = (replicas.demand(usage.replicas), bytes.demand(usage.bytes));
            needy.extend((demand != (0.0, 0.0)).then_some(b));
            (per_replica, per_byte) = (per_replica.max(demand.0), per_byte.max(demand.1));
        }
        let mut has_changed = false;
        for topic in 0..self.cluster.topics.len() {
            // The brokers that need more of the topic, and those that may have more.
            let (mut lacking, mut open, mut per_topic) = (Vec::new(), Vec::new(), 0f64);
            if self.cluster.topics[topic].counts.is_dense {
                for &b in &self.active {
                    let cost = self.cluster.topic_cost(topic, b, 1);
                    if cost <= 0.0 {
                        if cost < 0.0 { &mut lacking } else { &mut open }.push(b);
                        per_topic = per_topic.max(-cost);
                    }
                }
            }
            for p in self.cluster.topics[topic].parts.clone() {
                let gain = per_replica + per_byte * self.cluster.parts[p].size as f64;
                let open = if open.is_empty() { &self.active } else { &open };
                let lists = [(&lacking[..], gain + per_topic), (&needy, gain), (open, 0.0)];
                if let Some((a, b)) = self.best_move(p, lists) {
                    self.apply(p, a, b);
                    has_changed = true;
                }
            }
        }
        has_changed
    }

    /// Finds a source and a receiver. Each list of receivers comes with the most that they gain.
    fn best_move(&self, p: usize, lists: [(&[usize], f64); 3]) -> Option<(usize, usize)> {
        let cluster = &*self.cluster;
        let part = Some(&cluster.parts[p]).filter(|part| self.is_movable(part))?;
        let origins: Vec<usize> = part.removed().collect();
        let (mut best, mut lowest) = (None, -EPSILON);
        for &a in part.replicas.iter().filter(|&&a| self.is_source(part, a)) {
            let leaving = cluster.cost(part, a, -1);
            let relieves = part.size > 0 && cluster.nodes[a].is_full();
            let mut consider = |b: usize| {
                if (part.size == 0 || part.size <= cluster.nodes[b].free(0))
                    && let Some(price) = self.move_price(part, a, b)
                {
                    let cost = leaving + price + cluster.cost(part, b, 1);
                    if cost < lowest && (relieves || !self.crowds(part, a, b)) {
                        (best, lowest) = (Some((a, b)), cost);
                    }
                }
            };
            sample(&origins, p).for_each(&mut consider);
            let price = match part.is_copy(a) {
                true => 0.0,
                false if self.may_copy() => self.copy_price(part),
                false => continue,
            };
            if cluster.nodes[a].is_full() {
                self.active.iter().copied().for_each(consider);
                continue;
            }
            let rack = &cluster.shares.racks[cluster.nodes[a].rack][..];
            for (list, gain) in lists.into_iter().chain([(rack, 0.0)]) {
                if leaving + price < gain {
                    sample(list, p).for_each(&mut consider);
                }
            }
        }
        best
    }

    /// Exchanges replicas between brokers, which changes their bytes but not their counts. Returns
    /// whether it made any swap.
    fn swap_replicas(&mut self, aim: Swap) -> bool {
        let wants = |node: &Node| aim == Swap::Saving || node.needs_swap();
        let parts = &self.cluster.parts;
        let movable: Vec<usize> =
            (0..parts.len()).filter(|&p| self.is_movable(&parts[p])).collect();
        let mut hosted = vec![Vec::new(); self.cluster.nodes.len()];
        for &p in &movable {
            parts[p].replicas.iter().for_each(|&b| hosted[b].push(p));
        }
        let (mut has_changed, mut partners) = (false, Vec::new());
        for &p in &movable {
            for position in 0..self.cluster.parts[p].factor {
                let part = &self.cluster.parts[p];
                let a = part.replicas[position];
                if !self.is_source(part, a) {
                    continue;
                }
                let nodes = &self.cluster.nodes;
                let origins =
                    part.is_copy(a).then(|| part.removed().take(SAMPLE)).into_iter().flatten();
                for b in origins.filter(|&b| wants(&nodes[a]) || wants(&nodes[b])) {
                    // Neighbours in the list are mostly of the same topic.
                    let start = hosted[b].partition_point(|&q| q < p).saturating_sub(SAMPLE / 2);
                    partners.extend(hosted[b][start..].iter().take(SAMPLE).map(|&q| (q, b)));
                }
                if aim == Swap::Balancing && nodes[a].needs_swap() {
                    let topic = &self.cluster.topics[part.topic].parts;
                    let siblings = positions(topic.len(), p).map(|at| topic.start + at);
                    for q in siblings.chain(sample(&movable, p)) {
                        partners.extend(sample(&self.cluster.parts[q].replicas, p).map(|b| (q, b)));
                    }
                }
                let cost = |(q, b)| Some((self.swap_cost(aim, (p, a), (q, b))?, q, b));
                let best = partners.drain(..).filter_map(cost).min_by(|x, y| x.0.total_cmp(&y.0));
                if let Some((_, q, b)) = best {
                    self.apply(p, a, b);
                    self.apply(q, b, a);
                    has_changed = true;
                }
            }
        }
        has_changed
    }

    /// Returns the cost of moving `p` from `a` to `b` and `q` back, if that is allowed and useful.
    fn swap_cost(&self, aim: Swap, (p, a): (usize, usize), (q, b): (usize, usize)) -> Option<f64> {
        let cluster = &*self.cluster;
        let (ours, theirs) = (&cluster.parts[p], &cluster.parts[q]);
        let (from, to) = (&cluster.nodes[a], &cluster.nodes[b]);
        if !self.is_movable(theirs) || !theirs.replicas.contains(&b) || theirs.lost.contains(&b) {
            return None;
        }
        let change = ours.usage().plus(-1, theirs.usage());
        let mut cost = from.cost(-1, change) + to.cost(1, change);
        let may_save_bytes = aim == Swap::Saving && (change.bytes > 0 || theirs.is_copy(b));
        if cost > -EPSILON && !may_save_bytes {
            return None;
        }
        cost += self.move_price(ours, a, b)? + self.move_price(theirs, b, a)?;
        if cost < -EPSILON && ours.topic != theirs.topic {
            let relieves = change.bytes != 0 && if change.bytes > 0 { from } else { to }.is_full();
            if !relieves && (self.crowds(ours, a, b) || self.crowds(theirs, b, a)) {
                return None;
            }
            cost += cluster.topic_cost(ours.topic, a, -1) + cluster.topic_cost(ours.topic, b, 1);
            cost +=
                cluster.topic_cost(theirs.topic, b, -1) + cluster.topic_cost(theirs.topic, a, 1);
        }
        let fits = |node: &Node, gained: i64, lost: i64| {
            gained == 0 || gained <= node.free(lost) || (node.is_overcommitted() && gained < lost)
        };
        // One of the brokers holds both replicas for a while, unless one is only planned there.
        let can_start = ours.is_copy(a)
            || theirs.is_copy(b)
            || to.usage.bytes + ours.size <= to.peak_limit
            || from.usage.bytes + theirs.size <= from.peak_limit;
        let has_space = fits(to, ours.size, theirs.size) && fits(from, theirs.size, ours.size);
        (cost < -EPSILON && has_space && can_start).then_some(cost)
    }
}
