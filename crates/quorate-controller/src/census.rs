//! Counts that no index has, from a pass over all partitions in bounded steps.
//!
//! A pass runs only if the metadata has changed and somebody needs the result: a DescribeBrokers
//! request, which waits for it, the monitoring, or the active controller, which times missing replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Metadata, NO_LEADER, PartitionId};
use quorate_wire::message::PartitionCount;

use crate::configs::min_insync_replicas;
use crate::health::{MAX_EXAMPLES, partition_name};
use crate::partitions::is_replica_lost;
use crate::request::Reply;
use crate::turn::Turn;

const STEP_PARTITIONS: usize = 2000;
/// The pause between passes for the monitoring is the longer of these two.
const MIN_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(20);

/// A DescribeBrokers request, and the broker id in it.
pub(crate) type Waiter = (Reply, i32);

#[derive(Default)]
pub(crate) struct Census {
    /// The result of the last complete pass.
    pub(crate) counts: Option<Counts>,
    /// The revision of the metadata at the start of the latest pass.
    revision: Option<u64>,
    pass: Option<Pass>,
    /// The requests that wait for the next pass. The running one may have missed a change.
    queued: Vec<Waiter>,
    paused_until: Instant,
}

struct Pass {
    counts: Counts,
    cursor: Option<PartitionId>,
    waiters: Vec<Waiter>,
}

#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) under_min_isr: PartitionCount,
    pub(crate) under_replicated: PartitionCount,
    /// The registered brokers, and those that have replicas.
    pub(crate) brokers: BTreeMap<i32, BrokerCounts>,
}

#[derive(Default)]
pub(crate) struct BrokerCounts {
    pub(crate) epoch: i64,
    pub(crate) is_active: bool,
    pub(crate) replicas: usize,
    /// The partitions that would be offline or below their minimum ISR without this broker.
    pub(crate) critical: PartitionCount,
    /// Its replicas that are out of sync, unless they are being added or only lack a leader.
    pub(crate) missing: PartitionCount,
    /// Its replicas in failed directories.
    pub(crate) lost: PartitionCount,
    /// Up to two leaders of its missing replicas, other than the lost ones.
    pub(crate) dropped_by: Vec<i32>,
    /// The replicated partitions that it leads without a follower in sync.
    pub(crate) alone: PartitionCount,
}

impl Census {
    pub(crate) fn broker(&self, id: i32) -> Option<&BrokerCounts> {
        self.counts.as_ref()?.brokers.get(&id)
    }

    pub(crate) fn is_current(&self, latest: &Metadata) -> bool {
        self.pass.is_none() && self.revision == Some(latest.revision())
    }

    pub(crate) fn enqueue(&mut self, waiter: Waiter) {
        self.queued.push(waiter);
    }

    /// Forgets the pass and the requests, after a rollback or the load of a snapshot.
    pub(crate) fn restart(&mut self) {
        *self = Census { counts: self.counts.take(), ..Census::default() };
    }

    pub(crate) fn deadline(&self, latest: &Metadata, is_monitored: bool) -> Option<Instant> {
        if self.pass.is_some() || !self.queued.is_empty() {
            return Some(Instant::default());
        }
        (is_monitored && !self.is_current(latest)).then_some(self.paused_until)
    }
}

/// Runs one step. At the end of a pass, it returns the requests that have waited for it.
pub(crate) fn step(turn: &mut Turn<'_, '_>) -> Vec<Waiter> {
    let (census, latest) = (&mut turn.requests.census, turn.image.latest());
    let mut pass = census.pass.take().unwrap_or_else(|| {
        census.revision = Some(latest.revision());
        let brokers = latest.brokers().map(|broker| {
            let (epoch, is_active) = (broker.epoch(), broker.is_active());
            (broker.id(), BrokerCounts { epoch, is_active, ..Default::default() })
        });
        let counts = Counts { brokers: brokers.collect(), ..Counts::default() };
        Pass { counts, cursor: None, waiters: std::mem::take(&mut census.queued) }
    });
    if pass.advance(turn) {
        turn.requests.census.pass = Some(pass);
        return Vec::new();
    }
    let partitions = u32::try_from(latest.partition_count()).unwrap_or(u32::MAX);
    turn.requests.census.paused_until =
        turn.now() + MIN_PAUSE.max(PAUSE_PER_PARTITION * partitions);
    turn.requests.census.counts = Some(pass.counts);
    pass.waiters
}

impl Pass {
    /// Counts the next partitions, and returns whether more remain.
    fn advance(&mut self, turn: &Turn<'_, '_>) -> bool {
        let (latest, Counts { under_min_isr, under_replicated, brokers }) =
            (turn.latest(), &mut self.counts);
        let (mut rest, mut topic, mut configured) = (latest.partitions(self.cursor), None, 1);
        for partition in rest.by_ref().take(STEP_PARTITIONS) {
            let (id, isr) = (partition.id(), partition.isr());
            self.cursor = Some(id);
            if topic.replace(id.topic) != Some(id.topic) {
                configured =
                    min_insync_replicas(turn, latest.topic(id.topic).map_or("", |it| it.name()));
            }
            let add = |to: &mut PartitionCount| {
                to.count = to.count.saturating_add(1);
                if to.examples.len() < MAX_EXAMPLES {
                    to.examples.push(partition_name(latest, id));
                }
            };
            let (minimum, is_online) =
                (configured.min(partition.replicas().len()), partition.leader() != NO_LEADER);
            if is_online && isr.len() < minimum {
                add(under_min_isr);
            }
            // A broker that is fenced or shutting down can still be in an ISR for a moment.
            let in_sync =
                isr.iter().filter(|id| brokers.get(id).is_some_and(|it| it.is_active)).count();
            let is_out = |id: &i32| !isr.contains(id) && !partition.adding_replicas().contains(id);
            let lacks_copy = is_online && partition.replicas().iter().any(is_out);
            if lacks_copy {
                add(under_replicated);
            }
            for replica in partition.replicas() {
                let broker = brokers.entry(*replica).or_default();
                broker.replicas += 1;
                if is_online && broker.is_active && in_sync <= minimum && isr.contains(replica) {
                    add(&mut broker.critical);
                }
                if lacks_copy && isr == [*replica] {
                    add(&mut broker.alone);
                }
                if is_online && isr.contains(replica) {
                    continue;
                }
                let is_missing = if is_online { is_out(replica) } else { !broker.is_active };
                if is_missing {
                    add(&mut broker.missing);
                }
                let (leader, leaders) = (partition.leader(), &mut broker.dropped_by);
                if is_replica_lost(latest, partition, *replica) {
                    add(&mut broker.lost);
                } else if is_missing && is_online && leaders.len() < 2 && !leaders.contains(&leader)
                {
                    leaders.push(leader);
                }
            }
        }
        rest.next().is_some()
    }
}
