//! The thread that iterates over a state machine's snapshot.
//!
//! The iterator is the embedder's code, and may block. The snapshot worker writes a batch only when
//! its records have arrived, so it stays free to receive a snapshot from the leader.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, SyncSender, TryRecvError};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_driver::SnapshotRecords;

/// The limits of a batch in a snapshot file. With lower ones here, the worker may have to wait.
const BATCH_BYTES: usize = 1 << 20;
const BATCH_RECORDS: usize = 16 << 10;

/// Up to half a batch of records, and the time that the iterator took for them.
struct Chunk {
    records: Vec<Bytes>,
    took: Duration,
    /// Whether the iterator has ended and is dropped.
    is_last: bool,
}

/// The worker's view of the records that have arrived.
pub(super) struct View(Weak<Mutex<Buffer>>);

struct Buffer {
    records: VecDeque<Bytes>,
    bytes: usize,
    took: Duration,
    /// The channel, until the last chunk has arrived.
    chunks: Option<Receiver<Chunk>>,
    is_dropped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl View {
    /// Moves an iterator to a new thread, which calls `wake` when it has sent records. Dropping
    /// the returned iterator waits until the original is dropped.
    pub(super) fn start(
        records: SnapshotRecords,
        wake: impl Fn() + Send + 'static,
    ) -> std::io::Result<(View, SnapshotRecords)> {
        let (sender, chunks) = mpsc::sync_channel(1);
        let is_dropped = Arc::new(AtomicBool::new(false));
        let thread = thread::Builder::new().name("quorate-view".to_owned()).spawn({
            let is_dropped = is_dropped.clone();
            move || {
                // The worker must also notice a panic, after the channel has closed.
                let wake = OnDrop(wake);
                produce(records, sender, &is_dropped, &wake.0);
            }
        })?;
        let buffer = Arc::new(Mutex::new(Buffer {
            records: VecDeque::new(),
            bytes: 0,
            took: Duration::ZERO,
            chunks: Some(chunks),
            is_dropped,
            thread: Some(thread),
        }));
        let view = View(Arc::downgrade(&buffer));
        Ok((view, Box::new(std::iter::from_fn(move || lock(&buffer).next()))))
    }

    /// Whether the next batch can be written without waiting for the iterator.
    pub(super) fn is_ready(&self) -> bool {
        let Some(buffer) = self.0.upgrade() else { return true };
        let mut buffer = lock(&buffer);
        while let Some(chunks) = &buffer.chunks {
            // A batch takes its first record whatever its size, and looks at one that does not fit.
            let first = buffer.records.front().map_or(0, Bytes::len);
            if buffer.records.len() >= BATCH_RECORDS || buffer.bytes - first > BATCH_BYTES {
                break;
            }
            match chunks.try_recv() {
                Err(TryRecvError::Empty) => return false,
                chunk => buffer.push(chunk.ok()),
            }
        }
        true
    }

    /// The iterator's working time for the records that have arrived since the last call.
    pub(super) fn take_time(&self) -> Duration {
        self.0.upgrade().map_or(Duration::ZERO, |buffer| std::mem::take(&mut lock(&buffer).took))
    }
}

impl Buffer {
    fn next(&mut self) -> Option<Bytes> {
        while self.records.is_empty() {
            let chunk = self.chunks.as_ref()?.recv();
            self.push(chunk.ok());
        }
        self.records.pop_front().inspect(|record| self.bytes -= record.len())
    }

    /// Adds a chunk. `None` stands for a panic of the iterator, which must not look like its end.
    fn push(&mut self, chunk: Option<Chunk>) {
        let chunk = chunk.expect("the iterator of a snapshot has panicked");
        self.bytes += chunk.records.iter().map(Bytes::len).sum::<usize>();
        self.records.extend(chunk.records);
        self.took += chunk.took;
        self.chunks.take_if(|_| chunk.is_last);
    }
}

/// A node drops each snapshot before it requests the next, and before it closes its directory.
impl Drop for Buffer {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        self.chunks = None;
        // A panic is on stderr already, and has stopped the node if the records were needed.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn produce(
    mut records: SnapshotRecords,
    chunks: SyncSender<Chunk>,
    is_dropped: &AtomicBool,
    wake: impl Fn(),
) {
    let (mut chunk, mut bytes, mut began) = (Vec::new(), 0, Instant::now());
    while !is_dropped.load(Ordering::Relaxed)
        && let Some(record) = records.next()
    {
        // An empty record fails the snapshot, and only its reason may follow.
        let has_failed = record.is_empty();
        bytes += record.len();
        chunk.push(record);
        if has_failed {
            chunk.extend(records.next());
            break;
        }
        if bytes >= BATCH_BYTES / 2 || chunk.len() >= BATCH_RECORDS / 2 {
            let records = std::mem::take(&mut chunk);
            if chunks.send(Chunk { records, took: began.elapsed(), is_last: false }).is_err() {
                return;
            }
            wake();
            (bytes, began) = (0, Instant::now());
        }
    }
    drop(records);
    drop(chunks.send(Chunk { records: chunk, took: began.elapsed(), is_last: true }));
}

struct OnDrop<F: Fn()>(F);

impl<F: Fn()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        self.0();
    }
}

fn lock(buffer: &Mutex<Buffer>) -> MutexGuard<'_, Buffer> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}
