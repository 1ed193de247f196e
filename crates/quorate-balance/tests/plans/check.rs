//! Checks the rules of a plan and scores it. It shares only the data types with the planner.

use std::collections::{BTreeMap, BTreeSet};

use quorate_balance::{Broker, BrokerState, Layout, Move, Partition};

/// The measures of [`Checker::score`], each with the limit for every generated layout.
pub(crate) const TARGETS: [(&str, f64); 7] = [
    ("Replicas, %", 5.0),
    ("Leaders, %", 5.0),
    ("Bytes, %", 5.0),
    ("Topics, %", 1.0),
    ("Topic leaders, %", 2.0),
    ("Copies / need", 1.25),
    ("Copied bytes / need", 1.5),
];

/// The limit for the median of the last measure.
pub(crate) const MEDIAN_COPIED: f64 = 1.1;

/// A partition before a plan, with its replicas after it.
type Change<'a> = (&'a Partition, &'a [i32]);

/// Each remaining broker's load and share.
type Tally = Vec<(f64, f64)>;

/// A layout before a plan.
pub(crate) struct Checker<'a> {
    layout: &'a Layout,
    brokers: BTreeMap<i32, &'a Broker>,
    /// The position in a tally, and the rack, of each remaining broker.
    remaining: BTreeMap<i32, (usize, usize)>,
    rack_sizes: Vec<usize>,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(layout: &'a Layout) -> Self {
        let brokers: BTreeMap<_, _> = layout.brokers.iter().map(|it| (it.id, it)).collect();
        let (mut remaining, mut racks) = (BTreeMap::new(), BTreeMap::new());
        for broker in brokers.values() {
            if ![BrokerState::Draining, BrokerState::Dead].contains(&broker.state) {
                let next = racks.len();
                let rack = *racks.entry(&broker.rack).or_insert(next);
                remaining.insert(broker.id, (remaining.len(), rack));
            }
        }
        let mut rack_sizes = vec![0; racks.len()];
        remaining.values().for_each(|&(_, rack)| rack_sizes[rack] += 1);
        Checker { layout, brokers, remaining, rack_sizes }
    }

    fn factor(&self, it: &Partition) -> usize {
        if it.pinned {
            return it.replicas.iter().filter(|id| self.remaining.contains_key(id)).count();
        }
        *self.layout.replication_factors.get(&*it.topic).unwrap_or(&it.replicas.len())
    }

    pub(crate) fn is_unavailable(&self, it: &Partition) -> bool {
        it.replicas
            .iter()
            .all(|id| self.brokers[id].state == BrokerState::Dead || it.lost.contains(id))
    }

    fn per_rack(&self, replicas: &[i32]) -> Vec<usize> {
        let mut counts = vec![0; self.rack_sizes.len()];
        replicas.iter().filter_map(|id| self.remaining.get(id)).for_each(|it| counts[it.1] += 1);
        counts
    }

    /// Rule 1, and that held brokers neither gain nor lose.
    fn has_brokers(&self, it: &Partition, replicas: &[i32]) -> bool {
        let is_held =
            |id: &&i32| self.brokers[id].state == BrokerState::Held && !it.lost.contains(id);
        let mut held = replicas.iter().chain(&it.replicas).filter(is_held);
        replicas.len() == self.factor(it)
            && replicas.iter().all(|id| self.remaining.contains_key(id))
            && (1..replicas.len()).all(|i| !replicas[..i].contains(&replicas[i]))
            && held.all(|id| replicas.contains(id) && it.replicas.contains(id))
    }

    /// Rule 2.
    fn has_racks(&self, replicas: &[i32]) -> bool {
        let counts = self.per_rack(replicas);
        let most = counts.iter().max().unwrap_or(&0);
        counts.iter().zip(&self.rack_sizes).all(|(count, size)| count == size || count + 2 > *most)
    }

    /// Returns the fewest replicas that each rack can have under rule 2.
    fn rack_floors(&self, factor: usize) -> Vec<usize> {
        let floors = |level| self.rack_sizes.iter().map(|&it| it.min(level)).collect::<Vec<_>>();
        (0..=factor).rev().map(floors).find(|it| it.iter().sum::<usize>() <= factor).expect("zeros")
    }

    /// Returns the fewest copies that satisfy rules 1 and 2, if any do. Small layouts try every set
    /// of brokers; larger ones must have enough brokers, and none held.
    pub(crate) fn fewest_copies(&self, it: &Partition) -> Option<usize> {
        let factor = self.factor(it);
        if self.remaining.len() > 8 {
            let (floors, counts) = (self.rack_floors(factor), self.per_rack(&it.replicas));
            let racks = || floors.iter().zip(&counts);
            let missing: usize = racks().map(|(floor, &count)| floor.saturating_sub(count)).sum();
            let spare = racks().filter(|(floor, count)| count > floor).count();
            return Some(missing + (factor - floors.iter().sum::<usize>()).saturating_sub(spare));
        }
        let masks =
            (0..1u32 << self.remaining.len()).filter(|it| it.count_ones() as usize == factor);
        let set = |mask: u32| -> Vec<i32> {
            self.remaining.iter().filter(|(_, at)| mask >> at.0 & 1 == 1).map(|it| *it.0).collect()
        };
        let valid = masks.map(set).filter(|set| self.has_brokers(it, set) && self.has_racks(set));
        valid.map(|set| copies(&(it, &set))).min()
    }

    fn changes<'b>(&'b self, moves: &'b [Move]) -> Vec<Change<'b>> {
        let mut all: Vec<_> =
            self.layout.partitions.iter().map(|it| (it, &it.replicas[..])).collect();
        moves.iter().for_each(|it| all[it.index].1 = &it.replicas);
        all.retain(|(it, _)| !self.is_unavailable(it));
        all
    }

    /// Returns the active brokers that could take over a replica, each with the number of other
    /// replicas in its rack, less those in the current rack.
    fn receivers(&self, (it, after): Change, from: i32) -> Vec<(i32, i32)> {
        let others = |id: i32| -> i32 {
            let is_near = |other| self.brokers[other].rack == self.brokers[&id].rack;
            after.iter().map(|other| i32::from(*other != from && is_near(other))).sum()
        };
        let unused = self.brokers.keys().filter(|id| !after.contains(id) && !it.lost.contains(id));
        unused
            .filter(|&&id| self.is_active(id))
            .map(|&id| (id, others(id) - others(from)))
            .collect()
    }

    fn is_active(&self, id: i32) -> bool {
        self.brokers[&id].state == BrokerState::Active
    }

    /// Checks a partition that has lost replicas.
    fn lost_rules(&self, it: &Partition, after: &[i32]) -> Result<(), &'static str> {
        let live = intact(it).filter(|id| self.brokers[id].state != BrokerState::Dead).count();
        let (lost, kept): (Vec<i32>, Vec<i32>) = after.iter().partition(|id| it.lost.contains(id));
        let can_move = |id, most| self.receivers((it, after), id).iter().any(|it| it.1 <= most);
        if kept.len() < live.min(after.len()) {
            Err("fewer intact replicas")
        } else if after != it.replicas && lost.contains(&after[0]) {
            Err("a lost replica leads")
        } else if lost.iter().any(|&id| can_move(id, 0)) {
            Err("a lost replica stays")
        } else if kept.iter().any(|&id| self.is_active(id) && can_move(id, -1)) {
            Err("rule 2")
        } else {
            Ok(())
        }
    }

    /// Returns the first violation of rules 1 to 4, or of rule 6.
    pub(crate) fn rules(&self, moves: &[Move]) -> Result<(), String> {
        for (it, after) in self.changes(moves).into_iter().filter(|(it, _)| !it.pinned) {
            let fail = |rule| Err(format!("{rule}: {it:?} becomes {after:?}"));
            if !self.has_brokers(it, after) {
                return fail("rule 1");
            } else if !it.lost.is_empty() {
                self.lost_rules(it, after).or_else(fail)?;
            } else if !self.has_racks(after) && self.fewest_copies(it).is_some() {
                return fail("rule 2");
            } else if self.layout.repair_only && after != it.replicas {
                let was_valid = self.has_brokers(it, &it.replicas) && self.has_racks(&it.replicas);
                if was_valid || self.fewest_copies(it).is_some_and(|n| n != copies(&(it, after))) {
                    return fail("rule 4");
                }
            }
        }
        let mut bytes: BTreeMap<i32, u128> = BTreeMap::new();
        for it in &self.layout.partitions {
            intact(it).for_each(|&id| *bytes.entry(id).or_default() += u128::from(it.size));
        }
        let within = |id: i32, bytes: u128, percent: u128| match self.brokers[&id].capacity {
            Some(capacity) if bytes * 100 > u128::from(capacity) * percent => {
                Err(format!("rule 3: broker {id} has {bytes} of {capacity}, above {percent} %"))
            }
            _ => Ok(()),
        };
        let (mut seen, mut receivers) = (BTreeSet::new(), BTreeSet::new());
        for Move { index, replicas } in moves {
            let it = &self.layout.partitions[*index];
            if !seen.insert(index)
                || it.pinned
                || self.is_unavailable(it)
                || *replicas == it.replicas
            {
                return Err(format!("needless entry: {it:?} becomes {replicas:?}"));
            }
            for &id in replicas.iter().filter(|id| it.size > 0 && !it.replicas.contains(id)) {
                *bytes.entry(id).or_default() += u128::from(it.size);
                receivers.insert(id);
                within(id, bytes[&id], 90)?;
            }
            for &id in intact(it).filter(|id| !replicas.contains(id)) {
                *bytes.entry(id).or_default() -= u128::from(it.size);
            }
        }
        receivers.into_iter().try_for_each(|id| within(id, bytes[&id], 85))?;
        if self.layout.repair_only {
            return Ok(());
        }
        let fits = |id, size: u64| {
            size == 0 || within(id, bytes.get(&id).unwrap_or(&0) + u128::from(size), 85).is_ok()
        };
        by_topic(&self.changes(moves)).try_for_each(|topic| self.bound(&topic, fits))
    }

    /// Rule 6: a broker above the bound has nothing that a broker below it could take.
    fn bound(&self, topic: &[Change], fits: impl Fn(i32, u64) -> bool) -> Result<(), String> {
        let [replicas, leaders, _] = self.tallies(topic);
        let over = |tally: &Tally, id: i32| above_share(tally[self.remaining[&id].0]) - 1.0;
        for &(it, after) in topic.iter().filter(|(it, _)| !it.pinned) {
            let open =
                || after.iter().copied().filter(|id| self.is_active(*id) && !it.lost.contains(id));
            let takes = |(id, racks)| racks <= 0 && over(&replicas, id) < 0.0 && fits(id, it.size);
            for id in open() {
                if over(&replicas, id) > 0.0
                    && self.receivers((it, after), id).into_iter().any(takes)
                {
                    return Err(format!("rule 6: broker {id} has too much of {}", it.topic));
                }
                if id == after[0]
                    && over(&leaders, id) > 0.0
                    && open().any(|id| over(&leaders, id) < 0.0)
                {
                    return Err(format!("rule 6: broker {id} leads too much of {}", it.topic));
                }
            }
        }
        Ok(())
    }

    /// Returns the most that a broker exceeds its rounded-up share of a topic's replicas or
    /// leaders, without the pinned partitions. Unlike rule 6, it has no exceptions.
    pub(crate) fn crowding(&self, moves: &[Move]) -> f64 {
        let mut changes = self.changes(moves);
        changes.retain(|(it, _)| !it.pinned);
        let tallies = by_topic(&changes).flat_map(|topic| self.tallies(&topic).into_iter().take(2));
        tallies.flatten().map(above_share).fold(0.0, f64::max)
    }

    /// Returns a broker's share of one partition, by rack. The racks' total is piecewise linear in
    /// the share that all would like, so it is interpolated between two corners.
    fn shares(&self, factor: usize) -> Vec<f64> {
        let range = |(floor, &size): (usize, &usize)| {
            [floor, size.min(floor + 1)].map(|it| it as f64 / size as f64)
        };
        let ranges: Vec<_> =
            self.rack_floors(factor).into_iter().zip(&self.rack_sizes).map(range).collect();
        let at = |share: f64| ranges.iter().map(move |it| share.clamp(it[0], it[1]));
        let total =
            |share| at(share).zip(&self.rack_sizes).map(|(it, &n)| it * n as f64).sum::<f64>();
        let corners = || ranges.iter().flatten().copied();
        let low = corners().filter(|&it| total(it) <= factor as f64).fold(0.0, f64::max);
        let high = corners().filter(|&it| it > low).fold(1.0, f64::min);
        let part = (factor as f64 - total(low)) / (total(high) - total(low)).max(1e-9);
        at(low + part * (high - low)).collect()
    }

    /// Returns the tallies of replicas, leaders and bytes.
    fn tallies(&self, changes: &[Change]) -> [Tally; 3] {
        let count = self.remaining.len();
        let [mut replicas, mut leaders, mut bytes] =
            [0.0, changes.len() as f64 / count as f64, 0.0].map(|share| vec![(0.0, share); count]);
        let mut factors: BTreeMap<usize, (f64, f64)> = BTreeMap::new();
        for (it, ids) in changes {
            let sum = factors.entry(self.factor(it)).or_default();
            *sum = (sum.0 + 1.0, sum.1 + it.size as f64);
            for (id, &(b, _)) in ids.iter().filter_map(|id| self.remaining.get_key_value(id)) {
                replicas[b].0 += 1.0;
                leaders[b].0 += f64::from(*id == ids[0]);
                bytes[b].0 += it.size as f64;
            }
        }
        for (factor, (partitions, size)) in factors {
            let shares = self.shares(factor);
            for &(b, rack) in self.remaining.values() {
                replicas[b].1 += partitions * shares[rack];
                bytes[b].1 += size * shares[rack];
            }
        }
        [replicas, leaders, bytes]
    }

    /// Returns the copies and bytes that the layout needs.
    fn need(&self) -> (f64, f64) {
        let (before, mut count, mut size) = (self.changes(&[]), 0.0, 0.0);
        for topic in by_topic(&before) {
            let (mut forced, mut forced_size, mut sizes) = (0.0, 0.0, Vec::new());
            for (it, _) in &topic {
                let copies = self.fewest_copies(it).unwrap_or(0) as f64;
                (forced, forced_size) = (forced + copies, forced_size + copies * it.size as f64);
                sizes.extend(vec![it.size as f64; self.factor(it)]);
            }
            sizes.sort_by(f64::total_cmp);
            let uneven = misplaced(&self.tallies(&topic)[0]);
            let smallest = sizes.iter().zip(0..).take_while(|(_, n)| f64::from(*n) < uneven);
            count += uneven.max(forced);
            size += smallest.map(|it| it.0).sum::<f64>().max(forced_size);
        }
        let shortfall = |tally: Tally| tally.iter().map(|it| (it.1 - it.0).max(0.0)).sum::<f64>();
        let [replicas, _, bytes] = self.tallies(&before).map(shortfall);
        (replicas.max(count), bytes.max(size))
    }

    /// Returns the measures that [`TARGETS`] names.
    pub(crate) fn score(&self, moves: &[Move]) -> [f64; 7] {
        let (after, need) = (self.changes(moves), self.need());
        let worst = |tally: &Tally, is_count| {
            let percents =
                distances(tally, is_count).zip(tally).map(|(d, it)| 100.0 * d.abs() / it.1);
            percents.fold(0.0, f64::max)
        };
        let (mut topics, mut topic_leaders) = (0.0, 0.0);
        for topic in by_topic(&after) {
            let [replicas, leaders, _] = self.tallies(&topic);
            topics += misplaced(&replicas);
            topic_leaders += misplaced(&leaders);
        }
        let [replicas, leaders, bytes] = self.tallies(&after);
        let copied: f64 = after.iter().map(|it| copies(it) as f64 * it.0.size as f64).sum();
        [
            worst(&replicas, true),
            worst(&leaders, true),
            worst(&bytes, false),
            100.0 * topics / after.iter().map(|it| it.1.len() as f64).sum::<f64>(),
            100.0 * topic_leaders / after.len() as f64,
            after.iter().map(copies).sum::<usize>() as f64 / need.0.max(1.0),
            copied / need.1.max(1.0),
        ]
    }
}

fn above_share((load, share): (f64, f64)) -> f64 {
    load - (share - 1e-7).ceil()
}

fn intact(it: &Partition) -> impl Iterator<Item = &i32> {
    it.replicas.iter().filter(|id| !it.lost.contains(id))
}

fn copies((it, after): &Change) -> usize {
    after.iter().filter(|id| !it.replicas.contains(id)).count()
}

fn by_topic<'a>(changes: &[Change<'a>]) -> impl Iterator<Item = Vec<Change<'a>>> {
    let mut topics: BTreeMap<&str, Vec<Change>> = BTreeMap::new();
    changes.iter().for_each(|&it| topics.entry(&it.0.topic).or_default().push(it));
    topics.into_values()
}

/// Returns each broker's signed distance from its band.
fn distances(tally: &Tally, is_count: bool) -> impl Iterator<Item = f64> {
    let mean = tally.iter().map(|it| it.1).sum::<f64>() / tally.len() as f64;
    tally.iter().map(move |&(load, share)| match (share.min(mean), share.max(mean)) {
        (low, high) if is_count => load - load.clamp((low + 1e-7).floor(), (high - 1e-7).ceil()),
        (low, high) => load - load.clamp(low, high),
    })
}

fn misplaced(tally: &Tally) -> f64 {
    let side = |sign: f64| distances(tally, true).map(|it| (sign * it).max(0.0)).sum::<f64>();
    side(1.0).max(side(-1.0))
}
