//! A node's state and counters, for monitoring.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_admin::{Evidence, Voters};
use quorate_core::{Instant, ListenerName, Offset};
use quorate_driver::Histogram;
use quorate_driver::damage::StorageHealth;
use quorate_driver::driver::RaftStatistics;
use quorate_network::Traffic;
use quorate_wire::message::DescribeReplicaResponse;

/// The state and counters of a node at one moment. Counters start at zero with the node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NodeStatistics {
    /// The response that the node would give to DescribeReplica, including its alarms.
    pub view: DescribeReplicaResponse,
    /// The activity and progress of the replica.
    pub raft: RaftStatistics,
    /// The condition of the directory.
    pub storage: StorageHealth,
    /// Whether the directory had damage at startup, which `storage` does not count.
    pub was_damaged_at_start: bool,
    /// Whether the node is shutting down, or stopping after a failure.
    pub is_stopping: bool,
    /// The offset below which the state machine has applied the log.
    pub applied: Offset,
    /// The time that each group of writes took, including its fsync.
    pub sync_latency: Histogram,
    /// The time that each round of the service's work took.
    pub service_latency: Histogram,
    /// The number of snapshots that the state machine has loaded.
    pub loaded_snapshots: u64,
    /// The total time that the driver's thread has spent on its turns, without socket I/O.
    pub driver_busy: Duration,
    /// The total time that the apply thread has spent on finished tasks.
    pub apply_busy: Duration,
    /// The age of the apply thread's current task, or the time for which it has been due to start
    /// one.
    pub apply_task_age: Option<Duration>,
    /// The traffic of the replica's connections to other replicas.
    pub outbound: Traffic,
    /// The traffic of each listener.
    pub inbound: Vec<(ListenerName, Traffic)>,
}

impl NodeStatistics {
    /// Returns what this node knows about its quorum by itself.
    pub fn evidence<'a>(&self) -> Evidence<'a> {
        let mut evidence = Evidence::of_node(&self.view);
        if let Some(quorum) = &self.raft.quorum {
            let fetches = quorum.voters.iter().map(|voter| {
                // With a short fetch timeout, the leader gives up on a voter sooner than a tool does.
                let is_silent = self.raft.silent_voters.contains(&voter.key.id);
                (voter.key.id.0, if is_silent { None } else { voter.last_fetch })
            });
            evidence.voters = Some(Voters::from_fetches(fetches));
        }
        evidence
    }
}

/// The measurements of a node's threads. Each has one writer.
#[derive(Debug, Default)]
pub(crate) struct Meters {
    pub(crate) sync_latency: Histogram,
    pub(crate) service_latency: Histogram,
    pub(crate) loaded_snapshots: AtomicU64,
    pub(crate) has_replay_failed: AtomicBool,
    pub(crate) driver: Busy,
    pub(crate) apply: Busy,
    /// The part of `apply` that is spent in rounds of the service.
    pub(crate) service: Busy,
    pub(crate) slow_task: SlowTask,
}

/// The end and the duration of the apply thread's last slow task.
#[derive(Debug, Default)]
pub(crate) struct SlowTask(Mutex<(Instant, Duration)>);

impl SlowTask {
    /// Another task follows directly if it begins within the duration divided by this. Between two
    /// slow batches, a leader serves requests and waits for their commit.
    const DURATION_TO_GAP: u32 = 10;

    pub(crate) fn record(&self, ended: Instant, duration: Duration) {
        // A short task in that gap must not hide the slow one.
        if duration >= self.before(ended, Duration::ZERO) {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = (ended, duration);
        }
    }

    /// Returns the duration if the current task followed directly, and otherwise zero.
    pub(crate) fn before(&self, now: Instant, task_age: Duration) -> Duration {
        let (ended, duration) = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match now.since(ended).checked_sub(task_age) {
            Some(gap) if gap <= duration / Self::DURATION_TO_GAP => duration,
            _ => Duration::ZERO,
        }
    }
}

/// The working time of one thread.
#[derive(Debug, Default)]
pub(crate) struct Busy {
    total_nanos: AtomicU64,
    /// The start of the current task, or 0 while the thread waits.
    since_nanos: AtomicU64,
}

impl Busy {
    pub(crate) fn begin(&self, now: Instant) {
        self.since_nanos.store(nanos(now).max(1), Relaxed);
    }

    pub(crate) fn end(&self, now: Instant) {
        let since = self.since_nanos.load(Relaxed);
        if since != 0 {
            self.since_nanos.store(0, Relaxed);
            self.total_nanos.fetch_add(nanos(now).saturating_sub(since), Relaxed);
        }
    }

    pub(crate) fn total(&self) -> Duration {
        Duration::from_nanos(self.total_nanos.load(Relaxed))
    }

    pub(crate) fn task_age(&self, now: Instant) -> Option<Duration> {
        let since = self.since_nanos.load(Relaxed);
        (since != 0).then(|| Duration::from_nanos(nanos(now).saturating_sub(since)))
    }
}

fn nanos(at: Instant) -> u64 {
    u64::try_from(at.since_start().as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_task_counts_only_for_the_one_that_follows_directly() {
        let slow = SlowTask::default();
        let ms = Duration::from_millis;
        let at = |time| Instant::from_start(ms(time));
        slow.record(at(3000), ms(2000));
        assert_eq!(slow.before(at(3001), ms(2001)), ms(0), "the task itself");
        slow.record(at(3050), ms(40));
        assert_eq!(slow.before(at(3100), ms(0)), ms(2000));
        assert_eq!(slow.before(at(9200), ms(6000)), ms(2000));
        assert_eq!(slow.before(at(9201), ms(6000)), ms(0));
        slow.record(at(3500), ms(400));
        assert_eq!(slow.before(at(3600), ms(100)), ms(400));
    }
}
