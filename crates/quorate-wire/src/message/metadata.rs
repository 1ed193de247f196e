//! Metadata, key 3 (v8 KIP-430; v10 KIP-516; v11 KIP-700; v13 KIP-1102).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Asks a broker for brokers, topics and partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 3, versions = 0..=13, flexible = 9..)]
pub struct MetadataRequest {
    /// The topics; null for all.
    #[wire(default = Some(Vec::new()), nullable_since = 1)]
    pub topics: Option<Vec<MetadataRequestTopic>>,
    /// Whether missing topics may be created automatically.
    #[wire(since = 4, default = true)]
    pub allow_auto_topic_creation: bool,
    /// Whether to return the client's authorized operations on the cluster.
    #[wire(since = 8, until = 10)]
    pub include_cluster_authorized_operations: bool,
    /// Whether to return the client's authorized operations on each topic.
    #[wire(since = 8)]
    pub include_topic_authorized_operations: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`MetadataRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataRequestTopic {
    /// The topic's id.
    #[wire(since = 10, ignorable)]
    pub topic_id: Uuid,
    /// The topic's name; null to select the topic by id.
    #[wire(default = Some(String::new()), nullable_since = 10)]
    pub name: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The brokers, and the topics with their partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 3, versions = 0..=13, flexible = 9..)]
pub struct MetadataResponse {
    /// How long the request was throttled, in milliseconds.
    #[wire(since = 3, ignorable)]
    pub throttle_time_ms: i32,
    /// The brokers.
    pub brokers: Vec<MetadataResponseBroker>,
    /// The cluster id.
    #[wire(since = 2, ignorable)]
    pub cluster_id: Option<String>,
    /// The active controller, or -1.
    #[wire(since = 1, default = -1, ignorable)]
    pub controller_id: i32,
    /// The topics.
    pub topics: Vec<MetadataResponseTopic>,
    /// A bit set of the authorized cluster operations; `i32::MIN` if not requested.
    #[wire(since = 8, until = 10, default = i32::MIN)]
    pub cluster_authorized_operations: i32,
    /// The error code, or 0 on success.
    #[wire(since = 13, ignorable)]
    pub error_code: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A broker.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponseBroker {
    /// The node id.
    pub node_id: i32,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: i32,
    /// The broker's rack.
    #[wire(since = 1, ignorable)]
    pub rack: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`MetadataResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponseTopic {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The topic's name; null if the requested id does not exist.
    #[wire(default = Some(String::new()), nullable_since = 12)]
    pub name: Option<String>,
    /// The topic's id.
    #[wire(since = 10, ignorable)]
    pub topic_id: Uuid,
    /// Whether the topic is internal to Kafka.
    #[wire(since = 1, ignorable)]
    pub is_internal: bool,
    /// The partitions.
    pub partitions: Vec<MetadataResponsePartition>,
    /// A bit set of the authorized topic operations; `i32::MIN` if not requested.
    #[wire(since = 8, default = i32::MIN)]
    pub topic_authorized_operations: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`MetadataResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MetadataResponsePartition {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The partition index.
    pub partition_index: i32,
    /// The leader, or -1.
    pub leader_id: i32,
    /// The leader's epoch.
    #[wire(since = 7, default = -1, ignorable)]
    pub leader_epoch: i32,
    /// The replicas.
    pub replica_nodes: Vec<i32>,
    /// The in-sync replicas.
    pub isr_nodes: Vec<i32>,
    /// The replicas that are down.
    #[wire(since = 5, ignorable)]
    pub offline_replicas: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
