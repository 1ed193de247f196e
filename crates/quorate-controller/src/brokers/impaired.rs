//! Fences a broker that sends heartbeats, but has stalled. `docs/protocol/fencing.md` has the
//! argument for each rule.
//!
//! Differs from Kafka, where that fault lasts until an operator acts.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Broker, Metadata, Partition, PartitionId};
use quorate_wire::message::BrokerHeartbeatRequest;

use super::Brokers;
use super::evidence::{Evidence, Grounds};
use super::offsets::Mark;
use super::progress::{PROMPT, Progress};
use super::removal::FenceReason;
use crate::partitions::Updater;
use crate::turn::Turn;

#[derive(Default)]
pub(super) struct Impairments {
    pub(super) progress: BTreeMap<i32, Progress>,
    /// For each stalled broker that must not be fenced: the reason, and the time to look again.
    vetoes: BTreeMap<i32, (Veto, Instant)>,
}

/// A partition whose last in-sync replica is on a stalled broker, and prevents its fencing.
#[derive(Clone, Copy)]
pub(crate) enum Veto {
    /// The partition would get an unclean election.
    UncleanElection(PartitionId),
    /// The partition could miss the marker of a transaction.
    Transactions(PartitionId),
}

/// A running broker's progress according to its heartbeats, and the state of its failover.
#[derive(Default)]
pub(crate) struct Impairment {
    /// Whether it has applied the log that this controller inherited.
    pub(crate) is_known: bool,
    /// The time after which its next heartbeat is overdue.
    pub(crate) heartbeat_due: Instant,
    /// The time by which it is behind the metadata log.
    pub(crate) lag: Duration,
    /// The time for which it has been seconds behind.
    pub(crate) slow_for: Duration,
    /// Whether its offset has stood still for long, and it has not caught up since.
    pub(crate) has_stopped: bool,
    /// An upper bound of the changes that it is known to be working on, and the time for them.
    pub(crate) pending_changes: u64,
    pub(crate) time_for_changes: Duration,
    pub(crate) failed_directories: usize,
    /// Whether it stays fenced until it applies the log.
    pub(crate) is_held: bool,
    /// The partition that prevents its fencing.
    pub(crate) veto: Option<Veto>,
}

impl Impairment {
    /// Whether it is late with a record or with a heartbeat.
    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.slow_for >= PROMPT || self.heartbeat_due < now
    }
}

impl Brokers {
    /// Keeps fenced whichever broker the previous active controller may have fenced as stalled.
    pub(super) fn inherit_stalls(&mut self, turn: &Turn<'_, '_>) {
        let fenced = turn.latest().brokers().filter(|it| it.is_fenced());
        for broker in fenced.filter(|_| turn.config.impaired_failover) {
            self.offsets.set_at(Mark::Stalled(broker.id()), turn.committed_end());
        }
    }

    /// Records a heartbeat, and starts fencing the broker if it has stalled.
    pub(super) fn check_progress(
        &mut self,
        turn: &Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
        replicas: Option<usize>,
    ) {
        let (now, id, all) = (turn.now(), request.broker_id, &mut self.impairments.progress);
        // A starting broker wants to stay fenced, and applies nothing while it recovers its logs.
        if request.want_fence || all.get(&id).is_some_and(|it| it.epoch != request.broker_epoch) {
            all.remove(&id);
        }
        if !request.want_fence {
            let progress = all.entry(id).or_insert_with(|| Progress::new(turn, request));
            progress.on_heartbeat(turn, request, self.inherited_end, replicas);
        }
        let session_end = now + turn.config.broker_session_timeout;
        if self.is_held(id) {
            self.removals.may_return.insert(id, session_end);
        }
        let veto = self.impairments.vetoes.remove(&id);
        let Some(since) = self.confirmed_stall(turn, id) else { return };
        let look = || Some((self.find_veto(turn, id)?, session_end));
        if let Some(veto) = veto.filter(|(_, until)| now < *until).or_else(look) {
            self.impairments.vetoes.insert(id, veto);
            return;
        }
        self.removals.may_return.insert(id, session_end);
        self.removals.fence(id, FenceReason::Early(Grounds::Stalled(now.since(since))));
    }

    /// Visits all partitions of a stalled broker.
    fn find_veto(&self, turn: &Turn<'_, '_>, id: i32) -> Option<Veto> {
        let mut updater = Updater::new(turn, &self.removals);
        if let Some(partition) = updater.first_unclean_without(id) {
            return Some(Veto::UncleanElection(partition));
        }
        let floor = Evidence::Stalled.floor(turn.latest())?;
        updater.first_that_needs(id, floor).map(Veto::Transactions)
    }

    /// Returns the start of a broker's stall, if the other brokers confirm that it is at fault.
    fn confirmed_stall(&self, turn: &Turn<'_, '_>, id: i32) -> Option<Instant> {
        let (latest, all) = (turn.latest(), &self.impairments.progress);
        let own = all.get(&id).filter(|_| turn.config.impaired_failover)?;
        let since = own.stalled_since(turn)?;
        // If only the data disk hangs, the broker is dropped first, and stalls on that record.
        let is_dropped = own.drops.values().any(|(at, partition)| {
            let is_out = |it: Partition<'_>| it.replicas().contains(&id) && !it.isr().contains(&id);
            since <= *at + turn.config.replica_lag
                && latest.partition(*partition).is_some_and(is_out)
        });
        let others = || latest.brokers().filter(|it| it.id() != id && !it.is_fenced());
        let ahead = others().filter_map(|it| all.get(&it.id()));
        let ahead = ahead.filter(|it| it.applied > own.applied && it.has_outpaced(turn, since));
        let is_exception = 2 * ahead.count() > others().count();
        let is_first = !all.keys().any(|&it| self.is_held(it) || self.removals.is_fencing(it));
        let is_active = self.is_active(latest.broker(id)?);
        (is_dropped && is_exception && is_first && is_active).then_some(since)
    }

    /// Whether a running broker has yet to apply the record that may have fenced it as stalled.
    pub(super) fn is_held(&self, id: i32) -> bool {
        let progress = self.impairments.progress.get(&id).filter(|_| self.sessions.contains(id));
        progress.is_some_and(|it| self.offsets.is_ahead_of(Mark::Stalled(id), it.applied))
    }

    /// Records that a leader has removed a follower from an ISR.
    pub(crate) fn on_dropped(&mut self, now: Instant, leader: i32, follower: i32, id: PartitionId) {
        if let Some(progress) = self.impairments.progress.get_mut(&follower) {
            progress.drops.insert(leader, (now, id));
        }
    }

    /// Returns `None` unless the broker is unfenced, or is held after a stall.
    pub(crate) fn impairment(&self, broker: &Broker) -> Option<Impairment> {
        let id = broker.id();
        let state = &self.impairments;
        let progress = state.progress.get(&id).filter(|known| known.epoch == broker.epoch())?;
        let is_held = broker.is_fenced() && self.is_held(id);
        if broker.is_fenced() && !is_held {
            return None;
        }
        Some(Impairment {
            is_held,
            veto: state.vetoes.get(&id).map(|(veto, _)| *veto),
            ..progress.describe()
        })
    }

    /// Returns every [`Brokers::impairment`], without a visit of the retired brokers.
    pub(crate) fn impairments(&self, latest: &Metadata) -> impl Iterator<Item = Impairment> {
        self.impairments.progress.keys().filter_map(|id| self.impairment(latest.broker(*id)?))
    }
}
