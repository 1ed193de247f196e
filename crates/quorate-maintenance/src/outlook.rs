//! All that a decision knows about the brokers at one moment.
//!
//! The active controller has its own, and a command builds one from the metadata and the
//! controller's view. Both then ask the same functions.

use std::collections::BTreeMap;

use quorate_core::wording::join_ids;
use quorate_metadata::{Broker, Metadata, Partition};
use quorate_wire::message::DescribeBrokersResponse;

use crate::condition::{Condition, Permission};
use crate::flags::is_demoted;
use crate::leaders::{Candidates, Choice, Reason, Standing, choose};
use crate::links::{Failures, Link, Links};

/// The warning for a leader that reports no conditions.
const NOT_REPORTED: &str = "the leader is a Java controller or an older release, so it was not \
                            checked whether the brokers apply the metadata log";

/// The knowledge by which the active controller orders candidates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Elector {
    /// It has none, and reports no conditions either.
    Java,
    /// Release 0.1.5 prefers even a stalled broker to a demoted one, so no prediction may rely on
    /// a condition.
    DemotionsFirst,
    Current,
}

/// The reason why a follower would not copy from a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// This broker would not learn of the new leader.
    Condition(i32, Condition),
    /// There is this evidence against the link between the two.
    Link(Link),
}

/// The active brokers, and the links between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outlook {
    brokers: BTreeMap<i32, Standing>,
    /// All links that are in doubt.
    links: Links,
    failures: Failures,
    elector: Elector,
}

impl Outlook {
    /// Creates the active controller's own outlook. The metadata shows the `links`, and the
    /// controller remembers the `broken` ones.
    pub fn new(
        metadata: &Metadata,
        condition: impl Fn(&Broker) -> Condition,
        mut links: Links,
        broken: Links,
    ) -> Outlook {
        let failures = Failures::new(broken, &links);
        links.extend(failures.all.iter());
        let active = metadata.brokers().filter(|broker| broker.is_active());
        let brokers = active.map(|broker| {
            let is_demoted = is_demoted(metadata, broker.id());
            (broker.id(), Standing { is_available: true, is_demoted, condition: condition(broker) })
        });
        Outlook { brokers: brokers.collect(), links, failures, elector: Elector::Current }
    }

    /// Creates a command's outlook. A Java leader has no `view`. It visits all partitions.
    pub fn of_view(metadata: &Metadata, view: Option<&DescribeBrokersResponse>) -> Outlook {
        let mut links = Links::default();
        for partition in metadata.partitions(None) {
            links.add_partition(metadata, partition);
        }
        let Some(view) = view else {
            let outlook = Outlook::new(metadata, |_| Condition::Fit, links, Links::default());
            return Outlook { elector: Elector::Java, ..outlook };
        };
        let remembered = view.broken_links.iter().flatten();
        let broken = remembered.map(|link| Link { leader: link.leader, follower: link.follower });
        let mut reported = BTreeMap::new();
        for broker in &view.brokers {
            reported.insert(broker.broker_id, Condition::from_name(&broker.condition));
        }
        let condition = |id| reported.get(&id).copied().unwrap_or(Condition::Unknown);
        let mut outlook =
            Outlook::new(metadata, |broker| condition(broker.id()), links, broken.collect());
        if view.broken_links.is_none() {
            outlook.elector = Elector::DemotionsFirst;
        }
        outlook
    }

    /// Counts these brokers as down.
    pub fn remove(&mut self, ids: &[i32]) {
        self.brokers.retain(|id, _| !ids.contains(id));
    }

    /// Notes that these brokers have stopped fetching metadata.
    pub(crate) fn silence(&mut self, ids: &[i32]) {
        for (_, standing) in self.brokers.iter_mut().filter(|(id, _)| ids.contains(id)) {
            if standing.condition != Condition::Stalled {
                standing.condition = Condition::Silent;
            }
        }
    }

    /// Returns the outlook if these brokers turned out to be fit.
    pub(crate) fn with_fit(&self, ids: &[i32]) -> Outlook {
        let mut outlook = self.clone();
        for (_, standing) in outlook.brokers.iter_mut().filter(|(id, _)| ids.contains(id)) {
            standing.condition = Condition::Fit;
        }
        outlook
    }

    /// Returns the condition of a broker, if it is active.
    pub fn condition(&self, id: i32) -> Option<Condition> {
        self.brokers.get(&id).map(|standing| standing.condition)
    }

    /// Returns whether a broker is active and demoted.
    pub fn is_demoted(&self, id: i32) -> bool {
        self.brokers.get(&id).is_some_and(|standing| standing.is_demoted)
    }

    /// Returns whether a broker is active, and its condition has a permission.
    pub fn permits(&self, id: i32, permission: Permission) -> bool {
        self.condition(id).is_some_and(|condition| condition.permits(permission))
    }

    /// Returns the active brokers that lack a permission.
    pub fn lacking(&self, permission: Permission) -> impl Iterator<Item = (i32, Condition)> {
        let all = self.brokers.iter().map(|(id, standing)| (*id, standing.condition));
        all.filter(move |(_, condition)| !condition.permits(permission))
    }

    /// Returns the brokers that lack a permission, but may get it by their next heartbeats.
    pub fn undecided(&self, permission: Permission) -> Vec<i32> {
        let lacking = self.lacking(permission);
        let undecided = lacking.filter(|(_, condition)| !condition.permits(Permission::Decide));
        undecided.map(|(id, _)| id).collect()
    }

    /// Returns the links that may be broken.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Returns whether this direction of a link has failed for long.
    pub fn has_failed(&self, link: Link) -> bool {
        self.failures.all.contains(link)
    }

    /// Returns whether a link has failed for long, although no ISR shows that any more.
    pub(crate) fn is_untried(&self, link: Link) -> bool {
        self.has_failed(link) && !self.failures.current.contains(link)
    }

    /// Returns a link between a new leader and one of these replicas that has failed for long.
    pub fn broken_link(
        &self,
        leader: i32,
        replicas: impl IntoIterator<Item = i32>,
    ) -> Option<Link> {
        replicas
            .into_iter()
            .find_map(|follower| self.failures.all.against(Link { leader, follower }))
    }

    /// Returns a warning if the conditions are not known.
    pub fn not_checked(&self) -> Option<String> {
        (self.elector == Elector::Java).then(|| NOT_REPORTED.to_owned())
    }

    /// Predicts the active controller's election in a partition, without the brokers in `absent`.
    pub fn predict(&self, reason: Reason, partition: Partition<'_>, absent: &[i32]) -> Choice {
        // The ISR has no replica in a failed directory.
        let standing = |id| match self.brokers.get(&id) {
            Some(own) if !absent.contains(&id) => match self.elector {
                Elector::Java => Standing::of_kafka(true),
                Elector::DemotionsFirst => Standing { condition: Condition::Fit, ..*own },
                Elector::Current => *own,
            },
            _ => Standing::of_kafka(false),
        };
        choose(reason, Candidates::of(partition), &self.failures, standing)
    }

    /// Returns why one of these replicas would not follow a new leader, which would then hold its
    /// writes back until it has dropped that replica. The brokers need the `permission`.
    pub fn hindrance(
        &self,
        leader: i32,
        replicas: impl IntoIterator<Item = i32>,
        permission: Permission,
    ) -> Option<Hindrance> {
        for follower in replicas.into_iter().filter(|id| *id != leader) {
            let Some(condition) = self.condition(follower) else { continue };
            if !condition.permits(permission) {
                return Some(Hindrance::Condition(follower, condition));
            }
            if let Some(link) = self.links.against(Link { leader, follower }) {
                return Some(Hindrance::Link(link));
            }
        }
        None
    }
}

impl std::fmt::Display for Hindrance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Hindrance::Condition(id, condition) => write!(f, "broker {id} {}", condition.phrase()),
            Hindrance::Link(Link { leader, follower }) => {
                write!(f, "broker {follower} has not kept up with broker {leader}")
            }
        }
    }
}

/// Describes the wait for the [undecided](Outlook::undecided) brokers.
pub fn awaited_heartbeats(ids: &[i32]) -> String {
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("a current heartbeat of {noun} {}", join_ids(ids.iter().copied()))
}
