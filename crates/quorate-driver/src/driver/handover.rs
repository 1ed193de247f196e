//! Keeps a shutdown or a leadership transfer from interrupting a service's
//! [unfinished work](crate::service::Service::has_unfinished_work).
//!
//! Work in progress delays the handover. Work that starts during a handover is kept out of the log
//! until the handover has ended. Neither wait is longer than `shutdown_timeout`.

use std::time::Duration;

use quorate_core::io::Input;
use quorate_core::wording::term;
use quorate_core::{Epoch, Instant};

use super::{Driver, Replies, TARGET};

pub(super) struct Handover {
    pub(super) timeout: Duration,
    /// The epoch in which the service has unfinished or uncommitted work.
    busy_in: Option<Epoch>,
    shutdown: Shutdown,
    /// The service's appends wait at most until this time.
    held_until: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
enum Shutdown {
    NotRequested,
    Delayed { until: Instant },
    Started,
}

impl Handover {
    pub(super) fn new(timeout: Duration) -> Handover {
        Handover { timeout, busy_in: None, shutdown: Shutdown::NotRequested, held_until: None }
    }

    pub(super) fn holds_appends(&self) -> bool {
        self.held_until.is_some()
    }

    pub(super) fn is_shutdown_requested(&self) -> bool {
        self.shutdown != Shutdown::NotRequested
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.shutdown {
            Shutdown::Delayed { until } => Some(self.held_until.map_or(until, |at| at.min(until))),
            Shutdown::NotRequested | Shutdown::Started => self.held_until,
        }
    }
}

impl<R: Replies> Driver<R> {
    /// Starts a graceful shutdown. A leading service first gets up to `shutdown_timeout` for its
    /// [unfinished work](crate::service::Service::has_unfinished_work).
    pub fn on_shutdown(&mut self, now: Instant) {
        if self.handover.shutdown == Shutdown::NotRequested {
            if self.is_service_busy() {
                tracing::info!(target: TARGET, "finishing work in progress before the shutdown");
            }
            self.handover.shutdown = Shutdown::Delayed { until: now + self.handover.timeout };
            self.run_handover(now);
        }
    }

    /// Whether the log may hold a part of some work of the leading service, but not all of it.
    pub(super) fn is_service_busy(&self) -> bool {
        let Handover { busy_in, held_until, .. } = self.handover;
        busy_in.is_some() && busy_in == self.replica.leading_epoch() && held_until.is_none()
    }

    pub(super) fn on_work_started(&mut self, now: Instant, epoch: Epoch) {
        self.handover.busy_in = Some(epoch);
        if self.is_handing_over() {
            self.handover.held_until.get_or_insert(now + self.handover.timeout);
        }
    }

    pub(super) fn on_work_finished(&mut self, now: Instant) {
        self.handover.busy_in = None;
        self.run_handover(now);
    }

    /// Starts a delayed shutdown, and releases held appends, when their waits are over.
    pub(super) fn run_handover(&mut self, now: Instant) {
        if let Shutdown::Delayed { until } = self.handover.shutdown
            && (until <= now || !self.is_service_busy())
        {
            self.warn_of_unfinished_work();
            self.handover.shutdown = Shutdown::Started;
            self.step(now, Input::Shutdown);
        }
        if let Some(until) = self.handover.held_until
            && (until <= now || self.handover.busy_in.is_none() || !self.is_handing_over())
        {
            self.handover.held_until = None;
            self.propose_waiting(now);
        }
    }

    pub(super) fn warn_of_unfinished_work(&self) {
        if self.is_service_busy() {
            tracing::warn!(
                target: TARGET,
                "giving up the leadership before the work in progress is committed{}",
                term("; if a Java controller takes over, check for offline partitions", "")
            );
        }
    }

    fn is_handing_over(&self) -> bool {
        self.handover.shutdown == Shutdown::Started || self.transfers.is_leading_one()
    }
}
