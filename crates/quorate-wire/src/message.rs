//! The requests and responses of a controller listener, at every version in Kafka 4.4.
//!
//! Structs and fields use Kafka's names, except where names from two schemas would collide. Each
//! source file cites the KIPs that define its fields. Construct messages with
//! `..Default::default()` to get the schema defaults. A node does not necessarily serve every API
//! defined here.

use crate::codec::{Message, UnknownTags, Wire};
#[cfg(feature = "vectors")]
use crate::vectors::Schema;

mod acls;
mod add_raft_voter;
mod allocate_producer_ids;
mod alter_configs;
mod alter_partition;
mod alter_quorum;
mod alter_replica_log_dirs;
mod api_versions;
mod assign_replicas_to_dirs;
mod begin_quorum_epoch;
mod broker_heartbeat;
mod broker_registration;
mod client_quotas;
mod controller_registration;
mod create_partitions;
mod create_snapshot;
mod create_topics;
mod delegation_tokens;
mod delete_topics;
mod describe_brokers;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_quorum;
mod describe_replica;
mod describe_topic_partitions;
mod elect_leaders;
mod end_quorum_epoch;
mod envelope;
mod extension;
mod fetch;
mod fetch_snapshot;
mod header;
mod list_offsets;
mod metadata;
mod moves;
mod quorum_state_data;
mod reassignments;
mod remove_raft_voter;
mod sasl;
mod scram_credentials;
mod update_features;
mod update_raft_voter;
mod vote;
mod voter_pool;

pub use acls::*;
pub use add_raft_voter::*;
pub use allocate_producer_ids::*;
pub use alter_configs::*;
pub use alter_partition::*;
pub use alter_quorum::*;
pub use alter_replica_log_dirs::*;
pub use api_versions::*;
pub use assign_replicas_to_dirs::*;
pub use begin_quorum_epoch::*;
pub use broker_heartbeat::*;
pub use broker_registration::*;
pub use client_quotas::*;
pub use controller_registration::*;
pub use create_partitions::*;
pub use create_snapshot::*;
pub use create_topics::*;
pub use delegation_tokens::*;
pub use delete_topics::*;
pub use describe_brokers::*;
pub use describe_cluster::*;
pub use describe_configs::*;
pub use describe_log_dirs::*;
pub use describe_quorum::*;
pub use describe_replica::*;
pub use describe_topic_partitions::*;
pub use elect_leaders::*;
pub use end_quorum_epoch::*;
pub use envelope::*;
pub use extension::*;
pub use fetch::*;
pub use fetch_snapshot::*;
pub use header::*;
pub use list_offsets::*;
pub use metadata::*;
pub use moves::*;
pub use quorum_state_data::*;
pub use reassignments::*;
pub use remove_raft_voter::*;
pub use sasl::*;
pub use scram_credentials::*;
pub use update_features::*;
pub use update_raft_voter::*;
pub use vote::*;
pub use voter_pool::*;

/// A request message, with its response type and API key.
pub trait Request: Message {
    /// The response type. A response uses the version of its request.
    type Response: Message;
    /// The API key.
    const API: ApiKey;
}

/// Writes the list of APIs once: the enum, its numbers and the pairs of messages.
macro_rules! apis {
    ($($(#[doc = $doc:literal])* $api:ident = $key:literal, $request:ident, $response:ident;)*) => {
        /// An API that the codec supports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum ApiKey {
            $($(#[doc = $doc])* $api = $key,)*
        }

        impl ApiKey {
            /// All APIs, in key order.
            pub const ALL: &[ApiKey] = &[$(ApiKey::$api),*];

            /// Returns the API with this key, if the codec supports it.
            pub fn from_code(key: i16) -> Option<ApiKey> {
                match key {
                    $($key => Some(ApiKey::$api),)*
                    _ => None,
                }
            }

            /// The key on the wire.
            pub fn code(self) -> i16 {
                match self {
                    $(ApiKey::$api => $key,)*
                }
            }

            /// Kafka's name.
            pub fn name(self) -> &'static str {
                match self {
                    $(ApiKey::$api => stringify!($api),)*
                }
            }

            /// The versions that the codec supports.
            pub fn versions(self) -> core::ops::RangeInclusive<i16> {
                match self {
                    $(ApiKey::$api => $request::VERSIONS,)*
                }
            }

            /// The first flexible version.
            pub fn flexible_since(self) -> i16 {
                match self {
                    $(ApiKey::$api => $request::FLEXIBLE_SINCE,)*
                }
            }
        }

        /// Finds the request or response with this name, for the checks of golden vectors.
        #[cfg(feature = "vectors")]
        #[inline]
        pub(crate) fn schema_named(name: &str) -> Option<Schema> {
            match name {
                $(
                    $request::NAME => Some(Schema::of::<$request>()),
                    $response::NAME => Some(Schema::of::<$response>()),
                )*
                _ => None,
            }
        }

        $(impl Request for $request {
            type Response = $response;
            const API: ApiKey = ApiKey::$api;
        })*
    };
}

apis! {
    /// Fetches records from the leader's log.
    Fetch = 1, FetchRequest, FetchResponse;
    /// Describes brokers, topics and partitions.
    Metadata = 3, MetadataRequest, MetadataResponse;
    /// Selects a SASL mechanism.
    SaslHandshake = 17, SaslHandshakeRequest, SaslHandshakeResponse;
    /// Lists the APIs and features that a node supports.
    ApiVersions = 18, ApiVersionsRequest, ApiVersionsResponse;
    /// Creates topics.
    CreateTopics = 19, CreateTopicsRequest, CreateTopicsResponse;
    /// Deletes topics.
    DeleteTopics = 20, DeleteTopicsRequest, DeleteTopicsResponse;
    /// Lists the ACLs that match a filter.
    DescribeAcls = 29, DescribeAclsRequest, DescribeAclsResponse;
    /// Creates ACLs.
    CreateAcls = 30, CreateAclsRequest, CreateAclsResponse;
    /// Deletes the ACLs that match the filters.
    DeleteAcls = 31, DeleteAclsRequest, DeleteAclsResponse;
    /// Describes resource configurations.
    DescribeConfigs = 32, DescribeConfigsRequest, DescribeConfigsResponse;
    /// Replaces the entire configuration of each resource.
    AlterConfigs = 33, AlterConfigsRequest, AlterConfigsResponse;
    /// Performs one step of SASL authentication.
    SaslAuthenticate = 36, SaslAuthenticateRequest, SaslAuthenticateResponse;
    /// Adds partitions to topics.
    CreatePartitions = 37, CreatePartitionsRequest, CreatePartitionsResponse;
    /// Creates a delegation token.
    CreateDelegationToken = 38, CreateDelegationTokenRequest, CreateDelegationTokenResponse;
    /// Renews a delegation token.
    RenewDelegationToken = 39, RenewDelegationTokenRequest, RenewDelegationTokenResponse;
    /// Changes the expiry time of a delegation token.
    ExpireDelegationToken = 40, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse;
    /// Lists delegation tokens by owner.
    DescribeDelegationToken = 41, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse;
    /// Triggers partition leader elections.
    ElectLeaders = 43, ElectLeadersRequest, ElectLeadersResponse;
    /// Changes individual configuration keys.
    IncrementalAlterConfigs = 44, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    /// Starts or cancels partition reassignments.
    AlterPartitionReassignments = 45, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    /// Lists ongoing partition reassignments.
    ListPartitionReassignments = 46, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    /// Lists the client quotas that match a filter.
    DescribeClientQuotas = 48, DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    /// Sets or removes client quotas.
    AlterClientQuotas = 49, AlterClientQuotasRequest, AlterClientQuotasResponse;
    /// Lists users' SCRAM credentials.
    DescribeUserScramCredentials = 50, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    /// Sets or deletes SCRAM credentials.
    AlterUserScramCredentials = 51, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse;
    /// Requests a vote or pre-vote.
    Vote = 52, VoteRequest, VoteResponse;
    /// Announces the leader of an epoch.
    BeginQuorumEpoch = 53, BeginQuorumEpochRequest, BeginQuorumEpochResponse;
    /// Announces that the leader has resigned.
    EndQuorumEpoch = 54, EndQuorumEpochRequest, EndQuorumEpochResponse;
    /// Describes the quorum as its leader sees it.
    DescribeQuorum = 55, DescribeQuorumRequest, DescribeQuorumResponse;
    /// Changes the ISR of partitions. Sent by their leader.
    AlterPartition = 56, AlterPartitionRequest, AlterPartitionResponse;
    /// Changes finalized feature levels.
    UpdateFeatures = 57, UpdateFeaturesRequest, UpdateFeaturesResponse;
    /// Forwards a client's request from a broker to the active controller.
    Envelope = 58, EnvelopeRequest, EnvelopeResponse;
    /// Fetches a chunk of a snapshot.
    FetchSnapshot = 59, FetchSnapshotRequest, FetchSnapshotResponse;
    /// Lists the cluster's brokers or controllers.
    DescribeCluster = 60, DescribeClusterRequest, DescribeClusterResponse;
    /// Registers a broker.
    BrokerRegistration = 62, BrokerRegistrationRequest, BrokerRegistrationResponse;
    /// Renews a broker's session and reports its state.
    BrokerHeartbeat = 63, BrokerHeartbeatRequest, BrokerHeartbeatResponse;
    /// Removes a broker's registration.
    UnregisterBroker = 64, UnregisterBrokerRequest, UnregisterBrokerResponse;
    /// Allocates a block of producer ids to a broker.
    AllocateProducerIds = 67, AllocateProducerIdsRequest, AllocateProducerIdsResponse;
    /// Registers a controller's endpoints and supported features.
    ControllerRegistration = 70, ControllerRegistrationRequest, ControllerRegistrationResponse;
    /// Reports the log directories of a broker's replicas.
    AssignReplicasToDirs = 73, AssignReplicasToDirsRequest, AssignReplicasToDirsResponse;
    /// Lists the resources that have configurations.
    ListConfigResources = 74, ListConfigResourcesRequest, ListConfigResourcesResponse;
    /// Describes topics and partitions, one page at a time.
    DescribeTopicPartitions = 75, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse;
    /// Adds a replica to the voter set.
    AddRaftVoter = 80, AddRaftVoterRequest, AddRaftVoterResponse;
    /// Removes a replica from the voter set.
    RemoveRaftVoter = 81, RemoveRaftVoterRequest, RemoveRaftVoterResponse;
    /// Updates a voter's endpoints and supported `kraft.version` range.
    UpdateRaftVoter = 82, UpdateRaftVoterRequest, UpdateRaftVoterResponse;
    /// Removes a controller's registration.
    UnregisterController = 94, UnregisterControllerRequest, UnregisterControllerResponse;
    /// Describes a replica's local state. Private to Quorate.
    DescribeReplica = 31000, DescribeReplicaRequest, DescribeReplicaResponse;
    /// Creates a snapshot on demand. Private to Quorate.
    CreateSnapshot = 31001, CreateSnapshotRequest, CreateSnapshotResponse;
    /// Moves to a target voter set, one voter at a time. Private to Quorate.
    AlterQuorum = 31002, AlterQuorumRequest, AlterQuorumResponse;
    /// Requests a confirmed read index from the leader. Private to Quorate.
    ReadIndex = 31003, ReadIndexRequest, ReadIndexResponse;
    /// Transfers the leadership to a chosen voter. Private to Quorate.
    TransferLeader = 31004, TransferLeaderRequest, TransferLeaderResponse;
    /// Requests the checksum of a range of committed records. Private to Quorate.
    ChecksumLog = 31005, ChecksumLogRequest, ChecksumLogResponse;
    /// Makes a node try to connect to each other voter. Private to Quorate.
    ProbePeers = 31006, ProbePeersRequest, ProbePeersResponse;
    /// Requests the active controller's view of the brokers. Private to Quorate.
    DescribeBrokers = 31007, DescribeBrokersRequest, DescribeBrokersResponse;
    /// Requests the progress of a node's state machine. Private to Quorate.
    DescribeApply = 31008, DescribeApplyRequest, DescribeApplyResponse;
}

impl ApiKey {
    /// Whether ApiVersions advertises the API only to Quorate's own clients.
    pub fn is_private(self) -> bool {
        self >= ApiKey::DescribeReplica
    }

    /// The API whose permission a request of this one needs. An authorizer of the Raft layer sees
    /// only these, so a new private API cannot escape the rules of an existing one.
    pub fn authorized_as(self) -> ApiKey {
        match self {
            // The checksum of a single record can reveal a secret in it.
            ApiKey::ReadIndex | ApiKey::ChecksumLog => ApiKey::Fetch,
            // Only voters send it, and each of them may fetch.
            ApiKey::DescribeApply => ApiKey::Fetch,
            ApiKey::ProbePeers | ApiKey::DescribeBrokers => ApiKey::DescribeReplica,
            ApiKey::TransferLeader => ApiKey::AlterQuorum,
            other => other,
        }
    }
}

/// The version of the [`RequestHeader`] before a request of this version.
pub fn request_header_version(api: ApiKey, version: i16) -> i16 {
    if version >= api.flexible_since() { 2 } else { 1 }
}

/// Returns the [`ResponseHeader`] version for a response. ApiVersions always uses 0, because the
/// client does not yet know which versions the server supports.
pub fn response_header_version(api: ApiKey, version: i16) -> i16 {
    match api {
        ApiKey::ApiVersions => 0,
        _ if version >= api.flexible_since() => 1,
        _ => 0,
    }
}

/// The endpoint of a leader named in a response.
///
/// Differs from Kafka: versions without endpoints omit them, where Kafka fails to encode.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct NodeEndpoint {
    /// The node id.
    pub node_id: i32,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: u16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A named endpoint of a node.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct Listener {
    /// The listener's name, in upper case between replicas.
    pub name: String,
    /// A host name or address.
    pub host: String,
    /// A port.
    pub port: u16,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// An endpoint of the leader that sends a request.
pub type LeaderEndpoint = Listener;
