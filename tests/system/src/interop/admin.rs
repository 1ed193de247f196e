//! One admin client in one process: makes and deletes topics while others are killed.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::{Process, ProcessCluster, Release};

/// The node id of the broker that the client connects to.
pub(super) const BROKER: i32 = 13;

/// What runs in Java.
const SOURCE: &str = include_str!("../brokers/java/TopicChurn.java");

/// The client, and what it has done so far.
pub(super) struct Admin {
    process: Process,
    lines: Receiver<String>,
    rounds: u32,
    /// Topics that were made and deleted again.
    pub(super) topics: u32,
}

/// How long one step of ten topics may take, elections included.
const BOUND: Duration = Duration::from_secs(180);

impl Admin {
    /// Starts [`BROKER`] and a client of it.
    pub(super) fn start(release: &Release, quorum: &mut ProcessCluster) -> Result<Admin> {
        quorum.start(BROKER)?;
        let source = quorum.dir().join("TopicChurn.java");
        std::fs::write(&source, SOURCE).with_context(|| source.display().to_string())?;
        let mut java = release.jvm();
        java.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        java.arg(&source).arg(quorum.node(BROKER)?.endpoint());
        let log = quorum.dir().join("admin.log");
        let mut process = Process::start_piped("the admin client", &mut java, &log)?;
        let lines = process.stdout_lines()?;
        Ok(Admin { process, lines, rounds: 0, topics: 0 })
    }

    /// Makes and deletes so many topics. After each ten `at_step` is called with what was done, such as `created 20`, and
    /// with an empty line each second: it may find that something has stopped.
    pub(super) fn churn(
        &mut self,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.rounds += 1;
        self.command(&format!("churn round{} 0", self.rounds), count, at_step)?;
        self.topics += count;
        Ok(())
    }

    /// Makes topics from this number on, which stay.
    pub(super) fn make(
        &mut self,
        from: u32,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.command(&format!("make kept {from}"), count, at_step)
    }

    /// Deletes topics that stayed; fails if one is not there.
    pub(super) fn delete(
        &mut self,
        from: u32,
        count: u32,
        at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.command(&format!("delete kept {from}"), count, at_step)
    }

    fn command(
        &mut self,
        command: &str,
        count: u32,
        mut at_step: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.process.send_line(&format!("{command} {count}"))?;
        let mut last = Instant::now();
        loop {
            match self.lines.recv_timeout(Duration::from_secs(1)) {
                Ok(line) if line == format!("done {count}") => break,
                Ok(line) => {
                    at_step(&line)?;
                    last = Instant::now();
                }
                Err(RecvTimeoutError::Timeout) if last.elapsed() > BOUND => {
                    bail!("the admin client waits for {BOUND:?}")
                }
                Err(RecvTimeoutError::Timeout) => at_step("")?,
                Err(RecvTimeoutError::Disconnected) => {
                    thread::sleep(Duration::from_millis(200));
                    self.process.check()?;
                    bail!("the admin client closed its stdout");
                }
            }
        }
        Ok(())
    }
}
