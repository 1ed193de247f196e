//! Builds of other source trees: a changed copy of the checkout, or an earlier release.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::step::{cargo, root, target};

/// Everything that a build and its tests read.
const COPIED: [&str; 12] = [
    "Cargo.toml",
    "Cargo.lock",
    ".cargo",
    "bench",
    "crates",
    "docs",
    "examples",
    "fuzz",
    "packaging",
    "testdata",
    "tests",
    "xtask",
];

/// The contents of files, by their paths in the checkout.
pub(crate) type Files = BTreeMap<PathBuf, String>;

/// A copy of the checkout below `target`. Other processes wait until it is dropped.
#[derive(Debug)]
pub struct Scratch {
    /// The root of the copy.
    pub source: PathBuf,
    _lock: File,
}

impl Scratch {
    /// Makes the copy of this name equal to the checkout, except for the `changed` files. It writes
    /// only what differs, so that Cargo rebuilds nothing else.
    pub fn open(name: &str, changed: &Files) -> Result<Scratch> {
        let dir = target().join(name);
        let source = dir.join("source");
        fs::create_dir_all(&source).with_context(|| source.display().to_string())?;
        let lock = File::create(dir.join("lock"))?;
        if lock.try_lock().is_err() {
            println!("waiting for another run to finish with {}", dir.display());
            lock.lock()?;
        }
        for name in COPIED {
            copy(Path::new(name), &source, changed)?;
        }
        Ok(Scratch { source, _lock: lock })
    }
}

/// Returns a Cargo that works in another tree, and puts its binaries in `output`. It shares the
/// compiled third-party crates with the checkout.
pub fn cargo_in(source: &Path, output: &Path) -> Result<Command> {
    // Cargo identifies our crates by version and relative path, so it would confuse the two trees.
    // The path of this wrapper also counts, but only for the crates of the workspace.
    let wrapper = source.join("rustc-wrapper");
    if !wrapper.exists() {
        write_script(&wrapper, "exec \"$@\" --cap-lints=allow")?;
    }
    let mut command = cargo();
    command.current_dir(source).env("RUSTC_WORKSPACE_WRAPPER", wrapper);
    command.env("CARGO_TARGET_DIR", output).env("CARGO_BUILD_BUILD_DIR", target());
    Ok(command)
}

/// Writes an executable script. Unlike dash, Bash passes on variables such as `CARGO_BIN_EXE_a-b`.
pub(crate) fn write_script(path: &Path, line: &str) -> Result<()> {
    fs::write(path, format!("#!/usr/bin/env bash\n{line}\n"))
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o755)))
        .with_context(|| path.display().to_string())
}

fn copy(path: &Path, source: &Path, changed: &Files) -> Result<()> {
    let (from, to) = (root().join(path), source.join(path));
    if !from.is_dir() {
        let content = match changed.get(path) {
            Some(text) => text.clone().into_bytes(),
            None => fs::read(&from).with_context(|| from.display().to_string())?,
        };
        if fs::read(&to).ok().as_ref() != Some(&content) {
            fs::write(&to, content).with_context(|| to.display().to_string())?;
        }
        return Ok(());
    }
    fs::create_dir_all(&to).with_context(|| to.display().to_string())?;
    let present = names(&from)?;
    for extra in names(&to)?.difference(&present) {
        let extra = to.join(extra);
        if extra.is_dir() { fs::remove_dir_all(&extra) } else { fs::remove_file(&extra) }
            .with_context(|| extra.display().to_string())?;
    }
    present.iter().try_for_each(|name| copy(&path.join(name), source, changed))
}

/// Lists a directory, without what builds have left in it.
fn names(dir: &Path) -> Result<BTreeSet<OsString>> {
    let entries = fs::read_dir(dir).with_context(|| dir.display().to_string())?;
    let mut names: BTreeSet<_> = entries.map(|it| Ok(it?.file_name())).collect::<Result<_>>()?;
    names.retain(|name| name != "target" && name != "node_modules");
    Ok(names)
}
