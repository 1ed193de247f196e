//! The reports of versions and digests, which here reach the leader without a network.

use quorate_app::Reports;
use quorate_core::{Instant, NodeId};

/// Runs one round, and queues the leader's records. Returns whether there are any.
///
/// # Errors
/// The digests of two nodes differ.
pub(super) fn exchange(
    now: Instant,
    leader: &Reports,
    nodes: &[(NodeId, &Reports)],
    asks_for_digests: bool,
) -> Result<bool, String> {
    for (id, reports) in nodes {
        let (request, on_response) = reports.report(*id);
        on_response(&leader.on_report(now, &request).expect("a valid report"));
        reports.divergence().map_or(Ok(()), |divergence| Err(divergence.alarm.message()))?;
    }
    let members: Vec<_> = nodes.iter().map(|(id, _)| *id).collect();
    let mut records = Vec::from_iter(leader.next_level(now, &members, true));
    records.extend(leader.next_check().filter(|_| asks_for_digests));
    let has_records = !records.is_empty();
    leader.replace_queued(records);
    Ok(has_records)
}
