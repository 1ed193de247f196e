//! DescribeTopicPartitions, key 75 (KIP-966).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Describes topics and partitions, one page at a time.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 75, versions = 0..=0, flexible = 0..)]
pub struct DescribeTopicPartitionsRequest {
    /// The topics.
    pub topics: Vec<DescribeTopicPartitionsRequestTopic>,
    /// The maximum number of partitions in the response.
    #[wire(default = 2000)]
    pub response_partition_limit: i32,
    /// The position to resume from; null for the first page.
    pub cursor: Option<TopicPartitionCursor>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`DescribeTopicPartitionsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeTopicPartitionsRequestTopic {
    /// The topic's name.
    pub name: String,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The first partition of a page.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct TopicPartitionCursor {
    /// The topic's name.
    pub topic_name: String,
    /// The partition index.
    pub partition_index: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A page of topics with their partitions.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 75, versions = 0..=0, flexible = 0..)]
pub struct DescribeTopicPartitionsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The topics.
    pub topics: Vec<DescribeTopicPartitionsResponseTopic>,
    /// The cursor for the next request; null on the last page.
    pub next_cursor: Option<TopicPartitionCursor>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic of a [`DescribeTopicPartitionsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeTopicPartitionsResponseTopic {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The topic's name.
    #[wire(default = Some(String::new()))]
    pub name: Option<String>,
    /// The topic's id.
    pub topic_id: Uuid,
    /// Whether the topic is internal to Kafka.
    pub is_internal: bool,
    /// The partitions.
    pub partitions: Vec<DescribeTopicPartitionsResponsePartition>,
    /// A bit set of the authorized topic operations; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub topic_authorized_operations: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A partition of a [`DescribeTopicPartitionsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeTopicPartitionsResponsePartition {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The partition index.
    pub partition_index: i32,
    /// The leader, or -1.
    pub leader_id: i32,
    /// The leader's epoch.
    #[wire(default = -1)]
    pub leader_epoch: i32,
    /// The replicas.
    pub replica_nodes: Vec<i32>,
    /// The in-sync replicas.
    pub isr_nodes: Vec<i32>,
    /// The eligible leader replicas (ELR): outside the ISR, but safe to elect. Null if none.
    pub eligible_leader_replicas: Option<Vec<i32>>,
    /// Replicas that left the ELR after an unclean shutdown; null if none.
    pub last_known_elr: Option<Vec<i32>>,
    /// The replicas that are down.
    pub offline_replicas: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
