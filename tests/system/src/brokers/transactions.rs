//! The transactions of the command `start-persistent`, and the rules that they must satisfy.
//!
//! Transaction N belongs to producer N modulo [`PRODUCERS`], and writes N to every partition.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

use super::ledger::{Message, PARTITIONS};

const PRODUCERS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Committed,
    /// The producer never requested a commit.
    Aborted,
    /// The request to commit failed.
    Unknown,
}

#[derive(Default)]
pub(crate) struct Transactions {
    outcomes: BTreeMap<usize, Outcome>,
    /// The highest committed number of each producer.
    pub(super) last_committed: [usize; PRODUCERS],
    /// The messages that the `read_committed` group received.
    delivered: BTreeSet<Message>,
    /// The highest delivered number, by partition and producer.
    last_delivered: BTreeMap<(i32, usize), usize>,
}

impl Transactions {
    pub(super) fn end(&mut self, number: usize, outcome: &str) -> Result<()> {
        let outcome = match outcome {
            "committed" => Outcome::Committed,
            "aborted" => Outcome::Aborted,
            "unknown" => Outcome::Unknown,
            _ => bail!("unknown outcome"),
        };
        if outcome == Outcome::Committed {
            self.last_committed[number % PRODUCERS] = number;
        }
        self.outcomes.insert(number, outcome);
        Ok(())
    }

    pub(super) fn deliver(&mut self, message: Message) {
        self.delivered.insert(message);
        let last = self.last_delivered.entry((message.partition, message.value % PRODUCERS));
        let last = last.or_default();
        *last = message.value.max(*last);
    }

    /// Tells whether the group has received at least these numbers from every partition.
    pub(super) fn has_delivered(&self, numbers: [usize; PRODUCERS]) -> bool {
        (0..PARTITIONS).all(|partition| {
            let last = |producer| self.last_delivered.get(&(partition, producer));
            numbers.iter().enumerate().all(|(producer, number)| last(producer) >= Some(number))
        })
    }

    /// Checks the messages that a `read_committed` consumer finds in the topic at the end.
    pub(super) fn check(&self, stored: &BTreeSet<Message>) -> Result<String> {
        let (mut copies, mut last) = (BTreeMap::<usize, i32>::new(), BTreeMap::new());
        for message in stored.union(&self.delivered) {
            let outcome = self.outcomes.get(&message.value);
            let outcome = *outcome.with_context(|| format!("no transaction wrote {message:?}"))?;
            ensure!(outcome != Outcome::Aborted, "an aborted message is visible: {message:?}");
            ensure!(stored.contains(message), "the topic lost the delivered {message:?}");
            let key = (message.partition, message.value % PRODUCERS);
            if let Some(previous) = last.insert(key, message) {
                ensure!(previous.value != message.value, "duplicated: {previous:?}, {message:?}");
                ensure!(previous.value < message.value, "reordered: {previous:?}, {message:?}");
            }
            *copies.entry(message.value).or_default() += 1;
        }
        for (number, &outcome) in &self.outcomes {
            let count = copies.get(number).copied().unwrap_or(0);
            ensure!(
                count == PARTITIONS || (count == 0 && outcome != Outcome::Committed),
                "transaction {number} ({outcome:?}) is in {count} of {PARTITIONS} partitions"
            );
        }
        if let Some(message) = stored.difference(&self.delivered).next() {
            bail!("the consumer group lost {message:?}");
        }
        let [committed, aborted, unknown] =
            [Outcome::Committed, Outcome::Aborted, Outcome::Unknown]
                .map(|outcome| self.outcomes.values().filter(|it| **it == outcome).count());
        ensure!(committed > 0 && aborted > 0, "{committed} commits and {aborted} aborts");
        Ok(format!("{committed} transactions committed, {aborted} aborted, {unknown} in doubt"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a run in which partition 0 has these values, and the others have 2 and 4.
    fn check(stored: &[usize], delivered: &[usize]) -> Result<String> {
        let messages = |first: &[usize]| -> BTreeSet<Message> {
            let all = (0..PARTITIONS).flat_map(|partition| {
                let values = if partition == 0 { first } else { &[2, 4] };
                (0..).zip(values).map(move |(offset, &value)| Message { partition, offset, value })
            });
            all.collect()
        };
        let mut transactions = Transactions::default();
        for (number, outcome) in [(2, "committed"), (3, "aborted"), (4, "unknown"), (5, "unknown")]
        {
            transactions.end(number, outcome)?;
        }
        messages(delivered).into_iter().for_each(|message| transactions.deliver(message));
        transactions.check(&messages(stored))
    }

    #[test]
    fn each_broken_rule_is_found() {
        check(&[2, 4], &[2, 4]).expect("a correct run");
        let cases: [(&[usize], &[usize], &str); 9] = [
            (&[4], &[4], "transaction 2 (Committed) is in 5"),
            (&[2, 4, 5], &[2, 4, 5], "transaction 5 (Unknown) is in 1"),
            (&[2, 4, 3], &[2, 4], "aborted"),
            (&[2, 4], &[2, 4, 3], "aborted"),
            (&[2, 4, 4], &[2, 4, 4], "duplicated"),
            (&[4, 2], &[4, 2], "reordered"),
            (&[2, 4, 6], &[2, 4], "no transaction"),
            (&[2], &[2, 4], "the topic lost"),
            (&[2, 4], &[2], "the consumer group lost"),
        ];
        for (stored, delivered, expected) in cases {
            let error = check(stored, delivered).expect_err(expected);
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn a_committed_transaction_without_any_message_is_found() {
        let mut transactions = Transactions::default();
        transactions.end(2, "committed").expect("a valid outcome");
        let error = transactions.check(&BTreeSet::new()).expect_err("a lost transaction");
        assert!(error.to_string().contains("is in 0 of 6"), "{error}");
    }
}
