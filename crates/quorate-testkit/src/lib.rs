//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Clusters for tests and benchmarks. This crate is never linked into the `quorate` binary.
//!
//! [`ProcessCluster`] runs Quorate controllers, Java controllers and brokers as child processes, in
//! any mix. Its methods block, and must not be called from a tokio runtime. Each member is a
//! [`Node`], which can also be used alone.
//!
//! With the feature `local`, `local::LocalCluster` runs nodes inside the test's own process.
//!
//! All nodes listen on 127.0.0.1, and no [`Process`] outlives the program that started it.

pub mod client;
mod cluster;
mod empty_wait;
mod fake_broker;
mod files;
pub mod frames;
mod http_stub;
mod identity_provider;
pub mod kafka;
#[cfg(feature = "local")]
pub mod local;
pub mod logs;
mod node;
pub mod pki;
mod ports;
mod probe;
mod process;
mod proxy;
mod tail;
mod task;
mod tools;
pub mod usage;
mod wait;

use std::path::Path;

pub use cluster::{ClusterBuilder, ProcessCluster};
pub use empty_wait::end_empty_wait;
pub use fake_broker::FakeBroker;
pub use files::{contents, copy_dir, testdata};
pub use http_stub::HttpStub;
pub use identity_provider::IdentityProvider;
pub use kafka::Release;
pub use node::{Implementation, NO_IDLE_WRITES, NO_SNAPSHOTS, Node, NodeSpec, SMALL_JVM};
pub use ports::{closed_port, free_port, free_ports};
pub use probe::{Description, Probe};
pub use process::{End, Process, complete_lines, matching_lines, run, stdout_of};
pub use proxy::delay::DelayedLink;
pub use proxy::{Relay, RequestFilter, SlowLink};
pub use rustix::process::Signal;
pub use tail::Tail;
pub use task::Task;
pub use tools::Tools;
pub use wait::{TIMEOUT, wait_for};

fn workspace_root() -> &'static Path {
    let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
    manifest_dir.ancestors().nth(2).unwrap_or(manifest_dir)
}
