//! A follower's snapshot download (KIP-630).
//!
//! A pre-vote round only pauses an incomplete download, because the leader and its snapshot usually
//! outlive the round. Any other role change cancels it.
//!
//! The next chunk is requested once storage is writing the last, so at most two are in memory.

use alloc::format;
use alloc::string::String;
use core::time::Duration;

use crate::ids::{Instant, OffsetAndEpoch};
use crate::io::SnapshotWrite;
use crate::message::SnapshotSlice;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Download {
    pub(crate) id: OffsetAndEpoch,
    pub(crate) began: Instant,
    /// The number of bytes received.
    pub(crate) position: u64,
    /// The snapshot's size in bytes, known from the first chunk on.
    pub(crate) size: Option<u64>,
    /// The number of bytes that storage has accepted. Never above `position`.
    stored: u64,
    /// The latest FetchSnapshot requested a chunk, and was not a zero-byte keep-alive.
    pub(crate) awaits_chunk: bool,
    pub(crate) requested_at: Instant,
    /// A pre-vote round has interrupted the download. It resumes when the leader offers a snapshot
    /// again, so that the leader passes the same checks as for a new download.
    pub(crate) is_paused: bool,
}

/// Delays the next download after a snapshot was corrupt or could not be stored, because each retry
/// transfers the whole snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DownloadBackoff {
    /// Set while all failures concern one snapshot. It may be corrupt, so others are not delayed.
    only: Option<OffsetAndEpoch>,
    times: u32,
    until: Instant,
}

const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

impl DownloadBackoff {
    /// Records a failed download. The backoff doubles each time, until a snapshot is installed.
    pub(crate) fn after_failure(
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

    /// Whether the download of snapshot `id` must still wait.
    pub(crate) fn holds_back(&self, id: OffsetAndEpoch, now: Instant) -> bool {
        now < self.until && self.only.is_none_or(|only| only == id)
    }
}

pub(crate) enum Mismatch {
    /// The chunk's position or length is invalid. The request can be retried.
    Chunk(String),
    /// The snapshot's size changed, so the bytes received so far must be discarded.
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
            is_paused: false,
        }
    }

    /// The write that deletes the partial file, if there is one.
    pub(crate) fn abandon(self) -> Option<SnapshotWrite> {
        self.has_begun().then_some(SnapshotWrite::Abandon { id: self.id })
    }

    /// Whether storage has been given a chunk.
    pub(crate) fn has_begun(&self) -> bool {
        self.size.is_some()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.size == Some(self.position)
    }

    /// Whether storage has yet to accept the last chunk, or to verify the complete snapshot.
    pub(crate) fn waits_for_storage(&self) -> bool {
        self.is_complete() || self.stored < self.position
    }

    pub(crate) fn on_stored(&mut self, through: u64) {
        self.stored = self.stored.max(through.min(self.position));
    }

    /// Checks that a chunk continues the download, and advances the position.
    pub(crate) fn accept(&mut self, chunk: &SnapshotSlice) -> Result<(), Mismatch> {
        let SnapshotSlice { position, size, bytes } = chunk;
        if let Some(known) = self.size
            && known != *size
        {
            return Err(Mismatch::Size(format!("the size changed from {known} to {size} bytes")));
        }
        // FetchSnapshot encodes sizes and positions as int64.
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
