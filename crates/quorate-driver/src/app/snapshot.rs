//! The snapshots of an [`App`](super::App).

use std::fmt;

use bytes::Bytes;

use super::error::guarded;
use super::sessions::Sessions;
use super::{Codec, Result, record};
use crate::SnapshotRecords;

/// A view of the state, as a sequence of items. Each must encode to less than 8 MiB.
pub struct Snapshot(Box<dyn Iterator<Item = Result<Vec<u8>>> + Send>);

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
        Snapshot(Box::new(items.into_iter().map(|item| {
            let mut record = record::begin(record::STATE);
            item?.encode(&mut record)?;
            Ok(record)
        })))
    }

    /// Appends the items of another snapshot, which may have another type.
    #[must_use]
    pub fn chain(self, other: Snapshot) -> Snapshot {
        Snapshot(Box::new(self.0.chain(other.0)))
    }

    pub(super) fn failed(reason: String) -> Snapshot {
        Snapshot::try_new([Err::<(), _>(reason.into())])
    }

    pub(super) fn into_records(mut self, sessions: &Sessions) -> SnapshotRecords {
        let state = std::iter::from_fn(move || match guarded(|| self.0.next().transpose()) {
            Ok(record) => record.map(Bytes::from),
            Err(error) => {
                tracing::error!(target: "quorate_node::app", ?error, "`App::snapshot` failed");
                // An empty record makes the snapshot worker discard the file and try again later.
                Some(Bytes::new())
            }
        });
        Box::new(sessions.records().chain(state).chain([record::begin(record::END).into()]))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

/// The items of a [`Snapshot`], in their original order.
pub struct SnapshotReader<'a> {
    records: &'a mut dyn Iterator<Item = Bytes>,
    /// The first record after the sessions, or `None` if the file ends early.
    next: Option<Bytes>,
}

impl<'a> SnapshotReader<'a> {
    /// Replaces the sessions, and returns a reader of the remaining records.
    pub(super) fn open(
        records: &'a mut dyn Iterator<Item = Bytes>,
        sessions: &mut Sessions,
    ) -> Result<SnapshotReader<'a>> {
        sessions.clear();
        loop {
            let next = records.next();
            match next.as_deref().map(record::split).transpose()? {
                Some((record::SESSION, fields)) => sessions.restore(fields)?,
                _ => return Ok(SnapshotReader { records, next }),
            }
        }
    }

    /// Decodes the next item.
    ///
    /// # Errors
    /// There is no further item, it does not decode, or the file is damaged.
    pub fn read<T: Codec>(&mut self) -> Result<T> {
        self.next_item()?.ok_or_else(|| "the snapshot has no further item".into())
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

    /// Checks that the whole snapshot was read.
    pub(super) fn finish(mut self) -> Result<()> {
        match self.next_item::<Bytes>()? {
            Some(_) => Err("it did not read all items of the snapshot".into()),
            None => Ok(()),
        }
    }

    fn next_item<T: Codec>(&mut self) -> Result<Option<T>> {
        let item = match record::split(self.next.as_deref().ok_or("the snapshot ends early")?)? {
            (record::STATE, fields) => T::decode(fields)?,
            (record::END, _) => return Ok(None),
            (kind, _) => Err(format!("unexpected record of kind {kind} in the snapshot"))?,
        };
        self.next = self.records.next();
        Ok(Some(item))
    }
}

impl fmt::Debug for SnapshotReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").finish_non_exhaustive()
    }
}
