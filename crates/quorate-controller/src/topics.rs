//! Creating and deleting topics, and adding partitions.

mod assignment;
mod create;
mod create_partitions;
mod defaults;
mod delete;
pub(crate) mod placement;

use std::collections::BTreeMap;

use quorate_metadata::Metadata;
use quorate_wire::Uuid;

pub(crate) use self::assignment::Assigner;
pub(crate) use self::create::{TRANSACTION_TOPIC, create};
pub(crate) use self::create_partitions::create_partitions;
pub(crate) use self::defaults::TopicDefaults;
pub(crate) use self::delete::delete;
use crate::turn::error::{ApiError, code};
use crate::turn::{MAX_BATCH_RECORDS, Turn};

const MAX_NAME_LENGTH: usize = 249;

/// Checks that a name is valid and available for a new topic.
fn check_new_name(latest: &Metadata, name: &str) -> Result<(), ApiError> {
    // A name collides with itself, so a new name needs only this lookup.
    let colliding = latest.colliding_topic(name);
    if colliding.is_some() && latest.topic_by_name(name).is_some() {
        let message = format!("Topic '{name}' already exists.");
        return Err(ApiError::new(code::TOPIC_ALREADY_EXISTS, message));
    }
    let message = if let Some(reason) = name_error(name) {
        format!("Topic name is invalid: {reason}")
    } else if let Some(other) = colliding {
        // Metric names do not distinguish '.' from '_'.
        format!("Topic '{name}' collides with existing topic: {}", other.name())
    } else {
        return Ok(());
    };
    Err(ApiError::new(code::INVALID_TOPIC_EXCEPTION, message))
}

pub(crate) fn name_error(name: &str) -> Option<String> {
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

/// Checks the number of partitions that a request creates. `noun` is part of Kafka's message.
fn check_partition_count(
    counts: impl IntoIterator<Item = usize>,
    noun: &str,
) -> Result<(), ApiError> {
    if counts.into_iter().fold(0, usize::saturating_add) <= MAX_BATCH_RECORDS {
        return Ok(());
    }
    let message = format!("Excessively large number of {noun} per request.");
    Err(ApiError::new(code::POLICY_VIOLATION, message))
}

/// Checks lower bounds of a batch before any record is generated. A few bytes of a request can ask
/// for millions of replicas.
pub(crate) fn check_batch_size(
    turn: &Turn<'_, '_>,
    records: usize,
    replicas: usize,
    other_bytes: usize,
) -> Result<(), ApiError> {
    let has_directories = turn.metadata_version().supports_directories();
    let replica_bytes = size_of::<i32>() + if has_directories { size_of::<Uuid>() } else { 0 };
    if records > MAX_BATCH_RECORDS {
        return Err(ApiError::too_many_records());
    }
    if replicas * replica_bytes + other_bytes > turn.cx.max_append_bytes() {
        return Err(ApiError::too_large(turn.cx.max_append_bytes(), "bytes"));
    }
    Ok(())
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
