//! The controller's own settings, with the keys and defaults of Kafka's properties file.

pub(crate) mod catalog;
pub(crate) mod groups;
pub(crate) mod hash_order;
pub(crate) mod node;
pub(crate) mod resource;
pub(crate) mod schema;
pub mod secrets;
mod security;
pub mod units;
pub(crate) mod values;

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use quorate_core::{Endpoints, ListenerName, NodeId};
use quorate_metadata::values::parse_bool;

use self::node::is_sensitive;
use self::security::SecurityConfig;
use self::values::parse_int;

/// The settings of a [`Controller`](crate::service::controller::Controller).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ControllerConfig {
    /// `node.id`.
    pub node: NodeId,
    /// The cluster id in `meta.properties`.
    pub cluster_id: String,
    /// The advertised controller listeners. Kafka's tools connect to these addresses.
    pub endpoints: Endpoints,
    /// The number that each listener's security protocol has in registrations. A missing listener
    /// is PLAINTEXT.
    pub security_protocols: BTreeMap<ListenerName, i16>,
    /// `broker.session.timeout.ms`: the time without a heartbeat after which a broker is fenced.
    pub broker_session_timeout: Duration,
    /// `metadata.max.idle.interval.ms`: the time between NoOpRecords. Zero turns them off.
    pub max_idle_interval: Duration,
    /// `num.partitions`: the partition count of a topic that is created without one.
    pub num_partitions: i32,
    /// `default.replication.factor`: the replication factor of a topic that is created without one.
    pub default_replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// `remote.log.storage.system.enable`: whether topics may use tiered storage.
    pub remote_storage_enable: bool,
    /// `auto.leader.rebalance.enable`: whether leaderships return to the preferred replicas.
    pub auto_leader_rebalance_enable: bool,
    /// `leader.imbalance.check.interval.seconds`: the time between such rebalances.
    pub leader_imbalance_check_interval: Duration,
    /// `unclean.leader.election.interval.ms`: the time between attempts to elect leaders for
    /// offline partitions that allow unclean elections.
    pub unclean_election_interval: Duration,
    /// `unstable.feature.versions.enable`: whether feature levels in development are supported.
    pub unstable_feature_versions: bool,
    /// `unstable.api.versions.enable`: whether ApiVersions lists feature levels in development.
    pub unstable_api_versions: bool,
    /// The ids in `controller.quorum.voters`. In a static quorum, feature levels can change only
    /// when all of them have registered.
    pub static_voters: Vec<NodeId>,
    /// The number of partitions in one step of a long operation, such as fencing a broker. Other
    /// requests are handled between steps, so larger steps delay them for longer.
    pub step_partitions: usize,
    /// The most partitions that a broker's change of state updates in one batch instead of in steps.
    pub atomic_partitions: usize,
    /// The time that a replica gets before it replaces a working leader, if it has joined an ISR
    /// that was below its minimum. Brokers drop it within 1.5 times `replica.lag.time.max.ms`.
    pub catch_up_time: Duration,
    /// For the simulator: divides the fixed waits of ten seconds or more, and the leaderships in one
    /// step of a rebalance. One simulated partition then stands for this many real ones.
    pub time_divisor: NonZeroU32,
    /// For the simulator: without this, a rebalance moves all leaderships at once, as in Kafka.
    pub paces_rebalance: bool,
    /// For the simulator: without this, elections ignore the brokers' conditions, as in Kafka.
    pub ranks_candidates: bool,
    /// The brokers' `replica.lag.time.max.ms`, as far as the controller's own file tells.
    pub(crate) replica_lag: Duration,
    /// `quorate.broker.impaired.failover.enable`.
    pub(crate) impaired_failover: bool,
    /// The properties as text. The values of sensitive keys are empty.
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) security: SecurityConfig,
    pub(crate) early_fencing: EarlyFencingConfig,
    /// The time for which a broker must be down before its replicas are rebuilt. Zero is never.
    pub(crate) heal_after: Duration,
    pub(crate) heal_rate: u64,
    /// `zookeeper.metadata.migration.enable`. Kafka 4 ignores it, so no value is invalid.
    pub(crate) expects_zookeeper: bool,
}

/// The keys `quorate.broker.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EarlyFencingConfig {
    pub(crate) is_enabled: bool,
    pub(crate) probes: bool,
    pub(crate) silence_timeout: Option<Duration>,
}

/// A property with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid value {value:?} for {key}: {reason}")]
pub struct ConfigError {
    key: String,
    value: String,
    reason: String,
}

type Setter = fn(&mut ControllerConfig, &str) -> Result<(), String>;

const SETTERS: &[(&str, Setter)] = &[
    ("broker.session.timeout.ms", |config, text| {
        millis(text, 1).map(|value| config.broker_session_timeout = value)
    }),
    ("quorate.broker.early.fencing.enable", |config, text| {
        boolean(text).map(|value| config.early_fencing.is_enabled = value)
    }),
    ("quorate.broker.probes.enable", |config, text| {
        boolean(text).map(|value| config.early_fencing.probes = value)
    }),
    ("quorate.broker.silence.timeout.ms", |config, text| {
        // A healthy broker is silent for up to 500 ms between its Fetch requests.
        let timeout = (parse_int(text) != Some(0)).then(|| millis(text, 1000)).transpose();
        config.early_fencing.silence_timeout = timeout.map_err(|reason| reason + ", or 0")?;
        Ok(())
    }),
    ("quorate.broker.impaired.failover.enable", |config, text| {
        boolean(text).map(|value| config.impaired_failover = value)
    }),
    ("replica.lag.time.max.ms", |config, text| {
        // Kafka accepts any long.
        let ms: i64 = text.trim().parse().map_err(|_| "expected a number")?;
        config.replica_lag = Duration::from_millis(ms.clamp(1, i32::MAX.into()).unsigned_abs());
        config.catch_up_time = config.replica_lag * 3 / 2;
        Ok(())
    }),
    ("quorate.broker.heal.after.ms", |config, text| {
        millis(text, 0).map(|value| config.heal_after = value)
    }),
    ("quorate.broker.heal.rate", |config, text| {
        number(text, 1024, i32::MAX).map(|value| config.heal_rate = value)
    }),
    ("metadata.max.idle.interval.ms", |config, text| {
        millis(text, 0).map(|value| config.max_idle_interval = value)
    }),
    ("num.partitions", |config, text| {
        number(text, 1, i32::MAX).map(|value| config.num_partitions = value)
    }),
    ("default.replication.factor", |config, text| {
        number(text, 1, i16::MAX.into()).map(|value| config.default_replication_factor = value)
    }),
    ("delete.topic.enable", |config, text| {
        boolean(text).map(|value| config.delete_topic_enable = value)
    }),
    ("remote.log.storage.system.enable", |config, text| {
        boolean(text).map(|value| config.remote_storage_enable = value)
    }),
    ("unstable.feature.versions.enable", |config, text| {
        boolean(text).map(|value| config.unstable_feature_versions = value)
    }),
    ("unstable.api.versions.enable", |config, text| {
        boolean(text).map(|value| config.unstable_api_versions = value)
    }),
    ("auto.leader.rebalance.enable", |config, text| {
        boolean(text).map(|value| config.auto_leader_rebalance_enable = value)
    }),
    ("leader.imbalance.check.interval.seconds", |config, text| {
        let interval = number(text, 1, i32::MAX).map(Duration::from_secs);
        interval.map(|value| config.leader_imbalance_check_interval = value)
    }),
    ("unclean.leader.election.interval.ms", |config, text| {
        millis(text, 1).map(|value| config.unclean_election_interval = value)
    }),
    ("create.topic.policy.class.name", |_, text| no_policy(text)),
    ("alter.config.policy.class.name", |_, text| no_policy(text)),
];

impl ControllerConfig {
    /// Creates a configuration with Kafka's defaults.
    pub fn new(node: NodeId, cluster_id: &str, endpoints: Endpoints) -> ControllerConfig {
        ControllerConfig {
            node,
            cluster_id: cluster_id.to_owned(),
            endpoints,
            security_protocols: BTreeMap::new(),
            broker_session_timeout: Duration::from_secs(9),
            max_idle_interval: Duration::from_millis(500),
            num_partitions: 1,
            default_replication_factor: 1,
            delete_topic_enable: true,
            remote_storage_enable: false,
            auto_leader_rebalance_enable: true,
            leader_imbalance_check_interval: Duration::from_secs(300),
            unclean_election_interval: Duration::from_secs(300),
            unstable_feature_versions: false,
            unstable_api_versions: false,
            static_voters: Vec::new(),
            step_partitions: 1000,
            atomic_partitions: crate::turn::MAX_BATCH_RECORDS - 1,
            catch_up_time: Duration::from_secs(45),
            time_divisor: NonZeroU32::MIN,
            paces_rebalance: true,
            ranks_candidates: true,
            replica_lag: Duration::from_secs(30),
            impaired_failover: false,
            expects_zookeeper: false,
            heal_after: Duration::ZERO,
            heal_rate: quorate_maintenance::plans::DEFAULT_RATE,
            properties: BTreeMap::new(),
            security: SecurityConfig::default(),
            early_fencing: EarlyFencingConfig {
                is_enabled: true,
                probes: true,
                silence_timeout: None,
            },
        }
    }

    /// Returns the length of a fixed wait, which only the simulator shortens.
    pub(crate) fn scaled(&self, wait: Duration) -> Duration {
        wait / self.time_divisor.get()
    }

    /// Lists the keys that [`set`](ControllerConfig::set) reads. They include the broker-level
    /// defaults of topic configs, such as `min.insync.replicas` and `log.retention.hours`.
    pub fn keys() -> impl Iterator<Item = &'static str> {
        let own = SETTERS.iter().map(|(key, _)| *key);
        own.chain(schema::synonyms().map(|(key, _)| key))
            .chain(security::SETTERS.iter().map(|(key, _)| *key))
            .chain(groups::static_keys())
    }

    /// Applies one property. Returns `false`, and changes nothing, for a key that it does not read.
    ///
    /// # Errors
    /// The value is invalid, or names a Java policy class.
    pub fn set(&mut self, key: &str, value: &str) -> Result<bool, ConfigError> {
        let error = |reason| ConfigError { key: key.to_owned(), value: value.to_owned(), reason };
        let mut setters = SETTERS.iter().chain(security::SETTERS);
        if let Some((_, set)) = setters.find(|(name, _)| *name == key) {
            set(self, &units::bare(key, value)).map_err(|it| error(it + units::hint(key)))?;
        } else if let Some((_, definition)) = schema::synonyms().find(|(name, _)| *name == key) {
            definition.check_static(value).map_err(error)?;
        } else if groups::static_keys().any(|name| name == key) {
            groups::check_static(key, value).map_err(error)?;
        } else {
            return Ok(false);
        }
        self.report(key, value);
        Ok(true)
    }

    /// Adds a property that [`set`](ControllerConfig::set) does not read to this node's
    /// DescribeConfigs responses. The values of passwords and of unknown keys are hidden.
    pub fn report(&mut self, key: &str, value: &str) {
        if key == "zookeeper.metadata.migration.enable" {
            self.expects_zookeeper = parse_bool(value) == Some(true);
        }
        let value = if is_sensitive(key) { "" } else { value.trim() };
        self.properties.insert(key.to_owned(), value.to_owned());
    }
}

fn number<T: TryFrom<i64>>(text: &str, min: i32, max: i32) -> Result<T, String> {
    let value = parse_int(text).filter(|value| (i64::from(min)..=max.into()).contains(value));
    let value = value.and_then(|value| value.try_into().ok());
    value.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

fn millis(text: &str, min: i32) -> Result<Duration, String> {
    number(text, min, i32::MAX).map(Duration::from_millis)
}

fn boolean(text: &str) -> Result<bool, String> {
    parse_bool(text).ok_or_else(|| "expected true or false".to_owned())
}

/// Ignoring a policy would allow the requests that the operator has forbidden.
fn no_policy(text: &str) -> Result<(), String> {
    match text.trim() {
        "" => Ok(()),
        _ => {
            Err("Quorate cannot load Java classes; remove the key to run without the policy".into())
        }
    }
}
