//! A snapshot ends where a committed batch does, under that batch's epoch; a log begins only where there is one, and
//! is replaced only by one that is ahead of it. What a snapshot says of the voters is what
//! the log below it says (25).

use quorate_core::config::Recovered;
use quorate_core::message::{ControlRecord, FetchOutcome, KRaftVersion, Response};
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_storage::StoreWrite;

use super::ensure;
use crate::facts::{Facts, Image, NodeFacts, Rpc, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    match seen {
        Seen::Frozen { node, id } => is_committed(facts, &facts.nodes[*node], *id),
        Seen::SnapshotReturned { node, id, applied } => {
            let node = &facts.nodes[*node];
            ensure(node.landed.contains(id), || format!("n{} never wrote {id}", node.id))?;
            ensure(id.offset >= *applied, || {
                format!("n{} returns the snapshot {id}, requested at offset {applied}", node.id)
            })
        }
        Seen::Sent {
            node,
            message: Rpc::Response { response: Response::Fetch(answer), .. },
            ..
        } => match answer.outcome {
            FetchOutcome::Snapshot(id) => is_committed(facts, &facts.nodes[*node], id),
            _ => Ok(()),
        },
        Seen::Submitted { node, write: StoreWrite::Install { id }, .. } => {
            let node = &facts.nodes[*node];
            is_committed(facts, node, *id)?;
            let end = OffsetAndEpoch::new(node.view.end(), node.view.last_epoch());
            ensure(*id > end && id.offset > node.high_watermark, || {
                let committed = node.high_watermark;
                format!("n{} replaces a log to {end}, committed to {committed}, by {id}", node.id)
            })
        }
        Seen::Submitted { node, write: StoreWrite::MoveStart { to }, .. } => {
            let node = &facts.nodes[*node];
            is_committed(facts, node, *to)?;
            ensure(node.view.start < to.offset && to.offset <= node.high_watermark, || {
                let (start, committed) = (node.view.start, node.high_watermark);
                format!("n{} moves its start from {start} to {to}, committed {committed}", node.id)
            })
        }
        Seen::Started { node, recovered, found, .. } => {
            check_start(facts, &facts.nodes[*node], recovered, found)
        }
        Seen::Woke { node, description, .. } => {
            let node = &facts.nodes[*node];
            let start = node.view.start;
            ensure(description.log_start == start, || {
                format!("n{} begins at {}, its writes at {start}", node.id, description.log_start)
            })?;
            let earliest = description.earliest_snapshot;
            ensure(start == Offset::ZERO || earliest.is_some(), || {
                format!("n{} begins at {start} and has no snapshot", node.id)
            })?;
            ensure(earliest.is_none_or(|earliest| earliest.id.offset >= start), || {
                format!("n{} begins at {start} and has {earliest:?}", node.id)
            })
        }
        _ => Ok(()),
    }
}

fn is_committed(facts: &Facts, node: &NodeFacts, id: OffsetAndEpoch) -> Result<(), String> {
    ensure(facts.committed_below(id).is_some(), || {
        format!(
            "n{} has a snapshot {id} of what is not committed, or not the end of a batch",
            node.id
        )
    })
}

fn check_start(
    facts: &Facts,
    node: &NodeFacts,
    recovered: &Recovered,
    found: &Image,
) -> Result<(), String> {
    let Recovered { log_start, log_end, snapshots, snapshot_control, .. } = recovered;
    ensure(*log_start == Offset::ZERO || !snapshots.is_empty(), || {
        format!("n{} recovers a log from {log_start} without a snapshot", node.id)
    })?;
    for snapshot in snapshots {
        is_committed(facts, node, snapshot.id)?;
        let within = *log_start <= snapshot.id.offset && snapshot.id.offset <= *log_end;
        ensure(within, || {
            format!("n{} recovers {log_start}..{log_end} and the snapshot {}", node.id, snapshot.id)
        })?;
    }
    let latest = snapshots.last().map_or(Offset::ZERO, |latest| latest.id.offset);
    let Some(voters) = found.voters_below(latest) else { return Ok(()) };
    let due = [ControlRecord::KRaftVersion(KRaftVersion(1)), ControlRecord::Voters(voters.clone())];
    ensure(snapshot_control[..] == due, || {
        format!("n{} has {snapshot_control:?} in a snapshot to {latest}, not {due:?}", node.id)
    })
}
