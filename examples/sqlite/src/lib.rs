//! A replicated SQLite database. A command is a transaction, and a snapshot is a database file.
//!
//! The database is `N/db` in its directory, where the highest number N counts. A load prepares the
//! next number, and one rename swaps it in. Renaming over the old file would be unsafe, because
//! SQLite finds a database's WAL by its name, and readers may still have the old one open.

pub mod sql;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate_node::app::{App, Context, Result, Snapshot, SnapshotReader};
use rusqlite::backup::{Backup, StepResult};
use rusqlite::{Connection, OpenFlags};

use crate::sql::{Reply, Transaction, Writer};

const INCOMING: &str = "incoming";
/// Writes wait for the digest, so it reads only about this much of each table.
const DIGEST_BYTES: usize = 256 << 10;

/// The state machine.
pub struct Database {
    dir: PathBuf,
    generation: u64,
    /// An `App` must be `Sync`, which a connection is not.
    writer: Mutex<Writer>,
    /// Whether a loaded database waits for the commit.
    has_incoming: bool,
}

impl Database {
    /// Opens the database in a directory of its own, or creates it.
    pub fn new(dir: &Path) -> Result<Database> {
        fs::create_dir_all(dir)?;
        let mut generations = Vec::new();
        for entry in dir.read_dir()? {
            generations.extend(entry?.file_name().to_string_lossy().parse::<u64>());
        }
        generations.sort();
        let generation = generations.pop().unwrap_or(0);
        for replaced in generations {
            fs::remove_dir_all(dir.join(replaced.to_string()))?;
        }
        let current = dir.join(generation.to_string());
        fs::create_dir_all(&current)?;
        let writer = Mutex::new(Writer::open(&current.join("db"))?);
        Ok(Database { dir: dir.to_owned(), generation, writer, has_incoming: false })
    }

    /// Returns a connection that keeps seeing the current state, and delays no write.
    pub fn reader(&self) -> Result<Connection> {
        let path = self.dir.join(self.generation.to_string()).join("db");
        let reader = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        reader.execute_batch("BEGIN")?;
        // SQLite freezes nothing until the first read.
        reader.query_row("SELECT count(*) FROM sqlite_schema", [], |_| Ok(()))?;
        Ok(reader)
    }

    fn writer(&mut self) -> &mut Writer {
        self.writer.get_mut().expect("the mutex is never locked")
    }

    fn swap_in(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        let incoming = self.dir.join(INCOMING);
        let mut writer = Writer::open(&incoming.join("db"))?;
        // After a load, `progress` has all entries. Those in the file are another node's.
        writer.clear_progress()?;
        writer.commit(progress)?;
        writer.close()?;
        File::open(incoming.join("db"))?.sync_all()?;
        File::open(&incoming)?.sync_all()?;
        fs::rename(&incoming, self.dir.join((self.generation + 1).to_string()))?;
        File::open(&self.dir)?.sync_all()?;
        *self = Database::new(&self.dir)?;
        Ok(())
    }
}

impl App for Database {
    type Command = Transaction;
    type Reply = Reply;

    fn apply(&mut self, _: &Context, transaction: Transaction) -> Result<Reply> {
        self.writer().apply(transaction)
    }

    fn snapshot(&self) -> Result<Snapshot> {
        let view = self.reader()?;
        let scratch = self.dir.join("outgoing");
        Ok(Snapshot::write(move |out| {
            let mut file = copy_to_file(view, &scratch)?;
            out.stream(|stream| Ok(io::copy(&mut file, stream).map(drop)?))
        }))
    }

    fn load(&mut self, from: &mut SnapshotReader<'_>) -> Result<()> {
        let incoming = self.dir.join(INCOMING);
        create_empty(&incoming)?;
        io::copy(&mut from.stream()?, &mut File::create(incoming.join("db"))?)?;
        self.writer().check_seed(&incoming.join("db"))?;
        self.has_incoming = true;
        Ok(())
    }

    fn open(&mut self) -> Result<Option<Vec<(u64, Vec<u8>)>>> {
        self.writer().progress().map(Some)
    }

    fn commit(&mut self, progress: &[(u64, Option<Vec<u8>>)]) -> Result<()> {
        if self.has_incoming { self.swap_in(progress) } else { self.writer().commit(progress) }
    }

    fn digest(&self) -> Result<Option<u64>> {
        sql::digest(&self.reader()?, DIGEST_BYTES).map(|hash| Some(hash.into()))
    }
}

/// Copies a frozen view into a file, whose space is freed when it is closed.
fn copy_to_file(view: Connection, scratch: &Path) -> Result<File> {
    create_empty(scratch)?;
    let mut copy = Connection::open(scratch.join("db"))?;
    copy.pragma_update(None, "journal_mode", "OFF")?;
    copy.pragma_update(None, "synchronous", "OFF")?;
    let result = Backup::new(&view, &mut copy)?.step(-1);
    drop(copy);
    let file = File::open(scratch.join("db"))?;
    fs::remove_dir_all(scratch)?;
    match result? {
        StepResult::Done => Ok(file),
        other => Err(format!("cannot copy the database: {other:?}").into()),
    }
}

/// Creates a directory, without what a crash has left in it.
fn create_empty(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)
}
