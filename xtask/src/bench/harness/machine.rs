//! The machine and the versions of a run.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_testkit::stdout_of;

use super::KAFKA;
use crate::step::root;

/// Describes this machine, the file system of `dir`, and the Quorate build.
pub(in crate::bench) fn of_quorate(dir: &Path) -> Vec<String> {
    let processor = field("/proc/cpuinfo", "model name").unwrap_or_else(|| UNKNOWN.to_owned());
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = field("/proc/meminfo", "MemTotal");
    let kib = memory.and_then(|it| it.strip_suffix(" kB")?.parse::<u64>().ok()).unwrap_or(0);
    let rustc = said("rustc", &["--version"]);
    vec![
        format!("{processor}, {cores} cores, {} GiB of memory", kib.div_ceil(1 << 20)),
        format!("Linux {}, {}", said("uname", &["-r"]), file_system(dir)),
        format!("Quorate {}, {}", commit(), rustc.split(" (").next().unwrap_or(UNKNOWN)),
    ]
}

pub(in crate::bench) fn of_kafka() -> String {
    format!("Apache Kafka {KAFKA}, {}", said("java", &["--version"]))
}

const UNKNOWN: &str = "unknown";

/// Reads the first line of the form `NAME: VALUE`.
fn field(file: &str, name: &str) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let (_, value) = text.lines().find_map(|line| line.strip_prefix(name)?.split_once(':'))?;
    Some(value.trim().to_owned())
}

/// Of the longest mount point that a directory lies below.
fn file_system(dir: &Path) -> String {
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let below = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        let (point, kind) = (words.next()?, words.next()?);
        dir.starts_with(point).then_some((point.len(), kind))
    });
    below.max().map_or(UNKNOWN, |(_, kind)| kind).to_owned()
}

/// Names the source of the binaries. A commit with changes gets the suffix `-dirty`.
pub(in crate::bench) fn commit() -> String {
    if let Some(path) = std::env::var_os(crate::binary::OVERRIDE) {
        return format!("from {}", path.display());
    }
    match said("git", &["rev-parse", "--short=10", "HEAD"]) {
        head if head == UNKNOWN => env!("CARGO_PKG_VERSION").to_owned(),
        head if has_changes() => head + "-dirty",
        head => head,
    }
}

/// Returns whether a tracked file differs from the commit, other than those that `--record` writes.
pub(in crate::bench) fn has_changes() -> bool {
    let mut git = Command::new("git");
    git.args(["diff", "--name-only", "HEAD", "--", ":!bench/RESULTS.md", ":!bench/plots"]);
    !stdout_of(git.current_dir(root())).is_ok_and(|names| names.trim().is_empty())
}

/// The first line that a program prints.
pub(in crate::bench) fn said(program: &str, args: &[&str]) -> String {
    let text = stdout_of(Command::new(program).args(args).current_dir(root())).unwrap_or_default();
    text.lines().next().unwrap_or(UNKNOWN).trim().to_owned()
}
