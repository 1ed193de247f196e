//! Validation of group configs (KIP-848, KIP-932, KIP-1071), with Kafka's messages.

use std::collections::BTreeSet;

use quorate_metadata::values::trim;

use super::catalog::{self, Entry};
use super::node::NodeConfigs;
use super::resource::{Configs, ResourceType};
use super::values::{Invalid, Kind, parse_int, parse_list};

pub(crate) const ASSIGNOR: &str = "streams.assignor.name";
const ASSIGNORS: &str = "group.streams.assignors";
const TAGS: &str = "streams.rack.aware.assignment.tags";
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The configs with a broker-level minimum or maximum, in the order of Kafka's checks.
const BOUNDED: [&str; 15] = [
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.assignment.interval.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
    "streams.num.standby.replicas",
    "streams.assignment.interval.ms",
    "streams.task.offset.interval.ms",
    "streams.num.warmup.replicas",
];

/// Lists the broker-level keys that validation reads.
pub(crate) fn static_keys() -> impl Iterator<Item = &'static str> {
    let entries = BOUNDED.map(|name| [bound(name, "min"), bound(name, "max"), synonym(name)]);
    entries.into_iter().flatten().flatten().map(|entry| entry.name).chain([ASSIGNORS])
}

/// Checks the value of one of the [`static_keys`].
pub(crate) fn check_static(key: &str, value: &str) -> Result<(), String> {
    let entry = catalog::find(ResourceType::Broker, key);
    entry.map_or(Ok(()), |entry| entry.check(value)).map_err(|invalid| invalid.reason)
}

/// Finds the broker-level config that sets the default of a group config.
pub(crate) fn synonym(name: &str) -> Option<&'static Entry> {
    match name {
        ASSIGNOR => catalog::find(ResourceType::Broker, ASSIGNORS),
        _ => catalog::find(ResourceType::Broker, &format!("group.{name}")),
    }
}

fn bound(name: &str, side: &str) -> Option<&'static Entry> {
    let (protocol, rest) = name.split_once('.')?;
    let key = format!("group.{protocol}.{side}.{}", rest.trim_start_matches("num."));
    catalog::find(ResourceType::Broker, &key)
}

/// Checks all configs of a group.
pub(crate) fn check(node: &NodeConfigs<'_>, configs: &Configs<'_>) -> Result<(), String> {
    if let Some(name) = ResourceType::Group.unknown_name(configs) {
        return Err(format!("Unknown group config name: {name}"));
    }
    let mut seen = BTreeSet::new();
    if configs.get(TAGS).is_some_and(|tags| !parse_list(tags).all(|tag| seen.insert(tag))) {
        return Err(format!("{TAGS} must not contain duplicate tag keys."));
    }
    for entry in catalog::entries(ResourceType::Group) {
        if let Some(value) = configs.get(entry.name) {
            check_value(entry, value).map_err(|invalid| invalid.message(entry.name))?;
        }
    }
    let own = |name: &str| parse_int(configs.get(name)?);
    let of_node = |entry: Option<&Entry>| parse_int(node.get(entry?.name)?);
    for name in BOUNDED {
        let Some(value) = own(name) else { continue };
        return Err(match (of_node(bound(name, "min")), of_node(bound(name, "max"))) {
            (Some(min), Some(max)) if !(min..=max).contains(&value) => {
                format!("{name} must be in the range {min} to {max} inclusive.")
            }
            (Some(min), _) if value < min => {
                format!("{name} must be greater than or equal to {min}")
            }
            (_, Some(max)) if value > max => format!("{name} must be less than or equal to {max}"),
            _ => continue,
        });
    }
    if let Some(name) = configs.get(ASSIGNOR) {
        check_assignor(node, trim(name))?;
    }
    for protocol in ["consumer", "share", "streams"] {
        let session = format!("{protocol}.session.timeout.ms");
        let heartbeat = format!("{protocol}.heartbeat.interval.ms");
        let value = |name| own(name).or_else(|| of_node(synonym(name)));
        if own(&session).or(own(&heartbeat)).is_some() && value(&session) <= value(&heartbeat) {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
    }
    if configs.get(DEAD_LETTER_TOPIC).is_some_and(|name| trim(name).starts_with("__")) {
        return Err(format!("{DEAD_LETTER_TOPIC}: DLQ topic name must not start with '__'"));
    }
    Ok(())
}

fn check_assignor(node: &NodeConfigs<'_>, name: &str) -> Result<(), String> {
    let known: Vec<_> = parse_list(node.get(ASSIGNORS).unwrap_or_default()).collect();
    // Only Java can find out the name of an assignor that is given as a class.
    if known.iter().any(|assignor| *assignor == name || assignor.contains('.')) {
        return Ok(());
    }
    Err(format!(
        "{ASSIGNOR} '{name}' is not a registered task assignor. Registered assignors are: [{}].",
        known.join(", ")
    ))
}

fn check_value(entry: &Entry, text: &str) -> Result<(), Invalid> {
    let (name, value) = (entry.name, trim(text));
    match name {
        "share.isolation.level" => {
            Kind::OneOf(&["read_committed", "read_uncommitted"]).check(name, text)
        }
        "share.auto.offset.reset" => {
            let nanos = value.strip_prefix("by_duration:").and_then(parse_duration);
            if matches!(value, "earliest" | "latest") || nanos.is_some_and(|nanos| nanos >= 0) {
                return Ok(());
            }
            let reason = format!(
                "Invalid value `{value}` for configuration {name}. The value must be either \
                 'earliest', 'latest' or of the format 'by_duration:<PnDTnHnMn.nS>'."
            );
            Err(Invalid::new(value, reason))
        }
        _ => entry.check(text),
    }
}

/// Parses the syntax of `java.time.Duration` into nanoseconds. Unlike ISO 8601, it has no years,
/// months or weeks, and every part can have a sign.
fn parse_duration(text: &str) -> Option<i128> {
    let text = text.to_ascii_uppercase();
    let body = text.strip_prefix(['+', '-']).unwrap_or(&text).strip_prefix('P')?;
    let (days, mut time) = body.split_once('T').unwrap_or((body, ""));
    let (mut parts, mut nanos) = (Vec::new(), 0);
    if !days.is_empty() {
        parts.push((days.strip_suffix('D')?, 86_400));
    }
    for (unit, seconds) in [('H', 3600), ('M', 60)] {
        if let Some((number, rest)) = time.split_once(unit) {
            parts.push((number, seconds));
            time = rest;
        }
    }
    let sign = |text: &str| if text.starts_with('-') { -1 } else { 1 };
    if !time.is_empty() {
        let number = time.strip_suffix('S')?;
        let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
        let fraction = format!("0{fraction:0<9}").parse().ok().filter(|_| fraction.len() <= 9);
        nanos = fraction.map(|fraction: i128| sign(whole) * fraction)?;
        parts.push((whole, 1));
    }
    let seconds = parts.iter().rev().try_fold(0i64, |sum, (number, unit)| {
        sum.checked_add(number.parse::<i64>().ok()?.checked_mul(*unit)?)
    })?;
    let is_valid = !parts.is_empty() && !body.ends_with('T') && seconds > i64::MIN;
    is_valid.then(|| sign(&text) * (i128::from(seconds) * 1_000_000_000 + nanos))
}
