//! Benchmarks: each reports through [`harness`], and [`results`] keeps `bench/RESULTS.md`.
//!
//! What they run beside Quorate, and is no part of it, lies in the folder `bench`.

mod balance;
mod commit;
mod controller;
mod core;
mod failover;
mod harness;
mod kv;
mod lost_host;
mod outage;
mod results;
mod sizing;

use anyhow::Result;
use clap::{Args, Subcommand};

/// Flags of `cargo xtask bench`.
#[derive(Args)]
pub(crate) struct Options {
    #[command(subcommand)]
    what: What,
}

#[derive(Subcommand)]
enum What {
    /// Measures every section of bench/RESULTS.md from this commit, and resumes a stopped run.
    All(results::Options),
    /// Scores and times the planner of partition moves, against Apache Kafka's tool.
    Balance(balance::Options),
    /// Measures durable commits on three processes, against a minimal model and Apache Kafka.
    Commit(commit::Options),
    /// Measures a controller with a million partitions, against Apache Kafka.
    Controller(controller::Options),
    /// Checks the allocations and instructions of the Raft core against their limits.
    Core(core::Options),
    /// Measures the time without a leader after SIGKILL and SIGTERM, against Apache Kafka.
    Failover(failover::Options),
    /// Measures writes and linearizable reads of examples/kv, against openraft and etcd.
    Kv(kv::Options),
    /// Measures the wait after the loss of the leader's host, against Apache Kafka, openraft and etcd.
    LostHost(lost_host::Options),
    /// Measures how long producers wait after the loss of a broker, against Apache Kafka.
    Outage(outage::Options),
    /// Measures how the controller scales with partitions, topics, brokers, ACLs and clients.
    Sizing(sizing::Options),
}

/// Runs the one that was asked for.
pub(crate) fn run(options: &Options) -> Result<String> {
    match &options.what {
        What::All(options) => results::run(options),
        What::Balance(options) => balance::run(options),
        What::Commit(options) => commit::run(options),
        What::Controller(options) => controller::run(options),
        What::Core(options) => core::run(options),
        What::Failover(options) => failover::run(options),
        What::Kv(options) => kv::run(options),
        What::LostHost(options) => lost_host::run(options),
        What::Outage(options) => outage::run(options),
        What::Sizing(options) => sizing::run(options),
    }
}
