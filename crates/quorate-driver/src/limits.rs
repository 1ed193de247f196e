//! The limits and intervals of the event loop.

use std::time::Duration;

/// Limits of the [`Driver`](crate::driver::Driver) and its apply queue. Nodes use the defaults. The
/// simulator lowers them so that short runs reach them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The memory for durable batches, including about 200 bytes for each.
    pub tail_bytes: usize,
    /// The memory for batches queued for the state machine. It reads the rest from disk.
    pub apply_queue_bytes: usize,
    /// Bytes read from disk at once for the state machine.
    pub apply_read_bytes: usize,
    /// Responses that can wait for a disk read. Further requests get a retriable error.
    pub cold_reads: usize,
    /// Responses sent to observers in one round.
    pub observer_round_responses: usize,
    /// Bytes of records after which a round of observer responses ends.
    pub observer_round_bytes: usize,
    /// Bytes of records in one response to an observer, unless a single batch is larger. An
    /// observer that catches up after a snapshot download gets 16 times as many.
    pub observer_response_bytes: u32,
    /// Observers that can wait for a disk read. Further ones get a retriable error, unless they
    /// are in the middle of a snapshot download.
    pub observer_cold_reads: usize,
    /// The interval between retention checks.
    pub retention_interval: Duration,
    /// The time for which the log start does not move up to a new snapshot.
    ///
    /// Differs from Kafka, where a replica that is slightly behind may have to fetch the snapshot.
    pub new_snapshot_grace: Duration,
    /// The time for which retention spares a snapshot after a chunk of it was requested, and the
    /// log after a Fetch of a replica that catches up from that snapshot.
    pub served_snapshot_grace: Duration,
    /// Whether the log between two snapshots must also reach the size of the first, besides
    /// [`bytes_between`](crate::apply::SnapshotTriggers::bytes_between). Such a snapshot does not
    /// wait for the end of a burst.
    pub scales_snapshot_interval: bool,
    /// Whether [`interval`](crate::apply::SnapshotTriggers::interval) applies only while the last
    /// snapshot is smaller than 32 MiB.
    pub times_only_small_snapshots: bool,
    /// Clients that can wait for a snapshot.
    pub snapshot_waiters: usize,
    /// Retained snapshots that CreateSnapshot requests caused since the start. Without this limit
    /// such requests could fill the disk.
    pub requested_snapshots: usize,
    /// The read rate of the background scrub. Zero turns it off.
    pub scrub_bytes_per_second: u64,
    /// The pause before each pass of the scrub.
    pub scrub_interval: Duration,
    /// Linearizable reads that can wait, including the requests of followers.
    pub waiting_reads: usize,
    /// The time after which a linearizable read fails.
    pub read_timeout: Duration,
    /// The delay of its state machine at which a leader looks for a successor. The check-quorum
    /// timeout replaces it if that is longer.
    pub apply_lag: Duration,
    /// Whether to pipeline replication with voters that support it.
    pub pipelining: bool,
    /// Whether a voter probes its leader's host.
    pub host_probes: bool,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            tail_bytes: 16 << 20,
            apply_queue_bytes: 16 << 20,
            apply_read_bytes: 1 << 20,
            cold_reads: 1024,
            observer_round_responses: 32,
            observer_round_bytes: 512 << 10,
            observer_response_bytes: 64 << 10,
            observer_cold_reads: 4096,
            retention_interval: Duration::from_secs(60),
            new_snapshot_grace: Duration::from_secs(60),
            served_snapshot_grace: Duration::from_secs(60),
            scales_snapshot_interval: false,
            times_only_small_snapshots: false,
            snapshot_waiters: 64,
            requested_snapshots: 8,
            scrub_bytes_per_second: 1 << 20,
            scrub_interval: Duration::from_secs(60),
            waiting_reads: 65_536,
            read_timeout: Duration::from_secs(5),
            apply_lag: Duration::from_secs(3),
            pipelining: true,
            host_probes: true,
        }
    }
}
