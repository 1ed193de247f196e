//! The counts of partitions and replicas, and the contribution of one partition to them.

use std::collections::BTreeMap;

use quorate_maintenance::links::{Link, Links};
use quorate_maintenance::min_isr::{Files, MinIsr, MinIsrs};
use quorate_maintenance::replicas::is_replica_lost;
use quorate_metadata::{Metadata, NO_LEADER, Partition, PartitionId};
use quorate_wire::Uuid;
use quorate_wire::message::PartitionCount;

use super::throttles::Throttles;
use crate::health::{MAX_EXAMPLES, partition_name};
use crate::turn::bounds::shorten;

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) under_min_isr: PartitionCount,
    pub(crate) under_replicated: PartitionCount,
    /// The writable partitions with three or more replicas that have only one in sync.
    pub(crate) single_copy: PartitionCount,
    /// The replicated partitions whose minimum ISR can only be in the brokers' files.
    pub(crate) unknown_min_isr: usize,
    /// The registered brokers, and those that have replicas.
    pub(crate) brokers: BTreeMap<i32, BrokerCounts>,
    /// The links whose leader lacks their follower in an ISR.
    pub(crate) links: Links,
    /// For each watched link, the partitions in which its leader has its follower in the ISR.
    pub(crate) uses: BTreeMap<Link, usize>,
}

#[derive(Default)]
pub(crate) struct BrokerCounts {
    pub(crate) epoch: i64,
    pub(crate) is_active: bool,
    pub(crate) replicas: usize,
    /// The partitions that would be below their minimum ISR without this broker, which no suspicion
    /// can therefore fence early.
    pub(crate) at_minimum: PartitionCount,
    /// The partitions that would be offline without this broker.
    pub(crate) last_in_sync: PartitionCount,
    /// Its replicas that are out of sync, unless they are being added or only lack a leader.
    pub(crate) missing: PartitionCount,
    /// Its replicas that a reassignment is adding, and that are not in sync yet.
    pub(crate) adding: PartitionCount,
    /// Its replicas whose partitions have no leader.
    pub(crate) leaderless: usize,
    /// Its replicas in failed directories.
    pub(crate) lost: PartitionCount,
    /// Up to two leaders of its missing replicas, other than the lost ones.
    pub(crate) dropped_by: Vec<i32>,
    /// The first topic in which a replication throttle slows one of those replicas.
    pub(crate) throttled_topic: Option<String>,
    /// The replicated partitions that it leads without a follower in sync.
    pub(crate) alone: PartitionCount,
    /// Whether one of those lacks two followers or more.
    pub(crate) lacks_two_followers: bool,
}

/// The configs of the topic that is being counted.
struct Topic<'a> {
    id: Uuid,
    name: &'a str,
    /// Parsed for the first missing replica.
    throttles: Option<Throttles<'a>>,
}

impl Counts {
    /// Starts the counts, without any partition.
    pub(super) fn new(latest: &Metadata, watched: impl Iterator<Item = Link>) -> Counts {
        let brokers = latest.brokers().map(|broker| {
            let own = BrokerCounts {
                epoch: broker.epoch(),
                is_active: broker.is_active(),
                ..BrokerCounts::default()
            };
            (broker.id(), own)
        });
        let uses = watched.map(|link| (link, 0)).collect();
        Counts { brokers: brokers.collect(), uses, ..Counts::default() }
    }

    /// Counts all partitions at once.
    pub(crate) fn of(metadata: &Metadata, files: Files) -> Counts {
        let mut counts = Counts::new(metadata, std::iter::empty());
        counts.add(metadata, metadata.partitions(None), &MinIsrs::new(metadata, files));
        counts
    }

    /// Counts these partitions, and returns the last one.
    pub(super) fn add<'a>(
        &mut self,
        latest: &'a Metadata,
        partitions: impl Iterator<Item = Partition<'a>>,
        minimums: &MinIsrs<'_>,
    ) -> Option<PartitionId> {
        let mut last = None;
        let mut current: Option<Topic<'_>> = None;
        for partition in partitions {
            let id = partition.id();
            current.take_if(|topic| topic.id != id.topic);
            let topic = current.get_or_insert_with(|| {
                let name = latest.topic(id.topic).map_or("", |topic| topic.name());
                Topic { id: id.topic, name, throttles: None }
            });
            self.add_partition(latest, topic, partition, minimums.of(partition));
            self.add_links(latest, partition);
            last = Some(id);
        }
        last
    }

    fn add_links(&mut self, latest: &Metadata, partition: Partition<'_>) {
        self.links.add_partition(latest, partition);
        if self.uses.is_empty() {
            return;
        }
        for &follower in partition.isr() {
            let link = Link { leader: partition.leader(), follower };
            if let Some(uses) = self.uses.get_mut(&link) {
                *uses += 1;
            }
        }
    }

    fn add_partition<'a>(
        &mut self,
        latest: &'a Metadata,
        topic: &mut Topic<'a>,
        partition: Partition<'_>,
        min_isr: MinIsr,
    ) {
        let add = |to: &mut PartitionCount| add_example(to, latest, partition.id());
        let replicas = partition.replicas();
        let isr = partition.isr();
        let adding = partition.adding_replicas();
        let minimum = min_isr.at_least().min(replicas.len());
        let is_online = partition.leader() != NO_LEADER;
        let lacks_copy =
            is_online && replicas.iter().any(|id| !isr.contains(id) && !adding.contains(id));
        if lacks_copy {
            add(&mut self.under_replicated);
        }
        if is_online && isr.len() < minimum {
            add(&mut self.under_min_isr);
        } else if is_online && isr.len() == 1 && replicas.len().saturating_sub(adding.len()) >= 3 {
            // One restart leaves one of two replicas, but never one of three.
            add(&mut self.single_copy);
        }
        if !min_isr.is_known() && replicas.len() > 1 {
            self.unknown_min_isr += 1;
        }

        // A broker that is fenced or shutting down can still be in an ISR for a moment.
        let is_active = |id: &&i32| self.brokers.get(id).is_some_and(|own| own.is_active);
        let in_sync = isr.iter().filter(is_active).count();
        for &replica in replicas {
            let own = self.brokers.entry(replica).or_default();
            own.replicas += 1;
            if !is_online || !isr.contains(&replica) {
                own.add_absent(latest, topic, partition, replica);
                continue;
            }
            if own.is_active && in_sync <= minimum {
                add(&mut own.at_minimum);
            }
            if own.is_active && in_sync == 1 {
                add(&mut own.last_in_sync);
            }
            if lacks_copy && isr.len() == 1 {
                add(&mut own.alone);
                own.lacks_two_followers |= replicas.len().saturating_sub(adding.len()) >= 3;
            }
        }
    }
}

impl BrokerCounts {
    /// Counts a replica that is out of sync, or whose partition is offline.
    fn add_absent<'a>(
        &mut self,
        latest: &'a Metadata,
        topic: &mut Topic<'a>,
        partition: Partition<'_>,
        replica: i32,
    ) {
        let id = partition.id();
        let leader = partition.leader();
        let is_added = partition.adding_replicas().contains(&replica);
        // A running broker cannot catch up without a leader, so that is not its fault.
        let is_missing = if leader == NO_LEADER { !self.is_active } else { !is_added };
        if is_missing {
            add_example(&mut self.missing, latest, id);
        }
        if leader == NO_LEADER {
            self.leaderless += 1;
        }
        if is_added {
            add_example(&mut self.adding, latest, id);
        }
        if is_replica_lost(latest, partition, replica) {
            add_example(&mut self.lost, latest, id);
            return;
        }
        if !is_missing || leader == NO_LEADER {
            return;
        }
        if self.dropped_by.len() < 2 && !self.dropped_by.contains(&leader) {
            self.dropped_by.push(leader);
        }
        if self.is_active && self.throttled_topic.is_none() {
            let throttles =
                topic.throttles.get_or_insert_with(|| Throttles::of(latest, topic.name));
            if throttles.slow(id.index, leader, replica) {
                self.throttled_topic = Some(shorten(topic.name));
            }
        }
    }
}

pub(crate) fn add_example(to: &mut PartitionCount, latest: &Metadata, id: PartitionId) {
    to.count = to.count.saturating_add(1);
    if to.examples.len() < MAX_EXAMPLES {
        to.examples.push(partition_name(latest, id));
    }
}
