//! Brokers, offline partitions and counters, for monitoring.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_core::Instant;
use quorate_driver::Histogram;
use quorate_maintenance::condition::Condition;
use quorate_maintenance::flags::{DRAINING, is_demoted};
use quorate_metadata::{Broker, MetadataImage, PartitionSet};
use quorate_wire::message::ClusterHealth;

use super::activation::Role;
use super::active::Active;
use super::controller::Statistics;
use crate::brokers::{EarlyFencing, Evidence};
use crate::features;
use crate::health::Judge;
use crate::service::State;
use crate::settings::ControllerConfig;
use crate::turn::bounds::shorten;
use crate::turn::request::Requests;

/// The shortest time between two reports.
const INTERVAL: Duration = Duration::from_millis(250);
const MAX_BROKERS: usize = 1000;
const MAX_PARTITIONS: usize = 100;
const MAX_FEATURES: usize = 64;
const MAX_REPLICAS: usize = 32;

/// A bounded description of a controller's metadata and activity. On the active controller, the
/// lists of brokers and partitions include changes that are not committed yet.
#[derive(Clone, Debug, Default)]
pub struct Overview {
    /// The role and the counts.
    pub statistics: Statistics,
    /// Up to 1,000 registered brokers, by ascending id. Fenced brokers without replicas are the
    /// first to be left out.
    pub brokers: Vec<BrokerOverview>,
    /// The number of fenced brokers that have no replicas and send no heartbeats.
    pub retired_brokers: usize,
    /// The number of brokers that have started a controlled shutdown, fenced or not.
    pub brokers_in_controlled_shutdown: usize,
    /// Up to 100 partitions without a leader.
    pub offline_partitions: Vec<OfflinePartition>,
    /// The number of partitions that are not led by their preferred replica.
    pub imbalanced_partitions: usize,
    /// The finalized feature levels, except for `kraft.version`.
    pub features: Vec<(String, i16)>,
    /// The feature levels that this controller supports.
    pub supported_features: Vec<(&'static str, RangeInclusive<i16>)>,
    /// The time without a heartbeat after which a broker is fenced.
    pub broker_session_timeout: Duration,
    /// The timestamp of the last applied batch, in milliseconds since 1970.
    pub applied_timestamp_ms: Option<i64>,
    /// The time that requests waited before the controller started on them.
    pub queue_time: Histogram,
    /// The number of requests, timers and other events that were handled.
    pub events: u64,
    /// The number of operations that were rejected because their timeout expired in the queue.
    pub timed_out_operations: u64,
    /// The partition leaders that this controller elected from outside the ISR and the ELR.
    pub unclean_elections: u64,
    /// The partition leaders that this controller elected from the ELR.
    pub elr_elections: u64,
    /// The brokers that this controller fenced before their sessions ended, by evidence.
    pub early_fencings: BTreeMap<Evidence, u64>,
    /// Those of them that proved to be alive before their sessions would have ended.
    pub false_fencings: u64,
    /// The faults of brokers and topics.
    pub health: ClusterHealth,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerOverview {
    /// The broker id.
    pub id: i32,
    /// The host and port of its first listener. The host is untrusted text.
    pub endpoint: Option<(String, u16)>,
    /// Its rack, which is untrusted text.
    pub rack: Option<String>,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether it has started a controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// The number of partitions that it leads.
    pub led_partitions: usize,
    /// The time since its last heartbeat, if it has a session on this controller.
    pub heartbeat_age: Option<Duration>,
    /// Whether it leads only the partitions that no other in-sync replica can lead.
    pub is_demoted: bool,
    /// Whether it is marked to get no new replicas.
    pub is_draining: bool,
    /// The number of its replicas, once they are counted.
    pub replicas: Option<usize>,
    /// Whether this is the active controller, and its probe's connection to the broker is open.
    pub is_probed: bool,
    /// Its latest early fencing, if this controller did that and has been active since.
    pub early_fencing: Option<EarlyFencing>,
    /// Its condition, as far as this controller knows.
    pub condition: Condition,
}

impl BrokerOverview {
    pub(crate) fn new(
        judge: &Judge<'_>,
        active: Option<&Active>,
        broker: &Broker,
        condition: Condition,
    ) -> BrokerOverview {
        let Judge { now, latest, census, .. } = *judge;
        let id = broker.id();
        let brokers = active.map(|active| &active.brokers);
        BrokerOverview {
            id,
            endpoint: broker.record().end_points.first().map(|at| (shorten(&at.host), at.port)),
            rack: broker.rack().map(shorten),
            is_fenced: broker.is_fenced(),
            in_controlled_shutdown: broker.in_controlled_shutdown(),
            led_partitions: latest.leader_count(id),
            heartbeat_age: brokers.and_then(|it| it.last_contact(id)).map(|at| now.since(at)),
            is_demoted: is_demoted(latest, id),
            is_draining: DRAINING.is_set(latest, id),
            replicas: census.broker(id).map(|counts| counts.replicas),
            is_probed: brokers.is_some_and(|it| it.is_probed(id)),
            early_fencing: brokers.and_then(|it| it.early_fencing(now, id)),
            condition,
        }
    }
}

/// A partition without a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflinePartition {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub index: i32,
    /// Up to 32 of its replicas.
    pub replicas: Vec<i32>,
    /// Up to 32 of the replicas that can lead it without a loss of data: its ISR and ELR.
    pub eligible: Vec<i32>,
}

/// Passes an [`Overview`] to a callback after changes, at a limited rate.
pub(crate) struct Reporter {
    callback: Box<dyn FnMut(Overview) + Send>,
    has_changed: bool,
    next_report: Instant,
}

impl Reporter {
    pub(crate) fn new(callback: Box<dyn FnMut(Overview) + Send>) -> Reporter {
        Reporter { callback, has_changed: true, next_report: Instant::default() }
    }

    pub(crate) fn on_change(&mut self) {
        self.has_changed = true;
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.has_changed.then_some(self.next_report)
    }

    pub(crate) fn report(&mut self, now: Instant, overview: Overview) {
        (self.has_changed, self.next_report) = (false, now + INTERVAL);
        (self.callback)(overview);
    }
}

impl Overview {
    pub(crate) fn new(
        now: Instant,
        config: &ControllerConfig,
        statistics: Statistics,
        image: &MetadataImage,
        state: &State,
        requests: &mut Requests,
    ) -> Overview {
        let Requests { counters, rejections, .. } = requests;
        let State { role, health } = state;
        let (latest, committed) = (image.latest(), image.committed_summary());
        let active = match role {
            Role::Active(active) => Some(&**active),
            _ => None,
        };
        rejections.collect(now);
        let brokers = active.map(|active| &active.brokers);
        let judge = Judge::new(now, config, latest, health, brokers);
        let mut described = health.describe(&judge, rejections);
        if let Some(active) = active {
            active.describe_moves(&judge, &mut described);
        }
        let describe = |(broker, condition)| BrokerOverview::new(&judge, active, broker, condition);
        let retired =
            latest.brokers().filter(|broker| judge.condition(broker) == Condition::Retired);
        let offline = latest.partitions_in(PartitionSet::Leaderless, None).take(MAX_PARTITIONS);
        let offline = offline.map(|partition| {
            let (id, eligible) = (partition.id(), partition.isr().iter().chain(partition.elr()));
            OfflinePartition {
                topic: latest.topic(id.topic).map(|it| shorten(it.name())).unwrap_or_default(),
                index: id.index,
                replicas: partition.replicas().iter().copied().take(MAX_REPLICAS).collect(),
                eligible: eligible.copied().take(MAX_REPLICAS).collect(),
            }
        });
        let features = committed.features().take(MAX_FEATURES);
        Overview {
            statistics,
            brokers: judge.list(MAX_BROKERS).into_iter().map(describe).collect(),
            retired_brokers: retired.count(),
            brokers_in_controlled_shutdown: latest
                .brokers()
                .filter(|broker| broker.in_controlled_shutdown())
                .count(),
            offline_partitions: offline.collect(),
            imbalanced_partitions: committed.imbalanced_partition_count(),
            features: features.map(|(name, level)| (shorten(name), level)).collect(),
            supported_features: features::supported(config).collect(),
            broker_session_timeout: config.broker_session_timeout,
            applied_timestamp_ms: counters.applied_timestamp_ms,
            queue_time: counters.queue_time.clone(),
            events: counters.events,
            timed_out_operations: counters.timed_out_operations.get(),
            unclean_elections: counters.unclean_elections,
            elr_elections: counters.elr_elections,
            early_fencings: Evidence::ALL
                .map(|kind| (kind, counters.early_fencings.get(kind.name()).copied().unwrap_or(0)))
                .into(),
            false_fencings: counters.false_fencings,
            health: described,
        }
    }
}
