//! The errors that requests fail with.

use crate::settings::ControllerConfig;

pub(crate) use quorate_core::message::code;

/// The length limit of an error message. Messages quote values from the request, and must still
/// fit into a protocol string.
const MAX_MESSAGE_BYTES: usize = 1024;

/// Entries of a response beyond this count get their code without a message, to keep the size of
/// the response in proportion to the request.
pub(crate) const MAX_MESSAGES: usize = 20_000;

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

/// The error for a request to a node without a usable image.
pub(crate) fn unusable_error(config: &ControllerConfig, reason: &str) -> ApiError {
    let message = format!("Node {} cannot act as a controller: {reason}", config.node.0);
    ApiError::new(code::UNKNOWN_SERVER_ERROR, message)
}
