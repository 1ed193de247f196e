//! The records of the log. `format.md` describes them.

use bytes::Bytes;

use super::codec::take;
use super::error::guarded;
use super::{Codec, Result, SessionId, WriteError};

const MAGIC: u8 = b'Q';
const VERSION: u8 = 1;

const COMMAND: u8 = 1;
const OPEN_SESSION: u8 = 2;
const SESSION_COMMAND: u8 = 3;
pub(super) const SESSION: u8 = 4;
pub(super) const STATE: u8 = 5;
pub(super) const END: u8 = 6;
pub(super) const POSITION: u8 = 7;

const PREFIX_LEN: usize = 3;
const MAX_SESSIONS: u32 = 1 << 20;

/// Starts a record of this kind.
pub(super) fn begin(kind: u8) -> Vec<u8> {
    let mut record = Vec::with_capacity(128);
    record.extend_from_slice(&[MAGIC, VERSION, kind]);
    record
}

/// Splits a record into its kind and its fields.
pub(super) fn split(record: &[u8]) -> Result<(u8, &[u8])> {
    match record {
        [MAGIC, VERSION, kind, fields @ ..] => Ok((*kind, fields)),
        [MAGIC, version, _, ..] => {
            Err(format!("record format {version} is unknown; upgrade this node").into())
        }
        _ => Err("the record was not written by an App".into()),
    }
}

/// A record of the log.
pub(super) struct Record<'a> {
    pub(super) writer: u64,
    pub(super) number: u64,
    pub(super) body: Body<'a>,
}

pub(super) enum Body<'a> {
    Command(&'a [u8]),
    OpenSession { limit: u32 },
    SessionCommand { session: SessionId, sequence: u64, command: &'a [u8] },
}

impl Record<'_> {
    pub(super) fn parse(record: &[u8]) -> Result<Record<'_>> {
        let (kind, mut fields) = split(record)?;
        let mut integer = || take(&mut fields).map(u64::from_be_bytes);
        let (writer, number) = (integer()?, integer()?);
        let body = match kind {
            COMMAND => Body::Command(fields),
            OPEN_SESSION => match u32::decode(fields)? {
                limit @ 1..=MAX_SESSIONS => Body::OpenSession { limit },
                limit => Err(format!("max_sessions is {limit}, not from 1 to {MAX_SESSIONS}"))?,
            },
            SESSION_COMMAND => match (SessionId(integer()?), integer()?) {
                (_, 0) => Err("the sequence numbers of a session start at 1")?,
                (session, sequence) => Body::SessionCommand { session, sequence, command: fields },
            },
            _ => Err(format!("record kind {kind} is unknown; upgrade this node"))?,
        };
        Ok(Record { writer, number, body })
    }
}

/// Checks that a replica can decode a record. One that it cannot would stop every replica.
pub(super) fn validate<C: Codec>(record: &[u8]) -> Result<(), String> {
    guarded(|| match Record::parse(record)?.body {
        Body::Command(command) | Body::SessionCommand { command, .. } => {
            C::decode(command).map(drop)
        }
        Body::OpenSession { .. } => Ok(()),
    })
}

/// A valid record that a [`Writer`](super::Writer) has not numbered yet.
#[derive(Clone, Debug)]
pub struct Proposal(Vec<u8>);

impl Proposal {
    /// Encodes a command, with its session and sequence number if it has them.
    ///
    /// # Errors
    /// The command does not survive encoding and decoding, or the sequence number is 0.
    pub fn command<C: Codec>(
        command: &C,
        session: Option<(SessionId, u64)>,
    ) -> Result<Proposal, WriteError> {
        let kind = if session.is_some() { SESSION_COMMAND } else { COMMAND };
        Proposal::new::<C>(kind, |record| {
            if let Some((session, sequence)) = session {
                session.0.encode(record)?;
                sequence.encode(record)?;
            }
            command.encode(record)
        })
    }

    /// Encodes the opening of a session, which evicts the sessions beyond `limit`.
    ///
    /// # Errors
    /// The limit is out of range.
    pub fn open_session(limit: u32) -> Result<Proposal, WriteError> {
        Proposal::new::<()>(OPEN_SESSION, |record| limit.encode(record))
    }

    fn new<C: Codec>(
        kind: u8,
        fields: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<Proposal, WriteError> {
        let mut record = begin(kind);
        record.extend_from_slice(&[0; 16]);
        guarded(|| fields(&mut record))
            .and_then(|()| validate::<C>(&record))
            .map_err(WriteError::Invalid)?;
        Ok(Proposal(record))
    }

    /// The size of the record in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Whether a second copy in the log does no harm.
    pub(super) fn is_repeatable(&self) -> bool {
        self.0[PREFIX_LEN - 1] != COMMAND
    }

    pub(super) fn into_record(mut self, writer: u64, number: u64) -> Bytes {
        self.0[PREFIX_LEN..][..8].copy_from_slice(&writer.to_be_bytes());
        self.0[PREFIX_LEN + 8..][..8].copy_from_slice(&number.to_be_bytes());
        self.0.into()
    }
}
