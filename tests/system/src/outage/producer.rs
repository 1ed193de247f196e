//! A producer process under a steady load, and the time that each of its messages waited.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, Release, TIMEOUT, Task, complete_lines, wait_for};

use super::{PARTITIONS, TOPIC};
use crate::interop::brokers::clients::java_program;
use crate::interop::brokers::ledger::Ledger;

const PAUSE: Duration = Duration::from_millis(10);
/// kcat reads its input in blocks of this size, and would hold back a shorter line.
const LINE_BYTES: usize = 1024;
/// A key that librdkafka hashes to each partition.
const KEYS: [u8; PARTITIONS] = [14, 19, 17, 11, 21, 33, 20, 26, 40, 10, 15, 13];

/// An idempotent producer with `acks=all`, and otherwise default settings. Message `n` goes to
/// partition `n % PARTITIONS`.
pub(super) struct Producer {
    pub(super) name: &'static str,
    input: Arc<Mutex<Input>>,
    sender: Option<Task>,
    /// The time, partition and offset of each delivery report.
    reports: Receiver<(Instant, usize, i64)>,
    /// The times of each partition's acknowledgements, by offset. Offsets follow the order of
    /// sending, but after a retry the acknowledgements need not.
    acknowledged: [BTreeMap<i64, Instant>; PARTITIONS],
    pub(super) ledger: Ledger,
}

struct Input {
    process: Process,
    sent: Vec<Instant>,
}

impl Producer {
    pub(super) fn librdkafka(dir: &Path, brokers: &str) -> Result<Producer> {
        let mut kcat = Command::new("kcat");
        kcat.args(["-P", "-E", "-vv", "-K:", "-b", brokers, "-t", TOPIC]);
        Producer::start("librdkafka", kcat.args(["-X", "enable.idempotence=true"]), dir)
    }

    pub(super) fn java(release: &Release, dir: &Path, brokers: &str) -> Result<Producer> {
        let mut java =
            java_program(release, dir, &[("Producer.java", include_str!("Producer.java"))])?;
        Producer::start(
            "java",
            java.args(["Producer", brokers, TOPIC, &PARTITIONS.to_string()]),
            dir,
        )
    }

    fn start(name: &'static str, command: &mut Command, dir: &Path) -> Result<Producer> {
        let mut log = File::create(dir.join(format!("{name}.log")))?;
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut process = Process::spawn(name, command)?;
        let (mut lines, (report, reports)) = (complete_lines(process.take_stderr()?), channel());
        thread::spawn(move || {
            lines.try_for_each(|line| match delivery(&line) {
                Some((partition, offset)) => report.send((Instant::now(), partition, offset)).ok(),
                None => writeln!(log, "{line}").ok(),
            })
        });
        let input = Arc::new(Mutex::new(Input { process, sent: Vec::new() }));
        let shared = input.clone();
        let sender = Some(Task::repeat(PAUSE, move || {
            let Input { process, sent } = &mut *lock(&shared);
            let line = format!("{}:{name} {} ", KEYS[sent.len() % PARTITIONS], sent.len());
            sent.push(Instant::now());
            process.send_line(&format!("{line:.<0$}", LINE_BYTES - 1))
        }));
        let (acknowledged, ledger) = Default::default();
        Ok(Producer { name, input, sender, reports, acknowledged, ledger })
    }

    /// Waits until all messages so far are acknowledged. Returns the longest wait among those that
    /// were acknowledged after `since`.
    pub(super) fn longest_wait(&mut self, since: Instant) -> Result<Duration> {
        let sent = lock(&self.input).sent.clone();
        let due = |partition| (sent.len() + PARTITIONS - 1 - partition) / PARTITIONS;
        wait_for(&format!("acknowledgements for {}", self.name), TIMEOUT, || {
            Task::check(&mut self.sender)?;
            for (time, partition, offset) in self.reports.try_iter() {
                let times = self.acknowledged.get_mut(partition).context("unknown partition")?;
                let is_new = times.insert(offset, time).is_none();
                ensure!(is_new, "offset {offset} of partition {partition} was acknowledged twice");
            }
            Ok((0..PARTITIONS).all(|it| self.acknowledged[it].len() >= due(it)).then_some(()))
        })?;
        let waits = numbered(&self.acknowledged).filter(|(_, _, time)| *time > since);
        let waits = waits.filter_map(|(number, _, time)| Some(time - *sent.get(number)?));
        Ok(waits.max().unwrap_or_default())
    }

    /// Ends the process, and completes the ledger's acknowledgements. Returns their number.
    pub(super) fn stop(&mut self) -> Result<usize> {
        Task::stop_all(self.sender.take())?;
        lock(&self.input).process.close_stdin();
        self.longest_wait(Instant::now())?;
        let Input { process, sent } = &mut *lock(&self.input);
        let status = process.wait(TIMEOUT)?;
        ensure!(status.success(), "the producer {} ended with {status}", self.name);
        for (number, offset, _) in numbered(&self.acknowledged) {
            let partition = number % PARTITIONS;
            self.ledger.record(&format!("acknowledged {partition} {offset} {number}"))?;
        }
        self.ledger.record(&format!("sent {}", sent.len()))?;
        Ok(sent.len())
    }
}

/// Returns each acknowledged message's number, offset and time.
fn numbered(partitions: &[BTreeMap<i64, Instant>]) -> impl Iterator<Item = (usize, i64, Instant)> {
    partitions.iter().enumerate().flat_map(|(partition, times)| {
        let numbers = (partition..).step_by(PARTITIONS);
        numbers.zip(times).map(|(number, (&offset, &time))| (number, offset, time))
    })
}

fn lock(input: &Mutex<Input>) -> MutexGuard<'_, Input> {
    input.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses the partition and the offset of a delivery report.
fn delivery(line: &str) -> Option<(usize, i64)> {
    let report = line.strip_prefix("% Message delivered to partition ")?;
    let (partition, rest) = report.split_once(" (offset ")?;
    Some((partition.parse().ok()?, rest.split_once(')')?.0.parse().ok()?))
}
