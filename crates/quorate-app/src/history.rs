//! The snapshot of a backup, or of a recovered cluster: an earlier snapshot and the log after it.
//!
//! A tool cannot run the application, so it cannot apply that log. Each replica does so when it
//! loads the snapshot, with the original offsets, so that replies and session ids stay the same.
//! The records of the earlier snapshot are opaque, and can be such a history themselves.

mod truncation;

use std::iter::Peekable;

use bytes::Bytes;
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::batch::Batch;

pub use self::truncation::{Truncation, TruncationError};
use super::codec::take;
use super::record::{Body, Record};
use super::state::State;
use super::{App, StateError};
use quorate_driver::CommittedBatch;
use quorate_driver::FAILURE_PREFIX;

const MAGIC: u8 = b'Q';
const VERSION: u8 = 2;
const BEGIN: u8 = 128;
const PART: u8 = 129;
const LAST_PART: u8 = 130;
const END: u8 = 131;
const PREFIX_LEN: usize = 3;

const PART_BYTES: usize = 1 << 19;
const MAX_BATCH_BYTES: usize = 16 << 20;

/// The first record. The records of the snapshot `base` follow, unless that is at offset 0.
pub fn begin(base: OffsetAndEpoch) -> Bytes {
    record(BEGIN, &[&base.offset.0.to_be_bytes()[..], &base.epoch.0.to_be_bytes()].concat())
}

/// The records that hold the next batch of the log.
pub fn log_batch(batch: &Batch) -> Vec<Bytes> {
    let (parts, count) =
        (batch.bytes().chunks(PART_BYTES), batch.bytes().len().div_ceil(PART_BYTES));
    let kind = |number| if number == count { LAST_PART } else { PART };
    parts.zip(1..).map(|(part, number)| record(kind(number), part)).collect()
}

/// The last record.
pub fn end() -> Bytes {
    record(END, &[])
}

/// Whether a node with an [`App`] may have written this record of a log or a snapshot.
pub fn is_app_record(record: &[u8]) -> bool {
    record.first() == Some(&MAGIC)
}

/// Whether this record of a log is a client's write. One that cannot be parsed may be.
pub fn is_write(record: &[u8]) -> bool {
    !Record::parse(record).is_ok_and(|record| {
        matches!(record.body, Body::Level(_) | Body::Check | Body::Stamp(_) | Body::Origin(_))
    })
}

/// Turns the two records with which a snapshot reports its failure into an error.
pub fn with_failures(
    mut records: impl Iterator<Item = Bytes>,
) -> impl Iterator<Item = Result<Bytes, String>> {
    std::iter::from_fn(move || match records.next()? {
        record if record.is_empty() => {
            let reason = records.next().unwrap_or_default();
            let reason = reason.strip_prefix(FAILURE_PREFIX).unwrap_or_default();
            Some(Err(String::from_utf8_lossy(reason).into_owned()))
        }
        record => Some(Ok(record)),
    })
}

fn record(kind: u8, fields: &[u8]) -> Bytes {
    [&[MAGIC, VERSION, kind], fields].concat().into()
}

fn kind(record: &[u8]) -> Option<u8> {
    match record {
        [MAGIC, VERSION, kind @ BEGIN..=END, ..] => Some(*kind),
        _ => None,
    }
}

/// Loads the snapshot `id`, whether or not it holds a history.
///
/// A state on disk commits each step at its original position, so it resumes after a crash. It is
/// kept if it is within the history. If it is ahead or differs, it is neither used nor replaced,
/// because it may be the only copy of later commands.
pub(super) fn load<A: App>(
    state: &mut State<A>,
    id: OffsetAndEpoch,
    records: &mut dyn Iterator<Item = Bytes>,
) -> Result<(), String> {
    let failed = |reason: &str| format!("cannot load snapshot {id}: {reason}");
    let (mut records, mut outer, mut at) = (records.peekable(), Vec::new(), id);
    while let Some(record) = records.next_if(|record| kind(record) == Some(BEGIN)) {
        outer.push(at);
        at = position(&record[PREFIX_LEN..]).ok_or_else(|| failed("a position is invalid"))?;
    }
    if outer.is_empty() {
        return state.load(id, &mut records);
    }
    let mut base = std::iter::from_fn(|| records.next_if(|record| kind(record).is_none()));
    if state.position.offset < at.offset {
        state.load(at, &mut base)?;
    }
    base.for_each(drop);
    while let Some(&end) = outer.last() {
        let is_next = state.position == at;
        let batch = next_batch(&mut records).map_err(|reason| failed(&reason))?;
        at = match &batch {
            Some(it) => OffsetAndEpoch::new(Offset(it.end_offset()), Epoch(it.leader_epoch())),
            None => outer.pop().unwrap_or(end),
        };
        match batch.and_then(CommittedBatch::new) {
            // No write of this process is in it, so there are no results.
            Some(batch) if is_next => drop(state.apply(&batch, 0)?),
            None if is_next => state.skip(at)?,
            _ => {}
        }
    }
    match state.position == id {
        true => Ok(()),
        false => Err(StateError::AheadOfLog { applied: state.position.offset }.to_string()),
    }
}

fn position(mut fields: &[u8]) -> Option<OffsetAndEpoch> {
    let offset = Offset(i64::from_be_bytes(take(&mut fields).ok()?));
    Some(OffsetAndEpoch::new(offset, Epoch(i32::from_be_bytes(take(&mut fields).ok()?))))
}

/// Returns `None` at the end of a history.
fn next_batch(
    records: &mut Peekable<impl Iterator<Item = Bytes>>,
) -> Result<Option<Batch>, String> {
    let mut bytes = Vec::new();
    loop {
        let record = records.next().ok_or("the snapshot ends early")?;
        if kind(&record) == Some(END) && bytes.is_empty() {
            return Ok(None);
        }
        if let Some(batch) = add_part(&mut bytes, &record)? {
            return Ok(Some(batch));
        }
    }
}

/// Collects the parts of a batch in `bytes`, and returns the batch after its last part.
fn add_part(bytes: &mut Vec<u8>, record: &[u8]) -> Result<Option<Batch>, String> {
    let kind = match kind(record) {
        Some(kind @ (PART | LAST_PART)) if bytes.len() < MAX_BATCH_BYTES => kind,
        _ => return Err("its log has an unexpected record".to_owned()),
    };
    bytes.extend_from_slice(&record[PREFIX_LEN..]);
    (kind == LAST_PART).then(|| parse(&Bytes::from(std::mem::take(bytes)))).transpose()
}

fn parse(bytes: &Bytes) -> Result<Batch, String> {
    Batch::parse(bytes).map(|(batch, _)| batch).map_err(|error| error.to_string())
}
