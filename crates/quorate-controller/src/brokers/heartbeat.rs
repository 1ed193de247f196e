//! BrokerHeartbeat: renews a session and moves the broker towards the state that it requests.
//!
//! A broker abandons a heartbeat after two seconds, so the response never waits for a removal. It
//! reports the state in the log, and a later heartbeat sees the result.
//!
//! Only an unfencing can wait for a later round. It shares a batch with its elections, because a Java
//! successor would not make up for them, and the broker starts to serve with the response.

use std::collections::BTreeSet;

use quorate_maintenance::leaders::LogRecords;
use quorate_metadata::{Broker, Metadata};
use quorate_wire::Uuid;
use quorate_wire::message::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use tracing::info;

use super::offsets::Mark;
use super::state::{Report, State, Transition, transition};
use super::{Brokers, Ranking, registration_change};
use crate::turn::Turn;
use crate::turn::error::ApiError;
use crate::turn::request::{Postponed, Responder};

const UNFENCE: i8 = -1;
const ENTER_CONTROLLED_SHUTDOWN: i8 = 1;

/// Handles BrokerHeartbeat. `replicas` is the sender's number of replicas, once they are counted.
pub(crate) fn heartbeat(
    brokers: &mut Brokers,
    replicas: Option<usize>,
    ranking: Ranking<'_>,
    turn: &mut Turn<'_, '_>,
    responder: Responder<BrokerHeartbeatRequest>,
) {
    let Some(result) = brokers.heartbeat(turn, &responder, replicas, ranking).transpose() else {
        return brokers.unfencings.push_back(Postponed::new(turn, &responder.reply));
    };
    let id = responder.request().broker_id;
    match &result {
        Ok(_) => turn.requests.rejections.on_heartbeat(turn.cx.now(), id),
        Err(error) => turn.requests.rejections.on_rejected(id, &responder.reply.request, error),
    }
    responder.respond(turn, result);
}

impl Brokers {
    /// Returns `None` if the session is renewed, but the unfencing has to wait.
    fn heartbeat(
        &mut self,
        turn: &mut Turn<'_, '_>,
        responder: &Responder<BrokerHeartbeatRequest>,
        replicas: Option<usize>,
        ranking: Ranking<'_>,
    ) -> Result<Option<BrokerHeartbeatResponse>, ApiError> {
        let request = responder.request();
        let arrival = responder.arrival();
        let (id, epoch) = (request.broker_id, request.broker_epoch);
        let applied = request.current_metadata_offset;
        self.check_epoch(turn.latest(), id, epoch)?;
        turn.requests.workload.watch(id);
        let broker = self.check_epoch(turn.latest(), id, epoch)?;
        self.sessions.renew(id, turn.now(), applied);
        let is_alive = self.detector.on_heartbeat(turn.now(), broker, arrival);
        self.removals.end_suspicion(id);
        // The proof was false. Any doubt about this broker would delay the fencing of another.
        if is_alive && self.is_active(broker) {
            self.removals.may_return.remove(id);
        }
        self.check_progress(turn, request, replicas);
        self.update_ranking(turn, ranking);
        let is_caught_up = applied >= broker.registration_offset().0
            && !self.offsets.is_ahead_of(Mark::Registered(id), applied);
        let report = Report {
            has_storage: self.fail_directories(broker, &request.offline_log_dirs),
            is_ready: is_caught_up && is_alive,
            wants_fence: request.want_fence,
            wants_shutdown: request.want_shut_down,
        };

        match transition(self.state(turn.latest(), broker), report) {
            Transition::Fence(reason) => self.removals.fence(id, reason),
            Transition::BeginShutdown => self.begin_shutdown(turn, request)?,
            Transition::Stay | Transition::Unfence | Transition::Release => {}
        }
        // A small removal ends here, so the broker can take a second transition at once.
        self.step_new_removal(turn, id)?;
        let broker = self.check_epoch(turn.latest(), id, epoch)?;
        let next = transition(self.state(turn.latest(), broker), report);
        if next == Transition::Unfence && !self.is_held(id) {
            let has_elections = turn.latest().offline_partition_count() > 0;
            if has_elections && !turn.cx.may_start_work() && !responder.reply.was_postponed {
                return Ok(None);
            }
            self.unfence(turn, request)?;
            // It was not ranked while it was fenced, and can join an ISR before the next ranking.
            self.next_ranking = turn.now();
            self.update_ranking(turn, ranking);
        }
        self.update_cordoned(turn, request)?;
        let should_shut_down = next == Transition::Release;
        if should_shut_down {
            // The next incarnation need not wait for the session to expire.
            self.end_session(id);
            // The log has no controlled shutdown for a broker that led no partition.
            self.stopped.insert(id, (epoch, turn.now()));
        }
        let is_fenced = self.check_epoch(turn.latest(), id, epoch)?.is_fenced();
        Ok(Some(BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced,
            should_shut_down,
            ..Default::default()
        }))
    }

    fn state(&self, latest: &Metadata, broker: &Broker) -> State {
        let id = broker.id();
        let is_being_removed = self.removals.contains(id);
        match (broker.is_fenced(), broker.in_controlled_shutdown()) {
            (false, false) => State::Active { leads: latest.leader_count(id) > 0 },
            (false, true) => State::ShuttingDown {
                is_handed_over: !is_being_removed && self.others_have_taken_over(latest, id),
            },
            (true, false) if self.released_at(broker).is_none() => {
                State::Fenced { is_being_removed }
            }
            (true, _) => State::Stopped,
        }
    }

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

    /// Records the start of a controlled shutdown, and starts moving the leaderships.
    fn begin_shutdown(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let (latest, id) = (turn.latest(), request.broker_id);
        let broker = self.check_epoch(latest, id, request.broker_epoch)?;
        let leaderships = latest.leader_count(id);
        let record = registration_change(broker, |record| {
            record.in_controlled_shutdown = ENTER_CONTROLLED_SHUTDOWN;
        });
        self.append(turn, vec![record])?;
        self.removals.shut_down(id);
        info!(broker = id, leaderships, "broker started a controlled shutdown");
        Ok(())
    }

    /// Whether all active brokers have applied the records that moved a broker's leaderships.
    fn others_have_taken_over(&self, latest: &Metadata, id: i32) -> bool {
        latest.brokers().filter(|other| self.is_active(other)).map(Broker::id).all(|other| {
            !self.offsets.is_ahead_of(Mark::HandedOver(id), self.sessions.applied_offset(other))
        })
    }

    fn unfence(
        &mut self,
        turn: &mut Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
    ) -> Result<(), ApiError> {
        let id = request.broker_id;
        let broker = self.check_epoch(turn.latest(), id, request.broker_epoch)?;
        self.removals.may_return.remove(id);
        let unfencing = registration_change(broker, |record| record.fenced = UNFENCE);
        let mut records = LogRecords::from([unfencing]);
        records.append(self.sweeps.on_unfence(turn, &self.removals, id));
        self.append(turn, records)?;
        info!(broker = id, epoch = request.broker_epoch, "unfenced broker");
        self.detector.on_unfenced(turn, id);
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
