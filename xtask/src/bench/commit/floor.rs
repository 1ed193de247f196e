//! The floor: a model of what pull replication can reach at best, in one process.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_testkit::Process;

use super::generator::{Used, Window};
use super::{CPU, FAILED, MEMORY, P50, P99, P999, PER_FSYNC, RATE};
use crate::bench::harness::Sample;
use crate::step::{cargo, root, succeed, target};

/// Builds it, in a target folder of its own.
pub(super) fn build() -> Result<PathBuf> {
    let folder = target().join("bench-floor");
    let mut build = cargo();
    build.args(["build", "--quiet", "--release", "--locked", "--manifest-path"]);
    build.arg(root().join("bench/floor/Cargo.toml")).arg("--target-dir").arg(&folder);
    succeed(&mut build).context("bench/floor does not build")?;
    Ok(folder.join("release").join("floor"))
}

/// How often its use of processor and memory is read; what it uses after the last time is missed.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Runs one row.
pub(super) fn measure(
    binary: &Path,
    dir: &Path,
    in_flight: u32,
    window: &Window,
) -> Result<Sample> {
    let mut command = std::process::Command::new(binary);
    let seconds = window.length.as_secs().max(1);
    command.arg(dir);
    command.args([in_flight, window.record_bytes].map(|number| number.to_string()));
    command.arg(seconds.to_string());
    let log = dir.join("floor.log");
    let mut process = Process::start_piped("floor", &mut command, &log)?;
    let lines = process.stdout_lines()?;
    let mut used = Used::default();
    while process.try_wait()?.is_none() {
        // It may end while it is looked at.
        used = Used::of(&[process.id()]).unwrap_or(used);
        thread::sleep(LOOK_EVERY);
    }
    let row = lines.iter().next().context("the floor printed no row")?;
    parse(&row, used).with_context(|| format!("a row of the floor: {row:?}"))
}

/// Reads the line that `bench/floor` prints.
fn parse(row: &str, used: Used) -> Result<Sample> {
    let [commits, rate, p50, p99, p999, per_fsync]: [f64; 6] = serde_json::from_str(row)?;
    Ok(Sample::default()
        .with(RATE, rate)
        .with(P50, p50)
        .with(P99, p99)
        .with(P999, p999)
        .with(PER_FSYNC, per_fsync)
        .with(CPU, used.cpu_us_since(Used::default(), commits))
        .with(MEMORY, used.peak_mib)
        .with(FAILED, 0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_is_read() {
        let row = "[360512, 180212, 0.338, 0.447, 0.604, 64.0]";
        let sample = parse(row, Used::default()).expect("a row");
        let figures = [RATE, P50, P99, PER_FSYNC].map(|name| sample.get(name));
        assert_eq!(figures, [180_212.0, 0.338, 0.447, 64.0]);
        assert!(parse("[360512, 180212]", Used::default()).is_err());
    }
}
