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

/// The treatment of the suffixes that Prometheus reserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Naming {
    /// The type decides the suffix, as in the exporter 1.x.
    ByType,
    /// The name stays as the rule gives it, as in the exporter 0.x.
    Verbatim,
}

#[derive(Default)]
pub(super) struct Page {
    /// By their base name.
    by_type: BTreeMap<String, Family>,
    /// Each of these replaces a family in `by_type` that ends up with the same name.
    verbatim: BTreeMap<String, Family>,
}

/// The series that share a name.
pub(super) struct Family {
    kind: Kind,
    help: String,
    /// By the suffix of their name, and their labels.
    pub(super) series: BTreeMap<(&'static str, Labels), f64>,
}

impl Naming {
    /// Returns the part of a name that identifies its family.
    pub(super) fn family(self, name: &str) -> &str {
        match self {
            Naming::ByType => base_name(name),
            Naming::Verbatim => name,
        }
    }
}

impl Page {
    pub(super) fn family(&mut self, name: &str, kind: Kind, help: &str) -> &mut Family {
        self.family_with(Naming::ByType, name, kind, help)
    }

    /// Finds or adds the family of a name. One that is given two kinds becomes untyped.
    pub(super) fn family_with(
        &mut self,
        naming: Naming,
        name: &str,
        kind: Kind,
        help: &str,
    ) -> &mut Family {
        let (families, kind) = match (naming, kind) {
            (Naming::ByType, _) => (&mut self.by_type, kind),
            // Some scrapers add `_total` to a counter, and would then have that name twice.
            (Naming::Verbatim, Kind::Counter) if !name.ends_with("_total") => {
                (&mut self.verbatim, Kind::Untyped)
            }
            (Naming::Verbatim, _) => (&mut self.verbatim, kind),
        };
        let new = || Family { kind, help: help.to_owned(), series: BTreeMap::new() };
        let family = families.entry(naming.family(name).to_owned()).or_insert_with(new);
        if family.kind != kind {
            family.kind = Kind::Untyped;
        }
        family
    }

    pub(super) fn add(&mut self, name: &str, kind: Kind, help: &str, labels: Labels, value: f64) {
        self.family(name, kind, help).series.insert(("", labels), value);
    }

    pub(super) fn add_process(&mut self, sample: &Sample, includes: impl Fn(&str) -> bool) {
        for (name, help, kind, value) in metrics::process(sample).filter(|it| includes(it.0)) {
            let kind =
                if matches!(kind, MetricType::Counter) { Kind::Counter } else { Kind::Gauge };
            self.add(name, kind, help, Labels::new(), value);
        }
    }

    pub(super) fn render(&self) -> String {
        let escape = |text: &str| text.replace('\\', r"\\").replace('\n', r"\n");
        let mut text = String::new();
        let by_type = self.by_type.iter().map(|(name, family)| match family.kind {
            Kind::Counter => (format!("{name}_total"), family),
            Kind::Info => (format!("{name}_info"), family),
            _ => (name.clone(), family),
        });
        let mut families: BTreeMap<_, _> = by_type.collect();
        families.extend(self.verbatim.iter().map(|(name, family)| (name.clone(), family)));
        // The `quorate_` metrics follow this text, and no family may appear twice.
        families.retain(|name, _| !metrics::is_own(name));
        for (name, Family { kind, help, series }) in families {
            let kind = match kind {
                Kind::Gauge | Kind::Info => "gauge",
                Kind::Counter => "counter",
                Kind::Summary => "summary",
                Kind::Untyped => "untyped",
            };
            let _ = writeln!(text, "# HELP {name} {}", escape(help));
            let _ = writeln!(text, "# TYPE {name} {kind}");
            for ((suffix, labels), value) in series {
                let pair = |(name, value): (&String, &String)| {
                    format!("{name}=\"{}\"", escape(value).replace('"', "\\\""))
                };
                let pairs = labels.iter().map(pair).collect::<Vec<_>>().join(",");
                let labels = if pairs.is_empty() { pairs } else { format!("{{{pairs}}}") };
                let _ = writeln!(text, "{name}{suffix}{labels} {value:?}");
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
