//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! A bounded model checker for the production Raft core. Call [`explore`] with a [`Bound`].
//!
//! A state consists of real [`Replica`](quorate_core::Replica)s, their disks and the messages in
//! flight. A breadth-first search tries every enabled event: delivering a message, completing a
//! write, expiring a timeout, proposing a record, or crashing and restarting a replica with any
//! unsynced writes that the write barriers allow. After each event it checks Raft's safety
//! invariants against the durable state and the whole history.
//!
//! The search is exhaustive within its bound, subject to these assumptions:
//!
//! - **Few events are delayed.** If the bound limits delays, all other messages and writes complete
//!   immediately, in a fixed order. A delayed message arrives at any later point or never, and a
//!   slow disk completes its writes one by one. Proposals and timeouts occur only when no immediate
//!   event is pending. A crash can occur at any point.
//! - **States are identified by a 128-bit hash.** It omits instants, random state, opaque ids and
//!   diagnostics. These affect only timing, which the search varies freely.
//! - **Each replica has its own clock.** It advances only to the replica's next deadline, at any
//!   point relative to other replicas. The order of one replica's deadlines follows from the
//!   configured durations and a single random sequence.
//! - **Requests do not time out.** Instead, a loss can be reported to the requester at any point,
//!   up to the bound's limit. Undelivered messages do not count towards that limit.
//! - **A replica has one current request per peer.** Late messages are therefore requests from
//!   earlier roles, and their number is bounded. Their responses are dropped. When a replica
//!   abandons a request, the explorer checks that a late result has no effect.
//! - **A crash and its restart are one event.** Peers cannot distinguish a stopped replica from a
//!   silent one.
//! - **The committed offset is never stored.** It may trail by any amount, so a restarted replica
//!   compares histories only once it has learned a high watermark again.
//! - **Durable writes are reported one at a time.** Group commit reports several together, which
//!   only removes interleavings.
//!
//! `--bound guards` runs several small searches that add storage faults, partitions, edited voter
//! lists, reads, leadership transfers and pipelined replication.
//!
//! A transition depends only on the node and the event, so the core computes each pair once. States
//! are stored as lists of interned ids.

#![forbid(unsafe_code)]

mod batches;
mod bound;
mod cluster;
mod disk;
mod intern;
mod node;
mod reach;
mod rules;
mod scenario;
mod search;
mod state;
mod story;
mod world;

pub use bound::{BOUNDS, Bound};
pub use search::explore_guards;
pub use search::{Figures, Violation, explore};
