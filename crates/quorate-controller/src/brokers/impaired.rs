//! Fails over from a broker that sends heartbeats but does not work: it fences one that has stalled,
//! and replaces a leader that its followers cannot reach. `docs/protocol/fencing.md` has the
//! argument for each rule.
//!
//! Differs from Kafka, where both faults last until an operator acts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::{Broker, Metadata, Partition, PartitionId};
use quorate_wire::message::BrokerHeartbeatRequest;
use tracing::warn;

use super::Brokers;
use super::evidence::Grounds;
use super::offsets::Mark;
use super::progress::{PROMPT, Progress};
use super::removal::FenceReason;
use crate::partitions::Updater;
use crate::turn::Turn;

/// The first and the longest demotion of an isolated leader, in `replica.lag.time.max.ms`.
const MIN_DEMOTION: u32 = 10;
const MAX_DEMOTION: u32 = 640;

#[derive(Default)]
pub(super) struct Impairments {
    pub(super) progress: BTreeMap<i32, Progress>,
    /// For each stalled broker that must not be fenced: the partition, and the time to look again.
    vetoes: BTreeMap<i32, (PartitionId, Instant)>,
    /// The leader that is demoted because it was about to drop all its followers.
    pub(super) isolated: Option<i32>,
    /// The followers that it was about to drop.
    successors: BTreeSet<i32>,
    /// The end and the length of the latest such demotion.
    demoted_until: Instant,
    demotion: Duration,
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
    pub(crate) veto: Option<PartitionId>,
    /// The end of its demotion as an isolated leader.
    pub(crate) demoted_until: Option<Instant>,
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
    pub(super) fn check_progress(&mut self, turn: &Turn<'_, '_>, request: &BrokerHeartbeatRequest) {
        let (now, id, all) = (turn.now(), request.broker_id, &mut self.impairments.progress);
        // A starting broker wants to stay fenced, and applies nothing while it recovers its logs.
        if request.want_fence || all.get(&id).is_some_and(|it| it.epoch != request.broker_epoch) {
            all.remove(&id);
        }
        if !request.want_fence {
            let progress = all.entry(id).or_insert_with(|| Progress::new(turn, request));
            progress.on_heartbeat(turn, request, self.inherited_end);
        }
        let session_end = now + turn.config.broker_session_timeout;
        if self.is_held(id) {
            self.removals.may_return.insert(id, session_end);
        }
        let veto = self.impairments.vetoes.remove(&id);
        let Some(since) = self.confirmed_stall(turn, id) else { return };
        let look =
            || Some((Updater::new(turn, &self.removals).first_unclean_without(id)?, session_end));
        if let Some(veto) = veto.filter(|(_, until)| now < *until).or_else(look) {
            self.impairments.vetoes.insert(id, veto);
            return;
        }
        self.removals.may_return.insert(id, session_end);
        self.removals.fence(id, FenceReason::Early(Grounds::Stalled(now.since(since))));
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

    /// Records that some of a leader's partitions have regained their minimum ISR.
    pub(crate) fn on_writable_again(&mut self, turn: &Turn<'_, '_>, leader: i32, partitions: u64) {
        if let Some(progress) = self.impairments.progress.get_mut(&leader) {
            progress.on_writable_again(turn, partitions);
        }
    }

    /// Whether a follower should take over from a leader that proposes an ISR of only itself.
    /// `has_begun` says that an earlier entry of the same request has led to a handover.
    pub(crate) fn should_hand_over(
        &self,
        turn: &Turn<'_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        partition: Partition<'_>,
        has_begun: bool,
    ) -> bool {
        let (leader, Impairments { progress, isolated, .. }) =
            (partition.leader(), &self.impairments);
        if !turn.config.impaired_failover
            || partition.is_reassigning()
            || self.removals.catching_up.contains(&partition.id())
        {
            return false;
        }
        let followers = Vec::from_iter(updater.others_in_sync(partition, leader));
        let is_sound = |id: &i32| {
            let is_recent = |at: Instant| turn.now().since(at) < 2 * turn.config.replica_lag;
            progress.get(id).is_some_and(|it| {
                it.is_steady(turn)
                    && it.drops.iter().all(|(by, (at, _))| *by == leader || !is_recent(*at))
            })
        };
        let is_excused =
            progress.get(&leader).is_some_and(|own| own.may_have_busy_followers(turn.now()));
        // While one leader is demoted, the shrinks of others are accepted, or leaderships would circle.
        let is_at_fault = match isolated {
            Some(id) => *id == leader,
            None if has_begun => true,
            None => followers.len() >= 2 && updater.min_isr(partition) > 1 && !is_excused,
        };
        is_at_fault
            && followers.iter().all(is_sound)
            && followers.iter().any(|id| !self.removals.demoted.contains(id))
    }

    /// Demotes a leader after a handover, which moves its other partitions too.
    pub(crate) fn on_isolated(
        &mut self,
        turn: &Turn<'_, '_>,
        broker: i32,
        successors: BTreeSet<i32>,
    ) {
        let (state, lag) = (&mut self.impairments, turn.config.replica_lag);
        if state.isolated.replace(broker).is_some() {
            return;
        }
        state.successors = successors;
        let (least, most) = (lag * MIN_DEMOTION, lag * MAX_DEMOTION);
        let is_repeat = turn.now().since(state.demoted_until) < most;
        state.demotion = if is_repeat { (state.demotion * 2).clamp(least, most) } else { least };
        state.demoted_until = turn.now() + state.demotion;
        warn!(
            broker,
            demotion = ?state.demotion,
            "replacing an isolated leader: none of its followers keeps up; its latest acks=1 \
             messages are lost"
        );
        self.update_demotion(turn, broker);
    }

    /// Ends that demotion when its time is over, the broker stops, or its followers stall.
    pub(super) fn check_isolated(&mut self, turn: &Turn<'_, '_>) {
        let Impairments { successors, progress, demoted_until, .. } = &self.impairments;
        // A follower whose data disk hangs stalls only when it applies the handover.
        let has_stalled = |id| progress.get(id).is_some_and(|it| it.stalled_since(turn).is_some());
        let is_over = *demoted_until <= turn.now() || successors.iter().all(has_stalled);
        let has_ended =
            |id: &mut i32| is_over || turn.latest().broker(*id).is_none_or(Broker::is_fenced);
        if let Some(broker) = self.impairments.isolated.take_if(has_ended) {
            self.update_demotion(turn, broker);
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
            veto: state.vetoes.get(&id).map(|(partition, _)| *partition),
            demoted_until: (state.isolated == Some(id)).then_some(state.demoted_until),
            ..progress.describe()
        })
    }

    /// Returns every [`Brokers::impairment`], without a visit of the retired brokers.
    pub(crate) fn impairments(&self, latest: &Metadata) -> impl Iterator<Item = Impairment> {
        self.impairments.progress.keys().filter_map(|id| self.impairment(latest.broker(*id)?))
    }
}
