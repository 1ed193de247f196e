//! Reads the committed metadata from the leader.

use std::time::Duration;

use quorate_admin::download::{self, Download, Fetched, SnapshotCursor};
use quorate_admin::{Admin, QuorumDescription};
use quorate_core::Offset;

use super::Replay;
use crate::{OnProgress, Progress, Result};

/// Reads everything that was committed when the leader was found. After an election, a lost
/// connection or the deletion of a snapshot, this starts again, for `timeout` from the first failure.
pub fn read(admin: &Admin, timeout: Duration, progress: OnProgress<'_>) -> Result<Replay> {
    download::from_leader(admin, timeout, |leader, download| replay(leader, download, progress))
}

/// One attempt of [`read`].
pub(super) fn replay(
    leader: &QuorumDescription,
    download: &mut Download,
    progress: OnProgress<'_>,
) -> Result<Replay> {
    let (mut replay, end) = (Replay::new(), Offset(leader.partition.high_watermark));
    while replay.end.offset < end {
        match download.fetch(replay.end, end)? {
            Fetched::Batches(batches) => batches.iter().try_for_each(|it| replay.apply(it))?,
            Fetched::Snapshot(id) => {
                let mut at = SnapshotCursor::new(id);
                let mut batches = std::iter::from_fn(|| {
                    let batch = download.snapshot_batch(&mut at).transpose()?;
                    let (done, total) = (at.position, at.size);
                    progress(Progress::Download { what: "snapshot", done, total });
                    Some(batch.map_err(Into::into))
                });
                replay.load(id, &mut batches)?;
            }
        }
        progress(Progress::Download { what: "log", done: replay.end.offset.0, total: end.0 });
    }
    replay.finish()
}
