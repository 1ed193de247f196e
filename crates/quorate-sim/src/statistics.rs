//! Statistics over many runs.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_core::retired::RECOVERY_OFFSET_MARGIN;

use crate::clock::{Micros, SECOND};
use crate::counters::names;
use crate::run::Outcome;

/// The prefix of the counters that only the controller scenario can hit.
const CONTROLLER: &str = "controller:";
/// The same for the scenario of the typed API.
const APP: &str = "app:";
/// The prefix of the counters of the core's guards.
const GUARD: &str = "guard: ";

/// Sums over runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statistics {
    /// The number of runs.
    pub runs: u64,
    /// Their virtual time.
    pub time: Micros,
    /// Their events.
    pub events: u64,
    /// The number of committed records.
    pub committed: u64,
    /// For each counter, its total and the number of runs that hit it.
    pub counts: Vec<(u64, u64)>,
    /// An order-independent digest of the runs' digests.
    pub digest: u64,
}

impl Default for Statistics {
    fn default() -> Statistics {
        let counts = vec![(0, 0); names().count()];
        Statistics { runs: 0, time: 0, events: 0, committed: 0, counts, digest: 0 }
    }
}

impl Statistics {
    /// Adds a run.
    pub fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        self.time += outcome.time;
        self.events += outcome.events;
        // The gap that a recovery leaves has no records.
        let records = outcome.history.committed.0 % RECOVERY_OFFSET_MARGIN;
        self.committed += u64::try_from(records).unwrap_or(0);
        self.digest = self.digest.wrapping_add(outcome.digest);
        for (&n, sums) in outcome.counters.values().iter().zip(&mut self.counts) {
            sums.0 += n;
            sums.1 += u64::from(n > 0);
        }
    }

    /// Merges other statistics into these.
    pub fn merge(&mut self, other: &Statistics) {
        self.runs += other.runs;
        self.time += other.time;
        self.events += other.events;
        self.committed += other.committed;
        self.digest = self.digest.wrapping_add(other.digest);
        for (mine, theirs) in self.counts.iter_mut().zip(&other.counts) {
            mine.0 += theirs.0;
            mine.1 += theirs.1;
        }
    }

    /// Formats a table of the counters and the share of runs that hit each.
    pub fn table(&self) -> String {
        let mut table = String::new();
        let rows = || names().zip(&self.counts);
        let has_controller = rows().any(|(name, sums)| name.starts_with(CONTROLLER) && sums.0 > 0);
        let shown = rows().filter(|(name, _)| has_controller || !name.starts_with(CONTROLLER));
        let shown = shown.filter(|(name, sums)| sums.0 > 0 || !name.starts_with(APP));
        for (name, (times, runs)) in shown {
            let percent = percent(*runs, self.runs);
            let _ = writeln!(table, "  {:<40} {times:>10} times, in {percent:>6} % of seeds", name);
        }
        table
    }

    /// Returns the counters that this scenario should cover but that under 1% of the runs hit. With
    /// fewer than 100 runs, these are the counters that no run hit.
    pub fn rare(&self, scenario: &str) -> Vec<&'static str> {
        let is_due = |name: &str| match scenario {
            _ if name.starts_with(CONTROLLER) => scenario == "controller",
            _ if name.starts_with("fencing:") => scenario == "fencing",
            _ if name.starts_with("impaired:") => scenario == "impaired",
            _ if name.starts_with("disks:") => scenario == "disks",
            _ if name.starts_with("incidents:") => scenario == "incidents",
            _ if name.starts_with("accepted:") => false,
            _ if name.starts_with("moves:") => scenario == "moves",
            _ if name.starts_with(APP) => scenario == "app",
            _ if name.starts_with("script:") => scenario == "start-scripts",
            _ if name.starts_with("host:") => scenario == "host-hints",
            _ if name.starts_with("reads:") => scenario == "reads",
            _ if name.starts_with("voter-list:") => scenario == "voter-list",
            _ if name.starts_with("resize:") => scenario == "resize",
            _ if name.starts_with("founder:") => scenario == "wiped-founder",
            _ if name.starts_with("retired:") => scenario == "retired",
            _ if name.starts_with(GUARD) => scenario == scenario_of_guard(&name[GUARD.len()..]),
            "default" => !name.starts_with("voters:") && !name.starts_with("lag:"),
            "slow-apply" => name.starts_with("lag:"),
            "membership" => name.starts_with("voters:"),
            _ => false,
        };
        let counts = names().zip(&self.counts).filter(|(name, _)| is_due(name));
        counts.filter(|(_, (_, runs))| runs * 100 < self.runs).map(|(name, _)| name).collect()
    }

    /// Formats a one-line summary of the runs' speed and size.
    pub fn summary(&self, wall: Duration) -> String {
        let wall_us = u64::try_from(wall.as_micros()).unwrap_or(u64::MAX).max(1);
        let a_second = |n: u64| n.saturating_mul(SECOND) / wall_us;
        format!(
            "{} seeds, {} seeds/s, {} virtual s per wall s, {} events, {} records committed, digest {:016x}",
            self.runs,
            tenths(self.runs.saturating_mul(10 * SECOND) / wall_us),
            a_second(self.time / SECOND),
            self.events,
            self.committed,
            self.digest
        )
    }
}

/// The scenario that must reach a guard.
fn scenario_of_guard(guard: &str) -> &'static str {
    match guard {
        "Repair(Records)" | "Repair(ElectionState)" | "AwaitingBootstrap" => "corruption",
        "Repair(Votes)" => "start-scripts",
        "Repair(Unknown)" => "empty-volumes",
        "ChangedVoterList" | "UnverifiedHistory" | "IntegrityFault" => "voter-list",
        "UnidentifiedLeader" | "RefusedLeader" | "ContradictedSoleVoter" => "wiped-founder",
        "Retired" => "retired",
        _ => "default",
    }
}

fn percent(part: u64, whole: u64) -> String {
    tenths(part * 1000 / whole.max(1))
}

fn tenths(n: u64) -> String {
    format!("{}.{}", n / 10, n % 10)
}
