//! BrokerHeartbeat: renews a session and moves the broker towards the state that it requests.
//!
//! A broker abandons a heartbeat after two seconds, so the response never waits for a removal. It
//! reports the state in the log, and a later heartbeat sees the result.

use std::collections::BTreeSet;

use quorate_metadata::{Broker, Metadata};
use quorate_wire::Uuid;
use quorate_wire::message::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tracing::info;

use super::offsets::Mark;
use super::removal::FenceReason;
use super::{Brokers, registration_change};
use crate::active::Active;
use crate::error::ApiError;
use crate::turn::Turn;

const UNFENCE: i8 = -1;
const ENTER_CONTROLLED_SHUTDOWN: i8 = 1;

pub(crate) fn heartbeat(
    active: &mut Active,
    turn: &mut Turn<'_, '_>,
    request: &BrokerHeartbeatRequest,
) -> Result<BrokerHeartbeatResponse, ApiError> {
    let brokers = &mut active.brokers;
    let (id, epoch) = (request.broker_id, request.broker_epoch);
    let applied = request.current_metadata_offset;
    let broker = brokers.check_epoch(turn.latest(), id, epoch)?;
    brokers.sessions.renew(id, turn.now(), applied);
    let is_caught_up = applied >= broker.registration_offset().0
        && !brokers.offsets.is_ahead_of(Mark::Registered(id), applied);
    // Only a new incarnation ends a controlled shutdown. A delayed heartbeat does not.
    let is_stopping = request.want_shut_down
        || broker.in_controlled_shutdown()
        || brokers.stopped.get(&id) == Some(&epoch);

    let has_storage = brokers.fail_directories(broker, &request.offline_log_dirs);
    if !broker.is_fenced() {
        if !has_storage {
            brokers.removals.fence(id, FenceReason::NoDirectories);
        } else if request.want_fence && !broker.in_controlled_shutdown() {
            brokers.removals.fence(id, FenceReason::Requested);
        } else if is_stopping {
            brokers.continue_shutdown(turn, request)?;
        }
    }
    brokers.step_new_removal(turn, id)?;
    if is_caught_up && has_storage && !request.want_fence && !is_stopping {
        brokers.unfence(turn, request)?;
    }
    brokers.update_cordoned(turn, request)?;

    let is_fenced = brokers.check_epoch(turn.latest(), id, epoch)?.is_fenced();
    let should_shut_down = is_stopping && is_fenced;
    if should_shut_down {
        // The next incarnation need not wait for the session to expire.
        brokers.sessions.end(id);
        // The log has no controlled shutdown for a broker that led no partition.
        brokers.stopped.insert(id, epoch);
    }
    Ok(BrokerHeartbeatResponse { is_caught_up, is_fenced, should_shut_down, ..Default::default() })
}

impl Brokers {
    /// Starts removing the replicas in offline directories. Returns false if no directory is
    /// left: no record can express that, so the broker must be fenced instead.
    fn fail_directories(&mut self, broker: &Broker, offline: &[Uuid]) -> bool {
        let failed = registered_among(broker, offline);
        let is_offline =
            |id: &Uuid| failed.contains(id) || self.removals.has_failed(broker.id(), *id);
        let has_storage = failed.is_empty() || !broker.directories().iter().all(is_offline);
        if has_storage || !broker.is_fenced() {
            for directory in failed {
                self.removals.fail_directory(broker.id(), directory);
            }
        }
        has_storage
    }

    /// Moves an unfenced broker to the next stage of its shutdown, if it is ready.
    fn continue_shutdown(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let (latest, id) = (turn.latest(), request.broker_id);
        let broker = self.check_epoch(latest, id, request.broker_epoch)?;
        let leaderships = latest.leader_count(id);
        if broker.in_controlled_shutdown() {
            if !self.removals.contains(id) && self.others_have_taken_over(latest, id) {
                self.removals.fence(id, FenceReason::Shutdown);
            }
        } else if leaderships == 0 {
            self.removals.fence(id, FenceReason::Shutdown);
        } else {
            let record = registration_change(broker, |record| {
                record.in_controlled_shutdown = ENTER_CONTROLLED_SHUTDOWN;
            });
            self.append(turn, vec![record])?;
            self.removals.shut_down(id);
            info!(broker = id, leaderships, "broker started a controlled shutdown");
        }
        Ok(())
    }

    /// Whether all active brokers have applied the records that moved a broker's leaderships.
    fn others_have_taken_over(&self, latest: &Metadata, id: i32) -> bool {
        latest.brokers().filter(|other| self.is_active(other)).map(Broker::id).all(|other| {
            !self.offsets.is_ahead_of(Mark::HandedOver(id), self.sessions.applied_offset(other))
        })
    }

    /// Unfences a fenced broker once its removal has ended.
    fn unfence(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let id = request.broker_id;
        let broker = self.check_epoch(turn.latest(), id, request.broker_epoch)?;
        if broker.is_fenced() && !self.removals.contains(id) {
            let mut records = vec![registration_change(broker, |record| record.fenced = UNFENCE)];
            records.extend(self.sweeps.on_unfence(turn, &self.removals, id));
            self.append(turn, records)?;
            info!(broker = id, epoch = request.broker_epoch, "unfenced broker");
        }
        Ok(())
    }

    /// Records the directories that take no new replicas (KIP-1066), if they have changed.
    fn update_cordoned(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let Some(reported) = &request.cordoned_log_dirs else { return Ok(()) };
        let broker = self.check_epoch(turn.latest(), request.broker_id, request.broker_epoch)?;
        let cordoned = registered_among(broker, reported);
        let recorded = broker.record().cordoned_log_dirs.as_deref();
        if !turn.metadata_version().supports_cordoned_directories()
            || recorded.is_some_and(|recorded| registered_among(broker, recorded) == cordoned)
        {
            return Ok(());
        }
        let record = registration_change(broker, |record| {
            record.cordoned_log_dirs = Some(cordoned.into_iter().collect());
        });
        self.append(turn, vec![record])
    }
}

/// Returns the broker's registered directories that are in a list.
fn registered_among(broker: &Broker, listed: &[Uuid]) -> BTreeSet<Uuid> {
    let listed: BTreeSet<_> = listed.iter().collect();
    broker.directories().iter().copied().filter(|id| listed.contains(id)).collect()
}
