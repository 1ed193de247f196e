//! `/metrics`: encodes the [table](table::GROUPS) in Prometheus's text format.

mod history;
pub(super) mod mbean;
mod process;
#[cfg(test)]
mod reference;
mod table;

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::encode_registry;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use quorate_node::raw::Histogram;

pub(super) use self::history::History;
use self::mbean::MBean;
pub use self::process::count_dropped_log_lines;
use super::sample::Sample;

/// Every scraper and `promtool` read this format, which is not true of OpenMetrics.
pub(super) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A row of the table.
struct Metric {
    name: &'static str,
    help: &'static str,
    /// The Kafka metrics that derive from it.
    mbeans: &'static [MBean],
    source: Source,
}

/// Reads a metric from a sample. A metric without a value is left out.
enum Source {
    Gauge(fn(&Sample) -> Option<f64>),
    Counter(fn(&Sample) -> Option<f64>),
    Histogram(fn(&Sample) -> Option<&Histogram>),
    /// A gauge with these label names.
    Family(&'static [&'static str], fn(&Sample) -> Option<Vec<Series>>),
    /// A counter with these label names.
    Counters(&'static [&'static str], fn(&Sample) -> Option<Vec<Series>>),
}

/// The label values and the value of one series.
type Series = (Vec<String>, f64);

/// The start of every name, except those of the standard `process_` metrics.
pub(super) const OWN_PREFIX: &str = "quorate_";

/// The metrics whose names start with a prefix.
#[derive(Debug)]
struct Selection {
    sample: Arc<Sample>,
    prefix: &'static str,
}

fn with_prefix(prefix: &str) -> impl Iterator<Item = &'static Metric> {
    let metrics = table::GROUPS.iter().flat_map(|(_, metrics)| *metrics);
    metrics.filter(move |metric| metric.name.starts_with(prefix))
}

/// Returns whether a `quorate_` metric has a family or a series of this name.
pub(super) fn is_own(name: &str) -> bool {
    let mut suffixes = with_prefix(OWN_PREFIX).filter_map(|metric| name.strip_prefix(metric.name));
    suffixes.any(|suffix| matches!(suffix, "" | "_bucket" | "_count" | "_sum"))
}

pub(super) fn render(sample: Arc<Sample>) -> Result<String, fmt::Error> {
    render_only(sample, "")
}

pub(super) fn render_only(sample: Arc<Sample>, prefix: &'static str) -> Result<String, fmt::Error> {
    let (mut registry, mut text) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Selection { sample, prefix }));
    encode_registry(&mut text, &registry)?;
    Ok(text)
}

/// Lists the name, help, type and value of each `process_` metric.
pub(super) fn process(
    sample: &Sample,
) -> impl Iterator<Item = (&'static str, &'static str, MetricType, f64)> {
    let metrics = table::PROCESS.iter().filter(|metric| metric.name.starts_with("process_"));
    metrics.filter_map(|it| Some((it.name, it.help, it.kind(), it.series(sample).pop()?.1)))
}

impl Collector for Selection {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        with_prefix(self.prefix).try_for_each(|metric| metric.encode(&self.sample, &mut encoder))
    }
}

impl Metric {
    fn kind(&self) -> MetricType {
        match self.source {
            Source::Gauge(_) | Source::Family(..) => MetricType::Gauge,
            Source::Counter(_) | Source::Counters(..) => MetricType::Counter,
            Source::Histogram(_) => MetricType::Histogram,
        }
    }

    fn labels(&self) -> &'static [&'static str] {
        match self.source {
            Source::Family(names, _) | Source::Counters(names, _) => names,
            _ => &[],
        }
    }

    /// Reads all series. The value of a histogram is its count.
    fn series(&self, sample: &Sample) -> Vec<Series> {
        let single = |value| vec![(Vec::new(), value)];
        match self.source {
            Source::Gauge(read) | Source::Counter(read) => read(sample).map(single),
            Source::Histogram(read) => read(sample).map(|it| single(it.count() as f64)),
            Source::Family(_, read) | Source::Counters(_, read) => read(sample),
        }
        .unwrap_or_default()
    }

    fn histogram<'a>(&self, sample: &'a Sample) -> Option<&'a Histogram> {
        let Source::Histogram(read) = self.source else { return None };
        read(sample)
    }

    fn describe<'a>(
        &self,
        encoder: &'a mut DescriptorEncoder<'_>,
    ) -> Result<MetricEncoder<'a>, fmt::Error> {
        encoder.encode_descriptor(self.name, self.help, None, self.kind())
    }

    fn encode(&self, sample: &Sample, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        match self.source {
            // In this format a counter is declared with its `_total`, which `encode_counter` would
            // add a second time.
            Source::Gauge(read) | Source::Counter(read) => {
                read(sample).map_or(Ok(()), |value| self.describe(encoder)?.encode_gauge(&value))
            }
            Source::Histogram(read) => {
                let Some(histogram) = read(sample) else { return Ok(()) };
                let buckets = histogram.buckets();
                let buckets =
                    buckets.map(|(to, n)| (to.map_or(f64::INFINITY, |to| to.as_secs_f64()), n));
                let (sum, buckets) = (histogram.sum().as_secs_f64(), Vec::from_iter(buckets));
                let mut encoder = self.describe(encoder)?;
                encoder.encode_histogram::<NoLabelSet>(sum, histogram.count(), &buckets, None)
            }
            Source::Family(names, read) | Source::Counters(names, read) => {
                let Some(series) = read(sample).filter(|it| !it.is_empty()) else { return Ok(()) };
                let mut encoder = self.describe(encoder)?;
                series.iter().try_for_each(|(values, value)| {
                    let labels: Vec<_> = names.iter().copied().zip(values).collect();
                    encoder.encode_family(&labels)?.encode_gauge(value)
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_controller::Overview;
    use quorate_core::message::QuorumDescription;
    use quorate_core::{Epoch, NodeId};
    use quorate_node::raw::NodeStatistics;

    use super::*;

    #[test]
    fn the_active_controller_has_a_metadata_lag_too() {
        let (mut overview, mut node) = (Overview::default(), NodeStatistics::default());
        (overview.statistics.is_active, overview.applied_timestamp_ms) = (true, Some(1000));
        node.raft.quorum = Some(QuorumDescription {
            leader: NodeId(1),
            epoch: Epoch(1),
            high_watermark: None,
            voters: Vec::new(),
            observers: Vec::new(),
            nodes: Default::default(),
        });
        let (overview, node) = (Some(Arc::new(overview)), Some(node));
        let sample = Sample { overview, node, taken_ms: 3500, ..Sample::default() };
        let text = render(Arc::new(sample)).unwrap();
        assert!(text.contains("\nquorate_controller_active 1"), "{text}");
        assert!(text.contains("\nquorate_metadata_lag_seconds 2.5"), "{text}");
    }

    #[test]
    fn a_label_value_cannot_add_a_series() {
        let mut overview = Overview::default();
        overview.features.push(("a\\\"} 1\nup{b=\"".to_owned(), 7));
        let sample = Sample { overview: Some(Arc::new(overview)), ..Sample::default() };
        let text = render(Arc::new(sample)).unwrap();
        let expected = r#"quorate_metadata_feature_level{feature="a\\\"} 1\nup{b=\""} 7.0"#;
        assert!(text.lines().any(|line| line == expected), "{text}");
    }
}
