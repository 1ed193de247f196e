//! Machines, and processes that start on them.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use quorate_core::io::{ElectionState, WriteId};
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::repair::Loss;
use quorate_core::voters::VoterSet;
use quorate_core::{Epoch, Offset};
use quorate_driver::Directory;
use quorate_driver::apply::Applier;
use quorate_driver::cold::ColdReader;
use quorate_driver::driver::{Driver, DriverConfig};
use quorate_driver::snapshot_worker::SnapshotWorker;
use quorate_rpc::records::control_out;
use quorate_rpc::server::ServerContext;
use quorate_storage::{EncodedBatch, Store, StoreWrite, read_log};
use quorate_wire::batch::{encode_control, encode_data};

use super::{Draw, Happening, World};
use crate::checkers::PRELOADED;
use crate::clock::{Clock, SECOND, instant};
use crate::counters::{Count, Extra};
use crate::disk::SimFs;
use crate::facts::{Image, NodeFacts, Seen, as_stored};
use crate::known::KnownCommits;
use crate::machine::{self, CLUSTER, Machine, directory_id, log_dir, node_id};
use crate::plan::Plan;
use crate::process::{ApplyThread, OffsetThread, Process, SnapshotThread, Watch};
use crate::script::Recording;
use crate::workload::Workload;

/// The machines of a plan, with their disks formatted, and what is true of them.
pub(super) fn machines<M>(plan: &Plan, bootstrap: &[Bytes]) -> (Vec<Machine<M>>, Vec<NodeFacts>) {
    let voters = machine::voters(plan);
    let mut machines = Vec::new();
    let mut facts = Vec::new();
    for index in 0..plan.nodes() {
        let directory = directory_id(index, 0);
        let is_voter = index < plan.voters;
        let first = if is_voter { voters.clone() } else { VoterSet::default() };
        let disk = machine::formatted(plan, index, directory, &first, bootstrap);
        let is_guarded_voter = is_voter && plan.voters > 1 && plan.is_guarded(index, true);
        let image = match plan.logs.get(index) {
            Some(log) if !log.is_empty() => preload(plan, index, &disk, log),
            _ if is_guarded_voter && plan.have_voters_met => {
                preload(plan, index, &disk, &[(0, None)])
            }
            _ => Image::default(),
        };
        // A voter that waits for the others is no part of an undamaged majority.
        let waits = is_guarded_voter && image.election.is_none();
        let machine = Machine {
            disk,
            clock: Clock::new(plan.clock_rates.get(index).copied().unwrap_or(1_000_000)),
            generation: plan.generations[index],
            directory,
            past_disks: 0,
            boot: 0,
            process: None,
            paused_until: 0,
            stuck_until: 0,
            refuses_until: 0,
            doom: None,
            is_rotten: waits,
            damaged_files: BTreeSet::new(),
            has_lost_epoch: false,
            may_lose_votes: false,
            found_synced: None,
            is_starting: false,
            stopped_cleanly: false,
        };
        facts.push(NodeFacts {
            id: node_id(index),
            key: machine.key(index),
            local: 0,
            first_voters: first,
            last_voters: None,
            is_up: false,
            is_foreign: false,
            is_damaged: false,
            loss: None,
            promised: Vec::new(),
            durable: image.clone(),
            view: image,
            pending: VecDeque::new(),
            landed: BTreeSet::new(),
            role: "down",
            role_epoch: Epoch(0),
            high_watermark: Offset::ZERO,
            known: KnownCommits::default(),
            described: None,
        });
        machines.push(machine);
    }
    (machines, facts)
}

/// Gives a directory a past: epochs, each with its leader's record and this many others.
fn preload(plan: &Plan, index: usize, disk: &SimFs, log: &[(i32, Option<usize>)]) -> Image {
    let mut opened = Store::open(disk.clone(), machine::options(plan, index)).expect("a good disk");
    let mut queue = VecDeque::new();
    let mut image = Image::default();
    let mut base = Offset::ZERO;
    let level = KRaftVersion(i16::from(plan.is_dynamic));
    for (epoch, records) in log {
        let change = ControlRecord::LeaderChange {
            leader: node_id(0),
            voters: (0..plan.voters).map(node_id).collect(),
            granting: Vec::new(),
        };
        let state = ElectionState {
            epoch: Epoch(*epoch),
            leader: None,
            voted: None,
            kraft_version: level,
            voters: Vec::new(),
        };
        queue.push_back(StoreWrite::ElectionState(state));
        let Some(records) = records else { continue };
        let opening = encode_control(base.0, *epoch, 0, &[control_out(&change)]).expect("no names");
        let mut batches = vec![(1, opening)];
        for i in 0..*records {
            let at = base.plus(1 + i);
            let value = [PRELOADED, format!("{at}@{epoch}").as_bytes()].concat();
            batches.push((1, encode_data(at.0, *epoch, 0, &[Bytes::from(value)])));
        }
        for (count, bytes) in batches {
            let end = base.plus(count);
            let epoch = Epoch(*epoch);
            queue.push_back(StoreWrite::Append(EncodedBatch {
                base,
                end,
                epoch,
                max_timestamp: 0,
                bytes,
            }));
            base = end;
        }
    }
    let mut writes: VecDeque<(WriteId, StoreWrite)> = (1..).map(WriteId).zip(queue).collect();
    for (_, write) in &writes {
        image.apply(write, &[]);
    }
    while !writes.is_empty() {
        opened.store.committer().run(&mut writes).expect("a good disk");
    }
    opened.store.close().expect("a good disk");
    image
}

impl<W: Workload> World<'_, W> {
    /// Whether the node waits for the other voters, if it starts as an empty voter on this disk.
    pub(super) fn is_guarded(&self, node: usize) -> bool {
        self.plan.is_guarded(node, self.machines[node].past_disks == 0)
    }

    /// Starts a process on what its disk has.
    pub(super) fn start(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        machine.is_starting = false;
        if machine.process.is_some() || self.is_gone(node) {
            return;
        }
        let Some(voters) = self.configured_voters(node) else { return };
        if self.comes_later(node) {
            return self.start_in(node, SECOND);
        }
        self.run_start_script(node);
        let machine = &mut self.machines[node];
        machine.boot += 1;
        let boot = machine.boot;
        let opened = Directory::open(machine.disk.clone(), machine::options(self.plan, node));
        let opened = opened.and_then(|mut directory| {
            if self.is_guarded(node) {
                let config = machine::config(self.plan, node, directory.id(), voters.clone(), 0);
                directory.guard_empty_voter(&config.static_voters)?;
            }
            Ok(directory)
        });
        let failures = self.count_disk_failures(node);
        let machine = &self.machines[node];
        let directory = match opened {
            Ok(directory) => directory,
            Err(error) if failures > 0 => {
                self.note(node, || format!("does not start: {error}"));
                // The attempt may have cleared the mark of a clean stop, like any other run.
                self.machines[node].stopped_cleanly = false;
                // Its disk is still full, or not well. Somebody tries again.
                self.reboot_if_aborted(node);
                return self.start_in(node, SECOND);
            }
            Err(error) => {
                let what = format!("n{} does not start: {error}", node_id(node));
                return self.fail("recovery", what);
            }
        };
        let lost_bytes = directory.notes().iter().any(|note| note.bytes_lost > 0);
        for note in directory.notes() {
            self.trace
                .tell(self.now, node, || crate::trace::What::Disk(format!("recovery: {note}")));
        }
        // A start does without a torn snapshot where it can, and renames it. No crash may leave one.
        let set_aside = directory.notes().iter().find(|note| {
            note.path.extension().is_some_and(|it| it == "checkpoint")
                && machine.disk.inner.content(&note.path.with_extension("damaged")).is_some()
        });
        if let Some(note) = set_aside.filter(|note| !machine.damaged_files.contains(&note.path)) {
            return self.fail("recovery", format!("n{} finds {note}", node_id(node)));
        }
        let (id, loss) = (directory.id(), directory.loss());
        let bootstrap = directory.bootstrap_records().to_vec();
        let (recovered, store) = directory.into_parts();
        let mut found = Image::of(recovered.election.as_ref().map(as_stored));
        // What the log has no more is in a snapshot, and was committed.
        found.replace_log(recovered.log_start, &self.facts.committed);
        if found.end() != recovered.log_start {
            let what = format!("n{} begins at {}", node_id(node), recovered.log_start);
            return self.fail("recovery", what);
        }
        let disk = self.machines[node].disk.inner.clone();
        match read_log(&disk, &log_dir()) {
            Err(error) => return self.fail("recovery", error.to_string()),
            Ok(batches) => {
                for batch in batches {
                    let batch = match batch {
                        Ok(found) => found.batch,
                        Err(error) => return self.fail("recovery", error.to_string()),
                    };
                    let append = StoreWrite::Append(EncodedBatch {
                        base: batch.base(),
                        end: batch.end(),
                        epoch: batch.epoch(),
                        max_timestamp: 0,
                        bytes: batch.bytes().clone(),
                    });
                    found.apply(&append, &[]);
                }
            }
        }
        let before = &self.facts.nodes[node];
        let survived = found.log.len() > before.durable.log.len() && !before.pending.is_empty();
        // Kafka leaves no sign that an empty voter's wait has ended.
        let is_unused = before.durable.election.is_none() || self.machines[node].may_lose_votes;
        let is_new_voter = loss == Some(Loss::Unknown) && is_unused && found.end() == Offset::ZERO;
        if is_new_voter && self.machines[node].may_lose_votes {
            // The run itself has deleted every copy of the election state.
            let facts = &mut self.facts.nodes[node];
            facts.durable.election.clone_from(&found.election);
            facts.pending.clear();
        }
        let machine = &mut self.machines[node];
        let is_log_intact = loss == Some(Loss::Votes);
        let is_explained =
            machine.is_rotten || is_new_voter || (is_log_intact && machine.may_lose_votes);
        if loss.is_some() && !is_explained {
            return self.fail("recovery", format!("n{} repairs a sound disk", node + 1));
        }
        machine.is_rotten = loss.is_some() && !is_log_intact;
        machine.may_lose_votes = is_log_intact;
        if loss == Some(Loss::ElectionState) {
            machine.has_lost_epoch = true;
            self.counters.hit_extra(Extra::ElectionStateLost);
        }
        self.remember_synced(node);
        let has_no_checkpoint = recovered.bootstrap.is_empty() && recovered.snapshots.is_empty();
        if loss.is_some() && has_no_checkpoint && machine::is_recorded(self.plan, node, id) {
            self.facts.nodes[node].first_voters = VoterSet::default();
        }
        if lost_bytes {
            self.count(Count::TailCut);
        }
        if recovered.log_start > self.facts.nodes[node].durable.start
            && recovered.log_start == recovered.log_end
        {
            self.count(Count::SnapshotInstalled);
        }
        if survived {
            self.count(Count::TailSurvived);
        }
        if boot > 1 {
            self.count(Count::Restart);
        }
        let epoch = found.election_epoch();
        if let Some(state) = &found.election {
            if state.leader == Some(node_id(node)) {
                self.count(Count::RestartAsLeader);
            } else if state.voted.is_some() {
                self.count(Count::RestartAsVoter);
            }
        }
        let seed = self.draw(Draw::Replica, node, boot).number();
        let config = machine::config(self.plan, node, id, voters, seed);
        let context = ServerContext {
            cluster_id: CLUSTER.to_owned(),
            kraft_version: KRaftVersion(0),
            listeners: config.endpoints.clone(),
        };
        self.stepped = node;
        if self.trace.is_on {
            self.trace.recordings.insert(node, Recording::of_start(&config, &recovered));
        }
        let mut config = DriverConfig::new(config);
        (config.limits, config.records_steps) = (self.tuning.limits, true);
        config.limits.pipelining = self.tuning.pipelines(node, self.machines[node].boot);
        config.voter_policy = self.voter_policy(node);
        let wall_ms = self.machines[node].clock.wall_ms(self.now);
        let start = Driver::start(config, recovered.clone(), store.reader(), wall_ms);
        let (driver, apply_queue) = match start {
            Ok(started) => started,
            Err(error) => {
                let what = format!("n{} does not start: {error}", node_id(node));
                return self.fail("recovery", what);
            }
        };
        let local = self.machines[node].clock.local(self.now);
        let description = driver.replica().describe(instant(0, 0));
        self.facts.nodes[node].local = local;
        self.note(node, || {
            format!(
                "replica {} starts: {} epoch={epoch} end={}@{}",
                node_id(node),
                description.role,
                found.end(),
                found.last_epoch()
            )
        });
        self.observe(&Seen::Started {
            node,
            recovered: &recovered,
            found: &found,
            loss,
            description: &description,
            committed: driver.replica().known_committed().offset,
        });
        self.history.starts.push((self.now, node));
        let has_snapshot = !recovered.snapshots.is_empty();
        if has_snapshot {
            self.count(Count::SnapshotAtStart);
        }
        let expects_bootstrap = !has_snapshot && !self.workload.bootstrap_records().is_empty();
        let machine = match &mut self.service {
            Some(service) => service.clients.start(node),
            None => self.workload.machine(node_id(node)),
        };
        let triggers = self.tuning.triggers;
        let worker = SnapshotWorker::new(store.reader(), store.snapshots(), self.tuning.retention);
        let mut process = Box::new(Process {
            started: local,
            down: SECOND,
            context,
            driver,
            inbox: VecDeque::new(),
            is_woken: false,
            timer_at: None,
            watch: Watch::default(),
            applier: Applier::new(machine, store.reader(), store.snapshots(), bootstrap, triggers),
            apply_queue,
            apply: ApplyThread { expects_bootstrap, ..ApplyThread::default() },
            token: None,
            old_token: None,
            reader: ColdReader::new(store.reader(), store.snapshots()),
            snapshots: SnapshotThread::new(worker),
            offsets: OffsetThread::new(store.committed_file()),
            store,
            waiting: Vec::new(),
            queue: VecDeque::new(),
            is_committing: false,
            store_failed: false,
        });
        self.check_steps(node, &mut process, None);
        self.notify_applier(node, &mut process);
        self.machines[node].process = Some(process);
        self.wake(node);
    }

    pub(super) fn start_in(&mut self, node: usize, wait: u64) {
        let machine = &mut self.machines[node];
        if machine.is_starting {
            return;
        }
        machine.is_starting = true;
        self.after(wait, Happening::Start { node });
    }
}
