//! Who votes: an operator with tools, prudent enough not to lose the quorum, and disks that may be lost beside that.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::io::CorrelationId;
use quorate_core::message::{
    AddVoterRequest, Changed, ErrorCode, KRaftVersion, Request, Response, UpdateKRaftVersionRequest,
};
use quorate_core::reassignment::{Step, plan};
use quorate_core::voters::{Voter, VoterSet};
use quorate_rpc::api_of;
use quorate_rpc::client::{Origin, decode_response, encode_request};

use super::network::joined;
use super::{World, micros};
use crate::clock::Micros;
use crate::counters::Count;
use crate::machine::{self, Asker, CLUSTER, MAX_DISKS, directory_id, node_id};
use crate::process::Inbound;
use crate::workload::Workload;

/// From here on correlation ids are those of tools, each of which runs on the machine that it asks.
const FIRST_TOOL: u64 = 1 << 40;

/// A request of a tool, until it is answered.
#[derive(Clone, Debug)]
pub(super) struct Wish {
    node: usize,
    boot: u64,
    request: Request,
}

pub(super) fn is_tool(asker: &Asker) -> bool {
    asker.id.0 >= FIRST_TOOL
}

impl<W: Workload> World<'_, W> {
    /// The voters of the latest committed set, by index; those of the plan where they do not change.
    pub(super) fn voters(&self) -> Vec<usize> {
        match self.plan.changes_voters {
            true => self.facts.voters.ids().map(index_of).collect(),
            false if self.operator.is_some() => (0..self.machines.len())
                .filter(|node| self.configured_voters(*node).is_some())
                .collect(),
            false => (0..self.plan.voters).collect(),
        }
    }

    /// Has a tool ask whoever leads the newest epoch.
    fn ask_leader(&mut self, request: Request) {
        let Some(node) = self.facts.leader() else { return };
        let boot = self.machines[node].boot;
        self.tools += 1;
        let id = CorrelationId(FIRST_TOOL + self.tools);
        let api = api_of(&request);
        let version = *api.versions().end();
        let origin = Origin { client_id: "tool", cluster_id: CLUSTER };
        let Ok(slices) = encode_request(&request, version, 0, &origin) else {
            return self.fail("codec", format!("a tool cannot ask for {request:?}"));
        };
        self.wishes.insert(id, Wish { node, boot, request });
        let from = Asker { node, boot, id, api, version };
        self.receive(node, Inbound::Request { frame: joined(&slices), from });
    }

    /// A tool is answered.
    pub(super) fn on_tool_answer(&mut self, to: Asker, frame: Bytes) {
        let Some(wish) = self.wishes.remove(&to.id) else { return };
        let outcome = match decode_response(to.api, to.version, frame, 0) {
            Ok(
                Response::AddVoter(outcome)
                | Response::RemoveVoter(outcome)
                | Response::UpdateKRaftVersion(outcome)
                | Response::AlterQuorum(outcome),
            ) => outcome,
            Err(quorate_core::message::Unreachable::TopLevel(error)) => {
                Changed { error, message: None }
            }
            other => return self.fail("codec", format!("a tool hears {other:?}")),
        };
        let is_done = outcome.error == ErrorCode::NONE;
        self.count(if is_done { Count::ChangeDone } else { Count::ChangeRefused });
        let Changed { error, message } = &outcome;
        self.note(wish.node, || format!("a tool hears: error={} {message:?}", error.0));
        self.history.changes.push((self.now, wish.request, outcome));
    }

    /// Whether no tool waits for anything: then no change of theirs is to come.
    fn is_undisturbed(&mut self) -> bool {
        let machines = &self.machines;
        self.wishes.retain(|_, wish| machines[wish.node].is_up(wish.boot));
        self.wishes.is_empty()
    }

    pub(super) fn add_voter(&mut self, node: usize) {
        let Some(leader) = self.facts.leader() else { return };
        let voters = self.facts.nodes[leader].voters().clone();
        let voter = self.machines[node].key(node);
        let endpoints = machine::endpoints(node);
        if let Some(there) = voters.key(voter.id).filter(|there| !voter.is_named_by(there)) {
            self.note(node, || format!("the operator removes {there}, whose disk is gone"));
            return self.ask_leader(Request::RemoveVoter(there));
        }
        let kraft_versions = KRaftVersion::SUPPORTED;
        let entry = Voter { directory: voter.directory, endpoints, kraft_versions };
        let next = voters.with(voter.id, entry.clone());
        if !self.is_undisturbed() && self.gone(&next) > 0 || !self.survives(&next) {
            return;
        }
        self.note(node, || "the operator adds it to the voters".to_owned());
        let endpoints = entry.endpoints;
        self.ask_leader(Request::AddVoter(AddVoterRequest {
            voter,
            endpoints,
            ack_when_committed: true,
        }));
    }

    pub(super) fn remove_voter(&mut self, node: usize) {
        let Some(leader) = self.facts.leader() else { return };
        let voters = self.facts.nodes[leader].voters().clone();
        let Some(voter) = voters.key(node_id(node)) else { return };
        let next = voters.without(voter.id);
        let is_settled = self.is_undisturbed() && self.now > self.last_loss + self.memory();
        if next.is_empty() || !is_settled && self.gone(&voters) > 0 || !self.survives(&next) {
            return;
        }
        self.note(node, || "the operator removes it from the voters".to_owned());
        self.ask_leader(Request::RemoveVoter(voter));
    }

    pub(super) fn alter_quorum(&mut self, wanted: u64) {
        let Some(leader) = self.facts.leader() else { return };
        let nodes = (0..self.machines.len()).filter(|node| wanted >> node & 1 == 1);
        let target: BTreeSet<NodeId> = nodes.map(node_id).collect();
        let is_settled = self.is_undisturbed() && self.now > self.last_loss + self.memory();
        let mut voters = self.facts.nodes[leader].voters().clone();
        for step in plan(&voters.ids().collect(), &target, Some(node_id(leader))) {
            voters = match step {
                Step::Add(id) if self.is_out(index_of(id)) => return,
                Step::Add(id) => voters.with(id, self.entry(index_of(id))),
                // The leader takes care that a majority of those who are left lives.
                Step::Remove(id) => voters.without(id),
            };
            if !is_settled || matches!(step, Step::Add(_)) && !self.survives(&voters) {
                return;
            }
        }
        if !voters.is_empty() && !self.survives(&voters) {
            return;
        }
        self.note(leader, || format!("the operator wants the voters {target:?}"));
        self.ask_leader(Request::AlterQuorum(Some(target).filter(|target| !target.is_empty())));
    }

    pub(super) fn raise_version(&mut self) {
        let (version, validate_only) = (KRaftVersion(1), false);
        self.ask_leader(Request::UpdateKRaftVersion(UpdateKRaftVersionRequest {
            version,
            validate_only,
        }));
    }

    /// For how long a leader may take a disk that is gone for one that lives.
    fn memory(&self) -> Micros {
        micros(self.plan.timeouts.fetch * 2) + self.plan.network.late_by
    }

    fn is_out(&self, node: usize) -> bool {
        self.machines[node].is_rotten
    }

    fn entry(&self, node: usize) -> Voter {
        Voter {
            directory: Some(self.machines[node].directory),
            endpoints: machine::endpoints(node),
            kraft_versions: KRaftVersion::SUPPORTED,
        }
    }

    /// How many of these voters have lost their disks.
    pub(super) fn gone(&self, voters: &VoterSet) -> usize {
        let is_gone = |id: &NodeId| {
            let (index, key) = (index_of(*id), voters.key(*id));
            let directory = key.and_then(|key| key.directory).unwrap_or(directory_id(index, 0));
            self.is_out(index) || self.machines[index].directory != directory
        };
        voters.ids().filter(is_gone).count()
    }

    /// Whether a majority of these voters has its disks.
    fn survives(&self, voters: &VoterSet) -> bool {
        self.gone(voters) + voters.majority() <= voters.len()
    }

    /// Whether the quorum can do without this disk, whichever of the voter sets that are in a log comes to count, and also if
    /// its node has just become a voter.
    pub(super) fn can_do_without(&mut self, node: usize) -> bool {
        let is_last = self.machines[node].past_disks + 1 >= MAX_DISKS;
        if is_last || !self.is_undisturbed() {
            return false;
        }
        let (id, entry) = (node_id(node), self.entry(node));
        let committed = self.facts.committed.len();
        let images = self.facts.nodes.iter().flat_map(|node| [&node.view, &node.durable]);
        let in_play = images.flat_map(|image| image.voters_from(committed));
        in_play.chain([&self.facts.voters]).all(|voters| {
            // Any leader may continue a reassignment that needs this disk.
            if voters.target().is_some() {
                return false;
            }
            let with_it = voters.without(id).with(id, entry.clone());
            [voters, &with_it].into_iter().all(|voters| {
                let is_named = voters.contains(&self.machines[node].key(node));
                self.gone(voters) + usize::from(is_named) + voters.majority() <= voters.len()
            })
        })
    }

    /// Whether this node is for the time when voters are recorded: until kraft.version is raised nobody starts it.
    pub(super) fn comes_later(&self, node: usize) -> bool {
        let is_static = self.facts.voters.iter().any(|(_, voter)| voter.directory.is_none());
        self.plan.changes_voters && is_static && node >= self.plan.voters
    }

    /// Whether every directory knows voters by their directories, so that a new one is not taken for the old.
    pub(super) fn is_recorded_everywhere(&self) -> bool {
        self.facts.nodes.iter().all(|node| node.durable.voters_from(0).next().is_some())
    }

    /// In the quiet phase: what is still to change.
    pub(super) fn unsettled(&mut self, leader: usize) -> Option<String> {
        if !self.plan.changes_voters {
            return None;
        }
        let view = self.facts.nodes[leader].described.clone()?;
        if !view.kraft_version.is_reconfigurable() && self.gone(&view.voters) == 0 {
            if self.is_undisturbed() {
                self.raise_version();
            }
            return Some("kraft.version is 0".to_owned());
        }
        if let Some(changes) = &view.changes
            && (changes.under_way.is_some() || changes.target.is_some())
        {
            return Some(format!("the voters change: {changes:?}"));
        }
        let joins = |node: &usize| {
            let view = self.facts.nodes[*node].described.as_ref();
            let was_removed = view.is_some_and(|view| view.removed_at.is_some());
            self.plan.joins[*node] && !was_removed
        };
        let outside = (0..self.machines.len())
            .filter(joins)
            .find(|node| !view.voters.contains(&self.machines[*node].key(*node)));
        outside
            .filter(|_| view.kraft_version.is_reconfigurable())
            .map(|node| format!("n{} has not joined {}", node + 1, view.voters))
    }
}

pub(super) fn index_of(id: NodeId) -> usize {
    usize::try_from(id.0 - 1).unwrap_or(usize::MAX)
}
