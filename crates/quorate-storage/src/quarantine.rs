//! Keeps data that recovery takes out of use, in files that no implementation reads at startup.

use std::io::{ErrorKind, IoSlice};
use std::path::{Path, PathBuf};

use quorate_core::{Offset, OffsetAndEpoch};

use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::remove_segment;
use crate::scan::{data_end, open_with_size};
use crate::{checkpoint, segment, small_file};

/// The suffix of every quarantined file.
pub(crate) const SUFFIX: &str = ".damaged";

/// An unfinished copy has this name, followed by `.tmp`.
pub(crate) const COPY: &str = "quorate-copy";

const COPY_BYTES: usize = 128 << 10;

/// Renames a segment durably and removes its indexes.
pub(crate) fn segment<F: FileSystem>(fs: &F, dir: &Path, base: Offset) -> Result<(), StorageError> {
    let path = segment::path(dir, base, segment::LOG);
    rename(fs, &path, &unused_name(fs, &path)?)?;
    remove_segment(fs, dir, base)
}

/// Renames a snapshot durably.
pub(crate) fn snapshot<F: FileSystem>(
    fs: &F,
    dir: &Path,
    id: OffsetAndEpoch,
) -> Result<(), StorageError> {
    let path = dir.join(checkpoint::file_name(id));
    rename(fs, &path, &unused_name(fs, &path.with_extension(""))?)
}

/// Copies a file from `position` on, durably, before the caller truncates or replaces it.
pub(crate) fn tail<F: FileSystem>(fs: &F, path: &Path, position: u64) -> Result<(), StorageError> {
    let stem = match position {
        0 => path.to_owned(),
        _ => with_suffix(path, &format!(".from-{position}")),
    };
    copy(fs, path, position, &unused_name(fs, &stem)?)
}

/// Copies a file from `position` on. The copy appears atomically and durably.
pub(crate) fn copy<F: FileSystem>(
    fs: &F,
    from: &Path,
    position: u64,
    to: &Path,
) -> Result<(), StorageError> {
    let (source, size) = open_with_size(fs, from)?;
    let tmp = to.with_file_name(format!("{COPY}.tmp"));
    let target = fs.open(&tmp, OpenHow::Truncate).map_err(StorageError::io("create", &tmp))?;
    let written = data_end(&source, from, position, size)?;
    let mut buffer = vec![0; COPY_BYTES];
    for at in (position..written).step_by(COPY_BYTES) {
        let len = source.read_at(&mut buffer, at).map_err(StorageError::io("read", from))?;
        target
            .write_all_at(&[IoSlice::new(&buffer[..len])], at - position)
            .map_err(StorageError::io("write", &tmp))?;
    }
    // Trailing zeros may belong to the last batch. As a hole they take no space.
    target.set_len(size.saturating_sub(position)).map_err(StorageError::io("extend", &tmp))?;
    target.sync_data().map_err(StorageError::io("sync", &tmp))?;
    rename(fs, &tmp, to)
}

fn rename<F: FileSystem>(fs: &F, from: &Path, to: &Path) -> Result<(), StorageError> {
    fs.rename(from, to).map_err(StorageError::io("rename", from))?;
    small_file::sync_parent(fs, to)
}

/// `STEM.damaged`, or `STEM.2.damaged` and so on if earlier damage has taken that name.
fn unused_name<F: FileSystem>(fs: &F, stem: &Path) -> Result<PathBuf, StorageError> {
    let mut path = with_suffix(stem, SUFFIX);
    for number in 2u64.. {
        match fs.open(&path, OpenHow::Read) {
            Ok(_) => path = with_suffix(stem, &format!(".{number}{SUFFIX}")),
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            Err(error) => return Err(StorageError::io("open", &path)(error)),
        }
    }
    Ok(path)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
