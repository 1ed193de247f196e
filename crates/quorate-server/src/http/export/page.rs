//! The response to a scrape, with the naming rules of Prometheus's Java client.

use std::collections::BTreeMap;
use std::fmt::Write;

use prometheus_client::metrics::MetricType;

use crate::http::metrics;
use crate::http::sample::Sample;

pub(super) type Labels = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Gauge,
    Counter,
    Info,
    Summary,
    Untyped,
}

#[derive(Default)]
pub(super) struct Page(BTreeMap<String, Family>);

/// The series that share a name.
pub(super) struct Family {
    kind: Kind,
    help: String,
    /// By the suffix of their name, and their labels.
    pub(super) series: BTreeMap<(&'static str, Labels), f64>,
}

impl Page {
    /// Finds or adds the family of a name. One that is given two kinds becomes untyped.
    pub(super) fn family(&mut self, name: &str, kind: Kind, help: &str) -> &mut Family {
        let new = || Family { kind, help: help.to_owned(), series: BTreeMap::new() };
        let family = self.0.entry(base_name(name).to_owned()).or_insert_with(new);
        if family.kind != kind {
            family.kind = Kind::Untyped;
        }
        family
    }

    pub(super) fn add(&mut self, name: &str, kind: Kind, help: &str, labels: Labels, value: f64) {
        self.family(name, kind, help).series.insert(("", labels), value);
    }

    pub(super) fn add_process(&mut self, sample: &Sample) {
        for (name, help, kind, value) in metrics::process(sample) {
            let kind =
                if matches!(kind, MetricType::Counter) { Kind::Counter } else { Kind::Gauge };
            self.add(name, kind, help, Labels::new(), value);
        }
    }

    pub(super) fn render(&self) -> String {
        let escape = |text: &str| text.replace('\\', r"\\").replace('\n', r"\n");
        let mut text = String::new();
        for (name, Family { kind, help, series }) in &self.0 {
            let (ending, kind) = match kind {
                Kind::Gauge => ("", "gauge"),
                Kind::Counter => ("_total", "counter"),
                Kind::Info => ("_info", "gauge"),
                Kind::Summary => ("", "summary"),
                Kind::Untyped => ("", "untyped"),
            };
            let _ = writeln!(text, "# HELP {name}{ending} {}", escape(help));
            let _ = writeln!(text, "# TYPE {name}{ending} {kind}");
            for ((suffix, labels), value) in series {
                let pair = |(name, value): (&String, &String)| {
                    format!("{name}=\"{}\"", escape(value).replace('"', "\\\""))
                };
                let pairs = labels.iter().map(pair).collect::<Vec<_>>().join(",");
                let labels = if pairs.is_empty() { pairs } else { format!("{{{pairs}}}") };
                let _ = writeln!(text, "{name}{ending}{suffix}{labels} {value:?}");
            }
        }
        text
    }
}

/// Removes the suffixes that Prometheus reserves.
pub(super) fn base_name(mut name: &str) -> &str {
    const RESERVED: [&str; 4] = ["_total", "_created", "_bucket", "_info"];
    while let Some(rest) = RESERVED.iter().find_map(|suffix| name.strip_suffix(suffix)) {
        name = if rest.is_empty() { &name[1..] } else { rest };
    }
    name
}

/// Replaces each run of underscores and invalid characters with one underscore.
pub(super) fn safe_name(text: &str) -> String {
    let mut name =
        String::from(if text.starts_with(|c: char| c.is_ascii_digit()) { "_" } else { "" });
    for c in text.chars() {
        if c.is_ascii_alphanumeric() || c == ':' {
            name.push(c);
        } else if !name.ends_with('_') {
            name.push('_');
        }
    }
    name
}
