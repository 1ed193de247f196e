//! The stored format and the application versions that a cluster has agreed on.

use bytes::Bytes;

use super::codec::Mode;
use super::{Codec, Result, WriteError, record, versions};

/// The newest stored format that this release reads.
pub const LATEST_FORMAT: u8 = 3;

/// A part of the replicated state. Only the log changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Level {
    /// The stored format.
    pub format: u8,
    /// The lowest version among the nodes, once a leader has heard from all of them.
    pub lowest: Option<u32>,
    /// The highest version that an applied command has required. `lowest` is never below it.
    pub(super) required: u32,
}

impl Level {
    pub(super) const FIRST: Level = Level { format: 1, lowest: None, required: 0 };

    /// The record that marks the directory of a new cluster.
    pub fn of_new_cluster() -> Bytes {
        Level::new(2, None).record()
    }

    pub(super) fn new(format: u8, lowest: Option<u32>) -> Level {
        Level { format, lowest, required: 0 }
    }

    pub(super) fn record(&self) -> Bytes {
        let kind = if self.format < 3 { record::LEVEL } else { record::LEVEL_3 };
        record::with_value(kind, &(self.required, self.lowest))
    }

    /// Applies a record of the log.
    pub(super) fn change(&mut self, to: Level) {
        self.format = self.format.max(to.format);
        self.lowest = to.lowest.map(|lowest| lowest.max(self.required)).or(self.lowest);
    }

    /// Checks that every node can apply a command that requires this version.
    pub(super) fn allows(&self, required: u32) -> Result<(), WriteError> {
        match self.lowest.unwrap_or(0) >= required {
            true => Ok(()),
            false => Err(versions::refusal(required, self.lowest, &[])),
        }
    }

    /// Checks that an application of this version can hold the state.
    pub(super) fn check_version(&self, version: u32) -> Result<()> {
        match self.required {
            required if required > version => Err(format!(
                "a command requires version {required} of the application, but this is version \
                 {version}; upgrade this node"
            ))?,
            _ => Ok(()),
        }
    }

    /// The rules for a command in the log. In format 1, they must match those of release 0.1.1.
    pub(super) fn log_mode(&self) -> Mode {
        if self.format == 1 { Mode::Format1Log } else { Mode::Exact }
    }

    /// The rules for a snapshot item.
    pub(super) fn snapshot_mode(&self) -> Mode {
        if self.format == 1 { Mode::Lenient } else { Mode::Exact }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        (self.required, self.lowest).encode(out)
    }

    /// The kind of the record gives the format.
    pub(super) fn decode(kind: u8, bytes: &[u8]) -> Result<Level> {
        let (required, lowest) = Codec::decode(bytes)?;
        Ok(Level { format: record::format_of(kind), lowest, required })
    }
}
