//! The classification of every configuration key of Kafka 3.9 to 4.4, and of Quorate's own keys.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::LazyLock;

use quorate_core::ListenerName;

/// The effect of a key on a Quorate controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Support {
    /// The controller applies the key.
    Honoured,
    /// The key is accepted and has no effect.
    Irrelevant,
    /// The controller refuses to start unless the key is empty or has its default value.
    Unsupported,
    /// Kafka does not define the key. It is ignored with a warning.
    Unknown,
}

impl fmt::Display for Support {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Support::Honoured => "honoured",
            Support::Irrelevant => "irrelevant",
            Support::Unsupported => "unsupported",
            Support::Unknown => "unknown",
        })
    }
}

/// A row of `keys.txt`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key {
    pub(super) support: Support,
    pub(super) default: &'static str,
    pub(super) description: &'static str,
}

pub(super) const SOURCE: &str = include_str!("keys.txt");

pub(super) static TABLE: LazyLock<BTreeMap<&str, Key>> = LazyLock::new(|| {
    let mut table = BTreeMap::new();
    let mut support = Support::Unknown;
    for line in SOURCE.lines().filter(|line| !line.is_empty() && !line.starts_with(['#', '>'])) {
        match line.split(' ').next() {
            Some("[honoured]") => support = Support::Honoured,
            Some("[irrelevant]") => support = Support::Irrelevant,
            Some("[unsupported]") => support = Support::Unsupported,
            _ => {
                let mut cells = line.split('|').map(str::trim);
                let [name, default, description] = [(); 3].map(|()| cells.next().unwrap_or(""));
                let previous = table.insert(name, Key { support, default, description });
                assert!(previous.is_none(), "keys.txt lists {name} twice");
            }
        }
    }
    table
});

const LISTENER_PREFIX: &str = "listener.name.";
/// The honoured keys that Kafka also reads for each listener.
const PER_LISTENER: [&str; 2] = ["max.connections", "max.connection.creation.rate"];
/// The TLS and SASL keys that take no prefix.
const PER_NODE: [&str; 2] = [CONTROLLER_MECHANISM, "connection.failed.authentication.delay.ms"];
pub(super) const CONTROLLER_MECHANISM: &str = "sasl.mechanism.controller.protocol";
pub(super) const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";
/// The SASL mechanisms, as prefixes spell them.
pub(super) const MECHANISMS: [&str; 5] =
    ["plain", "scram-sha-256", "scram-sha-512", "oauthbearer", "gssapi"];
/// The prefixes of keys that Kafka passes on to broker and metrics plug-ins.
const PLUGIN_PREFIXES: &[&str] = &[
    "client.quota.callback.static.",
    "metrics.context.",
    "remote.log.metadata.manager.impl.prefix.",
    "rlmm.config.",
    "rsm.config.",
];

/// Returns whether Kafka or Quorate defines the key, with or without a listener prefix.
pub fn is_known(key: &str) -> bool {
    find(key).is_some()
}

/// Returns whether the key has an effect only on a listener with TLS or SASL.
pub(super) fn is_security(key: &str) -> bool {
    const STARTS: [&str; 5] =
        ["ssl.", "quorate.ssl.", "sasl.", "connections.max.reauth.", "connection.failed."];
    STARTS.iter().any(|start| base_name(key).is_some_and(|name| name.starts_with(start)))
}

/// Returns a known key without the listener name and the SASL mechanism in front of it.
pub(super) fn base_name(key: &str) -> Option<&'static str> {
    let known = |name| TABLE.get_key_value(name).map(|(name, _)| *name);
    match key.strip_prefix(LISTENER_PREFIX) {
        Some(rest) => rest.match_indices('.').find_map(|(at, _)| known(&rest[at + 1..])),
        None => known(key),
    }
}

/// Finds the row of a key, with or without its prefixes.
pub(super) fn find(key: &str) -> Option<&'static Key> {
    TABLE.get(base_name(key)?)
}

/// Returns the key that sets `key` for one listener.
pub(super) fn for_listener(listener: &ListenerName, key: &str) -> String {
    format!("{LISTENER_PREFIX}{}.{key}", listener.as_str().to_lowercase())
}

/// Classifies a key of a node that has these controller listeners.
pub(super) fn support(key: &str, listeners: &[ListenerName]) -> Support {
    let support = find(key).map_or(Support::Unknown, |key| key.support);
    if key.starts_with(LISTENER_PREFIX) {
        let lower = key.to_lowercase();
        let Some(name) = listeners.iter().find(|name| lower.starts_with(&for_listener(name, "")))
        else {
            return Support::Irrelevant;
        };
        let applies = spelling(key, name).is_some_and(|right| right == key);
        if support == Support::Honoured && !applies { Support::Unknown } else { support }
    } else if key.starts_with("config.providers.") {
        Support::Honoured
    } else if PLUGIN_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
        Support::Irrelevant
    } else {
        support
    }
}

/// Returns the spelling in which a key with the prefix of `listener` has an effect, if there is one.
pub(super) fn spelling(key: &str, listener: &ListenerName) -> Option<String> {
    let base = base_name(key).filter(|base| is_security(base) || PER_LISTENER.contains(base))?;
    let lower = key.to_lowercase();
    let mechanism = lower.strip_prefix(&for_listener(listener, ""))?.strip_suffix(base)?;
    if PER_NODE.contains(&base) {
        return Some(base.to_owned());
    }
    let takes_mechanism = (base.starts_with("sasl.") || base == "connections.max.reauth.ms")
        && ![ENABLED_MECHANISMS, "sasl.server.max.receive.size"].contains(&base);
    let Some(mechanism) = mechanism.strip_suffix('.').filter(|_| takes_mechanism) else {
        return Some(for_listener(listener, base));
    };
    let nearest = MECHANISMS.iter().min_by_key(|known| strsim::osa_distance(mechanism, known))?;
    Some(for_listener(listener, &format!("{nearest}.{base}")))
}

/// Returns the known key that is closest to a misspelt one.
pub(super) fn nearest(key: &str) -> Option<&'static str> {
    let key = key.to_lowercase();
    let limit = (key.len() / 6).clamp(1, 4);
    let candidates = TABLE.keys().filter(|known| known.len().abs_diff(key.len()) <= limit);
    let (distance, known) = candidates.map(|k| (strsim::osa_distance(&key, k), *k)).min()?;
    (distance <= limit).then_some(known)
}
