//! Whoever was removed stays out until somebody adds it: a replica that knew itself as a voter, and whose log says so, does not
//! ask to be one again.

use std::collections::BTreeSet;

use quorate_core::ids::ReplicaKey;
use quorate_core::message::Request;

use super::{Checker, ensure};
use crate::facts::{Facts, Rpc, Seen};

#[derive(Default)]
pub(crate) struct StaysOut {
    /// Those that had a voter set with them. Who was added and removed while it was down cannot know.
    were: BTreeSet<ReplicaKey>,
}

impl Checker for StaysOut {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Woke { node, .. } => {
                let node = &facts.nodes[*node];
                if node.voters().contains(&node.key) {
                    self.were.insert(node.key);
                } else if node.loss.is_some()
                    && node.described.as_ref().is_some_and(|view| view.removed_at.is_none())
                    && !node.view.voters_from(0).any(|set| set.contains(&node.key))
                {
                    // Damage has destroyed every record of its membership before any removal.
                    self.were.remove(&node.key);
                }
                Ok(())
            }
            // With another directory of its id among the voters it would begin by removing that.
            Seen::Sent {
                node,
                message:
                    Rpc::Request { request: Request::AddVoter(_) | Request::RemoveVoter(_), .. },
                ..
            } => {
                let node = &facts.nodes[*node];
                let was_voter = node.first_voters.contains(&node.key)
                    || self.were.contains(&node.key)
                        && node.view.voters_from(0).any(|set| set.contains(&node.key));
                ensure(!was_voter, || {
                    format!(
                        "n{} was removed from the voters, and wants to join {}",
                        node.id,
                        node.voters()
                    )
                })
            }
            _ => Ok(()),
        }
    }
}
