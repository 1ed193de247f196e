//! CreatePartitions (KIP-195). The new partitions of all valid topics are written in one batch.

use quorate_metadata::Metadata;
use quorate_wire::Uuid;
use quorate_wire::message::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic,
    CreatePartitionsTopicResult,
};

use super::assignment::{Assigner, Layout};
use super::{check_batch_size, check_partition_count, deduplicate};
use crate::brokers::Brokers;
use crate::turn::audit::audit;
use crate::turn::authorizer::{Operation, Resource};
use crate::turn::error::{ApiError, code};
use crate::turn::mutation_quota::MutationQuota;
use crate::turn::request::Responder;
use crate::turn::{MAX_BATCH_RECORDS, Turn};

/// Handles CreatePartitions.
pub(crate) fn create_partitions(
    brokers: &Brokers,
    turn: &mut Turn<'_, '_>,
    responder: Responder<CreatePartitionsRequest>,
) {
    let mut quota = responder.mutation_quota(turn);
    let result = create_all(brokers, turn, &responder, &mut quota);
    let throttle_time_ms = quota.finish(turn);
    responder.respond(turn, result.map(|it| CreatePartitionsResponse { throttle_time_ms, ..it }));
}

fn create_all(
    brokers: &Brokers,
    turn: &mut Turn<'_, '_>,
    responder: &Responder<CreatePartitionsRequest>,
    quota: &mut MutationQuota,
) -> Result<CreatePartitionsResponse, ApiError> {
    let (request, access) = (responder.request(), responder.access(turn));
    if request.topics.len() > MAX_BATCH_RECORDS {
        return Err(ApiError::too_many_records());
    }
    let (mut allowed, mut results) = (Vec::new(), Vec::new());
    for (topic, is_repeated) in deduplicate(&request.topics, |&topic| &topic.name) {
        if is_repeated {
            let error = ApiError::new(code::INVALID_REQUEST, "Duplicate topic name.");
            results.push(result(topic, error));
        } else if access.allows(Operation::Alter, Resource::Topic(&topic.name)) {
            allowed.push(topic);
        } else {
            results.push(result(topic, ApiError::bare(code::TOPIC_AUTHORIZATION_FAILED)));
        }
    }
    if !allowed.is_empty() {
        responder.check_timeout(turn, request.timeout_ms)?;
    }
    let counts = allowed.iter().filter_map(|topic| {
        let current = turn.latest().topic_by_name(&topic.name)?.partition_count();
        usize::try_from(topic.count).ok()?.checked_sub(current)
    });
    check_partition_count(counts, "additional partitions")?;

    let mut assigner = Assigner::new(brokers, turn);
    let mut valid = Vec::new();
    for topic in allowed {
        let outcome = validate(turn.latest(), &assigner, quota, topic).map(|it| valid.push(it));
        results.push(result(topic, outcome.err().unwrap_or(ApiError::bare(code::NONE))));
    }
    let partitions: usize = valid.iter().map(|(_, layout)| layout.partitions).sum();
    let replicas = valid.iter().map(|(_, it)| it.partitions * it.replication_factor).sum();
    check_batch_size(turn, partitions, replicas, 0)?;
    turn.append_generated(partitions, request.validate_only, |sink| {
        valid
            .iter()
            .try_for_each(|(topic_id, layout)| assigner.add_records(*topic_id, layout, sink))
    })?;
    for (id, layout) in valid.iter().filter(|_| !request.validate_only) {
        let topic = turn.latest().topic(*id).map(|it| it.name());
        audit!(turn, topic, partitions = layout.partitions, "adding partitions");
    }
    Ok(CreatePartitionsResponse { results, ..Default::default() })
}

fn validate<'a>(
    latest: &Metadata,
    assigner: &Assigner,
    quota: &mut MutationQuota,
    requested: &'a CreatePartitionsTopic,
) -> Result<(Uuid, Layout<'a>), ApiError> {
    let (name, count) = (&requested.name, requested.count);
    let topic =
        latest.topic_by_name(name).ok_or(ApiError::bare(code::UNKNOWN_TOPIC_OR_PARTITION))?;
    let current = i32::try_from(topic.partition_count()).unwrap_or(i32::MAX);
    if count == current {
        let message = format!("Topic already has {current} partition(s).");
        return Err(ApiError::new(code::INVALID_PARTITIONS, message));
    }
    if count < current {
        let message = format!(
            "The topic {name} currently has {current} partition(s); {count} would not be an \
             increase."
        );
        return Err(ApiError::new(code::INVALID_PARTITIONS, message));
    }
    let additional = (current..count).len();
    let assigned = requested.assignments.as_ref().map_or(additional, Vec::len);
    if assigned != additional {
        let message = format!(
            "Attempted to add {additional} additional partition(s), but only {assigned} \
             assignment(s) were specified."
        );
        return Err(ApiError::new(code::INVALID_REPLICA_ASSIGNMENT, message));
    }
    quota.charge(additional)?;
    // Differs from Kafka, which also counts the replicas that a reassignment is removing
    // (KAFKA-21489). The new partitions would keep those additional replicas.
    let first = latest.topic_partitions(topic.id()).next();
    let staying = first.map(|partition| {
        partition.replicas().iter().filter(|id| !partition.removing_replicas().contains(id)).count()
    });
    let Some(replication_factor @ 1..) = staying else {
        return Err(ApiError::bare(code::UNKNOWN_SERVER_ERROR));
    };
    Ok((topic.id(), assigner.extension(requested, current, replication_factor)?))
}

fn result(topic: &CreatePartitionsTopic, outcome: ApiError) -> CreatePartitionsTopicResult {
    CreatePartitionsTopicResult {
        name: topic.name.clone(),
        error_code: outcome.code,
        error_message: outcome.message,
        ..Default::default()
    }
}
