//! How each broker applies the metadata log, and which leaders have dropped it from an ISR.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Instant, Offset};
use quorate_metadata::PartitionId;
use quorate_wire::message::BrokerHeartbeatRequest;

use super::Impairment;
use crate::settings::ControllerConfig;
use crate::turn::Turn;

/// The time that a healthy broker may need for one change of its workload: a few syncs on a slow
/// disk. Too much only delays the failover from a hung broker. Too little fences a working one.
const TIME_PER_CHANGE: Duration = Duration::from_millis(200);
/// A healthy broker applies a record within this time, or at least by its next heartbeat.
pub(super) const PROMPT: Duration = Duration::from_millis(1500);

/// The committed log at the time of a heartbeat.
#[derive(Clone, Copy)]
struct Target {
    at: Instant,
    last_offset: i64,
}

/// The log at the time of a heartbeat, with its uncommitted records, and the broker's work in it.
#[derive(Clone, Copy)]
struct Milestone {
    last_offset: i64,
    work: u64,
}

/// The evidence about one incarnation, since it was ready to serve.
pub(super) struct Progress {
    pub(super) epoch: i64,
    pub(super) applied: i64,
    failed_directories: usize,
    heard_at: Instant,
    /// The time after which its next heartbeat is overdue.
    heartbeat_due: Instant,
    /// Whether it has applied the log that this controller inherited.
    is_known: bool,
    /// A state of the log that it has yet to apply.
    target: Option<Target>,
    /// The last time at which it had applied a state of the log promptly.
    prompt_at: Instant,
    /// Whether its offset has stood still for long, and it has not been prompt since.
    has_stopped: bool,
    /// The next state of the log whose work it is to finish.
    milestone: Option<Milestone>,
    /// Its workload at the last milestone that it has reached, or else at its first heartbeat.
    finished_work: u64,
    /// Whether it has reached a milestone. Until then, it can have work that was never counted.
    is_work_known: bool,
    /// An upper bound of the counted changes that it is working on.
    pending_changes: u64,
    /// The time for which its offset may stand still, because of these and any uncounted ones.
    allowance: Duration,
    /// Since when its offset has been behind and unchanged, in regular heartbeats.
    unchanged_since: Option<Instant>,
    /// Since when its heartbeats have been regular, and its metadata current.
    steady_since: Instant,
    /// Each leader's latest removal of this broker from an ISR.
    pub(super) drops: BTreeMap<i32, (Instant, PartitionId)>,
}

/// The longest gap between heartbeats, or lag in the metadata, that explains no removal from an ISR.
fn tolerance(config: &ControllerConfig) -> Duration {
    config.broker_session_timeout.min(config.replica_lag / 2)
}

fn time_for(changes: u64) -> Duration {
    TIME_PER_CHANGE * u32::try_from(changes).unwrap_or(u32::MAX)
}

impl Progress {
    pub(super) fn new(turn: &Turn<'_, '_>, request: &BrokerHeartbeatRequest) -> Progress {
        Progress {
            epoch: request.broker_epoch,
            applied: -1,
            failed_directories: 0,
            heard_at: turn.now(),
            heartbeat_due: turn.now(),
            is_known: false,
            target: None,
            prompt_at: turn.now(),
            has_stopped: false,
            milestone: None,
            finished_work: turn.requests.workload.total(request.broker_id),
            is_work_known: false,
            pending_changes: 0,
            allowance: Duration::ZERO,
            unchanged_since: None,
            steady_since: turn.now(),
            drops: BTreeMap::new(),
        }
    }

    /// `inherited_end` is the end of the committed metadata when this controller became active.
    pub(super) fn on_heartbeat(
        &mut self,
        turn: &Turn<'_, '_>,
        request: &BrokerHeartbeatRequest,
        inherited_end: Offset,
        replicas: Option<usize>,
    ) {
        let now = turn.now();
        let applied = request.current_metadata_offset;
        let current = Target { at: now, last_offset: turn.committed_end().0 - 1 };
        let is_caught_up = applied >= current.last_offset;
        let is_regular = now.since(self.heard_at) <= tolerance(turn.config);
        let has_reached_target = self.target.is_none_or(|target| target.last_offset <= applied);

        if is_caught_up || (has_reached_target && self.lag() < PROMPT) {
            self.prompt_at = now;
            self.has_stopped = false;
        }
        if has_reached_target {
            self.target = None;
        }
        // A gap in the heartbeats can be a pause of the whole machine, which is no stall.
        if is_caught_up || applied > self.applied || !is_regular {
            self.unchanged_since = None;
        }
        if !is_caught_up {
            self.target.get_or_insert(current);
            self.unchanged_since.get_or_insert(now);
        }
        self.applied = applied;
        self.heard_at = now;
        self.heartbeat_due = now + tolerance(turn.config);
        self.failed_directories = request.offline_log_dirs.len();
        self.is_known |= applied >= inherited_end.0 - 1;
        self.has_stopped |= self.lag() >= lag_timeout(turn.config);
        if !is_regular || self.lag() > tolerance(turn.config) {
            self.steady_since = now;
        }
        self.update_work(turn, request.broker_id, replicas);
    }

    fn update_work(&mut self, turn: &Turn<'_, '_>, broker: i32, replicas: Option<usize>) {
        let work = turn.requests.workload.total(broker);
        let current = Milestone { last_offset: turn.next_offset().0 - 1, work };
        for milestone in self.milestone.into_iter().chain([current]) {
            if self.applied < milestone.last_offset {
                self.milestone = Some(milestone);
                break;
            }
            self.milestone = None;
            self.finished_work = milestone.work;
            self.is_work_known = true;
        }
        debug_assert!(self.finished_work <= work, "a registered broker's workload only grows");
        // A broker whose offset has long stood still is not working on the latest records. If they
        // counted, a steady flow of changes would excuse a hung broker forever.
        if self
            .unchanged_since
            .is_some_and(|since| turn.now().since(since) >= lag_timeout(turn.config))
        {
            return;
        }
        self.pending_changes = work.saturating_sub(self.finished_work);
        let mut possible_changes = self.pending_changes;
        if !self.is_work_known {
            // The previous controller may have changed every one of its replicas.
            possible_changes += replicas.unwrap_or(turn.latest().partition_count()) as u64;
        }
        self.allowance = turn.config.broker_session_timeout + time_for(possible_changes);
    }

    /// Describes the heartbeats alone. The state of the failover is left at its default.
    pub(super) fn describe(&self) -> Impairment {
        Impairment {
            is_known: self.is_known,
            heartbeat_due: self.heartbeat_due,
            lag: self.lag(),
            slow_for: self.heard_at.since(self.prompt_at),
            has_stopped: self.has_stopped,
            pending_changes: self.pending_changes,
            time_for_changes: time_for(self.pending_changes),
            failed_directories: self.failed_directories,
            ..Impairment::default()
        }
    }

    /// A lower bound of the age of the oldest committed record that it lacked at its last heartbeat.
    fn lag(&self) -> Duration {
        self.target.map_or(Duration::ZERO, |target| self.heard_at.since(target.at))
    }

    fn is_current(&self, turn: &Turn<'_, '_>) -> bool {
        self.lag().max(turn.now().since(self.heard_at)) <= tolerance(turn.config)
    }

    /// Whether it has been current for the second half of another broker's stall. Records that have
    /// kept it busy for longer can explain that stall.
    pub(super) fn has_outpaced(&self, turn: &Turn<'_, '_>, stalled_since: Instant) -> bool {
        let middle = stalled_since + turn.now().since(stalled_since) / 2;
        self.is_current(turn) && self.steady_since <= middle
    }

    /// The time at which its offset stopped, if its own work in the log cannot explain that.
    pub(super) fn stalled_since(&self, turn: &Turn<'_, '_>) -> Option<Instant> {
        self.unchanged_since.filter(|since| turn.now().since(*since) >= self.allowance)
    }
}

const MAX_LAG_TIMEOUT: Duration = Duration::from_secs(30);

/// The time for which a broker may lag behind the log, and for which it must be in sync to end an
/// incident. Its replicas may be missing for twice as long.
pub(crate) fn lag_timeout(config: &ControllerConfig) -> Duration {
    config.replica_lag.min(MAX_LAG_TIMEOUT)
}
