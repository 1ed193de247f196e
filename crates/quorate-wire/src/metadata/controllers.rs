//! Controllers: types 27 (KIP-919) and 29.

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::{RegisteredFeature, RegisteredListener};

/// Registers a controller's endpoints and supported features.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 27, versions = 0..=0, flexible = 0..)]
pub struct RegisterControllerRecord {
    /// The controller's node id.
    pub controller_id: i32,
    /// A random id generated each time the process starts.
    pub incarnation_id: Uuid,
    /// A legacy flag for ZooKeeper migration.
    pub zk_migration_ready: bool,
    /// The node's listeners.
    pub end_points: Vec<RegisteredListener>,
    /// The supported features.
    pub features: Vec<RegisteredFeature>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Removes a controller's registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 29, versions = 0..=0, flexible = 0..)]
pub struct UnregisterControllerRecord {
    /// The controller's node id.
    pub controller_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
