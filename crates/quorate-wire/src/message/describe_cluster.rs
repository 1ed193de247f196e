//! DescribeCluster, key 60 (KIP-700; v1 KIP-919; v2 KIP-1073).

use crate::codec::{UnknownTags, Wire};

/// Lists the cluster's brokers or controllers.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 60, versions = 0..=2, flexible = 0..)]
pub struct DescribeClusterRequest {
    /// Whether to return the client's authorized operations on the cluster.
    pub include_cluster_authorized_operations: bool,
    /// 1 for brokers, 2 for controllers.
    #[wire(since = 1, default = 1)]
    pub endpoint_type: i8,
    /// Whether to include fenced brokers.
    #[wire(since = 2)]
    pub include_fenced_brokers: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The nodes of the cluster.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 60, versions = 0..=2, flexible = 0..)]
pub struct DescribeClusterResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    pub error_message: Option<String>,
    /// 1 for brokers, 2 for controllers.
    #[wire(since = 1, default = 1)]
    pub endpoint_type: i8,
    /// The cluster id.
    pub cluster_id: String,
    /// The active controller, or -1.
    #[wire(default = -1)]
    pub controller_id: i32,
    /// The nodes.
    pub brokers: Vec<DescribeClusterBroker>,
    /// A bit set of the authorized cluster operations; `i32::MIN` if not requested.
    #[wire(default = i32::MIN)]
    pub cluster_authorized_operations: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A broker, or a controller.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeClusterBroker {
    /// The broker id.
    pub broker_id: i32,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: i32,
    /// The broker's rack.
    pub rack: Option<String>,
    /// Whether the broker is fenced.
    #[wire(since = 2)]
    pub is_fenced: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
