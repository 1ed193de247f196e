//! Decides what each node still needs of a plan, from its disk and from how the plan found it.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::file::Manifest;
use super::node::Node;
use crate::ErrorKind::{Locked, Mismatch, Unsafe};
use crate::{Result, clock};

/// The file that `--hosts` keeps beside a plan. It has no secrets.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Rollout {
    pub plan_id: String,
    /// The options that shaped the plan.
    pub options: Value,
    /// The nodes as they were read for the plan.
    pub nodes: Vec<Node>,
    /// The hosts whose absence the operator has accepted.
    pub unreachable: Vec<String>,
    /// Every voter has had the plan, so each directory id may have voted.
    pub has_all_voters: bool,
}

/// The installation state of one host.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The node is ready for the installation.
    Pending,
    /// The node has the plan.
    Installed,
    /// The node has fetched the metadata of the new quorum without a plan.
    Joined,
    /// A broker whose disks are empty.
    Unformatted,
    /// A controller that is not one of the new voters.
    Retired,
    /// The remote shell did not reach Quorate.
    Unreachable,
    /// The node cannot take the plan as it is.
    Failed,
}

impl Rollout {
    /// Returns the node as it was read for the plan. A late node was not.
    fn inspected(&self, node: &Node) -> Option<&Node> {
        self.nodes.iter().find(|it| it.node_id == node.node_id)
    }

    /// Whether this node shows that the plan's quorum has had a leader.
    pub fn shows_run(&self, manifest: &Manifest, node: &Node) -> bool {
        let has_written =
            self.inspected(node).is_some_and(|it| it.replicas_digest != node.replicas_digest);
        let is_ahead = node.metadata_end.is_some_and(|end| end.offset > manifest.start.offset);
        finished(manifest, node).is_some() && (is_ahead || has_written)
    }

    /// Fails if the node lacks the plan and must not get it. `has_run` tells whether any node
    /// [shows a run](Rollout::shows_run).
    pub fn assess(&self, manifest: &Manifest, node: &Node, has_run: bool) -> Result<State> {
        let (id, plan) = (node.node_id, &manifest.id);
        if let Some(other) = node.cluster_id.as_ref().filter(|it| **it != manifest.cluster_id) {
            let ours = &manifest.cluster_id;
            return Err(Mismatch
                .error(format!("node {id} belongs to cluster {other}, not to {ours}"))
                .next("correct the host's line in --hosts"));
        }
        if let Some(state) = finished(manifest, node) {
            return Ok(state);
        }
        if node.is_running {
            return Err(Locked
                .error(format!("node {id} lacks the plan, and a process has locked its directory"))
                .next("stop the node, or let an interrupted installation end; then try again"));
        }
        let is_voter = manifest.voters.iter().any(|voter| voter.id == id);
        // Two empty disks with an earlier plan would be a majority without the later records.
        if is_voter && (has_run || self.has_all_voters) {
            let created = clock::utc(manifest.created_ms);
            return Err(Unsafe
                .error(format!(
                    "voter {id} lacks plan {plan} from {created}, whose quorum may have run"
                ))
                .next("if that quorum is lost too, make a new plan with another --output")
                .next("otherwise see docs/operating/recover.md#late-hosts"));
        }
        let is_retired = !is_voter && !node.is_broker;
        let has_changed = self.inspected(node).is_some_and(|then| {
            then.replicas_digest != node.replicas_digest || then.metadata_end < node.metadata_end
        });
        if has_changed && node.plan_id.as_ref() != Some(plan) && !(is_retired && has_run) {
            return Err(Unsafe
                .error(format!("node {id} has changed since it was read for the plan"))
                .next(match has_run {
                    true => "see docs/operating/recover.md#retired-voters",
                    false => "start no node, and make a new plan with another --output",
                }));
        }
        if !is_voter && node.is_broker && node.cluster_id.is_none() && !node.is_empty() {
            return Err(Unsafe
                .error(format!("broker {id} has partitions, but no meta.properties"))
                .next("do not start it; write that file with the cluster's id, and try again"));
        }
        Ok(match node.cluster_id {
            _ if is_retired => State::Retired,
            None if !is_voter => State::Unformatted,
            _ => State::Pending,
        })
    }
}

/// The state of a node that needs nothing more.
pub fn finished(manifest: &Manifest, node: &Node) -> Option<State> {
    let (start, end) = (manifest.start, node.metadata_end.unwrap_or_default());
    let follows = end.offset >= start.offset && end.generation() == start.generation();
    let has_plan = match manifest.voters.iter().find(|voter| voter.id == node.node_id) {
        Some(voter) => follows && node.directory_id.as_ref() == Some(&voter.directory_id),
        None => (follows || end.offset == 0) && node.plan_id.as_ref() == Some(&manifest.id),
    };
    match has_plan {
        true => Some(State::Installed),
        false => (follows && node.plan_id.is_none()).then_some(State::Joined),
    }
}
