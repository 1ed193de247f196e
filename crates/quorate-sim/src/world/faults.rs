//! Disturbances, as the schedule has them.

use std::collections::VecDeque;

use quorate_core::repair::Loss;
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, Offset};
use quorate_storage::repair;

use super::{Draw, Happening, World};
use crate::clock::Micros;
use crate::counters::Count;
use crate::facts::Image;
use crate::machine::{self, Doom, data_dir, directory_id};
use crate::plan::{Action, Call, Target};
use crate::process::Inbound;
use crate::service::ClientEvent;
use crate::workload::Workload;

impl<W: Workload> World<'_, W> {
    fn find(&mut self, target: Target) -> Option<usize> {
        let leader = self.facts.leader();
        let node = match target {
            Target::Node(index) => (index < self.machines.len()).then_some(index),
            Target::Leader => leader,
            Target::Other(n) => {
                let mut others = self.voters();
                others.retain(|index| Some(*index) != leader);
                others.get(n.checked_rem(others.len())?).copied()
            }
        }?;
        self.history.hits.push((self.now, node));
        Some(node)
    }

    pub(super) fn act(&mut self, action: Action) {
        if action.as_start_script().is_some() || action.as_pool().is_some() {
            return;
        }
        if let Some(false_per_mille) = action.as_host_probes() {
            return self.start_host_probes(false_per_mille);
        }
        if action.as_procedure().is_some() {
            return self.operate();
        }
        match action.as_call() {
            Some(Call::Read { pick }) => return self.begin_read(pick),
            Some(Call::Transfer { pick, to }) => {
                return self.find(to).into_iter().for_each(|to| self.begin_transfer(pick, to));
            }
            None => {}
        }
        match action {
            Action::Propose { pick, records: 0, .. } if self.service.is_some() => {
                self.notify_clients(ClientEvent::Operation(pick));
            }
            Action::Propose { pick, records, size } => {
                self.propose(pick, records, size);
            }
            Action::Cut { from, to, both, lasts } => {
                if let (Some(from), Some(to)) = (self.find(from), self.find(to)) {
                    self.cut(from, to, lasts);
                    if both {
                        self.cut(to, from, lasts);
                    }
                    self.count(if both { Count::Partition } else { Count::OneWay });
                    if self.machines.len() > 2 {
                        self.count(Count::Partial);
                    }
                    self.note(from, || format!("the link to n{} is cut, both={both}", to + 1));
                }
            }
            Action::Slow { from, to, by, lasts } => {
                if let (Some(from), Some(to)) = (self.find(from), self.find(to)) {
                    let until = self.now + lasts;
                    let link = self.links.of(from, to);
                    link.slow_until = until;
                    link.slow_by = by;
                    self.count(Count::SlowLink);
                    self.note(from, || format!("the link to n{} is slow by {by} us", to + 1));
                }
            }
            Action::RefuseOne { who, from, lasts } => {
                if let (Some(who), Some(from)) = (self.find(who), self.find(from)) {
                    self.links.of(from, who).refused_until = self.now + lasts;
                    self.reset(from, who);
                    self.note(who, || format!("accepts no connections of n{}", from + 1));
                }
            }
            Action::Split { sides, one_way, lasts } => {
                let side = |node: usize| sides >> (node % 64) & 1;
                for from in 0..self.machines.len() {
                    for to in 0..self.machines.len() {
                        let is_cut = side(from) != side(to) && (!one_way || side(from) == 0);
                        if is_cut {
                            self.cut(from, to, lasts);
                        }
                    }
                }
                self.count(if one_way { Count::OneWay } else { Count::Partition });
                self.note(0, || format!("the network is split, sides={sides:b} one_way={one_way}"));
            }
            Action::Blackout { down } => {
                self.count(Count::Blackout);
                self.note(0, || "the power fails everywhere".to_owned());
                for node in 0..self.machines.len() {
                    if self.machines[node].process.is_some() {
                        self.end_process(node, true, None);
                        let more = self.draw(Draw::Start, node, self.events).below(down);
                        self.start_in(node, down + more);
                    }
                }
            }
            Action::AlterQuorum { voters } => self.alter_quorum(voters),
            Action::RaiseVersion => self.raise_version(),
            Action::AddVoter { who } => {
                if let Some(node) = self.find(who) {
                    self.add_voter(node);
                }
            }
            Action::RemoveVoter { who } => {
                if let Some(node) = self.find(who) {
                    self.remove_voter(node);
                }
            }
            Action::Isolate { who, .. }
            | Action::Refuse { who, .. }
            | Action::Crash { who, .. }
            | Action::Pause { who, .. }
            | Action::Reset { who }
            | Action::StickDisk { who, .. }
            | Action::FailDisk { who, .. }
            | Action::FillDisk { who, .. }
            | Action::Rot { who, .. }
            | Action::Wipe { who, .. }
            | Action::JumpClock { who, .. }
            | Action::SetWall { who, .. }
            | Action::Resign { who }
            | Action::Shutdown { who, .. }
            | Action::RepeatFetch { who } => {
                if let Some(node) = self.find(who) {
                    self.hit(node, action);
                }
            }
        }
    }

    fn hit(&mut self, node: usize, action: Action) {
        match action {
            Action::Isolate { sends, hears, observers, lasts, .. } => {
                let mut others =
                    if observers { (0..self.machines.len()).collect() } else { self.voters() };
                others.retain(|other| *other != node);
                for other in others {
                    if !sends {
                        self.cut(node, other, lasts);
                    }
                    if !hears {
                        self.cut(other, node, lasts);
                    }
                }
                self.count(if sends == hears { Count::Partition } else { Count::OneWay });
                self.note(node, || format!("is cut off, sends={sends} hears={hears}"));
            }
            Action::Crash { power, mid_write, down, .. }
                if self.machines[node].process.is_some() =>
            {
                let process = self.machines[node].process.as_ref();
                let is_idle = process.is_some_and(|process| {
                    !process.store_failed
                        && process.queue.is_empty()
                        && process.waiting.is_empty()
                        && !process.snapshots.has_work()
                });
                match mid_write {
                    Some(operations) if is_idle && self.quiet.is_none() => {
                        self.machines[node].doom = Some(Doom { power, operations, down });
                    }
                    _ => self.crash(node, power, mid_write, down),
                }
            }
            Action::Refuse { lasts, .. } => {
                self.machines[node].refuses_until = self.now + lasts;
                for other in (0..self.machines.len()).filter(|other| *other != node) {
                    self.reset(other, node);
                }
                self.note(node, || format!("accepts no connections for {lasts} us"));
            }
            Action::Pause { lasts, .. } => {
                let until = self.now + lasts;
                self.machines[node].paused_until = until;
                self.note_stall(node, until);
                self.count(Count::Paused);
                self.note(node, || format!("stands still for {lasts} us"));
            }
            Action::Reset { .. } => {
                for other in (0..self.machines.len()).filter(|other| *other != node) {
                    self.reset(node, other);
                    self.reset(other, node);
                }
                self.note(node, || "has its connections reset".to_owned());
            }
            Action::StickDisk { lasts, .. } => {
                self.machines[node].stuck_until = self.now + lasts;
                self.note_stall(node, self.now + lasts);
                self.note(node, || format!("its disk is stuck for {lasts} us"));
            }
            Action::FailDisk { operation, after, .. } => {
                self.machines[node].disk.arm(operation, after);
                self.note(node, || format!("{operation:?} will fail, after {after} more"));
            }
            Action::FillDisk { lasts, .. } => {
                self.machines[node].disk.fill(true);
                self.note(node, || format!("its disk is full for {lasts} us"));
                self.after(lasts, Happening::Unfill { node });
            }
            Action::Rot { live, down, .. } => self.rot(node, live, down),
            Action::Wipe { even_static, down, .. }
                if self.plan.is_dynamic
                    || even_static
                    || self.plan.changes_voters && self.is_recorded_everywhere() =>
            {
                self.wipe(node, down)
            }
            Action::JumpClock { by, .. } => {
                let now = self.now;
                self.machines[node].clock.jump(now, by);
                self.count(Count::ClockJump);
                self.note(node, || format!("its clock jumps by {by} us"));
                let boot = self.machines[node].boot;
                self.after(1, Happening::Wake { node, boot });
            }
            Action::SetWall { by_ms, .. } => {
                self.machines[node].clock.set_wall(by_ms);
                self.count(Count::WallSet);
                self.note(node, || format!("its wall clock is set by {by_ms} ms"));
            }
            Action::Resign { .. } => {
                let process = self.machines[node].process.as_ref();
                if let Some(token) = process.and_then(|process| process.token.clone()) {
                    self.note(node, || "its state machine resigns".to_owned());
                    self.receive(node, Inbound::Resign(token.epoch()));
                }
            }
            Action::Shutdown { down, .. } => {
                if let Some(process) = &mut self.machines[node].process {
                    process.down = down;
                    self.count(Count::ShutDown);
                    self.note(node, || "is asked to stop".to_owned());
                    self.receive(node, Inbound::Shutdown);
                }
            }
            Action::RepeatFetch { .. } => {
                if let Some((to, frame, from)) = self.last_fetch.get(&node).cloned() {
                    self.count(Count::RepeatedFetch);
                    self.note(node, || "a copy of its last Fetch arrives late".to_owned());
                    self.after(1000, Happening::Request { to, frame, from });
                }
            }
            _ => {}
        }
    }

    fn cut(&mut self, from: usize, to: usize, lasts: Micros) {
        let until = self.now + lasts;
        self.links.of(from, to).cut_until = until;
    }

    /// Whether one more voter may lose data, with an undamaged majority left.
    pub(super) fn can_lose(&mut self, node: usize) -> bool {
        let machine = &self.machines[node];
        if self.operator.is_some() {
            return self.machines.iter().all(|it| !it.is_rotten);
        }
        if self.plan.changes_voters {
            return !machine.is_rotten && self.can_do_without(node);
        }
        let is_first = machine.directory == directory_id(node, 0) && !machine.is_rotten;
        let budget = (self.plan.voters - 1) / 2;
        is_first && (node >= self.plan.voters || self.lost_voters() < budget)
    }

    /// An empty disk, and a new directory id: whoever it was is gone, and it comes back as an observer.
    fn wipe(&mut self, node: usize, down: Micros) {
        if !self.can_lose(node) {
            return;
        }
        self.end_process(node, false, None);
        self.count(Count::Wiped);
        self.note(node, || "its disk is wiped".to_owned());
        self.last_loss = self.now;
        let gone = self.replace_disk(node);
        let directory = self.machines[node].directory;
        if !machine::is_recorded(self.plan, node, directory) {
            // A static voter has no directory id to tell the disks apart.
            self.facts.nodes[node].promised.push(gone);
            if !self.is_guarded(node) {
                let disk = &self.machines[node].disk.inner;
                repair::begin(disk, &data_dir()).expect("the disk works");
            }
            self.mark_damaged(node);
        }
        self.start_in(node, down);
    }

    /// Gives a stopped node a newly formatted disk. Returns what was durable on the old one.
    pub(super) fn replace_disk(&mut self, node: usize) -> Image {
        self.replace_disk_with(node, VoterSet::default())
    }

    /// The same, with these initial voters.
    pub(super) fn replace_disk_with(&mut self, node: usize, voters: VoterSet) -> Image {
        self.machines[node].past_disks += 1;
        let directory = directory_id(node, self.machines[node].past_disks);
        let fresh = machine::formatted(
            self.plan,
            node,
            directory,
            &voters,
            &self.workload.bootstrap_records(),
        );
        self.machines[node].disk = fresh;
        self.machines[node].directory = directory;
        self.machines[node].has_lost_epoch = true;
        self.machines[node].found_synced = None;
        let facts = &mut self.facts.nodes[node];
        if facts.loss.take_if(|loss| *loss == Loss::Votes).is_some() {
            facts.promised.clear();
        }
        let gone = std::mem::take(&mut facts.durable);
        self.facts.graves.insert(facts.key, gone.clone());
        facts.key = self.machines[node].key(node);
        facts.view = Image::default();
        facts.pending = VecDeque::new();
        facts.landed.clear();
        facts.known.forget();
        if machine::is_recorded(self.plan, node, directory) {
            facts.first_voters = voters;
        }
        facts.high_watermark = Offset::ZERO;
        facts.role_epoch = Epoch(0);
        gone
    }
}
