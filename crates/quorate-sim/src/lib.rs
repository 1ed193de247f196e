//! Seeded clusters on a simulated clock, network and disk, checked after every event.
//!
//! The production core, codec and storage code run on virtual time, one event at a time, without
//! threads or a real clock. One seed determines the whole run. Its [`Plan`](plan::Plan) is
//! generated in advance, so that a failure can be shrunk to a short counterexample.
//!
//! # Structure
//!
//! `world.rs` is the event loop. A [`Plan`](plan::Plan) holds the cluster, its fault rates and its
//! schedule of [`Action`](plan::Action)s. `world/drive.rs` and `world/apply.rs` schedule the driver
//! and applier from `quorate-driver`, and `tuning.rs` generates their limits and stalls.
//! `world/storage.rs` simulates the commit thread, and `world/network.rs` the network. `facts.rs`
//! tracks each disk's contents and the committed log independently of the replicas. The checkers
//! compare their observations with these facts. `world/operator.rs` edits voter lists and recovers
//! quorums, and `world/histories.rs` keeps separate facts for a second history that results.
//!
//! - To add a **fault**, add a variant of [`Action`](plan::Action), an arm in `world/faults.rs`, a
//!   [`Count`](counters::Count) for coverage and a line in `scenarios/default.rs`.
//! - To add a **checker**, put a function over `Seen`, or a `Checker` with state, in `checkers/`,
//!   and name it in `checkers.rs`. It receives the facts from just before the event.
//! - To add a **scenario**, put a plan and the expectations of its [`History`](history::History) in
//!   a file in `scenarios/`, and list it in `scenarios.rs`.
//!
//! # Your own state machine
//!
//! For an `App` of the typed API, call [`app::check`]. For any other state machine,
//! implement [`Workload`](workload::Workload) and run seeds with it. `examples/bank.rs` is a
//! complete example.
//!
//! ```
//! use bytes::Bytes;
//! use quorate_core::NodeId;
//! use quorate_driver::{CommittedBatch, Leadership, StateMachine};
//! use quorate_sim::{runner, runner::Options, scenarios, workload::Workload};
//!
//! #[derive(Clone)]
//! struct Counting;
//!
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     fn apply(&mut self, batch: &CommittedBatch) {
//!         self.0 += batch.records().count() as u64;
//!     }
//!     fn leader_changed(&mut self, _: &Leadership) {}
//! }
//!
//! impl Workload for Counting {
//!     type Machine = Counter;
//!     fn machine(&self, _: NodeId) -> Counter {
//!         Counter(0)
//!     }
//!     fn command(&self, n: u64, _size: usize) -> Bytes {
//!         Bytes::from(format!("add one, for the {n}th time"))
//!     }
//!     fn digest(&self, machine: &Counter) -> u64 {
//!         machine.0
//!     }
//! }
//!
//! # fn main() -> anyhow::Result<()> {
//! let scenario = scenarios::find("slow-start").expect("it is there");
//! let (statistics, failed) = runner::run_seeds(scenario, 0..3, Options::with_jobs(2), &Counting)?;
//! assert_eq!(failed, None);
//! assert_eq!(statistics.runs, 3);
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod app;
pub mod checkers;
pub mod clock;
#[cfg(feature = "controller")]
pub mod controller;
pub mod counters;
mod disk;
mod facts;
pub mod history;
mod known;
mod machine;
pub mod plan;
mod pool;
mod procedure;
mod process;
pub mod random;
pub mod run;
pub mod runner;
pub mod scenarios;
pub mod script;
mod service;
mod shrink;
pub mod statistics;
pub mod story;
mod trace;
mod tuning;
pub mod workload;
mod world;

pub use disk::DiskOperation;
pub use world::Failure;
