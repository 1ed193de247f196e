//! Apache Kafka's own measure of its quorum: three `kafka.tools.TestRaftServer`, the leader of which appends at a rate.
//!
//! It counts whole milliseconds up to 249, from when a record is appended, so that what it could not append in time does
//! not count as late. It prints a line every five seconds, whose figures look back over 60 to 90 seconds: only after 90
//! of them is what the JVM did while it warmed up forgotten.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::{NodeSpec, ProcessCluster, Release};

use super::generator::{Generators, Used, Window};
use super::quorate::NODES;
use super::{CPU, FAILED, MEMORY, P75, P99, P999, RATE};
use crate::bench::harness::Sample;

const CLASS: &str = "kafka.tools.TestRaftServer";

/// How long the JVMs may take to start.
const STARTUP: Duration = Duration::from_secs(60);

/// A line is printed so often.
const EVERY: Duration = Duration::from_secs(5);

/// Processor time is read over so many lines, the last ones.
const LINES: usize = 4;

/// Starts three empty nodes, and takes the last line that their leader prints in time.
pub(super) fn measure(
    release: &Release,
    dir: &Path,
    rate: u32,
    properties: &str,
    window: &Window,
) -> Result<Sample> {
    // The server formats its own directory, so no Quorate binary is needed.
    let builder = ProcessCluster::builder(Path::new(""), dir).properties(properties);
    let builder = builder.controllers(vec![NodeSpec::java(release); NODES]);
    let mut cluster = builder.static_voters(true).unformatted()?;
    let generators = Generators::start(&mut cluster, |node| {
        let id = node.id;
        let mut server = release.server(CLASS);
        server.arg("--config").arg(node.config());
        server.args(["--replica-directory-id", &format!("QuorateDirOfNode{id:03}AAA")]);
        server.args(["--throughput", &rate.to_string()]);
        server.args(["--record-size", &window.record_bytes.to_string()]);
        server
    })?;
    let mut read: Vec<(Instant, Used)> = Vec::new();
    loop {
        let line = generators.next(STARTUP, || cluster.check())?;
        read.push((Instant::now(), Used::of(&generators.pids)?));
        let sample = sample(&line, window, &read).with_context(|| format!("{CLASS}: {line:?}"))?;
        if read[0].0.elapsed() + EVERY >= window.length {
            return Ok(sample);
        }
    }
}

/// Reads `Throughput (bytes/second): 2490871.35, Latency (ms): 52.0 p75 241.0 p99 249.0 p999`.
/// `read` has the resource usage at each line so far.
fn sample(line: &str, window: &Window, read: &[(Instant, Used)]) -> Result<Sample> {
    let rest = line.strip_prefix("Throughput (bytes/second): ").context("no throughput")?;
    let (throughput, latency) = rest.split_once(", Latency (ms): ").context("no latency")?;
    let words: Vec<&str> = latency.split_ascii_whitespace().collect();
    let [p75, "p75", p99, "p99", p999, "p999"] = words[..] else { bail!("other percentiles") };
    let commits_per_second = throughput.parse::<f64>()? / f64::from(window.record_bytes);
    let (begin, before) = read[read.len().saturating_sub(LINES)];
    let (end, after) = read[read.len() - 1];
    let commits = commits_per_second * (end - begin).as_secs_f64();
    Ok(Sample::default()
        .with(RATE, commits_per_second)
        .with(P75, p75.parse::<f64>()?)
        .with(P99, p99.parse::<f64>()?)
        .with(P999, p999.parse::<f64>()?)
        .with(CPU, after.cpu_us_since(before, commits))
        .with(MEMORY, after.peak_mib)
        .with(FAILED, 0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read() {
        let line =
            "Throughput (bytes/second): 2560000.00, Latency (ms): 52.0 p75 241.0 p99 249.0 p999";
        let window = Window { record_bytes: 256, ..Window::default() };
        let start = Instant::now();
        let used = Used { cpu_seconds: 2.0, peak_mib: 1.0 };
        let read = [(start, Used::default()), (start + EVERY, used)];
        let figure = |line, read, name| sample(line, &window, read).expect("a line").get(name);
        let figures = [RATE, P75, P99, CPU].map(|name| figure(line, &read[..], name));
        assert_eq!(figures, [10_000.0, 52.0, 241.0, 40.0]);
        assert!(figure(line, &read[..1], CPU).is_nan());
        let nothing = "Throughput (bytes/second): NaN, Latency (ms): NaN p75 NaN p99 NaN p999";
        assert!(figure(nothing, &read, P75).is_nan());
        assert!(sample("Throughput: 1", &window, &read).is_err());
    }
}
