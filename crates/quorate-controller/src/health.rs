//! Faults of brokers and topics, for `quorate doctor` and the status page. It decides nothing.

mod elections;
mod findings;
mod incidents;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::Instant;
use quorate_driver::service::ServiceRequest;
use quorate_metadata::{Broker, Metadata, PartitionId, PartitionSet};
use quorate_wire::message::{ApiKey, ClusterHealth, DescribedRejection as Rejection};

use self::incidents::Incidents;
use crate::ControllerConfig;
use crate::active::Active;
use crate::brokers::Brokers;
use crate::census::Census;
use crate::describe_brokers::count;
use crate::error::{ApiError, code};
use crate::overview::shorten;

pub(crate) const MAX_EXAMPLES: usize = 3;
const MAX_BROKERS: usize = 1000;
/// Senders choose their ids, so the number of rejections needs a bound.
const MAX_REJECTIONS: usize = 64;
/// A running broker repeats a heartbeat or a failed request within this time.
const RETRY: Duration = Duration::from_secs(10);
/// A rejected broker usually exits, so its last rejection is reported for this long.
const RECENT: Duration = Duration::from_secs(300);
/// The time after an orderly shutdown for which a broker counts as restarting.
const RESTART: Duration = Duration::from_secs(600);

pub(crate) type RejectionSource = Box<dyn FnMut() -> Vec<Rejection> + Send>;

/// Recent rejections and incidents, which are not in the metadata.
#[derive(Default)]
pub(crate) struct Health {
    /// Returns the listeners' new rejections.
    pub(crate) source: Option<RejectionSource>,
    pub(crate) incidents: Incidents,
    pub(crate) elections: elections::Elections,
    /// The latest rejection of each node.
    rejections: BTreeMap<i32, Entry>,
}

struct Entry {
    rejection: Rejection,
    first: Instant,
    last: Instant,
    /// Whether a heartbeat with this id was accepted after the first rejection.
    is_id_in_use: bool,
}

impl Health {
    /// Records a denial, if only brokers send such requests. Their client id is their node id.
    pub(crate) fn on_denied(&mut self, now: Instant, request: &ServiceRequest, error: &ApiError) {
        use ApiKey::*;
        let (api, context) = (request.api(), request.context());
        if error.code == code::CLUSTER_AUTHORIZATION_FAILED
            && matches!(
                api,
                BrokerRegistration
                    | BrokerHeartbeat
                    | AlterPartition
                    | AllocateProducerIds
                    | AssignReplicasToDirs
                    | Envelope
            )
            && let Some(id @ 0..) = request.client_id().and_then(|id| id.parse::<i32>().ok())
        {
            let detail = format!("{} by {}", api.name(), context.principal);
            self.record(now, Rejection::new(id, Rejection::UNAUTHORIZED, context.address, &detail));
        }
    }

    /// Records the failure of a registration or a heartbeat.
    pub(crate) fn on_rejected(&mut self, id: i32, request: &ServiceRequest, error: &ApiError) {
        let (message, context) = (error.message.as_deref().unwrap_or_default(), request.context());
        let (reason, detail) = match error.code {
            _ if id < 0 => return,
            code::INCONSISTENT_CLUSTER_ID => (Rejection::CLUSTER_ID, message),
            code::UNSUPPORTED_VERSION => (Rejection::UNSUPPORTED, message),
            code::DUPLICATE_BROKER_REGISTRATION => {
                (Rejection::DUPLICATE, "DUPLICATE_BROKER_REGISTRATION")
            }
            code::STALE_BROKER_EPOCH => (Rejection::UNREGISTERED, "STALE_BROKER_EPOCH"),
            code::INVALID_REGISTRATION | code::BROKER_ID_NOT_REGISTERED => {
                (Rejection::INVALID, message)
            }
            _ => return,
        };
        self.record(context.arrival, Rejection::new(id, reason, context.address, detail));
    }

    /// Forgets the rejections of a broker that has now been able to register.
    pub(crate) fn on_registered(&mut self, now: Instant, id: i32) {
        self.collect(now);
        self.rejections.remove(&id);
    }

    /// Forgets a rejection that has not been repeated. One that has comes from another process.
    pub(crate) fn on_heartbeat(&mut self, now: Instant, id: i32) {
        self.collect(now);
        match self.rejections.get_mut(&id) {
            Some(entry) if now.since(entry.last) < RETRY => entry.is_id_in_use = true,
            Some(_) => drop(self.rejections.remove(&id)),
            None => {}
        }
    }

    fn collect(&mut self, now: Instant) {
        for rejection in self.source.as_mut().map(|source| source()).unwrap_or_default() {
            let age = Duration::from_millis(rejection.age_ms.unsigned_abs());
            let at = Instant::from_start(now.since(Instant::default()).saturating_sub(age));
            self.record(at, rejection);
        }
    }

    fn record(&mut self, at: Instant, rejection: Rejection) {
        let (first, is_id_in_use) = match self.rejections.get(&rejection.node_id) {
            Some(old) if old.rejection.reason == rejection.reason && at < old.last + RETRY => {
                (old.first, old.is_id_in_use)
            }
            _ => (at, false),
        };
        self.rejections
            .insert(rejection.node_id, Entry { rejection, first, last: at, is_id_in_use });
        if self.rejections.len() > MAX_REJECTIONS
            && let Some((&oldest, _)) = self.rejections.iter().min_by_key(|(_, entry)| entry.last)
        {
            self.rejections.remove(&oldest);
        }
    }

    /// Describes the faults. Only the active controller sees heartbeats, rejections and moves.
    pub(crate) fn describe(
        &mut self,
        now: Instant,
        config: &ControllerConfig,
        latest: &Metadata,
        census: &Census,
        active: Option<&Active>,
    ) -> ClusterHealth {
        let mut health = topics(latest);
        let brokers = active.map(|it| &it.brokers);
        if let Some(counts) = &census.counts {
            health.under_min_isr = Some(counts.under_min_isr.clone());
            health.under_replicated = Some(counts.under_replicated.clone());
            health.alarms = self.incidents.alarms(now, config, latest, counts, brokers);
        }
        health.alarms.extend(self.elections.alarm());
        let fenced = latest.brokers().filter(|broker| broker.is_fenced()).take(MAX_BROKERS);
        // A stalled broker has a finding of its own.
        let fenced = fenced.filter(|it| brokers.and_then(|all| all.impairment(it)).is_none());
        let (starting, absent): (Vec<_>, Vec<_>) =
            fenced.partition(|broker| brokers.is_some_and(|all| is_starting(now, all, broker)));
        health.starting = starting.into_iter().map(Broker::id).collect();
        for broker in absent {
            let is_restarting = match brokers {
                Some(brokers) => brokers.stopped_at(broker).is_some_and(|at| now < at + RESTART),
                None => self.incidents.is_restarting(now, broker.id()),
            };
            match census.broker(broker.id()).map(|it| it.replicas) {
                Some(0) => health.unused.push(broker.id()),
                None if brokers.is_none() => {}
                _ if is_restarting => health.stopped.push(broker.id()),
                _ => health.down.push(broker.id()),
            }
        }
        let Some(Active { brokers, balancer, .. }) = active else { return health };
        health.moves = Some(balancer.describe(now, latest, census));
        health.alarms.extend(balancer.alarm());
        self.collect(now);
        for (id, entry) in &self.rejections {
            let age = now.since(entry.last);
            let matters = match entry.rejection.reason.as_str() {
                // After a crash, a broker is rejected until its previous session has ended.
                Rejection::DUPLICATE => {
                    entry.is_id_in_use && entry.first < entry.last && age < RETRY
                }
                // One late heartbeat of a previous incarnation is normal.
                Rejection::UNREGISTERED => entry.first < entry.last && age < RETRY,
                _ => {
                    age < RECENT
                        || (health.down.contains(id) && brokers.since() <= entry.last + RETRY)
                }
            };
            if matters && (latest.controller(*id).is_none() || latest.broker(*id).is_some()) {
                let mut rejection = entry.rejection.clone();
                rejection.age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
                health.rejections.push(rejection);
            }
        }
        health
    }
}

/// A broker that was fenced early keeps its session, so only a later heartbeat counts.
pub(crate) fn is_starting(now: Instant, brokers: &Brokers, broker: &Broker) -> bool {
    let fencing = brokers.early_fencing(now, broker.id());
    let mut silence = brokers.last_contact(broker.id()).into_iter().map(|at| now.since(at));
    silence.any(|silence| silence < RETRY && fencing.is_none_or(|it| silence < it.age))
}

/// Returns `TOPIC-INDEX`.
pub(crate) fn partition_name(latest: &Metadata, id: PartitionId) -> String {
    format!("{}-{}", shorten(latest.topic(id.topic).map_or("", |it| it.name())), id.index)
}

fn topics(latest: &Metadata) -> ClusterHealth {
    let (mut health, mut awaited) = (ClusterHealth::default(), BTreeSet::new());
    health.partitions = count(latest.partition_count());
    health.offline_count = count(latest.offline_partition_count());
    for partition in latest.partitions_in(PartitionSet::Leaderless, None).take(MAX_EXAMPLES) {
        let name = partition_name(latest, partition.id());
        let candidates = [partition.isr(), partition.elr(), partition.last_known_elr()];
        let runs = |id: &i32| latest.broker(*id).is_some_and(|broker| !broker.is_fenced());
        if candidates.iter().all(|ids| ids.is_empty()) && partition.replicas().iter().all(runs) {
            health.without_candidate.push(name.clone());
        }
        health.offline.push(name);
        awaited.extend(partition.isr().iter().chain(partition.elr()).take(MAX_BROKERS).copied());
    }
    health.awaited_brokers = awaited.into_iter().collect();
    let (suspended, names) = latest.suspended_topics();
    health.suspended_count = count(suspended);
    health.suspended = names.take(MAX_EXAMPLES).map(shorten).collect();
    health
}
