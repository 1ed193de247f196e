//! The anomalies that recovery reports.

use std::fmt;
use std::path::{Path, PathBuf};

use quorate_core::Epoch;

use crate::error::StorageError;
use crate::quorum_state;

/// Marks the reason of every note about quarantined data. [`Note`] has only public fields, so the
/// reason is the only place for this mark.
pub(super) const DAMAGED_FILE: &str = ".damaged file";

/// An anomaly found during recovery that does not prevent the store from epoch_start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The file.
    pub path: PathBuf,
    /// The byte position, where applicable.
    pub position: u64,
    /// The anomaly and the action taken.
    pub reason: String,
    /// The number of bytes truncated from this file and later ones.
    pub bytes_lost: u64,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, position {}: {}", self.path.display(), self.position, self.reason)?;
        if self.bytes_lost > 0 {
            write!(f, "; the log is truncated there by {} bytes", self.bytes_lost)?;
        }
        Ok(())
    }
}

impl Note {
    /// Whether damaged data was quarantined.
    pub fn is_damage(&self) -> bool {
        self.reason.contains(DAMAGED_FILE)
    }

    /// A note about a whole file.
    pub(super) fn new(path: PathBuf, reason: impl Into<String>) -> Note {
        Note { path, position: 0, reason: reason.into(), bytes_lost: 0 }
    }

    pub(super) fn quarantined_snapshot(path: PathBuf, error: &StorageError) -> Note {
        let (position, reason) = match error {
            StorageError::Corrupt { position, reason, .. } => (*position, reason.clone()),
            error => (0, error.to_string()),
        };
        let reason =
            format!("{reason}; the snapshot was quarantined as a {DAMAGED_FILE}: check the disk");
        Note { path, position, reason, bytes_lost: 0 }
    }

    pub(crate) fn missing_quorum_state(log_dir: &Path, last: Epoch) -> Note {
        let reason = format!(
            "is missing, though the log has epoch {last}: if it was removed, this replica may have \
             forgotten a vote"
        );
        Note::new(log_dir.join(quorum_state::FILE_NAME), reason)
    }
}
