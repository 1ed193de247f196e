//! Safety invariants that span replicas, checked after every event against the whole history. The
//! invariants of a single replica are in `node/checks.rs`.

use std::collections::BTreeMap;

use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, NodeId, Offset, ReplicaKey};

use crate::batches::{BatchId, Batches};
use crate::cluster::{id, key};
use crate::node::Node;

/// The part of a node that the invariants read.
#[derive(Hash)]
pub(crate) struct View {
    place: u8,
    role: &'static str,
    epoch: Epoch,
    leader: Option<NodeId>,
    committed: Offset,
    promised: Option<(Epoch, ReplicaKey)>,
    log: Vec<BatchId>,
    disk_log: Vec<BatchId>,
    undamaged_log: Vec<BatchId>,
}

impl View {
    pub(crate) fn of(node: &Node) -> View {
        View {
            place: node.place,
            role: node.role,
            epoch: node.epoch,
            leader: node.leader,
            committed: node.committed,
            promised: node.promised,
            log: node.log.clone(),
            disk_log: node.disk.log.clone(),
            undamaged_log: node.disk.undamaged_log.clone(),
        }
    }
}

/// The past leaders and commits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct History {
    leaders: BTreeMap<Epoch, NodeId>,
    /// The longest log that any replica called committed.
    committed: Vec<BatchId>,
}

impl History {
    /// How many epochs had a leader.
    pub(crate) fn elections(&self) -> usize {
        self.leaders.len()
    }

    /// The committed batches.
    pub(crate) fn committed(&self) -> &[BatchId] {
        &self.committed
    }

    /// Updates the history after a node has changed.
    pub(crate) fn after(&self, changed: &Node, batches: &Batches) -> Result<History, String> {
        let mut history = self.clone();
        let (epoch, me) = (changed.epoch, id(changed.place.into()));
        // Election safety: each epoch has at most one leader, and all replicas agree on it.
        if changed.role == "leader"
            && let Some(other) = history.leaders.insert(epoch, me)
            && other != me
        {
            return Err(format!("leads epoch {epoch}, which node {other} led"));
        }
        let leader = history.leaders.get(&epoch);
        if let Some(named) = changed.leader
            && leader != Some(&named)
            && batches.inherited_leader != Some((epoch, named))
        {
            let led = leader.map_or("nobody".to_owned(), |leader| format!("node {leader}"));
            return Err(format!("believes that {named} leads epoch {epoch}, which {led} led"));
        }
        // Committed records never change.
        if changed.committed > Offset::ZERO {
            let Some(count) = batches.below(&changed.log, changed.committed) else {
                return Err(format!("has committed {} and does not hold it", changed.committed));
            };
            let mine = &changed.log[..count];
            let common = count.min(history.committed.len());
            if mine[..common] != history.committed[..common] {
                return Err("commits records that differ from those committed earlier".into());
            }
            if count > common {
                history.committed = mine.to_vec();
            }
        }
        Ok(history)
    }

    /// Checks the cluster-wide invariants after a node has changed.
    pub(crate) fn check<'a>(
        &self,
        nodes: impl Iterator<Item = &'a Node> + Clone,
        changed: &Node,
        first: &VoterSet,
        batches: &Batches,
    ) -> Result<(), String> {
        // The committed log is durable on a majority of its latest voter set, or of a later voter
        // set in a log that extends it.
        let count = |voters: &VoterSet, is_one: &dyn Fn(&Node) -> bool| {
            let voting = |node: &&Node| voters.contains(&key(usize::from(node.place)));
            nodes.clone().filter(voting).filter(|node| is_one(node)).count()
        };
        let holds = |node: &Node| {
            [&node.disk.log, &node.disk.undamaged_log]
                .iter()
                .any(|log| log.starts_with(&self.committed))
        };
        let later =
            nodes.clone().map(|node| &node.log).filter(|log| log.starts_with(&self.committed));
        let is_held = std::iter::once(&self.committed).chain(later).any(|log| {
            let voters = batches.voters(log, None).unwrap_or(first);
            count(voters, &holds) >= voters.majority()
        });
        if !is_held {
            let end = batches.end(&self.committed);
            let holders = nodes.clone().filter(|node| holds(node)).count();
            return Err(format!(
                "reaches a state where the log committed up to {end} is durable on only \
                     {holders} nodes"
            ));
        }
        // A leader has votes from a majority, each durable before it was sent.
        if changed.role == "leader" {
            let me = key(usize::from(changed.place));
            let voted = |node: &Node| {
                let has_promised = node.promised.is_some_and(|(epoch, candidate)| {
                    epoch > changed.epoch || (epoch == changed.epoch && candidate == me)
                });
                // A sole voter sends no Vote requests.
                has_promised || node.place == changed.place
            };
            let voters = batches.voters(&changed.log, Some(changed.epoch)).unwrap_or(first);
            let votes = count(voters, &voted);
            if votes < voters.majority() {
                return Err(format!(
                    "leads epoch {} with the votes of {votes} of {} voters",
                    changed.epoch,
                    voters.len()
                ));
            }
        }
        // Leader completeness: the leader of the highest epoch has every committed record.
        let latest = self.leaders.keys().next_back();
        let of_latest = |node: &&Node| node.role == "leader" && Some(&node.epoch) == latest;
        if let Some(leader) = nodes.clone().find(of_latest)
            && !leader.log.starts_with(&self.committed)
        {
            let (place, epoch) = (leader.place, leader.epoch);
            return Err(format!(
                "reaches a state where node {place} leads epoch {epoch} but lacks committed \
                     records"
            ));
        }
        // Log matching: logs with the same epoch at an offset are identical up to that offset.
        for other in nodes.filter(|other| other.place != changed.place) {
            for (mine, theirs) in [(&changed.log, &other.log), (&changed.disk.log, &other.log)] {
                check_match(mine, theirs, batches)
                    .map_err(|why| format!("{why}, against node {}", other.place))?;
            }
        }
        Ok(())
    }
}

fn check_match(a: &[BatchId], b: &[BatchId], batches: &Batches) -> Result<(), String> {
    let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    for id in &a[common..] {
        let mine = batches.get(*id);
        // New static voters can use the inherited epoch again. No log may mix the two histories.
        let is_inherited = |id| batches.inherited.contains(id);
        let rivals = b[common..].iter().filter(|other| is_inherited(*other) == is_inherited(id));
        let same = rivals.map(|id| batches.get(*id)).find(|theirs| {
            theirs.epoch == mine.epoch && theirs.base < mine.end && mine.base < theirs.end
        });
        if let Some(theirs) = same {
            let (epoch, base, end) = (mine.epoch, theirs.base, theirs.end);
            return Err(format!("its log differs from {base}..{end} of the same epoch {epoch}"));
        }
    }
    Ok(())
}
