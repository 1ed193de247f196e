//! The snapshot worker on virtual time, clients that request snapshots, and checks of the files.

use std::time::Duration;

use quorate_core::io::Input;
use quorate_core::{Offset, OffsetAndEpoch};
use quorate_driver::snapshot_worker::{SnapshotEvent, SnapshotJob};
use quorate_driver::{CommittedBatch, StateMachine, load_snapshot};
use quorate_rpc::create_snapshot::{SnapshotOutcome, SnapshotWish};
use quorate_wire::batch::batches;

use super::{Draw, Happening, World};
use crate::clock::MS;
use crate::counters::{Count, Extra};
use crate::facts::Seen;
use crate::machine::node_id;
use crate::process::{Inbound, Process};
use crate::trace::{self, What};
use crate::workload::Workload;

/// Marks the failure of a download that the receiver's own disk caused.
pub(super) const ITS_DISK: &str = "its_disk:";

impl<W: Workload> World<'_, W> {
    /// Sends a snapshot request to a random node, and schedules the next one.
    pub(super) fn request_snapshot(&mut self) {
        let Some(gap) = self.tuning.snapshot_request_gap.filter(|_| self.quiet.is_none()) else {
            return;
        };
        let mut random = self.draw(Draw::Lane, 0, self.events);
        self.after(random.within(1, gap), Happening::RequestSnapshot);
        let node = random.index(self.machines.len());
        let Some(process) = &self.machines[node].process else { return };
        let max_wait = Duration::from_millis(random.pick(&[20, 5000]));
        let request = match random.percent(50) {
            true => Inbound::SnapshotRequest(process.applier.position()),
            false => Inbound::CreateSnapshot(SnapshotWish { max_wait, awaited: None }),
        };
        self.note(node, || "a client requests a snapshot".to_owned());
        self.receive(node, request);
    }

    /// Passes the driver's jobs to the worker, and checks its responses to snapshot requests.
    pub(super) fn dispatch_snapshots(&mut self, node: usize, process: &mut Process<W::Machine>) {
        let now = self.local(node, process);
        let actions = process.driver.actions();
        for job in actions.snapshot_jobs.drain(..) {
            match &job {
                SnapshotJob::Clean { known, .. } => {
                    self.observe(&Seen::RetentionStarted { node, now, known })
                }
                SnapshotJob::Drop(_) | SnapshotJob::Discard(_) => {
                    self.counters.hit_extra(Extra::SnapshotOvertaken)
                }
                _ => {}
            }
            process.snapshots.jobs.push_back(job);
        }
        process.watch.snapshot_requests -=
            actions.snapshot_results.len() + actions.snapshot_responses.len();
        for (applied, result) in actions.snapshot_results.drain(..) {
            if let Ok(snapshot) = result {
                self.observe(&Seen::SnapshotReturned { node, id: snapshot.id, applied });
            }
        }
        for ((), response) in actions.snapshot_responses.drain(..) {
            match (response.outcome, response.id) {
                (SnapshotOutcome::Made, Some(id)) => {
                    self.counters.hit_extra(Extra::SnapshotRequested);
                    self.observe(&Seen::SnapshotReturned { node, id, applied: Offset::ZERO });
                }
                (SnapshotOutcome::Writing, awaited) => {
                    let poll = SnapshotWish { max_wait: Duration::from_secs(1), awaited };
                    self.send_to_driver(node, Inbound::CreateSnapshot(poll));
                }
                (SnapshotOutcome::TooMany | SnapshotOutcome::Busy, _) => {
                    self.counters.hit_extra(Extra::SnapshotRefused)
                }
                _ => {}
            }
        }
        self.begin_lane(node, process);
    }

    /// Schedules the worker's next step, if it is idle and has work.
    fn begin_lane(&mut self, node: usize, process: &mut Process<W::Machine>) {
        if process.snapshots.is_busy || !process.snapshots.has_work() {
            return;
        }
        process.snapshots.is_busy = true;
        let (from, to) = match self.quiet.is_some() || process.snapshots.is_read_only() {
            true => (50, MS),
            false => self.plan.snapshots.write,
        };
        let wait = self.draw(Draw::Lane, node, self.events).within(from, to);
        let boot = self.machines[node].boot;
        self.after(wait, Happening::Lane { node, boot });
    }

    /// Runs a step of the worker at the time at which it ends.
    pub(super) fn lane(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let boot = machine.boot;
        if machine.stuck_until > self.now {
            let until = machine.stuck_until;
            return self.at(until, Happening::Lane { node, boot });
        }
        // The end of a stuck disk may have come twice.
        let Some(process) = machine.process.as_ref().filter(|it| it.snapshots.is_busy) else {
            return;
        };
        if let Some(doom) = machine.doom.take_if(|_| !process.snapshots.is_read_only()) {
            return self.crash(node, doom.power, Some(doom.operations), doom.down);
        }
        let wall = machine.clock.wall_ms(self.now);
        let Some(mut process) = machine.process.take() else { return };
        process.snapshots.is_busy = false;
        if let Some(id) = process.snapshots.landing() {
            self.observe(&Seen::Landing { node, id });
        }
        let checked_bytes: Option<u64> = match process.snapshots.jobs.front() {
            Some(SnapshotJob::Clean { known, .. }) => Some(known.iter().map(|it| it.size).sum()),
            _ => None,
        };
        let events = process.snapshots.step(wall);
        process.snapshots.has_failed |= self.count_disk_failures(node) > 0;
        if let Some(bytes) = checked_bytes {
            let bytes = bytes + process.store.reader().size_from(Offset::ZERO);
            let to = match events[..] {
                [SnapshotEvent::Input(Input::MoveLogStart { to }), ..] => Some(to),
                _ => None,
            };
            self.observe(&Seen::RetentionEnded { node, bytes, to });
        }
        for mut event in events {
            self.check_snapshot_event(node, &process, &mut event);
            self.send_to_driver(node, Inbound::Snapshot(event));
        }
        self.begin_lane(node, &mut process);
        self.machines[node].process = Some(process);
    }

    fn check_snapshot_event(
        &mut self,
        node: usize,
        process: &Process<W::Machine>,
        event: &mut SnapshotEvent,
    ) {
        match event {
            SnapshotEvent::Input(Input::SnapshotFrozen { snapshot }) => {
                self.count(Count::SnapshotMade);
                self.history.snapshots.push((self.now, node));
                self.look_into(node, process, snapshot.id);
            }
            SnapshotEvent::Input(Input::SnapshotReceived { id, result: Ok(_) }) => {
                self.count(Count::SnapshotReceived);
                self.look_into(node, process, *id);
            }
            SnapshotEvent::Input(Input::SnapshotReceived { id, result: Err(reason) })
            | SnapshotEvent::Failed(id, reason) => {
                if !process.snapshots.has_failed {
                    self.fail("snapshots", format!("n{} cannot store {id}: {reason}", node + 1));
                }
                self.count(Count::SnapshotFailed);
                *reason = format!("{ITS_DISK} {reason}").replace(' ', "_");
            }
            SnapshotEvent::CleanFailed(error) => self.on_read_error(node, error),
            _ => {}
        }
        self.trace.tell(self.now, node, || match event {
            SnapshotEvent::Input(input) => What::Disk(trace::told(input)),
            other => What::Disk(format!("snapshot: {other:?}")),
        });
    }

    /// Whether a snapshot that is durable has what the log had: a state machine that loads it is as one that has applied all.
    fn look_into(&mut self, node: usize, process: &Process<W::Machine>, id: OffsetAndEpoch) {
        self.observe(&Seen::Frozen { node, id });
        let Some(count) = self.facts.committed_below(id) else { return };
        let due = match self.due_states.get(&id) {
            Some(due) => *due,
            None => {
                let due = self.workload.digest(&self.state_after(node, count));
                self.due_states.insert(id, due);
                due
            }
        };
        let mut machine = self.workload.machine(node_id(node));
        let what = match load_snapshot(&process.store.snapshots(), id, &mut machine, || ()) {
            Ok(Some(_)) if self.workload.digest(&machine) == due => return,
            Ok(Some(_)) => "it has not what was applied".to_owned(),
            Ok(None) => "it is not there".to_owned(),
            Err(error) => error.to_string(),
        };
        self.fail("snapshots", format!("snapshot {id} of n{}: {what}", node + 1));
    }

    /// A state machine that has applied so many committed batches.
    pub(super) fn state_after(&self, node: usize, count: usize) -> W::Machine {
        let mut machine = self.workload.machine(node_id(node));
        for (entry, _) in self.facts.committed.iter().take(count) {
            for batch in batches(entry.bytes.clone()).map_while(Result::ok) {
                if let Some(batch) = CommittedBatch::new(batch) {
                    machine.apply(&batch);
                }
            }
        }
        machine
    }
}
