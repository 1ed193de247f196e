//! DeleteTopics, key 20 (KIP-4; v6 KIP-516).

use crate::codec::{UnknownTags, Uuid, Wire};

/// Deletes topics.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 20, versions = 1..=6, flexible = 4..)]
pub struct DeleteTopicsRequest {
    /// The topics.
    #[wire(since = 6)]
    pub topics: Vec<DeleteTopicState>,
    /// The topics by name.
    #[wire(until = 5, ignorable)]
    pub topic_names: Vec<String>,
    /// The request timeout in milliseconds.
    pub timeout_ms: i32,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic to be deleted, by name or by id.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeleteTopicState {
    /// The topic's name; null to select the topic by id.
    #[wire(since = 6)]
    pub name: Option<String>,
    /// The topic's id.
    #[wire(since = 6)]
    pub topic_id: Uuid,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 20, versions = 1..=6, flexible = 4..)]
pub struct DeleteTopicsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The result for each requested item.
    pub responses: Vec<DeletableTopicResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of deleting a topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DeletableTopicResult {
    /// The topic's name.
    #[wire(default = Some(String::new()), nullable_since = 6)]
    pub name: Option<String>,
    /// The topic's id.
    #[wire(since = 6, ignorable)]
    pub topic_id: Uuid,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(since = 5, ignorable)]
    pub error_message: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}
