//! Translates the configuration into the settings of the Raft node and its storage.

use std::time::Duration;

use quorate_core::DirectoryId;
use quorate_network::{Limits, ListenerConfig};
use quorate_node::raw::{NodeConfig, Retention, SnapshotTriggers};
use quorate_storage::{Options, RollLimits};

use crate::{Config, Error, uuid};

/// The time allowed between the first and last byte of a frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle timeout that stands for no timeout.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

impl Config {
    /// Returns the options for opening the metadata log directory.
    pub(crate) fn storage_options(&self) -> Options {
        Options {
            dir: self.metadata_dir.clone(),
            node: self.node,
            limits: RollLimits {
                segment_bytes: u64::from(self.storage.segment_bytes),
                segment_ms: u64::try_from(self.storage.segment_age.as_millis()).unwrap_or(u64::MAX),
                preallocate_bytes: u64::from(self.storage.preallocate_bytes),
            },
        }
    }

    /// As in Java, a wildcard accepts both IPv4 and IPv6, unless another listener needs the port.
    pub(super) fn bind_host<'a>(&self, host: &'a str, port: u16) -> &'a str {
        let on_port = self.listeners.bind.iter().filter(|listener| listener.port == port);
        if host == "0.0.0.0" && on_port.count() == 1 { "" } else { host }
    }

    /// Returns the settings of the Raft node.
    pub(crate) fn node_config(
        &self,
        directory: DirectoryId,
        limits: Limits,
    ) -> Result<NodeConfig, Error> {
        let seed = u64::from_be_bytes(uuid::random_bytes()?);
        let network = &self.network;
        let bytes = |bytes: u32| usize::try_from(bytes).unwrap_or(usize::MAX);
        let request_max_bytes = bytes(network.request_max_bytes);
        let listeners = self.listeners.bind.iter().map(|listener| ListenerConfig {
            name: listener.name.clone(),
            host: self.bind_host(&listener.host, listener.port).to_owned(),
            port: listener.port,
            idle: network.max_idle.map_or(NEVER, |idle| idle.min(NEVER)),
            patience: FRAME_TIMEOUT,
            request_max_bytes,
        });
        let listener = self.default_listener().as_str();
        Ok(NodeConfig {
            core: self.core(directory, seed),
            listeners: listeners.collect(),
            limits,
            snapshots: SnapshotTriggers {
                bytes_between: self.storage.bytes_between_snapshots,
                interval: self.storage.snapshot_interval,
            },
            retention: Retention {
                bytes: self.storage.retention_bytes,
                age: self.storage.retention_age,
            },
            ..NodeConfig::new(directory, self.node.0, listener, "", 0)
        })
    }
}
