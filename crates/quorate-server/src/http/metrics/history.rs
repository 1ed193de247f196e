//! The recent values of the table's rows, from which Kafka's rates, averages and maximums follow.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_node::raw::Histogram;

use super::mbean::{Form, rows};
use super::table;
use crate::http::sample::Sample;

/// The time between two points, which is also the step of Kafka's moving averages.
const STEP: Duration = Duration::from_secs(5);
/// The span of rates, averages and maximums. Kafka's varies from 30 to 60 seconds.
const WINDOW: Duration = Duration::from_secs(60);
/// The span of percentiles.
const LONG_WINDOW: Duration = Duration::from_secs(300);
/// The time constants of the moving averages.
const MINUTES: [f64; 3] = [1.0, 5.0, 15.0];

/// The name of a row, and the label values of one of its series.
pub(super) type Key = (&'static str, Vec<String>);

/// Cheap to clone. Every counter is 0 at the start of the history.
#[derive(Clone, Debug, Default)]
pub(in crate::http) struct History {
    /// The time from the start to the latest sample.
    now: Duration,
    points: VecDeque<Arc<Point>>,
    /// The maximums since the last point.
    peaks: BTreeMap<Key, f64>,
    moving_rates: BTreeMap<Key, [f64; 3]>,
    /// Whether the metadata has been up to date at some time.
    pub(super) has_caught_up: bool,
}

#[derive(Debug, Default)]
struct Point {
    at: Duration,
    totals: BTreeMap<Key, f64>,
    histograms: BTreeMap<&'static str, Histogram>,
    peaks: BTreeMap<Key, f64>,
}

impl History {
    pub(in crate::http) fn record(&mut self, now: Duration, sample: &Sample) {
        self.now = now;
        self.has_caught_up |= sample.not_ready.is_none() || table::is_active(sample);
        for row in rows().filter(|row| row.mbeans.iter().any(|it| matches!(it.form, Form::Peak))) {
            for (labels, value) in row.series(sample) {
                let peak = self.peaks.entry((row.name, labels)).or_insert(value);
                *peak = peak.max(value);
            }
        }
        let last = self.points.back().cloned().unwrap_or_default();
        if now < last.at + STEP || sample.node.is_none() {
            return;
        }
        let mut point =
            Point { at: now, peaks: std::mem::take(&mut self.peaks), ..Point::default() };
        let seconds = (now - last.at).as_secs_f64();
        for row in rows().filter(|row| row.mbeans.iter().any(|it| it.form.needs_totals())) {
            point.histograms.extend(row.histogram(sample).map(|it| (row.name, it.clone())));
            for (labels, total) in row.series(sample) {
                let key = (row.name, labels);
                if row.mbeans.iter().any(|it| matches!(it.form, Form::Meter)) {
                    let rate = (total - last.total(&key)) / seconds;
                    let averages = self.moving_rates.entry(key.clone()).or_insert([rate; 3]);
                    for (average, minutes) in averages.iter_mut().zip(MINUTES) {
                        *average += (rate - *average) * (1.0 - (-seconds / 60.0 / minutes).exp());
                    }
                }
                point.totals.insert(key, total);
            }
        }
        self.points.push_back(Arc::new(point));
        while self.points.get(1).is_some_and(|second| second.at + LONG_WINDOW <= now) {
            self.points.pop_front();
        }
    }

    /// Returns how much a counter has grown within the window.
    pub(super) fn growth(&self, key: &Key, total: f64) -> f64 {
        total - self.start_of(WINDOW).map_or(0.0, |point| point.total(key))
    }

    pub(super) fn rate(&self, key: &Key, total: f64) -> f64 {
        let start = self.start_of(WINDOW).map_or(Duration::ZERO, |point| point.at);
        per_second(self.growth(key, total), self.now - start)
    }

    /// Returns the mean rate since the start, and the averages over 1, 5 and 15 minutes.
    pub(super) fn meter_rates(&self, key: &Key, total: f64) -> [f64; 4] {
        let [one, five, fifteen] = self.moving_rates.get(key).copied().unwrap_or_default();
        [per_second(total, self.now), one, five, fifteen]
    }

    /// Returns the maximum within the window, or NaN.
    pub(super) fn peak(&self, key: &Key) -> f64 {
        let recent = self.points.iter().filter(|point| point.at + WINDOW > self.now);
        let peaks = recent.map(|point| &point.peaks).chain([&self.peaks]);
        peaks.filter_map(|peaks| peaks.get(key).copied()).fold(f64::NAN, f64::max)
    }

    /// Returns the mean within the window in milliseconds, or NaN.
    pub(super) fn average_ms(&self, row: &str, histogram: &Histogram) -> f64 {
        let old = self.old_histogram(row, WINDOW);
        let count = histogram.count().saturating_sub(old.count());
        let sum = millis(histogram.sum().saturating_sub(old.sum()));
        if count == 0 { f64::NAN } else { sum / count as f64 }
    }

    /// Estimates a quantile of the last minutes in milliseconds, by interpolating within a bucket.
    /// Like Kafka's, it falls back on older values if there are no recent ones.
    pub(super) fn quantile_ms(&self, row: &str, histogram: &Histogram, quantile: f64) -> f64 {
        let old = Some(self.old_histogram(row, LONG_WINDOW));
        let old = old.filter(|old| old.count() < histogram.count()).unwrap_or_default();
        let (min, max) = histogram.range();
        let (mut rank, mut lower) = (quantile * (histogram.count() - old.count()) as f64, min);
        for ((bound, count), (_, before)) in histogram.buckets().zip(old.buckets()) {
            let upper = bound.unwrap_or(max).clamp(min, max);
            let count = count.saturating_sub(before) as f64;
            if count > 0.0 && rank <= count {
                return millis(lower) + millis(upper - lower) * rank / count;
            }
            (rank, lower) = (rank - count, upper);
        }
        millis(max)
    }

    fn old_histogram(&self, row: &str, window: Duration) -> Histogram {
        self.start_of(window).and_then(|it| it.histograms.get(row)).cloned().unwrap_or_default()
    }

    fn start_of(&self, window: Duration) -> Option<&Arc<Point>> {
        self.points.iter().rfind(|point| point.at + window <= self.now)
    }
}

impl Point {
    fn total(&self, key: &Key) -> f64 {
        self.totals.get(key).copied().unwrap_or(0.0)
    }
}

fn per_second(amount: f64, time: Duration) -> f64 {
    if time.is_zero() { 0.0 } else { amount / time.as_secs_f64() }
}

pub(super) fn millis(time: Duration) -> f64 {
    time.as_nanos() as f64 / 1e6
}
