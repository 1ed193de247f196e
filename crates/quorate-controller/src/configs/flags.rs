//! Quorate's own dynamic configs of one broker. Kafka stores and ignores them.

use quorate_metadata::{BROKER_RESOURCE, Metadata};
use quorate_wire::message::DEMOTED_CONFIG;

use super::values::parse_bool;

/// A boolean config. Changing one needs ALTER on the cluster, because it directs partitions.
pub(crate) struct Flag {
    pub(crate) key: &'static str,
    /// The audit log's verbs for clearing and for setting it.
    pub(crate) verbs: [&'static str; 2],
}

/// The broker leads only where no other in-sync replica can.
pub(crate) const DEMOTED: Flag = Flag { key: DEMOTED_CONFIG, verbs: ["promoting", "demoting"] };
/// The broker gets no new replicas, unless a client names it.
pub(crate) const DRAINING: Flag =
    Flag { key: "quorate.draining", verbs: ["undraining", "draining"] };

pub(crate) fn find(key: &str) -> Option<Flag> {
    [DEMOTED, DRAINING].into_iter().find(|flag| flag.key == key)
}

impl Flag {
    pub(crate) fn is_set(&self, metadata: &Metadata, broker: i32) -> bool {
        metadata.config(BROKER_RESOURCE, &broker.to_string(), self.key).and_then(parse_bool)
            == Some(true)
    }
}

/// Validates a new value of a flag for the broker resource with this name.
pub(super) fn check(metadata: &Metadata, name: &str, key: &str, value: &str) -> Result<(), String> {
    let broker = name.parse().ok().and_then(|id| metadata.broker(id));
    if broker.is_none_or(|broker| broker.id().to_string() != name) {
        return Err(format!("{key} can only be set for the id of one registered broker."));
    }
    parse_bool(value).map(drop).ok_or_else(|| format!("{key} must be true or false."))
}
