//! Prepares the space after the end of a busy log, so that a sync has less file metadata to write.
//! `docs/adr/0010-room-ahead-of-many-appends.md` has the reasons.

use std::ops::{Range, RangeInclusive};

use super::Log;
use crate::error::StorageError;
use crate::fs::{File, FileSystem};

/// The sizes of the appends that zeros are written for. Smaller ones rarely begin a new page, and
/// larger ones are limited by the disk's bandwidth.
const FILLED_APPENDS: RangeInclusive<u64> = 1 << 10..=128 << 10;
/// The number of further appends of the same size that one fill covers.
const APPENDS_PER_FILL: u64 = 8;

static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

/// Whether appends come often, by the time in their batches.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// Since when they are counted, in milliseconds.
    since: i64,
    appends: u32,
    is_busy: bool,
}

impl Pace {
    /// So many appends in a second are many.
    const BUSY: u32 = 16;

    pub(super) fn count(&mut self, now: i64) {
        if !(0..1000).contains(&now.saturating_sub(self.since)) {
            let was_before = (0..2000).contains(&now.saturating_sub(self.since));
            let is_busy = was_before && self.appends >= Pace::BUSY;
            *self = Pace { since: now, appends: 0, is_busy };
        }
        self.appends = self.appends.saturating_add(1);
        self.is_busy |= self.appends >= Pace::BUSY;
    }
}

impl<F: FileSystem> Log<F> {
    /// Makes the active file longer than is needed now, or as long as its batches are. A write within the file is
    /// durable sooner: the file system has no length to record.
    pub(super) fn make_room(&mut self, file: &F::File, needed: u64) -> Result<(), StorageError> {
        if !self.pace.is_busy {
            return self.give_room_back();
        }
        let from = self.shared.read().active().file_len;
        let to =
            needed.saturating_add(self.limits.preallocate_bytes).min(self.limits.segment_bytes);
        if needed <= from || to <= needed || self.has_no_room {
            return Ok(());
        }
        // The mark may be from before a cut, or from another segment.
        self.filled = self.filled.min(from);
        match file.allocate(from, to) {
            Ok(()) => self.shared.write().active_mut().file_len = to,
            // The append may still fit if the disk is nearly full, or cannot preallocate.
            Err(error) if is_for_want_of_room(&error) => {
                tracing::info!(%error, "cannot preallocate this log segment; commits will be slightly slower");
                self.has_no_room = true;
                file.set_len(from).map_err(StorageError::io("cut", &self.active_path()))?;
            }
            Err(error) => return Err(StorageError::io("extend", &self.active_path())(error)),
        }
        Ok(())
    }

    /// Makes the active file as long as its batches are: durable with the next sync.
    pub(super) fn give_room_back(&mut self) -> Result<(), StorageError> {
        let (file, size, file_len) = {
            let segments = self.shared.read();
            let active = segments.active();
            (active.open_file(), active.size, active.file_len)
        };
        if size < file_len {
            file.set_len(size).map_err(StorageError::io("cut", &self.active_path()))?;
            self.shared.write().active_mut().file_len = size;
            self.is_cut_unsynced = true;
        }
        Ok(())
    }

    /// Returns the zeros to write directly after an append.
    ///
    /// The first write to a preallocated page changes the file's extents, and its sync waits for
    /// that. Writing ahead makes one sync pay for several. The file's content stays the same.
    pub(super) fn zeros<'a>(
        &mut self,
        append: Range<u64>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a, F> {
        let (size, mut len) = (append.end - append.start, 0);
        if FILLED_APPENDS.contains(&size) && append.end > self.filled {
            let preallocated = self.shared.read().active().file_len.saturating_sub(append.end);
            len = preallocated.min(size * APPENDS_PER_FILL);
            self.filled = append.end + len;
        }
        let len = usize::try_from(len).unwrap_or(0);
        (0..len).step_by(ZEROS.len()).map(move |done| &ZEROS[..ZEROS.len().min(len - done)])
    }
}

fn is_for_want_of_room(error: &std::io::Error) -> bool {
    use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull, Unsupported};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge | Unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::RollLimits;
    use crate::mem_fs::MemFs;
    use crate::segment::Segment;

    #[test]
    fn one_append_in_nine_writes_zeros_and_only_into_preallocated_space() {
        let (fs, dir) = (MemFs::new(["/log"]), std::path::PathBuf::from("/log"));
        let segment = Segment::create(&fs, &dir, quorate_core::Offset::ZERO).unwrap();
        let file = segment.open_file();
        let limits = RollLimits { preallocate_bytes: 230_000, ..RollLimits::default() };
        let mut log = Log::new(fs, dir, limits, vec![segment], Vec::new(), Vec::new());
        let append = |log: &mut Log<MemFs>, start: u64, size: u64| {
            log.make_room(&file, start + size).unwrap();
            log.zeros(start..start + size).map(<[u8]>::len).sum::<usize>()
        };
        assert_eq!(append(&mut log, 0, 20_000), 0);

        log.pace.is_busy = true;
        let zeros: Vec<_> = (1..=11).map(|n| append(&mut log, n * 20_000, 20_000)).collect();
        assert_eq!(zeros, [160_000, 0, 0, 0, 0, 0, 0, 0, 0, 50_000, 0]);
        assert_eq!(append(&mut log, 270_000, 300), 0);
        assert_eq!(append(&mut log, 270_300, 200_000), 0);

        // The file is trimmed, as after a quiet second.
        log.give_room_back().unwrap();
        assert_eq!(append(&mut log, 0, 20_000), 160_000);
    }
}
