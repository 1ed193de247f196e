//! The fixed names of the Strimzi Metrics Reporter.

use regex::Regex;

use super::page::{Kind, Labels, Page, base_name, safe_name};
use crate::http::metrics::mbean::{self, Measure, QUANTILES, Reading, Value};
use crate::http::sample::Sample;

pub(crate) struct Reporter {
    pub(crate) allowlist: Regex,
    /// Whether the second class, for the metrics of the Yammer library, is configured.
    pub(crate) has_yammer: bool,
}

impl Reporter {
    pub(super) fn render(&self, sample: &Sample) -> String {
        let mut page = Page::default();
        for Reading { group, name: attribute, tags, measure } in mbean::read(sample) {
            let name = safe_name(&format!("{}_{}_{attribute}", group.domain, group.kind));
            let name = base_name(&name.to_lowercase()).to_owned();
            if (group.is_yammer && !self.has_yammer) || !self.allowlist.is_match(&name) {
                continue;
            }
            let help = format!("{}:type={} {attribute}", group.domain, group.kind);
            let mut labels: Labels = tags.into_iter().map(|(k, v)| (safe_name(k), v)).collect();
            match measure {
                Measure::Gauge(Value::Long(value) | Value::Double(value)) => {
                    page.add(&name, Kind::Gauge, &help, labels, value);
                }
                Measure::Gauge(Value::Text(text)) => {
                    labels.insert(safe_name(attribute), text);
                    page.add(&name, Kind::Info, &help, labels, 1.0);
                }
                Measure::Meter { count, .. } => {
                    page.add(&name, Kind::Counter, &help, labels, count)
                }
                Measure::Distribution { count, sum, quantiles, .. } => {
                    let series = &mut page.family(&name, Kind::Summary, &help).series;
                    series.insert(("_count", labels.clone()), count);
                    series.insert(("_sum", labels.clone()), sum);
                    for ((quantile, _), value) in QUANTILES.iter().zip(quantiles) {
                        labels.insert("quantile".to_owned(), quantile.to_string());
                        series.insert(("", labels.clone()), value);
                    }
                }
            }
        }
        page.add_process(sample, |_| true);
        page.render()
    }
}
