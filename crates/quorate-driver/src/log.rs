//! The log between core and storage: batches encoded once, their bytes kept in memory, answers filled with them.

use bytes::Bytes;
use quorate_core::Offset;
use quorate_core::io::{Batch, Content, Write, WriteId};
use quorate_core::message::{ErrorCode, FetchOutcome, LogRange, Response, SnapshotRange};
use quorate_rpc::records;
use quorate_storage::{EncodedBatch, StoreWrite, Tail, TailRead};
use quorate_wire::batch::BatchHeader;

/// The in-memory tail of the log, and the log's generation.
#[derive(Debug)]
pub struct Log {
    tail: Tail,
    generation: u64,
}

/// The result of attaching data to an outgoing response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filled {
    /// The response is ready to send with these batches.
    Ready(Response<LogRange>, Vec<Bytes>),
    /// The batches are only on disk. Read them and call [`Log::fill_cold`].
    Cold(LogRange, Response<LogRange>),
    /// The response needs this non-empty snapshot chunk. If the read fails, use [`unreadable`].
    Slice(SnapshotRange, Response<LogRange>),
}

impl Log {
    /// Starts from a durable log with this end offset. The byte limit applies to batches that are
    /// kept in memory after they become durable.
    pub fn new(log_end: Offset, tail_bytes: usize) -> Log {
        Log { tail: Tail::new(log_end, tail_bytes), generation: 0 }
    }

    /// The batches in memory.
    pub fn tail(&self) -> &Tail {
        &self.tail
    }

    /// Converts a write of the core for storage, and makes it visible to readers. A new batch gets
    /// this timestamp, in milliseconds since 1970.
    pub fn submit(&mut self, id: WriteId, write: Write, now_ms: i64) -> StoreWrite {
        match write {
            Write::ElectionState(state) => StoreWrite::ElectionState(state),
            Write::Truncate { to } => {
                self.tail.truncate(to);
                self.generation += 1;
                StoreWrite::Truncate { to }
            }
            Write::Append(batch) => {
                let batch = encode(&batch, now_ms);
                self.tail.append(id, batch.clone());
                StoreWrite::Append(batch)
            }
            Write::Install { id } => {
                self.tail.reset(id.offset);
                self.generation += 1;
                StoreWrite::Install { id }
            }
            Write::MoveStart { to } => StoreWrite::MoveStart { to },
            Write::Removed(at) => StoreWrite::Removed(at),
            Write::Retired => StoreWrite::Retired,
            Write::Contradiction(contradiction) => StoreWrite::Contradiction(contradiction),
        }
    }

    /// Marks all writes up to this one as durable.
    pub fn on_durable(&mut self, through: WriteId) {
        self.tail.durable(through);
    }

    /// Attaches the batches to a Fetch response. The caller must read snapshot chunks itself.
    pub fn fill(&self, response: Response<LogRange>) -> Filled {
        let range = match &response {
            Response::Fetch(fetch) => match fetch.outcome {
                FetchOutcome::Records(range) if range.from < range.to => range,
                _ => return Filled::Ready(response, Vec::new()),
            },
            Response::FetchSnapshot(snapshot) => match snapshot.slice {
                Some(range) if range.len > 0 => return Filled::Slice(range, response),
                _ => return Filled::Ready(response, Vec::new()),
            },
            _ => return Filled::Ready(response, Vec::new()),
        };
        if range.generation != self.generation {
            return Filled::Ready(moved_on(response), Vec::new());
        }
        let max_bytes = usize::try_from(range.max_bytes).unwrap_or(usize::MAX);
        match self.tail.read(range.from, range.to, max_bytes) {
            TailRead::Hot(records) => Filled::Ready(response, records),
            TailRead::Nothing => Filled::Ready(response, Vec::new()),
            TailRead::Cold => Filled::Cold(range, response),
        }
    }

    /// Attaches the batches read from disk to a response. Pass none if the read failed.
    pub fn fill_cold(
        &self,
        range: LogRange,
        response: Response<LogRange>,
        records: Vec<Bytes>,
    ) -> (Response<LogRange>, Vec<Bytes>) {
        if range.generation == self.generation {
            (response, records)
        } else {
            (moved_on(response), Vec::new())
        }
    }
}

/// Turns a response into an error because its data is unreadable or too many reads are queued. Both
/// Kafka and Quorate fetchers back off after it. A FetchSnapshot gets SNAPSHOT_NOT_FOUND and
/// returns to Fetch, because any other error stops Kafka 4.0.
pub fn unreadable(response: Response<LogRange>) -> Response<LogRange> {
    match response {
        Response::Fetch(mut fetch) => {
            fetch.error = ErrorCode::UNKNOWN_SERVER_ERROR;
            fetch.high_watermark = None;
            if let FetchOutcome::Records(range) = &mut fetch.outcome {
                range.to = range.from;
            }
            Response::Fetch(fetch)
        }
        Response::FetchSnapshot(mut snapshot) => {
            snapshot.error = ErrorCode::SNAPSHOT_NOT_FOUND;
            snapshot.slice = None;
            Response::FetchSnapshot(snapshot)
        }
        response => response,
    }
}

/// Encodes a batch, once; the same bytes go to the disk, into the tail and into Fetch answers.
fn encode(batch: &Batch, now_ms: i64) -> EncodedBatch {
    let bytes = records::encode(batch, now_ms).expect("the core makes batches that can be encoded");
    let max_timestamp = match &batch.content {
        Content::Encoded(bytes) => {
            BatchHeader::parse(bytes).map_or(now_ms, |header| header.max_timestamp)
        }
        Content::Data(_) | Content::Control(_) => now_ms,
    };
    EncodedBatch { base: batch.base, end: batch.end, epoch: batch.epoch, max_timestamp, bytes }
}

/// The log was truncated before the answer's batches were read: no header may name a leader that did not write
/// the bytes.
fn moved_on(response: Response<LogRange>) -> Response<LogRange> {
    match response {
        Response::Fetch(mut fetch) => {
            fetch.error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            fetch.high_watermark = None;
            Response::Fetch(fetch)
        }
        response => response,
    }
}
