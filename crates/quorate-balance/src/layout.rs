//! The planner's input and output, and the measures of a layout.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::{Error, require};
use crate::shares::{self, Shares};

/// The most brokers in a [`Layout`].
pub const MAX_BROKERS: usize = 10_000;
const MAX_PARTITIONS: usize = 4_000_000;
const MAX_REPLICAS: usize = 16_000_000;
/// The sum of a few loads fits in an `i64`.
const MAX_BYTES: u64 = 1 << 61;
/// The sum over all partitions fits in an `i64`.
const MAX_WRITE_RATE: u64 = 1 << 40;
const MAX_TOPIC_BYTES: usize = 249;

/// Whether a broker can gain, keep or lose replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BrokerState {
    /// Gains and loses replicas.
    Active,
    /// Fenced or cordoned: neither gains nor loses replicas.
    Held,
    /// Loses all replicas.
    Draining,
    /// Loses all replicas, and cannot be copied from.
    Dead,
}

/// A broker of a [`Layout`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Broker {
    /// The broker id.
    pub id: i32,
    /// The brokers without a rack count as one rack.
    pub rack: Option<String>,
    /// Whether the broker can gain, keep or lose replicas.
    pub state: BrokerState,
    /// The disk space in bytes; `None` is unlimited.
    #[serde(default, deserialize_with = "crate::json::capacity")]
    pub capacity: Option<u64>,
}

/// A partition of a [`Layout`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(from = "crate::json::Entry")]
pub struct Partition {
    /// The topic name.
    pub topic: Arc<str>,
    /// The index within the topic.
    pub partition: i32,
    /// Broker ids, the preferred leader first.
    pub replicas: Vec<i32>,
    /// The bytes of one replica.
    pub size: u64,
    /// The bytes that are written per second.
    pub write_rate: u64,
    /// The brokers among `replicas` that remain, but whose copy is in a failed log directory.
    pub lost: Vec<i32>,
    /// The partition counts as load, but its replicas are neither changed nor validated.
    pub pinned: bool,
}

/// The brokers and partitions of a cluster, and the requested change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Every broker that has or may get a replica.
    pub brokers: Vec<Broker>,
    /// The partitions, in any order.
    pub partitions: Vec<Partition>,
    /// New replication factors by topic. Other partitions keep their number of replicas.
    pub replication_factors: BTreeMap<String, usize>,
    /// Whether only the partitions that break a rule may change.
    pub repair_only: bool,
    /// Whether to also even out the writes that each broker leads. Ignored with `repair_only`.
    pub traffic: bool,
}

/// The changes to a [`Layout`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one move per partition, in execution order.
    pub moves: Vec<Move>,
    /// The indexes of the partitions with only dead or lost replicas, pinned or not. They stay.
    pub unavailable: Vec<usize>,
}

/// The new replicas of a partition. They may differ only in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The index in [`Layout::partitions`].
    pub index: usize,
    /// Broker ids, the preferred leader first.
    pub replicas: Vec<i32>,
}

/// The replicas, leaders, bytes and writes of a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Load {
    /// The number of replicas.
    pub replicas: u64,
    /// The number of partitions with this broker as their preferred leader.
    pub leaders: u64,
    /// The size of the replicas that are not lost.
    pub bytes: u64,
    /// The bytes per second of the partitions with this broker as their preferred leader.
    pub writes: u64,
}

/// The worst remaining broker's distance from its band, in percent of its share. The band runs from
/// the share to the mean of the remaining brokers, and is rounded outwards for counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Spread {
    /// By the number of replicas.
    pub replicas: f64,
    /// By the number of preferred leaders.
    pub leaders: f64,
    /// By the size of the replicas.
    pub bytes: f64,
    /// The busiest broker's excess over the mean of [`Load::writes`]; 0 without writes.
    pub writes: f64,
}

impl Partition {
    /// Returns the name for messages.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", printable(&self.topic), self.partition)
    }

    /// Returns the number of replicas that can be copied from.
    pub(crate) fn live(&self, dead: &BTreeSet<i32>) -> usize {
        self.replicas.iter().filter(|id| !dead.contains(id) && !self.lost.contains(id)).count()
    }

    pub(crate) fn is_unavailable(&self, dead: &BTreeSet<i32>) -> bool {
        self.live(dead) == 0
    }
}

impl Layout {
    /// Returns the load of every broker, including the empty ones.
    pub fn loads(&self) -> BTreeMap<i32, Load> {
        self.loads_of(self.partitions.iter())
    }

    fn loads_of<'a>(&self, partitions: impl Iterator<Item = &'a Partition>) -> BTreeMap<i32, Load> {
        let mut loads: BTreeMap<_, _> =
            self.brokers.iter().map(|broker| (broker.id, Load::default())).collect();
        for partition in partitions {
            for (position, &id) in partition.replicas.iter().enumerate() {
                let load = loads.entry(id).or_default();
                load.replicas += 1;
                load.leaders += u64::from(position == 0);
                if !partition.lost.contains(&id) {
                    load.bytes = load.bytes.saturating_add(partition.size);
                }
                if position == 0 {
                    load.writes = load.writes.saturating_add(partition.write_rate);
                }
            }
        }
        loads
    }

    /// Measures the current replicas, without the partitions whose replicas are all dead or lost.
    pub fn spread(&self) -> Spread {
        let (brokers, dead) = (self.remaining(), self.dead());
        let scored = || self.partitions.iter().filter(|it| !it.is_unavailable(&dead));
        let shares = Shares::new(&brokers, scored().map(|it| (it.replicas.len(), it.size)));
        let leaders = vec![scored().count() as f64 / brokers.len() as f64; brokers.len()];
        let loads = self.loads_of(scored());
        let load = |b: usize| loads[&brokers[b].id];
        let writes = || (0..brokers.len()).map(|b| load(b).writes as f64);
        let mean = writes().sum::<f64>() / brokers.len() as f64;
        let busiest = writes().fold(mean, f64::max);
        Spread {
            replicas: shares::spread(&shares.replicas, true, |b| load(b).replicas as f64),
            leaders: shares::spread(&leaders, true, |b| load(b).leaders as f64),
            bytes: shares::spread(&shares.bytes, false, |b| load(b).bytes as f64),
            writes: if mean > 0.0 { 100.0 * (busiest - mean) / mean } else { 0.0 },
        }
    }

    /// Returns the active and held brokers, sorted by id.
    pub(crate) fn remaining(&self) -> Vec<&Broker> {
        let remains = |it: &&Broker| matches!(it.state, BrokerState::Active | BrokerState::Held);
        let mut brokers: Vec<_> = self.brokers.iter().filter(remains).collect();
        brokers.sort_by_key(|broker| broker.id);
        brokers
    }

    pub(crate) fn dead(&self) -> BTreeSet<i32> {
        self.brokers.iter().filter(|it| it.state == BrokerState::Dead).map(|it| it.id).collect()
    }

    /// Returns the number of replicas that a partition must end with.
    pub(crate) fn factor(&self, partition: &Partition) -> usize {
        let requested = self.replication_factors.get(&*partition.topic);
        requested.copied().filter(|_| !partition.pinned).unwrap_or(partition.replicas.len())
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        at_most(self.brokers.len(), MAX_BROKERS, "brokers")?;
        at_most(self.partitions.len(), MAX_PARTITIONS, "partitions")?;
        // The last partition that named each broker.
        let mut brokers = BTreeMap::new();
        for &Broker { id, .. } in &self.brokers {
            require!(id >= 0, "broker id {id} is negative; use the broker's node.id");
            require!(brokers.insert(id, None).is_none(), "broker {id} is listed twice; remove one");
        }
        let mut topics: BTreeMap<&str, BTreeSet<i32>> = BTreeMap::new();
        let (mut replicas, mut bytes) = (0, 0u64);
        for (index, it) in self.partitions.iter().enumerate() {
            let invalid =
                |text: &str| Err(Error::Invalid(format!("partition {} {text}", it.name())));
            if !(1..=MAX_TOPIC_BYTES).contains(&it.topic.len()) {
                return invalid(&format!("needs a topic name of 1 to {MAX_TOPIC_BYTES} bytes"));
            } else if it.partition < 0 {
                return invalid("has a negative index; number partitions from 0");
            } else if !topics.entry(&it.topic).or_default().insert(it.partition) {
                return invalid("is listed twice; remove one");
            } else if it.replicas.is_empty() && !it.pinned {
                return invalid("has no replicas; list its current brokers");
            } else if it.write_rate > MAX_WRITE_RATE {
                let rate = it.write_rate;
                return invalid(&format!(
                    "has write rate {rate} (limit {MAX_WRITE_RATE}); give it in bytes per second"
                ));
            }
            for id in it.replicas.iter().filter(|_| !it.pinned) {
                let Some(last) = brokers.get_mut(id) else {
                    return invalid(&format!("names unknown broker {id}; add it to \"brokers\""));
                };
                if last.replace(index) == Some(index) {
                    return invalid(&format!("names broker {id} twice; remove one"));
                }
            }
            let count = self.factor(it).min(brokers.len()).max(it.replicas.len());
            replicas += count;
            bytes = bytes.saturating_add(it.size.saturating_mul(count as u64));
            if bytes > MAX_BYTES {
                let size = it.size;
                return invalid(&format!(
                    "has size {size}, which takes the total above {MAX_BYTES}; give sizes in bytes"
                ));
            }
        }
        for (topic, &factor) in &self.replication_factors {
            let name = printable(topic);
            require!(
                topics.contains_key(topic.as_str()),
                "a replication factor is given for unknown topic {name}; check the name"
            );
            require!(factor > 0, "the replication factor of topic {name} is 0; use at least 1");
        }
        at_most(replicas, MAX_REPLICAS, "replicas")
    }
}

impl Plan {
    /// Returns the layout after all moves. `layout` must be the one that was planned.
    pub fn apply(&self, layout: &Layout) -> Layout {
        let mut after = layout.clone();
        for Move { index, replicas } in &self.moves {
            let partition = &mut after.partitions[*index];
            partition.replicas.clone_from(replicas);
            partition.lost.retain(|id| replicas.contains(id));
        }
        after
    }
}

fn at_most(count: usize, limit: usize, what: &str) -> Result<(), Error> {
    require!(count <= limit, "too many {what}: {count} (limit {limit}); plan a part at a time");
    Ok(())
}

/// Shortens outside text for a message, and replaces its control characters.
pub(crate) fn printable(text: &str) -> String {
    let replace = |c: char| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c };
    text.chars().take(300).map(replace).collect()
}
