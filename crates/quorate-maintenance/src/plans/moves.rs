//! One move: its stored form, and its progress according to the metadata.

use std::fmt;

use quorate_metadata::{Metadata, Partition, PartitionId};

use crate::condition::{Condition, Permission};
use crate::links::Link;
use crate::outlook::{Hindrance, Outlook};
use crate::replicas::is_replica_lost;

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

/// The reason why a move waits for a replica that it does not move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The replica on this broker is out of sync.
    Lagging(i32),
    /// The move would stop the writes.
    Hindered(Hindrance),
}

impl fmt::Display for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Hold::Lagging(id) => write!(f, "the replica on broker {id} is out of sync"),
            Hold::Hindered(hindrance) => hindrance.fmt(f),
        }
    }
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

    /// Returns what keeps the move from starting or, if it runs, from ending, apart from its
    /// receivers. The executor waits by this rule, and the preview counts by it.
    pub fn hold(
        &self,
        metadata: &Metadata,
        outlook: &Outlook,
        partition: Partition<'_>,
    ) -> Option<Hold> {
        let has_started = partition.is_reassigning();
        let lags = |id: i32| !partition.isr().contains(&id);
        let restores_copy = self.donors().any(lags);
        // A degraded partition gets extra load only from a move that adds an in-sync copy.
        let adds_copy = restores_copy || self.to.len() > self.from.len();
        let only_reorders = self.starts_from(&self.to);
        let is_optional = !(has_started || adds_copy || only_reorders);
        let lowers_factor = self.to.len() < self.from.len();
        // Waiting does not bring a failed directory back.
        let is_lost =
            |id: i32| metadata.broker(id).is_some() && is_replica_lost(metadata, partition, id);
        let is_needed = |id: i32| lowers_factor || (is_optional && !is_lost(id));
        let mut staying = self.from.iter().copied().filter(|id| self.to.contains(id));
        if let Some(id) = staying.find(|id| lags(*id) && is_needed(*id)) {
            return Some(Hold::Lagging(id));
        }
        let leader = partition.leader();
        let mut copies = self.receivers().map(|follower| Link { leader, follower });
        let hindrance = if has_started || restores_copy {
            // Such a move waits only for what keeps it from ever ending.
            let stall =
                outlook.condition(leader).filter(|own| has_started && *own == Condition::Stalled);
            let link = copies.find(|link| outlook.has_failed(*link)).map(Hindrance::Link);
            link.or(stall.map(|condition| Hindrance::Condition(leader, condition)))
        } else if only_reorders {
            outlook.broken_link(self.to[0], self.to.iter().copied()).map(Hindrance::Link)
        } else {
            self.hindrance(outlook, partition)
        };
        hindrance.map(Hold::Hindered)
    }

    /// Returns why the new replicas, or the new leader epoch, would stop the writes.
    fn hindrance(&self, outlook: &Outlook, partition: Partition<'_>) -> Option<Hindrance> {
        let lacks = |id: i32, permission| {
            let condition = outlook.condition(id)?;
            (!condition.permits(permission)).then_some(Hindrance::Condition(id, condition))
        };
        let staying = || self.to.iter().copied().filter(|id| partition.isr().contains(id));
        if let Some(stalled) = staying().find_map(|id| lacks(id, Permission::Stay)) {
            return Some(stalled);
        }
        let leader = partition.leader();
        // An ISR can have an unreachable follower, as long as nobody writes to the partition.
        let members = || staying().chain(self.receivers());
        let mut copies = members().map(|follower| Link { leader, follower });
        if let Some(link) = copies.find(|link| outlook.links().contains(*link)) {
            return Some(Hindrance::Link(link));
        }
        let preferred = self.to[0];
        if preferred == leader {
            return None;
        }
        // The periodic rebalance elects the preferred leader, even if the plan does not.
        if self.to.contains(&leader) {
            return outlook.hindrance(preferred, members(), Permission::Stay);
        }
        // The leader leaves, so the election at the end must have a successor that works.
        if members().all(|id| lacks(id, Permission::TakeOver).is_some()) {
            return members().find_map(|id| lacks(id, Permission::TakeOver));
        }
        // Which of them that is depends on their conditions at that time.
        members().find_map(|successor| outlook.hindrance(successor, members(), Permission::Stay))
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
