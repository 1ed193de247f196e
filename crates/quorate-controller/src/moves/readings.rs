//! Reads the brokers' disks for the controller: often while it heals or runs a plan, and about once
//! a minute while healing is only enabled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::time::Duration;

use quorate_core::Instant;
use quorate_maintenance::plans::{
    Addresses, Attempts, Disks, Listeners, Name, Origin, Reading, Sizes,
};
use quorate_wire::message::DescribeLogDirsResponse;
use tracing::warn;

use crate::settings::ControllerConfig;
use crate::turn::Turn;

/// The pause between two readings of a broker grows with its replicas, and with each failure.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const REPLICAS_PER_SECOND: usize = 1000;
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The pause while nothing needs the sizes. It reveals a wrong client file before healing needs it.
const RESTING_PAUSE: Duration = Duration::from_secs(45);
/// A broker opens its listeners only after it is unfenced, so a shorter failure is not reported.
const REPORTED_AFTER: Duration = Duration::from_secs(20);
/// Longer than the pause between two attempts at healing, so that the next one knows of it.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(360);

/// Carries out an inquiry on another thread. It must not block.
pub type DiskReader = Box<dyn FnMut(Inquiry) + Send>;

/// The disks, and whether the broker has accepted all choices.
type Outcome = Result<(Disks, bool), String>;

/// A request to choose directories on one broker, and then to describe them.
pub struct Inquiry {
    /// The broker's id.
    pub broker_id: i32,
    /// The epoch of its registration.
    pub broker_epoch: i64,
    /// Its listeners.
    pub listeners: Listeners,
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
        let outcome = result.map(|(response, accepted)| (Disks::new(response, previous), accepted));
        drop(self.result.send(outcome));
    }
}

#[derive(Default)]
pub(super) struct Source {
    pub(super) attempts: Attempts,
    /// The choices that the broker has accepted with the latest successful request.
    pub(super) accepted: Vec<(Name, String)>,
    /// Until then, the broker chooses the directories.
    pub(super) refuses_until: Instant,
    /// The time of the first failure in a row.
    failing_since: Option<Instant>,
    /// The latest error of an unreadable broker, and whether that has lasted.
    failure: Option<(String, bool)>,
    due: Instant,
    pending: Option<Pending>,
}

struct Pending {
    at: Instant,
    origin: Origin,
    choices: Vec<(Name, String)>,
    result: Receiver<Outcome>,
}

#[derive(Default)]
pub(super) struct Readings {
    /// The latest responses, however old. [`Readings::of`] says which of them count.
    pub(super) sizes: Sizes,
    pub(super) sources: BTreeMap<i32, Source>,
    /// Whether a plan or an attempt at healing uses the sizes.
    is_needed: bool,
    has_reader: bool,
}

impl Readings {
    pub(super) fn new(has_reader: bool) -> Readings {
        Readings { has_reader, ..Readings::default() }
    }

    pub(super) fn of(&self, turn: &Turn<'_, '_>, id: i32) -> Reading<&Disks, &str> {
        if !self.has_reader {
            return Reading::Unreadable("the controller has no client");
        }
        let Some(source) = self.sources.get(&id) else {
            return Reading::Unavailable("it has not been asked yet");
        };
        let disks = self.sizes.0.get(&id).map(Arc::as_ref);
        source.attempts.judge(turn.now(), turn.latest().broker(id), disks)
    }

    /// Returns the time of this leader's latest successful request to a broker.
    pub(super) fn read_at(&self, id: i32) -> Option<Instant> {
        self.sources.get(&id)?.attempts.read_at()
    }

    /// Returns the known disks of the unfenced brokers, unless an active one is still awaited.
    pub(super) fn settled(&self, turn: &Turn<'_, '_>) -> Option<Sizes> {
        let mut known = Sizes::default();
        for broker in turn.latest().brokers().filter(|broker| !broker.is_fenced()) {
            let id = broker.id();
            match self.of(turn, id) {
                Reading::Known(_) => known.0.extend([(id, self.sizes.0[&id].clone())]),
                Reading::Unavailable(_) if broker.is_active() => return None,
                Reading::Unavailable(_) | Reading::Unreadable(_) => {}
            }
        }
        Some(known)
    }

    /// Starts or stops keeping the sizes.
    pub(super) fn set_needed(&mut self, is_needed: bool) {
        if std::mem::replace(&mut self.is_needed, is_needed) == is_needed {
            return;
        }
        self.sizes.0.clear();
        for source in self.sources.values_mut() {
            source.pending = None;
            if is_needed {
                // An operator may just have corrected the cause of a failure.
                source.attempts.allow_retry();
                source.due = Instant::default();
            }
        }
    }

    /// Collects the responses, and sends the inquiries that are due.
    pub(super) fn poll(
        &mut self,
        turn: &mut Turn<'_, '_>,
        reader: &mut DiskReader,
        choices: impl Fn(i32) -> Vec<(Name, String)>,
    ) {
        let now = turn.now();
        let latest = turn.image.latest();
        self.sources.retain(|id, _| latest.broker(*id).is_some());
        let mut addresses = None;
        for broker in latest.brokers() {
            let id = broker.id();
            let source = self.sources.entry(id).or_default();
            if let Some(disks) = source.collect(now, turn.config, id, self.is_needed)
                && self.is_needed
            {
                self.sizes.0.insert(id, Arc::new(disks));
            }
            if broker.is_fenced() {
                source.on_fenced(now);
                continue;
            }
            let choices = choices(id);
            if !source.is_due(now, &choices) {
                continue;
            }
            let age = source.attempts.read_at().map(|read_at| now.since(read_at));
            let (sender, result) = channel();
            reader(Inquiry {
                broker_id: id,
                broker_epoch: broker.epoch(),
                listeners: addresses
                    .get_or_insert_with(|| Addresses::new(latest))
                    .listeners(broker),
                cluster_id: turn.config.cluster_id.clone(),
                may_probe: turn.config.early_fencing.probes,
                choices: choices.clone(),
                previous: self.sizes.0.get(&id).cloned().zip(age),
                result: sender,
            });
            source.pending = Some(Pending { at: now, origin: Origin::of(broker), choices, result });
        }
    }

    /// The brokers that have recently refused a choice of directories.
    pub(super) fn refusing(&self, now: Instant) -> impl Iterator<Item = i32> {
        self.sources.iter().filter(move |(_, source)| now < source.refuses_until).map(|(id, _)| *id)
    }

    /// Names the brokers that cannot be read.
    pub(super) fn unchecked(&self) -> Option<String> {
        let (brokers, error) = self.name_unreadable(false)?;
        Some(format!(
            "the disks of {brokers} were not checked for moves: {error}. See \
             quorate.broker.client.config in docs/operating/balancing.md"
        ))
    }

    /// Names the brokers that healing would leave out.
    pub(super) fn unusable(&self) -> Option<String> {
        let (brokers, error) = self.name_unreadable(true)?;
        Some(format!(
            "healing gives no replicas to {brokers}, whose disks the controller cannot read: \
             {error}; check the broker and quorate.broker.client.config"
        ))
    }

    /// Returns words for the unreadable brokers, and the first one's error.
    fn name_unreadable(&self, only_lasting: bool) -> Option<(String, &str)> {
        let mut all = self.sources.iter().filter_map(|(id, source)| {
            let (error, has_lasted) = source.failure.as_ref()?;
            (*has_lasted || !only_lasting).then_some((id, error))
        });
        let (id, error) = all.next()?;
        let brokers = match all.count() {
            0 => format!("broker {id}"),
            others => format!("broker {id} and {others} more"),
        };
        Some((brokers, error))
    }
}

impl Source {
    fn on_fenced(&mut self, now: Instant) {
        self.attempts.forgive();
        self.failing_since = None;
        self.failure = None;
        self.due = now;
    }

    fn is_due(&self, now: Instant, choices: &[(Name, String)]) -> bool {
        // An admitted move waits for its choice, so that does not wait for the pause.
        let has_new_choice = self.attempts.failures() == 0
            && self.refuses_until <= now
            && choices.iter().any(|choice| !self.accepted.contains(choice));
        self.pending.is_none() && (self.due <= now || has_new_choice)
    }

    /// Handles the outcome of the pending inquiry, if it has one. Returns the new disks.
    fn collect(
        &mut self,
        now: Instant,
        config: &ControllerConfig,
        broker: i32,
        is_needed: bool,
    ) -> Option<Disks> {
        let outcome = match self.pending.as_ref()?.result.try_recv() {
            Ok(outcome) => outcome,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Disconnected) => Err("cannot start a thread".to_owned()),
        };
        let pending = self.pending.take()?;
        let resting_pause = config.scaled(RESTING_PAUSE);
        let longest = if is_needed { MAX_PAUSE } else { resting_pause };
        let pause = |seconds: usize| Duration::from_secs(seconds as u64).clamp(MIN_PAUSE, longest);
        match outcome {
            Ok((disks, is_accepted)) => {
                let replicas: usize = disks.directories.iter().map(|own| own.replicas).sum();
                self.due = now
                    + match (is_needed, disks.has_history) {
                        (false, _) => resting_pause,
                        (true, false) => MIN_PAUSE,
                        (true, true) => pause(replicas / REPLICAS_PER_SECOND),
                    };
                self.on_success(now, broker, pending, is_accepted);
                Some(disks)
            }
            Err(error) => {
                self.due = now + pause(self.attempts.failures());
                self.on_failure(now, config, broker, &error);
                None
            }
        }
    }

    fn on_success(&mut self, now: Instant, broker: i32, pending: Pending, is_accepted: bool) {
        self.attempts.on_success(pending.at, pending.origin);
        self.failing_since = None;
        self.failure = None;
        self.accepted = pending.choices;
        if !is_accepted {
            warn!(
                broker,
                "a broker refuses the choice of a log directory, which needs ALTER on the cluster"
            );
            self.refuses_until = now + REFUSAL_BACKOFF;
            self.accepted.clear();
        }
    }

    fn on_failure(&mut self, now: Instant, config: &ControllerConfig, broker: i32, error: &str) {
        let since = *self.failing_since.get_or_insert(now);
        let is_new = self.attempts.on_failure(error);
        if let Reading::Unreadable(error) = self.attempts.judge(now, None, None) {
            if is_new {
                warn!(broker, ?error, "cannot read the sizes of a broker");
            }
            let has_lasted = now.since(since) >= config.scaled(REPORTED_AFTER);
            self.failure = Some((error.to_owned(), has_lasted));
        }
    }
}
