//! Medians, ratios within a round, and the targets that they should meet.

use std::fmt;

use serde::Serialize;

use super::Series;

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::bench) enum Bound {
    AtMost(f64),
    AtLeast(f64),
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::AtMost(most) => write!(f, "at most {most}"),
            Bound::AtLeast(least) => write!(f, "at least {least}"),
        }
    }
}

/// A bound on the median of some values.
#[derive(Debug, Serialize)]
pub(in crate::bench) struct Target {
    pub(super) name: String,
    pub(super) bound: Bound,
    pub(super) values: Vec<f64>,
    pub(super) met: bool,
    required: bool,
}

impl Target {
    /// A target without values, or with a round that lacks its value, is missed.
    pub(in crate::bench) fn new(
        name: impl Into<String>,
        bound: Bound,
        values: impl IntoIterator<Item = f64>,
    ) -> Target {
        let values: Vec<f64> = values.into_iter().collect();
        let met = values.iter().all(|value| value.is_finite())
            && match bound {
                Bound::AtMost(most) => median(&values) <= most,
                Bound::AtLeast(least) => median(&values) >= least,
            };
        Target { name: name.into(), bound, values, met, required: false }
    }

    /// Sets whether a miss fails the run. By default it is only reported.
    pub(in crate::bench) fn required(self, required: bool) -> Target {
        Target { required, ..self }
    }

    pub(in crate::bench) fn fails_run(&self) -> bool {
        self.required && !self.met
    }
}

/// Returns the median of the finite values, or NaN.
pub(in crate::bench) fn median<'a>(values: impl IntoIterator<Item = &'a f64>) -> f64 {
    let mut sorted: Vec<f64> = values.into_iter().copied().filter(|it| it.is_finite()).collect();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        len => f64::midpoint(sorted[(len - 1) / 2], sorted[len / 2]),
    }
}

/// Divides within each round, because background load can change absolute figures tenfold. A round
/// that only one side has gives NaN. The result is empty if a side was not measured at all.
pub(in crate::bench) fn ratios(upper: &Series, lower: &Series) -> Vec<f64> {
    if upper.is_empty() || lower.is_empty() {
        return Vec::new();
    }
    let get = |series: &Series, round| series.get(round).copied().unwrap_or(f64::NAN);
    let rounds = super::distinct(upper.keys().chain(lower.keys()));
    rounds.into_iter().map(|round| get(upper, round) / get(lower, round)).collect()
}

/// Picks the best of several systems in each round, with `f64::min` or `f64::max`.
pub(in crate::bench) fn best(
    all: impl IntoIterator<Item = Series>,
    pick: fn(f64, f64) -> f64,
) -> Series {
    let mut best = Series::new();
    for (round, value) in all.into_iter().flatten() {
        best.entry(round).and_modify(|best| *best = pick(*best, value)).or_insert(value);
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_needs_every_round() {
        let met = |values: &[f64]| Target::new("", Bound::AtLeast(2.0), values.to_vec()).met;
        assert!(met(&[1.0, 3.0]) && met(&[0.0, 2.0, 9.0]) && !met(&[1.0, 1.9, 9.0]));
        assert!(!met(&[]) && !met(&[3.0, f64::NAN]) && !met(&[f64::INFINITY]));
        assert!(!Target::new("", Bound::AtMost(2.0), []).met);
    }

    #[test]
    fn ratios_are_taken_within_a_round_against_the_best_rival() {
        let rivals = [Series::from([(1, 100.0), (2, 20.0)]), Series::from([(1, 200.0), (2, 10.0)])];
        let ours = Series::from([(1, 800.0), (2, 60.0), (3, 5.0)]);
        let found = ratios(&ours, &best(rivals, f64::max));
        assert_eq!(found[..2], [4.0, 3.0]);
        assert!(found[2].is_nan() && ratios(&ours, &Series::new()).is_empty());
    }
}
