//! A client library for KRaft quorums of Quorate controllers, Apache Kafka controllers, or both.
//!
//! [`Admin`] works with a whole quorum: it finds the leader, retries across elections, and changes
//! the voters after checking that the quorum will survive. [`Connection`] sends requests to one
//! node. The library prints nothing; [`Admin::with_progress`] reports what an operation waits for.
//! [`Survey::findings`] diagnoses the result of [`Admin::describe`], and [`Admin::diagnose`] looks
//! for root causes.
//!
//! The API is asynchronous and runs on tokio. Synchronous code uses [`block_on`] and
//! [`BlockingConnection`].
//!
//! ```no_run
//! use quorate_admin::{Admin, Endpoint, VoterChange, block_on};
//!
//! let admin = Admin::new([Endpoint::new("localhost", 9093)]);
//! println!("node {} is the leader", block_on(admin.leader())?.partition.leader_id);
//! block_on(admin.change_voter(VoterChange::add(4)))?;
//! # Ok::<(), quorate_admin::Error>(())
//! ```

mod addresses;
mod admin;
mod assessment;
mod blocking;
mod brokers;
mod change;
mod cluster;
mod connection;
mod controller;
mod diagnose;
pub mod download;
mod error;
pub mod existence;
mod findings;
pub mod log_dirs;
pub mod log_ends;
mod pool;
mod quorum;
mod reassign;
mod snapshot;
mod survey;
mod transfer;
mod upgrade;
mod verify;
mod voters;
mod watch;

pub use admin::{Admin, Progress};
pub use assessment::{Assessment, Evidence, Inspection, Verdict, assess};
pub use blocking::{BlockingConnection, block_on};
pub use brokers::{BrokerList, Demotion, Promotion};
pub use change::{Proposal, VoterChange, VoterPlan};
pub use cluster::{ClusterCounts, ClusterReport};
pub use connection::{Connection, send};
pub use controller::ControllerResponse;
pub use diagnose::Diagnosis;
pub use error::{Error, ErrorKind, Result};
pub use findings::{Finding, FindingKind, Severity, Upgrades, diagnose_node, format_age};
pub use quorate_core::Endpoint;
pub use quorate_network::Connector;
pub use quorum::QuorumDescription;
pub use reassign::{Cancellation, ReassignmentPlan};
pub use snapshot::{CreatedSnapshot, create_snapshot};
pub use survey::{ReachableNode, Survey, UnreachableNode};
pub use transfer::Transfer;
pub use upgrade::Upgrade;
pub use verify::{ComparedLog, LogComparison};
pub use voters::Voters;
