//! AlterConfigs and IncrementalAlterConfigs. Each resource is validated on its own, and the valid
//! ones are written in one batch.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_maintenance::flags;
use quorate_maintenance::plans::is_plan_key;
use quorate_wire::message::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use super::change::{self, DELETE, Edit, Mode, SET};
use super::resource::{Target, invalid_request};
use super::{loggers, plan_keys};
use crate::brokers::Brokers;
use crate::partitions::StaleElrs;
use crate::settings::resource::ResourceType;
use crate::settings::schema::MIN_INSYNC_REPLICAS;
use crate::turn::Turn;
use crate::turn::authorizer::{Access, Operation};
use crate::turn::error::{ApiError, code};
use crate::turn::records::Records;
use crate::turn::request::{Api, Responder};

type Results = Vec<AlterConfigsResourceResponse>;

/// The differences between the two APIs.
pub(crate) trait Alteration: Api {
    const REPLACES_ALL: bool;

    fn validate_only(&self) -> bool;

    /// Lists the type, name and edits of each resource.
    fn resources(&self) -> impl Iterator<Item = (i8, &str, Vec<Edit<'_>>)>;

    fn response(results: Results) -> Self::Response;
}

impl Alteration for AlterConfigsRequest {
    const REPLACES_ALL: bool = true;

    fn validate_only(&self) -> bool {
        self.validate_only
    }

    fn resources(&self) -> impl Iterator<Item = (i8, &str, Vec<Edit<'_>>)> {
        self.resources.iter().map(|resource| {
            let edits = resource.configs.iter().map(|config| Edit {
                name: &config.name,
                operation: SET,
                value: config.value.as_deref(),
            });
            (resource.resource_type, resource.resource_name.as_str(), edits.collect())
        })
    }

    fn response(responses: Results) -> AlterConfigsResponse {
        AlterConfigsResponse { responses, ..Default::default() }
    }
}

impl Alteration for IncrementalAlterConfigsRequest {
    const REPLACES_ALL: bool = false;

    fn validate_only(&self) -> bool {
        self.validate_only
    }

    fn resources(&self) -> impl Iterator<Item = (i8, &str, Vec<Edit<'_>>)> {
        self.resources.iter().map(|resource| {
            let edits = resource.configs.iter().map(|config| Edit {
                name: &config.name,
                operation: config.config_operation,
                value: config.value.as_deref(),
            });
            (resource.resource_type, resource.resource_name.as_str(), edits.collect())
        })
    }

    fn response(responses: Results) -> IncrementalAlterConfigsResponse {
        IncrementalAlterConfigsResponse { responses, ..Default::default() }
    }
}

/// Handles both APIs. A standby responds too if no resource needs the active controller.
/// `on_changed` runs after the records have been appended.
pub(crate) fn alter<R: Alteration>(
    brokers: Result<&mut Brokers, ApiError>,
    on_changed: impl FnOnce(&Turn<'_, '_>),
    turn: &mut Turn<'_, '_>,
    responder: Responder<R>,
) {
    let request = responder.request();
    let Screened { mut results, changes, levels } = screen(turn, &responder.access(turn), request);
    let is_local = changes.is_empty();
    if !is_local {
        let brokers = match brokers {
            Ok(brokers) => brokers,
            Err(error) => return responder.respond_now(turn, Err(error)),
        };
        let is_forwarded = responder.reply.envelope.is_some();
        let mode = Mode { replaces_all: R::REPLACES_ALL, is_forwarded };
        let written = match generate(turn, &changes, mode, &mut results) {
            Err(error) => Err(error),
            Ok((records, _)) if request.validate_only() => records.validate(turn),
            Ok((mut records, stale)) => {
                if stale.postpone(brokers, turn, &responder.reply) {
                    return;
                }
                records.precede_with(stale.partitions(turn.latest()));
                records.append(turn)
            }
        };
        if let Err(error) = written {
            return responder.respond(turn, Err(error));
        }
        let changed = changes.iter().filter(|(target, _)| target.kind == ResourceType::Broker);
        for broker in changed.filter_map(|(target, _)| target.name.parse().ok()) {
            brokers.update_demotion(turn, broker);
            brokers.update_draining(turn.latest(), broker);
        }
        on_changed(turn);
    }
    if !request.validate_only() {
        loggers::apply(turn, &levels);
    }
    match is_local {
        true => responder.respond_now(turn, Ok(R::response(results))),
        false => responder.respond(turn, Ok(R::response(results))),
    }
}

/// A request after the checks that need no metadata.
#[derive(Default)]
struct Screened<'a> {
    /// The results of all resources other than `changes`.
    results: Results,
    changes: Vec<(Target<'a>, Vec<Edit<'a>>)>,
    /// The valid edits of log levels.
    levels: Vec<Edit<'a>>,
}

fn screen<'a, R: Alteration>(turn: &Turn<'_, '_>, access: &Access, request: &'a R) -> Screened<'a> {
    let (mut screened, mut unique, mut levels) = (Screened::default(), BTreeMap::new(), None);
    for (number, name, edits) in request.resources() {
        let outcome = match ResourceType::from_code(number).map(|kind| Target { kind, name }) {
            None => {
                let message = format!("Unknown resource type {number}.");
                Err(ApiError::new(code::UNSUPPORTED_VERSION, message))
            }
            Some(target) if target.kind == ResourceType::Logger && !R::REPLACES_ALL => {
                let levels = levels.get_or_insert_with(|| loggers::levels(turn));
                target
                    .authorize(access, Operation::ClusterAction)
                    .and_then(|()| loggers::check(turn, levels, name, &edits))
                    .map(|()| screened.levels.extend(edits))
            }
            Some(target) => {
                unique.entry(target).and_modify(|first| *first = None).or_insert(Some(edits));
                continue;
            }
        };
        screened.results.push(result(number, name, outcome));
    }
    for (target, edits) in unique {
        let edits = match (edits, target.kind) {
            (None, _) => Err(invalid_request("Duplicate resource.")),
            (_, ResourceType::Logger) => {
                Err(invalid_request("Unexpected resource type BROKER_LOGGER."))
            }
            (Some(edits), _) => authorize::<R>(turn, access, target, &edits)
                .and_then(|()| check_values::<R>(&edits))
                .map(|()| edits),
        };
        match edits {
            Ok(edits) => screened.changes.push((target, edits)),
            error => screened.results.push(result(target.kind as i8, target.name, error)),
        }
    }
    screened
}

/// Differs from Kafka 4.4, whose controller deletes a config that is set to null (KAFKA-21785).
/// AlterConfigs deletes every config without a value by design.
fn check_values<R: Alteration>(edits: &[Edit<'_>]) -> Result<(), ApiError> {
    if R::REPLACES_ALL {
        return Ok(());
    }
    let mut with_values = edits.iter().filter(|edit| edit.operation != DELETE);
    with_values.try_for_each(|edit| edit.required_value().map(drop))
}

/// Quorate's own configs elect leaders and move partitions, so they also need those permissions.
fn authorize<R: Alteration>(
    turn: &Turn<'_, '_>,
    access: &Access,
    target: Target<'_>,
    edits: &[Edit<'_>],
) -> Result<(), ApiError> {
    target.authorize(access, Operation::AlterConfigs)?;
    if target.kind != ResourceType::Broker {
        return Ok(());
    }
    let changes = |is_selected: fn(&str) -> bool| {
        let mut stored = turn.latest().configs(target.kind as i8, target.name);
        edits.iter().any(|edit| is_selected(edit.name))
            || (R::REPLACES_ALL && stored.any(|(key, _)| is_selected(key)))
    };
    if changes(|key| {
        flags::find(key).is_some() || is_plan_key(key) || key.starts_with("quorate.heal.")
    }) {
        target.authorize(access, Operation::Alter)?;
    }
    if target.name.is_empty() && turn.requests.authorizer.is_some() && changes(is_plan_key) {
        // Exactly the values that would be stored: those of each key's last edit, if that sets it.
        let last: BTreeMap<_, _> = edits.iter().map(|edit| (edit.name, edit)).collect();
        let set = last.into_values().filter(|edit| edit.operation == SET);
        let values = set.filter_map(|edit| Some((edit.name, edit.value?)));
        plan_keys::authorize(turn.latest(), access, values)?;
    }
    Ok(())
}

fn generate(
    turn: &Turn<'_, '_>,
    changes: &[(Target<'_>, Vec<Edit<'_>>)],
    mode: Mode,
    results: &mut Results,
) -> Result<(Records, StaleElrs), ApiError> {
    let (mut records, mut cleared) = (Records::new(turn), Vec::new());
    for (target, edits) in changes {
        let updates = change::plan(turn, *target, edits, mode);
        for (name, value) in updates.iter().flatten() {
            if *name == MIN_INSYNC_REPLICAS.name && turn.latest().elr_enabled() {
                cleared.push(target.name);
            }
            records.push(MetadataRecord::Config(ConfigRecord {
                resource_type: target.kind as i8,
                resource_name: target.name.to_owned(),
                name: (*name).to_owned(),
                value: value.clone().map(Cow::into_owned),
                ..Default::default()
            }))?;
        }
        results.push(result(target.kind as i8, target.name, updates));
    }
    // The empty name of the cluster default means all topics here.
    if cleared.contains(&"") {
        cleared = vec![""];
    }
    let mut stale = StaleElrs::default();
    for topic in cleared {
        stale.add(turn.latest(), topic);
    }
    stale.topics.drain(..).try_for_each(|record| records.push(record))?;
    Ok((records, stale))
}

fn result<T>(
    resource_type: i8,
    name: &str,
    outcome: Result<T, ApiError>,
) -> AlterConfigsResourceResponse {
    let (error_code, error_message) = ApiError::fields(outcome);
    AlterConfigsResourceResponse {
        error_code,
        error_message,
        resource_type,
        resource_name: name.to_owned(),
        ..Default::default()
    }
}
