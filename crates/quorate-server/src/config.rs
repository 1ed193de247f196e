//! The node's configuration, read from Kafka's `controller.properties`.
//!
//! An error names the file, key, value and next step. `config/keys.txt` classifies every key and
//! holds the defaults.

pub(crate) mod client;
mod controller;
mod directories;
pub(crate) mod exporters;
mod host_name;
pub(crate) mod http;
pub(crate) mod jvm;
pub mod keys;
pub(crate) mod listeners;
pub(crate) mod network;
mod node;
mod pool;
pub(crate) mod properties;
mod providers;
mod quorum;
mod recovery;
pub(crate) mod report;
pub(crate) mod security;
mod shared;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_core::voters::VoterSet;
use quorate_core::{DirectoryId, Endpoint, ListenerName, NodeId};

use self::listeners::Listeners;
use self::network::NetworkSettings;
use self::properties::Properties;
use crate::Error;

/// The validated contents of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The path of the file.
    pub file: PathBuf,
    /// Whether `process.roles` includes `controller`.
    pub controller: bool,
    /// Whether `process.roles` includes `broker`.
    pub broker: bool,
    /// `node.id`.
    pub node: NodeId,
    /// The metadata log directory: `metadata.log.dir`, or the first of `log.dirs` or `log.dir`.
    pub metadata_dir: PathBuf,
    /// All configured directories, sorted, including the metadata log directory.
    pub directories: Vec<PathBuf>,
    /// The controller listeners.
    pub(crate) listeners: Listeners,
    /// `controller.quorum.voters` in the order of the file.
    pub static_voters: Vec<(NodeId, Endpoint)>,
    /// `controller.quorum.bootstrap.servers`.
    pub(crate) bootstrap_servers: Vec<Endpoint>,
    /// `quorate.campaign` is not `never`: this node stands for election.
    pub(crate) campaigns: bool,
    /// `controller.quorum.auto.join.enable`: this node adds itself to the voters.
    pub(crate) auto_join: bool,
    /// `quorate.voters.*`.
    pub(crate) voter_policy: Option<quorate_node::raw::VoterPolicy>,
    /// See [`Config::sample_mbeans`].
    pub(crate) samples_mbeans: bool,
    /// `controller.quorum.*`.
    pub(crate) quorum: QuorumSettings,
    /// `metadata.log.*`.
    pub(crate) storage: StorageSettings,
    /// `socket.*`, `max.connections*`.
    pub(crate) network: NetworkSettings,
    /// `quorate.http.listener`. An empty host means all addresses.
    pub(crate) http_listener: Option<Endpoint>,
    /// `quorate.broker.client.config`.
    pub(crate) broker_client: Option<PathBuf>,
    /// All keys and values. Those of the controller service are not validated yet.
    properties: Properties,
    /// `unstable.feature.versions.enable`: whether unreleased feature levels are allowed.
    pub unstable_features: bool,
    /// Warnings about unknown keys and questionable values, one line each.
    pub warnings: Vec<String>,
    /// Those of the `warnings` from [`Config::check`] that prevent a migration from Java.
    pub security_problems: Vec<String>,
}

/// Timeouts and size limits of the Raft protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QuorumSettings {
    pub(crate) election_timeout: Duration,
    pub(crate) election_backoff_max: Duration,
    pub(crate) fetch_timeout: Duration,
    pub(crate) request_timeout: Duration,
    pub(crate) retry_backoff: Duration,
    /// `quorate.hint.delay.ms`; 0 disables early elections after a failed leader connection.
    pub(crate) hint_delay: Duration,
    pub(crate) pipelining: bool,
    pub(crate) host_probes: bool,
    pub(crate) linger: Duration,
    pub(crate) fetch_max_bytes: u32,
    pub(crate) fetch_snapshot_max_bytes: u32,
    pub(crate) max_batch_bytes: u32,
}

/// Settings for log segments, snapshots and retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StorageSettings {
    /// `metadata.log.segment.bytes`.
    pub(crate) segment_bytes: u32,
    /// `metadata.log.segment.ms`.
    pub(crate) segment_age: Duration,
    /// `quorate.log.preallocate.bytes`; 0 disables preallocation of the active segment.
    pub(crate) preallocate_bytes: u32,
    /// `quorate.scrub.bytes.per.second`; 0 disables the scrub.
    pub(crate) scrub_bytes_per_second: u32,
    /// `quorate.scrub.interval.ms`.
    pub(crate) scrub_interval: Duration,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub(crate) bytes_between_snapshots: u64,
    /// `metadata.log.max.snapshot.interval.ms`; `None` if 0, which disables timed snapshots.
    pub(crate) snapshot_interval: Option<Duration>,
    /// `metadata.max.retention.bytes`; absent where it is negative and there is no bound.
    pub(crate) retention_bytes: Option<u64>,
    /// `metadata.max.retention.ms`; absent likewise.
    pub(crate) retention_age: Option<Duration>,
}

/// The largest `int` of Java, for keys without a bound of their own.
pub(crate) const INT_MAX: u32 = i32::MAX as u32;

impl Config {
    /// Reads and validates a file of at most 1 MiB, and applies its config providers.
    pub fn load(file: &Path) -> Result<Config, Error> {
        Config::load_with_overrides(file, &[])
    }

    /// Like [`Config::load`], with keys and values that take precedence over the file.
    pub fn load_with_overrides(file: &Path, overrides: &[(&str, &str)]) -> Result<Config, Error> {
        Config::new(&Properties::read(file, overrides)?)
    }

    /// Reads only `process.roles`, so the rest of the file can be a broker's. The list is empty if
    /// the key is not set.
    pub fn read_roles(file: &Path, overrides: &[(&str, &str)]) -> Result<Vec<String>, Error> {
        const KEY: &str = "process.roles";
        let mut properties = Properties::read_unresolved(file, overrides, "check its path")?;
        properties.providers.resolve(properties.values.iter_mut().filter(|(key, _)| *key == KEY));
        properties.check_resolved(KEY)?;
        Ok(properties.list(KEY).into_iter().map(str::to_owned).collect())
    }

    fn new(properties: &Properties) -> Result<Config, Error> {
        let (controller, broker) = roles(properties)?;
        let node = node_id(properties)?;
        let static_voters = quorum::static_voters(properties)?;
        let bootstrap_servers = quorum::bootstrap_servers(properties)?;
        quorum::check(properties, node, controller, &static_voters, &bootstrap_servers)?;
        let own = static_voters.iter().find(|(id, _)| *id == node).map(|(_, endpoint)| endpoint);
        let listeners = Listeners::read(properties, controller, broker, own)?;
        let quorum = quorum_settings(properties)?;
        check_other_numbers(properties)?;
        properties.kubernetes_refresh()?;
        let mut warnings = report::warnings(properties, &listeners.names);
        warnings.extend(security::warnings(properties, &listeners));
        warnings.extend(odd_values(&quorum));
        let directories = directories::select(properties, &mut warnings)?;
        let config = Config {
            file: properties.file.clone(),
            controller,
            broker,
            node,
            metadata_dir: directories.metadata,
            directories: directories.all,
            network: network::settings(properties, &listeners.names)?,
            broker_client: properties
                .text("quorate.broker.client.config")?
                .filter(|it| !it.is_empty())
                .map(PathBuf::from),
            http_listener: http::listener(properties)?,
            listeners,
            static_voters,
            bootstrap_servers,
            campaigns: campaigns(properties)?,
            auto_join: auto_join(properties, controller)?,
            voter_policy: None,
            samples_mbeans: false,
            quorum,
            storage: storage_settings(properties)?,
            unstable_features: properties.flag("unstable.feature.versions.enable")?,
            properties: properties.clone(),
            warnings,
            security_problems: Vec::new(),
        };
        config.with_voter_pool()
    }

    /// Rejects a configuration that Quorate can format but cannot run, and a JVM option of this
    /// process without which the node would admit more than Java does. The key stores and SASL
    /// settings are checked by [`Config::check`] and at startup.
    pub fn check_can_run(&self) -> Result<(), Error> {
        self.problems().into_iter().next().map_or(Ok(()), Err)?;
        self.check_jvm_options()
    }

    /// Makes the server sample Kafka's metrics, even if no listener serves them.
    pub fn sample_mbeans(&mut self) {
        self.samples_mbeans = true;
    }

    /// Returns the listener that the controllers use among themselves.
    pub fn default_listener(&self) -> &ListenerName {
        // `Listeners::read` refuses an empty list.
        &self.listeners.names[0]
    }

    /// Returns the advertised host and port of the first controller listener. The host is empty if
    /// it is not configured.
    pub fn advertised_address(&self) -> Option<(&str, u16)> {
        self.listeners.advertised.first().map(|listener| (listener.host.as_str(), listener.port))
    }

    /// Returns the addresses that the controller advertises or binds, which can be wildcards.
    pub fn own_endpoints(&self) -> Vec<Endpoint> {
        let bound = self.listeners.bind.iter().map(|listener| match listener.host.as_str() {
            "" => Endpoint::new("0.0.0.0", listener.port),
            host => Endpoint::new(host, listener.port),
        });
        bound.chain(self.listeners.endpoints().values().cloned()).collect()
    }

    /// Returns the bootstrap servers, followed by the endpoints of the static voters.
    pub fn quorum_endpoints(&self) -> Vec<Endpoint> {
        let voters = self.static_voters.iter().map(|(_, endpoint)| endpoint);
        self.bootstrap_servers.iter().chain(voters).cloned().collect()
    }

    /// Returns whether the file sets `unclean.leader.election.enable=true`.
    pub fn enables_unclean_elections(&self) -> bool {
        self.properties.flag("unclean.leader.election.enable").unwrap_or(false)
    }

    /// The static voters as the replica uses them.
    pub(crate) fn voter_set(&self) -> VoterSet {
        quorum::voter_set(&self.static_voters, self.default_listener())
    }

    /// The core's configuration. `directory` is the id in meta.properties.
    pub(crate) fn core(&self, directory: DirectoryId, seed: u64) -> quorate_core::config::Config {
        let quorum = &self.quorum;
        let mut core = quorate_core::config::Config::new(
            self.node,
            directory,
            self.default_listener().clone(),
        );
        core.endpoints = self.listeners.endpoints();
        core.static_voters = self.voter_set();
        core.bootstrap_servers = self.bootstrap_servers.clone();
        core.campaigns = self.campaigns;
        core.auto_join = self.auto_join;
        core.election_timeout = quorum.election_timeout;
        core.election_backoff_max = quorum.election_backoff_max;
        core.fetch_timeout = quorum.fetch_timeout;
        core.request_timeout = quorum.request_timeout;
        core.retry_backoff = quorum.retry_backoff;
        core.hint_delay = quorum.hint_delay;
        core.linger = quorum.linger;
        core.fetch_max_bytes = quorum.fetch_max_bytes;
        core.fetch_snapshot_max_bytes = quorum.fetch_snapshot_max_bytes;
        core.max_batch_bytes = usize::try_from(quorum.max_batch_bytes).unwrap_or(usize::MAX);
        core.seed = seed;
        core
    }
}

fn roles(properties: &Properties) -> Result<(bool, bool), Error> {
    const KEY: &str = "process.roles";
    properties.required(KEY, "set process.roles=controller")?;
    let (mut controller, mut broker) = (false, false);
    for role in properties.list(KEY) {
        match role {
            "controller" => controller = true,
            "broker" => broker = true,
            _ => {
                return Err(properties
                    .bad(KEY, format!("has the unknown role {role}"))
                    .next("set process.roles=controller"));
            }
        }
    }
    Ok((controller, broker))
}

fn node_id(properties: &Properties) -> Result<NodeId, Error> {
    let is_synonym = properties.get("node.id").is_none() && properties.get("broker.id").is_some();
    let key = if is_synonym { "broker.id" } else { "node.id" };
    properties.required(key, "set an id that is unique in the cluster, for example node.id=1")?;
    let node = properties.number(key, 0..=i32::MAX)?;
    if properties.optional("broker.id", i32::MIN..=i32::MAX)?.is_some_and(|id| id != node) {
        return Err(properties
            .bad("broker.id", format!("differs from node.id={node}"))
            .next("remove broker.id"));
    }
    Ok(NodeId(node))
}

/// Reads `quorate.campaign`, which can keep a voter in a mixed quorum from becoming the leader.
fn campaigns(properties: &Properties) -> Result<bool, Error> {
    const KEY: &str = "quorate.campaign";
    properties.check_resolved(KEY)?;
    match properties.get(KEY) {
        None | Some("" | "always") => Ok(true),
        Some("never") => Ok(false),
        Some(_) => Err(properties
            .bad(KEY, "is neither always nor never")
            .next("use never for a voter that must not become the leader, or remove the line")),
    }
}

/// Brokers never vote (KIP-1186).
fn auto_join(properties: &Properties, controller: bool) -> Result<bool, Error> {
    const KEY: &str = "controller.quorum.auto.join.enable";
    let auto_join = properties.flag(KEY)?;
    if auto_join && !controller {
        return Err(properties
            .bad(KEY, "needs the controller role, which process.roles does not have")
            .next("remove the line: brokers do not vote"));
    }
    Ok(auto_join)
}

fn millis(properties: &Properties, key: &str) -> Result<Duration, Error> {
    let value = properties.number(key, 0..=INT_MAX)?;
    Ok(Duration::from_millis(u64::from(value)))
}

fn quorum_settings(properties: &Properties) -> Result<QuorumSettings, Error> {
    Ok(QuorumSettings {
        election_timeout: millis(properties, "controller.quorum.election.timeout.ms")?,
        election_backoff_max: millis(properties, "controller.quorum.election.backoff.max.ms")?,
        fetch_timeout: millis(properties, "controller.quorum.fetch.timeout.ms")?,
        request_timeout: millis(properties, "controller.quorum.request.timeout.ms")?,
        retry_backoff: millis(properties, "controller.quorum.retry.backoff.ms")?,
        pipelining: properties.flag("quorate.replication.pipelining.enable")?,
        host_probes: properties.flag("quorate.leader.host.probe.enable")?,
        hint_delay: millis(properties, "quorate.hint.delay.ms")?,
        // Differs from Kafka: its default is 25 ms. Here appends are batched during a sync anyway.
        linger: millis(properties, "controller.quorum.append.linger.ms")?,
        fetch_max_bytes: properties.number("controller.quorum.fetch.max.bytes", 1..=INT_MAX)?,
        fetch_snapshot_max_bytes: properties
            .number("controller.quorum.fetch.snapshot.max.bytes", 1..=INT_MAX)?,
        // Followers reject larger batches.
        max_batch_bytes: properties
            .number("internal.metadata.max.batch.size.in.bytes", 1024..=8 << 20)?,
    })
}

fn storage_settings(properties: &Properties) -> Result<StorageSettings, Error> {
    const LONG_MAX: u64 = i64::MAX as u64;
    let bytes_between_snapshots =
        properties.number("metadata.log.max.record.bytes.between.snapshots", 1..=LONG_MAX)?;
    let interval = properties.number("metadata.log.max.snapshot.interval.ms", 0..=LONG_MAX)?;
    let retention_bytes = properties.number("metadata.max.retention.bytes", i64::MIN..=i64::MAX)?;
    let retention_ms = properties.number("metadata.max.retention.ms", i64::MIN..=i64::MAX)?;
    properties.number("metadata.max.idle.interval.ms", 0..=INT_MAX)?;
    properties.optional("internal.metadata.delete.delay.millis", 0..=LONG_MAX)?;
    let least = properties.number("metadata.log.segment.min.bytes", 14..=INT_MAX)?;
    let bytes = properties.number("metadata.log.segment.bytes", least..=INT_MAX)?;
    // Kafka's own tests make small segments with this key.
    let bytes =
        properties.optional("internal.metadata.log.segment.bytes", 14..=INT_MAX)?.unwrap_or(bytes);
    let age = properties.number("metadata.log.segment.ms", 1..=LONG_MAX)?;
    let preallocate = properties.number("quorate.log.preallocate.bytes", 0..=INT_MAX)?;
    Ok(StorageSettings {
        scrub_bytes_per_second: properties.number("quorate.scrub.bytes.per.second", 0..=INT_MAX)?,
        scrub_interval: Duration::from_millis(
            properties.number("quorate.scrub.interval.ms", 1..=INT_MAX)?.into(),
        ),
        segment_bytes: bytes,
        segment_age: Duration::from_millis(age),
        preallocate_bytes: preallocate,
        bytes_between_snapshots,
        snapshot_interval: (interval > 0).then(|| Duration::from_millis(interval)),
        retention_bytes: u64::try_from(retention_bytes).ok(),
        retention_age: u64::try_from(retention_ms).ok().map(Duration::from_millis),
    })
}

/// Rejects numbers that Kafka would reject, so that the file still works after a move back to it.
fn check_other_numbers(properties: &Properties) -> Result<(), Error> {
    for (key, least) in [
        ("min.insync.replicas", 1),
        ("num.network.threads", 1),
        ("num.io.threads", 1),
        ("background.threads", 1),
        ("queued.max.requests", 1),
        ("socket.listen.backlog.size", 1),
        ("socket.send.buffer.bytes", -1),
        ("socket.receive.buffer.bytes", -1),
        ("request.timeout.ms", 0),
        ("connection.failed.authentication.delay.ms", 0),
        ("controller.socket.timeout.ms", 0),
    ] {
        properties.optional(key, least..=i32::MAX)?;
    }
    for key in [
        "queued.max.request.bytes",
        "connections.max.reauth.ms",
        "socket.connection.setup.timeout.ms",
        "socket.connection.setup.timeout.max.ms",
        "server.max.startup.time.ms",
    ] {
        properties.optional(key, i64::MIN..=i64::MAX)?;
    }
    Ok(())
}

fn odd_values(quorum: &QuorumSettings) -> Vec<String> {
    let mut odd = Vec::new();
    for (key, value) in [
        ("controller.quorum.election.timeout.ms", quorum.election_timeout),
        ("controller.quorum.fetch.timeout.ms", quorum.fetch_timeout),
        ("controller.quorum.request.timeout.ms", quorum.request_timeout),
    ] {
        if value.is_zero() {
            odd.push(format!("{key}=0 causes continuous elections"));
        }
    }
    odd
}
