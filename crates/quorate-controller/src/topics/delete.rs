//! DeleteTopics. One RemoveTopicRecord removes a topic with its partitions and configs.

use std::collections::BTreeSet;

use quorate_metadata::{Metadata, Topic};
use quorate_wire::Uuid;
use quorate_wire::message::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use quorate_wire::metadata::{MetadataRecord, RemoveTopicRecord};
use tracing::info;

use super::deduplicate;
use crate::active::Active;
use crate::error::{ApiError, code};
use crate::request::Responder;
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// The name and id in an entry of the request. A valid entry has exactly one of them (KIP-516).
type Target<'a> = (Option<&'a str>, Uuid);

/// Handles DeleteTopics.
pub(crate) fn delete(
    _: &mut Active,
    turn: &mut Turn<'_, '_>,
    responder: Responder<DeleteTopicsRequest>,
) {
    let result = check(turn, &responder).and_then(|()| delete_all(turn, responder.request()));
    responder.respond(turn, result);
}

fn check(turn: &Turn<'_, '_>, responder: &Responder<DeleteTopicsRequest>) -> Result<(), ApiError> {
    let request = responder.request();
    if !turn.config.delete_topic_enable {
        let code = match responder.version() {
            ..3 => code::INVALID_REQUEST,
            _ => code::TOPIC_DELETION_DISABLED,
        };
        return Err(ApiError::new(code, "Topic deletion is disabled."));
    }
    if request.topics.len() + request.topic_names.len() > MAX_BATCH_RECORDS {
        return Err(ApiError::too_large(MAX_BATCH_RECORDS, "topics"));
    }
    responder.check_timeout(turn.now(), request.timeout_ms)
}

fn delete_all(
    turn: &mut Turn<'_, '_>,
    request: &DeleteTopicsRequest,
) -> Result<DeleteTopicsResponse, ApiError> {
    let names = request.topic_names.iter().map(|name| (Some(name.as_str()), Uuid::ZERO));
    let entries = request.topics.iter().map(|topic| (topic.name.as_deref(), topic.topic_id));
    let targets = deduplicate(names.chain(entries), |target| *target);
    let all: BTreeSet<Target<'_>> = targets.iter().map(|(target, _)| *target).collect();

    let (mut records, mut responses, mut conflicts) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (target, is_repeated) in targets {
        let topic = match find(turn.latest(), target, is_repeated) {
            Ok(topic) => topic,
            Err(error) => {
                responses.push(result(target, error));
                continue;
            }
        };
        let (name, topic_id) = (Some(topic.name()), topic.id());
        if all.contains(&(name, Uuid::ZERO)) && all.contains(&(None, topic_id)) {
            // One result with both the name and the id covers the two entries.
            let message = "The provided topic name maps to an ID that was already supplied.";
            let response = result((name, topic_id), ApiError::new(code::INVALID_REQUEST, message));
            responses.extend(conflicts.insert(topic_id).then_some(response));
        } else {
            let record = RemoveTopicRecord { topic_id, ..Default::default() };
            records.push(MetadataRecord::RemoveTopic(record));
            responses.push(result((name, topic_id), ApiError::bare(code::NONE)));
        }
    }
    let topics = records.len();
    turn.append_atomic(records)?;
    if let Some(first) = responses.iter().find(|result| result.error_code == code::NONE) {
        info!(topics, first = first.name, "deleting topics");
    }
    Ok(DeleteTopicsResponse { responses, ..Default::default() })
}

fn find<'a>(
    latest: &'a Metadata,
    target: Target<'_>,
    is_repeated: bool,
) -> Result<Topic<'a>, ApiError> {
    let invalid = |message| Err(ApiError::new(code::INVALID_REQUEST, message));
    match target {
        (None, Uuid::ZERO) => invalid("Neither topic name nor id were specified."),
        (None, _) if is_repeated => invalid("Duplicate topic id."),
        (None, id) => latest.topic(id).ok_or(ApiError::bare(code::UNKNOWN_TOPIC_ID)),
        (Some(_), Uuid::ZERO) if is_repeated => invalid("Duplicate topic name."),
        (Some(name), Uuid::ZERO) => {
            latest.topic_by_name(name).ok_or(ApiError::bare(code::UNKNOWN_TOPIC_OR_PARTITION))
        }
        (Some(_), _) => invalid("You may not specify both topic name and topic id."),
    }
}

fn result((name, topic_id): Target<'_>, outcome: ApiError) -> DeletableTopicResult {
    DeletableTopicResult {
        name: name.map(str::to_owned),
        topic_id,
        error_code: outcome.code,
        error_message: outcome.message,
        ..Default::default()
    }
}
