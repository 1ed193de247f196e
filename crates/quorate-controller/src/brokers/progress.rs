//! How each broker applies the metadata log, and which leaders have dropped it from an ISR.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::PartitionId;
use quorate_wire::message::BrokerHeartbeatRequest;

use crate::ControllerConfig;
use crate::turn::Turn;

/// The time that a healthy broker may need to create or delete one partition.
const TIME_PER_PARTITION: Duration = Duration::from_millis(50);
/// A healthy broker applies a record within this time, or at least by its next heartbeat.
const PROMPT: Duration = Duration::from_millis(1500);

/// The committed log at the time of a heartbeat.
#[derive(Clone, Copy)]
struct Target {
    at: Instant,
    last_offset: i64,
    partitions: usize,
}

/// The evidence about one incarnation, since it was ready to serve.
pub(super) struct Progress {
    pub(super) epoch: i64,
    pub(super) applied: i64,
    pub(super) failed_directories: usize,
    heard_at: Instant,
    /// A state of the log that it has yet to apply.
    target: Option<Target>,
    /// The last time at which it had applied a state of the log promptly.
    prompt_at: Instant,
    /// The number of partitions in the last state that it is known to have applied.
    partitions: usize,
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

impl Progress {
    pub(super) fn new(turn: &Turn<'_, '_>, epoch: i64) -> Progress {
        Progress {
            epoch,
            applied: -1,
            failed_directories: 0,
            heard_at: turn.now(),
            target: None,
            prompt_at: turn.now(),
            partitions: turn.image.committed_summary().partition_count(),
            unchanged_since: None,
            steady_since: turn.now(),
            drops: BTreeMap::new(),
        }
    }

    pub(super) fn on_heartbeat(&mut self, turn: &Turn<'_, '_>, request: &BrokerHeartbeatRequest) {
        let (now, applied) = (turn.now(), request.current_metadata_offset);
        let current = Target {
            at: now,
            last_offset: turn.committed_end().0 - 1,
            partitions: turn.image.committed_summary().partition_count(),
        };
        let is_regular = now.since(self.heard_at) <= tolerance(turn.config);
        if self.lag() < PROMPT && self.target.is_none_or(|it| it.last_offset <= applied) {
            self.prompt_at = now;
        }
        if let Some(reached) = self.target.take_if(|it| it.last_offset <= applied) {
            self.partitions = reached.partitions;
        }
        self.unchanged_since.take_if(|_| applied > self.applied || !is_regular);
        if applied < current.last_offset {
            self.target.get_or_insert(current);
            self.unchanged_since.get_or_insert(now);
        } else {
            (self.partitions, self.unchanged_since) = (current.partitions, None);
            self.prompt_at = now;
        }
        (self.applied, self.heard_at) = (applied, now);
        self.failed_directories = request.offline_log_dirs.len();
        if !is_regular || self.lag() > tolerance(turn.config) {
            self.steady_since = now;
        }
    }

    /// A lower bound of the age of the oldest committed record that it lacked at its last heartbeat.
    pub(super) fn lag(&self) -> Duration {
        self.target.map_or(Duration::ZERO, |it| self.heard_at.since(it.at))
    }

    /// The time for which it has applied every record late, or none.
    pub(super) fn slow_for(&self) -> Duration {
        self.heard_at.since(self.prompt_at)
    }

    fn is_current(&self, turn: &Turn<'_, '_>) -> bool {
        self.lag().max(turn.now().since(self.heard_at)) <= tolerance(turn.config)
    }

    /// Whether it has been current for as long as a leader waits before it drops a follower.
    pub(super) fn is_steady(&self, turn: &Turn<'_, '_>) -> bool {
        self.is_current(turn) && self.steady_since + turn.config.replica_lag <= turn.now()
    }

    /// Whether it has been current for the second half of another broker's stall. Records that have
    /// kept it busy for longer can explain that stall.
    pub(super) fn has_outpaced(&self, turn: &Turn<'_, '_>, stalled_since: Instant) -> bool {
        let middle = stalled_since + turn.now().since(stalled_since) / 2;
        self.is_current(turn) && self.steady_since <= middle
    }

    /// The time at which its offset stopped, if the work in the log cannot explain that.
    pub(super) fn stalled_since(&self, turn: &Turn<'_, '_>) -> Option<Instant> {
        let work = turn.latest().partition_count().abs_diff(self.partitions);
        let allowance = TIME_PER_PARTITION * u32::try_from(work).unwrap_or(u32::MAX);
        let limit = turn.config.broker_session_timeout + allowance;
        self.unchanged_since.filter(|since| turn.now().since(*since) >= limit)
    }
}
