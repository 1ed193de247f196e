//! Operations, resources, and the permission that each API needs.

use quorate_metadata::Acl;
use quorate_wire::message::ApiKey;

use crate::turn::error::{ApiError, code};

/// The authorization of an API.
pub(super) enum Rule {
    /// The API reveals and changes nothing that needs a permission.
    Open,
    Cluster(Operation),
    /// The permission depends on the request's content, so the handler checks it.
    InHandler,
}

/// Returns the rule of an API. Without one, the API is denied to everyone.
pub(super) fn of(api: ApiKey) -> Option<Rule> {
    use ApiKey::*;
    Some(match api {
        ApiVersions | SaslHandshake | SaslAuthenticate => Rule::Open,
        // These always fail on a controller.
        DescribeDelegationToken | DescribeUserScramCredentials => Rule::Open,
        Fetch
        | FetchSnapshot
        | Vote
        | BeginQuorumEpoch
        | EndQuorumEpoch
        | UpdateRaftVoter
        | Envelope
        | BrokerRegistration
        | BrokerHeartbeat
        | ControllerRegistration
        | AlterPartition
        | AllocateProducerIds
        | AssignReplicasToDirs => Rule::Cluster(Operation::ClusterAction),
        DescribeQuorum | DescribeReplica | DescribeAcls | ListPartitionReassignments => {
            Rule::Cluster(Operation::Describe)
        }
        AddRaftVoter
        | RemoveRaftVoter
        | AlterQuorum
        | CreateSnapshot
        | UpdateFeatures
        | CreateAcls
        | DeleteAcls
        | AlterUserScramCredentials
        | ElectLeaders
        | AlterPartitionReassignments
        | UnregisterBroker
        | UnregisterController
        | DescribeCluster => Rule::Cluster(Operation::Alter),
        AlterClientQuotas => Rule::Cluster(Operation::AlterConfigs),
        CreateTopics
        | DeleteTopics
        | CreatePartitions
        | DescribeConfigs
        | AlterConfigs
        | IncrementalAlterConfigs
        | CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken => Rule::InHandler,
        _ => return None,
    })
}

/// An ACL operation, with its number in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
}

impl Operation {
    pub(super) const ON_CLUSTER: [Operation; 7] = {
        use Operation::*;
        [Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
    };

    pub(super) fn name(self) -> &'static str {
        match self {
            Operation::All => "ALL",
            Operation::Read => "READ",
            Operation::Write => "WRITE",
            Operation::Create => "CREATE",
            Operation::Delete => "DELETE",
            Operation::Alter => "ALTER",
            Operation::Describe => "DESCRIBE",
            Operation::ClusterAction => "CLUSTER_ACTION",
            Operation::DescribeConfigs => "DESCRIBE_CONFIGS",
            Operation::AlterConfigs => "ALTER_CONFIGS",
            Operation::IdempotentWrite => "IDEMPOTENT_WRITE",
            Operation::CreateTokens => "CREATE_TOKENS",
        }
    }

    /// Whether an ACL applies to this operation. Only an ALLOW implies other operations.
    pub(super) fn is_covered_by(self, acl: &Acl) -> bool {
        use Operation::*;
        let implying: &[Operation] = match (self, acl.permission_type) {
            (Describe, Acl::ALLOW) => &[Read, Write, Delete, Alter],
            (DescribeConfigs, Acl::ALLOW) => &[AlterConfigs],
            _ => &[],
        };
        [self, All].iter().chain(implying).any(|operation| *operation as i8 == acl.operation)
    }
}

/// The target of an operation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Resource<'a> {
    Topic(&'a str),
    Group(&'a str),
    Cluster,
    /// The owner of a delegation token, as `Type:name`.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// The resource type in the protocol.
    pub(crate) fn code(self) -> i8 {
        match self {
            Resource::Topic(_) => 2,
            Resource::Group(_) => 3,
            Resource::Cluster => 4,
            Resource::User(_) => 7,
        }
    }

    pub(crate) fn name(self) -> &'a str {
        match self {
            Resource::Topic(name) | Resource::Group(name) | Resource::User(name) => name,
            Resource::Cluster => "kafka-cluster",
        }
    }

    pub(super) fn kind(self) -> &'static str {
        match self {
            Resource::Topic(_) => "Topic",
            Resource::Group(_) => "Group",
            Resource::Cluster => "Cluster",
            Resource::User(_) => "User",
        }
    }

    /// Kafka's standard error for a denied operation on this resource.
    pub(crate) fn denied(self) -> ApiError {
        let code = match self {
            Resource::Topic(_) => code::TOPIC_AUTHORIZATION_FAILED,
            Resource::Group(_) => code::GROUP_AUTHORIZATION_FAILED,
            Resource::Cluster => code::CLUSTER_AUTHORIZATION_FAILED,
            Resource::User(_) => code::DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        };
        ApiError::new(code, format!("{} authorization failed.", self.kind()))
    }
}
