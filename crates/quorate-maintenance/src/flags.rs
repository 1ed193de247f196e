//! Quorate's own dynamic configs of one broker. Kafka stores and ignores them.

use quorate_metadata::values::parse_bool;
use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_wire::message::DEMOTED_CONFIG;

/// A boolean config. Changing one needs ALTER on the cluster, because it directs partitions.
pub struct Flag {
    /// The name of the config.
    pub key: &'static str,
    /// The audit log's verbs for clearing and for setting it.
    pub verbs: [&'static str; 2],
}

/// The broker leads only where no other in-sync replica can.
pub const DEMOTED: Flag = Flag { key: DEMOTED_CONFIG, verbs: ["promoting", "demoting"] };
/// The broker gets no new replicas, unless a client names it.
pub const DRAINING: Flag = Flag { key: "quorate.draining", verbs: ["undraining", "draining"] };

/// Returns the flag with this name.
pub fn find(key: &str) -> Option<Flag> {
    [DEMOTED, DRAINING].into_iter().find(|flag| flag.key == key)
}

impl Flag {
    /// Returns whether the broker has the value `true`.
    pub fn is_set(&self, metadata: &Metadata, broker: i32) -> bool {
        metadata.config(BROKER_RESOURCE, &broker.to_string(), self.key).and_then(parse_bool)
            == Some(true)
    }
}

/// Validates a new value of a flag for the broker resource with this name.
pub fn check(metadata: &Metadata, name: &str, key: &str, value: &str) -> Result<(), String> {
    let broker = name.parse().ok().and_then(|id| metadata.broker(id));
    if broker.is_none_or(|broker| broker.id().to_string() != name) {
        return Err(format!("{key} can only be set for the id of one registered broker."));
    }
    parse_bool(value).map(drop).ok_or_else(|| format!("{key} must be true or false."))
}

/// Returns whether an operator has demoted a broker.
pub fn is_demoted(metadata: &Metadata, broker: i32) -> bool {
    DEMOTED.is_set(metadata, broker)
}
