//! The part of the judge "no harm" that sums over all seeds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use super::shape::Addition;
use crate::clock::{Micros, SECOND};

/// A sum of few seeds can exceed its reference by chance, because each action shifts the times of all
/// later ones. So an addition fails only if the excess is this many standard errors.
const STANDARD_ERRORS: f64 = 3.0;
const WORST_SEEDS: usize = 10;

/// What the clients have suffered in one run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Harm {
    /// The time without `acks=all` writes, summed over the partitions.
    pub(crate) unwritable: Micros,
    /// The acknowledged messages that clean elections have lost.
    pub(crate) lost_messages: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Comparison {
    /// The addition that the reference run lacks. With `None`, it lacks all.
    pub(crate) addition: Option<Addition>,
    pub(crate) with: Harm,
    pub(crate) without: Harm,
}

/// The comparison of each seed with its reference run.
#[derive(Clone, Debug, Default)]
pub struct Comparisons(BTreeMap<u64, Comparison>);

/// The unwritable time of the seeds that compare one addition, in seconds.
#[derive(Default)]
struct Sum {
    seeds: u64,
    with: f64,
    without: f64,
    squared_differences: f64,
}

fn seconds(time: Micros) -> f64 {
    time as f64 / SECOND as f64
}

fn name(addition: Option<Addition>) -> String {
    addition.map_or("All".to_owned(), |addition| format!("{addition:?}"))
}

impl Sum {
    /// The standard error of the difference, if the addition had no effect.
    fn standard_error(&self) -> f64 {
        self.squared_differences.sqrt()
    }
}

impl Comparisons {
    pub(crate) fn insert(&mut self, seed: u64, comparison: Comparison) {
        self.0.insert(seed, comparison);
    }

    /// Formats the unwritable time with and without each addition, and the worst seeds.
    pub fn table(&self) -> String {
        let mut table = format!(
            "  {:<14} {:>6} {:>12} {:>12} {:>16}\n",
            "unwritable s", "seeds", "with", "without", "standard error"
        );
        for (name, sum) in self.sums() {
            let Sum { seeds, with, without, .. } = sum;
            let error = sum.standard_error();
            let _ = writeln!(
                table,
                "  {name:<14} {seeds:>6} {with:>12.0} {without:>12.0} {error:>16.0}"
            );
        }
        let excess = |own: &Comparison| own.with.unwritable.saturating_sub(own.without.unwritable);
        let mut worst = Vec::from_iter(self.0.iter().filter(|(_, own)| excess(own) > 0));
        worst.sort_by_key(|(_, own)| Reverse(excess(own)));
        for (seed, own) in worst.into_iter().take(WORST_SEEDS) {
            let _ = writeln!(
                table,
                "  seed {seed} is worse with {}: {:.0} s against {:.0} s",
                name(own.addition),
                seconds(own.with.unwritable),
                seconds(own.without.unwritable)
            );
        }
        table
    }

    /// Checks that no addition increases the unwritable time.
    ///
    /// # Errors
    /// Names an addition that does.
    pub fn check(&self) -> Result<(), String> {
        for (name, sum) in self.sums() {
            if sum.with - sum.without > STANDARD_ERRORS * sum.standard_error() {
                return Err(format!(
                    "no-harm: partitions are unwritable for {:.0} s with {name}, and for {:.0} s without",
                    sum.with, sum.without
                ));
            }
        }
        Ok(())
    }

    fn sums(&self) -> Vec<(String, Sum)> {
        let additions = BTreeSet::from_iter(self.0.values().map(|own| own.addition));
        let mut sums = Vec::new();
        for addition in additions {
            let mut sum = Sum::default();
            for own in self.0.values().filter(|own| own.addition == addition) {
                let with = seconds(own.with.unwritable);
                let without = seconds(own.without.unwritable);
                sum.seeds += 1;
                sum.with += with;
                sum.without += without;
                sum.squared_differences += (with - without).powi(2);
            }
            sums.push((name(addition), sum));
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(differences: impl Iterator<Item = i64>) -> Result<(), String> {
        let harm =
            |seconds: i64| Harm { unwritable: seconds.unsigned_abs() * SECOND, lost_messages: 0 };
        let mut all = Comparisons::default();
        for (seed, difference) in (0..).zip(differences) {
            let with = harm(100 + difference);
            all.insert(
                seed,
                Comparison { addition: Some(Addition::Pacing), with, without: harm(100) },
            );
        }
        all.check()
    }

    #[test]
    fn a_steady_excess_fails_and_noise_does_not() {
        assert!(compare([1; 10].into_iter()).unwrap_err().contains("with Pacing"));
        assert_eq!(compare([20, -19].into_iter().cycle().take(100)), Ok(()));
        assert_eq!(compare([-1; 10].into_iter()), Ok(()));
    }
}
