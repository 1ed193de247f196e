//! Derives Kafka's metrics, with its names and units, from the rows of the table.

use super::history::millis;
use super::{Metric, table};
use crate::http::sample::{OUTBOUND, Sample};

/// The quantiles of a histogram, and the names of their attributes.
pub(in crate::http) const QUANTILES: [(f64, &str); 6] = [
    (0.5, "50thPercentile"),
    (0.75, "75thPercentile"),
    (0.95, "95thPercentile"),
    (0.98, "98thPercentile"),
    (0.99, "99thPercentile"),
    (0.999, "999thPercentile"),
];

/// The MBeans `DOMAIN:type=KIND,*`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) struct Group {
    pub(in crate::http) domain: &'static str,
    pub(in crate::http) kind: &'static str,
    /// Each metric of the Yammer library is an MBean. Kafka's other metrics are attributes.
    pub(in crate::http) is_yammer: bool,
}

pub(super) const RAFT: Group = attributes("raft-metrics");
/// The series of listeners move to [`SOCKET`].
pub(super) const CHANNEL: Group = attributes("raft-channel-metrics");
const SOCKET: Group = attributes("socket-server-metrics");
pub(super) const NODE: Group = attributes("node-metrics");
pub(super) const CONTROLLER: Group = yammer("kafka.controller", "KafkaController");
pub(super) const EVENTS: Group = yammer("kafka.controller", "ControllerEventManager");
pub(super) const STATS: Group = yammer("kafka.controller", "ControllerStats");
pub(super) const LOADER: Group = yammer("kafka.server", "MetadataLoader");
pub(super) const EMITTER: Group = yammer("kafka.server", "SnapshotEmitter");
pub(super) const SERVER: Group = yammer("kafka.server", "ControllerServer");

const fn attributes(kind: &'static str) -> Group {
    Group { domain: "kafka.server", kind, is_yammer: false }
}

const fn yammer(domain: &'static str, kind: &'static str) -> Group {
    Group { domain, kind, is_yammer: true }
}

/// A metric of Kafka that derives from a row.
pub(super) struct MBean {
    pub(super) group: Group,
    pub(super) name: &'static str,
    pub(super) form: Form,
}

/// The way from a row's value to Kafka's.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Same,
    /// The same, once the node has caught up. Alerts sum these over all nodes, so a node that
    /// replays old records at its start must not report them.
    Current,
    /// From seconds to whole milliseconds.
    Millis,
    /// The value of the only label.
    Text,
    /// The recent growth per second.
    Rate,
    /// The recent growth, divided by that of another row.
    Per(&'static str),
    /// From working time to the recent share of idle time.
    Idle,
    /// The recent maximum of a row that has the maximum of each sample, or NaN.
    Peak,
    /// The recent mean of a histogram, in milliseconds.
    Average,
    Meter,
    Distribution,
}

impl Form {
    pub(super) fn needs_totals(self) -> bool {
        !matches!(self, Form::Same | Form::Current | Form::Millis | Form::Text | Form::Peak)
    }
}

/// The current state of one metric of Kafka.
#[derive(Debug)]
pub(in crate::http) struct Reading {
    pub(in crate::http) group: Group,
    pub(in crate::http) name: &'static str,
    pub(in crate::http) tags: Vec<(&'static str, String)>,
    pub(in crate::http) measure: Measure,
}

impl Reading {
    /// Returns the properties of the MBean's object name, in Kafka's order.
    pub(in crate::http) fn properties(&self) -> Vec<(String, String)> {
        let mut properties = vec![("type".to_owned(), self.group.kind.to_owned())];
        if self.group.is_yammer {
            properties.push(("name".to_owned(), self.name.to_owned()));
        }
        properties.extend(self.tags.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
        properties
    }

    /// Returns the MBean's attributes.
    pub(in crate::http) fn attributes(self) -> Vec<(&'static str, Value)> {
        let double = |(name, value)| (name, Value::Double(value));
        match self.measure {
            Measure::Gauge(value) => {
                vec![(if self.group.is_yammer { "Value" } else { self.name }, value)]
            }
            Measure::Meter { count, rates } => {
                let names = ["MeanRate", "OneMinuteRate", "FiveMinuteRate", "FifteenMinuteRate"];
                let rates = names.into_iter().zip(rates).map(double);
                rates.chain([("Count", Value::Long(count))]).collect()
            }
            Measure::Distribution { count, sum, min, max, deviation, quantiles } => {
                let mean = sum / count.max(1.0);
                let summary = [("Min", min), ("Max", max), ("Mean", mean), ("StdDev", deviation)];
                let all = QUANTILES.map(|(_, name)| name).into_iter().zip(quantiles).chain(summary);
                all.map(double).chain([("Count", Value::Long(count))]).collect()
            }
        }
    }
}

#[derive(Debug, PartialEq)]
pub(in crate::http) enum Measure {
    Gauge(Value),
    /// The mean rate, and the moving averages over 1, 5 and 15 minutes.
    Meter {
        count: f64,
        rates: [f64; 4],
    },
    /// Milliseconds.
    Distribution {
        count: f64,
        sum: f64,
        min: f64,
        max: f64,
        deviation: f64,
        quantiles: [f64; 6],
    },
}

/// A value with its Java type, which decides how it is printed for a rule.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::http) enum Value {
    Long(f64),
    Double(f64),
    Text(String),
}

pub(super) fn rows() -> impl Iterator<Item = &'static Metric> {
    table::GROUPS.iter().flat_map(|(_, rows)| *rows).chain(table::MBEANS_ONLY)
}

/// Reads every metric whose value is known.
pub(in crate::http) fn read(sample: &Sample) -> Vec<Reading> {
    let mut readings = Vec::new();
    for row in rows().filter(|row| !row.mbeans.is_empty()) {
        for (labels, value) in row.series(sample) {
            for mbean in row.mbeans {
                let Some(measure) = mbean.measure(sample, row, &labels, value) else { continue };
                let (group, tags) = match (mbean.form, row.labels(), &labels[..]) {
                    (Form::Text, ..) => (mbean.group, Vec::new()),
                    (_, ["listener"], [name]) if name == OUTBOUND => (mbean.group, Vec::new()),
                    // One thread serves all sockets.
                    (_, ["listener"], [name]) => {
                        (SOCKET, vec![("listener", name.clone()), ("networkProcessor", "0".into())])
                    }
                    (_, names, _) => {
                        (mbean.group, names.iter().copied().zip(labels.clone()).collect())
                    }
                };
                readings.push(Reading { group, name: mbean.name, tags, measure });
            }
        }
    }
    readings
}

impl MBean {
    fn measure(
        &self,
        sample: &Sample,
        row: &Metric,
        labels: &[String],
        value: f64,
    ) -> Option<Measure> {
        let (history, key) = (&sample.history, (row.name, labels.to_vec()));
        let whole = if self.group.is_yammer { Value::Long } else { Value::Double };
        Some(Measure::Gauge(match self.form {
            Form::Same => whole(value),
            Form::Current => history.has_caught_up.then(|| whole(value))?,
            Form::Millis => whole((value * 1e3).round()),
            Form::Text => Value::Text(labels.first()?.clone()),
            Form::Rate => Value::Double(history.rate(&key, value)),
            Form::Per(name) => {
                let series = rows().find(|row| row.name == name)?.series(sample);
                let (labels, total) = series.into_iter().find(|(other, _)| other == labels)?;
                Value::Double(history.growth(&key, value) / history.growth(&(name, labels), total))
            }
            Form::Idle => Value::Double((1.0 - history.rate(&key, value)).clamp(0.0, 1.0)),
            Form::Peak => Value::Double(history.peak(&key)),
            Form::Average => Value::Double(history.average_ms(row.name, row.histogram(sample)?)),
            Form::Meter => {
                return Some(Measure::Meter {
                    count: value,
                    rates: history.meter_rates(&key, value),
                });
            }
            Form::Distribution => {
                let histogram = row.histogram(sample)?;
                return Some(Measure::Distribution {
                    count: value,
                    sum: millis(histogram.sum()),
                    min: millis(histogram.range().0),
                    max: millis(histogram.range().1),
                    deviation: millis(histogram.deviation()),
                    quantiles: QUANTILES.map(|(q, _)| history.quantile_ms(row.name, histogram, q)),
                });
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use quorate_controller::Overview;
    use quorate_node::raw::NodeStatistics;

    use super::*;
    use crate::http::health;
    use crate::http::metrics::History;

    /// Takes one sample per second.
    #[derive(Default)]
    struct Run {
        seconds: u64,
        node: NodeStatistics,
        overview: Overview,
        is_starting: bool,
        history: History,
        readings: Vec<Reading>,
    }

    impl Run {
        fn advance(&mut self, seconds: u64, each: impl Fn(&mut NodeStatistics, &mut Overview)) {
            for _ in 0..seconds {
                self.seconds += 1;
                each(&mut self.node, &mut self.overview);
                let mut sample = Sample {
                    node: Some(self.node.clone()),
                    overview: Some(Arc::new(self.overview.clone())),
                    not_ready: self.is_starting.then(health::starting),
                    ..Sample::default()
                };
                self.node.raft.slowest_commit = None;
                self.history.record(Duration::from_secs(self.seconds), &sample);
                sample.history = self.history.clone();
                self.readings = read(&sample);
            }
        }

        fn get(&self, name: &str) -> Option<&Measure> {
            self.readings.iter().find(|it| it.name == name).map(|it| &it.measure)
        }

        fn number(&self, name: &str) -> f64 {
            match self.get(name) {
                Some(Measure::Gauge(Value::Double(value) | Value::Long(value))) => *value,
                other => panic!("{name}: {other:?}"),
            }
        }
    }

    #[test]
    fn rates_averages_and_maximums_cover_the_last_minute_in_kafkas_units() {
        let load = |ms: u64| {
            move |node: &mut NodeStatistics, _: &mut Overview| {
                node.raft.appended_records += ms;
                node.raft.commit_latency.record(Duration::from_millis(ms));
                node.raft.slowest_commit = Some(Duration::from_millis(ms));
                node.driver_busy += Duration::from_millis(250);
                node.outbound.sent += 2;
                node.outbound.sent_bytes += 100;
            }
        };
        let names = ["append-records-rate", "commit-latency-avg", "commit-latency-max"];
        let mut run = Run::default();
        run.advance(90, load(40));
        assert_eq!(names.map(|name| run.number(name)), [40.0; 3]);
        run.advance(30, load(10));
        assert_eq!(names.map(|name| run.number(name)), [25.0, 25.0, 40.0]);
        let others = ["poll-idle-ratio-avg", "request-size-avg", "request-total"];
        assert_eq!(others.map(|name| run.number(name)), [0.75, 50.0, 240.0]);
        run.advance(60, |_, _| {});
        assert_eq!(format!("{:?}", names.map(|name| run.number(name))), "[0.0, NaN, NaN]");
    }

    #[test]
    fn a_meter_decays_and_percentiles_forget() {
        let mut run = Run::default();
        run.advance(100, |_, overview| {
            overview.unclean_elections += 2;
            overview.queue_time.record(Duration::from_secs(2));
        });
        let quick = |_: &mut _, it: &mut Overview| it.queue_time.record(Duration::from_millis(8));
        run.advance(60, quick);
        let meter = run.get("UncleanLeaderElectionsPerSec");
        let Some(&Measure::Meter { count, rates }) = meter else { panic!("{meter:?}") };
        let rounded = rates.map(|rate| (rate * 100.0).round() / 100.0);
        assert_eq!((count, rounded), (200.0, [1.25, 0.74, 1.64, 1.87]));
        let summary = |run: &Run| match run.get("EventQueueTimeMs") {
            Some(&Measure::Distribution { min, max, quantiles, .. }) => [min, quantiles[0], max],
            other => panic!("{other:?}"),
        };
        assert_eq!(summary(&run), [8.0, 1200.0, 2000.0]);
        run.advance(300, quick);
        assert_eq!(summary(&run), [8.0, 9.0, 2000.0]);
    }

    #[test]
    fn offline_partitions_are_absent_until_the_node_has_caught_up_once() {
        let mut run = Run { is_starting: true, ..Run::default() };
        run.advance(1, |_, overview| overview.statistics.offline_partitions = 3);
        assert_eq!(run.get("OfflinePartitionsCount"), None);
        assert_eq!(run.number("ActiveControllerCount"), 0.0);
        for is_starting in [false, true] {
            run.is_starting = is_starting;
            run.advance(1, |_, _| {});
            assert_eq!(run.number("OfflinePartitionsCount"), 3.0);
        }
    }
}
