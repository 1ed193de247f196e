//! Kafka's replication throttles (KIP-73). Its reassignment tool leaves them until `--verify`, and
//! they slow every listed replica that is out of sync, also after a restart.

use std::collections::BTreeSet;

use quorate_maintenance::plans::{RATE, THROTTLED};
use quorate_metadata::{BROKER_RESOURCE, Metadata, TOPIC_RESOURCE};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const LEADER_THROTTLED: &str = "leader.replication.throttled.replicas";

/// The throttles of one topic.
pub(super) struct Throttles<'a> {
    latest: &'a Metadata,
    leaders: Replicas,
    followers: Replicas,
}

enum Replicas {
    All,
    /// Pairs of a partition index and a broker id.
    Listed(BTreeSet<(i32, i32)>),
}

impl<'a> Throttles<'a> {
    pub(super) fn of(latest: &'a Metadata, topic: &str) -> Throttles<'a> {
        let read = |key| Replicas::parse(latest.config(TOPIC_RESOURCE, topic, key).unwrap_or(""));
        Throttles { latest, leaders: read(LEADER_THROTTLED), followers: read(THROTTLED) }
    }

    /// Whether a throttle applies to the copying of a partition from `leader` to `follower`.
    pub(super) fn slow(&self, partition: i32, leader: i32, follower: i32) -> bool {
        let at_leader = self.leaders.contain(partition, leader) && self.has(leader, LEADER_RATE);
        let at_follower = self.followers.contain(partition, follower) && self.has(follower, RATE);
        at_leader || at_follower
    }

    fn has(&self, broker: i32, rate: &str) -> bool {
        let is_set = |resource: &str| self.latest.config(BROKER_RESOURCE, resource, rate).is_some();
        is_set(&broker.to_string()) || is_set("")
    }
}

impl Replicas {
    fn parse(text: &str) -> Replicas {
        if text.trim() == "*" {
            return Replicas::All;
        }
        let pairs = text.split(',').filter_map(|entry| {
            let (partition, broker) = entry.trim().split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        });
        Replicas::Listed(pairs.collect())
    }

    fn contain(&self, partition: i32, broker: i32) -> bool {
        match self {
            Replicas::All => true,
            Replicas::Listed(pairs) => pairs.contains(&(partition, broker)),
        }
    }
}
