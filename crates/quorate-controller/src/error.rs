//! The errors that requests fail with.

/// The length limit of an error message. Messages quote values from the request, and must still
/// fit into a protocol string.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Entries of a response beyond this count get their code without a message, to keep the size of
/// the response in proportion to the request.
pub(crate) const MAX_MESSAGES: usize = 20_000;

/// Kafka's error codes.
pub(crate) mod code {
    pub(crate) const UNKNOWN_SERVER_ERROR: i16 = -1;
    pub(crate) const NONE: i16 = 0;
    pub(crate) const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
    pub(crate) const NOT_LEADER_OR_FOLLOWER: i16 = 6;
    pub(crate) const REQUEST_TIMED_OUT: i16 = 7;
    pub(crate) const BROKER_NOT_AVAILABLE: i16 = 8;
    pub(crate) const INVALID_TOPIC_EXCEPTION: i16 = 17;
    pub(crate) const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
    pub(crate) const GROUP_AUTHORIZATION_FAILED: i16 = 30;
    pub(crate) const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
    pub(crate) const UNSUPPORTED_SASL_MECHANISM: i16 = 33;
    pub(crate) const ILLEGAL_SASL_STATE: i16 = 34;
    pub(crate) const UNSUPPORTED_VERSION: i16 = 35;
    pub(crate) const TOPIC_ALREADY_EXISTS: i16 = 36;
    pub(crate) const INVALID_PARTITIONS: i16 = 37;
    pub(crate) const INVALID_REPLICATION_FACTOR: i16 = 38;
    pub(crate) const INVALID_REPLICA_ASSIGNMENT: i16 = 39;
    pub(crate) const INVALID_CONFIG: i16 = 40;
    pub(crate) const NOT_CONTROLLER: i16 = 41;
    pub(crate) const INVALID_REQUEST: i16 = 42;
    pub(crate) const POLICY_VIOLATION: i16 = 44;
    pub(crate) const SECURITY_DISABLED: i16 = 54;
    pub(crate) const DELEGATION_TOKEN_AUTH_DISABLED: i16 = 61;
    pub(crate) const DELEGATION_TOKEN_NOT_FOUND: i16 = 62;
    pub(crate) const DELEGATION_TOKEN_OWNER_MISMATCH: i16 = 63;
    pub(crate) const DELEGATION_TOKEN_REQUEST_NOT_ALLOWED: i16 = 64;
    pub(crate) const DELEGATION_TOKEN_AUTHORIZATION_FAILED: i16 = 65;
    pub(crate) const DELEGATION_TOKEN_EXPIRED: i16 = 66;
    pub(crate) const INVALID_PRINCIPAL_TYPE: i16 = 67;
    pub(crate) const TOPIC_DELETION_DISABLED: i16 = 73;
    pub(crate) const FENCED_LEADER_EPOCH: i16 = 74;
    pub(crate) const STALE_BROKER_EPOCH: i16 = 77;
    pub(crate) const PREFERRED_LEADER_NOT_AVAILABLE: i16 = 80;
    pub(crate) const ELIGIBLE_LEADERS_NOT_AVAILABLE: i16 = 83;
    pub(crate) const ELECTION_NOT_NEEDED: i16 = 84;
    pub(crate) const NO_REASSIGNMENT_IN_PROGRESS: i16 = 85;
    pub(crate) const THROTTLING_QUOTA_EXCEEDED: i16 = 89;
    pub(crate) const RESOURCE_NOT_FOUND: i16 = 91;
    pub(crate) const DUPLICATE_RESOURCE: i16 = 92;
    pub(crate) const UNACCEPTABLE_CREDENTIAL: i16 = 93;
    pub(crate) const INVALID_UPDATE_VERSION: i16 = 95;
    pub(crate) const PRINCIPAL_DESERIALIZATION_FAILURE: i16 = 97;
    pub(crate) const UNKNOWN_TOPIC_ID: i16 = 100;
    pub(crate) const DUPLICATE_BROKER_REGISTRATION: i16 = 101;
    pub(crate) const BROKER_ID_NOT_REGISTERED: i16 = 102;
    pub(crate) const INCONSISTENT_CLUSTER_ID: i16 = 104;
    pub(crate) const INELIGIBLE_REPLICA: i16 = 107;
    pub(crate) const NEW_LEADER_ELECTED: i16 = 108;
    pub(crate) const MISMATCHED_ENDPOINT_TYPE: i16 = 114;
    pub(crate) const UNSUPPORTED_ENDPOINT_TYPE: i16 = 115;
    pub(crate) const INVALID_REGISTRATION: i16 = 119;
    pub(crate) const CONTROLLER_ID_NOT_REGISTERED: i16 = 136;
}

/// The failure of a request, or of one of its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: i16,
    pub(crate) message: Option<String>,
}

impl ApiError {
    const TOO_LARGE: &str = "Unable to perform excessively large batch operation.";

    /// Creates an error. A long message loses its middle, where the quoted value is.
    pub(crate) fn new(code: i16, message: impl Into<String>) -> ApiError {
        let mut message = message.into();
        if message.len() > MAX_MESSAGE_BYTES {
            let kept = (MAX_MESSAGE_BYTES - "...".len()) / 2;
            let head = &message[..message.floor_char_boundary(kept)];
            let tail = &message[message.ceil_char_boundary(message.len() - kept)..];
            message = format!("{head}...{tail}");
        }
        ApiError { code, message: Some(message) }
    }

    /// Creates an error without a message. Clients show the standard text of the code.
    pub(crate) fn bare(code: i16) -> ApiError {
        ApiError { code, message: None }
    }

    /// Returns the error code and message of an entry's result.
    pub(crate) fn fields<T>(result: Result<T, ApiError>) -> (i16, Option<String>) {
        result.map_or_else(|error| (error.code, error.message), |_| (code::NONE, None))
    }

    pub(crate) fn not_controller(leader: Option<i32>) -> ApiError {
        let message = match leader {
            Some(leader) => format!("The active controller appears to be node {leader}."),
            None => "No controller appears to be active.".to_owned(),
        };
        ApiError::new(code::NOT_CONTROLLER, message)
    }

    /// Kafka's error for an operation with more records than a batch may have.
    pub(crate) fn too_many_records() -> ApiError {
        ApiError::new(code::POLICY_VIOLATION, Self::TOO_LARGE)
    }

    /// The error for a limit that Kafka does not have. The message names the limit.
    pub(crate) fn too_large(limit: usize, unit: &str) -> ApiError {
        let text = Self::TOO_LARGE;
        ApiError::new(code::POLICY_VIOLATION, format!("{text} The limit is {limit} {unit}."))
    }
}
