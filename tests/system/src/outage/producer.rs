//! A producer under a steady load, and the time that each of its messages waited.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write as _;
use std::ops::RangeBounds;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Process, Release, TIMEOUT, Task, complete_lines, wait_for};

use super::acknowledgements::Acknowledgements;
use super::{Setup, TRANSACTIONS};
use crate::brokers::clients;
use crate::brokers::ledger::Ledger;
use crate::size::PER_TOPIC;

/// The partitions with traffic. They belong to two topics alternately.
const PARTITIONS: usize = 2 * PER_TOPIC;
/// kcat reads its input in blocks of this size, and would hold back a shorter line.
const LINE_BYTES: usize = 1024;
/// A key that librdkafka hashes to each partition of a topic.
const KEYS: [u8; PER_TOPIC] = [14, 19, 17, 11, 21, 33];

/// An idempotent producer with `acks=all`, and otherwise default settings. Message `n` goes to
/// partition `n % PARTITIONS`.
pub(super) struct Producer {
    pub(super) name: &'static str,
    input: Arc<Mutex<Input>>,
    sender: Option<Task>,
    reports: Receiver<(Instant, Report)>,
    acknowledged: [Acknowledgements; PARTITIONS],
    /// The time at which the Java consumer first received each message.
    consumed: BTreeMap<usize, Instant>,
    /// The start and the end of each transaction.
    transactions: Vec<(Instant, Instant)>,
    pub(super) ledger: Ledger,
}

struct Input {
    /// They take the messages in turn.
    processes: Vec<Process>,
    sent: Vec<Instant>,
    is_sending: bool,
}

enum Report {
    Delivered { partition: usize, offset: i64 },
    Consumed { number: usize },
    Committed { elapsed: Duration },
}

impl Producer {
    pub(super) fn librdkafka(
        dir: &Path,
        brokers: &str,
        topics: &[String; 2],
        setup: &Setup,
    ) -> Result<Producer> {
        let commands = topics.iter().map(|topic| {
            // An idempotent producer of librdkafka 2.0 spins while acknowledgements are overdue.
            let mut kcat = Command::new("nice");
            kcat.args(["-n", "15", "kcat"]);
            kcat.envs(setup.librdkafka.as_ref().map(|it| ("LD_PRELOAD", it)));
            kcat.args(["-P", "-E", "-vv", "-K:", "-b", brokers, "-t", topic]);
            kcat.args(["-X", "enable.idempotence=true"]);
            kcat
        });
        Producer::start("librdkafka", commands.collect(), dir, setup.pause)
    }

    /// Also starts the consumer and the transactions.
    pub(super) fn java(
        release: &Release,
        dir: &Path,
        brokers: &str,
        topics: &[String; 2],
        pause: Duration,
    ) -> Result<Producer> {
        let mut java = clients::command(release, dir, brokers, "")?;
        java.args(["traffic", TRANSACTIONS]).args(topics);
        Producer::start("java", vec![java], dir, pause)
    }

    fn start(
        name: &'static str,
        commands: Vec<Command>,
        dir: &Path,
        pause: Duration,
    ) -> Result<Producer> {
        let (count, mut processes, (reporter, reports)) = (commands.len(), Vec::new(), channel());
        for (index, mut command) in commands.into_iter().enumerate() {
            let mut log = File::create(dir.join(format!("{name}-{index}.log")))?;
            command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
            let mut process = Process::spawn(name, &mut command)?;
            let (mut lines, reporter) = (complete_lines(process.take_stderr()?), reporter.clone());
            thread::spawn(move || {
                lines.try_for_each(|line| match parse(&line, index, count) {
                    Some(report) => reporter.send((Instant::now(), report)).ok(),
                    None => writeln!(log, "{line}").ok(),
                })
            });
            processes.push(process);
        }
        let input = Arc::new(Mutex::new(Input { processes, sent: Vec::new(), is_sending: false }));
        let shared = input.clone();
        let sender = Some(Task::repeat(pause, move || {
            let Input { processes, sent, is_sending: true } = &mut *lock(&shared) else {
                return Ok(());
            };
            let number = sent.len();
            let line = format!("{}:{name} {number} ", KEYS[number % PARTITIONS / 2]);
            sent.push(Instant::now());
            processes[number % count].send_line(&format!("{line:.<0$}", LINE_BYTES - 1))
        }));
        let (acknowledged, consumed, transactions, ledger) = Default::default();
        Ok(Producer { name, input, sender, reports, acknowledged, consumed, transactions, ledger })
    }

    /// Starts or pauses the messages, and with them the transactions.
    pub(super) fn set_sending(&self, is_sending: bool) {
        lock(&self.input).is_sending = is_sending;
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        lock(&self.input).processes.iter().map(Process::id).collect()
    }

    /// Waits until all messages so far are acknowledged.
    pub(super) fn flush(&mut self) -> Result<()> {
        let sent = lock(&self.input).sent.len();
        let due = |partition| (sent + PARTITIONS - 1 - partition) / PARTITIONS;
        self.wait(&format!("acknowledgements for {}", self.name), |producer| {
            (0..PARTITIONS).all(|it| producer.acknowledged[it].len() >= due(it))
        })
    }

    /// Waits until the consumer has all messages so far, and another transaction has ended.
    pub(super) fn wait_for_consumer_and_transaction(&mut self) -> Result<()> {
        let (now, sent) = (Instant::now(), lock(&self.input).sent.len());
        // A partition's messages arrive in order.
        let last = || sent.saturating_sub(PARTITIONS)..sent;
        self.wait("the consumer", |it| last().all(|number| it.consumed.contains_key(&number)))?;
        self.wait("a transaction", |it| it.transactions.last().is_some_and(|(_, end)| *end > now))
    }

    fn wait(&mut self, what: &str, condition: impl Fn(&Producer) -> bool) -> Result<()> {
        wait_for(what, TIMEOUT, || {
            Task::check(&mut self.sender)?;
            for (time, report) in self.reports.try_iter() {
                match report {
                    Report::Delivered { partition, offset } => {
                        let times = self.acknowledged.get_mut(partition);
                        ensure!(
                            times.context("unknown partition")?.insert(offset, time),
                            "offset {offset} of partition {partition} was acknowledged twice"
                        );
                    }
                    Report::Consumed { number } => _ = self.consumed.entry(number).or_insert(time),
                    Report::Committed { elapsed } => self.transactions.push((time - elapsed, time)),
                }
            }
            Ok(condition(self).then_some(()))
        })
    }

    /// Returns the longest waits that ended in `period`: for an acknowledgement, from the
    /// producer to the consumer, and for a transaction.
    pub(super) fn longest_waits(&self, period: impl RangeBounds<Instant>) -> [Duration; 3] {
        let sent = lock(&self.input).sent.clone();
        let longest = |waits: &mut dyn Iterator<Item = (Instant, Instant)>| {
            let waits = waits.filter(|(_, end)| period.contains(end));
            waits.map(|(start, end)| end - start).max().unwrap_or_default()
        };
        let wait = |number: usize, end| Some((*sent.get(number)?, end));
        [
            longest(&mut numbered(&self.acknowledged).filter_map(|(it, end)| wait(it, end))),
            longest(&mut self.consumed.iter().filter_map(|(&it, &end)| wait(it, end))),
            longest(&mut self.transactions.iter().copied()),
        ]
    }

    /// Returns, for each partition, the acknowledgement of the first message sent after `since`.
    pub(super) fn first_acknowledgements(&self, since: Instant) -> impl Iterator<Item = Instant> {
        let first = lock(&self.input).sent.partition_point(|time| *time <= since);
        let numbers = first..first + PARTITIONS;
        numbered(&self.acknowledged).filter(move |it| numbers.contains(&it.0)).map(|it| it.1)
    }

    /// Ends the processes. Returns the number of messages.
    pub(super) fn stop(&mut self) -> Result<usize> {
        Task::stop_all(self.sender.take())?;
        lock(&self.input).processes.iter_mut().for_each(Process::close_stdin);
        self.flush()?;
        let Input { processes, sent, .. } = &mut *lock(&self.input);
        for process in processes {
            let status = process.wait(TIMEOUT)?;
            ensure!(status.success(), "the producer {} ended with {status}", self.name);
        }
        self.ledger.record(&format!("sent {}", sent.len()))?;
        Ok(sent.len())
    }

    /// Compares the acknowledgements with the stored messages in the ledger.
    pub(super) fn check_stored(&mut self) -> Result<()> {
        for (partition, acknowledged) in self.acknowledged.iter().enumerate() {
            let offsets = acknowledged.offsets(self.ledger.stored_offsets(partition.try_into()?));
            for (number, offset) in (partition..).step_by(PARTITIONS).zip(offsets) {
                self.ledger.record(&format!("acknowledged {partition} {offset} {number}"))?;
            }
        }
        self.ledger.check_stored()
    }
}

/// Returns each acknowledged message's number and time.
fn numbered(partitions: &[Acknowledgements]) -> impl Iterator<Item = (usize, Instant)> {
    let partitions = partitions.iter().enumerate();
    partitions.flat_map(|(partition, it)| (partition..).step_by(PARTITIONS).zip(it.times()))
}

fn lock(input: &Mutex<Input>) -> MutexGuard<'_, Input> {
    input.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses a line from process `index` of `count`.
fn parse(line: &str, index: usize, count: usize) -> Option<Report> {
    if let Some(number) = line.strip_prefix("% Consumed ") {
        return Some(Report::Consumed { number: number.parse().ok()? });
    } else if let Some(nanos) = line.strip_prefix("% Committed ") {
        return Some(Report::Committed { elapsed: Duration::from_nanos(nanos.parse().ok()?) });
    }
    let report = line.strip_prefix("% Message delivered to partition ")?;
    let (partition, rest) = report.split_once(" (offset ")?;
    let partition = partition.parse::<usize>().ok()? * count + index;
    Some(Report::Delivered { partition, offset: rest.split_once(')')?.0.parse().ok()? })
}
