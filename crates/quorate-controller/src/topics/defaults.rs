//! The configs that a new topic inherits, which every CreateTopics response lists (KIP-525).

use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use quorate_metadata::BROKER_RESOURCE;
use quorate_wire::codec::{Ctx, Reader, Wire, Writer};
use quorate_wire::message::{CreatableTopicConfigs, CreateTopicsResponse};
use quorate_wire::{DecodeError, EncodeError, Message};

use crate::configs::schema::TOPIC_CONFIGS;
use crate::configs::{self, Source};
use crate::turn::Turn;

/// The first version of the response that lists configs. All later ones encode them alike.
const CONFIGS_SINCE: i16 = 5;
const TOPIC_ID_SINCE: i16 = 7;

/// In a [`Response`], stands for the configs of a topic that sets none.
pub(super) const INHERITED: Option<Vec<CreatableTopicConfigs>> = None;

/// A cache of the inherited configs.
#[derive(Default)]
pub(crate) struct TopicDefaults {
    /// The dynamic configs of this node and of the cluster, from which `entries` was computed.
    dynamic: [Vec<(String, String)>; 2],
    entries: Vec<CreatableTopicConfigs>,
    /// The encoded array of the entries that are not internal.
    encoded: Encoded,
}

impl TopicDefaults {
    /// Brings the cache up to date.
    pub(super) fn refresh(&mut self, turn: &Turn<'_, '_>) -> &TopicDefaults {
        let node = turn.config.node.0.to_string();
        for (resource, cached) in [node.as_str(), ""].into_iter().zip(&mut self.dynamic) {
            let current = || turn.latest().configs(BROKER_RESOURCE, resource);
            if current().ne(cached.iter().map(|(name, value)| (name.as_str(), value.as_str()))) {
                *cached = current().map(|(name, value)| (name.into(), value.into())).collect();
                self.entries.clear();
            }
        }
        if self.entries.is_empty() {
            self.entries.extend(TOPIC_CONFIGS.iter().map(|definition| {
                let (value, source) = configs::inherited(turn, definition);
                config_entry(definition.name, &value, source)
            }));
            let listed =
                TOPIC_CONFIGS.iter().zip(&self.entries).filter(|(it, _)| !it.is_internal());
            self.encoded = encode(listed.map(|(_, entry)| entry.clone()).collect());
        }
        self
    }

    /// The effective configs of a topic that sets none, in the order of [`TOPIC_CONFIGS`].
    pub(super) fn entries(&self) -> &[CreatableTopicConfigs] {
        &self.entries
    }

    pub(super) fn encoded(&self) -> Encoded {
        self.encoded.clone()
    }
}

/// An encoded array of configs, or the reason why it cannot be encoded.
#[derive(Clone, Default)]
pub(super) struct Encoded {
    bytes: Bytes,
    error: Option<EncodeError>,
}

fn encode(configs: Vec<CreatableTopicConfigs>) -> Encoded {
    let ctx = CreateTopicsResponse::ctx(CONFIGS_SINCE);
    let (error, mut writer) = (configs.wire_len(ctx).err(), Writer::contiguous(BytesMut::new()));
    if error.is_none() {
        configs.write(ctx, &mut writer);
    }
    Encoded { bytes: writer.into_buf().freeze(), error }
}

/// A response that writes `inherited` in the place of each [`INHERITED`]. Copying and encoding
/// those configs for each topic would take longer than creating it.
#[derive(Default)]
pub(super) struct Response {
    pub(super) response: CreateTopicsResponse,
    pub(super) inherited: Encoded,
}

impl Wire for Response {
    fn wire_len(&self, ctx: Ctx) -> Result<usize, EncodeError> {
        let len = self.response.wire_len(ctx)?;
        let count = self.response.topics.iter().filter(|topic| topic.configs == INHERITED).count();
        if ctx.version < CONFIGS_SINCE || count == 0 {
            return Ok(len);
        }
        // Each replaces the one byte of a null array.
        let len = len - count + count * self.inherited.bytes.len();
        self.inherited.error.clone().map_or(Ok(len), Err)
    }

    fn write(&self, ctx: Ctx, writer: &mut Writer) {
        if ctx.version < CONFIGS_SINCE {
            return self.response.write(ctx, writer);
        }
        self.response.throttle_time_ms.write(ctx, writer);
        writer.length(ctx, Some(self.response.topics.len()));
        for topic in &self.response.topics {
            if topic.configs != INHERITED {
                topic.write(ctx, writer);
                continue;
            }
            topic.name.write(ctx, writer);
            if ctx.version >= TOPIC_ID_SINCE {
                topic.topic_id.write(ctx, writer);
            }
            topic.error_code.write(ctx, writer);
            topic.error_message.write(ctx, writer);
            topic.num_partitions.write(ctx, writer);
            topic.replication_factor.write(ctx, writer);
            writer.slice(&self.inherited.bytes);
            writer.tag_count(0);
        }
        writer.tag_count(0);
    }

    fn read(ctx: Ctx, reader: &mut Reader) -> Result<Response, DecodeError> {
        Ok(Response { response: Wire::read(ctx, reader)?, inherited: Encoded::default() })
    }
}

impl Message for Response {
    const NAME: &'static str = CreateTopicsResponse::NAME;
    const KEY: Option<i16> = CreateTopicsResponse::KEY;
    const VERSIONS: RangeInclusive<i16> = CreateTopicsResponse::VERSIONS;
    const FLEXIBLE_SINCE: i16 = CreateTopicsResponse::FLEXIBLE_SINCE;
}

pub(super) fn config_entry(name: &str, value: &str, source: Source) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        config_source: source as i8,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use quorate_wire::Uuid;
    use quorate_wire::message::CreatableTopicResult;

    use super::*;

    #[test]
    fn inherited_configs_are_encoded_like_a_list_at_every_version() {
        let entries = ["a", "b"].map(|name| config_entry(name, "1", Source::Default)).to_vec();
        let response = |inherited: Option<Vec<_>>| {
            let topics =
                [inherited.clone(), Some(entries[1..].to_vec()), inherited].map(|configs| {
                    let (name, topic_id) = ("orders".to_owned(), Uuid([7; 16]));
                    let topic =
                        CreatableTopicResult { name, topic_id, configs, ..Default::default() };
                    CreatableTopicResult { num_partitions: 6, replication_factor: 3, ..topic }
                });
            CreateTopicsResponse {
                throttle_time_ms: 9,
                topics: topics.into(),
                ..Default::default()
            }
        };
        let shared = Response { response: response(INHERITED), inherited: encode(entries.clone()) };
        for version in Response::VERSIONS {
            let (mut actual, mut expected) = (BytesMut::new(), BytesMut::new());
            shared.encode(version, &mut actual).unwrap();
            response(Some(entries.clone())).encode(version, &mut expected).unwrap();
            assert_eq!(actual, expected, "version {version}");
        }
    }
}
