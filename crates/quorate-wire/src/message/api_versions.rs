//! ApiVersions, key 18 (KIP-35, KIP-511, KIP-853, KIP-1242).

use crate::codec::{UnknownTags, Wire};

/// Lists the APIs and features that a node supports.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 18, versions = 0..=5, flexible = 3..)]
pub struct ApiVersionsRequest {
    /// The client's software: letters and digits, with `-` and `.` inside.
    #[wire(since = 3, ignorable)]
    pub client_software_name: String,
    /// The client's software version, restricted to the same characters.
    #[wire(since = 3, ignorable)]
    pub client_software_version: String,
    /// The expected cluster id. Set both this and `node_id`, or neither.
    #[wire(since = 5, ignorable)]
    pub cluster_id: Option<String>,
    /// The expected node id of the receiver, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub node_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The APIs and features that a node supports. The response header is always v0.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 18, versions = 0..=5, flexible = 3..)]
pub struct ApiVersionsResponse {
    /// UNSUPPORTED_VERSION, at version 0, for a request of an unknown version.
    pub error_code: i16,
    /// The APIs.
    pub api_keys: Vec<ApiVersion>,
    /// How long the request was throttled, in milliseconds.
    #[wire(since = 1, ignorable)]
    pub throttle_time_ms: i32,
    /// The supported features. Before version 4, features with a minimum of 0 must be omitted.
    #[wire(since = 3, tag = 0, ignorable)]
    pub supported_features: Vec<SupportedFeatureKey>,
    /// The offset of the metadata that `finalized_features` comes from, or -1.
    #[wire(since = 3, tag = 1, default = -1, ignorable)]
    pub finalized_features_epoch: i64,
    /// The cluster's finalized features.
    #[wire(since = 3, tag = 2, ignorable)]
    pub finalized_features: Vec<FinalizedFeatureKey>,
    /// A legacy flag for ZooKeeper migration.
    #[wire(since = 3, tag = 3, ignorable)]
    pub zk_migration_ready: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An API and its inclusive version range.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ApiVersion {
    /// The API key.
    pub api_key: i16,
    /// The lowest supported version.
    pub min_version: i16,
    /// The highest supported version.
    pub max_version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A feature and the inclusive range of levels that a node supports.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct SupportedFeatureKey {
    /// Such as `kraft.version`.
    pub name: String,
    /// The lowest level.
    pub min_version: i16,
    /// The highest level.
    pub max_version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A feature and its finalized level.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct FinalizedFeatureKey {
    /// Such as `metadata.version`.
    pub name: String,
    /// The level.
    pub max_version_level: i16,
    /// The minimum finalized level.
    pub min_version_level: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
