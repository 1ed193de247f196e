//! The thread of the [`ColdReader`].

use std::ops::Range;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use quorate_core::Offset;
use quorate_driver::cold::{ColdRead, ColdReader};
use quorate_driver::damage::{ScrubJob, Scrubbed};
use quorate_network::Reply;
use quorate_storage::LogReader;
use quorate_storage::fs::FileSystem;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::oneshot;

use super::checksum::{self, Checksum};
use super::clock::Clock;

pub(crate) enum ReadJob {
    Read(Box<ColdRead<Reply>>),
    Scrub(ScrubJob),
    Checksum(Range<Offset>, oneshot::Sender<Result<Checksum, String>>),
}

pub(crate) enum FinishedRead {
    /// A read and its duration.
    Read(Box<ColdRead<Reply>>, Duration),
    Scrub(Scrubbed),
}

/// How often the open snapshots are checked. A deleted one takes up space until it is closed.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) type Reads = mpsc::Sender<ReadJob>;
pub(crate) type FinishedReads = UnboundedReceiver<FinishedRead>;

/// Starts the thread, which ends when a channel is dropped. The driver bounds the reads in flight.
pub(crate) fn start<F: FileSystem>(
    mut reader: ColdReader<F>,
    log: LogReader<F>,
    clock: Clock,
) -> std::io::Result<(Reads, FinishedReads)> {
    let (reads, inbox) = mpsc::channel();
    let (done, finished) = unbounded_channel();
    thread::Builder::new().name("quorate-read".to_owned()).spawn(move || {
        let mut close_at = clock.now();
        loop {
            let now = clock.now();
            if now >= close_at {
                close_at = now + CLOSE_INTERVAL;
                reader.close_idle(now);
                reader.close_deleted();
            }
            let timeout = reader.deadline().map_or(Duration::MAX, |_| close_at.since(now));
            match inbox.recv_timeout(timeout) {
                Ok(ReadJob::Read(mut read)) => {
                    let began = clock.now();
                    // The reader logs a failure, and the driver responds with an error.
                    let _ = reader.read(began, &mut read);
                    if done.send(FinishedRead::Read(read, clock.now().since(began))).is_err() {
                        return;
                    }
                }
                Ok(ReadJob::Scrub(job)) => drop(done.send(FinishedRead::Scrub(reader.scrub(job)))),
                Ok(ReadJob::Checksum(range, reply)) => {
                    let read = |from| log.read(from, Offset(i64::MAX), checksum::READ_BYTES);
                    drop(reply.send(checksum::of(range, read)));
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    })?;
    Ok((reads, finished))
}
