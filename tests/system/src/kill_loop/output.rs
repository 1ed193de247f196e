//! The output of a node's process, parsed into events as it arrives.

use std::fs::File;
use std::io::{Read, Write as _};
use std::path::Path;
use std::sync::mpsc::SyncSender;
use std::thread;
use std::time::Instant;

use anyhow::{Context, Result};
use quorate_testkit::{Process, complete_lines};

use super::history::Incarnation;
use super::lines::{Id, Outcome, is_integrity_fault, leader_epoch, outcome};

/// An event, with the process that printed it and the time at which it was read.
#[derive(Debug)]
pub(super) struct Printed {
    pub(super) who: Incarnation,
    pub(super) at: Instant,
    pub(super) event: Event,
}

#[derive(Debug)]
pub(super) enum Event {
    /// The outcome of a workload record.
    Outcome(Id, Outcome),
    /// The node became the leader of this epoch.
    Leads(i32),
    /// The node believes that committed data is lost.
    IntegrityFault(String),
    /// The node reports the state of its repair.
    UnderRepair(String),
    /// A complete line on stdout that cannot be parsed.
    Malformed(String),
    /// Stdout or stderr was closed.
    Closed,
}

/// Reads the piped stdout and stderr of a process on two threads, and copies stderr to `log`.
pub(super) fn watch(
    process: &mut Process,
    who: Incarnation,
    log: &Path,
    sender: &SyncSender<Printed>,
) -> Result<()> {
    let mut log = File::create(log).with_context(|| log.display().to_string())?;
    forward(process.take_stdout()?, who, sender.clone(), |line| match outcome(&line) {
        Ok((id, outcome)) => Some(Event::Outcome(id, outcome)),
        Err(error) => Some(Event::Malformed(format!("{error:#}"))),
    })?;
    forward(process.take_stderr()?, who, sender.clone(), move |line| {
        // No check depends on the file.
        let _ = writeln!(log, "{line}");
        match leader_epoch(&line) {
            Some(epoch) => Some(Event::Leads(epoch)),
            None if line.contains("under repair and not voting") => Some(Event::UnderRepair(line)),
            None => is_integrity_fault(&line).then_some(Event::IntegrityFault(line)),
        }
    })
}

fn forward(
    stream: impl Read + Send + 'static,
    who: Incarnation,
    sender: SyncSender<Printed>,
    parse: impl FnMut(String) -> Option<Event> + Send + 'static,
) -> Result<()> {
    let mut events = complete_lines(stream).filter_map(parse).chain([Event::Closed]);
    let send = move |event| sender.send(Printed { who, at: Instant::now(), event });
    thread::Builder::new().spawn(move || events.try_for_each(send))?;
    Ok(())
}
