//! Shows each step of a replica, and each turn of its driver, to the checkers and the trace.

use quorate_core::io::{Event, Input, Message, SnapshotWrite};
use quorate_core::message::{Request, Response};
use quorate_core::reasons;
use quorate_core::{Epoch, NodeId};
use quorate_driver::driver::{Replies, Step};
use quorate_storage::StoreWrite;

use super::World;
use super::snapshots::ITS_DISK;
use crate::counters::{Count, Extra};
use crate::facts::{Rpc, Seen};
use crate::history::RoleChange;
use crate::process::{Process, Reply, Tokens, Watch};
use crate::trace::{self, What};
use crate::workload::Workload;

impl<W: Workload> World<'_, W> {
    /// Checks the steps since the last call. `reply` belongs to the request among their inputs.
    pub(super) fn check_steps(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
        mut reply: Option<Reply>,
    ) {
        self.watch_repair(node, process);
        let mut steps = std::mem::take(&mut process.driver.actions().steps);
        for step in steps.drain(..) {
            self.facts.step += 1;
            self.record(node, process, &step);
            self.observe(&Seen::Stepped { node, step: &step });
            if let (Some(Input::Request { request, .. }), None) = (&step.input, &reply) {
                self.check_own_change(node, request);
            }
            self.watch_founder(node, &step);
            self.check_writes(node, &step);
            for event in &step.output.events {
                self.check_event(node, event);
            }
            let pending = match step.input {
                Some(Input::Request { id, request, .. }) => Some((id, request)),
                Some(Input::OfferStream { id, request, .. }) => Some((id, Request::Fetch(request))),
                _ => None,
            };
            if let Some((id, request)) = pending {
                process.watch.requests.insert(id, (request, reply.take()));
            }
            for message in step.output.messages {
                self.check_message(node, &mut process.watch, message);
            }
        }
        process.driver.actions().steps = steps;
    }

    pub(super) fn check_turn(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
        inputs: usize,
    ) {
        let now = self.local(node, process);
        let Process { driver, watch, .. } = process;
        let description = driver.replica().describe(now);
        self.digest.add(self.now);
        self.digest.add(u64::try_from(description.log_end.offset.0).unwrap_or(0));
        self.digest.add(u64::try_from(description.epoch.0).unwrap_or(0));
        self.watch_own_epoch(node);
        if driver.replica().knows_other_history() {
            self.check_fault(node, driver.replica(), now);
        }
        driver.replica().guards().for_each(|guard| self.counters.hit_guard(guard));
        let is_retention_due =
            now.since(watch.retention_at) >= self.tuning.limits.retention_interval;
        if is_retention_due {
            watch.retention_at = now;
        }
        self.observe(&Seen::Woke {
            node,
            description: &description,
            now,
            inputs,
            messages: std::mem::take(&mut watch.messages),
            is_retention_due,
        });
        self.facts.nodes[node].described = Some(description);
        watch.held.retain(|reply| !Tokens::is_request_closed(reply));
        if !watch.held.is_empty() {
            self.counters.hit_extra(Extra::ObserverThrottled);
            let (sleep, is_reading) = (driver.deadline(now).since(now), watch.observer_reads > 0);
            self.observe(&Seen::Holding { node, held: &watch.held, sleep, is_reading });
        }
    }

    fn record(&mut self, node: usize, process: &Process<W::Machine>, step: &Step) {
        let Some(recording) = self.trace.recordings.get_mut(&node) else { return };
        if let Some(input) = &step.input {
            recording.begin_step(step.now, input);
        }
        if let Some(recorded) = recording.steps.last_mut() {
            recorded.writes.clone_from(&step.output.writes);
            recorded.snapshot_writes.clone_from(&step.output.snapshot_writes);
            recorded.events.clone_from(&step.output.events);
            recorded.messages.clone_from(&step.output.messages);
            recorded.leader = process.driver.replica().describe(step.now).leader;
        }
    }

    fn check_writes(&mut self, node: usize, step: &Step) {
        for (id, write) in &step.writes {
            self.trace.tell(self.now, node, || What::Write(trace::write(id.0, write)));
            let view = &self.facts.nodes[node].view;
            if let StoreWrite::Truncate { to } = write
                && view.voters_from(view.count_below(*to)).next().is_some()
            {
                self.count(Count::VotersTakenBack);
            }
            if matches!(write, StoreWrite::Removed(_)) && !self.plan.changes_voters {
                self.fail(
                    "stays-out",
                    format!("n{} records a removal that never happened", node + 1),
                );
            }
            self.observe(&Seen::Submitted { node, id: *id, write });
        }
        for write in &step.output.snapshot_writes {
            self.trace.tell(self.now, node, || What::Write(trace::snapshot_write(write)));
            match write {
                SnapshotWrite::Begin { .. } => self.count(Count::SnapshotNeeded),
                SnapshotWrite::Abandon { .. } => self.count(Count::SnapshotAbandoned),
                SnapshotWrite::Append { .. } | SnapshotWrite::Finish { .. } => {}
            }
        }
    }

    fn check_message(&mut self, node: usize, watch: &mut Watch, message: Message) {
        watch.messages += 1;
        let (message, in_stream) = match message {
            Message::Request { id, request, .. } => (Rpc::Request { id, request }, false),
            Message::Response { id, response } => (Rpc::Response { id, response }, false),
            Message::Push { id, response } => {
                (Rpc::Response { id, response: Response::Fetch(response) }, true)
            }
            Message::Acknowledgement { id, request, .. } => {
                (Rpc::Request { id, request: Request::Fetch(request) }, true)
            }
        };
        let mut asked = None;
        match &message {
            Rpc::Request { request: Request::AddVoter(_), .. } => self.count(Count::Joins),
            Rpc::Request { .. } => {}
            Rpc::Response { id, .. } => {
                let open = if in_stream {
                    watch.requests.get(id).map(|(request, reply)| {
                        (request.clone(), reply.as_ref().and_then(Tokens::for_push))
                    })
                } else {
                    watch.requests.remove(id)
                };
                let Some((request, reply)) = open else {
                    return self.fail("nothing-odd", format!("n{} responds twice", node + 1));
                };
                asked = Some(request);
                watch.held.extend(reply);
            }
        }
        self.observe(&Seen::Sent { node, message: &message, asked: asked.as_ref(), in_stream });
    }

    fn check_event(&mut self, node: usize, event: &Event) {
        let old_role = self.facts.nodes[node].role;
        self.trace.tell(self.now, node, || What::Event(trace::event(event)));
        self.observe(&Seen::Event { node, event });
        self.watch_resize(node, event);
        match event {
            Event::HighWatermark(at) => self.history.high_watermarks.push((self.now, node, *at)),
            Event::Role { role, epoch, reason } => {
                if let Some(count) = Count::of_move(old_role, role) {
                    self.count(count);
                }
                self.on_role(node, role, *epoch, reason);
            }
            Event::Truncated { to, .. } => {
                self.count(Count::Truncation);
                self.history.truncations.push((self.now, node, *to));
            }
            Event::Installed { id, .. } => {
                self.count(Count::SnapshotInstalled);
                self.history.installs.push((self.now, node, id.offset));
            }
            Event::LogStart(to) => {
                self.count(Count::LogStartMoved);
                self.history.log_starts.push((self.now, node, to.offset));
            }
            Event::Round(round) if !round.pre_vote && round.won == Some(false) => {
                self.count(Count::VoteLost)
            }
            // Two histories can each have a leader in one epoch.
            Event::Refused { peer: Some(peer), what }
                if self.involves_other_history(node, *peer, what)
                    && (what.contains(reasons::NAMED_AS_LEADER)
                        || what.contains(reasons::CLAIMS_TO_LEAD)) => {}
            Event::Refused { peer, what } => self.on_refused(node, *peer, what),
            _ => {}
        }
    }

    pub(super) fn on_refused(&mut self, node: usize, peer: Option<NodeId>, what: &str) {
        // Correct replicas send nothing that is rejected as invalid. The exceptions are a wiped
        // node that hears of its former leadership, a local disk error, and late messages.
        let excused = self.machines[node].past_disks > 0 && what.contains(reasons::NAMED_AS_LEADER)
            || what.contains(ITS_DISK)
            || what.starts_with(reasons::LOWER_HIGH_WATERMARK)
            || what.contains(reasons::LATE_FETCH);
        if !excused {
            self.fail("nothing-odd", format!("n{} refuses what {peer:?} sent: {what}", node + 1));
        }
    }

    fn on_role(&mut self, node: usize, role: &'static str, epoch: Epoch, reason: &'static str) {
        self.history.roles.push(RoleChange { at: self.now, node, role, epoch, reason });
        let path = match reason {
            reasons::NO_QUORUM => Count::CheckQuorum,
            reasons::PRE_VOTE_UNSUPPORTED => Count::NoPreVote,
            reasons::PRE_VOTE_LOST | reasons::PRE_VOTE_TIMEOUT | reasons::LEADER_ALIVE => {
                Count::PreVoteLost
            }
            reasons::WRITE_STUCK => Count::StuckResignation,
            reasons::STORAGE_FAILED => Count::DiskResignation,
            reasons::STATE_MACHINE_RESIGNED => Count::StateMachineResigns,
            reasons::SHUTTING_DOWN => Count::HandOver,
            reasons::REMOVED => Count::LeaderRemoved,
            _ => return,
        };
        self.count(path);
    }

    /// Counts the turns in which only the current-epoch rule prevents a commit.
    fn watch_own_epoch(&mut self, node: usize) {
        let facts = &self.facts.nodes[node];
        if !facts.is_leader() {
            return;
        }
        let committed = self.facts.committed.len();
        let own = facts.view.log.partition_point(|entry| entry.epoch < facts.role_epoch);
        if own <= committed
            || facts.high_watermark.0 > 0 && facts.view.count_below(facts.high_watermark) > own
        {
            return;
        }
        let voters = facts.voters();
        let holders = voters.ids().filter_map(|id| voters.key(id)).filter(|key| {
            self.facts.disk_of(key).is_some_and(|disk| disk.has_prefix(&facts.view.log, own))
        });
        if holders.count() >= voters.majority() {
            self.count(Count::OwnEpochHolds);
        }
    }
}
