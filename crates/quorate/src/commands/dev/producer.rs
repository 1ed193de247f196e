//! Kafka's VerifiableProducer, and the time that its messages wait.
//!
//! It reports only acknowledgements. It sends at a fixed rate, so a message's number gives its time.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{Receiver, sync_channel};

use super::kafka::Kafka;
use super::process::Process;
use crate::failure::Failure;

pub(super) const TOPIC: &str = "quorate-dev";
pub(super) const RATE: u64 = 50;
const INTERVAL_MS: u64 = 1000 / RATE;
/// The tool sends this far ahead of its rate.
const LEAD_MS: u64 = 2 * INTERVAL_MS;
/// The tool turns retries off. These are the client's own defaults.
const CONFIG: &str = "retries=2147483647\nenable.idempotence=true\n";

/// A running producer.
pub(super) struct Producer {
    pub(super) process: Process,
    events: Receiver<Event>,
    pub(super) tally: Tally,
}

/// One line of the tool's output.
#[derive(serde::Deserialize)]
struct Event {
    name: String,
    timestamp: u64,
    value: Option<String>,
}

/// The outcomes of the messages. Times are milliseconds of the wall clock, which the tool uses.
#[derive(Default)]
pub(super) struct Tally {
    start: Option<u64>,
    /// The first message without an outcome, and the later ones that have one.
    next: u64,
    later: BTreeSet<u64>,
    pub(super) acknowledged: u64,
    pub(super) failed: u64,
}

/// The end of a message's wait.
#[derive(Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) at: u64,
    pub(super) wait_ms: u64,
    pub(super) has_failed: bool,
}

pub(super) fn now_ms() -> u64 {
    quorate_offline::clock::now_ms().unsigned_abs()
}

impl Producer {
    pub(super) fn start(kafka: &Kafka, dir: &Path, brokers: &str) -> Result<Producer, Failure> {
        let config = dir.join("producer.properties");
        super::write(&config, CONFIG)?;
        let mut command = kafka.command("org.apache.kafka.tools.VerifiableProducer", dir)?;
        command.args(["--bootstrap-server", brokers, "--topic", TOPIC, "--repeating-keys", "50"]);
        command.args(["--throughput", &RATE.to_string(), "--producer.config"]).arg(config);
        let mut process = Process::new(dir.join("producer.log"));
        let (stdout, (sender, events)) =
            (process.start(&command, Some(Stdio::piped()))?, sync_channel(10_000));
        std::thread::spawn(move || {
            let lines = BufReader::new(stdout?).split(b'\n').map_while(Result::ok);
            lines
                .filter_map(|it| serde_json::from_slice(&it).ok())
                .try_for_each(|it| sender.send(it).ok())
        });
        Ok(Producer { process, events, tally: Tally::default() })
    }

    /// Returns the outcomes since the last call.
    pub(super) fn outcomes(&mut self) -> impl Iterator<Item = Outcome> {
        self.events.try_iter().filter_map(|it| self.tally.add(it))
    }
}

impl Tally {
    /// Returns the time before which all messages have an outcome.
    pub(super) fn settled_until(&self) -> Option<u64> {
        self.sent(self.next)
    }

    fn sent(&self, number: u64) -> Option<u64> {
        self.start?.checked_add(number.checked_mul(INTERVAL_MS)?)
    }

    fn add(&mut self, Event { name, timestamp, value }: Event) -> Option<Outcome> {
        if name == "startup_complete" {
            self.start = timestamp.checked_sub(LEAD_MS);
        }
        let (number, has_failed) = (value?.parse().ok()?, name != "producer_send_success");
        *if has_failed { &mut self.failed } else { &mut self.acknowledged } += 1;
        self.later.insert(number);
        while self.later.remove(&self.next) {
            self.next += 1;
        }
        Some(Outcome {
            at: timestamp,
            wait_ms: timestamp.saturating_sub(self.sent(number)?),
            has_failed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stalled_message_counts_although_later_ones_are_acknowledged() {
        let mut tally = Tally::default();
        let mut add = |name: &str, timestamp, value: Option<&str>| {
            let outcome =
                tally.add(Event { name: name.into(), timestamp, value: value.map(Into::into) });
            (outcome.map(|it| (it.wait_ms, it.has_failed)), tally.settled_until().unwrap())
        };
        assert_eq!(add("startup_complete", 1040, None), (None, 1000));
        assert_eq!(add("producer_send_success", 1050, Some("1")), (Some((30, false)), 1000));
        assert_eq!(add("producer_send_error", 9000, Some("0")), (Some((8000, true)), 1040));
    }
}
