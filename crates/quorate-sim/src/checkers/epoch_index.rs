//! The index of epochs is just what the log has: after recovery, in what a fetcher says of its log and in what
//! a leader answers.

use std::collections::BTreeMap;

use quorate_core::Offset;
use quorate_core::io::{Input, RequestId};
use quorate_core::message::{FetchOutcome, Request, Response};

use super::{Checker, ensure};
use crate::facts::{Facts, Rpc, Seen};

#[derive(Default)]
pub(crate) struct EpochIndex {
    /// The log start at the arrival of each Fetch that has no response yet, by node.
    starts: BTreeMap<(usize, RequestId), Offset>,
}

impl Checker for EpochIndex {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        let mut start_at_arrival = None;
        match *seen {
            Seen::Started { node, .. } => self.starts.retain(|(at, _), _| *at != node),
            Seen::Stepped { node, step } => {
                if let Some(
                    Input::Request { id, request: Request::Fetch(_), .. }
                    | Input::OfferStream { id, .. },
                ) = &step.input
                {
                    self.starts.insert((node, *id), facts.nodes[node].view.start);
                }
            }
            Seen::Sent { node, message: Rpc::Response { id, .. }, in_stream, .. } => {
                start_at_arrival = self.starts.get(&(node, *id)).copied();
                if !in_stream {
                    self.starts.remove(&(node, *id));
                }
            }
            _ => {}
        }
        check(facts, seen, start_at_arrival)
    }
}

fn check(facts: &Facts, seen: &Seen<'_>, start_at_arrival: Option<Offset>) -> Result<(), String> {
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
            message: Rpc::Response { response: Response::Fetch(answer), .. },
            asked: Some(Request::Fetch(asked)),
            ..
        } => {
            let node = &facts.nodes[*node];
            let FetchOutcome::Diverging(end) = answer.outcome else { return Ok(()) };
            if !node.is_leader() || node.role_epoch != answer.current.epoch {
                return Ok(());
            }
            let Some((epoch, offset)) = node.view.end_of_epoch(asked.last_fetched_epoch) else {
                return Ok(());
            };
            // The start can move while a response waits for a sync, so the response's own start
            // applies. The log must have had that start while the Fetch was open.
            let (Some(earliest), Some(start)) = (start_at_arrival, answer.log_start) else {
                return Err(format!("n{} answers diverging {end} without a log start", node.id));
            };
            let possible = earliest..=node.view.start;
            ensure(possible.contains(&start), || {
                format!("n{} reports the log start {start}, outside {possible:?}", node.id)
            })?;
            // A log whose start moved knows the epoch before it, and may have nothing below the asked one.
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
