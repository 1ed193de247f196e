//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Kafka's metadata log directory: segments, quorum-state and group commit.
//!
//! # Write barriers
//!
//! The core numbers its writes. One thread performs them in order and decides when to sync.
//! `Durable { through }` reports that all writes up to that number are on stable media. Any part of
//! the unsynced writes can survive a crash, so two writes are ordered only if a sync separates
//! them. A **barrier** first syncs all earlier appends, and is durable before any later write
//! begins.
//!
//! | Write | Steps, in order | Synced before `Durable` | Synced before a later write |
//! |---|---|---|---|
//! | `Append` | write at the end of the active segment | the segment's data; consecutive appends share one sync (group commit) | nothing: appends are merged |
//! | `Append` under load | preallocate zeros if the batches do not fit in the file; then as `Append` | as `Append` | nothing |
//! | `Append` that rolls | truncate the old segment's zeros and sync it; create the new segment and its indexes; sync the directory; then as `Append` | both segments and the new directory entry | the old segment and the directory |
//! | `Append` of an irregular batch (see below) | sync the segment; rewrite `leader-epoch-checkpoint` with the batch's epoch and sync the directory; then as `Append` | as `Append` | the earlier appends and that file |
//! | `ElectionState` | write `quorum-state.tmp`, sync it, rename it over `quorum-state`, sync the directory | everything | **barrier** |
//! | `Removed`, `Retired`, `Contradiction` | as `ElectionState`, for `removed-voter`, `retired-voter` or `two-histories`; or unlink that file and sync the directory | everything | **barrier** |
//! | `Truncate` | rewrite `leader-epoch-checkpoint` if it names a removed epoch; unlink later segments, newest first, syncing the directory after each; truncate the segment and sync it | everything | **barrier** |
//! | `Install` of a frozen snapshot | empty `leader-epoch-checkpoint` and sync the directory; unlink the segments, newest first, syncing the directory after each; create the new segment and its indexes, and sync the directory; unlink older snapshots | everything except the removal of older snapshots | **barrier**, with the same exception |
//! | `MoveStart` to a frozen snapshot | unlink the segments entirely below it, oldest first, syncing the directory after each; unlink older snapshots | as `Install` | as `Install` |
//!
//! Without barriers, an append of epoch 5 could survive without its election state, and the node
//! could win epoch 5 twice. An overwrite could survive without its truncation, and leave a log that
//! no leader ever had.
//!
//! The file `quorate-synced` records what is durable, so that recovery can tell a torn write from
//! lost data (see [`repair`]). It is overwritten without a sync after an `Append` or `MoveStart`,
//! and with a sync after an `ElectionState` and before a `Truncate` or `Install`. Another thread
//! writes `quorate-committed`, which needs no order with these writes.
//!
//! # Snapshots
//!
//! [`Snapshots`] writes snapshots independently of the writes above:
//!
//! | Operation | Steps, in order | Reason |
//! |---|---|---|
//! | write or receive | write to `….checkpoint.part`, syncing every 4 MiB | a large sync would delay the log's syncs; startup removes partial files |
//! | freeze | read back and verify a received snapshot; sync the file, make it read-only, rename it, sync the directory | a file with a snapshot's name is always complete |
//! | `Install` or `MoveStart` | requested after the freeze; checks that the file exists | the log never drops records that no snapshot covers |
//!
//! # Recovery
//!
//! A crash during `Install` leaves a possibly empty prefix of the old log, and a snapshot beyond
//! its end. Startup then repeats the install. A crash during `MoveStart` leaves an earlier log
//! start, because the log always starts at the first remaining segment. Unlinked files stay
//! readable through open handles.
//!
//! `leader-epoch-checkpoint` can lag behind the log, in which case recovery completes it. An append
//! waits for that file only if the batch is irregular: Kafka 3.0 to 3.5 could begin an epoch before
//! its LeaderChange record, and recovery needs the file to tell that from an altered epoch.
//!
//! In a log that was not closed, zeros after the last batch of the newest segment are preallocated
//! space. They may or may not survive a crash. They are truncated durably before a new segment is
//! created, because Kafka truncates a log at zeros and drops all later segments.
//!
//! After a kill or a failed sync, some data may exist only in the page cache. Opening a directory
//! therefore syncs its files, evicts them from the cache and reads them again. Truncations during
//! recovery are durable.
//!
//! A failed write or sync closes the store permanently. It is never retried, because a second sync
//! can succeed although the data of the first is lost.

#![forbid(unsafe_code)]

pub mod backup;
pub mod checkpoint;
mod commit;
mod committed;
mod contradiction;
mod epoch_checkpoint;
mod error;
pub mod format;
pub mod fs;
mod last_run;
mod log;
pub mod log_dir;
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
pub mod reseed;
mod retired;
mod scan;
mod scrub;
mod segment;
mod small_file;
mod snapshot;
mod store;
pub mod survivor;
mod synced;
mod tail;
mod thread;
pub mod verify;

pub use commit::{Committer, EncodedBatch, StoreWrite};
pub use committed::CommittedFile;
pub use error::StorageError;
pub use fs::{File, FileSystem, OpenHow};
pub use last_run::last_identity;
pub use log::RollLimits;
pub use log_files::{BatchFile, FoundBatch, LogFiles, Unsound, read_log};
pub use quorate_core::history::Committed;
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
