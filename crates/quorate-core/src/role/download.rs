//! A snapshot on its way from the leader (KIP-630): it belongs to the follower that asked for it, and ends with that role.
//!
//! One slice at a time is asked for, and the next one when storage is at the last, so that no more than two are in memory.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use crate::ids::{Instant, OffsetAndEpoch};
use crate::message::SnapshotSlice;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Download {
    pub(crate) id: OffsetAndEpoch,
    pub(crate) began: Instant,
    /// So many bytes have come.
    pub(crate) position: u64,
    /// Of so many; known from the first slice on.
    pub(crate) size: Option<u64>,
    /// So many of them are written.
    stored: u64,
    /// A slice was asked for last, and not a mere sign of life.
    pub(crate) awaits_chunk: bool,
    /// When that was.
    pub(crate) requested_at: Instant,
}

/// A snapshot that came and could not be stored, or was damaged: it is not asked for again at once, all of it each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DownloadBackoff {
    /// Which, as long as it was always the same: then that one may be damaged, and another is worth a try at once.
    only: Option<OffsetAndEpoch>,
    times: u32,
    until: Instant,
}

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

impl DownloadBackoff {
    /// It failed now, and it or an earlier one may have before: the pause doubles each time until one is installed.
    pub(crate) fn again(
        before: Option<DownloadBackoff>,
        id: OffsetAndEpoch,
        now: Instant,
    ) -> DownloadBackoff {
        let times = before.map_or(0, |before| before.times);
        let pause = FIRST_PAUSE * 2u32.saturating_pow(times.min(16));
        let only = before.is_none_or(|before| before.only == Some(id)).then_some(id);
        DownloadBackoff {
            only,
            times: times.saturating_add(1),
            until: now + pause.min(LONGEST_PAUSE),
        }
    }

    /// Whether it is too early to ask for this one.
    pub(crate) fn holds_back(&self, id: OffsetAndEpoch, now: Instant) -> bool {
        now < self.until && self.only.is_none_or(|only| only == id)
    }
}

/// Why a slice is not taken.
pub(crate) enum Mismatch {
    /// The answer is odd; another may be right.
    Chunk(String),
    /// What has come so far is not of this snapshot.
    Size(String),
}

impl Download {
    pub(crate) fn new(id: OffsetAndEpoch, now: Instant) -> Download {
        Download {
            id,
            began: now,
            position: 0,
            size: None,
            stored: 0,
            awaits_chunk: false,
            requested_at: now,
        }
    }

    /// Whether something of it was handed to storage.
    pub(crate) fn has_begun(&self) -> bool {
        self.size.is_some()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.size == Some(self.position)
    }

    /// Whether nothing can be asked for until storage has done its part.
    pub(crate) fn waits_for_storage(&self) -> bool {
        self.is_complete() || self.stored < self.position
    }

    pub(crate) fn on_stored(&mut self, through: u64) {
        self.stored = self.stored.max(through.min(self.position));
    }

    /// Takes the next slice, if it is that.
    pub(crate) fn accept(&mut self, chunk: &SnapshotSlice) -> Result<(), Mismatch> {
        let SnapshotSlice { position, size, bytes } = chunk;
        if let Some(known) = self.size
            && known != *size
        {
            return Err(Mismatch::Size(format!("the size changed from {known} to {size} bytes")));
        }
        // The wire has signed numbers.
        let is_possible = i64::try_from(*size).is_ok_and(|size| size > 0);
        let end = u64::try_from(bytes.len()).ok().and_then(|len| position.checked_add(len));
        match end.filter(|end| is_possible && *position == self.position && end <= size) {
            Some(end) if !bytes.is_empty() => {
                self.size = Some(*size);
                self.position = end;
                Ok(())
            }
            _ => Err(Mismatch::Chunk(format!(
                "received {} bytes at position {position} of {size}, but requested position {}",
                bytes.len(),
                self.position
            ))),
        }
    }
}
