//! Plans the change from one voter set to another, one voter at a time.
//!
//! New voters are added first, in order of id. Then the old voters are removed, the leader last.
//! Fault tolerance thus never drops below that of both the initial and the target set, and the
//! leader changes at most once.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::ids::{Epoch, NodeId};

/// The maximum number of voters in a reassignment's target set. It bounds the leader's work: each
/// attempt to add a voter searches all observers for every voter that is still missing.
pub const MAX_TARGET: usize = 64;

/// The voter ids that a reassignment is to reach, as a Voters record stores them.
///
/// The target is in effect only while the log ends in the epoch that recorded it. A leader that
/// does not restate it therefore cancels it, even in a log that a snapshot has replaced.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    epoch: Epoch,
    voters: BTreeSet<NodeId>,
}

impl Target {
    /// Creates a target. Returns `None` unless there are 1 to 64 voters, none with a negative id.
    pub fn new(epoch: Epoch, voters: BTreeSet<NodeId>) -> Option<Target> {
        let is_valid =
            (1..=MAX_TARGET).contains(&voters.len()) && voters.iter().all(|id| id.is_replica());
        is_valid.then_some(Target { epoch, voters })
    }

    /// The epoch of the leader that recorded the target.
    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The ids of the target voters.
    pub fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }
}

/// One change of the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// An observer becomes a voter.
    Add(NodeId),
    /// A voter becomes an observer.
    Remove(NodeId),
}

/// The additions and removals, in order, that turn `voters` into `target`.
pub fn plan(
    voters: &BTreeSet<NodeId>,
    target: &BTreeSet<NodeId>,
    leader: Option<NodeId>,
) -> Vec<Step> {
    let added = target.difference(voters).copied().map(Step::Add);
    let (last, removed): (Vec<NodeId>, Vec<NodeId>) =
        voters.difference(target).copied().partition(|id| Some(*id) == leader);
    added.chain(removed.into_iter().chain(last).map(Step::Remove)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    #[test]
    fn adds_come_first_and_the_leader_goes_last() {
        let plan = |from: &[i32], to: &[i32], leader| {
            let steps = plan(&ids(from), &ids(to), Some(NodeId(leader)));
            let ids = steps.iter().map(|step| match step {
                Step::Add(id) => id.0,
                Step::Remove(id) => -id.0,
            });
            ids.collect::<Vec<_>>()
        };
        assert_eq!(plan(&[1, 2, 3], &[4, 5, 6], 1), [4, 5, 6, -2, -3, -1]);
        assert_eq!(plan(&[1, 2, 3, 4], &[4, 5, 6], 4), [5, 6, -1, -2, -3]);
        assert_eq!(plan(&[1, 2, 3], &[1, 2, 3], 2), []);
        assert_eq!(plan(&[1, 2, 3], &[3], 2), [-1, -2]);
    }
}
