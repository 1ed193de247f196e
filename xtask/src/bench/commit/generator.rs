//! What a load generator prints: `begins` and `ends` around the window, and then its report, a line of JSON.

use std::sync::mpsc::{self, Receiver, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::{Process, usage};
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

/// The node that measured is no longer the leader.
#[derive(Debug)]
pub(super) struct LeadershipLost;

impl std::fmt::Display for LeadershipLost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("leadership was lost")
    }
}

impl std::error::Error for LeadershipLost {}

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

/// The window begins.
const BEGINS: &str = "begins";

/// The processes of a system, and what those print of them that generate load.
pub(in crate::bench) struct Generators {
    lines: Receiver<String>,
    sender: Sender<String>,
    /// Whose use of processor and memory counts.
    system: Vec<Process>,
    others: Vec<Process>,
}

/// What one window came to.
pub(in crate::bench) struct Report {
    pub(in crate::bench) report: Value,
    pub(in crate::bench) before: Used,
    pub(in crate::bench) after: Used,
}

impl Generators {
    pub(in crate::bench) fn new() -> Generators {
        let (sender, lines) = mpsc::channel();
        Generators { lines, sender, system: Vec::new(), others: Vec::new() }
    }

    /// A process of the system.
    pub(in crate::bench) fn add(&mut self, process: Process) {
        self.system.push(process);
    }

    /// A process beside it.
    pub(in crate::bench) fn add_other(&mut self, process: Process) {
        self.others.push(process);
    }

    /// Reads what a process prints; several may print, but one alone measures.
    pub(in crate::bench) fn listen(&self, process: &mut Process) -> Result<()> {
        process.forward_stdout(self.sender.clone())
    }

    /// Waits for the window and its report, and ends all processes. The error is [`LeadershipLost`] where another node
    /// leads before they are there.
    pub(in crate::bench) fn measure(mut self, window: &Window) -> Result<Report> {
        let pids: Vec<u32> = self.system.iter().map(Process::id).collect();
        self.wait_for(BEGINS, PATIENCE + window.warm_up)?;
        let before = Used::of(&pids)?;
        self.wait_for("ends", PATIENCE + window.length)?;
        let after = Used::of(&pids)?;
        let report = match self.next(PATIENCE)? {
            line if line == BEGINS => return Err(LeadershipLost.into()),
            line => line,
        };
        let report = serde_json::from_str(&report)
            .with_context(|| format!("this is no report: {report:?}"))?;
        Ok(Report { report, before, after })
    }

    fn wait_for(&mut self, wanted: &str, patience: Duration) -> Result<()> {
        match self.next(patience)? {
            line if line == wanted => Ok(()),
            line if line == BEGINS => Err(LeadershipLost.into()),
            line => bail!("the load generator says {line:?} instead of {wanted:?}"),
        }
    }

    fn next(&mut self, patience: Duration) -> Result<String> {
        let deadline = Instant::now() + patience;
        loop {
            match self.lines.recv_timeout(Duration::from_millis(200)) {
                Ok(line) => return Ok(line),
                Err(_) if Instant::now() < deadline => self.check()?,
                Err(_) => bail!("the load generator said nothing for {} s", patience.as_secs()),
            }
        }
    }

    /// Fails if a process has ended that was not told to.
    fn check(&mut self) -> Result<()> {
        self.system.iter_mut().chain(&mut self.others).try_for_each(Process::check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(lines: &[&str]) -> Result<Report> {
        let generators = Generators::new();
        for line in lines {
            generators.sender.send((*line).to_owned()).expect("there is room");
        }
        generators.measure(&Window::default())
    }

    #[test]
    fn a_report_follows_its_window() {
        let read = measured(&["begins", "ends", r#"{"puts": 3}"#]).expect("a report");
        assert_eq!(read.report["puts"], 3);
        let error = measured(&["begins", "Hello"]).err().expect("no window");
        assert!(!error.is::<LeadershipLost>() && error.to_string().contains("Hello"), "{error}");
    }

    #[test]
    fn a_second_window_says_that_leadership_was_lost() {
        for lines in [&["begins", "begins"][..], &["begins", "ends", "begins"]] {
            let error = measured(lines).err().expect("lost");
            assert!(error.is::<LeadershipLost>(), "{error}");
        }
    }
}
