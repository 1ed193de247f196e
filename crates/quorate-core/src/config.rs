//! The configuration and recovered state with which a replica starts.

use alloc::vec::Vec;
use core::time::Duration;

use crate::contradiction::Contradiction;
use crate::history::Committed;
use crate::ids::{
    DirectoryId, Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, ReplicaKey,
};
use crate::io::{ElectionState, Snapshot};
use crate::message::{ControlRecord, KRaftVersion};
use crate::repair::Loss;
use crate::voters::{Voter, VoterSet};

/// A replica's configuration. Names and defaults are those of `controller.quorum.*`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Config {
    /// `node.id`.
    pub node: NodeId,
    /// `directory.id` of the metadata log directory.
    pub directory: DirectoryId,
    /// This replica's advertised controller endpoints.
    pub endpoints: Endpoints,
    /// The first of `controller.listener.names`: replicas talk to each other through it.
    pub default_listener: ListenerName,
    /// `controller.quorum.voters`; empty unless they are configured.
    pub static_voters: VoterSet,
    /// `controller.quorum.bootstrap.servers`. If it is empty, the static voters are used.
    pub bootstrap_servers: Vec<Endpoint>,
    /// Whether this replica campaigns. If false, it follows and votes but never leads, even as the
    /// only voter.
    pub campaigns: bool,
    /// `controller.quorum.auto.join.enable`: whether to join the voters automatically (KIP-1186).
    pub auto_join: bool,
    /// `controller.quorum.election.timeout.ms`. Each election uses a random timeout between this
    /// value and twice this value.
    pub election_timeout: Duration,
    /// `controller.quorum.election.backoff.max.ms`: the longest delay before a voter campaigns when
    /// the resigning leader preferred other candidates.
    pub election_backoff_max: Duration,
    /// `controller.quorum.fetch.timeout.ms`.
    pub fetch_timeout: Duration,
    /// `controller.quorum.request.timeout.ms`.
    pub request_timeout: Duration,
    /// `controller.quorum.retry.backoff.ms`.
    pub retry_backoff: Duration,
    /// `controller.quorum.append.linger.ms`: the longest time that a batch stays open.
    pub linger: Duration,
    /// `controller.quorum.fetch.max.bytes`.
    pub fetch_max_bytes: u32,
    /// `controller.quorum.fetch.snapshot.max.bytes`: the snapshot chunk size to request, which also
    /// bounds the receiver's memory use. At least one byte is requested.
    pub fetch_snapshot_max_bytes: u32,
    /// The time for which a leader delays a Fetch response that would carry only a new high
    /// watermark. Records appended meanwhile join that response, which saves a round trip.
    /// Observers do not wait while the leader has no other records in flight.
    pub high_watermark_linger: Duration,
    /// The longest time for which a leader may hold this replica's Fetch requests. The driver
    /// limits it to half of the fetch timeout and of the request timeout.
    pub fetch_max_wait: Duration,
    /// The size limit of an encoded batch, in bytes.
    pub max_batch_bytes: usize,
    /// The limit on a leader's appended but uncommitted bytes.
    pub max_uncommitted_bytes: usize,
    /// The limit on parked Fetch requests, which wait at the leader for new data. Beyond the limit,
    /// the leader responds to the oldest early.
    pub max_parked_fetches: usize,
    /// The minimum spacing of the voters' campaigns after a leader failure is detected on the
    /// connection. It should cover a few round trips and a sync. Zero disables this detection.
    pub hint_delay: Duration,
    /// The longest time that a shutdown waits for a new leader.
    pub shutdown_timeout: Duration,
    /// The seed of the replica's random choices, such as election timeouts. Voters with equal seeds
    /// split their votes. `quorate-node` replaces the default, 0, with a random seed.
    pub seed: u64,
}

impl Config {
    /// Creates a configuration with no peers and Kafka's defaults, except that the linger is 0.
    pub fn new(node: NodeId, directory: DirectoryId, default_listener: ListenerName) -> Config {
        Config {
            node,
            directory,
            endpoints: Endpoints::new(),
            default_listener,
            static_voters: VoterSet::default(),
            bootstrap_servers: Vec::new(),
            campaigns: true,
            auto_join: false,
            election_timeout: Duration::from_millis(1000),
            election_backoff_max: Duration::from_millis(1000),
            fetch_timeout: Duration::from_millis(2000),
            request_timeout: Duration::from_millis(2000),
            retry_backoff: Duration::from_millis(20),
            linger: Duration::ZERO,
            fetch_max_bytes: 1 << 20,
            fetch_snapshot_max_bytes: 1 << 20,
            high_watermark_linger: Duration::from_millis(1),
            fetch_max_wait: Duration::from_millis(500),
            max_batch_bytes: 8 << 20,
            max_uncommitted_bytes: 64 << 20,
            max_parked_fetches: 1024,
            hint_delay: Duration::from_millis(10),
            shutdown_timeout: Duration::from_secs(5),
            seed: 0,
        }
    }

    /// The time after which a leader resigns without fetches from a majority: 1.5 fetch timeouts.
    pub fn check_quorum_timeout(&self) -> Duration {
        self.fetch_timeout * 3 / 2
    }

    /// This replica's key.
    pub fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.node, Some(self.directory))
    }

    /// The entry that the voter set should have for this replica.
    pub(crate) fn voter(&self) -> Voter {
        Voter {
            directory: Some(self.directory),
            endpoints: self.endpoints.clone(),
            kraft_versions: KRaftVersion::SUPPORTED,
        }
    }
}

/// The state that storage recovered from the directory.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub struct Recovered {
    /// The quorum-state file, if there is one.
    pub election: Option<ElectionState>,
    /// The offset of the Voters record that removed this directory, if any. See
    /// [`Write::Removed`](crate::io::Write).
    pub removed_at: Option<Offset>,
    /// The first offset of the log. If it is above 0, a snapshot ends at or after it.
    pub log_start: Offset,
    /// The log end.
    pub log_end: Offset,
    /// Each epoch in the log with its first offset, ascending.
    pub epochs: Vec<(Epoch, Offset)>,
    /// The control records of the bootstrap (0-0) checkpoint.
    pub bootstrap: Vec<ControlRecord>,
    /// The control records of the log with their offsets, ascending.
    pub control: Vec<(Offset, ControlRecord)>,
    /// The snapshots in ascending order, excluding the 0-0 checkpoint. Each ends within the log,
    /// because recovery replaces a log that is behind the latest snapshot.
    pub snapshots: Vec<Snapshot>,
    /// The control records of the latest snapshot. They supersede the 0-0 checkpoint and all
    /// records below the snapshot's end.
    pub snapshot_control: Vec<ControlRecord>,
    /// The synced data that the directory has lost, until its [repair](crate::repair) has ended.
    /// Without it, a damaged voter would vote.
    pub loss: Option<Loss>,
    /// Whether a recovery has [retired](crate::retired) this log's quorum.
    pub is_retired: bool,
    /// The last stored result of [`Replica::known_committed`](crate::Replica::known_committed).
    pub committed: Committed,
    /// The stored contradiction, if this log has met another history.
    pub contradiction: Option<Contradiction>,
}
