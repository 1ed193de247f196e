//! The one function that chooses the leader of a partition.
//!
//! The controller elects with [`choose`], and the commands predict with it. The controller's log
//! takes only [`LogRecords`], in which a change of a leader needs the [`Choice`] that it returns.
//!
//! Kafka's rules decide who has a claim. Conditions, broken links and demotions only order equal
//! claims, and no condition by itself deposes a leader, leaves a partition without one, reorders an unclean
//! election or overrules an operator. With [`Standing::of_kafka`], the result is Kafka's.

mod records;
#[cfg(test)]
mod tests;

use quorate_metadata::{NO_LEADER, Partition};

pub use self::records::LogRecords;
use crate::condition::{Condition, Permission};
use crate::links::{Failures, Link};

/// The reason for an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The partition or its brokers have changed. The leader stays if it can, unless it is demoted.
    Change {
        /// Whether any replica may lead if none with a claim can.
        allows_unclean: bool,
    },
    /// The periodic rebalance returns the partition to its first replica.
    Rebalance,
    /// A move has ended, and its plan gives the partition to its first replica.
    Plan,
    /// An operator requests the preferred leader.
    Preferred,
    /// An operator requests an unclean election.
    Unclean,
}

impl Reason {
    /// A change that allows no unclean election.
    pub const CLEAN: Reason = Reason::Change { allows_unclean: false };
}

/// The lists of a partition, after all changes but the election.
#[derive(Clone, Copy, Debug)]
pub struct Candidates<'a> {
    /// The replicas, in the order of preference.
    pub replicas: &'a [i32],
    /// The in-sync replicas.
    pub isr: &'a [i32],
    /// The eligible leader replicas (KIP-966).
    pub elr: &'a [i32],
    /// The last known leader, if there is exactly one.
    pub last_known: &'a [i32],
    /// The leader so far, or [`NO_LEADER`].
    pub leader: i32,
}

impl<'a> Candidates<'a> {
    /// Returns the lists as they are.
    pub fn of(partition: Partition<'a>) -> Candidates<'a> {
        Candidates {
            replicas: partition.replicas(),
            isr: partition.isr(),
            elr: partition.elr(),
            last_known: partition.last_known_elr(),
            leader: partition.leader(),
        }
    }

    /// The replicas that have every committed message.
    fn complete(&self) -> &'a [i32] {
        if self.isr.is_empty() { self.elr } else { self.isr }
    }
}

/// All that an election knows about one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    /// Whether Kafka's rules let it lead: its broker is active, and its directory works.
    pub is_available: bool,
    /// Whether an operator has demoted its broker.
    pub is_demoted: bool,
    /// The condition of its broker.
    pub condition: Condition,
}

impl Standing {
    /// Returns the standing under a controller that knows neither conditions nor demotions.
    pub fn of_kafka(is_available: bool) -> Standing {
        Standing { is_available, is_demoted: false, condition: Condition::Fit }
    }

    fn is_passed_over(self) -> bool {
        !self.condition.permits(Permission::Lead)
    }
}

/// The result of an election. Only [`choose`] creates one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Choice {
    leader: i32,
    is_unclean: bool,
    is_deferred: bool,
}

impl Choice {
    fn clean(leader: i32) -> Choice {
        Choice { leader, is_unclean: false, is_deferred: false }
    }

    /// The leader, which can be the previous one, or [`NO_LEADER`].
    pub fn leader(self) -> i32 {
        self.leader
    }

    /// Whether the leader may lack committed messages.
    pub fn is_unclean(self) -> bool {
        self.is_unclean
    }

    /// Whether the leader stays only until the heartbeats of its successor show that it works.
    pub fn is_deferred(self) -> bool {
        self.is_deferred
    }
}

/// Chooses the leader of a partition. `standing` takes the id of a broker.
#[inline]
pub fn choose(
    reason: Reason,
    candidates: Candidates<'_>,
    failures: &Failures,
    standing: impl Fn(i32) -> Standing,
) -> Choice {
    let election = Election { reason, candidates, failures, standing };
    if let Some(first) = election.preferred() {
        let can_wait = reason == Reason::Plan && election.has_claim(candidates.leader);
        match election.readiness(first) {
            // A plan is Quorate's own action, so it can wait for evidence. Kafka's rebalance cannot.
            Readiness::Unproven if can_wait => {
                return Choice { is_deferred: true, ..Choice::clean(candidates.leader) };
            }
            Readiness::Impaired | Readiness::NoWorse if reason != Reason::Preferred => {}
            _ => return Choice::clean(first),
        }
    }
    if election.has_claim(candidates.leader) {
        return election.keep_or_hand_over();
    }
    if let Some(successor) = election.successor() {
        return Choice::clean(successor);
    }
    match election.last_known_leader().or_else(|| election.any_replica()) {
        Some(leader) => Choice { is_unclean: true, ..Choice::clean(leader) },
        None => Choice::clean(NO_LEADER),
    }
}

/// What is known about a link from a candidate to its followers. A later variant is worse.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Doubt {
    None,
    ReverseHasFailed,
    HasFailed,
}

/// Whether a candidate could take over from a working leader without stopping the writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Readiness {
    Ready,
    /// It cannot follow the present leader, which may not be able to follow it either.
    NoWorse,
    /// The next heartbeats will tell.
    Unproven,
    Impaired,
}

struct Election<'a, F> {
    reason: Reason,
    candidates: Candidates<'a>,
    failures: &'a Failures,
    standing: F,
}

impl<F: Fn(i32) -> Standing> Election<'_, F> {
    fn standing(&self, id: i32) -> Standing {
        (self.standing)(id)
    }

    fn is_available(&self, id: i32) -> bool {
        self.candidates.replicas.contains(&id) && self.standing(id).is_available
    }

    /// Whether a clean election can choose a replica.
    fn has_claim(&self, id: i32) -> bool {
        self.candidates.complete().contains(&id) && self.is_available(id)
    }

    /// The replicas with a claim, in Kafka's order.
    fn claimants(&self) -> impl Iterator<Item = (i32, Standing)> {
        let complete = self.candidates.complete();
        let in_sync = self.candidates.replicas.iter().filter(|id| complete.contains(id));
        let ranked = in_sync.map(|&id| (id, self.standing(id)));
        ranked.filter(|(_, standing)| standing.is_available)
    }

    /// Returns the evidence that another replica with a claim could not follow this one.
    fn doubt(&self, leader: i32) -> Doubt {
        let broken = &self.failures.all;
        if broken.is_empty() {
            return Doubt::None;
        }
        let doubts = self.claimants().map(|(follower, _)| {
            let link = Link { leader, follower };
            match broken.against(link) {
                None => Doubt::None,
                Some(tried) if tried == link => Doubt::HasFailed,
                Some(_) => Doubt::ReverseHasFailed,
            }
        });
        doubts.max().unwrap_or(Doubt::None)
    }

    fn readiness(&self, candidate: i32) -> Readiness {
        if self.standing(candidate).is_passed_over() {
            return Readiness::Impaired;
        }
        let mut readiness = self.readiness_of_links(candidate);
        if readiness == Readiness::Impaired {
            return readiness;
        }
        // The leader's own condition is no reason to leave the partition with it.
        for (id, standing) in self.claimants().filter(|(id, _)| *id != self.candidates.leader) {
            let needed = if id == candidate { Permission::TakeOver } else { Permission::Stay };
            if standing.condition.permits(needed) {
                continue;
            }
            if standing.condition.permits(Permission::Decide) {
                return Readiness::Impaired;
            }
            readiness = Readiness::Unproven;
        }
        readiness
    }

    fn readiness_of_links(&self, candidate: i32) -> Readiness {
        // Only the periodic rebalance can show that a link which nobody uses works again.
        let is_rebalance = self.reason == Reason::Rebalance;
        let broken = if is_rebalance { &self.failures.current } else { &self.failures.all };
        let from_leader = Link { leader: self.candidates.leader, follower: candidate };
        let mut readiness = Readiness::Ready;
        for (follower, _) in self.claimants() {
            match broken.against(Link { leader: candidate, follower }) {
                None => {}
                Some(tried) if tried == from_leader => readiness = Readiness::NoWorse,
                Some(_) => return Readiness::Impaired,
            }
        }
        readiness
    }

    /// Returns the first replica, if this election prefers it to the leader so far.
    fn preferred(&self) -> Option<i32> {
        if matches!(self.reason, Reason::Change { .. } | Reason::Unclean) {
            return None;
        }
        let first = *self.candidates.replicas.first()?;
        if first == self.candidates.leader || !self.has_claim(first) {
            return None;
        }
        let standing = self.standing(first);
        // A member that cannot lead now may be able to soon, and would then take over again.
        let mut complete = self.candidates.complete().iter();
        let would_stay = !standing.is_demoted || complete.all(|id| self.standing(*id).is_demoted);
        would_stay.then_some(first)
    }

    /// Keeps a leader that can stay. A demoted one hands over, but only if the writes go on.
    fn keep_or_hand_over(&self) -> Choice {
        let kept = Choice::clean(self.candidates.leader);
        if !self.standing(kept.leader).is_demoted {
            return kept;
        }
        let mut is_deferred = false;
        let mut last_resort = None;
        for (id, _) in self.claimants().filter(|(_, standing)| !standing.is_demoted) {
            match self.readiness(id) {
                Readiness::Ready => return Choice::clean(id),
                Readiness::Unproven => is_deferred = true,
                Readiness::NoWorse => last_resort = last_resort.or(Some(id)),
                Readiness::Impaired => {}
            }
        }
        match last_resort {
            Some(id) if !is_deferred => Choice::clean(id),
            _ => Choice { is_deferred, ..kept },
        }
    }

    /// Returns the best replica with a claim. A demoted broker still takes writes, and so comes
    /// before one that is passed over. Of those, a stalled one is certain to take none.
    fn successor(&self) -> Option<i32> {
        let respects_conditions = self.reason != Reason::Unclean;
        let drawbacks = |(id, standing): &(i32, Standing)| {
            let is_passed_over = respects_conditions && standing.is_passed_over();
            let is_stalled = is_passed_over && !standing.condition.permits(Permission::Stay);
            let doubt = if respects_conditions { self.doubt(*id) } else { Doubt::None };
            (is_passed_over, is_stalled, doubt, standing.is_demoted)
        };
        // Nearly always, the first has no drawback.
        let first = self.claimants().next()?;
        if drawbacks(&first) == (false, false, Doubt::None, false) {
            return Some(first.0);
        }
        self.claimants().min_by_key(drawbacks).map(|(id, _)| id)
    }

    fn last_known_leader(&self) -> Option<i32> {
        let &[last] = self.candidates.last_known else { return None };
        (self.candidates.complete().is_empty() && self.is_available(last)).then_some(last)
    }

    /// Returns Kafka's choice of an unclean election, unless that is demoted and another works.
    fn any_replica(&self) -> Option<i32> {
        if !matches!(self.reason, Reason::Unclean | Reason::Change { allows_unclean: true }) {
            return None;
        }
        let all = self.candidates.replicas.iter().map(|&id| (id, self.standing(id)));
        let mut available = all.filter(|(_, standing)| standing.is_available);
        let (first, standing) = available.next()?;
        if !standing.is_demoted {
            return Some(first);
        }
        let other = available.find(|(_, other)| !other.is_demoted && !other.is_passed_over());
        Some(other.map_or(first, |(id, _)| id))
    }
}
