//! Where the log begins: replaced by a snapshot, or moved on because a snapshot has what was before.
//!
//! A crash between any two operations leaves a log without holes that either is what it was, or reaches down to a snapshot at
//! its end or above its start. So segments go one by one, each durably, from one side; and never without the snapshot.

use std::path::Path;

use quorate_core::{Offset, OffsetAndEpoch};

use super::{Log, remove_segment};
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::{FileSystem, OpenHow};
use crate::segment::Segment;
use crate::snapshot::Snapshots;

impl<F: FileSystem> Log<F> {
    /// Replaces the log by an empty one that begins at the end of this snapshot, whose file is there.
    pub(crate) fn install(&mut self, id: OffsetAndEpoch) -> Result<(), StorageError> {
        let snapshots = self.with_snapshot(id)?;
        if !self.checkpointed.is_empty() {
            // Kafka would believe it, though the log has none of those epochs any more.
            self.write_checkpoint(Vec::new())?;
            self.sync_dir()?;
        }
        let bases: Vec<Offset> =
            self.shared.read().list.iter().map(|segment| segment.base).collect();
        self.shared.write().is_installing = true;
        let segment = replace_segments(&self.fs, &self.dir, &bases, id.offset)?;
        // Until here readers find the old log, as far as its files are open.
        let old = {
            let mut segments = self.shared.write();
            segments.generation += 1;
            segments.epochs.clear();
            segments.is_installing = false;
            std::mem::replace(&mut segments.list, vec![segment])
        };
        // Closing the last descriptor of a large file takes its time.
        drop(old);
        self.unindexed.clear();
        self.snapshot_epoch = id.epoch;
        snapshots.remove_below(id.offset)
    }

    /// Moves the start of the log to the end of this snapshot, whose file is there: segments wholly below go, and snapshots.
    pub(crate) fn move_start(&mut self, to: OffsetAndEpoch) -> Result<(), StorageError> {
        let snapshots = self.with_snapshot(to)?;
        let gone: Vec<Segment<F>> = {
            let mut segments = self.shared.write();
            assert!(to.offset <= segments.active().end, "the log starts at or below its end");
            let later = segments.list.iter().skip(1);
            let count = later.take_while(|segment| segment.base <= to.offset).count();
            let gone = segments.list.drain(..count).collect();
            if let Some(base) = segments.list.first().map(|segment| segment.base) {
                epoch_checkpoint::begin_at(&mut segments.epochs, base);
            }
            // An empty log has no epoch. Recovery would take a recorded one for an altered epoch.
            let end = segments.active().end;
            if let Some((epoch, _)) = segments.epochs.pop_if(|(_, start)| *start == end) {
                self.snapshot_epoch = epoch;
            }
            gone
        };
        for segment in &gone {
            // One after another, or a crash could keep the first one and lose the second.
            remove_segment(&self.fs, &self.dir, segment.base)?;
            self.sync_dir()?;
        }
        self.unindexed.retain(|base| gone.iter().all(|segment| segment.base != *base));
        snapshots.remove_below(to.offset)
    }

    /// The snapshots, with this one among them: nothing goes without it.
    pub(crate) fn with_snapshot(&self, id: OffsetAndEpoch) -> Result<Snapshots<F>, StorageError> {
        let snapshots = Snapshots::new(self.fs.clone(), &self.dir);
        let path = snapshots.path(id);
        self.fs.open(&path, OpenHow::Read).map_err(StorageError::io("open", &path))?;
        Ok(snapshots)
    }
}

/// Removes all segments, the newest first, so that what is left always is a beginning; then makes an empty one.
pub(crate) fn replace_segments<F: FileSystem>(
    fs: &F,
    dir: &Path,
    bases: &[Offset],
    start: Offset,
) -> Result<Segment<F>, StorageError> {
    let sync_dir = || fs.sync_dir(dir).map_err(StorageError::io("sync", dir));
    for base in bases.iter().rev() {
        remove_segment(fs, dir, *base)?;
        sync_dir()?;
    }
    let segment = Segment::create(fs, dir, start)?;
    sync_dir()?;
    Ok(segment)
}
