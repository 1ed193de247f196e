//! What a load generator prints: `begins` and `ends` around the window, and then its report, a line of JSON.

use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{Node, Process, ProcessCluster, usage};
use serde_json::Value;

use crate::bench::harness::mib;

/// The size of the records, and the duration of a measurement.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::bench) struct Window {
    pub(in crate::bench) record_bytes: u32,
    /// The maximum number of records per append.
    pub(in crate::bench) batch: Option<u32>,
    pub(in crate::bench) warm_up: Duration,
    pub(in crate::bench) length: Duration,
}

/// The combined resource usage of several processes.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::bench) struct Used {
    pub(super) cpu_seconds: f64,
    pub(in crate::bench) peak_mib: f64,
}

impl Used {
    pub(super) fn of(pids: &[u32]) -> Result<Used> {
        let all = pids.iter().map(|&pid| usage::of(pid)).collect::<Result<Vec<_>>>()?;
        let cpu_seconds = all.iter().map(|usage| usage.cpu_seconds).sum();
        Ok(Used { cpu_seconds, peak_mib: mib(all.iter().map(|usage| usage.peak_kib).sum()) })
    }

    /// Returns the CPU time per commit, unless it is based on fewer than 100 ticks of 10 ms.
    pub(in crate::bench) fn cpu_us_since(&self, before: Used, commits: f64) -> Option<f64> {
        let seconds = self.cpu_seconds - before.cpu_seconds;
        (commits > 0.0 && seconds >= 1.0).then(|| seconds * 1e6 / commits)
    }
}

/// Reads a number from a load generator's report.
pub(in crate::bench) fn number(report: &Value, path: &str) -> Result<f64> {
    let number = report.pointer(path).and_then(Value::as_f64);
    number.with_context(|| format!("there is no number {path} in {report}"))
}

/// Counts the records that a workload has not seen committed.
pub(in crate::bench) fn failed(report: &Value) -> Result<f64> {
    ["/not_appended", "/unknown", "/unfinished"].iter().map(|path| number(report, path)).sum()
}

/// How long an election may take, or what the load leaves to be done.
const PATIENCE: Duration = Duration::from_secs(60);

/// The output of a system's load generators. Several may print, but only one measures.
///
/// The methods call `check` while they wait. It must fail if a process has exited.
pub(in crate::bench) struct Generators {
    pub(in crate::bench) lines: Receiver<String>,
    /// The processes whose CPU time and memory count.
    pub(in crate::bench) pids: Vec<u32>,
}

/// What one window came to.
pub(in crate::bench) struct Report {
    pub(in crate::bench) report: Value,
    pub(in crate::bench) before: Used,
    pub(in crate::bench) after: Used,
}

impl Generators {
    /// Starts all nodes of a cluster, each with a command that generates load while it leads.
    pub(super) fn start(
        cluster: &mut ProcessCluster,
        command: impl Fn(&Node) -> Command,
    ) -> Result<Generators> {
        let (sender, lines) = mpsc::channel();
        let mut pids = Vec::new();
        for id in (1..).take(cluster.nodes().count()) {
            let node = cluster.node_mut(id)?;
            let mut command = command(node);
            let process =
                node.start_with(|name, _, log| Process::start_piped(name, &mut command, log))?;
            process.forward_stdout(sender.clone())?;
            pids.push(process.id());
        }
        Ok(Generators { lines, pids })
    }

    /// Waits for the window and its report. Fails if the leader changes.
    pub(in crate::bench) fn measure(
        &self,
        window: &Window,
        mut check: impl FnMut() -> Result<()>,
    ) -> Result<Report> {
        let mut used_at = |expected: &str, due| {
            let line = self.next(due, &mut check)?;
            // A new leader prints `begins` again.
            ensure!(
                line == expected,
                "the load generator printed {line:?} instead of {expected:?}"
            );
            Used::of(&self.pids)
        };
        let (before, after) = (used_at("begins", window.warm_up)?, used_at("ends", window.length)?);
        let line = self.next(Duration::ZERO, check)?;
        let report: Value = serde_json::from_str(&line)
            .with_context(|| format!("the load generator printed {line:?} instead of a report"))?;
        match report["ended_early"].as_str() {
            None => Ok(Report { report, before, after }),
            Some(reason) => bail!("the measurement ended early: {reason}"),
        }
    }

    /// Returns the next line, which is due after this time.
    pub(super) fn next(
        &self,
        due: Duration,
        mut check: impl FnMut() -> Result<()>,
    ) -> Result<String> {
        let start = Instant::now();
        while start.elapsed() < due + PATIENCE {
            match self.lines.recv_timeout(Duration::from_millis(200)) {
                Ok(line) => return Ok(line),
                Err(_) => check()?,
            }
        }
        bail!("the load generator said nothing for {} s", start.elapsed().as_secs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(lines: &[&str]) -> Result<Report> {
        let (sender, received) = mpsc::channel();
        for line in lines {
            sender.send((*line).to_owned()).expect("there is room");
        }
        Generators { lines: received, pids: Vec::new() }.measure(&Window::default(), || Ok(()))
    }

    #[test]
    fn a_report_follows_its_window() {
        let read = measured(&["begins", "ends", r#"{"puts": 3}"#]).expect("a report");
        assert_eq!(read.report["puts"], 3);
    }

    #[test]
    fn an_interrupted_window_is_an_error() {
        for (lines, expected) in [
            (&["begins", "Hello"][..], "Hello"),
            (&["begins", "begins"], "instead of \"ends\""),
            (&["begins", "ends", "begins"], "instead of a report"),
            (&["begins", "ends", r#"{"ended_early": "leadership was lost"}"#], "was lost"),
        ] {
            let error = measured(lines).err().expect(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
