//! Failover from a leader that falls silent under load: SIGSTOP leaves its connections open.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::rounds::{Rounds, System};
use super::{Spread, ms};

/// The name in `--systems`.
pub(super) const NAME: &str = "paused";

const WORKLOAD: &str = "rate=200,inflight=8,size=100";
/// The default fetch timeout plus 100 ms.
const MEDIAN_TARGET: Duration = Duration::from_millis(2100);
/// The number of rounds from which a missed target is a failure rather than noise.
const FULL_RUN: usize = 50;

/// For each round, the time until the next leader's first commit and the number of elections.
pub(super) struct Paused(Vec<(Duration, i32)>);

impl Paused {
    pub(super) fn measure(
        system: System,
        rounds: u32,
        binary: &Path,
        dir: &Path,
    ) -> Result<Paused> {
        let mut quorum = Rounds::start(system, WORKLOAD, binary, dir)?;
        let mut samples = Vec::new();
        for round in 1..=rounds {
            let (time, elections) = quorum.pause_leader()?;
            println!("  round {round} of {rounds}: {} ms, elections: {elections}", ms(time));
            samples.push((time, elections));
        }
        quorum.finish()?;
        Ok(Paused(samples))
    }

    /// Returns the figures. Fails if a full run misses a target.
    pub(super) fn verdict(&self) -> Result<String> {
        let rounds = self.0.len();
        let single = self.0.iter().filter(|(_, elections)| *elections == 1).count();
        let times = Spread::of(self.0.iter().map(|(time, _)| *time));
        let [median, max] =
            [50, 100].map(|p| times.as_ref().map_or(Duration::MAX, |t| t.percentile(p)));
        let is_met = single * 50 >= rounds * 48 && median <= MEDIAN_TARGET;
        let figures = format!(
            "SIGSTOP: {single} of {rounds} in one election, median {} ms, max {} ms (targets of 48 \
             in 50 and {} ms: {})",
            ms(median),
            ms(max),
            MEDIAN_TARGET.as_millis(),
            if is_met { "met" } else { "missed" }
        );
        ensure!(is_met || rounds < FULL_RUN, figures);
        Ok(figures)
    }

    pub(super) fn as_json(&self) -> Value {
        let sample = |(time, epochs): &(Duration, i32)| json!({ "signal": "SIGSTOP", "commit_us": time.as_micros(), "epochs": epochs });
        self.0.iter().map(sample).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_run_must_meet_both_targets() {
        let passes = |ms, splits| {
            let sample = |round| (Duration::from_millis(ms), 1 + i32::from(round < splits));
            Paused((0..50).map(sample).collect()).verdict().is_ok()
        };
        assert_eq!([passes(2100, 2), passes(2100, 3), passes(2101, 0)], [true, false, false]);
    }
}
