//! A replica under repair stays out of elections, and acknowledges nothing in an epoch that it had
//! left. Its repair ends only when it can keep the promises that it made before the damage.

use std::collections::BTreeMap;

use quorate_core::io::Event;
use quorate_core::message::{Request, Response};
use quorate_core::repair::Loss;
use quorate_core::{Epoch, ReplicaKey};

use super::{Checker, ensure};
use crate::facts::{Entry, Facts, NodeFacts, Rpc, Seen};

#[derive(Default)]
pub(crate) struct Repair {
    /// For each node without its election state, the others' epochs at its start.
    epochs: BTreeMap<usize, BTreeMap<ReplicaKey, Epoch>>,
}

impl Checker for Repair {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Started { node, loss: Some(loss), .. } if *loss != Loss::Records => {
                let epochs = facts.nodes.iter().map(|it| (it.key, it.durable.election_epoch()));
                self.epochs.insert(*node, epochs.collect());
                for epochs in self.epochs.values_mut() {
                    epochs.remove(&facts.nodes[*node].key);
                }
                Ok(())
            }
            Seen::Event { node, event: Event::Role { role, .. } } => {
                let campaigns = matches!(*role, "prospective" | "candidate" | "leader");
                ensure(!campaigns || facts.nodes[*node].loss.is_none(), || {
                    format!("n{} is {role} under repair", node + 1)
                })
            }
            Seen::Sent { node, message, asked, .. } if facts.nodes[*node].loss.is_some() => {
                check_message(&facts.nodes[*node], message, *asked)
            }
            Seen::Repaired { node } => {
                let epochs = self.epochs.remove(node).unwrap_or_default();
                let node = &facts.nodes[*node];
                let epoch = node.durable.election_epoch();
                for voter in facts.nodes.iter().filter(|it| node.voters().contains(&it.key)) {
                    ensure(epochs.get(&voter.key).is_none_or(|theirs| *theirs <= epoch), || {
                        format!("n{} is repaired in epoch {epoch}, behind n{}", node.id, voter.id)
                    })?;
                }
                check_log(node, facts.committed.iter().map(|(entry, _)| entry))?;
                // The leader can still commit on the strength of an earlier acknowledgement.
                let leader = facts.nodes.iter().find(|it| it.is_leader() && it.role_epoch == epoch);
                leader.map_or(Ok(()), |leader| check_log(node, leader.view.log.iter()))
            }
            _ => Ok(()),
        }
    }
}

fn check_message(node: &NodeFacts, message: &Rpc, asked: Option<&Request>) -> Result<(), String> {
    match message {
        Rpc::Response { response: Response::Vote(vote), .. } => {
            // This is how an empty voter tells another that it has no records.
            let is_report = node.loss == Some(Loss::Unknown)
                && matches!(asked, Some(Request::Vote(it)) if it.pre_vote && it.log_end.offset.0 == 0);
            ensure(!vote.granted || is_report, || {
                format!("n{} grants a vote under repair", node.id)
            })
        }
        Rpc::Request { request: Request::Fetch(fetch), .. } if fetch.replica.id == node.id => {
            ensure(node.promised.iter().all(|old| old.election_epoch() <= fetch.epoch), || {
                format!("n{} acknowledges in epoch {}, which it had left", node.id, fetch.epoch)
            })
        }
        _ => Ok(()),
    }
}

/// Checks that the node has every batch of `log` that it had before the damage.
fn check_log<'a>(node: &NodeFacts, log: impl Iterator<Item = &'a Entry>) -> Result<(), String> {
    for (index, entry) in log.enumerate() {
        let had = node.promised.iter().any(|old| old.has(index, entry));
        ensure(!had || node.durable.has(index, entry), || {
            format!("n{} is repaired without {}@{}, which it had", node.id, entry.base, entry.epoch)
        })?;
    }
    Ok(())
}
