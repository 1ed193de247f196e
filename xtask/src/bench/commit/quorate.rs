//! Three `quorate run --workload` processes; the one that leads appends, and measures.

use std::path::Path;

use anyhow::Result;
use quorate_testkit::{NO_SNAPSHOTS, NodeSpec, ProcessCluster};

use super::generator::{Generators, Report, Window, failed, number};
use super::plan::Load;
use super::{CPU, FAILED, MEMORY, P50, P75, P99, P999, PER_FSYNC, RATE};
use crate::bench::harness::Sample;
use crate::secure::pki;

/// The number of voters.
pub(super) const NODES: usize = 3;

/// Formats three voters with the defaults, and measures once.
pub(super) fn measure(
    binary: &Path,
    dir: &Path,
    load: Load,
    window: &Window,
    tls: bool,
) -> Result<Sample> {
    let spec = NodeSpec::quorate().args(&["--workload", &spec(load, window)]);
    let builder = ProcessCluster::builder(binary, dir).properties(NO_SNAPSHOTS);
    let mut cluster = match tls {
        true => pki::format(builder, dir, vec![spec; NODES])?.0,
        false => builder.controllers(vec![spec; NODES]).format()?,
    };
    let generators = Generators::start(&mut cluster, |node| node.command())?;
    sample(&generators.measure(window, || cluster.check())?, load)
}

fn spec(load: Load, window: &Window) -> String {
    let load = match load {
        Load::Closed(in_flight) => format!("inflight={in_flight}"),
        Load::Open(rate) => format!("rate={rate}"),
    };
    let batch = window.batch.map_or(String::new(), |batch| format!(",batch={batch}"));
    format!(
        "{load},size={},seconds={},warmup={}{batch}",
        window.record_bytes,
        window.length.as_secs_f64(),
        window.warm_up.as_secs_f64()
    )
}

fn sample(measured: &Report, load: Load) -> Result<Sample> {
    let Report { report, before, after } = measured;
    let records = number(report, "/records")?;
    let ms = |name: &str| number(report, &format!("/latency_us/{name}")).map(|us| us / 1e3);
    Ok(Sample::default()
        .with(RATE, number(report, "/records_per_second")?)
        .with(P50, ms("p50")?)
        // Kafka reports no median, so the open loop compares this percentile.
        .with(P75, matches!(load, Load::Open(_)).then_some(ms("p75")?))
        .with(P99, ms("p99")?)
        .with(P999, ms("p999")?)
        .with(PER_FSYNC, records / number(report, "/durable_groups")?)
        .with(CPU, after.cpu_us_since(*before, records))
        .with(MEMORY, after.peak_mib)
        .with(FAILED, failed(report)?))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::bench::commit::generator::Used;

    #[test]
    fn the_load_becomes_a_workload() {
        let window = Window {
            record_bytes: 256,
            batch: None,
            warm_up: Duration::from_millis(500),
            length: Duration::from_secs(3),
        };
        assert_eq!(spec(Load::Closed(64), &window), "inflight=64,size=256,seconds=3,warmup=0.5");
        let alone = Window { batch: Some(1), ..window };
        assert!(spec(Load::Closed(64), &alone).ends_with(",batch=1"));
        assert_eq!(spec(Load::Open(100), &window), "rate=100,size=256,seconds=3,warmup=0.5");
    }

    #[test]
    fn a_report_is_read() {
        let report = Report {
            report: json!({
                "records": 300, "seconds": 3.0, "records_per_second": 100.0,
                "latency_us": {"p50": 1.0, "p75": 2.0, "p99": 4.0, "p999": 5.0},
                "not_appended": 1, "unknown": 2, "unfinished": 3, "durable_groups": 10,
            }),
            before: Used::default(),
            after: Used::default(),
        };
        let read = sample(&report, Load::Open(1)).expect("a report");
        let figures = [RATE, FAILED, P99, PER_FSYNC].map(|name| read.get(name));
        assert_eq!(figures, [100.0, 6.0, 0.004, 30.0]);
    }
}
