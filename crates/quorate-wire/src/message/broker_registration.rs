//! BrokerRegistration, key 62, and UnregisterBroker, key 64 (KIP-631; v2 KIP-858; v3 KIP-966; v4 is as v3 but may name
//! features whose minimum is 0).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Registers a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 62, versions = 0..=4, flexible = 0..)]
pub struct BrokerRegistrationRequest {
    /// The broker id.
    pub broker_id: i32,
    /// The cluster that the broker belongs to.
    pub cluster_id: String,
    /// A random id generated each time the process starts.
    pub incarnation_id: Uuid,
    /// The node's listeners.
    pub listeners: Vec<RegisteredListener>,
    /// The supported features.
    pub features: Vec<RegisteredFeature>,
    /// The broker's rack.
    #[wire(default = Some(String::new()))]
    pub rack: Option<String>,
    /// A legacy flag for ZooKeeper migration.
    #[wire(since = 1)]
    pub is_migrating_zk_broker: bool,
    /// The broker's online log directories.
    #[wire(since = 2, ignorable)]
    pub log_dirs: Vec<Uuid>,
    /// The broker's epoch before a clean stop, or -1.
    #[wire(since = 3, default = -1, ignorable)]
    pub previous_broker_epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A listener of a broker or controller.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct RegisteredListener {
    /// The listener's name.
    pub name: String,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A feature and the inclusive range of levels that a node supports.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct RegisteredFeature {
    /// The feature's name.
    pub name: String,
    /// The lowest level.
    pub min_supported_version: i16,
    /// The highest level.
    pub max_supported_version: i16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of a broker registration, with the assigned epoch.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 62, versions = 0..=4, flexible = 0..)]
pub struct BrokerRegistrationResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The broker's epoch: the offset of its registration.
    #[wire(default = -1)]
    pub broker_epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Removes a broker's registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 64, versions = 0..=0, flexible = 0..)]
pub struct UnregisterBrokerRequest {
    /// The broker id.
    pub broker_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of removing the registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 64, versions = 0..=0, flexible = 0..)]
pub struct UnregisterBrokerResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
