//! DescribeBrokers, key 31007: the active controller's view of the brokers. Private to Quorate.

use crate::codec::{UnknownTags, Wire};

/// The dynamic config of one broker that is `true` while the broker is demoted.
pub const DEMOTED_CONFIG: &str = "quorate.demoted";

/// The condition of a broker that has sent no current heartbeat to the active controller.
pub const UNKNOWN_CONDITION: &str = "unknown";

/// Requests the state of the registered brokers.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 31007, versions = 0..=0, flexible = 0..)]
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
    /// Up to 10,000 brokers, by ascending id. Retired brokers are the first to be left out.
    pub brokers: Vec<DescribedBroker>,
    /// Absent if one broker was requested, and in older releases.
    #[wire(tag = 0)]
    pub health: Option<ClusterHealth>,
    /// Up to 1,000 links that were broken for long, and have not been seen to work since. Absent
    /// up to 0.1.5.
    #[wire(tag = 1)]
    pub broken_links: Option<Vec<BrokenLink>>,
    /// The controller's own `min.insync.replicas`, or -1 up to 0.1.5.
    #[wire(tag = 2, default = -1)]
    pub own_min_isr: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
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
    /// A partition, as `TOPIC-INDEX`, that would be below its minimum ISR without this broker, or
    /// empty. It is set for one broker whose early fencing that partition prevents.
    #[wire(tag = 0)]
    pub needed_by: String,
    /// The partitions that would take no writes without this broker, as `can-stop` finds them.
    #[wire(tag = 1)]
    pub critical: Option<PartitionCount>,
    /// Whether it is marked to get no new replicas.
    #[wire(tag = 2)]
    pub is_draining: bool,
    /// The number of its replicas, or -1 if that is not known.
    #[wire(tag = 3, default = -1)]
    pub replicas: i32,
    /// Its `broker.rack`, or empty. Absent up to 0.1.3.
    #[wire(tag = 4)]
    pub rack: String,
    /// The name of its condition, such as `fit` or `stalled`. Absent up to 0.1.4.
    #[wire(tag = 5)]
    pub condition: String,
    /// If it is demoted, the leaderships that it keeps because their successors would not work.
    #[wire(tag = 6)]
    pub kept: Vec<KeptLeaderships>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The replication from one broker to another.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct BrokenLink {
    /// The broker that led.
    pub leader: i32,
    /// The broker that it has dropped from its ISRs.
    pub follower: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The partitions that a demoted broker keeps, because their successor does not work.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct KeptLeaderships {
    /// The fault of that successor, in words.
    pub reason: String,
    /// The partitions.
    pub partitions: PartitionCount,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A number of partitions, with examples.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct PartitionCount {
    /// The number of partitions.
    pub count: i32,
    /// A few of those, as `TOPIC-INDEX`.
    pub examples: Vec<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The fencing of a broker before its session had expired.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedFencing {
    /// The stable name of the evidence: `refused`, `disconnected`, `silent` or `stalled`.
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

/// A controller's report of broker and topic faults. Every list is bounded.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct ClusterHealth {
    /// The number of partitions.
    pub partitions: i32,
    /// The number of partitions without a leader.
    pub offline_count: i32,
    /// A few of those, as `TOPIC-INDEX`.
    pub offline: Vec<String>,
    /// The brokers that could lead these few without a loss of data.
    pub awaited_brokers: Vec<i32>,
    /// The number of topics whose retention a recovery has suspended.
    pub suspended_count: i32,
    /// A few of those.
    pub suspended: Vec<String>,
    /// The fenced brokers that have replicas, and have failed or have long been stopped. A standby
    /// sees no heartbeats, so it also lists those that are starting after a crash.
    pub down: Vec<i32>,
    /// The fenced brokers that have replicas, and have recently shut down in an orderly way.
    pub stopped: Vec<i32>,
    /// The fenced brokers that send heartbeats.
    pub starting: Vec<i32>,
    /// The other fenced brokers, which have no replicas.
    pub unused: Vec<i32>,
    /// The rejections that still matter.
    pub rejections: Vec<DescribedRejection>,
    /// The partitions in `offline` that have no candidate, although all their brokers are unfenced.
    #[wire(tag = 0)]
    pub without_candidate: Vec<String>,
    /// The partitions that have a leader, but reject `acks=all` writes. Absent until counted.
    #[wire(tag = 1)]
    pub under_min_isr: Option<PartitionCount>,
    /// The plan of partition moves. Absent if this controller would not execute one.
    #[wire(tag = 2)]
    pub moves: Option<super::DescribedPlan>,
    /// The partitions that have a leader, but lack an in-sync replica that no reassignment is
    /// adding. Absent until counted, and up to 0.1.3.
    #[wire(tag = 3)]
    pub under_replicated: Option<PartitionCount>,
    /// The findings about single brokers. They were checked if `under_replicated` is present.
    #[wire(tag = 4)]
    pub alarms: Vec<super::DescribedAlarm>,
    /// The writable partitions with three or more replicas that have only one in sync. Absent until
    /// counted, and up to 0.1.4.
    #[wire(tag = 5)]
    pub single_copy: Option<PartitionCount>,
    /// The number of replicated partitions whose minimum ISR no dynamic config sets.
    #[wire(tag = 6)]
    pub unknown_min_isr: i32,
    /// Facts that are no fault. They are untrusted text.
    #[wire(tag = 7)]
    pub information: Vec<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The latest of a node's requests that a controller has refused for one reason.
#[derive(Clone, Debug, PartialEq, Eq, Wire)]
pub struct DescribedRejection {
    /// The id that the sender claims, or -1 for a failed login.
    pub node_id: i32,
    /// One of this type's constants.
    pub reason: String,
    /// The sender's address, and its principal or the error. It is untrusted text.
    pub detail: String,
    /// The time since the rejection, in milliseconds.
    pub age_ms: i64,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

impl DescribedRejection {
    /// TLS or SASL failed.
    pub const UNAUTHENTICATED: &str = "unauthenticated";
    /// The authorizer denied the request.
    pub const UNAUTHORIZED: &str = "unauthorized";
    /// The sender has another cluster id.
    pub const CLUSTER_ID: &str = "cluster-id";
    /// The sender does not support the level of a feature.
    pub const UNSUPPORTED: &str = "unsupported";
    /// Another process has a session with this id.
    pub const DUPLICATE: &str = "duplicate";
    /// The sender's registration was replaced or removed.
    pub const UNREGISTERED: &str = "unregistered";
    /// The registration is invalid for another reason.
    pub const INVALID: &str = "invalid";

    /// Describes a rejection that has just happened, and shortens the detail.
    pub fn new(node_id: i32, reason: &str, from: std::net::IpAddr, detail: &str) -> Self {
        let detail: String = detail.chars().take(255).collect();
        let detail = format!("from {}: {detail}", from.to_canonical());
        DescribedRejection { node_id, reason: reason.to_owned(), detail, ..Default::default() }
    }
}
