//! The observations of the clients, and the rules that they must satisfy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Context, Result, bail, ensure};
use quorate_wire::Uuid;

use super::transactions::Transactions;

/// The number of partitions of the topics `messages` and `transactions`.
pub(crate) const PARTITIONS: i32 = 6;

/// A message and its position. Values count from 0 in the order of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Message {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(crate) value: usize,
}

/// The error for acknowledged messages that are missing.
#[derive(Debug)]
pub(crate) struct Loss {
    place: &'static str,
    first: Message,
    count: usize,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Loss { place, first, count } = self;
        write!(f, "the {place} lost {count} acknowledged messages, from {first:?}")
    }
}

impl std::error::Error for Loss {}

/// The parsed output of `Clients.java`.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The number of commands that have finished.
    pub(super) done: usize,
    sent: Option<usize>,
    pub(crate) acknowledged: BTreeSet<Message>,
    /// The messages that the consumer group received.
    pub(super) consumed: BTreeSet<Message>,
    /// Repeated deliveries of one offset, which Kafka allows after a rebalance.
    pub(super) redelivered: usize,
    /// The content of the topic at the end of the run.
    pub(super) stored: BTreeSet<Message>,
    /// The transactional messages that a `read_committed` consumer received.
    pub(crate) committed: BTreeSet<Message>,
    pub(super) transactions: Transactions,
    /// Acknowledged topics. The id is unknown if a retry got TOPIC_ALREADY_EXISTS.
    pub(crate) created: BTreeMap<String, Option<Uuid>>,
    /// Each topic's id and smallest ISR, according to a broker.
    pub(crate) described: BTreeMap<String, (Uuid, usize)>,
    /// The lines that `Entities.java` has listed.
    pub(crate) entities: BTreeSet<String>,
}

impl Ledger {
    /// Records one line of output.
    pub(crate) fn record(&mut self, line: &str) -> Result<()> {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["done"] => self.done += 1,
            ["entity", ref fields @ ..] => _ = self.entities.insert(fields.join(" ")),
            ["sent", count] => self.sent = Some(count.parse()?),
            ["transaction", number, outcome] => self.transactions.end(number.parse()?, outcome)?,
            ["created", name, id] => _ = self.created.insert(name.to_owned(), Some(id.parse()?)),
            ["exists", name] => _ = self.created.insert(name.to_owned(), None),
            ["described", name, id, isr] => {
                self.described.insert(name.to_owned(), (id.parse()?, isr.parse()?));
            }
            [event, partition, offset, value] => {
                let message = Message {
                    partition: partition.parse()?,
                    offset: offset.parse()?,
                    value: value.parse()?,
                };
                match event {
                    "acknowledged" => _ = self.acknowledged.insert(message),
                    "consumed" => self.redelivered += usize::from(!self.consumed.insert(message)),
                    "stored" => _ = self.stored.insert(message),
                    "committed" => _ = self.committed.insert(message),
                    "delivered" => self.transactions.deliver(message),
                    _ => bail!("unknown event"),
                }
            }
            _ => bail!("unknown event"),
        }
        Ok(())
    }

    pub(crate) fn stored_offsets(&self, partition: i32) -> impl Iterator<Item = i64> {
        self.stored.iter().filter(move |it| it.partition == partition).map(|it| it.offset)
    }

    /// Returns the highest acknowledged value.
    pub(super) fn last_acknowledged(&self) -> Option<usize> {
        (0..PARTITIONS).filter_map(|partition| last_value(&self.acknowledged, partition)).max()
    }

    /// Tells whether the group has received a higher value from every partition.
    pub(super) fn has_consumed_beyond(&self, value: Option<usize>) -> bool {
        (0..PARTITIONS).all(|partition| last_value(&self.consumed, partition) > value)
    }

    /// Checks that the topic holds, and the group received, every message at its acknowledged
    /// offset and nothing else, in the order of sending.
    pub(super) fn check_messages(&self) -> Result<()> {
        self.check_stored()?;
        self.check_complete("consumer group", &self.consumed)
    }

    /// Like [`Ledger::check_messages`], without a consumer group.
    pub(crate) fn check_stored(&self) -> Result<()> {
        let sent = self.sent.filter(|&sent| sent > 0).context("the producer sent nothing")?;
        let acknowledged = &self.acknowledged;
        ensure!(acknowledged.len() == sent, "{} of {sent} acknowledged", acknowledged.len());
        self.check_complete("topic", &self.stored)?;
        for (a, b) in acknowledged.iter().zip(acknowledged.iter().skip(1)) {
            ensure!(a.partition != b.partition || a.value < b.value, "reordered: {a:?} and {b:?}");
        }
        Ok(())
    }

    fn check_complete(&self, place: &'static str, found: &BTreeSet<Message>) -> Result<()> {
        let mut lost = self.acknowledged.difference(found);
        if let Some(&first) = lost.next() {
            bail!(Loss { place, first, count: 1 + lost.count() });
        }
        if let Some(message) = found.difference(&self.acknowledged).next() {
            bail!("the {place} has a duplicate: {message:?}");
        }
        Ok(())
    }

    /// Checks that the metadata log and the brokers have each topic with its acknowledged id.
    pub(crate) fn check_topics(&self, in_log: &BTreeMap<String, Uuid>) -> Result<()> {
        for (name, acknowledged) in &self.created {
            let id = *in_log.get(name).with_context(|| format!("topic {name} was lost"))?;
            let described = self.described.get(name).map(|&(id, _)| id);
            ensure!(
                acknowledged.unwrap_or(id) == id && described == Some(id),
                "topic {name} has the id {id}; acknowledged: {acknowledged:?}, on a broker: {described:?}"
            );
        }
        Ok(())
    }
}

fn last_value(messages: &BTreeSet<Message>, partition: i32) -> Option<usize> {
    let last = messages.range(..Message { partition, offset: i64::MAX, value: 0 }).next_back();
    last.filter(|message| message.partition == partition).map(|message| message.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(lines: &str) -> Ledger {
        let mut ledger = Ledger::default();
        lines.split(',').for_each(|line| ledger.record(line).expect("a valid line"));
        ledger
    }

    #[test]
    fn lost_duplicated_and_reordered_messages_are_found() {
        let good = "sent 2,acknowledged 0 0 0,acknowledged 0 1 1,consumed 0 0 0,consumed 0 1 1,\
                    stored 0 0 0,stored 0 1 1";
        ledger(good).check_messages().expect("a correct run");
        for (from, to, expected) in [
            ("sent 2", "sent 3", "2 of 3"),
            (",stored 0 1 1", "", "topic lost"),
            (",consumed 0 1 1", "", "group lost"),
            ("sent 2", "sent 2,stored 0 2 1", "topic has a duplicate"),
            ("sent 2", "sent 2,consumed 0 2 1", "group has a duplicate"),
            ("0 0 0", "0 2 0", "reordered"),
        ] {
            let error = ledger(&good.replace(from, to)).check_messages().expect_err(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn one_stalled_partition_is_found() {
        let lines = (0..PARTITIONS).map(|it| format!("consumed {it} 0 {}", 10 + it));
        let lines = lines.collect::<Vec<_>>().join(",");
        assert!(ledger(&lines).has_consumed_beyond(Some(9)));
        assert!(!ledger(&lines).has_consumed_beyond(Some(10)));
        assert!(!ledger(&lines.replace("consumed 3 0", "consumed 2 1")).has_consumed_beyond(None));
    }

    #[test]
    fn lost_and_recreated_topics_are_found() {
        let (id, other) = (Uuid([1; 16]), Uuid([2; 16]));
        let log = BTreeMap::from([("a".to_owned(), id)]);
        let passes = |lines: String| ledger(&lines).check_topics(&log).is_ok();
        assert!(passes(format!("created a {id},described a {id} 3")));
        assert!(!passes(format!("created a {other},described a {id} 3")));
        assert!(!passes(format!("created a {id},described a {other} 3")));
        assert!(!passes(format!("exists b,described b {id} 3")));
    }
}
