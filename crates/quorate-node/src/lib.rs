//! Runs a KRaft replica inside a program, with real sockets and files.
//!
//! Implement [`StateMachine`] and start a [`Node`] to replicate it:
//!
//! ```no_run
//! use bytes::Bytes;
//! use quorate_node::{CommittedBatch, Directory, Leadership, Node, NodeConfig, Outcome, StateMachine};
//! use quorate_storage::RealFs;
//!
//! struct Count(usize);
//!
//! impl StateMachine for Count {
//!     fn apply(&mut self, batch: &CommittedBatch) {
//!         self.0 += batch.records().count();
//!     }
//!     fn leader_changed(&mut self, _: &Leadership) {}
//! }
//!
//! # async fn example(options: quorate_storage::Options) -> Result<(), Box<dyn std::error::Error>> {
//! let directory = Directory::open(RealFs, options)?;
//! let mut config = NodeConfig::new(directory.id(), 1, "CONTROLLER", "127.0.0.1", 9093);
//! config.core.bootstrap_servers = config.core.endpoints.values().cloned().collect();
//! let node = Node::start(directory, config, Count(0))?;
//! let mut leadership = node.handle().leadership();
//! let token = leadership.wait_for(|now| now.token.is_some()).await?.token.clone().expect("just seen");
//! match node.handle().append(&token, vec![Bytes::from_static(b"a record")]).await {
//!     Outcome::Committed { offset, .. } => println!("committed at {offset}"),
//!     Outcome::NotAppended(reason) => println!("not appended, try again: {reason}"),
//!     Outcome::OutcomeUnknown { offset, epoch } => println!("{offset}@{epoch} may still commit, once"),
//! }
//! node.shutdown().await;
//! # Ok(())
//! # }
//! ```
//!
//! Each start begins with an empty state machine, loads the latest snapshot and replays the
//! committed records after it. Implement [`snapshot`](StateMachine::snapshot) and
//! [`load`](StateMachine::load) to keep the log small. Call [`conformance::check`] from a test to
//! verify that a state machine meets its contract.
//!
//! To also serve requests on the node's listeners, implement [`service::Service`] and start it with
//! [`Node::builder`].
//!
//! A node has its own threads: one for the replica and all sockets, one that writes the log, one
//! that reads from disk, one for snapshots, and one for the state machine. They log through
//! `tracing`, so install a subscriber that does not block.

#![forbid(unsafe_code)]

mod apply;
mod clock;
mod cold;
mod config;
mod disk;
mod driver;
mod extension_link;
mod handle;
mod leadership;
mod monitor;
mod node;
mod security;
mod service_link;
mod snapshots;

pub use config::NodeConfig;
pub use handle::{Handle, Pending};
pub use node::{Node, NodeBuilder, StartError};
pub use quorate_core::transfer::{TransferError, Transferred};
pub use quorate_driver::apply::SnapshotTriggers;
pub use quorate_driver::damage::StorageHealth;
pub use quorate_driver::driver::{NotTaken, ReadError, StopReason};
pub use quorate_driver::{
    CommittedBatch, Directory, LeaderToken, Leadership, NotAppended, OpenError, Outcome, Retention,
    SnapshotReader, SnapshotRecords, StateMachine, conformance, random_directory_id, service,
};
pub use quorate_network::{Connector, Resolver};
