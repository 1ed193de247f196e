//! Appends the workload's records while this node is the leader.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Epoch;
use quorate_node::raw::{Handle, LeaderToken, NotAppended, Outcome, Pending};
use quorate_server::{Server, uuid};
use tokio::sync::mpsc::Sender;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{error, info};

use super::measure::{self, Mark, RealClock, Report};
use super::outcomes::{Line, Outcomes};
use super::{Measure, RecordId, Records, Workload};
use crate::failure::{Exit, Failure};

/// The grace period for writing the last outcomes after the node has stopped.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// How far a workload may fall behind its rate before it gives up catching up.
const CATCH_UP: Duration = Duration::from_millis(500);

/// A workload that has been started.
#[derive(Debug)]
pub(crate) struct RunningWorkload {
    task: JoinHandle<()>,
    /// `None` for a measured workload.
    outcomes: Option<Outcomes>,
}

/// Appends test records to the real metadata log whenever the server is the active controller, and
/// prints their outcomes on stdout.
pub(crate) fn start(workload: Workload, server: &Server) -> Result<RunningWorkload, Failure> {
    tracing::warn!(
        "--workload writes test records to the real metadata log; do not use it in production"
    );
    let internal = |message: String| Failure::new(message).exit(Exit::Internal);
    let start = u32::from_be_bytes(uuid::random_bytes()?);
    let mut records = Records::new(server.id().0, start, workload.size, workload.keys);
    let (output, outcomes) = match workload.measure {
        Some(measure) => {
            let record = records.make();
            let (_, value) =
                record.map_err(|error| internal(format!("cannot encode a record: {error}")))?;
            // Static bytes have no reference count, so cloning them does not distort the result.
            (Output::Measured { measure, value: Bytes::from_static(value.to_vec().leak()) }, None)
        }
        None => {
            let outcomes = Outcomes::start(io::stdout())
                .map_err(|error| internal(format!("cannot start a thread: {error}")))?;
            (Output::Lines { records, lines: outcomes.sender() }, Some(outcomes))
        }
    };
    let handle = server.node().handle().clone();
    let driver = Driver { workload, handle, active: server.activations(), output };
    let task = tokio::spawn(async move {
        let end = driver.run().await;
        info!(reason = end.0, "the workload has ended");
    });
    Ok(RunningWorkload { task, outcomes })
}

impl RunningWorkload {
    /// Waits briefly for the last outcomes to be printed. Call this after the node has stopped.
    pub(crate) async fn finish(self) {
        let abort = self.task.abort_handle();
        match timeout(GRACE_PERIOD, self.task).await {
            Ok(_) => {
                if let Some(outcomes) = self.outcomes {
                    outcomes.finish(GRACE_PERIOD).await;
                }
            }
            Err(_) => abort.abort(),
        }
    }
}

struct Driver {
    workload: Workload,
    handle: Handle,
    active: watch::Receiver<Option<Epoch>>,
    output: Output,
}

/// The output mode of the workload.
enum Output {
    /// The outcome of each record, a line each.
    Lines { records: Records, lines: Sender<(RecordId, Line)> },
    /// One report at the end.
    Measured { measure: Measure, value: Bytes },
}

/// The reason that the workload ended.
struct End(&'static str);

impl Driver {
    async fn run(mut self) -> End {
        let mut leadership = self.handle.leadership();
        let mut done = None;
        loop {
            // The token of an epoch that was lost may still be shown for a moment.
            let wanted = |epoch: Epoch| done.is_none_or(|lost| epoch > lost);
            let found = leadership
                .wait_for(|now| now.token.as_ref().is_some_and(|token| wanted(token.epoch())))
                .await;
            let Some(token) = found.ok().and_then(|now| now.token.clone()) else {
                return End("the node has stopped");
            };
            done = Some(token.epoch());
            if let Err(end) = self.lead(&token).await {
                return end;
            }
        }
    }

    /// Appends until this epoch is lost, or all is measured.
    async fn lead(&mut self, token: &LeaderToken) -> Result<(), End> {
        if !self.can_begin(token).await {
            return Ok(());
        }
        let Driver { workload, handle, output, .. } = self;
        match output {
            Output::Lines { records, lines } => {
                append_and_print(workload, handle, token, records, lines).await
            }
            Output::Measured { measure, value } => {
                measure_and_print(*workload, *measure, handle.clone(), token.clone(), value.clone())
                    .await
            }
        }
    }

    /// Waits for activation, because Java nodes need metadata.version before any other record.
    /// Returns false if leadership is lost first.
    async fn can_begin(&mut self, token: &LeaderToken) -> bool {
        let mut leadership = self.handle.leadership();
        tokio::select! {
            active = self.active.wait_for(|active| *active >= Some(token.epoch())) => active.is_ok(),
            _ = leadership.wait_for(|now| now.token.as_ref() != Some(token)) => false,
        }
    }
}

/// Appends records and prints their outcomes until leadership is lost.
async fn append_and_print(
    workload: &Workload,
    handle: &Handle,
    token: &LeaderToken,
    records: &mut Records,
    lines: &Sender<(RecordId, Line)>,
) -> Result<(), End> {
    let mut in_flight: VecDeque<(RecordId, Pending)> = VecDeque::new();
    let mut due = Instant::now();
    let mut leads = true;
    while leads || !in_flight.is_empty() {
        while leads && in_flight.len() < workload.in_flight && due <= Instant::now() {
            let (id, value) = records.make().map_err(|error| {
                error!(%error, "cannot encode a record");
                End("cannot encode a record")
            })?;
            in_flight.push_back((id, handle.append(token, vec![value])));
            due = after(due, workload.rate);
        }
        let room = leads && in_flight.len() < workload.in_flight;
        // Outcomes come in the order of the appends: the first one is the next.
        let outcome = match in_flight.front_mut() {
            None => {
                sleep_until(due).await;
                continue;
            }
            Some((id, pending)) => tokio::select! {
                outcome = pending => (*id, outcome),
                () = sleep_until(due), if room => continue,
            },
        };
        in_flight.pop_front();
        let (id, outcome) = outcome;
        let full = matches!(outcome, Outcome::NotAppended(NotAppended::QueueFull));
        leads &= full || matches!(outcome, Outcome::Committed { .. });
        lines.send((id, line(&outcome))).await.map_err(|_| End("stdout is closed"))?;
        if full {
            sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(())
}

/// Returns the time at which the next record is due.
fn after(due: Instant, rate: u32) -> Instant {
    match rate {
        0 => due,
        rate => {
            let now = Instant::now();
            let late = now.saturating_duration_since(due) > CATCH_UP;
            (if late { now } else { due }) + Duration::from_secs(1) / rate
        }
    }
}

/// Measures once, on a separate thread that can sleep with microsecond precision.
async fn measure_and_print(
    workload: Workload,
    measure: Measure,
    handle: Handle,
    token: LeaderToken,
    value: Bytes,
) -> Result<(), End> {
    let (done, printed) = oneshot::channel();
    let thread = thread::Builder::new().name("workload".to_owned()).spawn(move || {
        let append = |records| handle.append(&token, records);
        let groups = || handle.durable_groups();
        let report =
            measure::run(&RealClock, &workload, &measure, &value, append, groups, |mark| {
                // The report also has the length of the window, so a lost mark is harmless.
                let _ = print(match mark {
                    Mark::Begins => "begins",
                    Mark::Ends => "ends",
                });
            });
        // Printed here, because a blocked stdout must not block the runtime that handles signals.
        let json = serde_json::to_string::<Report>(&report).map_err(io::Error::other);
        let _ = done.send(json.and_then(|json| print(&json)));
    });
    thread.map_err(|_| End("cannot start a thread"))?;
    let printed = printed.await.map_err(|_| End("the measuring thread stopped"))?;
    printed.map_err(|_| End("stdout is closed"))?;
    Err(End("the measurement is complete"))
}

fn print(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}

fn line(outcome: &Outcome) -> Line {
    match outcome {
        Outcome::Committed { offset, epoch } => Line::Ack { offset: offset.0, epoch: epoch.0 },
        Outcome::OutcomeUnknown { offset, epoch } => {
            Line::Unknown { offset: offset.0, epoch: epoch.0 }
        }
        Outcome::NotAppended(reason) => Line::NotAppended {
            reason: match reason {
                NotAppended::NotLeader { .. } => "not-leader",
                NotAppended::QueueFull => "queue-full",
                NotAppended::TooLarge { .. } => "too-large",
                NotAppended::Empty => "empty",
                NotAppended::Stopped => "stopped",
            },
        },
    }
}
