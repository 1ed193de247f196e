//! The machine and the versions of a run.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use super::KAFKA;
use crate::step::root;

/// Describes this machine, the file system of `dir`, and the Quorate build.
pub(in crate::bench) fn of_quorate(dir: &Path) -> Vec<String> {
    vec![
        format!("{}, {} cores, {} GiB of memory", processor(), cores(), memory_gib()),
        format!("Linux {}, {}", kernel(), file_system(dir)),
        format!("Quorate {}, {}", commit(), said("rustc", &["--version"])),
    ]
}

pub(in crate::bench) fn of_kafka() -> String {
    format!("Apache Kafka {KAFKA}, {}", said("java", &["--version"]))
}

const UNKNOWN: &str = "unknown";

fn processor() -> String {
    let text = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let name = text.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    name.map_or(UNKNOWN, |(_, name)| name).to_owned()
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(0, usize::from)
}

fn memory_gib() -> u64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"));
    let kib = total.and_then(|total| total.split_ascii_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0).div_ceil(1 << 20)
}

fn kernel() -> String {
    let text = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    text.trim().to_owned()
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

fn commit() -> String {
    if let Some(path) = std::env::var_os(crate::binary::OVERRIDE) {
        return format!("from {}", path.display());
    }
    let head = said("git", &["describe", "--always", "--dirty", "--abbrev=10"]);
    if head == UNKNOWN { env!("CARGO_PKG_VERSION").to_owned() } else { head }
}

/// The first line that a program prints.
fn said(program: &str, args: &[&str]) -> String {
    let mut command = Command::new(program);
    command.args(args).current_dir(root()).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success());
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    text.and_then(|text| Some(text.lines().next()?.trim().to_owned()))
        .unwrap_or_else(|| UNKNOWN.to_owned())
}
