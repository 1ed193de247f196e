//! The table of sessions, which is part of the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use quorate_core::Offset;

use super::codec::{take, with_mode};
use super::level::Level;
use super::{Codec, Result, WriteError, record};

// These limits decide which commands are applied, so they belong to the stored format.
const MAX_REPLY_BYTES: usize = 1 << 20;
const MAX_TOTAL_BYTES: usize = 16 << 20;
/// In format 2, replies of up to this size are dropped only after all larger ones.
const SMALL_REPLY_BYTES: usize = 1 << 10;

/// Identifies a session on every node of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    sequence: u64,
    used: Offset,
    reply: Option<Bytes>,
}

impl Session {
    pub(super) fn encode(&self, id: SessionId) -> Vec<u8> {
        let mut out = record::begin(record::SESSION);
        out.extend_from_slice(&id.0.to_be_bytes());
        out.extend_from_slice(&self.sequence.to_be_bytes());
        out.extend_from_slice(&self.used.0.to_be_bytes());
        out.push(u8::from(self.reply.is_some()));
        out.extend_from_slice(self.reply.as_deref().unwrap_or_default());
        out
    }

    fn reply_bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, Bytes::len)
    }

    /// Its place in the order in which replies are dropped.
    fn reply_rank(&self) -> (bool, Offset) {
        (self.reply_bytes() <= SMALL_REPLY_BYTES, self.used)
    }
}

#[derive(Debug, Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    by_use: BTreeMap<Offset, SessionId>,
    by_reply: BTreeMap<(bool, Offset), SessionId>,
    reply_bytes: usize,
    changed: BTreeSet<SessionId>,
}

impl Sessions {
    pub(super) fn open(&mut self, at: Offset, limit: u32) -> SessionId {
        let id = SessionId(at.0.cast_unsigned());
        self.insert(id, Session { sequence: 0, used: at, reply: None });
        self.evict(usize::try_from(limit).unwrap_or(usize::MAX));
        id
    }

    /// Returns `None` if the command is new and must be applied. Otherwise returns the reply of its
    /// first application.
    pub(super) fn check(&self, id: SessionId, sequence: u64) -> Result<Option<&[u8]>, WriteError> {
        let session = self.sessions.get(&id).ok_or(WriteError::SessionExpired(id))?;
        if sequence > session.sequence {
            Ok(None)
        } else if sequence == session.sequence {
            session.reply.as_deref().map(Some).ok_or(WriteError::ReplyNotKept)
        } else {
            Err(WriteError::Superseded { latest: session.sequence })
        }
    }

    pub(super) fn on_applied(
        &mut self,
        id: SessionId,
        sequence: u64,
        at: Offset,
        reply: &impl Codec,
        level: Level,
    ) {
        // The command is committed, so a reply without an encoding must not stop the replicas.
        let mut encoded = Vec::new();
        let is_encoded = with_mode(level.log_mode(), || reply.encode(&mut encoded).is_ok());
        let is_kept = is_encoded && encoded.len() <= MAX_REPLY_BYTES;
        let reply = is_kept.then(|| Bytes::copy_from_slice(&encoded));
        self.insert(id, Session { sequence, used: at, reply });
        // Format 1 evicts whole sessions instead.
        while level.format > 1
            && self.reply_bytes > MAX_TOTAL_BYTES
            && let Some((_, id)) = self.by_reply.pop_first()
        {
            self.insert(id, Session { reply: None, ..self.sessions[&id] });
        }
        self.evict(usize::MAX);
    }

    /// Adds a session from the fields of its record.
    pub(super) fn restore(&mut self, mut fields: &[u8]) -> Result<()> {
        let id = SessionId(u64::from_be_bytes(take(&mut fields)?));
        let sequence = u64::from_be_bytes(take(&mut fields)?);
        let used = Offset(i64::from_be_bytes(take(&mut fields)?));
        self.insert(id, Session { sequence, used, reply: Codec::decode(fields)? });
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        let mut changed = std::mem::take(&mut self.changed);
        changed.extend(self.sessions.keys());
        *self = Sessions { changed, ..Sessions::default() };
    }

    /// The records of all sessions as they are now.
    pub(super) fn records(&self) -> impl Iterator<Item = Bytes> + Send + use<> {
        self.sessions.clone().into_iter().map(|(id, session)| session.encode(id).into())
    }

    /// The entries of the progress table that have changed since the last call.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = (u64, Option<Vec<u8>>)> + '_ {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|id| (id.0, self.sessions.get(&id).map(|session| session.encode(id))))
    }

    fn insert(&mut self, id: SessionId, session: Session) {
        self.remove(id);
        self.by_use.insert(session.used, id);
        if session.reply_bytes() > 0 {
            self.by_reply.insert(session.reply_rank(), id);
        }
        self.reply_bytes += session.reply_bytes();
        self.sessions.insert(id, session);
    }

    fn remove(&mut self, id: SessionId) {
        self.changed.insert(id);
        if let Some(session) = self.sessions.remove(&id) {
            self.by_use.remove(&session.used);
            self.by_reply.remove(&session.reply_rank());
            self.reply_bytes -= session.reply_bytes();
        }
    }

    fn evict(&mut self, limit: usize) {
        while (self.sessions.len() > limit || self.reply_bytes > MAX_TOTAL_BYTES)
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_that_a_snapshot_replaces_are_deleted_from_the_progress_table() {
        let mut sessions = Sessions::default();
        sessions.open(Offset(7), 10);
        assert_eq!(sessions.take_changes().count(), 1);
        sessions.clear();
        assert_eq!(Vec::from_iter(sessions.take_changes()), [(7, None)]);
    }
}
