//! Keeps the brokers' sizes current while the controller heals or runs a plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

use quorate_core::Instant;
use quorate_metadata::Broker;
use quorate_wire::message::DescribeLogDirsResponse;
use quorate_wire::metadata::RegisterBrokerRecord;
use tracing::warn;

use super::disks::{Disks, Name};
use super::sizes::Sizes;
use crate::turn::Turn;

/// The pause between two readings of a broker grows with its replicas, and with each failure.
const PAUSE: Duration = Duration::from_secs(1);
const REPLICAS_PER_PAUSE: usize = 1000;
const MAX_PAUSES: usize = 10;
const MAX_AGE: Duration = Duration::from_secs(15);
/// The failures in a row after which nothing waits for a broker's first reading.
const ATTEMPTS: usize = 3;
/// Longer than the pause between two attempts at healing, so that the next one knows of it.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(360);

/// Carries out an inquiry on another thread. It must not block.
pub type DiskReader = Box<dyn FnMut(Inquiry) + Send>;

/// The disks, and whether the broker has accepted all choices.
type Outcome = Result<(Disks, bool), String>;

/// A broker's epoch and its number of working directories. A change of either outdates a reading.
type Registration = (i64, usize);

fn registration(broker: &Broker) -> Registration {
    (broker.epoch(), broker.record().log_dirs.len())
}

/// A request to choose directories on one broker, and then to describe them.
pub struct Inquiry {
    /// The broker's registration.
    pub broker: RegisterBrokerRecord,
    /// The cluster to which the responding broker must belong.
    pub cluster_id: String,
    /// The value of `quorate.broker.probes.enable`.
    pub may_probe: bool,
    /// The paths for replicas that do not exist yet.
    pub choices: Vec<(Name, String)>,
    previous: Option<(Arc<Disks>, Duration)>,
    result: Sender<Outcome>,
}

impl Inquiry {
    /// Delivers the response, and whether the broker has accepted all choices.
    pub fn finish(self, result: Result<(DescribeLogDirsResponse, bool), String>) {
        let previous = self.previous.as_ref().map(|(disks, age)| (&**disks, *age));
        drop(self.result.send(result.map(|(it, accepted)| (Disks::new(it, previous), accepted))));
    }
}

#[derive(Clone, Copy)]
pub(super) enum Reading<'a> {
    Current(&'a Disks),
    /// It is expected within seconds.
    Awaited,
    /// The broker was readable, and no longer is.
    Silent,
    /// This leader has never been able to read the broker.
    Unreadable,
}

#[derive(Default)]
pub(super) struct Source {
    /// The time and the registration at which the latest disks were requested.
    pub(super) read_at: Instant,
    registration: Registration,
    /// The choices that the broker has accepted with that request.
    pub(super) accepted: Vec<(Name, String)>,
    /// Until then, the broker chooses the directories.
    pub(super) refuses_until: Instant,
    was_readable: bool,
    failures: usize,
    error: String,
    due: Instant,
    pending: Option<Pending>,
}

struct Pending {
    at: Instant,
    registration: Registration,
    choices: Vec<(Name, String)>,
    result: Receiver<Outcome>,
}

#[derive(Default)]
pub(super) struct Readings {
    pub(super) sizes: Sizes,
    pub(super) sources: BTreeMap<i32, Source>,
}

impl Readings {
    pub(super) fn of(&self, turn: &Turn<'_, '_>, id: i32) -> Reading<'_> {
        let registration = turn.latest().broker(id).map(registration);
        match (self.sources.get(&id), self.sizes.0.get(&id)) {
            _ if turn.requests.disk_reader.is_none() => Reading::Unreadable,
            (Some(it), _) if it.failures >= ATTEMPTS && it.was_readable => Reading::Silent,
            (Some(it), _) if it.failures >= ATTEMPTS => Reading::Unreadable,
            (Some(it), Some(disks))
                if it.failures == 0
                    && disks.has_history
                    && Some(it.registration) == registration
                    && turn.now() < it.read_at + MAX_AGE =>
            {
                Reading::Current(disks)
            }
            _ => Reading::Awaited,
        }
    }

    /// Forgets the sizes, which nothing needs now. The next plan tries the failing brokers again.
    pub(super) fn rest(&mut self) {
        self.sizes.0.clear();
        for it in self.sources.values_mut() {
            (it.pending, it.failures, it.due) = (None, 0, Instant::default());
        }
    }

    /// Collects the responses, and sends the inquiries that are due.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_, '_>,
        choices: impl Fn(i32) -> Vec<(Name, String)>,
    ) {
        let (now, latest) = (turn.now(), turn.image.latest());
        let Some(reader) = &mut turn.requests.disk_reader else { return };
        self.sources.retain(|id, _| latest.broker(*id).is_some());
        for broker in latest.brokers() {
            let (id, registration) = (broker.id(), registration(broker));
            let source = self.sources.entry(id).or_default();
            self.sizes.0.extend(source.collect(now, id).map(|disks| (id, Arc::new(disks))));
            if broker.is_fenced() {
                (source.failures, source.due) = (0, now);
                continue;
            }
            let choices = choices(id);
            let is_new = source.failures == 0
                && source.refuses_until <= now
                && choices.iter().any(|it| !source.accepted.contains(it));
            if source.pending.is_none() && (source.due <= now || is_new) {
                let (sender, result) = channel();
                reader(Inquiry {
                    broker: broker.record().clone(),
                    cluster_id: turn.config.cluster_id.clone(),
                    may_probe: turn.config.early_fencing.probes,
                    choices: choices.clone(),
                    previous: self
                        .sizes
                        .0
                        .get(&id)
                        .map(|it| (it.clone(), now.since(source.read_at))),
                    result: sender,
                });
                source.pending = Some(Pending { at: now, registration, choices, result });
            }
        }
    }

    /// The brokers that have recently refused a choice of directories.
    pub(super) fn refusing(&self, now: Instant) -> impl Iterator<Item = i32> {
        self.sources.iter().filter(move |(_, it)| now < it.refuses_until).map(|(id, _)| *id)
    }

    /// Names the brokers whose last attempts have failed.
    pub(super) fn unchecked(&self) -> Option<String> {
        let failing = || self.sources.iter().filter(|(_, it)| !it.error.is_empty());
        let ((id, first), others) = (failing().next()?, failing().count() - 1);
        let others = if others > 0 { format!(" and {others} more") } else { String::new() };
        Some(format!(
            "the disks of broker {id}{others} were not checked for moves: {}. See \
             quorate.broker.client.config in docs/operating/balancing.md",
            first.error
        ))
    }
}

impl Source {
    fn collect(&mut self, now: Instant, broker: i32) -> Option<Disks> {
        let outcome = match self.pending.as_ref()?.result.try_recv() {
            Err(TryRecvError::Empty) => return None,
            received => received.unwrap_or_else(|_| Err("cannot start a thread".to_owned())),
        };
        let Pending { at, registration, choices, .. } = self.pending.take()?;
        let after =
            |pauses: usize| now + PAUSE * u32::try_from(pauses.clamp(1, MAX_PAUSES)).unwrap_or(1);
        match outcome {
            Ok((disks, is_accepted)) => {
                let replicas: usize = disks.directories.iter().map(|it| it.replicas).sum();
                self.due = after(if disks.has_history { replicas / REPLICAS_PER_PAUSE } else { 1 });
                (self.read_at, self.registration, self.accepted) = (at, registration, choices);
                (self.was_readable, self.failures, self.error) = (true, 0, String::new());
                if !is_accepted {
                    warn!(
                        broker,
                        "a broker refuses the choice of a log directory, which needs ALTER on the cluster"
                    );
                    (self.refuses_until, self.accepted) = (now + REFUSAL_BACKOFF, Vec::new());
                }
                Some(disks)
            }
            Err(error) => {
                (self.due, self.failures) = (after(self.failures), self.failures + 1);
                if self.failures >= ATTEMPTS {
                    self.error = error.chars().take(500).collect();
                }
                if self.failures == ATTEMPTS {
                    warn!(broker, error = ?self.error, "cannot read the sizes of a broker");
                }
                None
            }
        }
    }
}
