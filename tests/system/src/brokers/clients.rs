//! The clients of a run: one JVM with `java/Clients.java`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, Release, TIMEOUT, stdout_of};

use super::ledger::Ledger;

const SOURCES: [(&str, &str); 4] = [
    ("Clients.java", include_str!("java/Clients.java")),
    ("Entities.java", include_str!("java/Entities.java")),
    ("Topics.java", include_str!("java/Topics.java")),
    ("Transactions.java", include_str!("java/Transactions.java")),
];

/// Producers wait almost as long as the test does.
const PRODUCER_TIMEOUTS: &str = "delivery.timeout.ms=170000\nmax.block.ms=170000\n";

/// The running JVM and its output so far.
pub(crate) struct Clients {
    process: Process,
    lines: Receiver<String>,
    /// The limit of each wait.
    timeout: Duration,
    pub(crate) ledger: Ledger,
}

impl Clients {
    /// Compiles and starts the program, which then waits for commands.
    pub(crate) fn start(release: &Release, dir: &Path, brokers: &str) -> Result<Clients> {
        Clients::start_with(release, dir, brokers, PRODUCER_TIMEOUTS, TIMEOUT)
    }

    /// Like [`Clients::start`], with these properties for every client instead of longer timeouts.
    pub(crate) fn start_with(
        release: &Release,
        dir: &Path,
        brokers: &str,
        properties: &str,
        timeout: Duration,
    ) -> Result<Clients> {
        let mut java = command(release, dir, brokers, properties)?;
        let mut process = Process::start_piped("the clients", &mut java, &dir.join("clients.log"))?;
        let lines = process.stdout_lines()?;
        Ok(Clients { process, lines, timeout, ledger: Ledger::default() })
    }

    /// Sends a command and waits until it has finished.
    pub(crate) fn execute(&mut self, command: &str) -> Result<()> {
        let done = self.ledger.done;
        self.process.check()?;
        self.process.send_line(command)?;
        self.wait(&format!("the client command {command:?}"), |ledger| ledger.done > done)
    }

    /// Like [`Clients::execute`], but passes the output to `on_line` instead of the ledger, and an
    /// empty line after each silent second. The timeout applies to each line.
    pub(crate) fn follow(
        &mut self,
        command: &str,
        mut on_line: impl FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        self.process.send_line(command)?;
        let (mut last, timeout) = (Instant::now(), self.timeout);
        loop {
            let line = self.lines.recv_timeout(Duration::from_secs(1)).unwrap_or_default();
            if line == "done" {
                return Ok(());
            }
            self.process.check()?;
            on_line(&line)?;
            last = if line.is_empty() { last } else { Instant::now() };
            ensure!(last.elapsed() < timeout, "no output of {command:?} for {timeout:?}");
        }
    }

    /// Speeds up the CreateTopics loop, and returns when it is about to send another request.
    pub(crate) fn burst(&mut self) -> Result<()> {
        self.execute("burst")?;
        let created = self.ledger.created.len();
        self.wait("a new topic", |ledger| ledger.created.len() > created)
    }

    /// Waits until the group consumes a message that has not been acknowledged yet.
    pub(crate) fn wait_for_traffic(&mut self) -> Result<()> {
        self.read_output()?;
        let acknowledged = self.ledger.acknowledged.len();
        self.wait("new messages", |ledger| ledger.consumed.len() > acknowledged)
    }

    /// Waits until the groups consume from every partition a message that has not been acknowledged
    /// yet, and a new transaction of each producer.
    pub(crate) fn wait_for_all_partitions(&mut self) -> Result<()> {
        self.read_output()?;
        let value = self.ledger.last_acknowledged();
        let next = self.ledger.transactions.last_committed.map(|number| number + 1);
        self.wait("new messages in every partition", |ledger| ledger.has_consumed_beyond(value))?;
        self.wait("new transactions in every partition", |it| it.transactions.has_delivered(next))
    }

    /// Checks the transactions of `start-persistent`, which must have stopped.
    pub(crate) fn verify_transactions(&mut self) -> Result<String> {
        let last = self.ledger.transactions.last_committed;
        let caught_up = self.wait("the group to consume the last transactions", |ledger| {
            ledger.transactions.has_delivered(last)
        });
        self.ledger.committed.clear();
        self.execute("read-transactions")?;
        let summary = self.ledger.transactions.check(&self.ledger.committed)?;
        caught_up.map(|()| summary)
    }

    /// Returns the topics in which a partition has no leader, or fewer than three replicas in sync.
    /// Returns `None` if no broker has responded.
    pub(crate) fn degraded_topics(&mut self) -> Result<Option<Vec<String>>> {
        self.ledger.described.clear();
        self.execute("try-describe")?;
        let described = &self.ledger.described;
        let degraded = described.iter().filter(|(_, (_, isr))| *isr < 3);
        Ok((!described.is_empty()).then(|| degraded.map(|(name, _)| name.clone()).collect()))
    }

    /// Checks that each acknowledged topic has its id, and accepts a message.
    pub(crate) fn verify_created_topics(&mut self) -> Result<String> {
        self.execute("describe")?;
        let described = self.ledger.described.iter();
        self.ledger
            .check_topics(&described.map(|(name, (id, _))| (name.clone(), *id)).collect())?;
        self.execute("write-to-topics")?;
        Ok(format!("{} topics", self.ledger.created.len()))
    }

    fn read_output(&mut self) -> Result<()> {
        self.lines.try_iter().try_for_each(|line| self.ledger.record(&line).context(line))
    }

    /// Stops the producer, and checks that every message was stored once and consumed.
    pub(crate) fn verify_messages(&mut self) -> Result<String> {
        self.execute("stop")?;
        self.ledger.stored.clear();
        self.execute("read")?;
        let caught_up = self.wait("the group to consume every message", |ledger| {
            ledger.consumed.len() >= ledger.acknowledged.len()
        });
        let ledger = &self.ledger;
        ledger.check_messages().and(caught_up)?;
        let count = ledger.acknowledged.len();
        Ok(format!("{count} stored once and consumed, {} redelivered", ledger.redelivered))
    }

    /// Reads output until a condition holds.
    pub(crate) fn wait(&mut self, what: &str, condition: impl Fn(&Ledger) -> bool) -> Result<()> {
        let (start, timeout) = (Instant::now(), self.timeout);
        while !condition(&self.ledger) {
            ensure!(start.elapsed() < timeout, "timed out after {timeout:?} waiting for {what}");
            match self.lines.recv_timeout(Duration::from_millis(100)) {
                Ok(line) => self.ledger.record(&line).context(line)?,
                Err(_) => self.process.check()?,
            }
        }
        Ok(())
    }
}

/// Compiles the program, and returns its command. Further arguments are its first command.
pub(crate) fn command(
    release: &Release,
    dir: &Path,
    brokers: &str,
    properties: &str,
) -> Result<Command> {
    let file = dir.join("clients.properties");
    fs::write(&file, properties).with_context(|| file.display().to_string())?;
    let mut java = java_program(release, dir, &SOURCES)?;
    java.args(["Clients", brokers]).arg(file);
    Ok(java)
}

/// Compiles sources, given by name and text, into `dir`. Returns a command that lacks the class.
pub(crate) fn java_program(
    release: &Release,
    dir: &Path,
    sources: &[(&str, &str)],
) -> Result<Command> {
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-cp"]);
    javac.arg(release.libs().join(format!("kafka-clients-{}.jar", release.version())));
    for (name, text) in sources {
        let source = dir.join(name);
        fs::write(&source, text).with_context(|| source.display().to_string())?;
        javac.arg(source);
    }
    stdout_of(&mut javac)?;

    let mut java = release.jvm();
    java.arg("-cp").arg(std::env::join_paths([&release.libs().join("*"), dir])?);
    Ok(java)
}
