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
//! | `security` | `app::Tls`, and SASL |
//!
#![doc = include_str!("program.md")]
#![forbid(unsafe_code)]

/// The links between the guide's pages, for rustdoc. The pages define them too, as files for the
/// manual, but Markdown takes the first definition.
macro_rules! page_links {
    () => {
        "
[clusters]: crate::app::guide::clusters
[commands]: crate::app::guide::commands
[coordination]: crate::app::guide::coordination
[databases]: crate::app::guide::databases
[upgrades]: crate::app::guide::upgrades
[security]: crate::app::guide::security
[testing]: crate::app::guide::testing
[limits]: crate::app::guide::limits

"
    };
}

pub mod app;
mod config;
mod handle;
mod node;
mod pending;
pub mod raw;
mod readiness;
mod rivals;
mod runtime;
mod security;
mod statistics;
pub mod testing;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/library/operations.md")]
struct Operations;
