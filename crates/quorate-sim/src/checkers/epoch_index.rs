//! The index of epochs is just what the log has: after recovery, in what a fetcher says of its log and in what
//! a leader answers.

use quorate_core::io::Message;
use quorate_core::message::{FetchOutcome, Request, Response};

use super::ensure;
use crate::facts::{Facts, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    match seen {
        Seen::Started { node, recovered, found, .. } => {
            let epochs = found.epochs();
            ensure(recovered.epochs == epochs && recovered.log_end == found.end(), || {
                format!(
                    "n{} recovers epochs {:?} of a log with {epochs:?}",
                    facts.nodes[*node].id, recovered.epochs
                )
            })
        }
        Seen::Woke { node, description, .. } => {
            let node = &facts.nodes[*node];
            ensure(description.log_end.epoch == node.view.last_epoch(), || {
                format!("n{} ends at {}", node.id, description.log_end)
            })
        }
        Seen::Sent {
            node,
            message: Message::Response { response: Response::Fetch(answer), .. },
            asked: Some(Request::Fetch(asked)),
        } => {
            let node = &facts.nodes[*node];
            let FetchOutcome::Diverging(end) = answer.outcome else { return Ok(()) };
            if !node.is_leader() || node.role_epoch != answer.current.epoch {
                return Ok(());
            }
            let Some((epoch, offset)) = node.view.end_of_epoch(asked.last_fetched_epoch) else {
                return Ok(());
            };
            // A log whose start moved knows the epoch before it, and may have nothing below the asked one.
            let start = node.view.start;
            if asked.offset == start && end.offset == start {
                return Ok(());
            }
            // Below the start a log of a later epoch is told where the latest snapshot ends, though its epoch may go on: the cut
            // is the same, for the fetcher's log ends before either (membership, seed 1805).
            if asked.offset < start
                && start <= end.offset
                && end.epoch < asked.last_fetched_epoch
                && node
                    .view
                    .end_of_epoch(end.epoch)
                    .is_some_and(|(epoch, offset)| epoch == end.epoch && end.offset <= offset)
            {
                return Ok(());
            }
            // Its own epoch may have grown since.
            let holds = end.epoch == epoch
                && (end.offset == offset || epoch == node.role_epoch && end.offset < offset);
            ensure(holds, || {
                format!("n{} answers diverging {end}, its log has {offset}@{epoch}", node.id)
            })
        }
        _ => Ok(()),
    }
}
