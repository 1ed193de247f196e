//! Rebuilds the replicas of brokers that have been down for `quorate.broker.heal.after.ms`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::time::Duration;

use quorate_balance::BrokerState;
use quorate_core::Instant;
use quorate_metadata::{Broker, Metadata, TOPIC_RESOURCE};
use quorate_wire::metadata::ConfigRecord;
use tracing::warn;

use super::executor::Executor;
use super::{State, StoredPlan, layout};
use crate::audit::audit;
use crate::brokers::Brokers;
use crate::configs::min_insync_replicas;
use crate::configs::schema::MIN_INSYNC_REPLICAS;
use crate::health::is_starting;
use crate::turn::Turn;

const INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between attempts. Planning reads every partition.
const MAX_RETRY: Duration = Duration::from_secs(300);

type Outcome = Result<StoredPlan, String>;

pub(super) struct Healer {
    /// `None` if healing is off.
    pub(super) due: Option<Instant>,
    /// The time since which this leader has seen each broker down, by id and broker epoch.
    down: BTreeMap<(i32, i64), Instant>,
    /// The brokers for which the worker is planning.
    planning: Option<(Vec<i32>, Receiver<Outcome>)>,
    next_attempt: Instant,
    /// The reason why the last attempt has stored no plan, while a broker is dead.
    pub(super) problem: String,
}

impl Healer {
    pub(super) fn new(turn: &Turn<'_, '_>) -> Healer {
        let due = (!turn.config.heal_after.is_zero()).then(|| turn.now() + INTERVAL);
        Healer {
            due,
            down: BTreeMap::new(),
            planning: None,
            next_attempt: turn.now(),
            problem: String::new(),
        }
    }

    /// Returns the records that store a plan, or cancel one that a dead broker blocks.
    pub(super) fn check(
        &mut self,
        turn: &mut Turn<'_, '_>,
        brokers: &Brokers,
        executor: Option<&Executor>,
    ) -> Option<Vec<ConfigRecord>> {
        let (now, config) = (turn.now(), turn.config());
        self.due = Some(now + INTERVAL);
        let keys = candidates(turn, brokers, executor).into_iter().map(|it| (it.id(), it.epoch()));
        self.down = keys.map(|key| (key, self.down.get(&key).copied().unwrap_or(now))).collect();
        let dead = self.down.iter().filter(|(_, since)| now.since(**since) >= config.heal_after);
        let dead: Vec<_> = dead.map(|((id, _), _)| *id).collect();
        if dead.is_empty() || executor.is_some() {
            self.problem.clear();
        }

        if let Some((planned, receiver)) = &self.planning {
            let outcome =
                Some(receiver.try_recv()).filter(|it| !matches!(it, Err(TryRecvError::Empty)))?;
            let is_current = executor.is_none() && planned.iter().all(|id| dead.contains(id));
            (self.planning, self.next_attempt) = (None, now + config.heal_after.min(MAX_RETRY));
            match outcome.ok().filter(|_| is_current)? {
                Ok(mut plan) => {
                    audit!(WARN: turn, brokers = ?dead, "rebuilding the replicas of dead brokers");
                    return Some(plan.store(turn.latest(), config.heal_rate, turn.cx.wall_ms()));
                }
                Err(reason) => {
                    warn!(brokers = ?dead, reason, "cannot rebuild the replicas of dead brokers");
                    self.problem =
                        format!("the replicas of brokers {dead:?} cannot be rebuilt: {reason}");
                }
            }
        } else if let Some(executor) = executor {
            let broker = dead.iter().find(|id| executor.is_blocked_by(**id))?;
            audit!(WARN: turn, plan = executor.plan.id, broker, "cancelling a plan that waits for a dead broker");
            return Some(vec![State::Cancelled.record()]);
        } else if !dead.is_empty() && now >= self.next_attempt {
            let (sender, receiver) = channel();
            self.planning = Some((dead.clone(), receiver));
            let (id, metadata, min_isr) =
                (turn.random(), turn.latest().clone(), min_insync_replicas(turn, ""));
            let job = move || drop(sender.send(plan(&metadata, &dead, min_isr, id)));
            match &mut turn.requests.worker {
                Some(worker) => worker(Box::new(job)),
                None => job(),
            }
        }
        None
    }
}

/// Returns the brokers that are needed and down, unless that looks like an outage that will end.
fn candidates<'t>(
    turn: &'t Turn<'_, '_>,
    brokers: &Brokers,
    executor: Option<&Executor>,
) -> Vec<&'t Broker> {
    let (mut fenced, running): (Vec<_>, Vec<_>) =
        turn.latest().brokers().partition(|it| it.is_fenced());
    fenced.retain(|it| {
        turn.requests.census.broker(it.id()).is_some_and(|it| it.replicas > 0)
            || executor.is_some_and(|plan| plan.is_blocked_by(it.id()))
    });
    // A third of the cluster may be a zone that has no rack name, or the rest of a power cycle.
    let is_outage = fenced.len() > 1 && 2 * fenced.len() >= running.len();
    let racks: BTreeSet<_> = running.iter().map(|it| it.rack()).collect();
    fenced.retain(|it| {
        !is_outage
            && racks.contains(&it.rack())
            && !brokers.removals().demoted.contains(&it.id())
            && !is_starting(turn.now(), brokers, it)
    });
    fenced
}

/// Plans by counts. It leaves out partitions that lack a broker, or are below their minimum ISR.
fn plan(metadata: &Metadata, dead: &[i32], default_min_isr: usize, id: u64) -> Outcome {
    let mut layout = layout(metadata, dead);
    let states: BTreeMap<_, _> = layout.brokers.iter().map(|it| (it.id, it.state)).collect();
    let active = states.values().filter(|it| **it == BrokerState::Active).count();
    for it in &mut layout.partitions {
        let own = metadata.config(TOPIC_RESOURCE, &it.topic, MIN_INSYNC_REPLICAS.name);
        let min_isr = own.and_then(|text| text.trim().parse().ok()).unwrap_or(default_min_isr);
        let held = it.replicas.iter().filter(|id| states[id] == BrokerState::Held).count();
        it.pinned |= !it.replicas.iter().any(|id| dead.contains(id))
            || !(min_isr..=active + held).contains(&it.replicas.len());
    }
    layout.repair_only = true;
    let plan = quorate_balance::plan(&layout).map_err(|error| error.to_string())?;
    if plan.moves.is_empty() {
        return Err(
            "their partitions have no other broker to go to, are offline or being reassigned, \
                    or have fewer replicas than their minimum ISR"
                .to_owned(),
        );
    }
    Ok(StoredPlan::new(metadata, &layout, &plan, "heal", id))
}
