//! The partitions, and the quorum, that would stop taking writes without some brokers.

pub mod decision;
mod effect;

use std::collections::BTreeSet;

use quorate_metadata::{Metadata, Partition};
use serde::Serialize;

use self::effect::{Effect, Stop};
use crate::links::Link;
use crate::min_isr::{Files, MinIsrs};
use crate::outlook::{Hindrance, Outlook};

const MAX_LISTED: usize = 10_000;

/// The partitions that would stop taking writes. A partition can be in several lists.
#[derive(Debug, Default)]
pub struct Impact {
    /// Those that would fare better if all their other replicas were in sync, and worked.
    pub blocking: Partitions,
    /// Those that have too few replicas on other brokers, by their replication factor.
    pub unavoidable: Partitions,
    /// Those that would fare better without the loss of a copy, with its directory or its broker.
    pub lost: Partitions,
    /// The brokers of those copies.
    pub lost_on: BTreeSet<i32>,
    /// The number of partitions that would stay writable with one copy, but usually keep more.
    pub single_copies: u64,
    /// Like `single_copies`, where the other replicas are lost, so that waiting does not help.
    pub lasting_single_copies: u64,
    /// The brokers of those replicas.
    pub single_copies_lost_on: BTreeSet<i32>,
    /// The links because of which a blocking partition is one.
    pub broken_links: BTreeSet<Link>,
    /// Those that are already offline or have too few working in-sync replicas, and to which the
    /// brokers' replicas could return. They do not prevent a stop, because a restart may be their cure.
    pub prolonged: Partitions,
    /// Whether the minimum ISR of a partition was unknown.
    pub has_assumed: bool,
}

/// A count, and a bounded list.
#[derive(Debug, Default, Serialize)]
pub struct Partitions {
    /// The number of partitions.
    pub count: u64,
    /// The first 10,000.
    pub partitions: Vec<Affected>,
}

/// A partition that would reject writes.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Affected {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// All its replicas.
    pub replicas: Vec<i32>,
    /// The replicas that would stay in sync.
    pub remaining_isr: Vec<i32>,
    /// Its minimum ISR, capped by the number of replicas.
    pub min_isr: usize,
    /// Its leader, if that would not learn of the stop, and so would keep waiting for the broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stalled_leader: Option<i32>,
    /// The reason why its remaining replicas would not take writes, if they seem to be enough.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

/// The loss of the quorum's majority, where brokers are also voters.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QuorumLoss {
    /// The live voters that would remain.
    pub remaining: Vec<i32>,
    /// The number of voters that are needed.
    pub majority: usize,
    /// Whether the quorum is too small to spare any voter.
    pub unavoidable: bool,
    /// Whether it could spare some, but not all of these at once.
    #[serde(rename = "tooMany")]
    pub too_many: bool,
}

impl QuorumLoss {
    /// `live` are the `voters` that fetch from the leader. The `silent` ones count as down.
    pub fn of(
        voters: &[i32],
        live: &[i32],
        stopping: &[i32],
        silent: &[i32],
    ) -> Option<QuorumLoss> {
        let majority = voters.len() / 2 + 1;
        let others = voters.iter().filter(|id| !stopping.contains(id)).count();
        let mut remaining = live.to_vec();
        remaining.retain(|id| !stopping.contains(id) && !silent.contains(id));
        let is_lost = others < voters.len() && remaining.len() < majority;
        let unavoidable = voters.len() == majority;
        let too_many = others < majority && !unavoidable;
        is_lost.then_some(QuorumLoss { remaining, majority, unavoidable, too_many })
    }
}

/// Returns the active brokers without any one of which a partition would take no writes.
pub fn needed_brokers(
    metadata: &Metadata,
    outlook: &Outlook,
    minimums: &MinIsrs<'_>,
    partition: Partition<'_>,
) -> impl Iterator<Item = i32> {
    let min_isr = minimums.of(partition).or_guess(partition.replicas().len());
    partition.replicas().iter().copied().filter(move |&id| {
        let stop = Stop { metadata, outlook, stopping: &[id] };
        outlook.condition(id).is_some()
            && stop.effect(partition, min_isr).is_some_and(|effect| effect.stops_writes())
    })
}

impl Impact {
    /// Examines all partitions for a stop of these brokers.
    pub fn of(metadata: &Metadata, outlook: &Outlook, stopping: &[i32], files: Files) -> Impact {
        let stop = Stop { metadata, outlook, stopping };
        let minimums = MinIsrs::new(metadata, files);
        let mut impact = Impact::default();
        for partition in metadata.partitions(None) {
            if !partition.replicas().iter().any(|id| stopping.contains(id)) {
                continue;
            }
            let minimum = minimums.of(partition);
            let min_isr = minimum.or_guess(partition.replicas().len());
            match stop.effect(partition, min_isr) {
                Some(effect) => {
                    impact.has_assumed |= !minimum.is_known();
                    impact.add(&stop, partition, min_isr, &effect);
                }
                None if stop.prolongs_outage(partition, min_isr) => {
                    impact.prolonged.add(|| stop.describe(partition, min_isr, None));
                }
                None => {}
            }
        }
        impact
    }

    fn add(&mut self, stop: &Stop<'_>, partition: Partition<'_>, min_isr: usize, effect: &Effect) {
        let describe = || stop.describe(partition, min_isr, Some(effect));
        if effect.is_unavoidable {
            self.unavoidable.add(describe);
        }
        if effect.lacks_lost_copy {
            self.lost.add(describe);
            self.lost_on.extend(stop.lost_copies(partition));
        }
        if effect.is_blocking {
            self.blocking.add(describe);
            if let Some(Hindrance::Link(link)) = effect.hindrance {
                self.broken_links.insert(link);
            }
            return;
        }
        if min_isr > 1 || effect.copies != 1 {
            return;
        }
        // A reassignment can take hours, and the partition has no fewer copies meanwhile.
        let is_usual = |id: &i32| !partition.adding_replicas().contains(id);
        let usual = stop.others(partition).filter(is_usual).count();
        let lost = Vec::from_iter(stop.lost_copies(partition).filter(is_usual));
        if usual - lost.len() > 1 {
            self.single_copies += 1;
        } else if usual > 1 {
            self.lasting_single_copies += 1;
            self.single_copies_lost_on.extend(lost);
        }
    }
}

impl Partitions {
    fn add(&mut self, describe: impl FnOnce() -> Affected) {
        self.count += 1;
        if self.partitions.len() < MAX_LISTED {
            self.partitions.push(describe());
        }
    }
}
