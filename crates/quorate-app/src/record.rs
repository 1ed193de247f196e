//! The records of the log. `format.md` describes them.

use bytes::Bytes;

use super::codec::{Mode, take, with_mode};
use super::error::guarded;
use super::level::Level;
use super::origin::Origin;
use super::{App, Codec, Result, SessionId, WriteError};

const MAGIC: u8 = b'Q';

const COMMAND: u8 = 1;
const OPEN_SESSION: u8 = 2;
const SESSION_COMMAND: u8 = 3;
pub(super) const SESSION: u8 = 4;
pub(super) const STATE: u8 = 5;
pub(super) const END: u8 = 6;
pub(super) const POSITION: u8 = 7;
pub(super) const LEVEL: u8 = 8;
pub(super) const CHECK: u8 = 9;
const REQUIREMENT: u8 = 10;
pub(super) const PART: u8 = 11;
pub(super) const POSITION_AND_LEVEL: u8 = 12;
pub(super) const LEVEL_3: u8 = 13;
pub(super) const STAMP: u8 = 14;
pub(super) const ORIGIN: u8 = 15;
pub(super) const HEADER: u8 = 16;
pub(super) const POSITION_AND_HEADER: u8 = 17;

pub(super) const PREFIX_LEN: usize = 3;
/// The end of the writer's id and the number of the write.
const IDS_END: usize = PREFIX_LEN + 16;
const MAX_SESSIONS: u32 = 1 << 20;

/// The format that introduced a kind. Its records carry that number in every later format too.
pub(super) fn format_of(kind: u8) -> u8 {
    match kind {
        ..LEVEL => 1,
        LEVEL_3..=POSITION_AND_HEADER => 3,
        _ => 2,
    }
}

/// Starts a record of this kind.
pub(super) fn begin(kind: u8) -> Vec<u8> {
    let mut record = Vec::with_capacity(128);
    record.extend_from_slice(&[MAGIC, format_of(kind), kind]);
    record
}

/// Returns a record whose fields are one value of the library.
pub(super) fn with_value(kind: u8, value: &impl Codec) -> Bytes {
    let mut record = begin(kind);
    value.encode(&mut record).expect("integers have an encoding");
    record.into()
}

/// Splits a record into its kind and its fields.
pub(super) fn split(record: &[u8]) -> Result<(u8, &[u8])> {
    match record {
        [MAGIC, format, kind, fields @ ..] if *format == format_of(*kind) => Ok((*kind, fields)),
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
    /// The version of the application that its command requires.
    pub(super) required: u32,
    pub(super) body: Body<'a>,
}

pub(super) enum Body<'a> {
    Command(&'a [u8]),
    OpenSession { limit: u32 },
    SessionCommand { session: SessionId, sequence: u64, command: &'a [u8] },
    Level(Level),
    Check,
    Stamp(u64),
    Origin(Origin),
}

impl Record<'_> {
    pub(super) fn parse(record: &[u8]) -> Result<Record<'_>> {
        let (mut kind, mut fields) = split(record)?;
        let of_leader = |body| Ok(Record { writer: 0, number: 0, required: 0, body });
        match kind {
            LEVEL | LEVEL_3 => return of_leader(Body::Level(Level::decode(kind, fields)?)),
            STAMP => return of_leader(Body::Stamp(Codec::decode(fields)?)),
            ORIGIN => return of_leader(Body::Origin(Codec::decode(fields)?)),
            CHECK => return of_leader(Body::Check),
            _ => {}
        }
        let (writer, number) = (integer(&mut fields)?, integer(&mut fields)?);
        let mut required = 0;
        if kind == REQUIREMENT {
            required = u32::from_be_bytes(take(&mut fields)?);
            [kind] = take(&mut fields)?;
            if required == 0 {
                return Err("a required version starts at 1".into());
            }
        }
        let body = match kind {
            COMMAND => Body::Command(fields),
            OPEN_SESSION => match u32::decode(fields)? {
                limit @ 1..=MAX_SESSIONS => Body::OpenSession { limit },
                limit => Err(format!("max_sessions is {limit}, not from 1 to {MAX_SESSIONS}"))?,
            },
            SESSION_COMMAND => match (SessionId(integer(&mut fields)?), integer(&mut fields)?) {
                (_, 0) => Err("the sequence numbers of a session start at 1")?,
                (session, sequence) => Body::SessionCommand { session, sequence, command: fields },
            },
            _ => Err(format!("record kind {kind} is unknown; upgrade this node"))?,
        };
        Ok(Record { writer, number, required, body })
    }

    /// Checks that a replica can decode the record. One that it cannot would stop every replica.
    fn check<C: Codec>(&self, mode: Mode) -> Result<()> {
        match self.body {
            Body::Command(command) | Body::SessionCommand { command, .. } => {
                with_mode(mode, || C::decode(command).map(drop))
            }
            Body::OpenSession { .. } => Ok(()),
            Body::Level(_) | Body::Check | Body::Stamp(_) | Body::Origin(_) => {
                Err("only a leader writes this record".into())
            }
        }
    }
}

fn integer(fields: &mut &[u8]) -> Result<u64> {
    take(fields).map(u64::from_be_bytes)
}

/// Checks a record from the network, on a leader whose application has this version.
pub(super) fn validate<C: Codec>(record: &[u8], level: Level, version: u32) -> Result<(), String> {
    guarded(|| {
        let record = Record::parse(record)?;
        if record.required > if level.format == 1 { 0 } else { version } {
            Err(format!("version {} is not available; upgrade all nodes first", record.required))?;
        }
        // The format can change before the record is appended, so both rules must accept it.
        if level.format == 1 {
            record.check::<C>(Mode::Format1Log)?;
        }
        record.check::<C>(Mode::Exact)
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

    /// Like [`command`](Proposal::command), with the version that the command requires.
    pub fn of<A: App>(
        command: &A::Command,
        session: Option<(SessionId, u64)>,
    ) -> Result<Proposal, WriteError> {
        let Proposal(mut record) = Proposal::command(command, session)?;
        let required = A::required_version(command);
        if required > 0 {
            let requirement = [&required.to_be_bytes()[..], &[record[PREFIX_LEN - 1]]].concat();
            record.splice(IDS_END..IDS_END, requirement);
            record[..PREFIX_LEN].copy_from_slice(&begin(REQUIREMENT));
        }
        Ok(Proposal(record))
    }

    /// The version that the command requires.
    pub fn required(&self) -> u32 {
        Record::parse(&self.0).map_or(0, |record| record.required)
    }

    /// Checks that the command also decodes by the rules of format 1.
    pub fn check_format_1<C: Codec>(&self) -> Result<(), WriteError> {
        let checked = guarded(|| Record::parse(&self.0)?.check::<C>(Mode::Format1Log));
        checked.map_err(WriteError::Invalid)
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
        let encoded = guarded(|| {
            with_mode(Mode::Exact, || fields(&mut record))?;
            Record::parse(&record)?.check::<C>(Mode::Exact)
        });
        encoded.map_err(WriteError::Invalid)?;
        Ok(Proposal(record))
    }

    /// The size of the record in bytes.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Whether a second copy in the log does no harm.
    pub(super) fn is_repeatable(&self) -> bool {
        Record::parse(&self.0).is_ok_and(|record| !matches!(record.body, Body::Command(_)))
    }

    pub(super) fn into_record(mut self, writer: u64, number: u64) -> Bytes {
        self.0[PREFIX_LEN..][..8].copy_from_slice(&writer.to_be_bytes());
        self.0[PREFIX_LEN + 8..][..8].copy_from_slice(&number.to_be_bytes());
        self.0.into()
    }
}
