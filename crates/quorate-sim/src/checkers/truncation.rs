//! Nothing is cut that this replica knows to be committed, nor anything that a leader has committed whose epoch
//! it has heard of: only who still follows an older leader may cut what it has not acknowledged to the newer one.

use quorate_core::Offset;
use quorate_storage::StoreWrite;

use super::ensure;
use crate::facts::{Facts, Image, NodeFacts, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Submitted { node, write: StoreWrite::Truncate { to }, .. } = seen else {
        return Ok(());
    };
    let before = &facts.nodes[*node];
    ensure(*to >= before.high_watermark, || {
        format!("n{} cuts to {to}, below {}", before.id, before.high_watermark)
    })?;
    let first = before.view.count_below(*to);
    let cuts_committed = match (facts.committed.get(first), before.view.log.get(first)) {
        (Some((committed, epoch)), Some(mine)) => {
            committed.chain == mine.chain && *epoch <= before.view.election_epoch()
        }
        _ => false,
    };
    ensure(!cuts_committed, || format!("n{} cuts to {to} what is committed", before.id))
}

/// No node erases a record that it has held durably and known to be committed for a second, even
/// after a restart and for a leader of another history. Only a damaged or new disk ends that duty.
pub(super) fn check_known(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    if let Seen::Started { node, committed, found, .. } = seen {
        return check_start(facts, &facts.nodes[*node], found, *committed);
    }
    let Seen::Submitted { node, write, .. } = seen else { return Ok(()) };
    let node = &facts.nodes[*node];
    let leader = node.view.election.as_ref().and_then(|state| state.leader);
    let kept = match write {
        StoreWrite::Truncate { to } => *to,
        StoreWrite::Install { .. } if leader.is_some_and(|id| facts.is_foreign(id)) => Offset::ZERO,
        StoreWrite::Install { id } => id.offset,
        _ => return Ok(()),
    };
    let known = node.known.settled(facts.now);
    ensure(kept >= known, || {
        format!("n{} erases its log from {kept}, but knew it to be committed to {known}", node.id)
    })
}

/// Few runs have a leader that tests this duty, so each start must show that the replica protects
/// those records, and no uncommitted ones.
fn check_start(
    facts: &Facts,
    node: &NodeFacts,
    found: &Image,
    protected: Offset,
) -> Result<(), String> {
    let known = node.known.settled(facts.now);
    ensure(protected >= known || node.is_damaged, || {
        format!("n{} starts with the committed offset {protected}, but knew {known}", node.id)
    })?;
    let Some(last) = found.count_below(protected).checked_sub(1) else { return Ok(()) };
    ensure(facts.committed.get(last).is_some_and(|(entry, _)| found.has(last, entry)), || {
        format!("n{} starts with uncommitted records below the offset {protected}", node.id)
    })
}
