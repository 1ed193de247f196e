//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! The typed API without its I/O. Programs use it through `quorate_node::app`.
//!
//! A [`Machine`] runs an [`App`] as a [service](quorate_driver::service): it applies commands, keeps the
//! sessions, and appends the writes that other nodes forward. A [`Writer`] tracks the writes of one
//! node until they are applied there. The node and the simulator run both.
//!
#![doc = include_str!("format.md")]
#![forbid(unsafe_code)]

mod check;
mod clock;
mod codec;
mod deadlines;
mod error;
mod forward;
mod header;
pub mod history;
mod level;
mod machine;
mod origin;
mod record;
mod reports;
mod sessions;
mod shared;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod versions;
mod writer;

use std::time::Duration;

use quorate_core::{Epoch, Offset};

pub use self::check::check;
pub use self::clock::stamp;
pub use self::codec::Codec;
#[cfg(feature = "serde")]
pub use self::codec::{Compact, Json};
pub use self::deadlines::Deadlines;
pub use self::error::{StateError, WriteError};
pub use self::header::Scratch;
pub use self::level::{LATEST_FORMAT, Level};
pub use self::machine::{Machine, Update};
pub use self::record::Proposal;
pub use self::reports::{Divergence, Reports};
pub use self::sessions::SessionId;
pub use self::shared::SharedState;
pub use self::snapshot::{Snapshot, SnapshotReader, SnapshotWriter};
pub use self::state::Save;
pub use self::state::{Applied, Output};
pub use self::versions::{NodeVersion, OBSERVER_TIMEOUT};
pub use self::writer::{Batch, Writer};

/// Any error of an [`App`] or a [`Codec`].
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The result of a method of an [`App`] or a [`Codec`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A replicated state machine with typed commands and replies.
///
/// One thread calls these methods, and reads never run during a change. An error or a panic stops
/// the node, which then reports the message. No method is called from an asynchronous task, so each
/// may block. `quorate_node::testing::check` tests the rules below.
pub trait App: Send + Sync + 'static {
    /// A change of the state. Its encoding is stored in the log.
    type Command: Codec;

    /// The result of a command. It is encoded only for commands in a session.
    type Reply: Codec + Send + 'static;

    /// Applies a committed command. Every replica applies the same commands in the same order, so
    /// the result must depend only on the state, `at` and `command`.
    ///
    /// # Errors
    /// Return an error only if this replica cannot continue, for example after an I/O error. To
    /// refuse a command, say so in the reply.
    fn apply(&mut self, at: &Context, command: Self::Command) -> Result<Self::Reply>;

    /// Returns a view of the current state. Another thread iterates over it, so later commands and
    /// loads must not change it. Writes wait while this method runs.
    ///
    /// To compare initial states, nodes also call it and [`digest`](App::digest) before the first
    /// command, and wait for that view. In a cluster whose state is in memory, only the first leader
    /// does so, and it waits for at most a second.
    ///
    /// # Errors
    /// An error here or in the view does not stop the node. It keeps its log, raises the alarm
    /// `snapshots-failing`, and tries again. But a state on disk must be readable to join a cluster.
    fn snapshot(&self) -> Result<Snapshot>;

    /// Replaces the whole state with the records of a snapshot. It must read all of them.
    ///
    /// # Errors
    /// The state cannot be restored.
    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()>;

    /// For a state on disk: returns all entries that [`commit`](App::commit) has stored, or no
    /// entries for a new state. Called once, before any other method. The node then resumes after
    /// the last commit, without [`load`](App::load) or replay.
    ///
    /// The default, `None`, stands for a state in memory that is empty at each start. A state on disk
    /// must never return it, or the node applies the whole log to that state again, and never calls
    /// [`commit`](App::commit).
    ///
    /// # Errors
    /// The entries cannot be read. The node does not start.
    #[expect(clippy::type_complexity, reason = "implementations spell out the plain type")]
    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        Ok(None)
    }

    /// For a state on disk: stores the changes since the last commit together with `progress`,
    /// **atomically**. Called after each batch of commands and after each load.
    ///
    /// `progress` lists changes to a small table that belongs to the node: `Some` replaces an
    /// entry, and `None` deletes it. The commit needs no fsync, because the log restores what a
    /// crash loses.
    ///
    /// # Errors
    /// The changes cannot be stored.
    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        let _ = progress;
        Err("the App implements `open`, so it must implement `commit` too".into())
    }

    /// The version of the program. Raise it in a release whose commands older ones cannot apply.
    /// It is read once, at the start, and the default is 0.
    fn version(&self) -> u32 {
        0
    }

    /// The lowest [`version`](App::version) that can decode and apply this command. Until every node
    /// has that version, the write fails with [`WriteError::VersionTooLow`]. The default is 0.
    fn required_version(command: &Self::Command) -> u32
    where
        Self: Sized,
    {
        let _ = command;
        0
    }

    /// Returns a hash of the state, which the nodes compare with each other. Equal states must have
    /// equal hashes on all nodes of one [`version`](App::version), so use a fixed hash function and
    /// a fixed order. Writes wait while this method runs, so keep a running hash of a large state.
    ///
    /// A snapshot carries the hash too, and a node stops if it differs after [`load`](App::load). So
    /// raise the version whenever the function changes. The default, `None`, turns both checks off.
    ///
    /// # Errors
    /// An error does not stop the node. It is logged, and the node skips this comparison.
    fn digest(&self) -> Result<Option<u64>> {
        Ok(None)
    }

    /// Returns the earliest [`Context::time`] at which [`on_deadline`](App::on_deadline) has work.
    /// It must depend only on the state, including changes that are not [committed](App::commit)
    /// yet, and must be cheap. If it differs after a load or a restart, the node raises the alarm
    /// `deadline-changed`. So skip the cancelled entries of a timer heap, which a snapshot omits.
    ///
    /// The clock runs while there is a deadline. The default, `None`, never starts it.
    fn next_deadline(&self) -> Option<Duration> {
        None
    }

    /// Handles **all** deadlines up to and including [`at.time`](Context::time). Every replica calls
    /// it at the same offset, before any command that sees this time. The rules of
    /// [`apply`](App::apply) hold here too. What it leaves due is handled in the next call, and raises
    /// the alarm `deadline-overdue` after 30 seconds.
    ///
    /// # Errors
    /// This replica cannot continue.
    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        let _ = at;
        Err("the App implements `next_deadline`, so it must implement `on_deadline` too".into())
    }
}

/// The place of a command in the log. It is the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Context {
    /// The offset of the command. Offsets increase, with gaps.
    pub offset: Offset,
    /// The epoch of the leader that appended it.
    pub epoch: Epoch,
    /// That leader's time in milliseconds since 1970. It can jump in both directions, so use
    /// [`time`](Context::time) for leases.
    pub timestamp_ms: i64,
    /// The replicated clock. It starts at zero, never goes back, and runs no faster than the leader's
    /// monotonic clock. It pauses during elections, and can pause while the application has no
    /// [deadline](App::next_deadline).
    pub time: Duration,
    /// The highest version that this or an earlier command has [required](App::required_version).
    /// It never decreases, and a node of a lower version stops, so new behavior can depend on it.
    pub version: u32,
}

impl Context {
    /// Creates a context, for unit tests of [`App::apply`].
    pub fn new(offset: Offset, epoch: Epoch, timestamp_ms: i64) -> Context {
        Context { offset, epoch, timestamp_ms, time: Duration::ZERO, version: 0 }
    }
}
