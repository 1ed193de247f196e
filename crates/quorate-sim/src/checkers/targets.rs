//! A reassignment target lasts until it is reached, replaced or cancelled, and never revives. An
//! AlterQuorum response means that the request's record is committed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::io::{Content, Input, RequestId, Write};
use quorate_core::message::{Changed, Request, Response};
use quorate_core::voters::VoterSet;
use quorate_core::{NodeId, Offset};
use quorate_storage::{EncodedBatch, StoreWrite};

use super::{Checker, ensure};
use crate::facts::{Facts, Image, NodeFacts, Rpc, Seen, voters_in};

type Ids = BTreeSet<NodeId>;

#[derive(Default)]
pub(crate) struct Targets {
    /// The AlterQuorum requests that have no response yet, by node.
    requests: BTreeMap<(usize, RequestId), Option<Ids>>,
    /// The offsets of the control batches that the current step created, rather than fetched.
    created: Vec<Offset>,
}

impl Checker for Targets {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match *seen {
            Seen::Crashed { node } => self.requests.retain(|(at, _), _| *at != node),
            Seen::Stepped { node, step } => {
                if let Some(Input::Request { id, request: Request::AlterQuorum(target), .. }) =
                    &step.input
                {
                    self.requests.insert((node, *id), target.clone());
                }
                self.created.clear();
                for (_, write) in &step.output.writes {
                    if let Write::Append(batch) = write
                        && matches!(batch.content, Content::Control(_))
                    {
                        self.created.push(batch.base);
                    }
                }
            }
            Seen::Submitted { node, write: StoreWrite::Append(batch), .. }
                if self.created.contains(&batch.base) =>
            {
                return self.check_batch(node, &facts.nodes[node], batch);
            }
            Seen::Sent { node, message: Rpc::Response { id, response, .. }, .. } => {
                if let Some(target) = self.requests.remove(&(node, *id))
                    && matches!(response, Response::AlterQuorum(it) if *it == Changed::DONE)
                {
                    return check_committed(&facts.nodes[node], target.as_ref());
                }
            }
            Seen::Woke { node, description, .. } => {
                let (node, Some(changes)) = (&facts.nodes[node], &description.changes) else {
                    return Ok(());
                };
                let (used, logged) = (changes.target.as_ref(), in_effect(&node.view));
                return ensure(used == logged, || {
                    format!("n{} works towards {used:?}, but its log has {logged:?}", node.id)
                });
            }
            _ => {}
        }
        Ok(())
    }
}

impl Targets {
    /// A leader's control batch keeps the log's target, or has one that a client is requesting.
    fn check_batch(&self, at: usize, node: &NodeFacts, batch: &EncodedBatch) -> Result<(), String> {
        let before = in_effect(&node.view);
        let Some(voters) = voters_in(&batch.bytes) else {
            return ensure(before.is_none(), || {
                format!("n{} does not restate {before:?} in epoch {}", node.id, batch.epoch)
            });
        };
        let requests = self.requests.iter().filter(|((node, _), _)| *node == at);
        let mut allowed = requests.map(|(_, target)| target.as_ref()).chain([before]);
        let after = recorded(&voters);
        ensure(allowed.any(|target| unreached(target, &voters) == after), || {
            format!(
                "n{} records {voters} with the target {after:?}, which follows neither from its \
                 log's target {before:?} nor from a request",
                node.id
            )
        })
    }
}

fn check_committed(node: &NodeFacts, target: Option<&Ids>) -> Result<(), String> {
    let voters = node.view.voters_below(node.high_watermark).unwrap_or(&node.first_voters);
    let committed = recorded(voters);
    ensure(committed == unreached(target, voters), || {
        format!("n{} acknowledges the target {target:?}, but {committed:?} is committed", node.id)
    })
}

/// The target of the latest voter set, unless another epoch follows it. This uses the epochs of
/// the batches, and not the one in the record on which the replica relies.
fn in_effect(log: &Image) -> Option<&Ids> {
    let batch = log.log.get(log.voters_end().checked_sub(1)?)?;
    recorded(log.voters_from(0).next_back()?).filter(|_| batch.epoch == log.last_epoch())
}

fn recorded(voters: &VoterSet) -> Option<&Ids> {
    Some(voters.target()?.voters())
}

fn unreached<'a>(target: Option<&'a Ids>, voters: &VoterSet) -> Option<&'a Ids> {
    target.filter(|target| target.iter().copied().ne(voters.ids()))
}
