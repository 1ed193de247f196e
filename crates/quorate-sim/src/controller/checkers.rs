//! The invariants of the controller, one checker per file.

pub(super) mod append_prefix;
pub(super) mod images;
pub(super) mod messages;
pub(super) mod producer_ids;
pub(super) mod records;
pub(super) mod responses;

/// The names of the checkers that only the controller scenario runs.
pub const CHECKERS: &[&str] = &[
    append_prefix::NAME,
    records::NAME,
    images::NAME,
    responses::NAME,
    producer_ids::NAME,
    messages::NAME,
];
