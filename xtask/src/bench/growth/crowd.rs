//! The observers: one process, which `bench/growth` builds.

use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{Process, ProcessCluster, usage};
use serde_json::Value;

use crate::bench::commit::generator::number;
use crate::bench::harness::Sample;

/// So many observers.
pub(super) struct Crowd {
    pub(super) binary: PathBuf,
    pub(super) count: u32,
}

/// A crowd that observes.
pub(super) struct Observers {
    process: Process,
    lines: Receiver<String>,
    is_ready: bool,
}

pub(super) const CLIENT_CPU: &str = "Observers' CPU %";
pub(super) const TIMED_OUT: &str = "Timeouts/s";
/// The longest time from a first request to a response, including retries.
pub(super) const WAIT: &str = "Longest wait ms";
/// The number of committed records that the slowest observer lacks.
pub(super) const LAG: &str = "Max lag, records";

/// The observers' counters at one time.
pub(super) struct Served {
    at: Instant,
    cpu_seconds: f64,
    counters: Value,
}

impl Served {
    /// Adds what happened since `before` to a sample. The high watermark must be the leader's own,
    /// because an observer without a response does not know what it lacks.
    pub(super) fn since(&self, before: &Served, high_watermark: i64, to: Sample) -> Result<Sample> {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let now = |path| number(&self.counters, path);
        let rate = |path| anyhow::Ok((now(path)? - number(&before.counters, path)?) / seconds);
        if rate("/least_offset")? <= 0.0 {
            bail!("an observer has stayed at offset {} for {seconds:.1} s", now("/least_offset")?);
        }
        Ok(to
            .with(CLIENT_CPU, (self.cpu_seconds - before.cpu_seconds) / seconds * 100.0)
            .with("Responses/s", rate("/answers")?)
            .with("Rejections/s", rate("/closed")? + rate("/refused")?)
            .with(TIMED_OUT, rate("/timed_out")?)
            .with(WAIT, now("/longest_wait_us")? / 1e3)
            // Observers also have uncommitted records.
            .with(LAG, (high_watermark as f64 - now("/least_offset")?).max(0.0)))
    }
}

/// How long an answer of the process itself may take.
const PATIENCE: Duration = Duration::from_secs(30);

impl Crowd {
    /// Waits for a leader and starts the observers at its high watermark.
    pub(super) fn start(&self, quorum: &mut ProcessCluster) -> Result<Observers> {
        let mut command = Command::new(&self.binary);
        command.arg(self.count.to_string()).arg(quorum.cluster_id());
        let now = quorum.wait_for_leader(0)?;
        command.arg(quorum.node(now.leader)?.endpoint());
        command.args([now.epoch.to_string(), now.high_watermark.to_string()]);
        let log = quorum.dir().join("observers.log");
        let mut process = Process::start_piped("the observers", &mut command, &log)?;
        let lines = process.stdout_lines()?;
        Ok(Observers { process, lines, is_ready: false })
    }
}

impl Observers {
    /// What they have seen so far. The first look fails unless all of them have been answered before.
    pub(super) fn look(&mut self) -> Result<Served> {
        if !self.is_ready {
            self.process.check()?;
            self.is_ready = self.lines.try_recv().is_ok_and(|line| line == "ready");
            ensure!(self.is_ready, "the observers were not ready in time: raise --gathering");
        }
        self.process.send_line("")?;
        let line = self.lines.recv_timeout(PATIENCE);
        self.process.check()?;
        let line = line.context("the observers do not answer")?;
        let counters = serde_json::from_str(&line).with_context(|| line.clone())?;
        let cpu_seconds = usage::of(self.process.id())?.cpu_seconds;
        Ok(Served { at: Instant::now(), cpu_seconds, counters })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lacks_what_the_leader_has_committed() {
        let served = |at, timed_out: u32, least_offset: u32| {
            let counters = serde_json::json!({
                "answers": 0, "closed": 0, "refused": 0, "longest_wait_us": 0,
                "timed_out": timed_out, "least_offset": least_offset,
            });
            Served { at, cpu_seconds: 0.0, counters }
        };
        let before = served(Instant::now(), 1, 10);
        let now = served(before.at + Duration::from_secs(2), 5, 20);
        let since = |end| now.since(&before, end, Sample::default()).expect("it has advanced");
        assert_eq!((since(5000).get(LAG), since(5000).get(TIMED_OUT)), (4980.0, 2.0));
        assert_eq!(since(19).get(LAG), 0.0);
        assert!(served(now.at, 1, 10).since(&before, 5000, Sample::default()).is_err());
    }
}
