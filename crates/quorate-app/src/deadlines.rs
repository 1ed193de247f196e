//! The applied time, and the faults of an application's deadlines.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};

/// The time for which `on_deadline` may leave work, as it does with a backlog.
const MAX_OVERDUE: Duration = Duration::from_secs(30);

/// Shared by a [`Machine`](super::Machine), its trial loads and the node's status.
#[derive(Clone, Debug, Default)]
pub struct Deadlines(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    time: Duration,
    /// The time since which each call of `on_deadline` has left a deadline due.
    overdue_since: Option<Duration>,
    /// How the deadline differed when the state was last loaded or opened.
    restored: Option<String>,
    /// How it differed in a trial load. A later one without any deadline would prove nothing.
    tried: Option<String>,
}

impl Deadlines {
    /// The replicated clock. It changes only while no reader sees the state.
    pub fn time(&self) -> Duration {
        self.lock().time
    }

    /// The active alarms, with their messages.
    pub fn alarms(&self, node: NodeId) -> Vec<Alarm> {
        let inner = self.lock();
        let changed = inner.restored.as_ref().or(inner.tried.as_ref()).map(|evidence| {
            let cause = format!("{evidence}, so timers can be lost");
            let step = "Let the application restore all that `next_deadline` uses, and restart no \
                        node without that fix";
            Alarm::new(AlarmKind::DeadlineChanged, node, cause, step)
        });
        let overdue = inner.overdue_since.map(|since| inner.time.saturating_sub(since));
        let overdue = overdue.filter(|time| *time >= MAX_OVERDUE).map(|time| {
            let cause = format!(
                "`App::on_deadline` has left a deadline due for {} seconds, and each call costs a \
                 synced record",
                time.as_secs()
            );
            let step = "Let it clear the deadlines up to `Context::time`, or handle more of a \
                        backlog in each call";
            Alarm::new(AlarmKind::DeadlineOverdue, node, cause, step)
        });
        changed.into_iter().chain(overdue).collect()
    }

    pub(super) fn on_committed(&self, time: Duration, overdue_since: Option<Duration>) {
        let mut inner = self.lock();
        (inner.time, inner.overdue_since) = (time, overdue_since);
    }

    pub(super) fn on_restored(&self, difference: Option<String>) {
        self.lock().restored = difference;
    }

    pub(super) fn on_failed_trial(&self, difference: String) {
        self.lock().tried = Some(difference);
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
