//! DescribeConfigs, key 32 (KIP-133; v1 KIP-226; v3 KIP-569), and ListConfigResources, key 74 (KIP-714; v1 KIP-1142).

use crate::codec::{UnknownTags, Wire};

/// Describes resource configurations.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 32, versions = 1..=4, flexible = 4..)]
pub struct DescribeConfigsRequest {
    /// The resources.
    pub resources: Vec<DescribeConfigsResource>,
    /// Whether to return each entry's synonyms.
    pub include_synonyms: bool,
    /// Whether to return each entry's documentation.
    #[wire(since = 3)]
    pub include_documentation: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A resource of a [`DescribeConfigsRequest`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResource {
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// The keys to describe; null for all.
    #[wire(default = Some(Vec::new()))]
    pub configuration_keys: Option<Vec<String>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The configurations.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 32, versions = 1..=4, flexible = 4..)]
pub struct DescribeConfigsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each requested item.
    pub results: Vec<DescribeConfigsResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A resource of a [`DescribeConfigsResponse`].
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResult {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The type of the resource.
    pub resource_type: i8,
    /// The resource's name.
    pub resource_name: String,
    /// The configurations.
    pub configs: Vec<DescribeConfigsResourceResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A configuration.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsResourceResult {
    /// The key.
    pub name: String,
    /// The value.
    #[wire(default = Some(String::new()))]
    pub value: Option<String>,
    /// Whether the entry is read-only.
    pub read_only: bool,
    /// The source of the value, or -1.
    #[wire(default = -1)]
    pub config_source: i8,
    /// Whether the value is kept secret.
    pub is_sensitive: bool,
    /// The settings that can supply the value, in order of precedence.
    pub synonyms: Vec<DescribeConfigsSynonym>,
    /// The data type of the value.
    #[wire(since = 3, ignorable)]
    pub config_type: i8,
    /// The entry's documentation.
    #[wire(since = 3, default = Some(String::new()), ignorable)]
    pub documentation: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A setting that a configuration's value can come from.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeConfigsSynonym {
    /// The key.
    pub name: String,
    /// The value.
    #[wire(default = Some(String::new()))]
    pub value: Option<String>,
    /// The source of the setting.
    pub source: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Lists the resources that have configurations.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 74, versions = 0..=1, flexible = 0..)]
pub struct ListConfigResourcesRequest {
    /// The resource types to list.
    #[wire(since = 1)]
    pub resource_types: Vec<i8>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Lists the resources that have configurations.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 74, versions = 0..=1, flexible = 0..)]
pub struct ListConfigResourcesResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The resources.
    pub config_resources: Vec<ConfigResource>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A resource that has configurations.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ConfigResource {
    /// The resource's name.
    pub resource_name: String,
    /// The type of the resource.
    #[wire(since = 1, default = 16, ignorable)]
    pub resource_type: i8,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
