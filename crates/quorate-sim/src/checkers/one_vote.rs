//! A directory gives one vote an epoch, and none in an epoch that it led.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::message::{Request, Response};
use quorate_core::repair::Loss;
use quorate_core::{DirectoryId, Epoch, ReplicaKey};
use quorate_storage::StoreWrite;

use super::{Checker, ensure};
use crate::facts::{Facts, Rpc, Seen};

#[derive(Default)]
pub(crate) struct OneVote {
    votes: BTreeMap<(Option<DirectoryId>, Epoch), ReplicaKey>,
    led: BTreeSet<(Option<DirectoryId>, Epoch)>,
}

impl Checker for OneVote {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            // A candidacy ends with the candidate's election state, so its votes elect nobody.
            Seen::Started { node, loss: Some(Loss::ElectionState | Loss::Unknown), .. } => {
                self.votes.retain(|_, voted| voted.id != facts.nodes[*node].id);
                Ok(())
            }
            // The same holds for the candidacies that Kafka forgot.
            Seen::Started { node, loss: Some(Loss::Votes), found, .. } => {
                let (id, known) = (facts.nodes[*node].id, found.election_epoch());
                self.votes.retain(|(_, epoch), voted| voted.id != id || *epoch <= known);
                Ok(())
            }
            Seen::Submitted { node, write: StoreWrite::ElectionState(new), .. } => {
                let node = &facts.nodes[*node];
                let old = node.view.election.as_ref().filter(|old| old.epoch == new.epoch);
                let Some(voted) = old.and_then(|old| old.voted) else { return Ok(()) };
                let is_kept = new.voted.is_some_and(|new| new.id == voted.id);
                ensure(is_kept || new.leader == Some(node.id), || {
                    format!("n{} drops its vote for {voted} in epoch {}", node.id, new.epoch)
                })
            }
            Seen::Persisted { node, write: StoreWrite::ElectionState(state) } => {
                let key = facts.nodes[*node].key;
                if state.leader == Some(key.id) {
                    self.led.insert((key.directory, state.epoch));
                }
                match state.voted {
                    Some(voted) => self.vote(key, state.epoch, voted),
                    None => Ok(()),
                }
            }
            Seen::Sent {
                node,
                message: Rpc::Response { response: Response::Vote(vote), .. },
                asked: Some(Request::Vote(asked)),
                ..
            } if vote.granted && !asked.pre_vote => {
                let key = facts.nodes[*node].key;
                ensure(!self.led.contains(&(key.directory, asked.epoch)), || {
                    format!("n{} led epoch {} and votes in it", key.id, asked.epoch)
                })?;
                self.vote(key, asked.epoch, asked.replica)
            }
            _ => Ok(()),
        }
    }
}

impl OneVote {
    fn vote(&mut self, voter: ReplicaKey, epoch: Epoch, voted: ReplicaKey) -> Result<(), String> {
        let first = *self.votes.entry((voter.directory, epoch)).or_insert(voted);
        // Old versions of Vote do not name the directory.
        let same = first.id == voted.id
            && (first.directory.is_none()
                || voted.directory.is_none()
                || first.directory == voted.directory);
        ensure(same, || format!("n{} votes for {voted} in epoch {epoch}, after {first}", voter.id))
    }
}
