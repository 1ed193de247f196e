//! The driver's thread on virtual time: its wake-ups, its inputs and its actions.

use std::mem::take;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Instant;
use quorate_core::io::{Input, WriteId};
use quorate_core::message::{ErrorCode, Request, Response, Via};
use quorate_driver::cold::ColdRead;
use quorate_driver::driver::StopReason;
use quorate_rpc::ApiKey;
use quorate_rpc::server::{Decoded, decode_request};
use quorate_rpc::stream::Mark;
use quorate_rpc::stream::mark_of;

use super::apply::observe_applier;
use super::network::joined;
use super::{Draw, Happening, World, micros};
use crate::clock::{Micros, instant};
use crate::counters::{Count, Extra};
use crate::facts::Seen;
use crate::machine::{Asker, listener, node_id};
use crate::plan::Generation;
use crate::process::{Inbound, Process, Reply};
use crate::trace::{self, What};
use crate::workload::Workload;

/// The delay of a message between threads. It is constant, so messages keep their order.
const CHANNEL_DELAY: Micros = 20;

impl<W: Workload> World<'_, W> {
    /// Queues an input and wakes the driver soon. A write that it does not wait for may not wake it.
    pub(super) fn receive(&mut self, node: usize, inbound: Inbound) {
        let mut random = self.draw(Draw::Wake, node, self.events);
        let machine = &mut self.machines[node];
        let boot = machine.boot;
        let Some(process) = &mut machine.process else { return };
        let is_withheld = matches!(inbound, Inbound::Durable(_))
            && !process.driver.waits_for_disk()
            && random.percent(50);
        match inbound {
            // A node drains its handle's channel before the applier's.
            Inbound::SnapshotRequest(_) => process.inbox.push_front(inbound),
            _ => process.inbox.push_back(inbound),
        }
        if !process.is_woken && !is_withheld {
            process.is_woken = true;
            let (from, to) = self.plan.wake;
            self.after(random.within(from, to), Happening::Wake { node, boot });
        }
    }

    /// Sends the driver an input from another thread of its process.
    pub(super) fn send_to_driver(&mut self, node: usize, inbound: Inbound) {
        let (boot, inbound) = (self.machines[node].boot, Box::new(inbound));
        self.after(CHANNEL_DELAY, Happening::Deliver { node, boot, inbound });
    }

    /// The time on a process's clock.
    pub(super) fn local(&self, node: usize, process: &Process<W::Machine>) -> Instant {
        instant(self.machines[node].clock.local(self.now), process.started)
    }

    /// The first future time at which a process's clock has reached `at`.
    pub(super) fn when(&self, node: usize, process: &Process<W::Machine>, at: Instant) -> Micros {
        let local = process.started.saturating_add(micros(at.since_start()));
        self.machines[node].clock.when(local).max(self.now + 1)
    }

    pub(super) fn on_timer(&mut self, node: usize) {
        let Some(process) = &mut self.machines[node].process else { return };
        if process.timer_at.take_if(|at| *at == self.now).is_some() {
            self.wake(node);
        }
    }

    /// Runs one turn of the driver.
    pub(super) fn wake(&mut self, node: usize) {
        self.prevent_unsafe_election(node);
        let machine = &mut self.machines[node];
        let (boot, clock, paused_until) = (machine.boot, machine.clock, machine.paused_until);
        if paused_until > self.now {
            return self.at(paused_until, Happening::Wake { node, boot });
        }
        let Some(mut process) = machine.process.take() else { return };
        process.is_woken = false;
        process.driver.set_wall_ms(clock.wall_ms(self.now));
        self.facts.nodes[node].local = clock.local(self.now);
        self.stepped = node;
        let now = self.local(node, &process);
        let inputs = process.inbox.len();
        observe_applier(&mut process, now);
        while let Some(inbound) = process.inbox.pop_front() {
            self.pass_in(node, &mut process, inbound, now);
            self.check_steps(node, &mut process, None);
        }
        process.driver.flush(now);
        self.check_steps(node, &mut process, None);
        let inputs = inputs + usize::from(self.dispatch_calls(node, &mut process));
        let has_written =
            !process.driver.actions().writes.is_empty() || !process.waiting.is_empty();
        self.dispatch(node, &mut process);
        if process.driver.can_feed() {
            process.driver.feed(&mut process.apply_queue);
            if process.apply_queue.has_work() {
                self.notify_applier(node, &mut process);
            }
        }
        let has_served = self.serve_observers(node, &mut process, now);
        self.check_turn(node, &mut process, inputs + usize::from(has_written || has_served));
        let at = self.when(node, &process, process.driver.deadline(now));
        if process.timer_at.replace(at) != Some(at) {
            self.at(at, Happening::Timer { node, boot });
        }
        match process.driver.stopped(now) {
            // A node keeps its state machine when it reopens its directory. Here it restarts.
            None if process.driver.must_reopen() => {
                process.down = 1;
                self.exit(node, process, &StopReason::ShutDown);
            }
            Some(reason) => self.exit(node, process, &reason),
            None => self.machines[node].process = Some(process),
        }
    }

    fn pass_in(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
        inbound: Inbound,
        now: Instant,
    ) {
        let driver = &mut process.driver;
        match inbound {
            Inbound::Request { frame, from } => self.pass_request(node, process, frame, from),
            Inbound::Push { id, response } => {
                let was_open = driver.replica().awaits(id);
                self.counters.hit_extra(if was_open {
                    Extra::Pushed
                } else {
                    Extra::PushAbandoned
                });
                driver.on_push(now, id, response);
                if was_open && !driver.replica().awaits(id) {
                    self.observe(&Seen::Ended { node, id });
                }
            }
            Inbound::Answer { from, id, response } => {
                self.observe(&Seen::Ended { node, id });
                let is_valid = response.is_ok();
                driver.on_response(now, node_id(from), id, response);
                let mut inputs =
                    driver.actions().steps.iter().filter_map(|step| step.input.as_ref());
                let input = inputs.find(|input| !input.is_passive());
                if is_valid
                    && matches!(input, Some(Input::Response { response: Err(_), .. }))
                    && driver.storage_health().damage.is_none()
                {
                    self.on_refused(node, Some(node_id(from)), "a truncation inside a batch");
                }
            }
            Inbound::Durable(through) => self.pass_durable(node, process, through),
            Inbound::StoreFailed(error) => driver.on_storage_failed(now, error),
            Inbound::ApplyFailed(error) => driver.stop_at(now, StopReason::StorageFailed(error)),
            Inbound::Propose { proposal, token, values } => {
                driver.on_append(now, token.epoch(), values, proposal)
            }
            Inbound::Resign(epoch) => driver.on_resign(now, epoch),
            Inbound::LeaderHost { epoch, is_silent } => {
                driver.on_leader_host(now, epoch, is_silent)
            }
            Inbound::Shutdown => driver.on_shutdown(now),
            Inbound::Read(read, took) => {
                process.watch.observer_reads -= usize::from(read.reply().is_observer);
                driver.on_read(now, *read, took);
                match driver.actions().responses.last().map(|(_, response, _)| response) {
                    Some(Response::Fetch(it)) if it.error == ErrorCode::NOT_LEADER_OR_FOLLOWER => {
                        self.count(Count::MovedOn)
                    }
                    Some(Response::FetchSnapshot(it)) if it.slice.is_none() => {
                        self.count(Count::SnapshotGone)
                    }
                    _ => {}
                }
            }
            Inbound::Call(input) => self.pass_call(process, input, now),
            Inbound::Service(input) => driver.on_service_input(*input),
            Inbound::ServiceActions(actions) => {
                for action in actions {
                    driver.on_service_action(now, action, &process.context);
                }
            }
            Inbound::Damaged(damage) => driver.on_damage(now, damage),
            Inbound::Scrubbed(result) => driver.on_scrubbed(now, result),
            Inbound::Taken(taken) => driver.on_taken(now, taken),
            Inbound::Snapshot(event) => driver.on_snapshot_event(now, event),
            Inbound::SnapshotRequest(applied) => {
                process.watch.snapshot_requests += 1;
                driver.on_snapshot_request(applied);
            }
            Inbound::CreateSnapshot(request) => {
                process.watch.snapshot_requests += 1;
                driver.on_create_snapshot(now, request, ());
            }
        }
    }

    fn pass_request(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
        frame: Bytes,
        from: Asker,
    ) {
        self.digest.add_bytes(&frame);
        let mark = mark_of(&frame);
        let (request, mut format) = match decode_request(frame, &process.context) {
            Ok(Decoded::Request(request, format)) => (request, format),
            // A leader asks a new voter for its supported versions.
            Ok(Decoded::Answer(slices)) if from.api == ApiKey::ApiVersions => {
                let text = || "api-versions-response".to_owned();
                return self.send_answer(node, from, joined(&slices), text);
            }
            Ok(_) => return self.fail("codec", format!("n{} answers without state", node + 1)),
            Err(error) => return self.fail("codec", error.to_string()),
        };
        // Kafka responds to a comparison with the whole batch.
        format.header_only &= self.machines[node].generation == Generation::Newest;
        self.trace.tell(self.now, node, || What::Hears {
            from: from.node,
            text: trace::request(&request),
        });
        let voters = process.driver.replica().voters();
        let is_observer = match &request {
            // A follower compares its last committed batch.
            Request::Fetch(fetch) if !fetch.replica.id.is_replica() && fetch.max_bytes == 1 => {
                false
            }
            Request::Fetch(fetch) => !voters.contains(&fetch.replica),
            Request::FetchSnapshot(fetch) => !voters.contains(&fetch.replica),
            _ => false,
        };
        process.watch.last_reply += 1;
        let socket = Rc::downgrade(&self.links.of(from.node, node).socket);
        let reply = Reply {
            number: process.watch.last_reply,
            to: from,
            format,
            is_observer,
            mark,
            is_push: false,
            socket,
        };
        let now = self.local(node, process);
        process.driver.on_request(now, Via(listener()), request, reply.clone());
        self.check_steps(node, process, Some(reply));
    }

    /// A write that the driver does not wait for must not release any message or event.
    fn pass_durable(&mut self, node: usize, process: &mut Process<W::Machine>, through: WriteId) {
        let now = self.local(node, process);
        let driver = &mut process.driver;
        let is_due = driver.replica_deadline().is_some_and(|(at, _)| at <= now);
        let is_awaited = is_due || driver.waits_for_disk();
        driver.on_durable(now, through);
        let mut outputs = driver.actions().steps.iter().map(|step| &step.output);
        if !is_awaited && outputs.any(|it| !it.messages.is_empty() || !it.events.is_empty()) {
            self.fail("liveness", format!("n{} waited for its disk and did not say so", node + 1));
        }
    }

    /// Carries out the driver's actions.
    fn dispatch(&mut self, node: usize, process: &mut Process<W::Machine>) {
        process.context.kraft_version = process.driver.replica().kraft_version();
        self.dispatch_health(node, process);
        let writes = process.driver.actions().writes.drain(..);
        process.waiting.extend(writes.filter(|_| !process.store_failed));
        self.begin_commit(node, process);
        self.dispatch_offset(node, process);
        for (to, id, request) in take(&mut process.driver.actions().acknowledgements) {
            self.ask(node, &to, id, &Request::Fetch(request), Some(Mark::Acknowledgement));
        }
        for (to, id, request) in take(&mut process.driver.actions().requests) {
            if self.is_blind_fetch(node, process, &to, &request) {
                self.counters.hit_extra(Extra::Incomparable);
                continue;
            }
            let mark = process.driver.offers_stream(to.id).then_some(Mark::Offer);
            self.ask(node, &to, id, &request, mark);
        }
        self.dispatch_responses(node, process);
        for (proposal, outcome) in process.driver.actions().outcomes.drain(..) {
            self.tell_client(node, proposal, &outcome);
        }
        self.dispatch_snapshots(node, process);
        self.dispatch_service(node, process);
    }

    fn dispatch_responses(&mut self, node: usize, process: &mut Process<W::Machine>) {
        for (reply, response, records) in process.driver.actions().responses.drain(..) {
            process.watch.on_responded(&reply);
            self.observe(&Seen::Responded { node, reply: &reply, records: &records });
            self.respond(node, &process.context, &reply, &response, records);
        }
        for read in take(&mut process.driver.actions().reads) {
            process.watch.on_responded(read.reply());
            process.watch.observer_reads += usize::from(read.reply().is_observer);
            self.count(Count::ColdRead);
            let (from, to) = if self.quiet.is_some() { (50, 1000) } else { self.plan.disk.read };
            let took = self.draw(Draw::Sync, node, self.events).within(from, to);
            let (boot, read) = (self.machines[node].boot, Box::new(read));
            self.after(took, Happening::Read { node, boot, read, took });
        }
    }

    /// Returns whether the driver served or started to read for an observer.
    fn serve_observers(
        &mut self,
        node: usize,
        process: &mut Process<W::Machine>,
        now: Instant,
    ) -> bool {
        let driver = &mut process.driver;
        let has_round = driver.serve_observers(now);
        if has_round {
            driver.on_observers_served(now, now + self.tuning.observer_round);
            let responses = driver.actions().responses.iter().filter(|it| !it.2.is_empty()).count();
            let is_committing = driver.is_committing() && !driver.is_stopping();
            self.observe(&Seen::ObserverRound { node, now, responses, is_committing });
        }
        let has_read = !driver.actions().reads.is_empty();
        if has_read {
            self.counters.hit_extra(Extra::ObserverRead);
        }
        self.dispatch_responses(node, process);
        has_round || has_read
    }

    /// Carries out a disk read at the time at which it ends.
    pub(super) fn read(&mut self, node: usize, mut read: Box<ColdRead<Reply>>, took: Micros) {
        let local = self.machines[node].clock.local(self.now);
        let Some(process) = &mut self.machines[node].process else { return };
        if let Err(error) = process.reader.read(instant(local, process.started), &mut read) {
            self.on_read_error(node, &error);
        }
        self.receive(node, Inbound::Read(read, Duration::from_micros(took)));
    }

    /// Ends a process whose driver has stopped, and schedules its restart.
    fn exit(&mut self, node: usize, mut process: Box<Process<W::Machine>>, reason: &StopReason) {
        process.driver.close();
        self.dispatch_calls(node, &mut process);
        self.dispatch(node, &mut process);
        let down = process.down;
        self.machines[node].process = Some(process);
        self.note(node, || "stops".to_owned());
        if matches!(reason, StopReason::ShutDown) {
            self.close_store(node);
        }
        self.end_process(node, false, None);
        self.start_in(node, down);
    }
}
