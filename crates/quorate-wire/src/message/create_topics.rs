//! CreateTopics, key 19 (KIP-4; v5 KIP-525; v7 KIP-516).

use crate::codec::{PreEncoded, UnknownTags, Uuid, Wire};

/// Creates topics.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 19, versions = 2..=7, flexible = 5..)]
pub struct CreateTopicsRequest {
    /// The topics.
    pub topics: Vec<CreatableTopic>,
    /// The request timeout in milliseconds.
    #[wire(default = 60000)]
    pub timeout_ms: i32,
    /// Whether to validate the request without applying it.
    pub validate_only: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A topic to create.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopic {
    /// The topic's name.
    pub name: String,
    /// The number of partitions, or -1.
    pub num_partitions: i32,
    /// The replication factor, or -1.
    pub replication_factor: i16,
    /// The manual replica assignments, if any.
    pub assignments: Vec<CreatableReplicaAssignment>,
    /// The configurations.
    pub configs: Vec<CreatableTopicConfig>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The replica assignment of a new partition.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableReplicaAssignment {
    /// The partition index.
    pub partition_index: i32,
    /// The brokers.
    pub broker_ids: Vec<i32>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A configuration entry for a new topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicConfig {
    /// The key.
    pub name: String,
    /// The value.
    #[wire(default = Some(String::new()))]
    pub value: Option<String>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result for each topic.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 19, versions = 2..=7, flexible = 5..)]
pub struct CreateTopicsResponse {
    /// How long the request was throttled, in milliseconds.
    pub throttle_time_ms: i32,
    /// The topics.
    pub topics: Vec<CreatableTopicResult>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// The result of creating a topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicResult {
    /// The topic's name.
    pub name: String,
    /// The topic's id.
    #[wire(since = 7, ignorable)]
    pub topic_id: Uuid,
    /// The error code, or 0 on success.
    pub error_code: i16,
    /// The error message.
    #[wire(default = Some(String::new()))]
    pub error_message: Option<String>,
    /// The error code, if the configuration could not be returned.
    #[wire(since = 5, tag = 0, ignorable)]
    pub topic_config_error_code: i16,
    /// The number of partitions, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub num_partitions: i32,
    /// The replication factor, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub replication_factor: i16,
    /// The configurations.
    #[wire(since = 5, default = Some(Vec::new()), ignorable)]
    pub configs: Option<Vec<CreatableTopicConfigs>>,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A configuration entry of a created topic.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CreatableTopicConfigs {
    /// The key.
    #[wire(since = 5)]
    pub name: String,
    /// The value.
    #[wire(since = 5, default = Some(String::new()))]
    pub value: Option<String>,
    /// Whether the entry is read-only.
    #[wire(since = 5)]
    pub read_only: bool,
    /// The source of the value, or -1.
    #[wire(since = 5, default = -1, ignorable)]
    pub config_source: i8,
    /// Whether the value is kept secret.
    #[wire(since = 5)]
    pub is_sensitive: bool,
    /// Unknown tagged fields.
    #[wire(unknown)]
    pub unknown: UnknownTags,
}

/// A [`CreateTopicsResponse`] whose topics can share their configs. Copying and encoding the
/// configs for each topic would take longer than creating it.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(key = 19, versions = 2..=7, flexible = 5..)]
#[allow(missing_docs)] // The fields are those of the ordinary response.
pub struct SharedCreateTopicsResponse {
    pub throttle_time_ms: i32,
    pub topics: Vec<SharedTopicResult>,
}

/// A [`CreatableTopicResult`] with pre-encoded configs.
#[derive(Clone, Debug, PartialEq, Wire)]
#[allow(missing_docs)] // The fields are those of the ordinary response.
pub struct SharedTopicResult {
    pub name: String,
    #[wire(since = 7, ignorable)]
    pub topic_id: Uuid,
    pub error_code: i16,
    pub error_message: Option<String>,
    #[wire(since = 5, tag = 0, ignorable)]
    pub topic_config_error_code: i16,
    #[wire(since = 5, default = -1, ignorable)]
    pub num_partitions: i32,
    #[wire(since = 5, default = -1, ignorable)]
    pub replication_factor: i16,
    #[wire(since = 5, ignorable)]
    pub configs: PreEncoded<Vec<CreatableTopicConfigs>>,
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::Message;

    #[test]
    fn shared_configs_are_encoded_like_a_list_at_every_version() {
        let config = CreatableTopicConfigs { name: "a".to_owned(), ..Default::default() };
        let topic = CreatableTopicResult {
            name: "orders".to_owned(),
            topic_id: Uuid([7; 16]),
            topic_config_error_code: 29,
            num_partitions: 6,
            replication_factor: 3,
            configs: Some(vec![config.clone()]),
            ..Default::default()
        };
        let plain = CreateTopicsResponse { topics: vec![topic; 2], ..Default::default() };
        assert_eq!(SharedCreateTopicsResponse::VERSIONS, CreateTopicsResponse::VERSIONS);
        for version in CreateTopicsResponse::VERSIONS {
            let (mut actual, mut expected) = (BytesMut::new(), BytesMut::new());
            plain.encode(version, &mut expected).unwrap();
            let expected = expected.freeze();
            let mut shared =
                SharedCreateTopicsResponse::decode_exact(version, expected.clone()).unwrap();
            shared.topics[0].configs =
                PreEncoded::new::<CreateTopicsResponse>(vec![config.clone()]);
            shared.encode(version, &mut actual).unwrap();
            assert_eq!(actual, expected, "version {version}");
        }
    }
}
