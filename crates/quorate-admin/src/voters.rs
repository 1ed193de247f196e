//! Voter sets and the number of failures that they tolerate.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use quorate_core::wording::join_ids;

/// A replica that has not fetched for longer is down. Live replicas fetch twice a second, and
/// Kafka's leader resigns after three seconds without a majority.
pub(crate) const MAX_SILENCE: Duration = Duration::from_secs(3);

/// A set of voter ids, each live or down. `Display` writes the ids as `1, 2, 3`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Voters(
    pub(crate) BTreeMap<i32, bool>,
    /// A limit on the tolerated failures, if the voters' static lists differ.
    pub(crate) Option<usize>,
);

impl Voters {
    /// Creates a set from each voter's id and the time since its last Fetch, if it has sent one.
    pub fn from_fetches(fetches: impl IntoIterator<Item = (i32, Option<Duration>)>) -> Voters {
        let is_live = |silence: Option<Duration>| silence.is_some_and(|age| age <= MAX_SILENCE);
        Voters(fetches.into_iter().map(|(id, silence)| (id, is_live(silence))).collect(), None)
    }

    /// Counts these voters as down, and applies a limit to the tolerated failures.
    pub(crate) fn discount(&mut self, impaired: &[i32], limit: Option<usize>) {
        for id in impaired {
            self.0.entry(*id).and_modify(|is_live| *is_live = false);
        }
        self.1 = self.1.into_iter().chain(limit).min();
    }

    /// Returns the set with this voter added or replaced.
    #[must_use]
    pub fn with(&self, id: i32, is_live: bool) -> Voters {
        let mut voters = self.clone();
        voters.0.insert(id, is_live);
        voters
    }

    /// Returns the set without this voter.
    #[must_use]
    pub fn without(&self, id: i32) -> Voters {
        let mut voters = self.clone();
        voters.0.remove(&id);
        voters
    }

    /// Returns the ids in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = i32> {
        self.0.keys().copied()
    }

    /// Returns the ids of the live voters in ascending order.
    pub fn live_ids(&self) -> impl Iterator<Item = i32> {
        self.0.iter().filter(|(_, is_live)| **is_live).map(|(id, _)| *id)
    }

    /// Returns the number of voters.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Returns the number of voters needed to commit.
    pub fn majority(&self) -> usize {
        self.size() / 2 + 1
    }

    /// Returns the number of live voters.
    pub fn live(&self) -> usize {
        self.live_ids().count()
    }

    /// Returns how many more voters may fail, or `None` if there is no live majority.
    pub fn tolerated(&self) -> Option<usize> {
        let spare = self.live().checked_sub(self.majority())?;
        Some(spare.min(self.1.unwrap_or(spare)))
    }
}

impl fmt::Display for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&join_ids(self.ids()))
    }
}
