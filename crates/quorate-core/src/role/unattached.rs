//! Unattached: an epoch whose leader is unknown, or known by id but not by endpoint.

use crate::ids::{Instant, NodeId};

/// Looks for the leader at the bootstrap servers. A voter campaigns at its election timeout.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Unattached {
    /// The leader, if its id is known but its endpoints are not.
    pub(crate) leader: Option<NodeId>,
    /// When to campaign; never for observers.
    pub(crate) election_deadline: Option<Instant>,
}
