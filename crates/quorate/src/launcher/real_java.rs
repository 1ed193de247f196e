//! Finds and executes the real Java.

use std::env;
use std::ffi::OsString;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::Failure;

pub(super) const HOME_VARIABLE: &str = "QUORATE_JAVA_HOME";

/// Counts the launchers above this one. A wrapper on `PATH` may run `$JAVA_HOME/bin/java` again.
const DEPTH_VARIABLE: &str = "QUORATE_LAUNCHER_DEPTH";
const MAX_DEPTH: u32 = 8;

/// Replaces this process with Java. Returns only if that fails.
pub(super) fn exec(arguments: &[OsString]) -> Failure {
    let next = format!("set {HOME_VARIABLE} to the directory that JAVA_HOME named before");
    let java = match find() {
        Ok(java) => java,
        Err(reason) => {
            let message = format!("this command needs the real Java, but {reason}");
            return Failure::new(message).next(next);
        }
    };
    let depth = env::var(DEPTH_VARIABLE).ok().and_then(|it| it.parse().ok()).unwrap_or(0u32);
    if depth >= MAX_DEPTH {
        let message = format!("{} leads back to Quorate's launcher", java.display());
        return Failure::new(message).next(next);
    }
    crate::memory::restore_huge_pages();
    let error =
        Command::new(&java).args(arguments).env(DEPTH_VARIABLE, (depth + 1).to_string()).exec();
    Failure::new(format!("cannot run {}: {error}", java.display())).next(next)
}

pub(super) fn find() -> Result<PathBuf, String> {
    let own = env::current_exe().ok().or_else(|| env::args_os().next().map(PathBuf::from));
    let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    let own = own.as_deref().and_then(identity);
    let is_own = |path: &PathBuf| own.is_some() && identity(path) == own;
    if let Some(home) = env::var_os(HOME_VARIABLE).filter(|home| !home.is_empty()) {
        let java = Path::new(&home).join("bin/java");
        if is_own(&java) {
            return Err(format!("{HOME_VARIABLE} names the launcher itself, {}", java.display()));
        }
        return Ok(java);
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let mut candidates: Vec<PathBuf> = env::split_paths(&path).map(|it| it.join("java")).collect();
    // Two copies of the launcher would otherwise find each other.
    let after_own = candidates.iter().position(is_own).map_or(0, |index| index + 1);
    candidates.rotate_left(after_own);
    let is_program = |path: &PathBuf| {
        path.metadata().is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    let java = candidates.into_iter().find(|path| is_program(path) && !is_own(path));
    java.ok_or_else(|| "PATH has no other `java` than Quorate's launcher".to_owned())
}
