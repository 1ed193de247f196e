//! The log store, on `raft-log`. Its flush thread completes an append after the sync.

use std::cell::RefCell;
use std::fmt::Debug;
use std::fs;
use std::io::{self, Read, Write};
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::type_config::alias::{EntryOf, LogIdOf, VoteOf};
use openraft::{Entry, EntryPayload, RaftTypeConfig};
use raft_log::api::raft_log_writer::RaftLogWriter as _;
use raft_log::codeq::{Decode, Encode};
use raft_log::{Callback, Config, RaftLog};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;

use crate::Types;

#[derive(Clone)]
pub(crate) struct Log(Arc<Mutex<RaftLog<Records>>>);

impl Log {
    pub(crate) fn open(dir: &Path, snapshot_bytes: u64, flush_wait: Duration) -> io::Result<Log> {
        fs::create_dir_all(dir)?;
        let mut config = Config::new(dir.display());
        // The size of Quorate's segments. Only whole chunks are deleted.
        config.wal.chunk_max_size = Some(snapshot_bytes as usize / 4);
        config.wal.flush_batch_wait = Some(flush_wait);
        Ok(Log(Arc::new(Mutex::new(RaftLog::open(Arc::new(config))?))))
    }

    /// Returns the number of group commits since the start. Each has one sync.
    pub(crate) fn syncs(&self) -> u64 {
        self.lock().stat().flush_metrics.sync_batch_count
    }

    fn lock(&self) -> MutexGuard<'_, RaftLog<Records>> {
        self.0.lock().expect("a panic has interrupted a write to the log")
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<EntryOf<Types>>>
    where
        R: RangeBounds<u64> + Clone + Debug + Send,
    {
        let start = match range.start_bound() {
            Bound::Included(&index) => index,
            Bound::Excluded(&index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&index) => index.saturating_add(1),
            Bound::Excluded(&index) => index,
            Bound::Unbounded => u64::MAX,
        };
        let mut entries = Vec::with_capacity(end.saturating_sub(start).min(1024) as usize);
        for record in self.lock().read(start, end.max(start)) {
            let (Stored(log_id), Stored(payload)) = record?;
            entries.push(Entry { log_id, payload });
        }
        Ok(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.lock().log_state().vote().map(|vote| vote.0))
    }
}

/// The commit index is not stored, which saves a record per commit.
impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.lock();
        Ok(LogState {
            last_purged_log_id: log.log_state().purged().map(|id| id.0),
            last_log_id: log.log_state().last().map(|id| id.0),
        })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        let (sender, synced) = oneshot::channel();
        {
            let mut log = self.lock();
            log.save_vote(Stored(*vote))?;
            log.flush(true, Some(Synced::Vote(sender)))?;
        }
        synced.await.map_err(io::Error::other)?
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>> + Send,
    {
        let mut log = self.lock();
        log.append(entries.into_iter().map(|entry| (Stored(entry.log_id), Stored(entry.payload))))?;
        log.flush(true, Some(Synced::Append(callback)))
    }

    // A truncation and a purge are records in the log, and become durable with the next append.
    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        self.lock().truncate(last.map_or(0, |id| id.index + 1)).map(drop)
    }

    async fn purge(&mut self, through: LogIdOf<Types>) -> io::Result<()> {
        self.lock().purge(Stored(through)).map(drop)
    }
}

/// The types that `raft-log` stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Records;

impl raft_log::Types for Records {
    type LogId = Stored<LogIdOf<Types>>;
    type LogPayload = Stored<<Types as RaftTypeConfig>::Payload>;
    type Vote = Stored<VoteOf<Types>>;
    type Callback = Synced;
    type UserData = Stored<()>;

    fn log_index(id: &Self::LogId) -> u64 {
        id.0.index
    }

    fn payload_size(payload: &Self::LogPayload) -> u64 {
        match &payload.0 {
            EntryPayload::Normal(set) => set.log_bytes(),
            _ => 0,
        }
    }
}

/// The operation that waits for a sync.
enum Synced {
    Append(IOFlushed<Types>),
    Vote(oneshot::Sender<io::Result<()>>),
}

impl Callback for Synced {
    fn send(self, result: io::Result<()>) {
        match self {
            Synced::Append(callback) => callback.io_completed(result),
            Synced::Vote(sender) => drop(sender.send(result)),
        }
    }
}

/// A value in the log: a 4-byte length, and postcard's encoding.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Stored<T>(T);

impl<T: Serialize> Encode for Stored<T> {
    fn encode<W: Write>(&self, mut out: W) -> io::Result<usize> {
        // `out` updates a checksum in every call, so the value is written in one piece.
        thread_local!(static BUFFER: RefCell<Vec<u8>> = RefCell::default());
        BUFFER.with_borrow_mut(|buffer| {
            buffer.resize(4, 0);
            postcard::serialize_with_flavor(&self.0, &mut *buffer).map_err(io::Error::other)?;
            let length = u32::try_from(buffer.len() - 4).map_err(io::Error::other)?;
            buffer[..4].copy_from_slice(&length.to_be_bytes());
            out.write_all(buffer).map(|()| buffer.len())
        })
    }
}

impl<T: DeserializeOwned> Decode for Stored<T> {
    fn decode<R: Read>(mut input: R) -> io::Result<Self> {
        let length = u32::decode(&mut input)?;
        let mut bytes = Vec::new();
        // `raft-log` recognizes a torn write by this kind of error.
        if input.take(length.into()).read_to_end(&mut bytes)? < length as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let value = postcard::from_bytes(&bytes);
        value.map(Stored).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
    }
}
