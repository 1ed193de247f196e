//! What recovery finds is what was durable, and of the writes after it a part that their order allows: the
//! barriers hold, and torn writes are seen.

use quorate_core::repair::Loss;
use quorate_storage::StoreWrite;

use super::ensure;
use crate::facts::{Entry, Facts, Image, NodeFacts, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Started { node, found, loss, .. } = seen else { return Ok(()) };
    let before = &facts.nodes[*node];
    ensure(before.loss.is_none() || loss.is_some(), || {
        format!("n{} forgets its repair in a restart", before.id)
    })?;
    let are_votes_lost = *loss == Some(Loss::Votes);
    if let Some(loss) = loss.filter(|_| before.is_damaged && !are_votes_lost) {
        return check_remains(facts, before, found, loss);
    }
    let mut image = before.durable.clone();
    let is_possible = |image: &Image, next: Option<&StoreWrite>| {
        (are_votes_lost || image.election == found.election)
            && (is_state(image, next, found) || is_snapshot(facts, before, image, found))
    };
    if is_possible(&image, before.pending.front().map(|(_, write)| write)) {
        return Ok(());
    }
    let mut writes = before.pending.iter().map(|(_, write)| write).peekable();
    while let Some(write) = writes.next() {
        image.apply(write, &facts.committed);
        if is_possible(&image, writes.peek().copied()) {
            return Ok(());
        }
    }
    let pending: Vec<String> = before.pending.iter().map(|(_, write)| brief(write)).collect();
    ensure(false, || {
        format!(
            "n{} recovers {} where {} was durable and {pending:?} under way",
            before.id,
            tell(found),
            tell(&before.durable)
        )
    })
}

/// A damaged directory keeps a prefix of its log, and its election state unless it reports the loss.
fn check_remains(facts: &Facts, node: &NodeFacts, found: &Image, loss: Loss) -> Result<(), String> {
    let mut image = node.durable.clone();
    // All below the log start comes from a snapshot, which has its own checker.
    let (mut has_log, mut has_election) = (found.start == found.end(), loss == Loss::ElectionState);
    for write in node.pending.iter().map(|(_, write)| Some(write)).chain([None]) {
        has_log |= image.has_prefix(&found.log, found.log.len());
        has_election |= image.election == found.election;
        if let Some(write) = write {
            image.apply(write, &facts.committed);
        }
    }
    ensure(has_log && has_election, || {
        format!("n{} recovers {} from the damaged {}", node.id, tell(found), tell(&node.durable))
    })
}

/// Whether a disk may be found like this when these writes are done and the next was begun.
fn is_state(image: &Image, next: Option<&StoreWrite>, found: &Image) -> bool {
    let last = |log: &[Entry]| log.last().map(|entry| entry.chain);
    if last(&image.log) == last(&found.log) {
        return true;
    }
    // A truncation removes segments before it cuts one.
    match next {
        Some(StoreWrite::Truncate { to }) => {
            found.end() >= *to && image.has_prefix(&found.log, found.log.len())
        }
        _ => false,
    }
}

/// Whether a disk may be found like this because a snapshot on it has what the log lacked.
fn is_snapshot(facts: &Facts, node: &NodeFacts, image: &Image, found: &Image) -> bool {
    let has = |image: &Image, count: usize| {
        let last = count.checked_sub(1).and_then(|last| Some((image.log.get(last)?, last)));
        last.is_some_and(|(mine, last)| mine.chain == facts.committed[last].0.chain)
    };
    node.landed
        .iter()
        .filter_map(|id| facts.committed_below(*id))
        .any(|count| found.log.len() == count && has(found, count) && !has(image, count))
}

fn tell(image: &Image) -> String {
    format!("{:?} with a log to {}@{}", image.election, image.end(), image.last_epoch())
}

fn brief(write: &StoreWrite) -> String {
    match write {
        StoreWrite::ElectionState(state) => format!("epoch {} {:?}", state.epoch, state.leader),
        StoreWrite::Append(batch) => {
            format!("append {}..{}@{}", batch.base, batch.end, batch.epoch)
        }
        StoreWrite::Removed(at) => format!("removed {at:?}"),
        StoreWrite::Retired | StoreWrite::Contradiction(_) => format!("{write:?}"),
        StoreWrite::Truncate { to } => format!("truncate {to}"),
        StoreWrite::Install { id } => format!("install {id}"),
        StoreWrite::MoveStart { to } => format!("move start {to}"),
    }
}
