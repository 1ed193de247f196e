//! The apply thread on virtual time. It is scheduled apart from the driver, so either can stall.

use quorate_core::Instant;
use quorate_driver::StateMachine;
use quorate_driver::apply::Report;
use quorate_driver::driver::ApplyActivity;

use super::{CallInput, Draw, Happening, World};
use crate::clock::Micros;
use crate::counters::Extra;
use crate::facts::Seen;
use crate::process::{Inbound, Process};
use crate::service::ClientEvent;
use crate::workload::Workload;

/// More tasks than this in one wake-up are a busy loop.
const MAX_TASKS: usize = 1_000_000;

/// Passes the applier's progress to the driver. Only a stalled task takes time.
pub(super) fn observe_applier<M: StateMachine>(process: &mut Process<M>, now: Instant) {
    let task_age = process.apply.stalled.as_ref().map(|(_, since)| now.since(*since));
    let task_age = task_age.unwrap_or_default();
    process.driver.on_apply_activity(ApplyActivity { task_age, ..ApplyActivity::default() });
    process.driver.on_applied(process.applier.position());
}

impl<W: Workload> World<'_, W> {
    /// Wakes the applier soon, unless it is stalled.
    pub(super) fn notify_applier(&mut self, node: usize, process: &mut Process<W::Machine>) {
        if process.apply.stalled.is_none() {
            let (from, to) = self.plan.wake;
            let wait = self.draw(Draw::Apply, node, self.events).within(from, to);
            self.wake_applier_at(node, process, self.now + wait);
        }
    }

    fn wake_applier_at(&mut self, node: usize, process: &mut Process<W::Machine>, at: Micros) {
        if !process.apply.has_failed && process.apply.wakes_at.is_none_or(|planned| at < planned) {
            process.apply.wakes_at = Some(at);
            self.at(at, Happening::Apply { node, boot: self.machines[node].boot });
        }
    }

    pub(super) fn apply(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let process = machine.process.take_if(|process| process.apply.wakes_at == Some(self.now));
        let Some(mut process) = process else { return };
        process.apply.wakes_at = None;
        let position = process.applier.position();
        let paused_until = machine.paused_until.min(self.plan.quiet_at);
        let next = match self.tuning.pauses_applier && paused_until > self.now {
            true => Some(paused_until),
            false => self.run_tasks(node, &mut process),
        };
        if let Some(at) = next {
            self.wake_applier_at(node, &mut process, at);
        }
        if process.driver.waits_for_applier() && process.applier.position() > position {
            self.send_to_driver(node, Inbound::Call(CallInput::Applied));
        }
        self.machines[node].process = Some(process);
    }

    /// Runs tasks until the applier is idle or stalls. Returns the time of its next wake-up.
    fn run_tasks(&mut self, node: usize, process: &mut Process<W::Machine>) -> Option<Micros> {
        let now = self.local(node, process);
        let mut random = self.draw(Draw::Apply, node, self.events);
        for _ in 0..MAX_TASKS {
            self.feed_service(process);
            let stalled = process.apply.stalled.take().map(|(task, _)| task);
            let task = stalled.or_else(|| process.applier.next_task(now, &mut process.apply_queue));
            let Some(task) = task else {
                let next = process.applier.deadline().map(|at| self.when(node, process, at));
                return next.into_iter().chain(self.poll_service(node, process)).min();
            };
            if self.quiet.is_none() && random.per_mille(self.tuning.apply_stalls) {
                let wait = random.within(1, self.plan.disk.slow_by);
                self.counters.hit_extra(Extra::ApplyStalled);
                self.note(node, || format!("its state machine stalls for {wait} us"));
                process.apply.stalled = Some((task, now));
                return Some(self.now + wait);
            }
            match process.applier.run(now, task) {
                Ok(Some(report)) => self.on_report(node, process, report),
                Ok(None) => {}
                Err(error) => {
                    self.on_read_error(node, &error);
                    self.notify_clients(ClientEvent::ApplyFailed { node });
                    process.apply.has_failed = true;
                    self.send_to_driver(node, Inbound::ApplyFailed(error));
                    return None;
                }
            }
            self.poll_service(node, process);
        }
        self.fail("busy-loop", format!("the applier of n{} never becomes idle", node + 1));
        None
    }

    fn on_report(&mut self, node: usize, process: &mut Process<W::Machine>, report: Report) {
        let is_bootstrap = matches!(report, Report::Bootstrapped);
        if std::mem::take(&mut process.apply.expects_bootstrap) != is_bootstrap {
            let what = format!("n{} must get its bootstrap records first, and once", node + 1);
            self.fail("state-machine", what);
        }
        match report {
            Report::Bootstrapped => self.counters.hit_extra(Extra::Bootstrapped),
            Report::Read => self.counters.hit_extra(Extra::AppliedFromDisk),
            Report::Applied(batch) => self.observe(&Seen::Applied { node, batch: &batch }),
            Report::Loaded(id) => {
                self.note(node, || format!("its state machine loads the snapshot {id}"));
                self.observe(&Seen::Loaded { node, id });
            }
            Report::Leader(leadership) => {
                let position = process.applier.position();
                self.observe(&Seen::LeaderChanged { node, leadership: &leadership, position });
                if let Some(token) = std::mem::replace(&mut process.token, leadership.token) {
                    process.old_token = Some(token);
                }
            }
            Report::Damaged(damage) => {
                self.on_read_error(node, damage.error());
                self.send_to_driver(node, Inbound::Damaged(damage));
            }
            Report::Taken(taken) => {
                let at = process.applier.position();
                self.note(node, || format!("its state machine is asked for a snapshot at {at}"));
                self.send_to_driver(node, Inbound::Taken(taken));
            }
        }
    }
}
