//! Runs the closures of a snapshot, which push or pull its records, beside the node's iterator.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::{fmt, io, iter, mem};

use bytes::Bytes;

use super::{PART_BYTES, Records, SnapshotReader, encode_item, end};
use crate::error::guarded;
use crate::{Codec, Result, record};

/// The size of the records that pass between two threads at once.
const GROUP_BYTES: usize = 256 << 10;
const DISCARDED: &str = "the snapshot was discarded";

/// Takes the items of a snapshot. See [`Snapshot::write`](super::Snapshot::write).
///
/// Its methods block while the disk is behind. After an error, the snapshot is discarded.
pub struct SnapshotWriter {
    records: Groups,
    failure: Option<String>,
}

impl SnapshotWriter {
    /// Adds an item, which [`SnapshotReader::read`] returns.
    ///
    /// # Errors
    /// The item does not survive encoding and decoding, or the node has discarded the snapshot.
    pub fn item<T: Codec>(&mut self, item: &T) -> Result<()> {
        self.add(|records| records.push(encode_item(item)?))
    }

    /// Adds an item of the bytes that `write` writes, which [`SnapshotReader::stream`] returns. The
    /// stream is buffered.
    ///
    /// # Errors
    /// `write` fails, or the node has discarded the snapshot.
    pub fn stream(&mut self, write: impl FnOnce(&mut dyn io::Write) -> Result<()>) -> Result<()> {
        self.add(|records| {
            let mut stream = Stream { records, part: record::begin(record::PART) };
            write(&mut stream)?;
            stream.records.push(super::with_prefix(record::STATE, record::split(&stream.part)?.1))
        })
    }

    fn add(&mut self, add: impl FnOnce(&mut Groups) -> Result<()>) -> Result<()> {
        if self.failure.is_none() {
            self.failure = guarded(|| add(&mut self.records)).err();
        }
        self.failure.clone().map_or(Ok(()), |failure| Err(failure.into()))
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").finish_non_exhaustive()
    }
}

struct Stream<'a> {
    records: &'a mut Groups,
    part: Vec<u8>,
}

impl io::Write for Stream<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.part.len() == PART_BYTES {
            let part = mem::replace(&mut self.part, record::begin(record::PART));
            self.records.push(part.into()).map_err(io::Error::other)?;
        }
        let len = bytes.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Sends records to another thread in groups, so that a small record costs no wake-up.
struct Groups {
    sender: SyncSender<Vec<Bytes>>,
    group: Vec<Bytes>,
    bytes: usize,
}

impl Groups {
    fn channel() -> (Groups, impl Iterator<Item = Bytes> + Send) {
        let (sender, receiver) = sync_channel(1);
        (Groups { sender, group: Vec::new(), bytes: 0 }, receiver.into_iter().flatten())
    }

    fn push(&mut self, record: Bytes) -> Result<()> {
        self.bytes += record.len() + size_of::<Bytes>();
        self.group.push(record);
        if self.bytes >= GROUP_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        Ok(self.sender.send(mem::take(&mut self.group)).map_err(|_| DISCARDED)?)
    }
}

/// A thread, and our end of its channel. Dropping it closes the channel and waits for the thread,
/// which may hold a transaction of the application.
struct Helper<C> {
    channel: Option<C>,
    thread: Option<JoinHandle<Result<(), String>>>,
}

impl<C> Helper<C> {
    fn start(channel: C, run: impl FnOnce() -> Result<()> + Send + 'static) -> Result<Helper<C>> {
        let thread =
            thread::Builder::new().name("quorate-items".to_owned()).spawn(|| guarded(run))?;
        Ok(Helper { channel: Some(channel), thread: Some(thread) })
    }

    /// Returns the thread's result, once.
    fn join(&mut self) -> Result<()> {
        self.channel = None;
        let Some(thread) = self.thread.take() else { return Ok(()) };
        Ok(thread.join().map_err(|_| "a thread of the snapshot panicked")??)
    }
}

impl<C> Drop for Helper<C> {
    fn drop(&mut self) {
        drop(self.join());
    }
}

/// Defers `start` until the first record is needed.
fn lazily<I>(start: impl FnOnce() -> Result<I> + Send + 'static) -> Records
where
    I: Iterator<Item = Result<Bytes>> + Send + 'static,
{
    Box::new(iter::once_with(start).flat_map(|started| -> Records {
        match started {
            Ok(records) => Box::new(records),
            Err(error) => Box::new(iter::once(Err(error))),
        }
    }))
}

pub(super) fn write(
    write: impl FnOnce(&mut SnapshotWriter) -> Result<()> + Send + 'static,
) -> Records {
    lazily(|| {
        let (records, received) = Groups::channel();
        let mut helper = Helper::start(received, || {
            let mut writer = SnapshotWriter { records, failure: None };
            write(&mut writer)?;
            writer.add(Groups::flush)
        })?;
        Ok(iter::from_fn(move || match helper.channel.as_mut()?.next() {
            Some(record) => Some(Ok(record)),
            None => helper.join().err().map(Err),
        }))
    })
}

pub(super) fn verify(
    mut records: Records,
    load: impl FnOnce(&mut SnapshotReader<'_>) -> Result<()> + Send + 'static,
) -> Records {
    lazily(|| {
        let (copies, mut received) = Groups::channel();
        let mut helper = Helper::start(copies, move || {
            let mut reader = SnapshotReader::new(&mut received);
            load(&mut reader)?;
            reader.finish()
        })?;
        Ok(iter::from_fn(move || {
            let copies = helper.channel.as_mut()?;
            match records.next() {
                Some(Ok(record)) if copies.push(record.clone()).is_ok() => return Some(Ok(record)),
                Some(Err(error)) => return Some(Err(error)),
                // A load that ends before it has received the end always fails.
                Some(Ok(_)) => {}
                None => drop(copies.push(end()).and_then(|()| copies.flush())),
            }
            helper.join().err().map(|error| Err(format!("the trial load failed: {error}").into()))
        }))
    })
}
