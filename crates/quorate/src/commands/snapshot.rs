//! `quorate snapshot`: snapshots of the metadata log, in a running node and in the files of a directory.

mod create;
mod dump;
mod list;
mod verify;

use std::borrow::Cow;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use quorate_storage::verify::{Verified, verify as look_over};
use quorate_storage::{LOG_DIR, RealFs};

use crate::failure::Failure;
use crate::progress::Meter;

/// Creates, lists, verifies and dumps metadata snapshots.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Creates a snapshot on a running node and waits until it is durable.
    Create(create::Args),
    /// Lists the snapshots in a directory, and shows which one is loaded at startup.
    List(list::Args),
    /// Checks the snapshots in a directory for damage.
    Verify(verify::Args),
    /// Prints the decoded records of a snapshot.
    Dump(dump::Args),
}

pub(crate) fn run(command: &Command, out: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::Create(args) => create::run(args, out),
        Command::List(args) => list::run(args, out),
        Command::Verify(args) => verify::run(args, out),
        Command::Dump(args) => dump::run(args, out),
    }
}

/// The directory of the log in what was given: a metadata log directory, or that one.
fn log_dir(dir: &Path) -> Result<PathBuf, Failure> {
    let dir = with_name(dir);
    let is_log_dir = dir.file_name().is_some_and(|name| name == LOG_DIR);
    let log_dir = if is_log_dir { dir.to_path_buf() } else { dir.join(LOG_DIR) };
    if log_dir.is_dir() {
        return Ok(log_dir);
    }
    let what = match dir.metadata() {
        Ok(metadata) if !metadata.is_dir() => "is a file".to_owned(),
        Ok(_) => format!("has no {LOG_DIR}"),
        Err(error) if error.kind() == ErrorKind::NotFound => "does not exist".to_owned(),
        Err(error) => format!("cannot be accessed: {error}"),
    };
    Err(Failure::new(format!("{} {what}", dir.display())).next(
        "specify the metadata.log.dir (or log.dirs) directory, which contains meta.properties",
    ))
}

/// `.` and `..` by their names, which tell what they are.
pub(super) fn with_name(dir: &Path) -> Cow<'_, Path> {
    match (dir.file_name(), dir.canonicalize()) {
        (None, Ok(real)) => real.into(),
        _ => dir.into(),
    }
}

/// Reads a directory as a start would, without changing it.
pub(super) fn look(dir: &Path) -> Result<Verified, Failure> {
    let meter = Meter::new(true);
    let mut progress = |at: quorate_storage::verify::Progress<'_>| meter.at(at.path, at.bytes);
    look_over(&RealFs, &with_name(dir), &mut progress)
        .map_err(|error| Failure::new(error.to_string()))
}

/// Refuses what has not the name of a checkpoint, whole or not.
fn check_file(path: &Path) -> Result<(), Failure> {
    let shown = path.display();
    if path.is_dir() {
        return Err(Failure::new(format!("{shown} is a directory"))
            .next("specify a checkpoint file; `quorate snapshot list DIR` lists them"));
    }
    if !is_checkpoint(path) {
        return Err(Failure::new(format!("{shown} is not a checkpoint file"))
            .next("specify a file that ends in .checkpoint; use `quorate log dump` for segments"));
    }
    match path.try_exists() {
        Ok(false) => Err(Failure::new(format!("{shown} does not exist"))
            .next("run `quorate snapshot list DIR` to see the available snapshots")),
        _ => Ok(()),
    }
}

fn is_checkpoint(path: &Path) -> bool {
    let name = file_name(path);
    name.contains(".checkpoint") || name.ends_with(".damaged")
}

/// The last part of a path.
pub(super) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
