//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! The event loop of a node, without threads, sockets or a clock.
//!
//! A [`Driver`](driver::Driver) runs the replica and an [`Applier`](apply::Applier) runs the
//! [`StateMachine`]. A [`ColdReader`](cold::ColdReader) and a
//! [`SnapshotWorker`](snapshot_worker::SnapshotWorker) do their slow disk work. `quorate-node`
//! gives each a thread, and the simulator schedules the same four on virtual time.

#![forbid(unsafe_code)]

pub mod apply;
pub mod cold;
pub mod conformance;
pub mod damage;
mod directory;
pub mod driver;
mod histogram;
mod lane;
mod limits;
mod log;
mod outcome;
mod proposals;
mod random;
pub mod service;
pub mod snapshot_worker;
mod snapshots;
mod state_machine;

pub use directory::{Directory, OpenError, random_directory_id};
pub use histogram::Histogram;
pub use lane::{FAILURE_PREFIX, OwnSnapshot, SnapshotLane, Written, failure};
pub use limits::Limits;
pub use log::{Filled, Log, unreadable};
pub use outcome::{NotAppended, Outcome};
pub use proposals::Proposals;
pub use snapshots::{Retention, SnapshotReader, load_snapshot};
pub use state_machine::{CommittedBatch, LeaderToken, Leadership, SnapshotRecords, StateMachine};
