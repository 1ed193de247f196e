//! The BROKER_LOGGER resource (KIP-412): the log levels of the node that receives the request.

use std::collections::BTreeMap;

use super::change::{APPEND, DELETE, Edit, SET, SUBTRACT};
use super::resource::{invalid_config, invalid_request};
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::ApiError;

const LEVELS: [&str; 6] = ["DEBUG", "ERROR", "FATAL", "INFO", "TRACE", "WARN"];

pub(super) fn levels(turn: &Turn<'_, '_>) -> BTreeMap<String, String> {
    turn.requests.loggers.as_ref().map(|loggers| loggers.levels()).unwrap_or_default()
}

/// Checks the edits of one resource against the existing [`levels`].
pub(super) fn check(
    turn: &Turn<'_, '_>,
    levels: &BTreeMap<String, String>,
    resource: &str,
    edits: &[Edit<'_>],
) -> Result<(), ApiError> {
    let node = turn.config.node.0;
    Err(invalid_request(match resource.parse::<i32>() {
        Ok(id) if id == node => return edits.iter().try_for_each(|edit| check_edit(levels, edit)),
        Ok(id) => format!("Unexpected node id. Expected {node}, but received {id}"),
        Err(_) => format!("Node id must be an integer, but it is: {resource}"),
    }))
}

fn check_edit(levels: &BTreeMap<String, String>, edit: &Edit<'_>) -> Result<(), ApiError> {
    let (name, level) = (edit.name, edit.value.unwrap_or("null"));
    let not_allowed = |operation: &str| {
        invalid_request(format!("{operation} is not allowed for the BROKER_LOGGER resource"))
    };
    Err(match edit.operation {
        SET | DELETE if !levels.contains_key(name) => {
            invalid_config(format!("Logger {name} does not exist!"))
        }
        SET if !LEVELS.contains(&level) => invalid_config(format!(
            "Cannot set the log level of {name} to {level} as it is not a supported log level. \
             Valid log levels are {}",
            LEVELS.join(", ")
        )),
        DELETE if name == "root" => {
            invalid_request("Removing the log level of the root logger is not allowed")
        }
        SET | DELETE => return Ok(()),
        APPEND => not_allowed("APPEND operation"),
        SUBTRACT => not_allowed("SUBTRACT operation"),
        other => not_allowed(&format!("Unknown operation type {other}")),
    })
}

/// Applies the last of the checked edits of each logger.
pub(super) fn apply(turn: &mut Turn<'_, '_>, edits: &[Edit<'_>]) {
    let levels = edits.iter().map(|edit| (edit.name, edit.value.filter(|_| edit.operation == SET)));
    for (logger, level) in levels.collect::<BTreeMap<_, _>>() {
        audit!(WARN: turn, logger, to = level.unwrap_or("inherited"), "changing a log level");
        if let Some(loggers) = &mut turn.requests.loggers {
            loggers.set_level(logger, level);
        }
    }
}
