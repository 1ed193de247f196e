//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! KRaft as a deterministic state machine, without I/O, a clock or threads.
//!
//! A [`Replica`] takes inputs with their times, and returns the writes, messages and events to
//! carry out. [`io`] defines this interface. The same inputs always give the same outputs. To embed
//! a quorum in a program, use `quorate-node`.
//!
//! The crate implements KIP-595 (the protocol), KIP-630 (snapshots), KIP-853 (dynamic voters),
//! KIP-996 (pre-vote) and KIP-1166 (the high watermark in Fetch).
//!
//! # Reading the source
//!
//! 1. `replica.rs`: the state. `start.rs` creates it from a directory.
//! 2. `step.rs`: the dispatch of each input, and the work that ends a step.
//! 3. `role.rs`: the six roles and the transitions between them.
//! 4. `guard.rs`: the conditions that restrict a replica, and the table of what each permits.
//! 5. `rpc/`: the request and response handlers. Begin with `vote.rs` and `fetch.rs`.
//! 6. `outbox.rs`: requests in flight, and messages that wait for a durable write.
//! 7. `invariants.rs`: the conditions that hold after every step.

#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

mod address;
pub mod alarms;
mod append;
pub mod config;
pub mod contradiction;
mod discovery;
mod error_code;
mod grace;
pub mod guard;
mod hints;
pub mod history;
mod identity;
pub mod ids;
mod invariants;
pub mod io;
mod link;
mod log;
pub mod message;
mod outbox;
mod quorum;
mod rate_limit;
pub mod read;
pub mod reasons;
pub mod reassignment;
pub mod repair;
mod replica;
pub mod retired;
mod rng;
mod role;
mod rpc;
mod start;
mod step;
mod stream;
mod timeout;
pub mod transfer;
mod turns;
mod voter_list;
pub mod voters;
pub mod wording;

pub use ids::{
    DirectoryId, Endpoint, Endpoints, Epoch, Instant, ListenerName, NodeId, Offset, OffsetAndEpoch,
    ReplicaKey,
};
pub use rate_limit::RateLimit;
pub use replica::Replica;
pub use rpc::OWN_COPY_READER;
pub use start::StartError;
