//! Kafka's metadata log directory: segments, quorum-state, group commit.
//!
//! # Write barriers
//!
//! Writes are numbered by the core, done in order and reported by number: `Durable { through }` says
//! that all writes up to that one are on stable media. One thread does them; it is the only place that
//! decides what is synced when. After a crash any part of unsynced writes may survive, so order between
//! writes exists only where a sync stands between them:
//!
//! | Write | What it does, in order | Before `Durable` passes it | Before a later write touches a file |
//! |---|---|---|---|
//! | `Append` | write at the end of the active segment | the segment's data is synced; one sync serves all appends queued in a row (group commit) | nothing: appends are merged |
//! | `Append` while they are many | as `Append`, but make the file longer first, by zeros, when they do not fit into it | as `Append` | nothing |
//! | `Append` that rolls | cut zeros off the old segment, sync it; create the new one with its index files; sync the directory; then as `Append` | the old segment, the new one, and the new one's directory entry are synced | the old segment and the directory are synced |
//! | `ElectionState` | write `quorum-state.tmp`, sync it, rename it over `quorum-state`, sync the directory | all of it | **barrier**: all of it, and every append before it is synced first |
//! | `Removed` | as `ElectionState`, with `removed-voter`; or unlink that, sync the directory | all of it | **barrier**: all of it, and every append before it is synced first |
//! | `Truncate` | rewrite `leader-epoch-checkpoint` if it names an epoch that goes; unlink later segments, newest first, each with a sync of the directory; cut the segment, sync it | all of it | **barrier**: all of it, and every append before it is synced first |
//! | `Install`, whose snapshot is frozen | empty `leader-epoch-checkpoint`, sync the directory; unlink the segments, newest first, each with a sync of the directory; create the new one with its index files, sync the directory; unlink older snapshots | all but the older snapshots | **barrier**: as before `Durable`, and every append before it is synced first |
//! | `MoveStart`, whose snapshot is frozen | unlink the segments wholly below, oldest first, each with a sync of the directory; unlink older snapshots | all but the older snapshots | **barrier**: as `Install` |
//!
//! The file `quorate-synced` records what is durable, so that recovery can tell a torn write from
//! lost data (see [`repair`]). It is overwritten without a sync after an `Append` or `MoveStart`,
//! and with a sync after an `ElectionState` and before a `Truncate` or `Install`.
//!
//! Why barriers: an append of epoch 5 that survives without its election state lets a node win epoch 5 twice;
//! an overwrite that survives without its truncation leaves a log that no leader ever had.
//!
//! Snapshots are written beside all that, in no order with it, by [`Snapshots`]:
//!
//! | What | In order | Why |
//! |---|---|---|
//! | write or receive | write to `….checkpoint.part`, sync after every 4 MiB | a sync of much holds up those of the log; a start removes the file |
//! | freeze | sync the file, make it read-only, rename it, sync the directory; one that was received is read back first, with every check | a file with the name of a snapshot is whole |
//! | `Install` or `MoveStart` | asked for when the freeze is done; they look whether the file is there | the log never loses what no snapshot has |
//!
//! A crash inside an `Install` leaves a beginning of the old log, or nothing, beside a snapshot that the log does not reach: a start
//! does the install again. A crash inside a `MoveStart` leaves a log that begins earlier, at the first segment that is left, as every start
//! finds it. What is unlinked stays readable for whoever has it open.
//!
//! `leader-epoch-checkpoint` is never on the path of a commit or an election: it may lag behind the log
//! (recovery adds what is missing), and never runs ahead of it.
//!
//! Zeros behind the last batch of the newest segment are room for more, in a log that was not closed. They are no batch: a
//! crash may keep them or not. They are cut off, durably, before there is a newer segment: Kafka cuts a log at zeros and drops
//! the segments behind them.
//!
//! What a directory holds when it is opened may be in the page cache alone, left there by a process that
//! was killed, or one whose sync failed: it is synced, dropped from the cache and read anew before anything is made
//! of it. What recovery cuts is cut durably.
//!
//! An error from a write or a sync closes the store for good. It is never tried again: a second sync may
//! succeed although the data of the first are gone.

#![forbid(unsafe_code)]

pub mod checkpoint;
mod commit;
mod epoch_checkpoint;
mod error;
pub mod fs;
mod log;
mod log_files;
#[cfg(any(test, feature = "testing"))]
pub mod mem_fs;
pub mod meta_properties;
mod partition_metadata;
#[cfg(any(test, feature = "power-cut"))]
pub mod power_cut;
mod presence;
pub mod properties;
mod quarantine;
pub mod quorum_state;
#[cfg(any(test, feature = "testing", feature = "power-cut"))]
mod random;
mod reader;
mod real_fs;
mod recovery;
mod removed;
pub mod repair;
mod scan;
mod scrub;
mod segment;
mod small_file;
mod snapshot;
mod store;
mod synced;
mod tail;
mod thread;
pub mod verify;

pub use commit::{Committer, EncodedBatch, StoreWrite};
pub use error::StorageError;
pub use fs::{File, FileSystem, OpenHow};
pub use log::RollLimits;
pub use log_files::{BatchFile, FoundBatch, LogFiles, Unsound, read_log};
pub use reader::LogReader;
pub use real_fs::{RealFile, RealFs, RealLock};
pub use recovery::Note;
pub use scan::LogBatch;
pub use scrub::{ScrubStep, Scrubber};
pub use segment::MAX_OPEN_SEGMENTS;
pub use snapshot::{
    CheckedSnapshot, ContentBatches, ContentError, Snapshot, SnapshotBatches, SnapshotContent,
    SnapshotFile, SnapshotList, SnapshotReceiver, SnapshotSummary, SnapshotWriter, Snapshots,
    VerifiedSnapshot,
};
pub use store::{LOG_DIR, Opened, Options, Store};
pub use tail::{Tail, TailRead};
pub use thread::{StoreEvent, Submitter, start};

#[cfg(test)]
mod tests;
