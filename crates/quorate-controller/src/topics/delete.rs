//! DeleteTopics. One RemoveTopicRecord removes a topic with its partitions and configs.

use std::collections::BTreeMap;

use quorate_metadata::{Metadata, Topic};
use quorate_wire::Uuid;
use quorate_wire::message::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use quorate_wire::metadata::{MetadataRecord, RemoveTopicRecord};

use super::deduplicate;
use crate::turn::audit::audit;
use crate::turn::authorizer::{Operation, Resource};
use crate::turn::error::{ApiError, code};
use crate::turn::mutation_quota::MutationQuota;
use crate::turn::request::Responder;
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// The name and id in an entry of the request. A valid entry has exactly one of them (KIP-516).
type Target<'a> = (Option<&'a str>, Uuid);

/// Handles DeleteTopics.
pub(crate) fn delete(turn: &mut Turn<'_, '_>, responder: Responder<DeleteTopicsRequest>) {
    let mut quota = responder.mutation_quota(turn);
    let result = check(turn, &responder).and_then(|()| delete_all(turn, &responder, &mut quota));
    let throttle_time_ms = quota.finish(turn);
    responder.respond(turn, result.map(|it| DeleteTopicsResponse { throttle_time_ms, ..it }));
}

fn check(turn: &Turn<'_, '_>, responder: &Responder<DeleteTopicsRequest>) -> Result<(), ApiError> {
    let request = responder.request();
    if !turn.config.delete_topic_enable {
        let code = match responder.version() {
            ..3 => code::INVALID_REQUEST,
            _ => code::TOPIC_DELETION_DISABLED,
        };
        return Err(ApiError::bare(code));
    }
    if request.topics.len() + request.topic_names.len() > MAX_BATCH_RECORDS {
        return Err(ApiError::too_many_records());
    }
    Ok(())
}

fn delete_all(
    turn: &mut Turn<'_, '_>,
    responder: &Responder<DeleteTopicsRequest>,
    quota: &mut MutationQuota,
) -> Result<DeleteTopicsResponse, ApiError> {
    let (request, access) = (responder.request(), responder.access(turn));
    let may_delete_all = access.allows_quietly(Operation::Delete, Resource::Cluster);
    // As in Kafka, both operations are decided once for each name.
    let mut decided = BTreeMap::new();
    let mut permissions = |name| match may_delete_all {
        true => [true; 2],
        false => *decided.entry(name).or_insert_with(|| {
            [Operation::Describe, Operation::Delete]
                .map(|it| access.allows(it, Resource::Topic(name)))
        }),
    };
    let invalid = |target, message| result(target, ApiError::new(code::INVALID_REQUEST, message));

    let names = request.topic_names.iter().map(|name| (Some(name.as_str()), Uuid::ZERO));
    let entries = request.topics.iter().map(|topic| (topic.name.as_deref(), topic.topic_id));
    let (targets, malformed): (Vec<_>, Vec<_>) =
        names.chain(entries).partition(|(name, id)| name.is_some() == (*id == Uuid::ZERO));
    let mut responses = Vec::new();
    for target in malformed {
        responses.push(match target {
            (None, _) => invalid(target, "Neither topic name nor id were specified."),
            _ => invalid(target, "You may not specify both topic name and topic id."),
        });
    }

    let (mut found, mut mentions) = (Vec::new(), BTreeMap::<Uuid, usize>::new());
    for (target, is_repeated) in deduplicate(targets, |target| *target) {
        match (target, is_repeated) {
            ((Some(_), _), true) => responses.push(invalid(target, "Duplicate topic name.")),
            ((None, id), true) => {
                *mentions.entry(id).or_default() += 1;
                responses.push(invalid(target, "Duplicate topic id."));
            }
            (_, false) => {
                responder.check_timeout(turn, request.timeout_ms)?;
                match find(turn.latest(), target, &mut permissions) {
                    Ok(topic) => {
                        *mentions.entry(topic.id()).or_default() += 1;
                        found.push(topic);
                    }
                    Err((target, error)) => responses.push(result(target, error)),
                }
            }
        }
    }

    let mut records = Vec::new();
    for (topic, _) in deduplicate(found, Topic::id) {
        let target @ (_, topic_id) = (Some(topic.name()), topic.id());
        responses.push(if mentions[&topic_id] > 1 {
            invalid(target, "The provided topic name maps to an ID that was already supplied.")
        } else if let Err(error) = quota.charge(topic.partition_count()) {
            result(target, error)
        } else {
            let record = RemoveTopicRecord { topic_id, ..Default::default() };
            records.push(MetadataRecord::RemoveTopic(record));
            result(target, ApiError::bare(code::NONE))
        });
    }
    turn.append_atomic(records)?;
    for deleted in responses.iter().filter(|result| result.error_code == code::NONE) {
        audit!(turn, topic = deleted.name, id = %deleted.topic_id, "deleting a topic");
    }
    Ok(DeleteTopicsResponse { responses, ..Default::default() })
}

/// Finds a topic that the client may delete. A client that may not describe a topic learns neither
/// whether its name exists nor which name its id has. `permissions` gives DESCRIBE and DELETE.
fn find<'a>(
    latest: &'a Metadata,
    target: Target<'a>,
    mut permissions: impl FnMut(&'a str) -> [bool; 2],
) -> Result<Topic<'a>, (Target<'a>, ApiError)> {
    let unknown = |code, noun| {
        (target, ApiError::new(code, format!("This server does not host this {noun}.")))
    };
    let topic = match target {
        (Some(name), _) if !permissions(name)[0] => {
            return Err((target, Resource::Topic(name).denied()));
        }
        (Some(name), _) => latest
            .topic_by_name(name)
            .ok_or_else(|| unknown(code::UNKNOWN_TOPIC_OR_PARTITION, "topic-partition"))?,
        (None, id) => {
            latest.topic(id).ok_or_else(|| unknown(code::UNKNOWN_TOPIC_ID, "topic ID"))?
        }
    };
    let [may_describe, may_delete] = permissions(topic.name());
    if may_delete {
        return Ok(topic);
    }
    let name = may_describe.then_some(topic.name());
    Err(((name, target.1), Resource::Topic(topic.name()).denied()))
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
