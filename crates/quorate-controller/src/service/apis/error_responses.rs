//! The response of each API when a whole request fails, with the error where clients look for it.
//!
//! These are built from the encoded request, one entry at a time, so that a request that is too
//! large to decode still gets an error code for each entry.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use quorate_driver::service::ServiceRequest;
use quorate_wire::codec::{Ctx, Reader, Wire, Writer};
use quorate_wire::message::*;

use crate::turn::error::{ApiError, MAX_MESSAGES};
use crate::turn::request::{Api, decode};

/// The memory limit for the arrays inside one entry.
const MAX_ENTRY_BYTES: usize = 64 << 20;

/// The largest ListPartitionReassignments request that an error response repeats.
const MAX_REPEATED_BYTES: usize = 64 << 10;

/// Implements [`Api`] for responses with a top-level error code and, optionally, a message.
macro_rules! top_level {
    ($($request:ident => $response:ident $(with $message:ident)? $(up to $limit:expr)?;)*) => {$(
        impl Api for $request {
            $(const MAX_DECODED_BYTES: usize = $limit;)?

            fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
                let response = $response {
                    error_code: error.code,
                    $($message: error.message.clone(),)?
                    ..Default::default()
                };
                request.response_format().encode(&response).ok()
            }
        }
    )*};
}

top_level! {
    SaslHandshakeRequest => SaslHandshakeResponse;
    DescribeAclsRequest => DescribeAclsResponse with error_message;
    SaslAuthenticateRequest => SaslAuthenticateResponse with error_message;
    CreateDelegationTokenRequest => CreateDelegationTokenResponse;
    RenewDelegationTokenRequest => RenewDelegationTokenResponse;
    ExpireDelegationTokenRequest => ExpireDelegationTokenResponse;
    DescribeDelegationTokenRequest => DescribeDelegationTokenResponse;
    DescribeQuorumRequest => DescribeQuorumResponse with error_message;
    // A broker sends all its pending changes in one request, and never splits it.
    AlterPartitionRequest => AlterPartitionResponse up to 128 << 20;
    UpdateFeaturesRequest => UpdateFeaturesResponse with error_message;
    EnvelopeRequest => EnvelopeResponse;
    DescribeClusterRequest => DescribeClusterResponse with error_message;
    BrokerRegistrationRequest => BrokerRegistrationResponse up to 64 << 10;
    BrokerHeartbeatRequest => BrokerHeartbeatResponse up to 64 << 10;
    UnregisterBrokerRequest => UnregisterBrokerResponse with error_message;
    AllocateProducerIdsRequest => AllocateProducerIdsResponse;
    ControllerRegistrationRequest => ControllerRegistrationResponse with error_message
        up to 64 << 10;
    AssignReplicasToDirsRequest => AssignReplicasToDirsResponse;
    AddRaftVoterRequest => AddRaftVoterResponse with error_message;
    RemoveRaftVoterRequest => RemoveRaftVoterResponse with error_message;
    UnregisterControllerRequest => UnregisterControllerResponse with error_message;
}

/// Implements [`Api`] for requests that start with arrays of entries. Each result has the error and
/// the listed fields of its entry.
macro_rules! per_entry {
    ($($request:ident: $($entry:ident => $result:ident { $($to:ident: $from:ident),* }),+;)*) => {$(
        impl Api for $request {
            fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
                let mut results = Results::new::<Self>(request, error);
                $(results.add(|$entry { $($from,)* .. }, error_code, error_message| $result {
                    $($to: $from,)*
                    error_code,
                    error_message,
                    ..Default::default()
                })?;)+
                results.finish::<Self>(request)
            }
        }
    )*};
}

per_entry! {
    CreateTopicsRequest: CreatableTopic => CreatableTopicResult { name: name };
    CreateAclsRequest: AclCreation => AclCreationResult {};
    DeleteAclsRequest: DeleteAclsFilter => DeleteAclsFilterResult {};
    DescribeConfigsRequest: DescribeConfigsResource => DescribeConfigsResult {
        resource_type: resource_type, resource_name: resource_name
    };
    AlterConfigsRequest: AlterConfigsResource => AlterConfigsResourceResponse {
        resource_type: resource_type, resource_name: resource_name
    };
    CreatePartitionsRequest: CreatePartitionsTopic => CreatePartitionsTopicResult { name: name };
    IncrementalAlterConfigsRequest:
        IncrementalAlterConfigsResource => AlterConfigsResourceResponse {
            resource_type: resource_type, resource_name: resource_name
        };
    AlterClientQuotasRequest: QuotaAlteration => QuotaAlterationResult { entity: entity };
}

impl Api for AlterUserScramCredentialsRequest {
    /// Each user gets one result, unless the request is too large to decode.
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let result = |user, error_code, error_message| AlterUserScramCredentialsResult {
            user,
            error_code,
            error_message,
            ..Default::default()
        };
        let Ok(Self { deletions, upsertions, .. }) = decode(request) else {
            let mut results = Results::new::<Self>(request, error);
            results.add(|it: ScramCredentialDeletion, code, text| result(it.name, code, text))?;
            results.add(|it: ScramCredentialUpsertion, code, text| result(it.name, code, text))?;
            return results.finish::<Self>(request);
        };
        let mut users: BTreeSet<_> = deletions.into_iter().map(|it| it.name).collect();
        users.extend(upsertions.into_iter().map(|it| it.name));
        let (mut response, mut count) = (AlterUserScramCredentialsResponse::default(), 0);
        for user in users {
            response.results.push(result(user, error.code, next_message(error, &mut count)));
        }
        request.response_format().encode(&response).ok()
    }
}

impl Api for DescribeUserScramCredentialsRequest {
    /// As in Kafka, the results do not name their users.
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let users = decode::<Self>(request).ok().and_then(|request| request.users);
        let mut count = 0;
        let results = users.iter().flatten().map(|_| DescribeUserScramCredentialsResult {
            error_code: error.code,
            error_message: next_message(error, &mut count),
            ..Default::default()
        });
        let response = DescribeUserScramCredentialsResponse {
            error_code: error.code,
            error_message: error.message.clone(),
            results: results.collect(),
            ..Default::default()
        };
        request.response_format().encode(&response).ok()
    }
}

impl Api for ListPartitionReassignmentsRequest {
    /// `kafka-topics --describe` names every topic of the cluster.
    const MAX_DECODED_BYTES: usize = 128 << 20;

    /// Kafka repeats the requested partitions. Clients ignore them, so a large request gets none.
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let small = Some(request).filter(|it| it.body().len() <= MAX_REPEATED_BYTES);
        let topics = small.and_then(|it| decode::<Self>(it).ok()?.topics).unwrap_or_default();
        let topics = topics.into_iter().map(|topic| {
            let entry = |partition_index| OngoingPartitionReassignment {
                partition_index,
                ..Default::default()
            };
            let partitions = topic.partition_indexes.into_iter().map(entry).collect();
            OngoingTopicReassignment { name: topic.name, partitions, ..Default::default() }
        });
        let response = ListPartitionReassignmentsResponse {
            error_code: error.code,
            error_message: error.message.clone(),
            topics: topics.collect(),
            ..Default::default()
        };
        request.response_format().encode(&response).ok()
    }
}

impl Api for DeleteTopicsRequest {
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let result = |DeleteTopicState { name, topic_id, .. }, error_code, error_message| {
            DeletableTopicResult { name, topic_id, error_code, error_message, ..Default::default() }
        };
        let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
        let mut results = Results::new::<Self>(request, error);
        match request.version() {
            6.. => results.add(result)?,
            _ => results.add(|name, code, message| result(named(name), code, message))?,
        }
        results.finish::<Self>(request)
    }
}

impl Api for ElectLeadersRequest {
    /// A partition takes 4 bytes in the request and 40 in the response.
    const MAX_DECODED_BYTES: usize = 4 << 20;

    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let topics = decode::<Self>(request).ok().and_then(|request| request.topic_partitions);
        let has_list = topics.is_some();
        let mut response = ElectLeadersResponse::default();
        let mut count = 0;
        for ElectLeadersTopic { topic, partitions, .. } in topics.into_iter().flatten() {
            let results = partitions.into_iter().map(|partition_id| PartitionElectionResult {
                partition_id,
                error_code: error.code,
                error_message: next_message(error, &mut count),
                ..Default::default()
            });
            let partition_result = results.collect();
            let result = ReplicaElectionResult { topic, partition_result, ..Default::default() };
            response.replica_election_results.push(result);
        }
        // Version 0 has no such field. Without a list of partitions to carry the error, the response
        // does not encode and the connection is closed, which avoids reporting success.
        if request.version() >= 1 || !has_list {
            response.error_code = error.code;
        }
        request.response_format().encode(&response).ok()
    }
}

impl Api for AlterPartitionReassignmentsRequest {
    /// The Java client reports the top-level error only if each partition has a result too.
    fn encode_error(request: &ServiceRequest, error: &ApiError) -> Option<Bytes> {
        let topics = decode::<Self>(request).map(|request| request.topics).unwrap_or_default();
        let mut count = 0;
        let responses = topics.into_iter().map(|ReassignableTopic { name, partitions, .. }| {
            let results = partitions.iter().map(|partition| ReassignablePartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.code,
                error_message: next_message(error, &mut count),
                ..Default::default()
            });
            ReassignableTopicResponse { name, partitions: results.collect(), ..Default::default() }
        });
        let response = AlterPartitionReassignmentsResponse {
            error_code: error.code,
            error_message: error.message.clone(),
            responses: responses.collect(),
            ..Default::default()
        };
        request.response_format().encode(&response).ok()
    }
}

fn next_message(error: &ApiError, count: &mut usize) -> Option<String> {
    *count += 1;
    error.message.as_ref().filter(|_| *count <= MAX_MESSAGES).cloned()
}

/// The encoded results of a response whose last field is the array of results.
struct Results<'a> {
    ctx: Ctx,
    error: &'a ApiError,
    entries: Reader,
    results: Writer,
    count: usize,
}

impl<'a> Results<'a> {
    fn new<R: Request>(request: &ServiceRequest, error: &'a ApiError) -> Results<'a> {
        Results {
            ctx: R::ctx(request.version()),
            error,
            entries: Reader::new(request.body().clone()),
            results: Writer::contiguous(BytesMut::new()),
            count: 0,
        }
    }

    /// Reads the next array of the request, and adds a result for each entry.
    fn add<E: Wire, T: Wire>(&mut self, map: impl Fn(E, i16, Option<String>) -> T) -> Option<()> {
        for _ in 0..self.entries.array_length(self.ctx).ok()?? {
            self.entries.set_budget(MAX_ENTRY_BYTES);
            let entry = E::read(self.ctx, &mut self.entries).ok()?;
            let result = map(entry, self.error.code, next_message(self.error, &mut self.count));
            result.wire_len(self.ctx).ok()?;
            result.write(self.ctx, &mut self.results);
        }
        Some(())
    }

    /// Puts the results in place of the empty array of a default response.
    fn finish<R: Request>(self, request: &ServiceRequest) -> Option<Bytes> {
        let empty = request.response_format().encode(&R::Response::default()).ok()?;
        let (length_bytes, tag_bytes) = if self.ctx.flexible { (1, 1) } else { (4, 0) };
        let (head, tail) = empty.split_at(empty.len() - length_bytes - tag_bytes);
        let mut head = Writer::contiguous(BytesMut::from(head));
        head.length(self.ctx, Some(self.count));
        let (head, results) = (head.into_buf(), self.results.into_buf());
        Some([&head, &results, &tail[length_bytes..]].concat().into())
    }
}
