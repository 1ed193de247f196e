//! Reads the committed metadata from the leader.

use std::time::Duration;

use quorate_admin::download::{self, Download, Fetched, SnapshotCursor};
use quorate_admin::{Admin, QuorumDescription};
use quorate_core::Offset;
use quorate_metadata::Metadata;

use super::Replay;
use crate::{OnProgress, Progress, Result};

/// Reads everything that was committed when the leader was found. After an election, a lost
/// connection or the deletion of a snapshot, this starts again, for `timeout` from the first failure.
pub fn read(admin: &Admin, timeout: Duration, progress: OnProgress<'_>) -> Result<Replay> {
    download::from_leader(admin, timeout, |leader, download| replay(leader, download, progress))
}

/// A copy of the committed metadata, for commands that read it repeatedly.
#[derive(Default)]
pub struct Mirror(Option<Replay>);

impl Mirror {
    /// Like [`read`], but it downloads only the records that are new since the last call.
    pub fn read(
        &mut self,
        admin: &Admin,
        timeout: Duration,
        progress: OnProgress<'_>,
    ) -> Result<Metadata> {
        download::from_leader(admin, timeout, |leader, download| {
            let replay =
                extend(self.0.take().unwrap_or_else(Replay::new), leader, download, progress)?;
            Ok(self.0.insert(replay).image.committed())
        })
    }
}

/// One attempt of [`read`].
pub(super) fn replay(
    leader: &QuorumDescription,
    download: &mut Download,
    progress: OnProgress<'_>,
) -> Result<Replay> {
    extend(Replay::new(), leader, download, progress)?.finish()
}

fn extend(
    mut replay: Replay,
    leader: &QuorumDescription,
    download: &mut Download,
    progress: OnProgress<'_>,
) -> Result<Replay> {
    let end = Offset(leader.partition.high_watermark);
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
    Ok(replay)
}
