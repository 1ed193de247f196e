//! The counts that `quorate dev` shows for each node, and the file that carries them.
//!
//! Kafka has no request for a controller's broker and partition counts, so each child process
//! keeps its own in a file.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_server::Statistics;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

const MIN_WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// The size of a node's committed metadata.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Counts {
    /// Registered brokers that are not fenced.
    pub(crate) brokers: usize,
    pub(crate) fenced_brokers: usize,
    pub(crate) topics: usize,
    pub(crate) partitions: usize,
    pub(crate) offline_partitions: usize,
}

/// Keeps the file current until the controller stops.
pub(crate) async fn publish(file: PathBuf, mut statistics: watch::Receiver<Statistics>) {
    statistics.mark_changed();
    while statistics.changed().await.is_ok() {
        let Statistics {
            active_brokers: brokers,
            fenced_brokers,
            topics,
            partitions,
            offline_partitions,
            ..
        } = *statistics.borrow_and_update();
        let counts = Counts { brokers, fenced_brokers, topics, partitions, offline_partitions };
        if let Err(error) = counts.write(&file) {
            tracing::warn!(?file, %error, "cannot write the counts for `quorate dev`");
        }
        tokio::time::sleep(MIN_WRITE_INTERVAL).await;
    }
}

impl Counts {
    /// Returns `None` until the node has written the file.
    pub(crate) fn read(file: &Path) -> Option<Counts> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        let temporary = file.with_added_extension("tmp");
        fs::write(&temporary, serde_json::to_vec(self)?)?;
        fs::rename(temporary, file)
    }
}
