//! Stored configs that an older Kafka release accepted, and that Kafka 4.4 does not.

use std::collections::BTreeMap;

use quorate_metadata::Metadata;

use crate::settings::resource::ResourceType;
use crate::settings::{catalog, schema};

/// The most resources that a message names.
const MAX_NAMED: usize = 3;

/// One config key with one fault, on any number of resources. It has no values, which may be secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutdatedConfig {
    /// Whether the value is invalid. Otherwise the key is unknown.
    pub is_invalid: bool,
    /// The key, the resources and the consequence.
    pub message: String,
    /// The next step for an operator.
    pub next_step: &'static str,
}

/// Lists the stored keys that can no longer be set, and the values that brokers reject.
pub fn outdated_configs(metadata: &Metadata) -> Vec<OutdatedConfig> {
    use ResourceType::*;
    let mut found = Vec::new();
    for (kind, noun) in
        [(Topic, "topic"), (Broker, "broker"), (ClientMetrics, "subscription"), (Group, "group")]
    {
        let mut resources = BTreeMap::<_, Vec<_>>::new();
        for resource in metadata.config_resources(kind as i8) {
            for (key, value) in metadata.configs(kind as i8, resource) {
                let checked = match (kind, catalog::find(kind, key), schema::find(key)) {
                    (Topic, _, Some(definition)) => definition.kind.check(key, value),
                    (Broker, Some(entry), _) => entry.check(value),
                    // Plug-ins define further broker configs.
                    (Broker, None, _) | (_, Some(_), _) => Ok(()),
                    (_, None, _) => {
                        resources.entry((key, None)).or_default().push(resource);
                        continue;
                    }
                };
                if let Err(invalid) = checked {
                    resources.entry((key, Some(invalid.reason))).or_default().push(resource);
                }
            }
        }
        for ((key, reason), resources) in resources {
            let owners = name_some(noun, &resources);
            found.push(describe(kind, key, &owners, reason));
        }
    }
    found
}

fn describe(kind: ResourceType, key: &str, owners: &str, reason: Option<String>) -> OutdatedConfig {
    let Some(reason) = reason else {
        return OutdatedConfig {
            is_invalid: false,
            message: format!(
                "{key} is stored for {owners}, but Kafka 4.4 has no such config, so it can be \
                 deleted but not changed once a broker has Kafka 4"
            ),
            next_step: "delete it with kafka-configs.sh once no broker depends on it",
        };
    };
    let effect = match kind {
        ResourceType::Topic => "a Kafka 4.4 broker with such a topic does not start",
        _ => "a Kafka 4.4 broker does not accept it",
    };
    OutdatedConfig {
        is_invalid: true,
        message: format!("{key} has an invalid value for {owners} ({reason}); {effect}"),
        next_step: "correct or delete it with kafka-configs.sh before you upgrade the brokers",
    }
}

fn name_some(noun: &str, resources: &[&str]) -> String {
    let named = resources.iter().take(MAX_NAMED);
    let named: Vec<_> =
        named.map(|name| if name.is_empty() { "<default>" } else { name }).collect();
    match resources.len() {
        1 => format!("{noun} {}", named[0]),
        2..=MAX_NAMED => format!("{noun}s {}", named.join(", ")),
        count => format!("{noun}s {} and {} more", named.join(", "), count - MAX_NAMED),
    }
}
