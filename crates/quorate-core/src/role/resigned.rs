//! Resigned: has given up the leadership. The rest of the epoch has no leader.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use crate::ids::{Instant, NodeId, ReplicaKey};

/// Sends EndQuorumEpoch to each other voter until it responds or the election timeout passes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Resigned {
    /// The preferred successors, best first. Empty after a restart.
    pub(crate) preferred: Vec<ReplicaKey>,
    /// The successor that a leadership transfer has chosen.
    pub(crate) target: Option<NodeId>,
    pub(crate) unacknowledged: BTreeSet<NodeId>,
    pub(crate) election_deadline: Instant,
}
