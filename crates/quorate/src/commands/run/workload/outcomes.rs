//! Prints the outcome of each workload record on stdout.
//!
//! One thread writes from a bounded queue, so a slow reader slows the workload down. A record
//! counts as acknowledged once its line has been read.

use std::io::{self, BufWriter, Write};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::time::{Instant, sleep};

use super::RecordId;

/// Lines that may wait to be written.
const QUEUE: usize = 4096;

/// The outcome of appending a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// `ack ID OFFSET EPOCH`: it is committed.
    Ack { offset: i64, epoch: i32 },
    /// `notappended ID REASON`: it is not in the log and never will be.
    NotAppended { reason: &'static str },
    /// `unknown ID OFFSET EPOCH`: it may still be committed, at this place and once, or never.
    Unknown { offset: i64, epoch: i32 },
}

/// The writing thread.
#[derive(Debug)]
pub(crate) struct Outcomes {
    lines: Sender<(RecordId, Line)>,
    thread: JoinHandle<()>,
}

impl Outcomes {
    /// Starts the thread.
    pub(crate) fn start(out: impl Write + Send + 'static) -> io::Result<Outcomes> {
        let (lines, queue) = mpsc::channel(QUEUE);
        let thread = thread::Builder::new()
            .name("outcomes".to_owned())
            .spawn(move || write_all(queue, BufWriter::new(out)))?;
        Ok(Outcomes { lines, thread })
    }

    /// Returns the sender of the queue. Sending fails once stdout is closed.
    pub(crate) fn sender(&self) -> Sender<(RecordId, Line)> {
        self.lines.clone()
    }

    /// Waits until all lines are written or the timeout passes. Drop all other senders first.
    pub(crate) async fn finish(self, timeout: Duration) {
        drop(self.lines);
        let start = Instant::now();
        while !self.thread.is_finished() && start.elapsed() < timeout {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

fn write_all(mut queue: Receiver<(RecordId, Line)>, mut out: impl Write) {
    while let Some(first) = queue.blocking_recv() {
        let mut next = Some(first);
        while let Some((id, outcome)) = next {
            let written = match outcome {
                Line::Ack { offset, epoch } => writeln!(out, "ack {id} {offset} {epoch}"),
                Line::NotAppended { reason } => writeln!(out, "notappended {id} {reason}"),
                Line::Unknown { offset, epoch } => {
                    writeln!(out, "unknown {id} {offset} {epoch}")
                }
            };
            if written.is_err() {
                return;
            }
            next = queue.try_recv().ok();
        }
        if out.flush().is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::Records;
    use super::*;

    #[tokio::test]
    async fn a_reader_that_stands_still_does_not_keep_the_node_from_stopping() {
        let (reader, writer) = io::pipe().expect("a pipe");
        let outcomes = Outcomes::start(writer).expect("a thread");
        let (id, _) = Records::new(1, 2, 64, None).make().expect("a record");
        // More than a pipe holds, and less than the queue.
        for _ in 0..4000 {
            let line = (id, Line::Ack { offset: 4, epoch: 5 });
            outcomes.sender().try_send(line).expect("room");
        }
        outcomes.finish(Duration::from_millis(50)).await;
        drop(reader);
    }
}
