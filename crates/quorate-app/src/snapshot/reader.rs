//! Reads the items of a snapshot.

use std::any::type_name;
use std::{fmt, io};

use bytes::{Buf as _, Bytes};

use crate::codec::{Mode, with_mode};
use crate::header::Header;
use crate::level::Level;
use crate::record::{self, PREFIX_LEN};
use crate::sessions::Sessions;
use crate::{Codec, Result};

/// The items of a [`Snapshot`](super::Snapshot), in their original order.
pub struct SnapshotReader<'a> {
    records: &'a mut dyn Iterator<Item = Bytes>,
    /// The first unread record, or `None` if the file ends early.
    next: Option<Bytes>,
    /// Whether that record continues an item that a stream has begun.
    is_inside_item: bool,
    mode: Mode,
    /// For the check: whether an item was read as a stream.
    pub(crate) has_streamed: bool,
}

impl<'a> SnapshotReader<'a> {
    pub(super) fn new(records: &'a mut dyn Iterator<Item = Bytes>) -> SnapshotReader<'a> {
        SnapshotReader {
            next: records.next(),
            records,
            is_inside_item: false,
            mode: Mode::Exact,
            has_streamed: false,
        }
    }

    /// Replaces the sessions and the header, and returns the level and a reader of the items.
    pub(crate) fn open(
        records: &'a mut dyn Iterator<Item = Bytes>,
        sessions: &mut Sessions,
        header: &mut Header,
    ) -> Result<(Level, SnapshotReader<'a>)> {
        let (mut level, mut reader) = (Level::FIRST, SnapshotReader::new(records));
        sessions.clear();
        *header = Header::default();
        loop {
            match reader.peek()? {
                (kind @ (record::LEVEL | record::LEVEL_3), fields) => {
                    level = Level::decode(kind, fields)?
                }
                (record::HEADER, fields) => {
                    let next = Header::decode(fields)?;
                    *header = Header { deadline: header.deadline.or(next.deadline), ..next };
                }
                (record::SESSION, fields) => sessions.restore(fields)?,
                _ => return Ok((level, SnapshotReader { mode: level.snapshot_mode(), ..reader })),
            }
            reader.next = reader.records.next();
        }
    }

    /// Decodes the next item.
    ///
    /// # Errors
    /// There is no further item, it does not decode, or the file is damaged.
    pub fn read<T: Codec>(&mut self) -> Result<T> {
        self.next_item()?.ok_or_else(|| NO_ITEM.into())
    }

    /// Decodes the remaining items. The iterator ends after its first error.
    pub fn records<T: Codec>(&mut self) -> impl Iterator<Item = Result<T>> + use<'_, 'a, T> {
        let mut has_failed = false;
        std::iter::from_fn(move || {
            let item = if has_failed { None } else { self.next_item().transpose() }?;
            has_failed = item.is_err();
            Some(item)
        })
    }

    /// Returns the bytes of the next item, without holding them all in memory. What the caller
    /// leaves unread is skipped.
    ///
    /// # Errors
    /// There is no further item, or the file is damaged.
    pub fn stream(&mut self) -> Result<impl io::Read + use<'_, 'a>> {
        if !self.has_next()? {
            return Err(NO_ITEM.into());
        }
        self.has_streamed = true;
        Ok(Stream { part: self.take_part()?, reader: self })
    }

    /// Whether there is a further item.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn has_next(&mut self) -> Result<bool> {
        while self.is_inside_item {
            self.take_part()?;
        }
        Ok(self.peek()?.0 != record::END)
    }

    /// Checks that the whole snapshot was read.
    pub(crate) fn finish(mut self) -> Result<()> {
        match self.has_next()? {
            true => Err("it did not read all items of the snapshot".into()),
            false => Ok(()),
        }
    }

    fn peek(&self) -> Result<(u8, &[u8])> {
        record::split(self.next.as_deref().ok_or("the snapshot ends early")?)
    }

    fn take_part(&mut self) -> Result<Bytes> {
        self.is_inside_item = match self.peek()?.0 {
            record::PART => true,
            record::STATE => false,
            kind => Err(format!("unexpected record of kind {kind} in the snapshot"))?,
        };
        let record = std::mem::replace(&mut self.next, self.records.next());
        Ok(record.map(|record| record.slice(PREFIX_LEN..)).unwrap_or_default())
    }

    /// An item that does not decode stays the next one.
    fn next_item<T: Codec>(&mut self) -> Result<Option<T>> {
        if !self.has_next()? {
            return Ok(None);
        }
        let mut whole = None;
        while let (kind, fields) = self.peek()?
            && (kind != record::STATE || whole.is_some())
        {
            let joined = whole.get_or_insert_with(|| record::begin(record::STATE));
            joined.extend_from_slice(fields);
            match kind {
                record::PART => self.next = self.records.next(),
                record::STATE => self.next = whole.take().map(Bytes::from),
                _ => Err(format!("unexpected record of kind {kind} in the snapshot"))?,
            }
        }
        let item = with_mode(self.mode, || T::decode(self.peek()?.1));
        let item = item.map_err(|error| format!("an item is no {}: {error}", type_name::<T>()))?;
        self.next = self.records.next();
        Ok(Some(item))
    }
}

const NO_ITEM: &str = "the snapshot has no further item";

impl fmt::Debug for SnapshotReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").finish_non_exhaustive()
    }
}

struct Stream<'r, 'a> {
    reader: &'r mut SnapshotReader<'a>,
    part: Bytes,
}

impl io::Read for Stream<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty() && self.reader.is_inside_item {
            self.part = self.reader.take_part().map_err(io::Error::other)?;
        }
        let len = (&self.part[..]).read(buffer)?;
        self.part.advance(len);
        Ok(len)
    }
}
