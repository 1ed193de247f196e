//! Faults of a running process's disk. strace injects them at its system calls, so they need no hook
//! in the program, and end when strace does.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::{Process, TIMEOUT, matching_lines, stdout_of, wait_for};

const WRITES: &str = "write,writev,pwrite64,pwritev,fsync,fdatasync";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disk {
    /// Each sync takes 3.5 s, and so does each append of a broker, which does not sync.
    Slow,
    Hung,
    Full,
    Failed,
}

impl Disk {
    /// Applies the fault to the files that are now below `dirs`, until the result is dropped.
    pub(crate) fn attach(self, pid: u32, dirs: &[PathBuf]) -> Result<Process> {
        let (calls, effect) = match self {
            Disk::Slow => ("write,writev,fsync,fdatasync", "delay_enter=3500ms"),
            Disk::Hung => (WRITES, "delay_enter=2000s"),
            Disk::Full => (WRITES, "error=ENOSPC"),
            Disk::Failed => (WRITES, "error=EIO"),
        };
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o", "/dev/null", "-p", &pid.to_string()]);
        strace.args([format!("--trace={calls}"), format!("--inject={calls}:{effect}")]);
        let mut find = Command::new("find");
        for path in stdout_of(find.args(dirs).arg("-ignore_readdir_race"))?.lines() {
            strace.args(["-P", path]);
        }
        let log: PathBuf = tempfile::NamedTempFile::new()?.keep()?.1;
        let mut process = Process::start("strace", &mut strace, &log).context("install strace")?;
        wait_for("strace to attach", TIMEOUT, || {
            let status = process.check();
            let is_attached = !matching_lines(&log, |line| line.contains(" attached"))?.is_empty();
            if is_attached { Ok(Some(())) } else { status.map(|()| None) }
        })?;
        std::fs::remove_file(log)?;
        Ok(process)
    }
}
