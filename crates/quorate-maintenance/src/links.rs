//! The pairs of running brokers between which replication does not work.

use std::collections::BTreeSet;

use quorate_metadata::{Metadata, NO_LEADER, Partition};

use crate::replicas::is_replica_lost;

/// The replication from one broker to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    /// The broker that leads.
    pub leader: i32,
    /// The broker that fetches from it.
    pub follower: i32,
}

/// The links that may be broken, because their leader lacks their follower in an ISR.
///
/// A follower that is only catching up looks the same. The doubt then ends by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links(BTreeSet<Link>);

impl Links {
    /// Notes the running followers that a partition lacks.
    pub fn add_partition(&mut self, metadata: &Metadata, partition: Partition<'_>) {
        let leader = partition.leader();
        let isr = partition.isr();
        if leader == NO_LEADER || isr.len() == partition.replicas().len() {
            return;
        }
        for &follower in partition.replicas() {
            let link = Link { leader, follower };
            // A new replica can copy for hours, and a lost one says nothing about the network.
            let is_evidence = !isr.contains(&follower)
                && !self.0.contains(&link)
                && !partition.adding_replicas().contains(&follower)
                && metadata.broker(follower).is_some_and(|broker| broker.is_active())
                && !is_replica_lost(metadata, partition, follower);
            if is_evidence {
                self.0.insert(link);
            }
        }
    }

    /// Returns whether no link is in doubt.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether there is evidence against this direction.
    pub fn contains(&self, link: Link) -> bool {
        self.0.contains(&link)
    }

    /// Returns the evidence that a link would not work if a new leader began to use it. A fault of
    /// the network usually affects both directions, and only one of them has been tried.
    pub fn against(&self, link: Link) -> Option<Link> {
        let reverse = Link { leader: link.follower, follower: link.leader };
        [link, reverse].into_iter().find(|tried| self.contains(*tried))
    }

    /// Returns the links, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Link> {
        self.0.iter().copied()
    }
}

impl Extend<Link> for Links {
    fn extend<I: IntoIterator<Item = Link>>(&mut self, links: I) {
        self.0.extend(links);
    }
}

impl FromIterator<Link> for Links {
    fn from_iter<I: IntoIterator<Item = Link>>(links: I) -> Links {
        Links(links.into_iter().collect())
    }
}

/// The links that have failed for long, and have not been seen to work since. Elections use only
/// these, so that a follower's short absence changes none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failures {
    pub(crate) all: Links,
    /// Those that an ISR still shows. No leader is trying the others.
    pub(crate) current: Links,
}

impl Failures {
    /// Combines the active controller's memory with the links that the metadata shows.
    pub fn new(remembered: Links, shown: &Links) -> Failures {
        let current = remembered.iter().filter(|link| shown.contains(*link)).collect();
        Failures { all: remembered, current }
    }

    /// Returns whether no link has failed.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}
