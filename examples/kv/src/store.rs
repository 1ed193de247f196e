//! The replicated state machine.

use std::collections::HashMap;
use std::time::Duration;

use quorate_node::app::{App, Bytes, Codec, Context, Result, Snapshot, SnapshotReader};

use super::expiry::Expiry;

#[derive(Default)]
pub(crate) struct Store {
    values: HashMap<Bytes, Bytes>,
    expiry: Expiry,
}

/// A write, as it is stored in the log.
pub(crate) enum Command {
    Set { key: Bytes, value: Bytes },
    Delete { keys: Vec<Bytes> },
    Increment { key: Bytes },
    CompareAndSet { key: Bytes, expected: Bytes, value: Bytes },
    SetWith { key: Bytes, value: Bytes, if_absent: bool, ttl_ms: Option<u64> },
    DeleteIf { key: Bytes, expected: Bytes },
    // Only the logs of version 1 have this command.
    TimeToLive { key: Bytes },
}

/// An item of a snapshot.
enum Item {
    Value((Bytes, Bytes)),
    Deadline((Bytes, Duration)),
}

impl Store {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.values.get(key).cloned()
    }

    /// The remaining seconds, or -1 for a key without a deadline, or -2 for no key.
    pub(crate) fn time_to_live(&self, key: &[u8], now: Duration) -> i64 {
        let Some(end) = self.expiry.by_key.get(key) else {
            return if self.values.contains_key(key) { -1 } else { -2 };
        };
        ((end.saturating_sub(now).as_millis() + 500) / 1000).try_into().unwrap_or(i64::MAX)
    }

    fn set(&mut self, key: Bytes, value: Bytes, deadline: Option<Duration>) -> i64 {
        self.expiry.set(&key, deadline);
        self.values.insert(key, value);
        1
    }

    fn delete(&mut self, key: &Bytes) -> i64 {
        self.expiry.set(key, None);
        self.values.remove(key).is_some().into()
    }

    fn increment(&mut self, key: Bytes) -> Option<i64> {
        let old: i64 =
            self.values.get(&key).map_or(Ok("0"), |v| str::from_utf8(v)).ok()?.parse().ok()?;
        let new = old.checked_add(1)?;
        self.values.insert(key, new.to_string().into());
        Some(new)
    }
}

impl App for Store {
    type Command = Command;
    /// The number of keys changed, a time to live, or the result of an increment, which may have none.
    /// A client's mistake is a reply, because an `Err` from `apply` stops the node.
    type Reply = Option<i64>;

    fn apply(&mut self, at: &Context, command: Command) -> Result<Option<i64>> {
        Ok(match command {
            Command::Set { key, value } => Some(self.set(key, value, None)),
            Command::SetWith { key, if_absent: true, .. } if self.values.contains_key(&key) => {
                Some(0)
            }
            Command::SetWith { key, value, ttl_ms, .. } => {
                Some(self.set(key, value, ttl_ms.map(|ms| at.time + Duration::from_millis(ms))))
            }
            Command::TimeToLive { key } => Some(self.time_to_live(&key, at.time)),
            Command::DeleteIf { key, expected } => {
                Some(if self.values.get(&key) == Some(&expected) { self.delete(&key) } else { 0 })
            }
            Command::Delete { keys } => Some(keys.iter().map(|key| self.delete(key)).sum()),
            Command::Increment { key } => self.increment(key),
            Command::CompareAndSet { key, expected, value } => {
                let matched = self.values.get_mut(&key).filter(|current| **current == expected);
                Some(matched.map(|current| *current = value).is_some().into())
            }
        })
    }

    fn snapshot(&self) -> Result<Snapshot> {
        // The clone shares the keys and values, and is written out on another thread.
        let deadlines = self.expiry.by_key.clone().into_iter().map(Item::Deadline);
        Ok(Snapshot::new(self.values.clone().into_iter().map(Item::Value).chain(deadlines)))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        *self = Store::default();
        for item in from.records() {
            match item? {
                Item::Value((key, value)) => drop(self.values.insert(key, value)),
                Item::Deadline((key, deadline)) => self.expiry.set(&key, Some(deadline)),
            }
        }
        Ok(())
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.expiry.first().map(|(deadline, _)| *deadline)
    }

    fn on_deadline(&mut self, at: &Context) -> Result<()> {
        while let Some((_, key)) = self.expiry.first().filter(|(end, _)| *end <= at.time).cloned() {
            self.delete(&key);
        }
        Ok(())
    }

    fn version(&self) -> u32 {
        2
    }

    fn required_version(command: &Command) -> u32 {
        match command {
            Command::DeleteIf { .. } => 2,
            Command::SetWith { .. } | Command::TimeToLive { .. } => 1,
            _ => 0,
        }
    }
}

/// A value has no tag, as in version 0. It begins with the key's length, and so never with 0xff.
impl Codec for Item {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Item::Value(entry) => entry.encode(out),
            Item::Deadline(entry) => {
                out.push(0xff);
                entry.encode(out)
            }
        }
    }

    fn decode(bytes: &[u8]) -> Result<Item> {
        match bytes {
            [0xff, entry @ ..] => Codec::decode(entry).map(Item::Deadline),
            entry => Codec::decode(entry).map(Item::Value),
        }
    }
}

/// A tag, and then each argument with its length.
impl Codec for Command {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Command::Set { key, value } => encode(b'S', [key, value], out),
            Command::SetWith { key, value, if_absent, ttl_ms } => {
                let mut options = Vec::new();
                (*if_absent, *ttl_ms).encode(&mut options)?;
                encode(b'X', [&options.into(), key, value], out)
            }
            Command::TimeToLive { key } => encode(b'T', [key], out),
            Command::Delete { keys } => encode(b'D', keys, out),
            Command::DeleteIf { key, expected } => encode(b'E', [key, expected], out),
            Command::Increment { key } => encode(b'I', [key], out),
            Command::CompareAndSet { key, expected, value } => {
                encode(b'C', [key, expected, value], out)
            }
        }
    }

    fn decode(bytes: &[u8]) -> Result<Command> {
        let (tag, mut rest) = bytes.split_first().ok_or("empty command")?;
        let mut arguments = std::iter::from_fn(|| {
            let (length, after) = rest.split_first_chunk()?;
            let argument;
            (argument, rest) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
            Some(Bytes::copy_from_slice(argument))
        });
        let mut next = || arguments.next().ok_or("truncated command");
        let command = match tag {
            b'S' => Command::Set { key: next()?, value: next()? },
            b'X' => {
                let (if_absent, ttl_ms) = Codec::decode(&next()?)?;
                Command::SetWith { key: next()?, value: next()?, if_absent, ttl_ms }
            }
            b'T' => Command::TimeToLive { key: next()? },
            b'D' => Command::Delete { keys: arguments.collect() },
            b'E' => Command::DeleteIf { key: next()?, expected: next()? },
            b'I' => Command::Increment { key: next()? },
            b'C' => Command::CompareAndSet { key: next()?, expected: next()?, value: next()? },
            _ => return Err(format!("unknown command tag {tag}").into()),
        };
        if rest.is_empty() { Ok(command) } else { Err("malformed command".into()) }
    }
}

fn encode<'a>(tag: u8, of: impl IntoIterator<Item = &'a Bytes>, out: &mut Vec<u8>) -> Result<()> {
    out.push(tag);
    for argument in of {
        out.extend(u32::try_from(argument.len())?.to_be_bytes());
        out.extend_from_slice(argument);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_deadlines_outlast_snapshots() {
        let lock = |key: &'static str, ms| Command::SetWith {
            key: key.into(),
            value: "me".into(),
            if_absent: true,
            ttl_ms: Some(ms),
        };
        let release =
            |owner: &'static str| Command::DeleteIf { key: "a".into(), expected: owner.into() };
        let commands = [
            lock("a", 60_000),
            lock("a", 1),
            lock("b", 86_400_000),
            Command::TimeToLive { key: "a".into() },
            release("you"),
            release("me"),
            Command::Increment { key: "n".into() },
        ];
        let replies = quorate_node::testing::check(|_| Ok(Store::default()), commands).unwrap();
        assert_eq!(replies, [1, 0, 1, 60, 0, 1, 1].map(Some));
    }
}
