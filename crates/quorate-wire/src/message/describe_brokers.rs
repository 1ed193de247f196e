//! DescribeBrokers, key 31007: the active controller's view of the brokers. Private to Quorate.

use crate::codec::{UnknownTags, Wire};

/// The dynamic config of one broker that is `true` while the broker is demoted.
#[doc(hidden)]
pub const DEMOTED_CONFIG: &str = "quorate.demoted";

/// Requests the state of the registered brokers.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31007, versions = 0..=0, flexible = 0..)]
#[non_exhaustive]
pub struct DescribeBrokersRequest {
    /// The only broker to describe, or -1 for all.
    #[wire(default = -1)]
    pub broker_id: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The brokers. It is sent once the changes that it reflects are committed.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[wire(key = 31007, versions = 0..=0, flexible = 0..)]
#[non_exhaustive]
pub struct DescribeBrokersResponse {
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// Whether the controller is configured to probe the brokers.
    pub probes_enabled: bool,
    /// The controller's `auto.leader.rebalance.enable`.
    pub auto_rebalance_enabled: bool,
    /// The false alarms of this controller since it started, for all brokers.
    pub false_fencings: i32,
    /// The number of registered brokers.
    pub broker_count: i32,
    /// Up to 10,000 brokers, by ascending id.
    pub brokers: Vec<DescribedBroker>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[non_exhaustive]
pub struct DescribedBroker {
    /// The broker id.
    pub broker_id: i32,
    /// Whether it is fenced.
    pub is_fenced: bool,
    /// Whether it has started a controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// Whether it leads only where no other in-sync replica can.
    pub is_demoted: bool,
    /// Whether the controller has a probe connection to it.
    pub is_probed: bool,
    /// The number of partitions that it leads.
    pub leaderships: i32,
    /// How many of those it still has to give up. Always 0 unless it is demoted.
    pub movable_leaderships: i32,
    /// Its latest early fencing since the controller became active.
    pub early_fencing: Option<DescribedFencing>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The fencing of a broker before its session had expired.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
#[non_exhaustive]
pub struct DescribedFencing {
    /// The stable name of the evidence: `refused`, `disconnected` or `silent`.
    pub evidence: String,
    /// The time since the fencing, in milliseconds.
    pub age_ms: i64,
    /// Whether the broker turned out to be alive.
    pub was_false: bool,
    /// The time until the broker can be fenced early again, in milliseconds.
    pub backoff_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
