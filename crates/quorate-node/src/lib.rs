//! Replicates your own state machine across machines, with KRaft, Apache Kafka's variant of Raft.
//! The log, snapshots, the network and voter changes are included.
//!
//! Start with the program below, and continue with **the guide in [`app`]**. Import from there.
//!
//! 1. Implement [`app::App`]: apply a command, take a snapshot, load a snapshot.
//! 2. Start an [`app::Replicated`] on each machine.
//! 3. [Write](app::Replicated::write) and [read](app::Replicated::read) on any node.
//! 4. Test with [`testing::check`], and with a [`testing::Cluster`] in one process.
//!
//! | Cargo feature | Adds |
//! |---|---|
//! | `serde` | `app::Json` and `app::Compact`, which encode serde types |
//! | `security` | TLS and SASL |
//!
#![doc = include_str!("program.md")]
#![forbid(unsafe_code)]

pub mod app;
mod apply;
mod checksum;
mod clock;
mod cold;
mod config;
mod diagnosis;
mod disk;
mod driver;
mod extension_link;
mod handle;
mod leadership;
mod monitor;
mod node;
mod pending;
pub mod raw;
mod readiness;
mod rivals;
mod security;
mod service_link;
mod snapshots;
mod statistics;
mod stopping;
pub mod testing;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/operations.md")]
struct Operations;
