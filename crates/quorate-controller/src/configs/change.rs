//! The change of one resource's configs: its new values, and their validation in Kafka's order.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use quorate_core::NodeId;
use quorate_maintenance::flags;
use quorate_wire::codec::MAX_STRING_LEN;

use super::resource::{Target, check_topic_name, invalid_config, invalid_request};
use super::validation::check_topic_change;
use super::{client_metrics, plan_keys};
use crate::settings::catalog::{self, Type};
use crate::settings::node::NodeConfigs;
use crate::settings::resource::{Configs, ResourceType};
use crate::settings::schema::MIN_INSYNC_REPLICAS;
use crate::settings::values::{Kind, parse_list};
use crate::settings::{groups, hash_order};
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};

pub(super) const SET: i8 = 0;
pub(super) const DELETE: i8 = 1;
pub(super) const APPEND: i8 = 2;
pub(super) const SUBTRACT: i8 = 3;

/// One operation on one config (KIP-339).
#[derive(Clone, Copy)]
pub(crate) struct Edit<'a> {
    pub(super) name: &'a str,
    pub(super) operation: i8,
    pub(super) value: Option<&'a str>,
}

/// A config and its new value. `None` removes the config.
pub(super) type Update<'a> = (&'a str, Option<Cow<'a, str>>);

/// The properties of a request that apply to all its resources.
#[derive(Clone, Copy)]
pub(super) struct Mode {
    /// Whether the configs that the request does not name are removed.
    pub(super) replaces_all: bool,
    pub(super) is_forwarded: bool,
}

/// Returns the updates to write for a resource.
pub(super) fn plan<'a>(
    turn: &'a Turn<'_, '_>,
    target: Target<'a>,
    edits: &[Edit<'a>],
    mode: Mode,
) -> Result<Vec<Update<'a>>, ApiError> {
    let old = target.stored(turn.latest());
    // Differs from Kafka: keys that Kafka 4 has removed can be deleted. Older brokers apply them.
    let mut unnamed: Configs<'_> = turn.latest().configs(target.kind as i8, target.name).collect();
    let mut updates = Vec::new();
    let edits = edits.iter().map(|edit| (edit.name, *edit));
    for (name, edit) in hash_order::collect(edits, hash_order::DEFAULT_CAPACITY) {
        let current = unnamed.remove(name);
        let value = edit.apply(target.kind, current)?;
        // A repeated value makes a broker reload the file that it names, such as a keystore.
        let is_removed_key = current.is_some() && !old.contains_key(name);
        if value.as_deref() != current || is_removed_key || target.kind == ResourceType::Broker {
            updates.push((name, value));
        }
    }
    if mode.replaces_all {
        updates.extend(unnamed.into_keys().map(|name| (name, None)));
    }
    if target.kind == ResourceType::Broker {
        plan_keys::check(turn.latest(), target.name, &mut updates).map_err(invalid_config)?;
    }

    let mut new = old.clone();
    for (name, value) in &updates {
        if target.kind == ResourceType::Broker {
            check_broker_update(turn, target, name, value.as_deref(), mode)
                .map_err(invalid_config)?;
        }
        match value {
            Some(value) if value.len() > MAX_STRING_LEN => {
                return Err(invalid_config(format!(
                    "The configuration value cannot be added because it exceeds the maximum value \
                     size of {MAX_STRING_LEN} bytes."
                )));
            }
            Some(value) => new.insert(name, value),
            None => new.remove(name),
        };
    }
    // A broker that has been unregistered can still be promoted or undrained.
    let only_clears_flag = target.kind == ResourceType::Broker
        && matches!(updates[..], [(key, None)] if old.contains_key(key) && flags::find(key).is_some());
    if !only_clears_flag {
        check_resource(turn, target, &old, &new)?;
    }
    Ok(updates)
}

impl<'a> Edit<'a> {
    /// The value of an operation that needs one.
    pub(super) fn required_value(self) -> Result<&'a str, ApiError> {
        let name = self.name;
        self.value.ok_or_else(|| invalid_request(format!("Null value not supported for : {name}")))
    }

    fn apply(
        self,
        kind: ResourceType,
        old: Option<&str>,
    ) -> Result<Option<Cow<'a, str>>, ApiError> {
        let Edit { name, operation, value } = self;
        let verb = match operation {
            SET => return Ok(value.map(Cow::Borrowed)),
            DELETE => return Ok(None),
            APPEND => "APPEND",
            SUBTRACT => "SUBTRACT",
            // A Java controller resigns here.
            _ => return Err(invalid_request(format!("Unknown operations type {operation}"))),
        };
        let has_lists = matches!(kind, ResourceType::Topic | ResourceType::Broker);
        let entry = catalog::find(kind, name).filter(|e| has_lists && e.value_type == Type::List);
        let entry = entry.ok_or_else(|| {
            invalid_config(format!("Can't {verb} to key {name} because its type is not LIST."))
        })?;
        let value = self.required_value()?;

        let old = old.or(entry.default).unwrap_or_default();
        let mut items: Vec<_> = old.split(',').filter(|item| !item.is_empty()).collect();
        // Java drops trailing empty items, but splits the empty string into one item.
        let trimmed = value.trim_end_matches(',');
        let given = trimmed.split(',').filter(|_| value.is_empty() || !trimmed.is_empty());
        if operation == APPEND {
            let mut seen: BTreeSet<_> = items.iter().copied().collect();
            items.extend(given.filter(|item| seen.insert(*item)));
        } else {
            let mut removals = BTreeMap::<_, i32>::new();
            given.for_each(|item| *removals.entry(item).or_default() += 1);
            items.retain(|item| *removals.entry(*item).and_modify(|n| *n -= 1).or_insert(-1) < 0);
        }
        Ok(Some(items.join(",").into()))
    }
}

/// Checks the broker-level keys that the controller depends on. Brokers check the others before
/// they forward a request.
fn check_broker_update(
    turn: &Turn<'_, '_>,
    target: Target<'_>,
    name: &str,
    value: Option<&str>,
    mode: Mode,
) -> Result<(), String> {
    let has_elr = turn.latest().elr_enabled();
    Err(match (name, value) {
        ("min.insync.replicas", _) if has_elr && !target.name.is_empty() => {
            format!("Broker-level {name} cannot be altered while ELR is enabled.")
        }
        ("min.insync.replicas", None) if has_elr => {
            format!("Cluster-level {name} cannot be removed while ELR is enabled.")
        }
        // Differs from Kafka, whose controller stores the text and fails when it reads it.
        (_, Some(value)) if name == MIN_INSYNC_REPLICAS.name => {
            let result = Kind::Int(i32::MIN, i32::MAX).check(name, value);
            return result.map_err(|invalid| invalid.message(name));
        }
        (_, Some(value)) if flags::find(name).is_some() => {
            return flags::check(turn.latest(), target.name, name, value);
        }
        ("cordoned.log.dirs", _) if !turn.metadata_version().supports_cordoned_directories() => {
            format!(
                "The {name} configuration value cannot be set because it requires \
                 metadata.version >= 4.3-IV0"
            )
        }
        // Only the broker knows its directories.
        ("cordoned.log.dirs", Some(value)) if !mode.is_forwarded => {
            let old = turn.latest().config(target.kind as i8, target.name, name);
            let old: BTreeSet<_> = parse_list(old.unwrap_or_default()).collect();
            if parse_list(value).all(|directory| old.contains(directory)) {
                return Ok(());
            }
            format!(
                "When updating {name} via controllers,  the new value must be a subset of the \
                 current configuration value."
            )
        }
        _ => return Ok(()),
    })
}

fn check_resource(
    turn: &Turn<'_, '_>,
    Target { kind, name }: Target<'_>,
    old: &Configs<'_>,
    new: &Configs<'_>,
) -> Result<(), ApiError> {
    use ResourceType::*;
    match (kind, name) {
        (Topic, "") => Err(invalid_request("Default topic resources are not allowed.")),
        (Topic, _) => {
            check_topic_name(name)?;
            check_topic_change(turn, old, new)?;
            turn.latest().topic_by_name(name).map(drop).ok_or_else(|| {
                let message = format!("The topic '{name}' does not exist.");
                ApiError::new(code::UNKNOWN_TOPIC_OR_PARTITION, message)
            })
        }
        (Broker, "") => Ok(()),
        (Broker | Logger, _) => check_node(turn, name),
        (ClientMetrics, "") => Err(invalid_request("Subscription name can't be empty")),
        (ClientMetrics, _) => client_metrics::check(new),
        (Group, "") => Err(invalid_request("Default group resources are not allowed.")),
        (Group, _) => groups::check(&NodeConfigs::new(turn.config, turn.latest()), new)
            .map_err(invalid_config),
    }
}

fn check_node(turn: &Turn<'_, '_>, name: &str) -> Result<(), ApiError> {
    let (latest, voters) = (turn.latest(), &turn.config.static_voters);
    match name.parse::<i32>() {
        Err(_) => Err(invalid_request("Unable to parse broker name as a base 10 number.")),
        Ok(..0) => Err(invalid_request("Invalid negative broker ID.")),
        Ok(id) if latest.broker(id).is_some() || latest.controller(id).is_some() => Ok(()),
        Ok(id) if voters.contains(&NodeId(id)) => Ok(()),
        Ok(id) => Err(ApiError::new(
            code::BROKER_ID_NOT_REGISTERED,
            format!("No node with id {id} found."),
        )),
    }
}
