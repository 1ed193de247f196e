//! The configuration of a node.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::time::Duration;

use quorate_core::config::Config;
use quorate_core::{DirectoryId, Endpoint, ListenerName, NodeId};
use quorate_driver::Retention;
use quorate_driver::apply::SnapshotTriggers;
use quorate_network::{Limits, ListenerConfig, MAX_BATCH_BYTES};
use rustix::process::{Resource, getrlimit};
use tokio::sync::Semaphore;

/// Timers are multiplied, and added to the clock. This limit is above all that Kafka's keys can set.
const MAX_TIMER: Duration = Duration::from_secs(365 * 24 * 3600);

/// A node's configuration.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The Raft settings. `directory` must be the id on disk, and `max_batch_bytes` at most 8 MiB.
    /// The default `seed`, 0, selects a random seed at each start.
    pub core: Config,
    /// The listeners to bind. Their names are those of the replica's endpoints.
    pub listeners: Vec<ListenerConfig>,
    /// The connection and memory limits of the listeners.
    pub limits: Limits,
    /// The memory of the cache of recent batches, including about 200 bytes for each. Batches that are
    /// not yet durable stay in memory in addition.
    pub tail_bytes: usize,
    /// The number of appends that may wait for the driver. Further appends fail with `QueueFull`.
    pub max_waiting_proposals: usize,
    /// The conditions for taking a snapshot automatically.
    pub snapshots: SnapshotTriggers,
    /// The retention of log segments and snapshots that a later snapshot covers.
    pub retention: Retention,
}

impl NodeConfig {
    /// Creates a configuration with Kafka's defaults and one plaintext listener, which is also the
    /// advertised endpoint. Set `core.bootstrap_servers` or `core.static_voters` before starting.
    pub fn new(
        directory: DirectoryId,
        node: i32,
        listener: &str,
        host: &str,
        port: u16,
    ) -> NodeConfig {
        let name = ListenerName::new(listener);
        let mut core = Config::new(NodeId(node), directory, name.clone());
        core.endpoints.insert(name.clone(), Endpoint::new(host, port));
        NodeConfig {
            core,
            listeners: vec![NodeConfig::listener(name, host, port)],
            limits: NodeConfig::limits(NodeConfig::MAX_CONNECTIONS, usize::MAX, 128 << 20),
            tail_bytes: 16 << 20,
            max_waiting_proposals: 65_536,
            snapshots: SnapshotTriggers::default(),
            retention: NodeConfig::RETENTION,
        }
    }

    /// The default connection limit: five for each of 1,000 brokers, and 1,000 for other clients.
    ///
    /// Differs from Kafka, which has no limit by default.
    pub const MAX_CONNECTIONS: usize = 6000;

    /// Like [`Limits::new`], but reduces `max_connections` to fit the process's current limit on
    /// open files. A quarter of the descriptors, from 96 to 1,024, is left for storage and voters.
    pub fn limits(max_connections: usize, max_per_ip: usize, request_bytes: usize) -> Limits {
        let open_files = getrlimit(Resource::Nofile).current;
        let open_files = open_files.and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
        let reserved = (open_files / 4).clamp(96, 1024).min(open_files - open_files / 8);
        let max_connections = max_connections.min(open_files - reserved);
        let limits = Limits::new(max_connections, max_per_ip, request_bytes, 256 << 20);
        limits.set_reserve((reserved / 8).min(64));
        limits
    }

    /// Refuses the settings with which a thread of the node would panic, or could do no work.
    pub(crate) fn check(&self) -> Result<(), String> {
        let core = &self.core;
        if core.max_batch_bytes > MAX_BATCH_BYTES {
            return Err(format!(
                "max_batch_bytes is {}, but followers accept at most {MAX_BATCH_BYTES}; lower it",
                core.max_batch_bytes
            ));
        }
        let queue = self.max_waiting_proposals;
        if !(1..=Semaphore::MAX_PERMITS).contains(&queue) {
            let limit = Semaphore::MAX_PERMITS;
            return Err(format!("max_waiting_proposals is {queue}, but must be from 1 to {limit}"));
        }
        let timers = [
            ("election_timeout", core.election_timeout),
            ("election_backoff_max", core.election_backoff_max),
            ("fetch_timeout", core.fetch_timeout),
            ("request_timeout", core.request_timeout),
            ("retry_backoff", core.retry_backoff),
            ("linger", core.linger),
            ("high_watermark_linger", core.high_watermark_linger),
            ("hint_delay", core.hint_delay),
        ];
        for (name, value) in timers {
            if value > MAX_TIMER {
                return Err(format!("{name} is {value:?}, but must be at most a year; lower it"));
            }
        }
        Ok(())
    }

    /// Validates the settings, and fills in those that are chosen at startup.
    pub(crate) fn prepare(&mut self) -> io::Result<()> {
        self.check().map_err(|message| io::Error::new(io::ErrorKind::InvalidInput, message))?;
        let core = &mut self.core;
        if core.seed == 0 {
            core.seed = RandomState::new().hash_one(core.node);
        }
        // Every connection can park a Fetch. An early response would only bring the next one.
        core.max_parked_fetches = core.max_parked_fetches.max(self.limits.max_connections());
        // A snapshot chunk must fit into the response limit, which is sized for a batch.
        let max_chunk = u32::try_from(MAX_BATCH_BYTES).unwrap_or(u32::MAX);
        core.fetch_snapshot_max_bytes = core.fetch_snapshot_max_bytes.min(max_chunk);
        Ok(())
    }

    /// Kafka's default retention: 100 MiB and seven days.
    pub const RETENTION: Retention =
        Retention { bytes: Some(100 << 20), age: Some(Duration::from_secs(7 * 24 * 3600)) };

    /// Creates the settings of a listener, with Kafka's default limits.
    pub fn listener(name: ListenerName, host: &str, port: u16) -> ListenerConfig {
        ListenerConfig {
            name,
            host: host.to_owned(),
            port,
            idle: Duration::from_secs(600),
            patience: Duration::from_secs(10),
            request_max_bytes: 100 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_seed_differs_at_each_start_and_an_explicit_seed_is_kept() {
        let directory = crate::raw::random_directory_id().unwrap();
        let mut config = NodeConfig::new(directory, 1, "CONTROLLER", "127.0.0.1", 0);
        let seed = |mut config: NodeConfig| config.prepare().map(|()| config.core.seed).unwrap();
        assert_ne!(seed(config.clone()), seed(config.clone()));
        config.core.seed = 7;
        assert_eq!(seed(config), 7);
    }
}
