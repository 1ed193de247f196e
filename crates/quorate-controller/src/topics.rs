//! Creating and deleting topics.

mod assignment;
mod create;
mod delete;

use std::collections::BTreeMap;

use quorate_metadata::Metadata;

pub(crate) use self::create::create;
pub(crate) use self::delete::delete;
use crate::error::{ApiError, code};

const MAX_NAME_LENGTH: usize = 249;
const METADATA_TOPIC: &str = "__cluster_metadata";

/// Checks that a name is valid and available for a new topic.
fn check_new_name(latest: &Metadata, name: &str) -> Result<(), ApiError> {
    if name == METADATA_TOPIC {
        let message = format!("Creation of internal topic {name} is prohibited.");
        return Err(ApiError::new(code::INVALID_REQUEST, message));
    }
    if latest.topic_by_name(name).is_some() {
        let message = format!("Topic '{name}' already exists.");
        return Err(ApiError::new(code::TOPIC_ALREADY_EXISTS, message));
    }
    let message = if let Some(reason) = name_error(name) {
        format!("Topic name is invalid: {reason}")
    } else if let Some(other) = latest.colliding_topic(name) {
        // Metric names do not distinguish '.' from '_'.
        format!("Topic '{name}' collides with existing topic: {}", other.name())
    } else {
        return Ok(());
    };
    Err(ApiError::new(code::INVALID_TOPIC_EXCEPTION, message))
}

fn name_error(name: &str) -> Option<String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    Some(match name {
        "" => "the empty string is not allowed".to_owned(),
        "." | ".." => format!("'{name}' is not allowed"),
        _ if name.encode_utf16().nth(MAX_NAME_LENGTH).is_some() => format!(
            "the length of '{name}' is longer than the max allowed length {MAX_NAME_LENGTH}"
        ),
        _ if !name.bytes().all(is_allowed) => format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        ),
        _ => return None,
    })
}

/// Keeps the first entry of each key, in order, with whether the key is repeated.
fn deduplicate<T, K: Ord>(
    entries: impl IntoIterator<Item = T>,
    key: impl Fn(&T) -> K,
) -> Vec<(T, bool)> {
    let mut unique: Vec<(T, bool)> = Vec::new();
    let mut positions = BTreeMap::new();
    for entry in entries {
        let position = *positions.entry(key(&entry)).or_insert(unique.len());
        match unique.get_mut(position) {
            Some((_, is_repeated)) => *is_repeated = true,
            None => unique.push((entry, false)),
        }
    }
    unique
}
