//! The log underneath [`app`](crate::app), and the types of its advanced settings.
//!
//! Most programs need none of this. [`Snapshot`], [`SnapshotReader`] and [`StartError`] here are
//! not those of `app`.
//!
//! [`Node`] is for programs that define their own records, such as the Kafka controller. Open a
//! formatted [`Directory`], and start a node with a [`NodeConfig`] and a [`StateMachine`]. While
//! [`Handle::leadership`] has a token, [`Handle::append`] appends records and reports their
//! [`Outcome`]. [`conformance::check`] verifies that a state machine meets its contract. To also
//! serve requests on the node's listeners, implement [`service::Service`] and start it with
//! [`Node::builder`].
//!
//! With the cargo feature `security`, [`NodeBuilder::listener_security`] and
//! [`NodeBuilder::connector`] add TLS and SASL.
//!
//! A node has its own threads: one for the replica and all sockets, one that writes the log, one
//! that reads from disk, one for snapshots, and one for the state machine. They log through
//! `tracing`, so install a subscriber that does not block. The library does not raise the limit on
//! open files.

pub use bytes::Bytes;
pub use quorate_core::config::Config;
pub use quorate_core::io::Snapshot;
pub use quorate_core::message::{ErrorCode, ReplicaDescription};
pub use quorate_core::transfer::{TransferError, Transferred};
pub use quorate_core::voters::VoterSet;
pub use quorate_core::{
    DirectoryId, Endpoint, Endpoints, Epoch, Instant, ListenerName, NodeId, Offset, OffsetAndEpoch,
};
pub use quorate_driver::apply::SnapshotTriggers;
pub use quorate_driver::damage::StorageHealth;
pub use quorate_driver::driver::{Election, NotTaken, RaftStatistics, ReadError, StopReason};
pub use quorate_driver::driver::{PolicySetting, VoterPolicy};
pub use quorate_driver::{
    CommittedBatch, Directory, Histogram, LeaderToken, Leadership, NotAppended, OpenError, Outcome,
    Retention, SnapshotReader, SnapshotRecords, StateMachine, conformance, random_directory_id,
    service,
};
pub use quorate_network::{
    Connector, Limits, ListenerConfig, ListenerSecurity, Resolver, SecurityProtocol, Traffic,
};
#[cfg(feature = "security")]
pub use quorate_network::{SecurityError, Settings, sasl};
pub use quorate_rpc::ApiKey;
pub use quorate_storage::{FileSystem, Options, RealFs, RollLimits, StorageError};

pub use crate::config::NodeConfig;
pub use crate::handle::Handle;
pub use crate::node::{Node, NodeBuilder, StartError};
pub use crate::pending::Pending;
pub use crate::readiness::{Readiness, apply_is_stuck};
pub use crate::statistics::NodeStatistics;
