//! Voter sets and the number of failures that they tolerate.

use std::collections::BTreeMap;
use std::fmt;

/// A set of voter ids, each live or down. `Display` writes the ids as `1, 2, 3`.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Voters(
    pub(crate) BTreeMap<i32, bool>,
    /// A limit on the tolerated failures, if the voters' static lists differ.
    pub(crate) Option<usize>,
);

impl Voters {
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

/// Formats node ids as `1, 2, 3`.
pub fn join_ids(ids: impl IntoIterator<Item = i32>) -> String {
    ids.into_iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ")
}
