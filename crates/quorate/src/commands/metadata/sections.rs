//! The rows of each section. A row is a JSON object, whose keys are also the table's columns.

use quorate_core::Endpoint;
use quorate_metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use quorate_metadata::{MetadataVersion, NO_LEADER, Partition, TOPIC_RESOURCE, Topic};
use quorate_offline::replay::Replay;
use quorate_wire::metadata::MetadataRecord;
use serde_json::{Map, Value, json};

use crate::failure::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Section {
    Features,
    Controllers,
    Brokers,
    Topics,
    Partitions,
    Configs,
    Acls,
    Quotas,
    Users,
    Tokens,
}

impl Section {
    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

// A doc comment would replace the command's description.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(super) struct PartitionFilter {
    /// Show only partitions without a leader, and in the section `topics` only their topics.
    #[arg(long)]
    offline: bool,
    /// Show only partitions whose ISR is smaller than the replication factor. With --offline, show
    /// both kinds.
    #[arg(long)]
    under_replicated: bool,
}

impl PartitionFilter {
    pub(super) fn is_set(self) -> bool {
        self.offline || self.under_replicated
    }

    fn accepts(self, partition: &Partition<'_>) -> bool {
        !self.is_set()
            || (self.offline && partition.leader() == NO_LEADER)
            || (self.under_replicated && is_under_replicated(partition))
    }
}

/// The replicas that a reassignment is adding do not count.
fn replication_factor(partition: &Partition<'_>) -> usize {
    partition.replicas().len().saturating_sub(partition.adding_replicas().len())
}

fn is_under_replicated(partition: &Partition<'_>) -> bool {
    partition.isr().len() < replication_factor(partition)
}

// Kafka's names, in the order of their codes.
const ACL_RESOURCES: &str =
    "UNKNOWN ANY TOPIC GROUP CLUSTER TRANSACTIONAL_ID DELEGATION_TOKEN USER";
const PATTERNS: &str = "UNKNOWN ANY MATCH LITERAL PREFIXED";
const PERMISSIONS: &str = "UNKNOWN ANY DENY ALLOW";
const OPERATIONS: &str = "UNKNOWN ANY ALL READ WRITE CREATE DELETE ALTER DESCRIBE CLUSTER_ACTION \
    DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE CREATE_TOKENS DESCRIBE_TOKENS TWO_PHASE_COMMIT";
const MECHANISMS: &str = "UNKNOWN SCRAM-SHA-256 SCRAM-SHA-512";

fn name(names: &str, code: i8) -> String {
    let name = usize::try_from(code).ok().and_then(|index| names.split(' ').nth(index));
    name.map_or_else(|| code.to_string(), str::to_owned)
}

/// The metadata, prepared for listing.
pub(super) struct View<'a> {
    pub(super) replay: &'a Replay,
    only_topic: Option<&'a str>,
    filter: PartitionFilter,
    topics: Vec<Topic<'a>>,
    /// The records of the sections that have no typed table, if one of those is shown.
    records: Vec<MetadataRecord>,
}

impl<'a> View<'a> {
    pub(super) fn new(
        replay: &'a Replay,
        sections: &[Section],
        only_topic: Option<&'a str>,
        filter: PartitionFilter,
    ) -> Result<View<'a>, Failure> {
        let mut topics = match only_topic {
            None => replay.metadata().topics(None).collect(),
            Some(name) => vec![replay.metadata().topic_by_name(name).ok_or_else(|| {
                Failure::new(format!("topic {name} does not exist"))
                    .next("`quorate topic list` and `quorate metadata topics` list the topics")
            })?],
        };
        if filter.is_set() {
            let partitions = |topic: &Topic<'_>| replay.metadata().topic_partitions(topic.id());
            topics.retain(|topic| partitions(topic).any(|partition| filter.accepts(&partition)));
        }
        topics.sort_by_key(Topic::name);
        let typed = [Section::Features, Section::Topics, Section::Partitions, Section::Configs];
        let are_all_typed = sections.iter().all(|section| typed.contains(section));
        let records = if are_all_typed { Vec::new() } else { replay.other_records()? };
        Ok(View { replay, only_topic, filter, topics, records })
    }

    pub(super) fn rows(&self, section: Section) -> Box<dyn Iterator<Item = Value> + '_> {
        let metadata = self.replay.metadata();
        match section {
            Section::Features => {
                let kraft = (KRAFT_VERSION, self.replay.quorum.kraft_version);
                let mut features: Vec<_> = metadata.features().chain([kraft]).collect();
                features.sort_unstable();
                Box::new(features.into_iter().map(|(name, level)| {
                    let release = MetadataVersion::from_level(level).map(MetadataVersion::name);
                    let release = release.filter(|_| name == METADATA_VERSION);
                    json!({"name": name, "level": level, "release": release})
                }))
            }
            Section::Topics => Box::new(self.topics.iter().map(move |topic| {
                let all = || metadata.topic_partitions(topic.id());
                json!({
                    "name": topic.name(),
                    "id": topic.id().to_string(),
                    "partitions": topic.partition_count(),
                    "replicationFactor": all().next().as_ref().map(replication_factor),
                    "offline": all().filter(|p| p.leader() == NO_LEADER).count(),
                    "underReplicated": all().filter(is_under_replicated).count(),
                    "reassigning": all().filter(Partition::is_reassigning).count(),
                })
            })),
            Section::Partitions => Box::new(self.topics.iter().flat_map(move |topic| {
                let all = metadata.topic_partitions(topic.id());
                all.filter(move |partition| self.filter.accepts(partition)).map(|partition| {
                    json!({
                        "topic": topic.name(),
                        "partition": partition.id().index,
                        "leader": Some(partition.leader()).filter(|id| *id != NO_LEADER),
                        "leaderEpoch": partition.leader_epoch(),
                        "replicas": partition.replicas(),
                        "isr": partition.isr(),
                        "elr": partition.elr(),
                        "adding": partition.adding_replicas(),
                        "removing": partition.removing_replicas(),
                    })
                })
            })),
            Section::Configs => {
                let configs =
                    self.replay.configs(self.only_topic.map(|name| (TOPIC_RESOURCE, name)));
                Box::new(configs.filter_map(move |record| self.row(section, &record)))
            }
            _ => Box::new(self.records.iter().filter_map(move |record| self.row(section, record))),
        }
    }

    fn row(&self, section: Section, record: &MetadataRecord) -> Option<Value> {
        Some(match (section, record) {
            (Section::Controllers, MetadataRecord::RegisterController(controller)) => {
                let (id, voters) = (controller.controller_id, &self.replay.quorum.voters);
                // The voters of a static quorum are not in the metadata.
                let voter = (!voters.is_empty()).then(|| voters.iter().any(|v| v.voter_id == id));
                json!({"id": id, "voter": voter, "listeners": listeners(&controller.end_points)})
            }
            (Section::Brokers, MetadataRecord::RegisterBroker(broker)) => json!({
                "id": broker.broker_id,
                "epoch": broker.broker_epoch,
                "fenced": broker.fenced,
                "inControlledShutdown": broker.in_controlled_shutdown,
                "rack": broker.rack,
                "listeners": listeners(&broker.end_points),
            }),
            (Section::Configs, MetadataRecord::Config(config)) => {
                let code = config.resource_type.to_string();
                let kind = match config.resource_type {
                    2 => "TOPIC",
                    4 => "BROKER",
                    16 => "CLIENT_METRICS",
                    32 => "GROUP",
                    _ => &code,
                };
                json!({
                    "resourceType": kind,
                    "resourceName": config.resource_name,
                    "name": config.name,
                    "value": config.value,
                })
            }
            (Section::Acls, MetadataRecord::AccessControlEntry(acl)) => json!({
                "resourceType": name(ACL_RESOURCES, acl.resource_type),
                "resourceName": acl.resource_name,
                "patternType": name(PATTERNS, acl.pattern_type),
                "principal": acl.principal,
                "host": acl.host,
                "operation": name(OPERATIONS, acl.operation),
                "permission": name(PERMISSIONS, acl.permission_type),
            }),
            (Section::Quotas, MetadataRecord::ClientQuota(quota)) => {
                let parts =
                    quota.entity.iter().map(|e| (e.entity_type.clone(), json!(e.entity_name)));
                json!({"entity": Map::from_iter(parts), "key": quota.key, "value": quota.value})
            }
            (Section::Users, MetadataRecord::UserScramCredential(user)) => json!({
                "name": user.name,
                "mechanism": name(MECHANISMS, user.mechanism),
                "iterations": user.iterations,
            }),
            (Section::Tokens, MetadataRecord::DelegationToken(token)) => json!({
                "id": token.token_id,
                "owner": token.owner,
                "renewers": token.renewers,
                "expirationTimestamp": token.expiration_timestamp,
            }),
            _ => return None,
        })
    }
}

fn listeners(listeners: &[quorate_wire::message::RegisteredListener]) -> Vec<String> {
    listeners.iter().map(|l| format!("{}://{}", l.name, Endpoint::new(&l.host, l.port))).collect()
}
