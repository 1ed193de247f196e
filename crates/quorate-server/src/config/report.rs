//! Describes a configuration to the operator: its effective values, warnings and problems.

use std::path::Path;

use quorate_controller::secrets::is_secret;
use quorate_controller::units::Unit;
use quorate_core::ListenerName;
use quorate_security::JvmOptions;

use super::keys::{self, Support};
use super::listeners::Listeners;
use super::properties::{BOM, BOM_ADVICE, Properties, Value};
use super::providers::QUOTED_SETTINGS;
use super::{directories, exporters, pool};
use crate::text::{HIDDEN, escape};
use crate::{Config, Error};

/// The most unknown keys that the warning lists.
const MAX_UNKNOWN: usize = 20;
/// The most invalid values that one check reports.
const MAX_INVALID: usize = 50;

/// The effective value of one key.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Setting {
    /// The key.
    pub key: String,
    /// The value, or [`HIDDEN`] if it is secret or the key is unknown.
    pub value: String,
    /// `line N`, `--override`, `default` or `derived`, followed by any config provider variables.
    pub origin: String,
    /// The effect of the key.
    pub support: Support,
}

impl Config {
    /// Loads a configuration and lists everything in it that prevents a controller from starting.
    /// This reads the key stores, the trust stores and the JMX exporter's rule files.
    ///
    /// An invalid value is reported and replaced by its default, so that checking can continue.
    /// Do not run the returned configuration if there are errors. It is `None` if the node's
    /// identity, listeners or directories cannot be determined.
    pub fn check(file: &Path, overrides: &[(&str, &str)]) -> (Option<Config>, Vec<Error>) {
        let mut properties = match Properties::read(file, overrides) {
            Ok(properties) => properties,
            Err(error) => return (None, vec![error]),
        };
        let mut errors = Vec::new();
        while errors.len() < MAX_INVALID {
            let error = match Config::new(&properties) {
                Ok(mut config) => {
                    errors.extend(config.problems());
                    errors.extend(config.jvm_problems());
                    // The stores would report an unresolved variable or an invalid value again.
                    if errors
                        .iter()
                        .all(|error| !error.key.as_deref().is_some_and(keys::is_security))
                    {
                        errors.extend(config.check_security());
                    }
                    match config.jmx_exporters(&JvmOptions::current()) {
                        Ok(all) => config
                            .warnings
                            .extend(all.iter().flat_map(|it| it.format.warnings()).cloned()),
                        Err(error)
                            if !errors.iter().any(|it| it.key.is_some() && it.key == error.key) =>
                        {
                            errors.push(error)
                        }
                        Err(_) => {}
                    }
                    return (Some(config), errors);
                }
                Err(error) => error,
            };
            let optional = error.key.as_deref().filter(|key| !is_essential(key));
            let removed = optional.and_then(|key| properties.values.remove(key));
            // These keys depend on each other, so the rest would cause false messages.
            if optional.is_some_and(|key| pool::KEYS.contains(&key)) {
                properties.values.retain(|key, _| !pool::KEYS.contains(&key.as_str()));
            }
            errors.push(error);
            if removed.is_none() {
                break;
            }
        }
        errors.extend(unsupported(&properties, None));
        (None, errors)
    }

    /// Lists the reasons that Quorate cannot run a configuration that is valid for Kafka.
    pub(super) fn problems(&self) -> Vec<Error> {
        let properties = &self.properties;
        let mut problems = Vec::new();
        if self.broker || !self.controller {
            let what = "is not supported: Quorate runs only the controller role";
            problems.push(properties.bad("process.roles", what).next(
                "keep the broker on Apache Kafka, and run Quorate as a separate node with \
                 process.roles=controller and its own node.id and directory",
            ));
        }
        problems.extend(unsupported(properties, Some(&self.listeners)));
        problems.extend(self.unresolved_security_keys());
        problems.extend(self.controller_problems());
        problems.extend(self.strimzi_reporter().err());
        problems
    }

    /// Lists the keys that are set and the defaults of the other honoured keys, sorted by key.
    pub fn settings(&self) -> Vec<Setting> {
        let mut settings = std::collections::BTreeMap::new();
        let mut set = |key: &str, value: &str, origin: &str| {
            let support = match keys::support(key, &self.listeners.names) {
                Support::Honoured if keys::is_security(key) && !self.uses_security_key(key) => {
                    Support::Irrelevant
                }
                Support::Unsupported if is_for_brokers(key, value, Some(&self.listeners)) => {
                    Support::Irrelevant
                }
                support => support,
            };
            let setting =
                Setting { key: key.into(), value: value.into(), origin: origin.into(), support };
            settings.insert(key.to_owned(), setting);
        };
        for (name, key) in keys::TABLE.iter().filter(|(_, key)| key.support == Support::Honoured) {
            if !keys::is_security(name) {
                set(name, key.default, "default");
            }
        }
        let properties = &self.properties;
        for (key, value) in properties.values.iter().filter(|(k, v)| is_printable(k, v)) {
            let is_provider = key.starts_with("config.providers.")
                && QUOTED_SETTINGS
                    .iter()
                    .any(|setting| key.ends_with(setting) && !is_secret(setting, &value.text));
            if !is_provider && (properties.is_secret(key) || !keys::is_known(key)) {
                set(key, HIDDEN, &origin(value));
            } else {
                let from = value.template.as_ref().map(|template| format!(", from {template}"));
                let origin = origin(value) + &from.unwrap_or_default();
                set(key, properties.get(key).unwrap_or(""), &origin);
            }
        }
        let directory = self.metadata_dir.to_string_lossy();
        if properties.get("metadata.log.dir") != Some(&directory)
            && !directories::KEYS.iter().any(|key| properties.is_secret(key))
        {
            set("metadata.log.dir", &directory, "derived");
        }
        if properties.get("node.id").is_none() {
            set("node.id", &self.node.to_string(), "derived");
        }
        if properties.get("advertised.listeners").is_none() {
            let endpoints = self.listeners.endpoints();
            let list: Vec<_> =
                endpoints.iter().map(|(name, at)| format!("{name}://{at}")).collect();
            set("advertised.listeners", &list.join(","), "derived");
        }
        settings.into_values().collect()
    }
}

/// Returns whether replacing the key by its default would cause misleading errors.
fn is_essential(key: &str) -> bool {
    const KEYS: [&str; 6] = [
        "process.roles",
        "node.id",
        "listeners",
        "controller.listener.names",
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
    ];
    KEYS.contains(&key) || directories::KEYS.contains(&key)
}

/// Returns whether Strimzi gives this class to all nodes although only brokers need it.
fn is_for_brokers(key: &str, class: &str, listeners: Option<&Listeners>) -> bool {
    match (keys::base_name(key), class) {
        (Some("client.quota.callback.class"), "io.strimzi.kafka.quotas.StaticQuotaCallback") => {
            true
        }
        // It differs from Kafka's builder only after a SASL login.
        (
            Some("principal.builder.class"),
            "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        ) => listeners.is_none_or(|it| !it.protocols.values().any(|protocol| protocol.has_sasl())),
        _ => false,
    }
}

/// `listeners` is `None` if they are invalid.
fn unsupported(properties: &Properties, listeners: Option<&Listeners>) -> Vec<Error> {
    let names = listeners.map_or(&[][..], |listeners| &listeners.names);
    let classes = properties.values.keys().filter_map(|name| {
        let key = keys::find(name)?;
        let refused = keys::support(name, names) == Support::Unsupported
            && properties.list(name).iter().any(|class| *class != key.default)
            && !is_for_brokers(name, properties.get(name)?, listeners);
        refused.then(|| {
            let effect = key.description;
            properties
                .bad(name, "is not supported: Quorate cannot load Java classes")
                .next(format!("keep Apache Kafka's controllers, or remove the key. {effect}"))
        })
    });
    classes.collect()
}

fn origin(value: &Value) -> String {
    value.line.map_or("--override".to_owned(), |line| format!("line {line}"))
}

/// Returns whether a key can be printed. Each further line of a multi-line secret without
/// backslashes parses as a key, so an unknown key must look like `dotted.name=value`.
fn is_printable(key: &str, value: &Value) -> bool {
    let is_plain = key.bytes().all(|c| c.is_ascii_alphanumeric() || b"._-".contains(&c));
    let has_value = !value.text.trim_matches(['=', ' ']).is_empty();
    key.len() <= 120 && (keys::is_known(key) || (is_plain && key.contains('.') && has_value))
}

/// Warns of delays that an ordinary restart outlasts. They were probably meant as seconds.
fn short_delays(properties: &Properties) -> impl Iterator<Item = String> {
    let delays = [
        ("quorate.broker.heal.after.ms", 300_000, "move all replicas off a broker", "1h"),
        (pool::DELAY, 120_000, "replace a voter", "5m"),
    ];
    delays.into_iter().filter_map(|(key, least, effect, usual)| {
        let text = properties.get(key).filter(|_| !properties.is_secret(key))?;
        let ms = Unit::Milliseconds.parse(text).filter(|ms| (1..least).contains(ms))?;
        Some(format!(
            "{key} is only {} s, so an ordinary restart can {effect}; use a value such as {usual}",
            ms as f64 / 1e3
        ))
    })
}

/// Returns warnings about lines that probably do not have the intended effect.
pub(super) fn warnings(properties: &Properties, listeners: &[ListenerName]) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut unknown = Vec::new();
    for (key, value) in &properties.values {
        match key.strip_prefix(BOM) {
            Some(rest) if rest.is_empty() || rest.starts_with(['#', '!']) => {}
            Some(_) if value.line == Some(1) => warnings.push(BOM_ADVICE.to_owned()),
            _ if keys::support(key, listeners) == Support::Unknown => unknown.push((key, value)),
            _ => {}
        }
    }
    let suggest = |key: &str, value: &Value| {
        let respelt = listeners.iter().find_map(|name| keys::spelling(key, name));
        let respelt = respelt.filter(|_| is_printable(key, value));
        respelt.or_else(|| keys::nearest(key).map(str::to_owned))
    };
    let describe = |&(key, value): &(&String, &Value)| match suggest(key, value) {
        Some(near) => format!("{key} (did you mean {near}?)"),
        None if is_printable(key, value) => key.clone(),
        None => format!("the key from {}", origin(value)),
    };
    let mut names: Vec<String> = unknown.iter().take(MAX_UNKNOWN).map(describe).collect();
    if unknown.len() > MAX_UNKNOWN {
        names.push(format!("and {} more", unknown.len() - MAX_UNKNOWN));
    }
    if !names.is_empty() {
        warnings.push(format!("unknown keys are ignored: {}", names.join(", ")));
    }
    for (name, key) in keys::TABLE.iter().filter(|(_, key)| key.support == Support::Irrelevant) {
        if !key.description.is_empty() && !properties.list(name).is_empty() {
            let effect = key.description;
            warnings.push(format!("{name} is ignored: Quorate loads no Java classes; {effect}"));
        }
    }
    warnings.extend(short_delays(properties));
    warnings.extend(exporters::warnings(properties));
    warnings.extend(properties.providers.warnings());
    for key in directories::KEYS {
        let path = properties.get(key).unwrap_or("");
        if path.starts_with(['"', '\'', '~']) || path.contains(" #") || path.contains('$') {
            warnings.push(format!(
                "{key} is used literally: quotes, ~, $ and trailing comments are part of the path"
            ));
        }
    }
    let file = properties.file.display();
    warnings.iter().map(|warning| escape(&format!("{file}: {warning}")).into_owned()).collect()
}
