//! Candidate: has voted for itself in a new epoch, and requests votes.

use super::Tally;
use crate::ids::Instant;

/// A candidate that has lost still waits for its random election timeout, so that the losers do not
/// split the vote again (KAFKA-18345). `turns.rs` can shorten the wait.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Candidate {
    pub(crate) tally: Tally,
    pub(crate) election_deadline: Instant,
    pub(crate) rivals: Rivals,
}

/// The other candidates of this epoch. A worse one has a less up-to-date log, or an equal log and a
/// higher id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Rivals {
    None,
    AllBetter,
    SomeWorse,
}
