//! A leader's description of its voter pool, in the diagnostics of DescribeReplica.

use crate::codec::{UnknownTags, Wire};

/// The nodes among which a leader chooses the voters.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedPool {
    /// The intended number of voters.
    pub count: i32,
    /// The silence after which a voter is replaced.
    pub replace_after_ms: i64,
    /// The members, by id.
    pub members: Vec<DescribedPoolMember>,
    /// The leader's next step and its reason, in words. Null if there is nothing to do.
    pub next_step: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A voter or a spare.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribedPoolMember {
    /// The node id.
    pub node_id: i32,
    /// The configured zone.
    pub zone: Option<String>,
    /// Whether the voter set has this id.
    pub is_voter: bool,
    /// Why a spare is not fit, in words. Null for a fit spare and for a voter.
    pub problem: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
