//! Rack-aware placement of the replicas of new partitions (KIP-36).
//!
//! Active brokers take turns as the first replica, which is the preferred leader. The other
//! replicas go to as many racks as possible; brokers without a rack form one rack. Within a rack,
//! active brokers come before fenced ones. The followers are rotated by a random amount in each
//! round of leaders, so that the partitions of a failed leader move to many brokers.

use std::collections::BTreeMap;

use quorate_maintenance::replicas::{MIGRATING_DIRECTORY, UNASSIGNED_DIRECTORY};
use quorate_metadata::Broker;
use quorate_wire::Uuid;
use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

/// Returns the log directory to record for a new replica.
pub(crate) fn default_directory(broker: Option<&Broker>) -> Uuid {
    match broker.map(Broker::directories) {
        Some([]) => MIGRATING_DIRECTORY,
        Some([only]) => *only,
        _ => UNASSIGNED_DIRECTORY,
    }
}

/// A broker that can receive replicas.
pub(crate) struct Candidate<'a> {
    pub(crate) id: i32,
    pub(crate) rack: Option<&'a str>,
    pub(crate) is_active: bool,
}

#[derive(Default)]
struct Rack {
    active: Vec<i32>,
    fenced: Vec<i32>,
    /// The number of partitions so far with a follower here and their leader in another rack.
    visits: usize,
}

impl Rack {
    /// Returns the `nth` replica of a partition in this rack. `leader` is the index of the leader
    /// in `active`, if the leader is in this rack.
    #[inline]
    fn replica(&self, nth: usize, leader: Option<usize>, shift: usize) -> Option<i32> {
        let (active, fenced) = (self.active.len(), self.fenced.len());
        let rotated = self.visits + shift + nth;
        match leader {
            _ if nth >= active + fenced => None,
            _ if nth >= active => Some(self.fenced[(rotated + leader.unwrap_or(0)) % fenced]),
            Some(leader) => Some(self.active[nth_index(leader, nth, shift, active)]),
            None => Some(self.active[rotated % active]),
        }
    }
}

/// Returns the `nth` element of a permutation of `0..count` that starts with `first`.
fn nth_index(first: usize, nth: usize, shift: usize, count: usize) -> usize {
    if nth == 0 { first } else { wrap(first + 1 + (shift + nth) % (count - 1), count) }
}

/// Returns `index % count` for an index below twice the count, without a division.
fn wrap(index: usize, count: usize) -> usize {
    if index < count { index } else { index - count }
}

/// Places partitions one after another, each in time proportional to its replication factor.
pub(crate) struct Placer {
    racks: Vec<Rack>,
    /// Each active broker as its index within its rack and the index of the rack.
    leaders: Vec<(usize, usize)>,
    brokers: usize,
    placed: usize,
    rack_shift: usize,
    broker_shift: usize,
    random: SplitMix64,
    /// The racks of the partition being placed.
    chosen: Vec<usize>,
}

impl Placer {
    pub(crate) fn new<'a>(candidates: impl Iterator<Item = Candidate<'a>>, seed: u64) -> Placer {
        let mut random = SplitMix64::seed_from_u64(seed);
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_by_cached_key(|_| random.next_u64());
        let mut racks = BTreeMap::<_, Rack>::new();
        for candidate in &candidates {
            let rack = racks.entry(candidate.rack).or_default();
            if candidate.is_active { &mut rack.active } else { &mut rack.fenced }
                .push(candidate.id);
        }
        let mut racks: Vec<_> = racks.into_values().collect();
        racks.sort_by_cached_key(|_| random.next_u64());

        // Consecutive leaders are in different racks where possible. Any broker can be the first.
        let mut leaders = Vec::new();
        for (index, rack) in racks.iter().enumerate() {
            leaders.extend((0..rack.active.len()).map(|broker| (broker, index)));
        }
        leaders.sort_unstable();
        let start = random_shift(&mut random) % leaders.len().max(1);
        leaders.rotate_left(start);
        let brokers = candidates.len();
        let (rack_shift, broker_shift, chosen) = (0, 0, Vec::new());
        Placer { racks, leaders, brokers, placed: 0, rack_shift, broker_shift, random, chosen }
    }

    /// Checks that there are enough brokers. The error is Kafka's message.
    pub(crate) fn check(&self, replication_factor: usize) -> Result<(), String> {
        if self.leaders.is_empty() {
            let message =
                "All brokers are currently fenced, or have all their log directories cordoned.";
            return Err(message.to_owned());
        }
        if replication_factor > self.brokers {
            return Err(format!(
                "The target replication factor of {replication_factor} cannot be reached because \
                 only {} broker(s) are registered or some brokers have all their log directories \
                 cordoned.",
                self.brokers
            ));
        }
        Ok(())
    }

    /// Sets `replicas` to those of the next partition. [`Placer::check`] must have passed.
    pub(crate) fn place(&mut self, replication_factor: usize, replicas: &mut Vec<i32>) {
        let position = self.placed % self.leaders.len();
        self.placed += 1;
        if position == 0 {
            self.rack_shift = random_shift(&mut self.random);
            self.broker_shift = random_shift(&mut self.random);
        }
        let (leader, home) = self.leaders[position];
        replicas.clear();
        // Many clusters have no racks to choose from.
        if let [rack] = self.racks.as_slice() {
            let replica =
                |nth| rack.replica(nth, Some(leader), self.broker_shift).expect("enough brokers");
            replicas.extend((0..replication_factor).map(replica));
            return;
        }
        let count = self.racks.len();
        let (racks, shift) = (&mut self.chosen, self.rack_shift + leader);
        racks.clear();
        racks.extend(
            (0..count.min(replication_factor)).map(|nth| nth_index(home, nth, shift, count)),
        );
        racks.iter().skip(1).for_each(|rack| self.racks[*rack].visits += 1);

        // Take one broker from each rack per pass, and drop the racks that have no more.
        for nth in 0..replication_factor {
            racks.retain(|&rack| {
                let leader = (rack == home).then_some(leader);
                let replica = self.racks[rack].replica(nth, leader, self.broker_shift);
                let replica = replica.filter(|_| replicas.len() < replication_factor);
                replicas.extend(replica);
                replica.is_some()
            });
        }
    }
}

fn random_shift(random: &mut SplitMix64) -> usize {
    (random.next_u32() >> 8) as usize
}
