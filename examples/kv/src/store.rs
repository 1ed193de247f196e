//! The replicated state machine.

use std::collections::HashMap;

use quorate_node::app::{App, Bytes, Codec, Context, Result, Snapshot, SnapshotReader};

#[derive(Default)]
pub(crate) struct Store(HashMap<Bytes, Bytes>);

/// A write, as it is stored in the log.
pub(crate) enum Command {
    Set { key: Bytes, value: Bytes },
    Delete { keys: Vec<Bytes> },
    Increment { key: Bytes },
    CompareAndSet { key: Bytes, expected: Bytes, value: Bytes },
}

impl Store {
    pub(crate) fn get(&self, key: &[u8]) -> Option<Bytes> {
        self.0.get(key).cloned()
    }

    fn increment(&mut self, key: Bytes) -> Option<i64> {
        let old: i64 =
            self.0.get(&key).map_or(Ok("0"), |v| str::from_utf8(v)).ok()?.parse().ok()?;
        let new = old.checked_add(1)?;
        self.0.insert(key, new.to_string().into());
        Some(new)
    }
}

impl App for Store {
    type Command = Command;
    /// The number of keys changed, or the result of an increment, which may have none. A client's
    /// mistake is a reply, because an `Err` from `apply` stops the node.
    type Reply = Option<i64>;

    fn apply(&mut self, _: &Context, command: Command) -> Result<Option<i64>> {
        Ok(match command {
            Command::Set { key, value } => {
                self.0.insert(key, value);
                Some(1)
            }
            Command::Delete { keys } => {
                Some(keys.iter().map(|key| i64::from(self.0.remove(key).is_some())).sum())
            }
            Command::Increment { key } => self.increment(key),
            Command::CompareAndSet { key, expected, value } => {
                let matched = self.0.get_mut(&key).filter(|current| **current == expected);
                Some(matched.map(|current| *current = value).is_some().into())
            }
        })
    }

    fn snapshot(&self) -> Result<Snapshot> {
        // The clone shares the keys and values, and is written out on another thread.
        Ok(Snapshot::new(self.0.clone()))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        self.0 = from.records().collect::<Result<_>>()?;
        Ok(())
    }
}

/// A tag, and then each argument with its length.
impl Codec for Command {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Command::Set { key, value } => encode(b'S', [key, value], out),
            Command::Delete { keys } => encode(b'D', keys, out),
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
            b'D' => Command::Delete { keys: arguments.collect() },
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
