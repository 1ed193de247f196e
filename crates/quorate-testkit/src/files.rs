//! Test data and directory trees.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Returns a path in the repository's `testdata` directory.
pub fn testdata(path: impl AsRef<Path>) -> PathBuf {
    crate::workspace_root().join("testdata").join(path)
}

/// Copies a directory recursively. The copies are writable.
pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| to.display().to_string())?;
    for entry in fs::read_dir(from).with_context(|| from.display().to_string())? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_dir(&from, &to)?;
        } else {
            let copied = fs::read(&from).and_then(|content| fs::write(to, content));
            copied.with_context(|| from.display().to_string())?;
        }
    }
    Ok(())
}

/// Reads all regular files under a directory. Each subdirectory has an empty entry.
pub fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.insert(entry.path(), Vec::new());
            found.append(&mut contents(&entry.path())?);
        } else if entry.file_type()?.is_file() {
            found.insert(entry.path(), fs::read(entry.path())?);
        }
    }
    Ok(found)
}
