//! What a driver does between core, RPCs and storage: no runtime, no threads, no sockets.
//!
//! `quorate-node` runs it on tokio and real disks, the simulator on virtual time: both drive a replica through
//! the same code.

#![forbid(unsafe_code)]

pub mod conformance;
mod directory;
mod lane;
mod log;
mod outcome;
mod proposals;
pub mod service;
mod snapshots;
mod state_machine;

pub use directory::{Directory, OpenError, random_directory_id};
pub use lane::{OwnSnapshot, SnapshotLane, Written};
pub use log::{Filled, Log, unreadable};
pub use outcome::{NotAppended, Outcome};
pub use proposals::Proposals;
pub use snapshots::{Retention, SnapshotReader, load_snapshot};
pub use state_machine::{CommittedBatch, LeaderToken, Leadership, SnapshotRecords, StateMachine};
