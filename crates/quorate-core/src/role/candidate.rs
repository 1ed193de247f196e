//! Candidate: has voted for itself in a new epoch, and requests votes.

use super::Tally;
use crate::ids::Instant;

/// A candidate that has lost still waits for its random election timeout, so that the losers do not
/// split the vote again (KAFKA-18345). `turns.rs` can shorten the wait.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Candidate {
    pub(crate) tally: Tally,
    pub(crate) election_deadline: Instant,
    /// Another candidate of this epoch has a less up-to-date log, or an equal log and a higher id.
    pub(crate) has_worse_rival: bool,
}
