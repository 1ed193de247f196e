//! The configs that a new topic inherits, which every CreateTopics response lists (KIP-525).

use quorate_metadata::BROKER_RESOURCE;
use quorate_wire::codec::PreEncoded;
use quorate_wire::message::{CreatableTopicConfigs, CreateTopicsResponse};

use crate::configs::{self, TopicConfigs, check_topic_configs};
use crate::settings::resource::Source;
use crate::settings::schema::TOPIC_CONFIGS;
use crate::turn::Turn;
use crate::turn::error::ApiError;

/// A cache of the inherited configs.
#[derive(Default)]
pub(crate) struct TopicDefaults {
    /// The dynamic configs of this node and of the cluster, from which `entries` was computed.
    dynamic: [Vec<(String, String)>; 2],
    entries: Vec<CreatableTopicConfigs>,
    /// The encoded array of the entries that are not internal.
    encoded: PreEncoded<Vec<CreatableTopicConfigs>>,
    /// The error of a topic that sets no configs, if the defaults contradict each other.
    conflict: Option<ApiError>,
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
            let listed = listed.map(|(_, entry)| entry.clone()).collect();
            self.encoded = PreEncoded::new::<CreateTopicsResponse>(listed);
            self.conflict = check_topic_configs(turn, &TopicConfigs::new()).err();
        }
        self
    }

    /// Checks a new topic's own configs on top of these defaults.
    pub(super) fn check(
        &self,
        turn: &Turn<'_, '_>,
        own: &TopicConfigs<'_>,
    ) -> Result<(), ApiError> {
        if own.is_empty() {
            return self.conflict.clone().map_or(Ok(()), Err);
        }
        check_topic_configs(turn, own)
    }

    /// The effective configs of a topic that sets none, in the order of [`TOPIC_CONFIGS`].
    pub(super) fn entries(&self) -> &[CreatableTopicConfigs] {
        &self.entries
    }

    pub(super) fn encoded(&self) -> PreEncoded<Vec<CreatableTopicConfigs>> {
        self.encoded.clone()
    }
}

pub(super) fn config_entry(name: &str, value: &str, source: Source) -> CreatableTopicConfigs {
    CreatableTopicConfigs {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        config_source: source as i8,
        ..Default::default()
    }
}
