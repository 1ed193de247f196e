//! The snapshots of an [`App`](super::App).
//!
//! An item is a `STATE` record, preceded by `PART` records if it is a stream. Only
//! [`Snapshot::into_records`] fits these to the size limit of a record.

mod reader;
mod threads;

use std::{fmt, io, iter};

use bytes::Bytes;
use quorate_storage::SnapshotContent;

pub use self::reader::SnapshotReader;
pub use self::threads::SnapshotWriter;
use super::codec::{Mode, with_mode};
use super::error::guarded;
use super::header::Header;
use super::level::Level;
use super::record::{self, PREFIX_LEN};
use super::sessions::Sessions;
use super::{Codec, Result};
use quorate_driver::SnapshotRecords;
use quorate_driver::failure;

/// The size of one part of a stream or a large item.
const PART_BYTES: usize = 1 << 20;

type Records = Box<dyn Iterator<Item = Result<Bytes>> + Send>;

/// A view of the state, as a sequence of items of any size.
///
/// The node decodes each item after it has encoded it. If that fails, it discards the snapshot and
/// keeps its log.
pub struct Snapshot(Records);

impl Snapshot {
    /// Creates a snapshot of these items, such as the entries of a cloned map.
    pub fn new<T: Codec + 'static>(
        items: impl IntoIterator<Item = T, IntoIter: Send + 'static>,
    ) -> Snapshot {
        Snapshot::try_new(items.into_iter().map(Ok))
    }

    /// Creates a snapshot from items that can fail, such as the rows of a read transaction. The
    /// first error discards the snapshot.
    pub fn try_new<T: Codec>(
        items: impl IntoIterator<Item = Result<T>, IntoIter: Send + 'static>,
    ) -> Snapshot {
        Snapshot(Box::new(items.into_iter().map(|item| encode_item(&item?))))
    }

    /// Creates a snapshot that `write` produces later, on a thread of its own, so a cursor can
    /// borrow a connection that the closure owns. The node holds only a few MiB of it in memory.
    ///
    /// Commands are applied meanwhile. So begin the read transaction or make the checkpoint
    /// **before** this call, and move it into the closure.
    pub fn write(
        write: impl FnOnce(&mut SnapshotWriter) -> Result<()> + Send + 'static,
    ) -> Snapshot {
        Snapshot(threads::write(write))
    }

    /// Creates a snapshot of one item: the bytes of `source`, such as a file that no longer
    /// changes. Load it with [`SnapshotReader::stream`].
    ///
    /// Nodes cannot tell from one item whether they begin with equal states. So begin with one
    /// voter and let the others join, or implement [`App::digest`](super::App::digest).
    ///
    /// A joining database that may have rows of its own is saved in the node's directory before a
    /// snapshot replaces it. To keep it in place instead, let [`App::load`](super::App::load) fail.
    pub fn stream(mut source: impl io::Read + Send + 'static) -> Snapshot {
        Snapshot::write(move |out| {
            out.stream(|stream| Ok(io::copy(&mut source, stream).map(drop)?))
        })
    }

    /// Appends the items of another snapshot, which may have another type.
    #[must_use]
    pub fn chain(self, other: Snapshot) -> Snapshot {
        Snapshot(Box::new(self.0.chain(other.0)))
    }

    /// Adds a trial load, which reads the items on its own thread while they are written. The
    /// snapshot is discarded unless `load` reads them all and succeeds. Use it for streams, whose
    /// content the node cannot check, or to prove that [`App::load`](super::App::load) matches.
    #[must_use]
    pub fn verify(
        self,
        load: impl FnOnce(&mut SnapshotReader<'_>) -> Result<()> + Send + 'static,
    ) -> Snapshot {
        Snapshot(threads::verify(self.0, load))
    }

    pub(super) fn failed(reason: String) -> Snapshot {
        Snapshot::try_new([Err::<(), _>(reason.into())])
    }

    pub(super) fn items(self) -> impl Iterator<Item = Result<Bytes>> {
        self.0
    }

    pub(super) fn into_records(
        mut self,
        level: Level,
        header: &Header,
        sessions: &Sessions,
    ) -> SnapshotRecords {
        let can_split = level.format > 1;
        let mut has_failed = false;
        let state = iter::from_fn(move || {
            let next = || if can_split { self.0.next().transpose() } else { joined(&mut self.0) };
            let next = if has_failed { None } else { guarded(next).transpose() }?;
            has_failed = next.is_err();
            Some(next)
        });
        let state = state.flat_map(|record| {
            let failure = record.as_ref().err().map(|reason| failure(reason));
            record.into_iter().flat_map(split).chain(failure.into_iter().flatten())
        });
        let header = (level.format > 2).then(|| header.records()).into_iter().flatten();
        let level = can_split.then(|| level.record()).into_iter().chain(header);
        Box::new(level.chain(sessions.records()).chain(state).chain([end()]))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

fn end() -> Bytes {
    record::begin(record::END).into()
}

fn encode_item<T: Codec>(item: &T) -> Result<Bytes> {
    let mut record = record::begin(record::STATE);
    with_mode(Mode::Exact, || -> Result<()> {
        item.encode(&mut record).map_err(|error| format!("cannot encode an item: {error}"))?;
        let decoded = T::decode(&record[PREFIX_LEN..]).map(drop);
        Ok(decoded.map_err(|error| format!("an item could not be loaded again: {error}"))?)
    })?;
    Ok(record.into())
}

fn with_prefix(kind: u8, fields: &[u8]) -> Bytes {
    [&record::begin(kind)[..], fields].concat().into()
}

/// Splits an item that does not fit into one record.
fn split(mut record: Bytes) -> impl Iterator<Item = Bytes> {
    let whole =
        (record.len() <= SnapshotContent::MAX_RECORD_BYTES).then(|| std::mem::take(&mut record));
    let mut rest = record.slice(PREFIX_LEN.min(record.len())..);
    whole.into_iter().chain(iter::from_fn(move || {
        let part = rest.split_to(PART_BYTES.min(rest.len()));
        let kind = if rest.is_empty() { record::STATE } else { record::PART };
        (!part.is_empty()).then(|| with_prefix(kind, &part))
    }))
}

/// Returns the next item as one record, because format 1 has no parts.
fn joined(records: &mut Records) -> Result<Option<Bytes>> {
    let mut parts = Vec::new();
    for record in records {
        let record = record?;
        if parts.len() + record.len() > SnapshotContent::MAX_RECORD_BYTES {
            return Err("an item of 8 MiB or more needs stored format 2, which begins when all \
                        nodes run this release"
                .into());
        }
        match record::split(&record)? {
            (record::PART, part) => parts.extend_from_slice(part),
            _ if parts.is_empty() => return Ok(Some(record)),
            (_, last) => return Ok(Some(with_prefix(record::STATE, &[&parts, last].concat()))),
        }
    }
    Ok(None)
}
