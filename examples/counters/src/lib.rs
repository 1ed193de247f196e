//! Named counters in [redb](https://www.redb.org): a state machine that lives on disk.
//!
//! The node's progress is committed in the same transaction as the counters. After a restart, the
//! node reads it back through [`App::open`], and neither loads a snapshot nor replays the log up to
//! there. If the database is lost, the node rebuilds it from both.

use std::path::Path;

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader};
use redb::{
    Database, ReadableDatabase as _, ReadableTable as _, TableDefinition, WriteTransaction,
};

const COUNTERS: TableDefinition<&str, u64> = TableDefinition::new("counters");
const PROGRESS: TableDefinition<u64, &[u8]> = TableDefinition::new("progress");

/// The state machine. A command names the counter to increment.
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
        let database = Database::create(path)?;
        let transaction = database.begin_write()?;
        transaction.open_table(COUNTERS)?;
        transaction.open_table(PROGRESS)?;
        transaction.commit()?;
        Ok(Counters { transaction: None, database, applied: 0, loaded: 0 })
    }

    /// Returns a counter's value.
    pub fn get(&self, name: &str) -> Result<u64> {
        let table = self.database.begin_read()?.open_table(COUNTERS)?;
        Ok(table.get(name)?.map_or(0, |count| count.value()))
    }

    fn take_transaction(&mut self) -> Result<WriteTransaction> {
        Ok(self.transaction.take().map_or_else(|| self.database.begin_write(), Ok)?)
    }
}

impl App for Counters {
    type Command = String;
    type Reply = u64;

    fn apply(&mut self, _: &Context, name: String) -> Result<u64> {
        let transaction = self.take_transaction()?;
        let mut table = transaction.open_table(COUNTERS)?;
        let count = table.get(name.as_str())?.map_or(0, |count| count.value()) + 1;
        table.insert(name.as_str(), count)?;
        drop(table);
        self.transaction = Some(transaction);
        self.applied += 1;
        Ok(count)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        // A read transaction is a frozen view, so nothing is copied into memory.
        let rows = self.database.begin_read()?.open_table(COUNTERS)?.range_owned(..)?;
        Ok(Snapshot::try_new(rows.map(|row| {
            let (name, count) = row?;
            Ok((name.value().to_owned(), count.value()))
        })))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        let transaction = self.take_transaction()?;
        transaction.delete_table(COUNTERS)?;
        let mut table = transaction.open_table(COUNTERS)?;
        for record in from.records() {
            let (name, count): (String, u64) = record?;
            table.insert(name.as_str(), count)?;
        }
        drop(table);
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
