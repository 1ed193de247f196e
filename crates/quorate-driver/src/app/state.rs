//! The replicated state: the application, its sessions and its place in the log.

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};

use super::codec::{put_field, take, take_field, with_mode};
use super::error::guarded;
use super::level::Level;
use super::record::{self, Body, Record};
use super::sessions::Sessions;
use super::{
    App, Codec, Context, Result, SessionId, SharedState, Snapshot, SnapshotReader, StateError,
    WriteError,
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

pub(super) struct State<A> {
    pub(super) shared: SharedState<A>,
    pub(super) cluster: String,
    /// The position at the start, if the state is on disk.
    pub(super) resumed: Option<OffsetAndEpoch>,
    /// The end of the last batch or snapshot in the state.
    pub(super) position: OffsetAndEpoch,
    pub(super) level: Level,
    /// The version of the application.
    pub(super) version: u32,
    /// Whether the last batch has asked for a digest.
    pub(super) is_digest_due: bool,
    sessions: Sessions,
}

impl<A: App> State<A> {
    pub(super) fn open(
        mut app: A,
        cluster: &str,
        log_has: impl FnOnce(OffsetAndEpoch) -> bool,
    ) -> Result<State<A>, StateError> {
        let (mut sessions, mut level, mut version) = (Sessions::default(), Level::FIRST, 0);
        let stored = guarded(|| {
            let restore = |entries: Vec<_>| restore(&entries, cluster, &mut sessions, &mut level);
            let stored = app.open()?.map(restore).transpose()?;
            version = app.version();
            level.check_version(version).map(|()| stored)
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
            shared: SharedState::new(app),
            cluster: cluster.to_owned(),
            position: stored.as_ref().map(|(position, _)| *position).unwrap_or_default(),
            resumed: stored.map(|(position, _)| position),
            level,
            version,
            is_digest_due: false,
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
                let result = self.apply_record(app, at, &record)?;
                if let Some(result) = result.transpose().filter(|_| record.writer == writer) {
                    results.push(Applied { number: record.number, offset, result });
                }
            }
            self.commit(app, OffsetAndEpoch::new(batch.end_offset(), batch.epoch()))
        });
        applied.map_err(|error| format!("cannot apply offset {}: {error}", at.offset))?;
        Ok(results)
    }

    /// The outer error stops the node, and the inner one refuses the write.
    fn apply_record(
        &mut self,
        app: &mut A,
        at: Context,
        record: &Record<'_>,
    ) -> Result<Result<Option<Output<A::Reply>>, WriteError>> {
        if let Err(error) = self.level.allows(record.required) {
            return Ok(Err(error));
        }
        self.level.required = self.level.required.max(record.required);
        self.level.check_version(self.version)?;
        let (level, at) = (self.level, Context { version: self.level.required, ..at });
        let mut apply = |command| match level.format {
            1 => with_mode(level.log_mode(), || app.apply(&at, Codec::decode(command)?)),
            _ => app.apply(&at, with_mode(level.log_mode(), || Codec::decode(command))?),
        };
        let reply = match record.body {
            Body::Command(command) => apply(command)?,
            Body::OpenSession { limit } => {
                return Ok(Ok(Some(Output::Session(self.sessions.open(at.offset, limit)))));
            }
            Body::SessionCommand { session, sequence, command } => {
                match self.sessions.check(session, sequence) {
                    Err(error) => return Ok(Err(error)),
                    Ok(Some(reply)) => match Codec::decode(reply) {
                        Ok(reply) => reply,
                        Err(_) => return Ok(Err(WriteError::ReplyNotKept)),
                    },
                    Ok(None) => {
                        let reply = apply(command)?;
                        self.sessions.on_applied(session, sequence, at.offset, &reply, level);
                        reply
                    }
                }
            }
            Body::Level(level) => {
                self.level.change(level);
                return Ok(Ok(None));
            }
            Body::Check => {
                self.is_digest_due = true;
                return Ok(Ok(None));
            }
        };
        Ok(Ok(Some(Output::Reply(reply))))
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
            let (level, mut reader) = SnapshotReader::open(records, &mut self.sessions)?;
            level.check_version(self.version)?;
            self.level = level;
            app.load(&mut reader)?;
            reader.finish()?;
            self.commit(app, id)
        });
        loaded.map_err(|error| format!("cannot load snapshot {id}: {error}"))
    }

    pub(super) fn snapshot(&self) -> Option<SnapshotRecords> {
        let snapshot = self.shared.read(|app| guarded(|| app.snapshot()))?;
        Some(snapshot.unwrap_or_else(Snapshot::failed).into_records(self.level, &self.sessions))
    }

    fn commit(&mut self, app: &mut A, position: OffsetAndEpoch) -> Result<()> {
        self.position = position;
        let sessions = self.sessions.take_changes();
        if self.resumed.is_none() {
            return Ok(());
        }
        let has_level = self.level.format > 1;
        let mut entry =
            record::begin(if has_level { record::POSITION_AND_LEVEL } else { record::POSITION });
        position.offset.0.encode(&mut entry)?;
        position.epoch.0.encode(&mut entry)?;
        if has_level {
            put_field(&self.cluster, &mut entry)?;
            self.level.encode(&mut entry)?;
        } else {
            self.cluster.encode(&mut entry)?;
        }
        app.commit(&[(POSITION_KEY, Some(entry))].into_iter().chain(sessions).collect::<Vec<_>>())
    }
}

impl<A> Drop for State<A> {
    fn drop(&mut self) {
        self.shared.close();
    }
}

/// Restores the sessions and the level from a progress table, and returns its position and cluster id.
fn restore(
    entries: &[(u64, Vec<u8>)],
    cluster: &str,
    sessions: &mut Sessions,
    level: &mut Level,
) -> Result<(OffsetAndEpoch, String)> {
    let start = OffsetAndEpoch::new(Offset::ZERO, Epoch(0));
    let mut found = entries.is_empty().then(|| (start, cluster.to_owned()));
    for (key, entry) in entries {
        match (*key, record::split(entry)?) {
            (
                POSITION_KEY,
                (kind @ (record::POSITION | record::POSITION_AND_LEVEL), mut fields),
            ) => {
                let offset = Offset(i64::from_be_bytes(take(&mut fields)?));
                let epoch = Epoch(i32::from_be_bytes(take(&mut fields)?));
                if kind == record::POSITION_AND_LEVEL {
                    let cluster = take_field(&mut fields)?;
                    (*level, fields) = (Level::decode(fields)?, cluster);
                }
                found = Some((OffsetAndEpoch::new(offset, epoch), String::decode(fields)?));
            }
            (1.., (record::SESSION, fields)) => sessions.restore(fields)?,
            _ => Err(format!("progress entry {key} is invalid"))?,
        }
    }
    found.ok_or_else(|| format!("progress entry {POSITION_KEY} is missing").into())
}
