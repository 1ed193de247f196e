//! Named counters and files in [redb](https://www.redb.org): a state machine that lives on disk.
//!
//! The node's progress is committed in the same transaction as the counters. After a restart, the
//! node reads it back through [`App::open`], and neither loads a snapshot nor replays the log up to
//! there. If the database is lost, the node rebuilds it from both.
//!
//! The state can be far larger than memory. A snapshot streams the rows of a read transaction, and
//! [`App::load`] inserts them one by one.

use std::io::Read as _;
use std::path::Path;

use quorate_node::app::{App, Codec, Context, Result, Snapshot, SnapshotReader};
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, WriteTransaction,
};

const COUNTERS: TableDefinition<&str, u64> = TableDefinition::new("counters");
const FILES: TableDefinition<&str, &[u8]> = TableDefinition::new("files");
const PROGRESS: TableDefinition<u64, &[u8]> = TableDefinition::new("progress");

/// The default is 1 GiB. The limit includes the changed pages of an open transaction: redb writes
/// them to the file early, so one transaction can load a whole snapshot.
const CACHE_BYTES: usize = 16 << 20;

/// A change of the state.
pub enum Command {
    /// Increments a counter, and replies with its value.
    Increment(String),
    /// Stores a file under a name, and replies with its size.
    Put(String, Vec<u8>),
}

/// An increment is just the counter's name. A file is marked by a byte that UTF-8 never has.
impl Codec for Command {
    fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        match self {
            Command::Increment(name) => name.encode(out),
            Command::Put(name, content) => {
                out.push(0xff);
                (name.clone(), content.clone()).encode(out)
            }
        }
    }

    fn decode(bytes: &[u8]) -> Result<Command> {
        match bytes {
            [0xff, file @ ..] => Codec::decode(file).map(|(name, file)| Command::Put(name, file)),
            name => Codec::decode(name).map(Command::Increment),
        }
    }
}

/// The state machine.
pub struct Counters {
    /// The changes since the last commit.
    transaction: Option<WriteTransaction>,
    database: Database,
    /// The number of commands applied since the database was opened.
    pub applied: u64,
    /// The number of snapshots loaded since the database was opened.
    pub loaded: u64,
}

impl Counters {
    /// Opens the database, or creates it.
    pub fn new(path: &Path) -> Result<Counters> {
        let database = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
        let transaction = database.begin_write()?;
        transaction.open_table(COUNTERS)?;
        transaction.open_table(FILES)?;
        transaction.open_table(PROGRESS)?;
        transaction.commit()?;
        Ok(Counters { transaction: None, database, applied: 0, loaded: 0 })
    }

    /// Returns a counter's value.
    pub fn get(&self, name: &str) -> Result<u64> {
        let table = self.database.begin_read()?.open_table(COUNTERS)?;
        Ok(table.get(name)?.map_or(0, |count| count.value()))
    }

    /// Returns a file's content.
    pub fn file(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let table = self.database.begin_read()?.open_table(FILES)?;
        Ok(table.get(name)?.map(|content| content.value().to_vec()))
    }

    fn take_transaction(&mut self) -> Result<WriteTransaction> {
        Ok(self.transaction.take().map_or_else(|| self.database.begin_write(), Ok)?)
    }
}

impl App for Counters {
    type Command = Command;
    type Reply = u64;

    fn apply(&mut self, _: &Context, command: Command) -> Result<u64> {
        let transaction = self.take_transaction()?;
        let reply = match command {
            Command::Increment(name) => {
                let mut table = transaction.open_table(COUNTERS)?;
                let count = table.get(name.as_str())?.map_or(0, |count| count.value()) + 1;
                table.insert(name.as_str(), count)?;
                count
            }
            Command::Put(name, content) => {
                transaction.open_table(FILES)?.insert(name.as_str(), content.as_slice())?;
                content.len() as u64
            }
        };
        self.transaction = Some(transaction);
        self.applied += 1;
        Ok(reply)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        // A read transaction is a frozen view. The closure runs later, while commands are applied.
        let view = self.database.begin_read()?;
        Ok(Snapshot::write(move |out| {
            for row in view.open_table(COUNTERS)?.iter()? {
                let (name, count) = row?;
                out.item(&(name.value().to_owned(), count.value()))?;
            }
            for row in view.open_table(FILES)?.iter()? {
                let (name, content) = row?;
                // No counter is 0, so this announces a file.
                out.item(&(name.value().to_owned(), 0_u64))?;
                out.stream(|stream| Ok(stream.write_all(content.value())?))?;
            }
            Ok(())
        }))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        let transaction = self.take_transaction()?;
        transaction.delete_table(COUNTERS)?;
        transaction.delete_table(FILES)?;
        let mut counters = transaction.open_table(COUNTERS)?;
        let mut files = transaction.open_table(FILES)?;
        while from.has_next()? {
            let (name, count): (String, u64) = from.read()?;
            if count > 0 {
                counters.insert(name.as_str(), count)?;
            } else {
                let mut content = Vec::new();
                from.stream()?.read_to_end(&mut content)?;
                files.insert(name.as_str(), content.as_slice())?;
            }
        }
        drop((counters, files));
        self.transaction = Some(transaction);
        self.loaded += 1;
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        let table = self.database.begin_read()?.open_table(PROGRESS)?;
        let rows = table.iter()?.map(|row| {
            let (key, value) = row?;
            Ok((key.value(), value.value().to_vec()))
        });
        rows.collect::<Result<_>>().map(Some)
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        let transaction = self.take_transaction()?;
        let mut table = transaction.open_table(PROGRESS)?;
        for (key, value) in progress {
            match value {
                Some(value) => table.insert(key, value.as_slice())?,
                None => table.remove(key)?,
            };
        }
        drop(table);
        // This syncs. Skipping some syncs is safe, but lengthens the replay after a crash.
        Ok(transaction.commit()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_outlasts_snapshots_and_restarts() {
        let increment = || Command::Increment("a".to_owned());
        let commands = [increment(), Command::Put("file".to_owned(), vec![7; 10]), increment()];
        let replies = quorate_node::testing::check(|dir| Counters::new(&dir.join("db")), commands);
        assert_eq!(replies.unwrap(), [1, 10, 2]);
    }
}
