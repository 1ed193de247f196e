//! Brokers: types 0, 1, 7, 8 and 17 (KIP-631; log directories KIP-858, cordoned ones KIP-1066).

use crate::codec::{UnknownTags, Uuid, Wire};
use crate::message::{RegisteredFeature, RegisteredListener};

/// Registers or re-registers a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 0, versions = 0..=4, flexible = 0..)]
pub struct RegisterBrokerRecord {
    /// The broker id.
    pub broker_id: i32,
    /// A legacy flag for ZooKeeper migration.
    #[wire(since = 2)]
    pub is_migrating_zk_broker: bool,
    /// A random id generated each time the process starts.
    pub incarnation_id: Uuid,
    /// The broker's epoch: the offset of its registration.
    pub broker_epoch: i64,
    /// The node's listeners.
    pub end_points: Vec<RegisteredListener>,
    /// The supported features.
    pub features: Vec<RegisteredFeature>,
    /// The broker's rack.
    #[wire(default = Some(String::new()))]
    pub rack: Option<String>,
    /// Whether the broker is fenced.
    #[wire(default = true)]
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    #[wire(since = 1)]
    pub in_controlled_shutdown: bool,
    /// The broker's online log directories.
    #[wire(since = 3, tag = 0)]
    pub log_dirs: Vec<Uuid>,
    /// Log directories that accept no new replicas; null if not reported.
    #[wire(since = 4, tag = 1)]
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Removes a broker's registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 1, versions = 0..=0, flexible = 0..)]
pub struct UnregisterBrokerRecord {
    /// The broker id.
    pub broker_id: i32,
    /// The broker's epoch: the offset of its registration.
    pub broker_epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Fences a broker, which makes it ineligible to lead a partition or join an ISR.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 7, versions = 0..=0, flexible = 0..)]
pub struct FenceBrokerRecord {
    /// The broker id.
    pub id: i32,
    /// The broker epoch.
    pub epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Unfences a broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 8, versions = 0..=0, flexible = 0..)]
pub struct UnfenceBrokerRecord {
    /// The broker id.
    pub id: i32,
    /// The broker epoch.
    pub epoch: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// Updates a broker's registration.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 17, versions = 0..=3, flexible = 0..)]
pub struct BrokerRegistrationChangeRecord {
    /// The broker id.
    pub broker_id: i32,
    /// The broker's epoch: the offset of its registration.
    pub broker_epoch: i64,
    /// 1 to fence, -1 to unfence, 0 for no change.
    #[wire(tag = 0)]
    pub fenced: i8,
    /// 1 to enter controlled shutdown, 0 for no change.
    #[wire(since = 1, tag = 1)]
    pub in_controlled_shutdown: i8,
    /// The online log directories; empty for no change.
    #[wire(since = 2, tag = 2)]
    pub log_dirs: Vec<Uuid>,
    /// Log directories that accept no new replicas; null for no change.
    #[wire(since = 3, tag = 3)]
    pub cordoned_log_dirs: Option<Vec<Uuid>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
