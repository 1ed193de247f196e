//! The replicated state: the application, its sessions and its place in the log.

use std::sync::{Arc, PoisonError, RwLock, TryLockError};

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use super::codec::take;
use super::error::guarded;
use super::record::{self, Body, Record};
use super::sessions::Sessions;
use super::{
    App, Codec, Context, Result, SessionId, Snapshot, SnapshotReader, StateError, WriteError,
};
use crate::{CommittedBatch, SnapshotRecords};

/// The key of the position in the progress table. No session has this id.
const POSITION_KEY: u64 = 0;

/// The result of a write that this node has applied.
#[derive(Debug)]
#[non_exhaustive]
pub struct Applied<R> {
    /// The number that the [`Writer`](super::Writer) gave the write.
    pub number: u64,
    /// The offset of its record.
    pub offset: Offset,
    /// Its reply, unless its session refused it.
    pub result: Result<Output<R>, WriteError>,
}

/// The reply to a [`Proposal`](super::Proposal).
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Output<R> {
    /// The reply to a command.
    Reply(R),
    /// The id of a new session.
    Session(SessionId),
}

/// Read access to the application from any thread.
pub struct SharedState<A>(Arc<RwLock<Option<A>>>);

impl<A> SharedState<A> {
    /// Reads the application between two batches. Returns `None` once it has failed or stopped.
    pub fn read<T>(&self, read: impl FnOnce(&A) -> T) -> Option<T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).as_ref().map(read)
    }

    /// Like [`read`](SharedState::read), but does not wait.
    ///
    /// # Errors
    /// Returns the closure while a batch is applied or a snapshot is loaded.
    pub fn try_read<T, F: FnOnce(&A) -> T>(&self, read: F) -> Result<Option<T>, F> {
        match self.0.try_read() {
            Ok(app) => Ok(app.as_ref().map(read)),
            Err(TryLockError::Poisoned(app)) => Ok(app.into_inner().as_ref().map(read)),
            Err(TryLockError::WouldBlock) => Err(read),
        }
    }

    /// Changes the application. A failure drops it, because its state may be half changed.
    fn change<T>(&self, change: impl FnOnce(&mut A) -> Result<T>) -> Result<T, String> {
        let mut slot = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let app = slot.as_mut().ok_or("the application has stopped")?;
        guarded(|| change(app)).inspect_err(|_| *slot = None)
    }
}

impl<A> Clone for SharedState<A> {
    fn clone(&self) -> SharedState<A> {
        SharedState(self.0.clone())
    }
}

pub(super) struct State<A> {
    pub(super) shared: SharedState<A>,
    pub(super) cluster: String,
    /// The position at the start, if the state is on disk.
    pub(super) resumed: Option<OffsetAndEpoch>,
    sessions: Sessions,
}

impl<A: App> State<A> {
    pub(super) fn open(
        mut app: A,
        cluster: &str,
        log_has: impl FnOnce(OffsetAndEpoch) -> bool,
    ) -> Result<State<A>, StateError> {
        let mut sessions = Sessions::default();
        let stored = guarded(|| {
            app.open()?.map(|entries| restore(&entries, cluster, &mut sessions)).transpose()
        });
        let stored = stored.map_err(StateError::Open)?;
        if let Some((position, state)) = &stored {
            if state != cluster {
                let (state, log) = (state.clone(), cluster.to_owned());
                return Err(StateError::OtherCluster { state, log });
            }
            if !log_has(*position) {
                return Err(StateError::AheadOfLog { applied: position.offset });
            }
        }
        drop(sessions.take_changes());
        Ok(State {
            shared: SharedState(Arc::new(RwLock::new(Some(app)))),
            cluster: cluster.to_owned(),
            resumed: stored.map(|(position, _)| position),
            sessions,
        })
    }

    /// Applies a batch, and returns the results of `writer`'s records.
    pub(super) fn apply(
        &mut self,
        batch: &CommittedBatch,
        writer: u64,
    ) -> Result<Vec<Applied<A::Reply>>, String> {
        let mut at = Context::new(batch.base_offset(), batch.epoch(), batch.timestamp());
        let mut results = Vec::new();
        let applied = self.shared.clone().change(|app| {
            for (offset, bytes) in batch.records() {
                at.offset = offset;
                let record = Record::parse(bytes)?;
                let result = self.apply_record(app, &at, record.body)?;
                if record.writer == writer {
                    results.push(Applied { number: record.number, offset, result });
                }
            }
            self.commit(app, OffsetAndEpoch::new(batch.end_offset(), batch.epoch()))
        });
        applied.map_err(|error| format!("cannot apply offset {}: {error}", at.offset))?;
        Ok(results)
    }

    fn apply_record(
        &mut self,
        app: &mut A,
        at: &Context,
        body: Body<'_>,
    ) -> Result<Result<Output<A::Reply>, WriteError>> {
        let reply = match body {
            Body::Command(command) => app.apply(at, Codec::decode(command)?)?,
            Body::OpenSession { limit } => {
                return Ok(Ok(Output::Session(self.sessions.open(at.offset, limit))));
            }
            Body::SessionCommand { session, sequence, command } => {
                match self.sessions.check(session, sequence) {
                    Err(error) => return Ok(Err(error)),
                    Ok(Some(reply)) => match Codec::decode(reply) {
                        Ok(reply) => reply,
                        Err(_) => return Ok(Err(WriteError::ReplyNotKept)),
                    },
                    Ok(None) => {
                        let reply = app.apply(at, Codec::decode(command)?)?;
                        self.sessions.on_applied(session, sequence, at.offset, &reply);
                        reply
                    }
                }
            }
        };
        Ok(Ok(Output::Reply(reply)))
    }

    /// Moves past a batch of control records.
    pub(super) fn skip(&mut self, end: OffsetAndEpoch) -> Result<(), String> {
        let committed = self.shared.clone().change(|app| self.commit(app, end));
        committed.map_err(|error| format!("cannot commit offset {}: {error}", end.offset))
    }

    pub(super) fn load(
        &mut self,
        id: OffsetAndEpoch,
        records: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(), String> {
        let loaded = self.shared.clone().change(|app| {
            let mut reader = SnapshotReader::open(records, &mut self.sessions)?;
            app.load(&mut reader)?;
            reader.finish()?;
            self.commit(app, id)
        });
        loaded.map_err(|error| format!("cannot load snapshot {id}: {error}"))
    }

    pub(super) fn snapshot(&self) -> Option<SnapshotRecords> {
        let snapshot = self.shared.read(|app| guarded(|| app.snapshot()))?;
        Some(snapshot.unwrap_or_else(Snapshot::failed).into_records(&self.sessions))
    }

    fn commit(&mut self, app: &mut A, position: OffsetAndEpoch) -> Result<()> {
        let sessions = self.sessions.take_changes();
        if self.resumed.is_none() {
            return Ok(());
        }
        let mut entry = record::begin(record::POSITION);
        position.offset.0.encode(&mut entry)?;
        position.epoch.0.encode(&mut entry)?;
        self.cluster.encode(&mut entry)?;
        app.commit(&[(POSITION_KEY, Some(entry))].into_iter().chain(sessions).collect::<Vec<_>>())
    }
}

/// Drops the application even if readers remain, so that it closes its files.
impl<A> Drop for State<A> {
    fn drop(&mut self) {
        self.shared.0.write().unwrap_or_else(PoisonError::into_inner).take();
    }
}

/// Restores the sessions from a progress table, and returns its position and cluster id.
fn restore(
    entries: &[(u64, Vec<u8>)],
    cluster: &str,
    sessions: &mut Sessions,
) -> Result<(OffsetAndEpoch, String)> {
    let start = OffsetAndEpoch::new(Offset::ZERO, Epoch(0));
    let mut found = entries.is_empty().then(|| (start, cluster.to_owned()));
    for (key, entry) in entries {
        match (*key, record::split(entry)?) {
            (POSITION_KEY, (record::POSITION, mut fields)) => {
                let offset = Offset(i64::from_be_bytes(take(&mut fields)?));
                let epoch = Epoch(i32::from_be_bytes(take(&mut fields)?));
                found = Some((OffsetAndEpoch::new(offset, epoch), String::decode(fields)?));
            }
            (1.., (record::SESSION, fields)) => sessions.restore(fields)?,
            _ => Err(format!("progress entry {key} is invalid"))?,
        }
    }
    found.ok_or_else(|| format!("progress entry {POSITION_KEY} is missing").into())
}
