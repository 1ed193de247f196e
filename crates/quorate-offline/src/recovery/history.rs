//! The file in which a plan records deleted topics and the values of suspended configs on each
//! broker. A later recovery needs both, and the new quorum's metadata has neither.

use std::io::{self, Read as _};
use std::path::Path;

use quorate_storage::{FileSystem, reseed};
use serde::{Deserialize, Serialize};

use super::cleanup::Suspended;
use super::evidence::View;
use super::inventory::{MAX_FILE_BYTES, cannot_read};
use super::unusable;
use crate::ErrorKind::Directory;
use crate::{Result, log_dir};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    pub(super) views: Vec<View>,
    pub(super) suspended: Vec<Suspended>,
}

impl History {
    pub(super) fn read(fs: &impl FileSystem, dir: &Path) -> Result<History> {
        let path = dir.join(reseed::HISTORY_FILE);
        let file = match log_dir::reader(fs, &path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(History::default()),
            other => other.map_err(|error| cannot_read(&path, &error))?,
        };
        serde_json::from_reader(file.take(MAX_FILE_BYTES)).map_err(|error| {
            Directory
                .error(format!("{} is damaged: {error}", path.display()))
                .next("copy that file from another broker, or remove it")
        })
    }

    pub(super) fn write(&self, fs: &impl FileSystem, dir: &Path) -> Result<()> {
        let content = serde_json::to_vec(self).expect("all keys are strings");
        reseed::write_history(fs, dir, &content)
            .map_err(|error| unusable(error).next("correct the cause, and repeat this command"))
    }
}
