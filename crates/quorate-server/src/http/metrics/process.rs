//! The resource usage of this process, from `/proc`, and the losses of its log.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The unit of the times in `/proc`, on every architecture that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

static DROPPED_LOG_LINES: AtomicUsize = AtomicUsize::new(0);

/// Adds to the metric of the lines that the process's log has dropped.
pub fn count_dropped_log_lines(lines: usize) {
    DROPPED_LOG_LINES.fetch_add(lines, Ordering::Relaxed);
}

pub(super) fn dropped_log_lines() -> f64 {
    DROPPED_LOG_LINES.load(Ordering::Relaxed) as f64
}

pub(super) fn cpu_seconds() -> Option<f64> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The user and system times are fields 14 and 15. Field 2, the name, can contain spaces.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(2);
    Some(times.map(|ticks| ticks.parse::<f64>().ok()).sum::<Option<f64>>()? / TICKS_PER_SECOND)
}

pub(super) fn memory_bytes(key: &str) -> Option<f64> {
    Some(field("/proc/self/status", key)? * 1024.0)
}

pub(super) fn disk_bytes(key: &str) -> Option<f64> {
    field("/proc/self/io", key)
}

pub(super) fn open_files() -> Option<f64> {
    // The listing includes its own descriptor.
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as f64 - 1.0)
}

pub(super) fn max_files() -> Option<f64> {
    field("/proc/self/limits", "Max open files")
}

/// Reads the number that follows `key` at the start of a line.
fn field(file: &str, key: &str) -> Option<f64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}
