//! One move: its stored form, and its progress according to the metadata.

use std::fmt;

use quorate_metadata::{Partition, PartitionId};

const MAX_REPLICAS: usize = 100;
/// Keeps every sum of sizes far from overflow.
pub const MAX_SIZE: u64 = 1 << 46;

/// The change of one partition's replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub id: PartitionId,
    /// The replicas at the time of planning.
    pub from: Vec<i32>,
    /// The new replicas, with the preferred leader first.
    pub to: Vec<i32>,
    /// The bytes of one replica, or 0.
    pub size: u64,
    /// The bytes per second that are written to the partition, or 0.
    pub writes: u64,
    /// The receivers that somebody else had already throttled. Their entries stay.
    pub listed: Vec<i32>,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// It has not started, or was cancelled.
    Pending,
    /// Its reassignment is in progress.
    Running,
    /// The partition has the new replicas.
    Done,
    /// The topic was deleted.
    Deleted,
    /// A client has given the partition other replicas.
    Changed,
}

impl Move {
    /// The brokers that gain a replica.
    pub fn receivers(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The brokers that lose a replica.
    pub fn donors(&self) -> impl Iterator<Item = i32> {
        self.from.iter().copied().filter(|id| !self.to.contains(id))
    }

    /// The bytes that the move copies.
    pub fn bytes(&self) -> u64 {
        self.size * self.receivers().count() as u64
    }

    /// Ignores the order, which a client's cancellation loses.
    pub fn starts_from(&self, replicas: &[i32]) -> bool {
        replicas.len() == self.from.len() && self.from.iter().all(|id| replicas.contains(id))
    }

    /// Derives the progress from the partition's state.
    pub fn stage(&self, partition: Option<Partition<'_>>) -> Stage {
        let Some(partition) = partition else { return Stage::Deleted };
        let replicas = partition.replicas();
        let without =
            |ids: &[i32]| Vec::from_iter(replicas.iter().copied().filter(|id| !ids.contains(id)));
        match partition.is_reassigning() {
            false if replicas == self.to => Stage::Done,
            false if self.starts_from(replicas) => Stage::Pending,
            true if without(partition.removing_replicas()) == self.to
                && self.starts_from(&without(partition.adding_replicas())) =>
            {
                Stage::Running
            }
            _ => Stage::Changed,
        }
    }

    /// Whether a cancellation restores the old replicas and their order. It must not drop a new
    /// replica that stands in for an old one.
    pub fn can_revert(&self, partition: Partition<'_>) -> bool {
        let candidates = [partition.isr(), partition.elr(), partition.last_known_elr()];
        let has_joined = self.receivers().any(|id| candidates.iter().any(|ids| ids.contains(&id)));
        let is_intact = self.from.iter().all(|id| partition.isr().contains(id))
            && self.from.contains(&partition.leader());
        match self.stage(Some(partition)) {
            Stage::Running => !has_joined || is_intact,
            Stage::Pending => partition.replicas() != self.from && !self.starts_from(&self.to),
            _ => false,
        }
    }

    /// Whether the old or the new replication factor is below the minimum ISR. Brokers count adding
    /// replicas when they cap that minimum, so `acks=all` would fail during the copy.
    pub fn is_below(&self, min_isr: usize) -> bool {
        !self.starts_from(&self.to) && self.from.len().min(self.to.len()) < min_isr
    }

    /// Parses the stored text of a move.
    pub fn parse(text: &str) -> Option<Move> {
        let mut fields = text.split(':');
        let id = PartitionId::new(fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let (from, to) = (ids(fields.next()?)?, ids(fields.next()?)?);
        let (size, listed) = (fields.next()?.parse().ok()?, ids(fields.next()?)?);
        let is_valid =
            !from.is_empty() && !to.is_empty() && size <= MAX_SIZE && fields.next().is_none();
        is_valid.then_some(Move { id, from, to, size, writes: 0, listed })
    }
}

fn ids(text: &str) -> Option<Vec<i32>> {
    let mut ids = Vec::new();
    for id in text.split_terminator(',') {
        ids.push(
            id.parse()
                .ok()
                .filter(|id| *id >= 0 && ids.len() < MAX_REPLICAS && !ids.contains(id))?,
        );
    }
    Some(ids)
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [from, to, listed] = [&self.from, &self.to, &self.listed]
            .map(|ids| Vec::from_iter(ids.iter().map(i32::to_string)).join(","));
        write!(f, "{}:{}:{from}:{to}:{}:{listed}", self.id.topic, self.id.index, self.size)
    }
}
