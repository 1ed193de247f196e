//! Two histories on one network, after a recovery or an unsafe edit of the voter list.
//!
//! Raft's invariants hold within each history, so each has its own facts and checkers. The world
//! works with those of the node whose event it handles. To them, the other nodes are foreign.

use std::collections::BTreeMap;
use std::mem::swap;
use std::ops::Range;

use quorate_core::io::ElectionState;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::retired::{RECOVERY_EPOCH_MARGIN, RECOVERY_OFFSET_MARGIN};
use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_driver::StateMachine;
use quorate_rpc::records::control_out;
use quorate_storage::mem_fs::MemFs;
use quorate_storage::meta_properties::MetaProperties;
use quorate_storage::reseed::{self, Seed};
use quorate_wire::batch::{encode_control, encode_data};

use super::World;
use crate::checkers::{self, Checker};
use crate::counters::Extra;
use crate::disk::SimFs;
use crate::facts::{Entry, Facts, Image};
use crate::machine::{self, CLUSTER, data_dir, node_id};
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
    /// the first of them has. No process may be running.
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
        }
        let (checkers, due_states) = (checkers::all(), BTreeMap::new());
        self.other_history = Some(OtherHistory { facts, checkers, due_states });
        self.select_history_of(nodes.start);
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
