//! The injected faults, and the state that Kafka's clients see. No finding contributes to it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use anyhow::Result;
use serde::Deserialize;
use serde_json::Value;

use crate::half_dead::site::{BROKERS, MAX_WAIT};
use crate::half_dead::table::Row;

pub(super) const NO_LEADER: i32 = -1;
/// The site's `min.insync.replicas`.
pub(super) const MIN_ISR: usize = 2;

/// The faults that prevent connections to a node, or from it.
pub(super) const LINK_FAULTS: [Row; 2] = [Row::OneWayLink, Row::WrongAddress];

#[derive(Clone, Copy)]
pub(super) struct Injected {
    pub(super) node: i32,
    pub(super) row: Row,
}

#[derive(Default)]
pub(super) struct Truth {
    /// The drawn faults that have begun. An approved stop adds a [`Row::Terminate`].
    pub(super) faults: Vec<Injected>,
    /// The epoch of the quorum's leader, if there is one.
    pub(super) epoch: Option<i32>,
    /// The one partition of each topic. Every broker has a replica of it.
    pub(super) partitions: BTreeMap<String, Partition>,
}

#[derive(Default)]
pub(super) struct Partition {
    pub(super) leader: i32,
    pub(super) isr: Vec<i32>,
    /// The time since its producer's last acknowledgement.
    pub(super) wait: Duration,
    /// The quorum's epoch at the last time at which all replicas were in sync.
    pub(super) whole_in: Option<i32>,
}

impl Truth {
    pub(super) fn fault_of(&self, node: i32) -> Option<Row> {
        self.faults.iter().find(|fault| fault.node == node).map(|fault| fault.row)
    }

    /// Whether a node has one of these faults.
    pub(super) fn has(&self, node: i32, rows: &[Row]) -> bool {
        self.faults.iter().any(|fault| fault.node == node && rows.contains(&fault.row))
    }

    pub(super) fn faulty_voters(&self) -> impl Iterator<Item = i32> {
        self.faults.iter().map(|fault| fault.node).filter(|node| !BROKERS.contains(node))
    }

    /// Whether a partition's leader has dropped two followers without a fault. A single follower is
    /// as likely to be at fault as its leader.
    pub(super) fn shows_isolation(&self, partition: &Partition) -> bool {
        let dropped = partition.missing().filter(|id| self.fault_of(*id).is_none());
        partition.leader != NO_LEADER && dropped.count() >= 2
    }
}

impl Partition {
    /// Takes over a partition from kcat's listing.
    pub(super) fn update(&mut self, listed: &Value, epoch: Option<i32>) -> Result<()> {
        self.leader = i32::deserialize(&listed["leader"])?;
        let isr = listed["isrs"].as_array().into_iter().flatten();
        self.isr = isr.map(|member| i32::deserialize(&member["id"])).collect::<Result<_, _>>()?;
        self.isr.sort_unstable();
        if self.missing().next().is_none() {
            self.whole_in = epoch;
        }
        Ok(())
    }

    pub(super) fn missing(&self) -> impl Iterator<Item = i32> {
        BROKERS.into_iter().filter(|id| !self.isr.contains(id))
    }

    pub(super) fn is_failing(&self) -> bool {
        self.wait > MAX_WAIT
    }
}

impl fmt::Display for Truth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            Some(epoch) => write!(f, "epoch {epoch}")?,
            None => write!(f, "no active controller")?,
        }
        for (topic, partition) in &self.partitions {
            write!(f, "; {topic}: leader {}, ISR {:?}", partition.leader, partition.isr)?;
            if partition.is_failing() {
                write!(f, ", no writes")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
impl Truth {
    /// Returns these faults, and the topic `t` in an unchanged epoch.
    pub(super) fn with(faults: &[(i32, Row)], leader: i32, isr: &[i32], wait: u64) -> Truth {
        let wait = Duration::from_secs(wait);
        let partition = Partition { leader, isr: isr.to_vec(), wait, whole_in: Some(1) };
        Truth {
            faults: faults.iter().map(|&(node, row)| Injected { node, row }).collect(),
            epoch: Some(1),
            partitions: BTreeMap::from([("t".to_owned(), partition)]),
        }
    }
}
