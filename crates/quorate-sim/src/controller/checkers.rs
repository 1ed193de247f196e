//! The invariants of the controller, one checker per file.

pub(super) mod append_prefix;
pub(super) mod availability;
pub(super) mod images;
pub(super) mod lost_copies;
pub(super) mod messages;
pub(super) mod moves;
pub(super) mod producer_ids;
pub(super) mod records;
pub(super) mod responses;
pub(super) mod snapshot_state;

/// The names of the checkers that only the controller scenario runs.
pub const CHECKERS: &[&str] = &[
    append_prefix::NAME,
    records::NAME,
    images::NAME,
    responses::NAME,
    producer_ids::NAME,
    messages::NAME,
    availability::NAME,
    lost_copies::NAME,
    snapshot_state::NAME,
    moves::NAME,
    super::cluster::incidents::VERDICT,
    super::cluster::incidents::APPROVALS,
    super::cluster::incidents::ELECTIONS,
    super::cluster::incidents::NO_HARM,
    super::cluster::incidents::REST,
];
