//! The partitions, and the quorum, that would stop taking writes without some brokers.

pub mod decision;

use quorate_metadata::{Metadata, NO_LEADER};
use serde::Serialize;

use crate::plans::min_isr;
use crate::replicas::is_replica_lost;

const MAX_LISTED: usize = 10_000;

/// The partitions that would be offline or below their minimum ISR.
#[derive(Debug, Default)]
pub struct Impact {
    /// Those that would fare better with all their other replicas in sync.
    pub blocking: Partitions,
    /// Those that have too few replicas in working directories of other registered brokers. A
    /// partition can be in both lists.
    pub unavoidable: Partitions,
    /// The number of partitions that would stay writable with one copy, but usually keep more.
    pub single_copies: u64,
    /// Like `single_copies`, where the other replicas are lost, so that waiting does not help.
    pub lasting_single_copies: u64,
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

impl Impact {
    /// Examines the partitions that have one of `stopping` in their ISR. The `silent` brokers count
    /// as down, and `in_file` is the brokers' static `min.insync.replicas`.
    pub fn of(
        metadata: &Metadata,
        stopping: &[i32],
        silent: &[i32],
        in_file: Option<usize>,
    ) -> Impact {
        Impact::beside_stalled(metadata, stopping, silent, &[], &[], in_file)
    }

    /// Like [`Impact::of`]. The `stalled` brokers run, but do not keep up with the metadata log.
    /// The `unfit` ones must take over no partition, and so count only where they lead already.
    pub fn beside_stalled(
        metadata: &Metadata,
        stopping: &[i32],
        silent: &[i32],
        stalled: &[i32],
        unfit: &[i32],
        in_file: Option<usize>,
    ) -> Impact {
        let mut impact = Impact::default();
        let stays = |id: &i32| {
            !stopping.contains(id)
                && !silent.contains(id)
                && !stalled.contains(id)
                && metadata.broker(*id).is_some_and(|it| it.is_active())
        };
        let is_running_and_stops = |id: &i32| {
            stopping.contains(id) && metadata.broker(*id).is_some_and(|broker| broker.is_active())
        };
        for partition in metadata.partitions(None) {
            let (id, replicas, isr) = (partition.id(), partition.replicas(), partition.isr());
            let leader = partition.leader();
            // Such a leader keeps its old ISR, so no number of other copies lets a write succeed.
            let is_stuck = stalled.contains(&leader) && !stopping.contains(&leader);
            let is_in_sync = isr.iter().any(|id| stopping.contains(id));
            // That old ISR can also have a replica that has since been fenced, and has returned.
            let may_be_awaited = is_stuck && replicas.iter().any(is_running_and_stops);
            let is_affected = leader != NO_LEADER && (is_in_sync || may_be_awaited);
            let has_copy =
                |id: &i32| stopping.contains(id) && !is_replica_lost(metadata, partition, *id);
            if !is_affected && !replicas.iter().any(has_copy) {
                continue;
            }
            let topic = metadata.topic(id.topic).map_or("", |it| it.name());
            // The guess protects the usual setting, and lets one broker of a healthy cluster stop.
            let in_file = || {
                impact.has_assumed |= is_affected && in_file.is_none();
                in_file.unwrap_or(if replicas.len() > 2 { 2 } else { 1 })
            };
            let min_isr = min_isr(metadata, topic, replicas, in_file).min(replicas.len());
            let counts = |id: &i32| stays(id) && (*id == leader || !unfit.contains(id));
            let remaining: Vec<_> = isr.iter().copied().filter(counts).collect();
            let others = replicas.iter().filter(|id| !stopping.contains(id));
            // A reassignment can take hours, and the partition has no fewer copies meanwhile.
            let usual = others.clone().filter(|id| !partition.adding_replicas().contains(id));
            let can_return = |id: &&i32| !is_replica_lost(metadata, partition, **id);
            let others = others.filter(can_return).count();
            let add = |list: &mut Partitions| {
                list.count += 1;
                list.partitions.extend((list.partitions.len() < MAX_LISTED).then(|| Affected {
                    topic: topic.to_owned(),
                    partition: id.index,
                    replicas: replicas.to_vec(),
                    remaining_isr: remaining.clone(),
                    min_isr,
                    stalled_leader: is_stuck.then_some(leader),
                }));
            };
            if !is_affected {
                // A stalled leader can still take writes, but only until it fails or is fenced.
                let working = isr.iter().filter(|id| stays(id)).count();
                if leader == NO_LEADER || working < min_isr {
                    add(&mut impact.prolonged);
                }
                continue;
            }
            if is_in_sync && others < min_isr {
                add(&mut impact.unavoidable);
            }
            if is_stuck || remaining.len() < min_isr.min(others) {
                add(&mut impact.blocking);
            } else if remaining.len() == 1 && min_isr <= 1 && usual.clone().count() > 1 {
                match usual.filter(can_return).count() > 1 {
                    true => impact.single_copies += 1,
                    false => impact.lasting_single_copies += 1,
                }
            }
        }
        impact
    }
}
