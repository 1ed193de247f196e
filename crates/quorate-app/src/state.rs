//! The replicated state: the application, its sessions and its place in the log.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_driver::{CommittedBatch, SnapshotRecords};

use super::codec::{put_field, take, take_field, with_mode};
use super::error::guarded;
use super::header::{self, Header, Scratch};
use super::level::{LATEST_FORMAT, Level};
use super::origin::Origin;
use super::record::{self, Body, Record};
use super::sessions::Sessions;
use super::{
    App, Codec, Context, Deadlines, Result, SessionId, SharedState, Snapshot, SnapshotReader,
    StateError, WriteError,
};

/// The key of the position in the progress table. No session has this id.
const POSITION_KEY: u64 = 0;

/// Stores the records of a snapshot durably, under a name that is made from a hash of its items.
pub type Save = Box<dyn Fn(u64, SnapshotRecords) -> Result<()> + Send>;

/// The result of a write that this node has applied.
#[derive(Debug)]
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
    pub(super) header: Header,
    /// The application's next deadline, as of the last commit.
    pub(super) deadline: Option<Duration>,
    /// The time since which each call of `on_deadline` has left a deadline due.
    overdue_since: Option<Duration>,
    pub(super) deadlines: Deadlines,
    /// This node's state before its first command, if it is one of the cluster's first voters.
    pub(super) own_origin: Option<Origin>,
    /// Whether an earlier release has let this database join although it may have had rows.
    pub(super) is_unverified: bool,
    /// Stores rows that a load is about to replace. Only a node with a directory has one.
    pub(super) save: Option<Save>,
    pub(super) scratch: Option<Scratch<A>>,
    pub(super) ignores_digest: bool,
    pub(super) sessions: Sessions,
}

impl<A: App> State<A> {
    pub(super) fn open(
        mut app: A,
        cluster: &str,
        log_has: impl FnOnce(OffsetAndEpoch) -> bool,
    ) -> Result<State<A>, StateError> {
        let (mut sessions, mut level, mut version) = (Sessions::default(), Level::FIRST, 0);
        let (mut header, mut deadline) = (Header::default(), None);
        let deadlines = Deadlines::default();
        let stored = guarded(|| {
            let restore = |entries: Vec<_>| {
                restore(&entries, cluster, &mut sessions, &mut level, &mut header)
            };
            let stored = app.open()?.map(restore).transpose()?;
            (version, deadline) = (app.version(), app.next_deadline());
            deadlines.on_restored(header.compare_deadline(&app, "`App::open`"));
            deadlines.on_committed(header.clock.time, None);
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
            header,
            deadline,
            overdue_since: None,
            deadlines,
            own_origin: None,
            is_unverified: false,
            save: None,
            scratch: None,
            ignores_digest: false,
            sessions,
        })
    }

    /// Applies a batch, and returns the results of `writer`'s records.
    pub(super) fn apply(
        &mut self,
        batch: &CommittedBatch,
        writer: u64,
    ) -> Result<Vec<Applied<A::Reply>>, String> {
        self.apply_and(batch, writer, State::commit)
    }

    /// For the check: applies a batch as if it were the first part of a longer one.
    pub(super) fn apply_uncommitted(&mut self, batch: &CommittedBatch) -> Result<(), String> {
        self.apply_and(batch, 0, |_, _, _| Ok(())).map(drop)
    }

    fn apply_and(
        &mut self,
        batch: &CommittedBatch,
        writer: u64,
        finish: impl FnOnce(&mut Self, &mut A, OffsetAndEpoch) -> Result<()>,
    ) -> Result<Vec<Applied<A::Reply>>, String> {
        let mut at = Context::new(batch.base_offset(), batch.epoch(), batch.timestamp());
        let mut results = Vec::new();
        self.header.digest = None;
        let applied = self.shared.clone().change(|app| {
            for (offset, bytes) in batch.records() {
                at.offset = offset;
                let record = Record::parse(bytes)?;
                let result = self.apply_record(app, at, &record)?;
                if let Some(result) = result.transpose().filter(|_| record.writer == writer) {
                    results.push(Applied { number: record.number, offset, result });
                }
            }
            finish(self, app, OffsetAndEpoch::new(batch.end_offset(), batch.epoch()))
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
        if let Body::Stamp(reading) = record.body {
            self.header.clock.on_stamp(at.epoch, reading);
        }
        let (level, time) = (self.level, self.header.clock.time);
        let at = Context { version: level.required, time, ..at };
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
            Body::Stamp(_) => {
                let is_due = |app: &A| app.next_deadline().is_some_and(|deadline| deadline <= time);
                let since = self.overdue_since.take().unwrap_or(time);
                if is_due(app) {
                    guarded(|| app.on_deadline(&at))
                        .map_err(|it| format!("`on_deadline`: {it}"))?;
                    self.overdue_since = is_due(app).then_some(since);
                }
                return Ok(Ok(None));
            }
            Body::Origin(first) => {
                // The program alone defines a state in memory, and a later build may begin otherwise.
                if !first.is_in_memory || self.resumed.is_some() {
                    self.compare_origin(app, &first)?;
                }
                self.header.origin = Some(first);
                return Ok(Ok(None));
            }
            Body::Check => {
                self.is_digest_due = true;
                return Ok(Ok(None));
            }
        };
        Ok(Ok(Some(Output::Reply(reply))))
    }

    /// Fails if the state differs from the first leader's, or if it is a joining database that may.
    fn compare_origin(&self, app: &A, first: &Origin) -> Result<()> {
        let own = match self.own_origin {
            Some(own) => Some(own),
            None => Origin::of(app)?,
        };
        if let Some(own) = own {
            own.check(first, false)?;
        }
        // Two empty databases can have different bytes. A joining one can wait for a snapshot, but
        // first voters have no other way to begin.
        let is_joining_database = self.own_origin.is_none() && self.resumed.is_some();
        if is_joining_database && !self.ignores_digest {
            let own = own.ok_or(
                "cannot compare this node's initial state with the first leader's, because \
                 `App::snapshot` fails; it must work before the first command too",
            )?;
            return own.check(first, true).map_err(|error| {
                // A restored node replays the log of its backup, and has no leader to ask.
                format!(
                    "{error}. If this node is the only voter and its state is known to be empty, \
                     start it with `Builder::ignore_snapshot_digest`, and take a snapshot"
                )
                .into()
            });
        }
        if own.is_some_and(|own| own.is_in_doubt(first)) {
            tracing::warn!(
                target: "quorate_node::app",
                "cannot verify that this node's initial state equals the first leader's; \
                 implement `App::digest`, or begin with one voter and let the others join"
            );
        }
        Ok(())
    }

    /// Moves past a batch of control records.
    pub(super) fn skip(&mut self, end: OffsetAndEpoch) -> Result<(), String> {
        self.header.digest = None;
        let committed = self.shared.clone().change(|app| self.commit(app, end));
        committed.map_err(|error| format!("cannot commit offset {}: {error}", end.offset))
    }

    pub(super) fn load(
        &mut self,
        id: OffsetAndEpoch,
        records: &mut dyn Iterator<Item = Bytes>,
    ) -> Result<(), String> {
        let loaded = self.shared.clone().change(|app| {
            let (level, mut reader) =
                SnapshotReader::open(records, &mut self.sessions, &mut self.header)?;
            level.check_version(self.version)?;
            // A first voter that is late has not seen the first record, and may have the only data.
            let own = self.own_origin.filter(|own| own.items > 0 && self.level == Level::FIRST);
            own.zip(self.header.origin).map_or(Ok(()), |(own, first)| own.check(&first, true))?;
            self.save_own_rows(app).map_err(|error| {
                format!(
                    "this node's state may have rows of its own, which cannot be saved, so its \
                     data is unchanged: {error}. Correct that, or move the state away, and start \
                     the node again"
                )
            })?;
            self.level = level;
            app.load(&mut reader)?;
            reader.finish()?;
            self.overdue_since = None;
            self.commit(app, id)?;
            self.is_unverified = false;
            self.deadlines.on_restored(self.header.compare_deadline(app, "`App::load`"));
            Ok(self.check_digest(app)?)
        });
        loaded.map_err(|error| format!("cannot load snapshot {id}: {error}"))
    }

    /// Saves a database that did not get its rows from this cluster, because they may be the only
    /// copy. A refusal would stop healthy nodes: an empty database can have items too.
    ///
    /// The header must be that of the snapshot to load, and the level still that of the state.
    fn save_own_rows(&self, app: &A) -> Result<()> {
        let Some(save) = self.save.as_ref().filter(|_| self.resumed.is_some()) else {
            return Ok(());
        };
        // Control records move the position too. A cluster with an origin has left the first level
        // before its first command.
        let has_no_command = self.position.offset == Offset::ZERO
            || self.level == Level::FIRST && self.header.origin.is_some();
        if !has_no_command && !self.is_unverified {
            return Ok(());
        }
        let own = match self.own_origin {
            Some(own) => own,
            None => Origin::of_view(app, guarded(|| app.snapshot())?)?,
        };
        if own.items == 0 || own.is_known_to(&self.header) {
            return Ok(());
        }
        let level = Level::new(LATEST_FORMAT, None);
        let view = guarded(|| app.snapshot())?;
        save(own.hash, view.into_records(level, &Header::default(), &Sessions::default()))
    }

    /// Checks a state that has applied nothing since it loaded a snapshot.
    pub(super) fn check_digest(&self, app: &A) -> Result<(), String> {
        let Err(error) = self.header.check(app) else { return Ok(()) };
        if self.ignores_digest {
            tracing::error!(target: "quorate_node::app", error, "ignoring a snapshot's digest");
            return Ok(());
        }
        Err(format!(
            "{error}. Do not restart the other nodes, which may have the only sound state. The \
             manual has the next steps under \"Detecting divergence\", and \
             `Builder::ignore_snapshot_digest` starts this node regardless"
        ))
    }

    pub(super) fn snapshot(&self) -> Option<SnapshotRecords> {
        let needs_digest = self.level.format > 2 || self.scratch.is_some();
        let (digest, snapshot) = self.shared.read(|app| {
            (needs_digest.then(|| header::digest(app)).flatten(), guarded(|| app.snapshot()))
        })?;
        let header = Header { digest: digest.map(|digest| (self.version, digest)), ..self.header };
        let header = header.with_deadline(self.version, self.deadline);
        let mut snapshot = snapshot.unwrap_or_else(Snapshot::failed);
        if let Some(scratch) = &self.scratch {
            snapshot = header.verify(snapshot, scratch.clone(), self.deadlines.clone());
        }
        Some(snapshot.into_records(self.level, &header, &self.sessions))
    }

    fn commit(&mut self, app: &mut A, position: OffsetAndEpoch) -> Result<()> {
        (self.position, self.deadline) = (position, app.next_deadline());
        let time = self.header.clock.time;
        self.overdue_since.take_if(|_| self.deadline.is_none_or(|deadline| time < deadline));
        self.deadlines.on_committed(time, self.overdue_since);
        let sessions = self.sessions.take_changes();
        if self.resumed.is_none() {
            return Ok(());
        }
        let mut entry = record::begin(match self.level.format {
            1 => record::POSITION,
            2 => record::POSITION_AND_LEVEL,
            _ => record::POSITION_AND_HEADER,
        });
        position.offset.0.encode(&mut entry)?;
        position.epoch.0.encode(&mut entry)?;
        if self.level.format > 2 {
            put_field(&self.header.with_deadline(self.version, self.deadline), &mut entry)?;
        }
        if self.level.format > 1 {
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

/// Restores the contents of a progress table, and returns its position and cluster id.
fn restore(
    entries: &[(u64, Vec<u8>)],
    cluster: &str,
    sessions: &mut Sessions,
    level: &mut Level,
    header: &mut Header,
) -> Result<(OffsetAndEpoch, String)> {
    let start = OffsetAndEpoch::new(Offset::ZERO, Epoch(0));
    let mut found = entries.is_empty().then(|| (start, cluster.to_owned()));
    for (key, entry) in entries {
        match (*key, record::split(entry)?) {
            (
                POSITION_KEY,
                (
                    kind @ (record::POSITION
                    | record::POSITION_AND_LEVEL
                    | record::POSITION_AND_HEADER),
                    mut fields,
                ),
            ) => {
                let offset = Offset(i64::from_be_bytes(take(&mut fields)?));
                let epoch = Epoch(i32::from_be_bytes(take(&mut fields)?));
                if kind == record::POSITION_AND_HEADER {
                    *header = Header::decode(take_field(&mut fields)?)?;
                }
                if kind != record::POSITION {
                    let cluster = take_field(&mut fields)?;
                    (*level, fields) = (Level::decode(kind, fields)?, cluster);
                }
                found = Some((OffsetAndEpoch::new(offset, epoch), String::decode(fields)?));
            }
            (1.., (record::SESSION, fields)) => sessions.restore(fields)?,
            _ => Err(format!("progress entry {key} is invalid"))?,
        }
    }
    found.ok_or_else(|| format!("progress entry {POSITION_KEY} is missing").into())
}
