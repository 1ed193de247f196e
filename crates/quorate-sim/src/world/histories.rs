//! Two histories on one network, after a recovery, an unsafe edit of the voter list or a format.
//!
//! Raft's invariants hold within each history, so each has its own facts and checkers. The world
//! works with those of the node whose event it handles. To them, the other nodes are foreign.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::mem::swap;
use std::ops::Range;

use quorate_core::alarms::AlarmKind;
use quorate_core::guard::Guard;
use quorate_core::io::{Destination, ElectionState, Event, Input};
use quorate_core::message::{ControlRecord, KRaftVersion, Request};
use quorate_core::retired::{RECOVERY_EPOCH_MARGIN, RECOVERY_OFFSET_MARGIN};
use quorate_core::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, Replica, reasons};
use quorate_driver::StateMachine;
use quorate_driver::driver::Step;
use quorate_rpc::records::control_out;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::MetaProperties;
use quorate_storage::reseed::{self, Seed};
use quorate_wire::batch::{encode_control, encode_data};

use super::World;
use crate::checkers::{self, Checker};
use crate::clock::Micros;
use crate::counters::Extra;
use crate::disk::SimFs;
use crate::facts::{Entry, Facts, Image};
use crate::machine::{self, CLUSTER, data_dir, node_id};
use crate::procedure::Procedure;
use crate::process::Process;
use crate::workload::Workload;

/// The world's fields of the same names, for the history that is not selected.
pub(super) struct OtherHistory {
    facts: Facts,
    checkers: Vec<(&'static str, Box<dyn Checker>)>,
    due_states: BTreeMap<OffsetAndEpoch, u64>,
}

impl<W: Workload> World<'_, W> {
    pub(super) fn select_history_of(&mut self, node: usize) {
        if let Some(other) = &mut self.other_history
            && self.facts.nodes[node].is_foreign
        {
            swap(&mut self.facts, &mut other.facts);
            swap(&mut self.checkers, &mut other.checkers);
            swap(&mut self.due_states, &mut other.due_states);
            self.facts.now = self.now;
        }
    }

    pub(super) fn select_surviving_history(&mut self) {
        if let Some(operator) = &self.operator {
            self.select_history_of(operator.survivor);
        }
    }

    pub(super) fn end_other_history(&mut self) {
        self.other_history = None;
        self.facts.nodes.iter_mut().for_each(|node| node.is_foreign = false);
    }

    /// Moves the nodes to a new history, and selects it. It begins with the committed records that
    /// the first of them has. None of them may be running.
    pub(super) fn fork(&mut self, nodes: Range<usize>) {
        let mut facts = self.facts.clone();
        let source = &self.facts.nodes[nodes.start].durable;
        let committed = self.facts.committed.iter().map(|(entry, _)| entry).enumerate();
        let kept = committed.take_while(|(index, entry)| source.has(*index, entry));
        facts.committed = kept.map(|(_, entry)| (entry.clone(), entry.epoch)).collect();
        (facts.inherited_epoch, facts.acknowledged) = (source.last_epoch(), Offset::ZERO);
        for node in 0..self.machines.len() {
            self.facts.nodes[node].is_foreign = nodes.contains(&node);
            facts.nodes[node].is_foreign = !nodes.contains(&node);
            facts.nodes[node].is_up = false;
        }
        let (checkers, due_states) = (checkers::all(), BTreeMap::new());
        self.other_history = Some(OtherHistory { facts, checkers, due_states });
        self.select_history_of(nodes.start);
    }

    /// Whether a dispute about an epoch's leader is between two histories. Nodes pass on the wiped
    /// founder's claims, and its id may have led that epoch in either history.
    pub(super) fn involves_other_history(&self, node: usize, peer: NodeId, what: &str) -> bool {
        let election = self.facts.nodes[node].view.election.as_ref();
        let names_founder = what.contains("node 1 ")
            || node == 0
            || election.is_some_and(|state| state.leader == Some(node_id(0)));
        self.facts.is_foreign(peer) || self.has_wiped_founder() && names_founder
    }

    /// Whether a Fetch could continue a node's log with the other history's records. That needs a
    /// node without a committed batch to compare, and a leader whose log reaches back to it.
    /// `docs/reference/limits.md` states this limit.
    pub(super) fn is_blind_fetch(
        &self,
        node: usize,
        process: &Process<W::Machine>,
        to: &Destination,
        request: &Request,
    ) -> bool {
        let (Some(other), Request::Fetch(fetch)) = (&self.other_history, request) else {
            return false;
        };
        let peer = &other.facts.nodes[machine::index_of(&to.endpoint)];
        let own = &self.facts.nodes[node].view;
        let end = process.driver.replica().known_committed().offset;
        if !self.has_wiped_founder() || peer.is_foreign || own.start < end {
            return false;
        }
        // A leader that lacks the node's last epoch first has it truncate its log.
        let earliest = end.max(peer.durable.start);
        let theirs = peer.durable.end_of_epoch(fetch.last_fetched_epoch);
        let theirs = theirs.filter(|(_, at)| *at >= earliest);
        let ours = theirs.and_then(|(epoch, _)| own.end_of_epoch(epoch));
        let can_truncate = ours.is_some_and(|(_, at)| (end..fetch.offset).contains(&at));
        fetch.offset >= earliest || can_truncate
    }

    /// Checks that the wiped founder never leads after it has taken an epoch from another node.
    pub(super) fn watch_founder(&mut self, node: usize, step: &Step) {
        if node != 0 || !self.has_wiped_founder() {
            return;
        }
        let offered = match &step.input {
            Some(Input::Request { request: Request::Vote(vote), .. }) => Some(vote.epoch),
            Some(Input::Request { request: Request::BeginQuorumEpoch(begin), .. }) => {
                Some(begin.epoch)
            }
            Some(Input::Request { request: Request::EndQuorumEpoch(end), .. }) => Some(end.epoch),
            _ => None,
        };
        let before = self.facts.nodes[0].role_epoch;
        for event in &step.output.events {
            let Event::Role { role, epoch, reason } = *event else { continue };
            if reason == reasons::STARTED {
                // A crash can undo the write of that epoch.
                self.founder_took.take_if(|taken| epoch < *taken);
            } else if offered == Some(epoch)
                && epoch > before
                && reason != reasons::RESIGNATION_OVER
                && role != "candidate"
                && role != "leader"
            {
                self.founder_took.get_or_insert(epoch);
            } else if let ("leader", Some(taken)) = (role, self.founder_took) {
                let what = format!(
                    "the founder leads epoch {epoch}, after it has taken epoch {taken} from the others"
                );
                self.fail("separation", what);
            }
        }
    }

    fn has_wiped_founder(&self) -> bool {
        self.other_history.is_some() && self.plan.procedure() == Some(Procedure::WipeFounder)
    }

    /// Checks a node that has evidence of another history. Only another history may cause that
    /// evidence. That of a wiped founder must cause `two-histories`, and must not halt the others.
    pub(super) fn check_fault(&mut self, node: usize, replica: &Replica, now: Instant) {
        let alarms = replica.alarms(now);
        let alarm = alarms.iter().find(|alarm| alarm.kind == AlarmKind::TwoHistories);
        let has_halted = replica.guards().any(|guard| guard == Guard::IntegrityFault);
        match alarm {
            Some(_) if self.other_history.is_some() => self.counters.hit_extra(Extra::TwoHistories),
            Some(alarm) => self.fail("committed", format!("a false alarm: {}", alarm.message())),
            None if has_halted && self.has_wiped_founder() => self
                .fail("separation", format!("n{} refuses its leader without the alarm", node + 1)),
            None => {}
        }
        if has_halted && node != 0 && self.has_wiped_founder() {
            self.fail("separation", format!("the founder has halted n{}", node + 1));
        }
        if replica.contradiction().is_some() && self.other_history.is_none() {
            self.fail("committed", format!("n{} stores a contradiction in one history", node + 1));
        }
    }

    /// Notes in both histories that a node or its disk does not work until then.
    pub(super) fn note_stall(&mut self, node: usize, until: Micros) {
        let other = self.other_history.as_mut().map(|other| &mut other.facts);
        for facts in other.into_iter().chain([&mut self.facts]) {
            facts.nodes[node].known.stall(self.now, until);
        }
    }

    /// Formats the stopped first node as the only voter of a new history.
    pub(super) fn wipe_founder(&mut self) {
        let voters = machine::voter_set(self.plan, 0..1, self.machines[0].past_disks + 1);
        self.replace_disk_with(0, voters.clone());
        self.fork(0..1);
        self.facts.voters = voters;
    }

    /// Compares the founder's epoch and log end with the highest among the other nodes, and selects
    /// the founder's history.
    pub(super) fn compare_founder(&mut self) -> (Ordering, Ordering) {
        self.select_surviving_history();
        let others = self.facts.nodes[1..].iter().map(|node| &node.durable);
        let epoch = others.clone().map(Image::election_epoch).max();
        let end = others.map(Image::end).max();
        self.select_history_of(0);
        let founder = &self.facts.nodes[0].durable;
        (Some(founder.election_epoch()).cmp(&epoch), Some(founder.end()).cmp(&end))
    }

    /// Installs a snapshot beyond the margins on new disks, as `quorate recover` does.
    pub(super) fn recover(&mut self, voters: Range<usize>, nodes: Range<usize>) {
        if voters != nodes {
            self.counters.hit_extra(Extra::InstallationMissed);
        }
        self.fork(nodes.clone());
        let base = self.facts.committed_end();
        let epoch = self.facts.nodes[nodes.start].durable.election_epoch();
        let end = Offset(base.0 + RECOVERY_OFFSET_MARGIN);
        let epoch = Epoch(epoch.0 + RECOVERY_EPOCH_MARGIN);
        let kraft_version = KRaftVersion(i16::from(self.plan.is_dynamic));
        self.facts.voters = machine::voter_set(self.plan, voters, 1);

        let mut control = vec![ControlRecord::SnapshotHeader { last_contained_log_timestamp: 0 }];
        if self.plan.is_dynamic {
            control.push(ControlRecord::KRaftVersion(kraft_version));
            control.push(ControlRecord::Voters(self.facts.voters.clone()));
        }
        let encode = |at: Offset, records: &[ControlRecord]| {
            let records: Vec<_> = records.iter().map(control_out).collect();
            encode_control(at.0, epoch.0, 0, &records).expect("short names")
        };
        let mut state = self.state_after(nodes.start, self.facts.committed.len());
        let Some(records) = state.snapshot() else {
            return self.fail("scenario", "a recovery needs a state machine with snapshots".into());
        };
        let mut batches = vec![encode(Offset::ZERO, &control)];
        let mut at = Offset::ZERO.plus(control.len());
        for record in records {
            batches.push(encode_data(at.0, epoch.0, 0, &[record]));
            at = at.plus(1);
        }
        batches.push(encode(at, &[ControlRecord::SnapshotFooter]));

        // For the checkers, one control batch spans the gap.
        let gap = Entry { base, end, epoch, chain: 0, bytes: batches[0].clone() };
        self.facts.committed.push((gap, epoch));
        let election =
            ElectionState { epoch, leader: None, voted: None, kraft_version, voters: Vec::new() };
        let mut image = Image::of(Some(election));
        image.replace_log(end, &self.facts.committed);
        for node in nodes {
            self.replace_disk(node);
            // A first voter may not have finished its repair. The recovery replaces that log too.
            self.facts.nodes[node].loss = None;
            let machine = &mut self.machines[node];
            machine.disk = SimFs::new(MemFs::new([data_dir().as_path()]));
            let (id, directory) = (OffsetAndEpoch::new(end, epoch), Some(machine.directory));
            let meta = MetaProperties { cluster: CLUSTER.into(), node: node_id(node), directory };
            let seed = Seed::new(meta, id, batches.concat().into(), kraft_version);
            reseed::install(&machine.disk.inner, &data_dir(), "plan", &seed, 0)
                .expect("the disk works");
            let facts = &mut self.facts.nodes[node];
            (facts.durable, facts.view) = (image.clone(), image.clone());
        }
    }
}
