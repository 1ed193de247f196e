//! Appends records while this node leads, and takes the time until each is committed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_node::{Handle, LeaderToken, Outcome};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};

use crate::state::numbered;

/// Between two looks at what is due.
const TICK: Duration = Duration::from_millis(1);
/// From one record to the next at the least, where one at a time is appended.
const PROBE_PAUSE: Duration = Duration::from_millis(2);
/// What is appended in one go where only the number counts.
const BATCH: u64 = 512;
/// So many of such batches are in flight.
const BATCHES: usize = 16;

/// Appends with consecutive numbers through one handle; clones are the same.
#[derive(Clone, Debug)]
pub(crate) struct Writer {
    handle: Handle,
    next: Arc<AtomicU64>,
    figures: Arc<Mutex<Figures>>,
}

#[derive(Debug)]
struct Figures {
    committed: u64,
    failed: u64,
    /// How the first one failed.
    reason: Option<String>,
    /// In microseconds: from when each was due, at a rate.
    rate: Histogram<u64>,
    /// From when each was appended, one at a time.
    probe: Histogram<u64>,
}

#[derive(Clone, Copy)]
enum Kind {
    Rate,
    Probe,
    Bulk,
}

impl Writer {
    /// The first record has this number.
    pub(crate) fn new(handle: Handle, next: u64) -> Writer {
        let figures = Figures {
            committed: 0,
            failed: 0,
            reason: None,
            rate: histogram(),
            probe: histogram(),
        };
        let (next, figures) = (Arc::new(AtomicU64::new(next)), Arc::new(Mutex::new(figures)));
        Writer { handle, next, figures }
    }

    fn figures(&self) -> MutexGuard<'_, Figures> {
        self.figures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many records are committed.
    pub(crate) fn committed(&self) -> u64 {
        self.figures().committed
    }

    /// How many are not, or not known to be, and how the first one failed.
    pub(crate) fn failed(&self) -> (u64, Option<String>) {
        let figures = self.figures();
        (figures.failed, figures.reason.clone())
    }

    /// Latencies since the last call.
    pub(crate) fn window(&self) -> Value {
        let mut figures = self.figures();
        let (rate, probe) = (shown(&figures.rate), shown(&figures.probe));
        figures.rate.reset();
        figures.probe.reset();
        json!({ "rate": rate, "probe": probe })
    }

    /// So many records a second of this size, and one at a time beside them, until told to stop; then waits for all.
    pub(crate) async fn at_rate(
        self,
        token: LeaderToken,
        rate: u32,
        size: usize,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut tasks = JoinSet::new();
        let (start, mut sent) = (Instant::now(), 0_u32);
        let mut probe: Option<(Instant, AbortHandle)> = None;
        let mut ticks = tokio::time::interval(TICK);
        while !*stop.borrow_and_update() {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = stop.changed() => {}
            }
            while tasks.try_join_next().is_some() {}
            let due = |number| start + Duration::from_secs_f64(f64::from(number) / f64::from(rate));
            let (now, mut at) = (Instant::now(), Vec::new());
            while due(sent + 1) <= now {
                at.push(due(sent));
                sent += 1;
            }
            if !at.is_empty() {
                tasks.spawn(self.append(&token, at, size, Kind::Rate));
            }
            let is_under_way = |(at, task): &(Instant, AbortHandle)| {
                !task.is_finished() || at.elapsed() < PROBE_PAUSE
            };
            if !probe.as_ref().is_some_and(is_under_way) {
                let now = Instant::now();
                let task = tasks.spawn(self.append(&token, vec![now], size, Kind::Probe));
                probe = Some((now, task));
            }
        }
        while tasks.join_next().await.is_some() {}
    }

    /// So many records of this size as fast as it goes, and waits for all.
    pub(crate) async fn bulk(self, token: LeaderToken, count: u64, size: usize) {
        let mut tasks = JoinSet::new();
        let mut left = count;
        while left > 0 && self.failed().0 == 0 {
            if tasks.len() == BATCHES {
                tasks.join_next().await;
            }
            let records = left.min(BATCH);
            left -= records;
            let now = Instant::now();
            tasks.spawn(self.append(&token, (0..records).map(|_| now).collect(), size, Kind::Bulk));
        }
        while tasks.join_next().await.is_some() {}
    }

    /// Appends one record for each of these times, at once; the future waits for the outcome.
    fn append(
        &self,
        token: &LeaderToken,
        due: Vec<Instant>,
        size: usize,
        kind: Kind,
    ) -> impl Future<Output = ()> + Send + 'static {
        let count = u64::try_from(due.len()).unwrap_or(u64::MAX);
        let first = self.next.fetch_add(count, Ordering::Relaxed);
        let records: Vec<Bytes> = (first..first + count).map(|n| numbered(n, size)).collect();
        let pending = self.handle.append(token, records);
        let figures = self.figures.clone();
        async move {
            let outcome = pending.await;
            let now = Instant::now();
            let mut figures = figures.lock().unwrap_or_else(PoisonError::into_inner);
            if !matches!(outcome, Outcome::Committed { .. }) {
                figures.failed += count;
                figures.reason.get_or_insert_with(|| format!("record {first}: {outcome:?}"));
                return;
            }
            figures.committed += count;
            for due in due {
                let took = now.saturating_duration_since(due).as_micros();
                let took = u64::try_from(took).unwrap_or(u64::MAX);
                match kind {
                    Kind::Rate => figures.rate.saturating_record(took),
                    Kind::Probe => figures.probe.saturating_record(took),
                    Kind::Bulk => {}
                }
            }
        }
    }
}

/// Of microseconds up to a minute.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("sound bounds")
}

fn shown(figures: &Histogram<u64>) -> Value {
    let at = |quantile| figures.value_at_quantile(quantile) as f64 / 1e3;
    json!({
        "records": figures.len(),
        "p50_ms": at(0.5),
        "p99_ms": at(0.99),
        "max_ms": figures.max() as f64 / 1e3,
    })
}
