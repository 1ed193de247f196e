//! The resource usage of a process, read from `/proc`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// CPU time, wake-ups and memory.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// User and system time.
    pub cpu_seconds: f64,
    /// Voluntary context switches of its current threads.
    pub switches: u64,
    /// The resident set size, in KiB.
    pub resident_kib: u64,
    /// The peak resident set size, in KiB.
    pub peak_kib: u64,
    /// The part of the resident set that no file backs, in KiB.
    pub anonymous_kib: u64,
}

/// Reads the usage of a process since it started.
pub fn of(pid: u32) -> Result<Usage> {
    let proc = Path::new("/proc").join(pid.to_string());
    let cpu_seconds = cpu_seconds(pid)?;
    let mut switches = 0;
    let task = proc.join("task");
    for task in fs::read_dir(&task).with_context(|| task.display().to_string())? {
        // A thread may end between the listing and the reading.
        if let Ok(status) = fs::read_to_string(task?.path().join("status")) {
            switches += field(&status, "voluntary_ctxt_switches:")?;
        }
    }
    let status = text(proc.join("status"))?;
    let (resident_kib, peak_kib) = (field(&status, "VmRSS:")?, field(&status, "VmHWM:")?);
    let anonymous_kib = field(&status, "RssAnon:")?;
    Ok(Usage { cpu_seconds, switches, resident_kib, peak_kib, anonymous_kib })
}

/// Reads only the CPU time, which is cheap even for a process with many threads.
pub fn cpu_seconds(pid: u32) -> Result<f64> {
    // Field 2 is the name, in parentheses. Fields 14 and 15 are times in hundredths of a second.
    let stat = text(format!("/proc/{pid}/stat").into())?;
    let fields: Vec<&str> =
        stat.rsplit_once(") ").context("stat has no name")?.1.split_ascii_whitespace().collect();
    let ticks = |field: usize| -> Result<u64> {
        Ok(fields.get(field - 3).context("stat is too short")?.parse()?)
    };
    Ok((ticks(14)? + ticks(15)?) as f64 / 100.0)
}

fn text(path: PathBuf) -> Result<String> {
    fs::read_to_string(&path).with_context(|| path.display().to_string())
}

fn field(status: &str, name: &str) -> Result<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(name));
    let number = value.and_then(|value| value.split_ascii_whitespace().next());
    Ok(number.with_context(|| format!("no {name}"))?.parse()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_uses_something() {
        let before = of(std::process::id()).expect("this process");
        assert!(before.resident_kib > 0 && before.peak_kib >= before.resident_kib);
        // Reading `/proc` uses CPU time.
        let start = std::time::Instant::now();
        while of(std::process::id()).expect("this process").cpu_seconds <= before.cpu_seconds {
            assert!(start.elapsed() < crate::TIMEOUT, "CPU time stays at {before:?}");
        }
    }
}
