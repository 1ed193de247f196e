//! ControllerRegistration, key 70 (KIP-919), and UnregisterController, key 94.

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::{RegisteredFeature, RegisteredListener};

/// Registers a controller's endpoints and supported features.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 70, versions = 0..=0, flexible = 0..)]
pub struct ControllerRegistrationRequest {
    /// The controller's node id.
    pub controller_id: i32,
    /// A random id generated each time the process starts.
    pub incarnation_id: Uuid,
    /// A legacy flag for ZooKeeper migration.
    pub zk_migration_ready: bool,
    /// The node's listeners.
    pub listeners: Vec<RegisteredListener>,
    /// The supported features.
    pub features: Vec<RegisteredFeature>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Whether the registration is committed.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 70, versions = 0..=0, flexible = 0..)]
pub struct ControllerRegistrationResponse {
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

/// Removes a controller's registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 94, versions = 0..=0, flexible = 0..)]
pub struct UnregisterControllerRequest {
    /// The controller's node id.
    pub controller_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of removing the registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 94, versions = 0..=0, flexible = 0..)]
pub struct UnregisterControllerResponse {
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
