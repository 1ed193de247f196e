//! The settings that all voters should share, because a failover would otherwise change how the
//! cluster behaves. They are reported as hashes of their effective values.

use std::collections::{BTreeMap, BTreeSet};

use quorate_controller::secrets::is_secret_key;
use quorate_controller::{ControllerConfig, units};
use quorate_core::ListenerName;
use quorate_wire::message::{DescribedSetting, SharedSettings};
use sha2::{Digest, Sha256};

use super::keys;
use super::properties::{split, trim};
use super::security::is_enabled;
use crate::Config;

/// Raise it when a value gets another normal form, so that releases do not compare the two.
const REVISION: &str = "1";
const PROTOCOLS: &str = "listener.security.protocol.map";
const CLIENT_AUTH: &str = "ssl.client.auth";
const ELECTIONS: [&str; 4] = [
    "controller.quorum.election.timeout.ms",
    "controller.quorum.election.backoff.max.ms",
    "controller.quorum.fetch.timeout.ms",
    "controller.quorum.request.timeout.ms",
];
/// The keys that decide whom a listener admits, and under which principal.
const PER_LISTENER: [&str; 9] = [
    CLIENT_AUTH,
    "ssl.principal.mapping.rules",
    "ssl.enabled.protocols",
    "ssl.cipher.suites",
    keys::ENABLED_MECHANISMS,
    "sasl.kerberos.principal.to.local.rules",
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.sub.claim.name",
];
/// Keys that set one value, in order of precedence. It is reported under the first.
const SYNONYMS: [&[&str]; 4] = [
    &["log.retention.ms", "log.retention.minutes", "log.retention.hours"],
    &["log.roll.ms", "log.roll.hours"],
    &["log.roll.jitter.ms", "log.roll.jitter.hours"],
    &["log.flush.interval.ms", "log.flush.scheduler.interval.ms"],
];

impl Config {
    pub(crate) fn shared_settings(&self, cluster_id: &str) -> SharedSettings {
        let defaults = effective(|_| None);
        let mut changed = effective(|key| self.properties.get(key));
        changed.retain(|key, value| defaults.get(key) != Some(value));
        changed.extend(self.listener_settings());

        let mut settings = SharedSettings::default();
        let schema = defaults.iter().flat_map(|(key, value)| [*key, value.as_str()]);
        let listeners = PER_LISTENER.into_iter().flat_map(|key| [key, default(key)]);
        settings.schema = hash(schema.chain(listeners).chain([REVISION]));
        for (key, value) in changed {
            let mut setting = DescribedSetting {
                fingerprint: hash([cluster_id, key, &value]),
                ..Default::default()
            };
            let is_plain = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
            if is_secret_key(key) {
                // Enough to notice a mistake, and too little to confirm a guess.
                setting.fingerprint &= 0xffff;
            } else if is_plain && !synonyms(key).iter().any(|it| self.properties.is_secret(it)) {
                setting.value = Some(value);
            }
            setting.key = key.to_owned();
            settings.changed.push(setting);
        }
        settings
    }

    /// Returns one value per key, for all controller listeners that do not have its default.
    fn listener_settings(&self) -> BTreeMap<&'static str, String> {
        let (settings, mut all) = (self.properties.settings(), BTreeMap::<_, String>::new());
        let mut add = |key, name: &ListenerName, value: &str| {
            all.entry(key).or_default().extend([name.as_str(), "=", value, "\n"]);
        };
        for (name, protocol) in &self.listeners.protocols {
            add(PROTOCOLS, name, &protocol.to_string());
            let own = settings.for_listener(name.as_str());
            let with = |mechanism: &str, key: &str| {
                let is_used = protocol.has_sasl() && is_enabled(&settings, name, mechanism);
                own.for_mechanism(mechanism).get(key).filter(|_| is_used).map(str::to_owned)
            };
            for key in PER_LISTENER {
                let value = match key {
                    _ if key.starts_with("sasl.oauthbearer.") => with("OAUTHBEARER", key),
                    _ if key.starts_with("sasl.kerberos.") => with("GSSAPI", key),
                    keys::ENABLED_MECHANISMS if !protocol.has_sasl() => None,
                    "ssl.principal.mapping.rules" if protocol.has_sasl() => None,
                    _ if key.starts_with("ssl.") && !protocol.has_tls() => None,
                    CLIENT_AUTH if protocol.has_sasl() => {
                        own.get_with_listener_prefix(key).map(str::to_owned)
                    }
                    _ => own.get(key).map(str::to_owned),
                };
                let value = value.map(|text| normalize(key, &text));
                if let Some(value) = value.filter(|it| *it != normalize(key, default(key))) {
                    add(key, name, &value);
                }
            }
        }
        all
    }
}

/// Returns the normal form of each key's value, given the configured ones.
fn effective<'a>(get: impl Fn(&str) -> Option<&'a str>) -> BTreeMap<&'static str, String> {
    let has_authorizer = get("authorizer.class.name").is_some_and(|class| !class.is_empty());
    let value = |key: &'static str| {
        let is_ignored =
            !has_authorizer && matches!(key, "super.users" | "allow.everyone.if.no.acl.found");
        let keys = synonyms(key);
        let set = keys.iter().find_map(|key| Some((*key, get(key).filter(|_| !is_ignored)?)));
        let last = keys[keys.len() - 1];
        let (source, text) = set.unwrap_or((last, default(last)));
        let unit_ms = match source.rsplit('.').next() {
            Some("hours") => 3_600_000,
            Some("minutes") => 60_000,
            _ => 1,
        };
        match trim(text).parse::<i64>() {
            // Any negative time means "unlimited".
            Ok(time) if keys.len() > 1 => {
                (keys[0], time.saturating_mul(unit_ms).max(-1).to_string())
            }
            _ => (keys[0], normalize(key, text)),
        }
    };
    ControllerConfig::keys().chain(ELECTIONS).chain(super::pool::KEYS).map(value).collect()
}

fn synonyms(key: &'static str) -> Vec<&'static str> {
    SYNONYMS.into_iter().find(|keys| keys.contains(&key)).map_or(vec![key], <[_]>::to_vec)
}

fn default(key: &str) -> &'static str {
    keys::TABLE.get(key).map_or("", |row| row.default)
}

/// Removes the differences of spelling: spacing, case, and the order of a set.
fn normalize(key: &str, text: &str) -> String {
    let text = &*units::bare(key, trim(text));
    let sorted = |items: Vec<&str>| Vec::from_iter(BTreeSet::from_iter(items)).join("\n");
    match key {
        _ if is_secret_key(key) => text.to_owned(),
        "super.users" => sorted(text.split(';').map(trim).filter(|it| !it.is_empty()).collect()),
        // The order matters here, and so does a space inside a rule.
        _ if key.ends_with(".rules") || key.ends_with(".assignors") => {
            let parts = text.split(',').map(|part| match trim(part) {
                rule if rule.starts_with("RULE:") || !key.ends_with(".rules") => rule,
                "DEFAULT" => "DEFAULT",
                _ => part.trim_end(),
            });
            parts.collect::<Vec<_>>().join(",")
        }
        CLIENT_AUTH | keys::ENABLED_MECHANISMS => sorted(split(&text.to_lowercase())),
        _ => {
            let number = text.parse::<i64>().map(|it| it.to_string());
            let number = number.or_else(|_| text.parse::<f64>().map(|it| it.to_string()));
            let flag = text.to_lowercase().parse::<bool>().map(|it| it.to_string());
            number.or(flag).unwrap_or_else(|_| sorted(split(text)))
        }
    }
}

fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> i64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
        hash.update([0]);
    }
    hash.finalize().iter().take(8).fold(0, |sum, byte| sum << 8 | i64::from(*byte))
}
