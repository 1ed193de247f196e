//! The samples of `bench kv`, their tables and the targets.

use std::fmt::{self, Write as _};

use serde::Serialize;

use crate::bench::commit::report::{cell, median};
use crate::bench::commit::sample::{grouped, millis};

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum System {
    Kv,
    /// `shared` is the number of connections to a node, or 0 for one per client.
    Etcd {
        shared: u8,
    },
}

/// gRPC batches the requests that share a connection, so etcd also runs that way.
pub(super) const SYSTEMS: [System; 3] =
    [System::Kv, System::Etcd { shared: 0 }, System::Etcd { shared: 1 }];

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub(super) struct Load {
    pub(super) reads: bool,
    /// Whether the clients use all nodes, rather than the leader.
    pub(super) spread: bool,
}

pub(super) const LOADS: [Load; 4] = [
    Load { reads: false, spread: false },
    Load { reads: true, spread: false },
    Load { reads: false, spread: true },
    Load { reads: true, spread: true },
];

impl Load {
    /// The lowest acceptable ratio to etcd's throughput.
    fn target(self) -> f64 {
        if self.reads { 3.0 } else { 5.0 }
    }
}

#[derive(Clone, Copy, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Sample {
    pub(super) per_second: f64,
    pub(super) p50_us: f64,
    pub(super) p99_us: f64,
    /// The CPU time of all nodes per operation.
    pub(super) cpu_us: Option<f64>,
    pub(super) memory_mib: f64,
}

#[derive(Serialize)]
struct Row {
    round: u32,
    load: Load,
    system: System,
    figures: Sample,
}

#[derive(Default, Serialize)]
pub(super) struct Results {
    samples: Vec<Row>,
}

impl Results {
    pub(super) fn add(&mut self, round: u32, load: Load, system: System, figures: Sample) {
        self.samples.push(Row { round, load, system, figures });
    }

    /// Returns Markdown: medians, with the range of the throughput and of the ratios.
    pub(super) fn tables(&self) -> String {
        let mut text =
            "| Load | System | Operations/s | p50 ms | p99 ms | CPU µs/operation | MiB |\n\
            |---|---|--:|--:|--:|--:|--:|\n"
                .to_owned();
        for (load, system) in self.loads().flat_map(|load| SYSTEMS.map(|system| (load, system))) {
            let all = |figure: fn(Sample) -> Option<f64>| -> Vec<f64> {
                let rows =
                    self.samples.iter().filter(|row| (row.load, row.system) == (load, system));
                rows.filter_map(|row| figure(row.figures)).collect()
            };
            let middle = |figure, decimals: usize| {
                median(&all(figure)).map_or("-".to_owned(), |value| format!("{value:.decimals$}"))
            };
            let _ = writeln!(
                text,
                "| {load} | {system} | {} | {} | {} | {} | {} |",
                cell(&all(|sample| Some(sample.per_second)), grouped),
                middle(|sample| Some(sample.p50_us / 1000.0), 2),
                middle(|sample| Some(sample.p99_us / 1000.0), 2),
                middle(|sample| sample.cpu_us, 1),
                middle(|sample| Some(sample.memory_mib), 0),
            );
        }
        text.push_str("\n| Load | Target | Ratio to the faster etcd | Met |\n|---|---|--:|---|\n");
        for load in self.loads() {
            let ratios = cell(&self.ratios(load), |ratio| format!("{ratio:.2}"));
            let met = if self.is_met(load) { "yes" } else { "**no**" };
            let _ = writeln!(text, "| {load} | at least {} | {ratios} | {met} |", load.target());
        }
        text
    }

    pub(super) fn verdict(&self) -> String {
        let judge = |load| {
            let ratio = median(&self.ratios(load)).unwrap_or(0.0);
            let outcome = if self.is_met(load) { "met" } else { "missed" };
            format!("{load} {ratio:.2} times etcd's (target {} {outcome})", load.target())
        };
        self.loads().map(judge).collect::<Vec<_>>().join(", ")
    }

    fn loads(&self) -> impl Iterator<Item = Load> {
        LOADS.into_iter().filter(|load| self.samples.iter().any(|row| row.load == *load))
    }

    fn is_met(&self, load: Load) -> bool {
        median(&self.ratios(load)).is_some_and(|ratio| ratio >= load.target())
    }

    /// Divides the throughput of each round by etcd's best in the same round.
    fn ratios(&self, load: Load) -> Vec<f64> {
        let rows = self.samples.iter().filter(|row| row.load == load);
        let (ours, theirs): (Vec<&Row>, Vec<&Row>) = rows.partition(|row| row.system == System::Kv);
        let ratio = |ours: &Row| {
            let theirs = theirs.iter().filter(|row| row.round == ours.round);
            Some(
                ours.figures.per_second
                    / theirs.map(|row| row.figures.per_second).reduce(f64::max)?,
            )
        };
        ours.into_iter().filter_map(ratio).collect()
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Kv => "Quorate",
            System::Etcd { shared: 0 } => "etcd",
            System::Etcd { .. } => "etcd, shared connections",
        })
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operations = if self.reads { "reads" } else { "writes" };
        write!(f, "{operations} on {}", if self.spread { "all nodes" } else { "the leader" })
    }
}

impl fmt::Display for Sample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/s, p50 {}", grouped(self.per_second), millis(self.p50_us))?;
        self.cpu_us.map_or(Ok(()), |cpu| write!(f, ", {cpu:.1} µs of CPU each"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_round_is_compared_with_its_faster_etcd() {
        let mut results = Results::default();
        for (round, rates) in
            (1..).zip([[800.0, 100.0, 200.0], [90.0, 20.0, 10.0], [6.0, 1.0, 1.0]])
        {
            for (system, per_second) in SYSTEMS.into_iter().zip(rates) {
                for load in &LOADS[..2] {
                    results.add(round, *load, system, Sample { per_second, ..Sample::default() });
                }
            }
        }
        let tables = results.tables();
        assert!(tables.contains("| at least 5 | 4.50 (4.00 to 6.00) | **no** |"), "{tables}");
        assert!(tables.contains("| at least 3 | 4.50 (4.00 to 6.00) | yes |"), "{tables}");
        assert!(!tables.contains("all nodes"), "{tables}");
    }
}
