//! The effect of a stop on one partition: who would lead, and whether it could take writes.

use quorate_metadata::{Metadata, NO_LEADER, Partition};

use super::Affected;
use crate::condition::Permission;
use crate::leaders::Reason;
use crate::links::Link;
use crate::outlook::{Hindrance, Outlook};
use crate::replicas::is_replica_lost;

/// The stop of some brokers, which has not begun.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stop<'a> {
    /// The metadata before the stop.
    pub(super) metadata: &'a Metadata,
    /// The knowledge about the brokers.
    pub(super) outlook: &'a Outlook,
    /// The brokers that would stop together.
    pub(super) stopping: &'a [i32],
}

/// The state of a partition after a stop.
#[derive(Clone, Copy, Debug)]
pub(super) struct Effect {
    /// The leader, or [`NO_LEADER`].
    leader: i32,
    /// The number of in-sync replicas that can be relied on.
    pub(super) copies: usize,
    /// The reason why the leader or one of its followers would not work.
    pub(super) hindrance: Option<Hindrance>,
    /// It would take no writes, or keep fewer copies, until other brokers are in sync and work.
    pub(super) is_blocking: bool,
    /// Its replication factor leaves too few replicas on other brokers.
    pub(super) is_unavoidable: bool,
    /// It has too few replicas, or even fewer, because a copy is lost.
    pub(super) lacks_lost_copy: bool,
}

impl Effect {
    /// Returns whether the partition would take no writes, for whatever reason.
    pub(super) fn stops_writes(&self) -> bool {
        self.is_blocking || self.is_unavoidable || self.lacks_lost_copy
    }
}

impl Stop<'_> {
    /// Returns the effect on a partition, unless that does without the brokers already.
    pub(super) fn effect(&self, partition: Partition<'_>, min_isr: usize) -> Option<Effect> {
        if partition.leader() == NO_LEADER {
            return None;
        }
        let is_in_sync = partition.isr().iter().any(|id| self.stopping.contains(id));
        // The ISR of a stuck leader can also have a replica that was fenced, and has returned.
        let is_awaited = |id: &i32| {
            self.stopping.contains(id)
                && self.metadata.broker(*id).is_some_and(|broker| broker.is_active())
        };
        let is_stuck = self.stuck_leader(partition).is_some();
        if !is_in_sync && !(is_stuck && partition.replicas().iter().any(is_awaited)) {
            return None;
        }

        let leader = self.next_leader(partition);
        let copies = self.copies(partition, leader).count();
        let hindrance = self.hindrance(partition, leader);
        let others = self.others(partition).count();
        let mut intact = others;
        if partition.isr().len() < partition.replicas().len() {
            intact -= self.lost_copies(partition).count();
        }
        // Nothing can hinder the writes of a partition that has too few replicas for them anyway.
        let is_hindered = hindrance.is_some() && intact >= min_isr;
        let missing_link = || {
            let mut staying = self.staying(partition);
            staying.find_map(|id| self.broken_link(partition, leader, id)).map(Hindrance::Link)
        };
        Some(Effect {
            leader,
            copies,
            hindrance: hindrance.or_else(missing_link),
            is_blocking: is_stuck || is_hindered || copies < min_isr.min(intact),
            is_unavoidable: is_in_sync && others < min_isr,
            lacks_lost_copy: is_in_sync && intact < min_isr.min(others),
        })
    }

    /// Returns whether a partition takes no writes already, and has a copy on one of the brokers.
    pub(super) fn prolongs_outage(&self, partition: Partition<'_>, min_isr: usize) -> bool {
        let has_copy = |id: &i32| {
            self.stopping.contains(id) && !is_replica_lost(self.metadata, partition, *id)
        };
        // A stalled leader can still take writes, but only until it fails or is fenced.
        let working =
            self.staying(partition).filter(|id| self.outlook.permits(*id, Permission::Learn));
        partition.replicas().iter().any(has_copy)
            && (partition.leader() == NO_LEADER || working.count() < min_isr)
    }

    /// Returns the replicas on the other brokers.
    pub(super) fn others(&self, partition: Partition<'_>) -> impl Iterator<Item = i32> {
        partition.replicas().iter().copied().filter(|id| !self.stopping.contains(id))
    }

    /// Returns the other brokers whose copies cannot return without an operator.
    pub(super) fn lost_copies(&self, partition: Partition<'_>) -> impl Iterator<Item = i32> {
        self.others(partition).filter(move |id| is_replica_lost(self.metadata, partition, *id))
    }

    pub(super) fn describe(
        &self,
        partition: Partition<'_>,
        min_isr: usize,
        effect: Option<&Effect>,
    ) -> Affected {
        let id = partition.id();
        let leader = effect.map_or(partition.leader(), |effect| effect.leader);
        let hindrance = effect.and_then(|effect| effect.hindrance);
        Affected {
            topic: self.metadata.topic(id.topic).map_or("", |topic| topic.name()).to_owned(),
            partition: id.index,
            replicas: partition.replicas().to_vec(),
            remaining_isr: self.copies(partition, leader).collect(),
            min_isr,
            stalled_leader: self.stuck_leader(partition),
            cause: hindrance.map(|hindrance| hindrance.to_string()),
        }
    }

    /// Returns the members of the ISR on the other brokers.
    fn staying(&self, partition: Partition<'_>) -> impl Iterator<Item = i32> {
        partition.isr().iter().copied().filter(|id| !self.stopping.contains(id))
    }

    /// Returns a leader that would not learn of the stop. It keeps its old ISR, so no number of
    /// other copies lets a write succeed.
    fn stuck_leader(&self, partition: Partition<'_>) -> Option<i32> {
        let leader = partition.leader();
        let condition = self.outlook.condition(leader)?;
        let is_stuck = !self.stopping.contains(&leader) && !condition.permits(Permission::Learn);
        is_stuck.then_some(leader)
    }

    fn next_leader(&self, partition: Partition<'_>) -> i32 {
        // An unclean election is no way to keep a partition writable.
        self.outlook.predict(Reason::CLEAN, partition, self.stopping).leader()
    }

    /// Returns the members of the ISR that would work under this leader.
    fn copies(&self, partition: Partition<'_>, leader: i32) -> impl Iterator<Item = i32> {
        self.staying(partition).filter(move |&id| {
            // A broker that must take over no partition still counts where it leads already.
            let keeps_leading = id == leader && leader == partition.leader();
            let needed = if keeps_leading { Permission::Learn } else { Permission::Count };
            self.outlook.permits(id, needed) && self.broken_link(partition, leader, id).is_none()
        })
    }

    fn broken_link(&self, partition: Partition<'_>, leader: i32, follower: i32) -> Option<Link> {
        let link = Link { leader, follower };
        let links = self.outlook.links();
        if leader != partition.leader() {
            return links.against(link);
        }
        // The follower is in this ISR only because nobody writes to the partition, or not for long.
        links.contains(link).then_some(link)
    }

    /// Returns why a leader would take no writes, however many copies remain.
    fn hindrance(&self, partition: Partition<'_>, leader: i32) -> Option<Hindrance> {
        let condition = self.outlook.condition(leader)?;
        if leader == partition.leader() {
            return None;
        }
        if !condition.permits(Permission::Count) {
            return Some(Hindrance::Condition(leader, condition));
        }
        self.outlook.hindrance(leader, self.staying(partition), Permission::Learn)
    }
}
