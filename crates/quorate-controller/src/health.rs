//! A controller's picture of the brokers and topics: each broker's condition, and the faults that
//! `quorate doctor` and the status page report.

mod elections;
mod findings;
mod in_log;
mod incidents;
mod judge;
mod outages;
mod shutdowns;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Instant;
use quorate_core::alarms::AlarmKind;
use quorate_driver::service::ServiceRequest;
use quorate_metadata::{Metadata, PartitionId};
use quorate_wire::message::{
    ApiKey, ClusterHealth, DescribedAlarm, DescribedRejection as Rejection, PartitionCount,
};

pub use self::in_log::describe_metadata;
use self::incidents::Incidents;
pub(crate) use self::incidents::lag_timeout;
pub(crate) use self::judge::Judge;
use crate::active::Active;
use crate::error::{ApiError, code};
use crate::overview::shorten;
use quorate_maintenance::condition::Condition;

pub(crate) const MAX_EXAMPLES: usize = 3;
const MAX_BROKERS: usize = 1000;
/// Senders choose their ids, so the number of rejections needs a bound.
const MAX_REJECTIONS: usize = 64;
/// A running broker repeats a heartbeat or a failed request within this time.
const RETRY: Duration = Duration::from_secs(10);
/// A rejected broker usually exits, so its last rejection is reported for this long.
const RECENT: Duration = Duration::from_secs(300);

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

    /// Takes over the listeners' new rejections.
    pub(crate) fn collect(&mut self, now: Instant) {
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
    pub(crate) fn describe(&self, judge: &Judge<'_>, active: Option<&Active>) -> ClusterHealth {
        let Judge { now, latest, census, .. } = *judge;
        let mut health = in_log::describe(latest, census.counts.as_ref());
        if let Some(counts) = &census.counts {
            health.alarms.extend(findings::alarms(judge, counts));
        }
        health.alarms.extend(self.elections.alarm());
        let mut busy = 0;
        for broker in latest.brokers() {
            let condition = judge.condition(broker);
            add_broker(&mut health, broker.id(), condition);
            busy += usize::from(condition == Condition::Busy);
        }
        if busy > 0 {
            health.information.push(format!(
                "most brokers apply the metadata log late (busy: {busy}). Until they catch up, they \
                 get no replicas from plans, and do not count for `quorate broker can-stop`"
            ));
        }
        let Some(Active { brokers, balancer, .. }) = active else { return health };
        health.moves = Some(balancer.describe(now, latest, census));
        health.alarms.extend(balancer.alarm());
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
                    age < judge.config.scaled(RECENT)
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

/// Adds a broker to the list for its condition, if there is one. Each list has a limit of its own,
/// so that no condition hides another.
fn add_broker(health: &mut ClusterHealth, id: i32, condition: Condition) {
    let list = match condition {
        Condition::Starting => &mut health.starting,
        Condition::Stopped => &mut health.stopped,
        Condition::Down => &mut health.down,
        Condition::Retired => &mut health.unused,
        _ => return,
    };
    if list.len() < MAX_BROKERS {
        list.push(id);
    }
}

fn alarm(kind: AlarmKind, node: i32, message: String) -> DescribedAlarm {
    DescribedAlarm { code: kind.code().to_owned(), node_id: node, message, ..Default::default() }
}

/// Returns `TOPIC-INDEX`.
pub(crate) fn partition_name(latest: &Metadata, id: PartitionId) -> String {
    format!("{}-{}", shorten(latest.topic(id.topic).map_or("", |it| it.name())), id.index)
}

pub(crate) fn format_partitions(PartitionCount { count, examples, .. }: &PartitionCount) -> String {
    match (count, examples.first()) {
        (_, None) => "no partition at present".to_owned(),
        (1, Some(name)) => format!("partition {name}"),
        (_, Some(name)) => format!("{count} partitions, such as {name}"),
    }
}
