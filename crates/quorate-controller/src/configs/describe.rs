//! DescribeConfigs, from the committed metadata and this node's properties.

use std::collections::{BTreeMap, BTreeSet};

use quorate_metadata::Metadata;
use quorate_wire::message::{
    DescribeConfigsRequest, DescribeConfigsResourceResult as Described, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeConfigsSynonym,
};

use super::loggers;
use super::resource::{Target, check_topic_name, invalid_request};
use crate::settings::catalog::{self, Entry, Scope};
use crate::settings::node::{self, NodeConfigs, Synonym};
use crate::settings::resource::{ResourceType, Source};
use crate::settings::values::parse_list;
use crate::settings::{groups, schema};
use crate::turn::Turn;
use crate::turn::authorizer::{Access, Operation};
use crate::turn::error::{ApiError, code};
use crate::turn::request::Responder;

/// The memory limit of a response. A few bytes of a request can ask for hundreds of configs.
pub(crate) const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// Kafka's standard message of INVALID_REQUEST.
const MALFORMED: &str = "This most likely occurs because of a request being malformed by the \
    client library or the message was sent to an incompatible broker. See the broker logs for \
    more details.";

/// Handles DescribeConfigs.
pub(crate) fn describe(turn: &mut Turn<'_, '_>, responder: Responder<DescribeConfigsRequest>) {
    let result = turn.check_readable().and_then(|()| {
        let metadata = &turn.image.committed();
        let describer = Describer {
            request: responder.request(),
            metadata,
            node_id: turn.config.node.0,
            node: NodeConfigs::new(turn.config, metadata),
            levels: loggers::levels(turn),
        };
        describer.response(&responder.access(turn))
    });
    responder.respond_now(turn, result);
}

struct Describer<'a> {
    request: &'a DescribeConfigsRequest,
    metadata: &'a Metadata,
    node_id: i32,
    node: NodeConfigs<'a>,
    levels: BTreeMap<String, String>,
}

impl Describer<'_> {
    fn response(&self, access: &Access) -> Result<DescribeConfigsResponse, ApiError> {
        let (mut results, mut denied, mut bytes) = (Vec::new(), Vec::new(), 0);
        for resource in &self.request.resources {
            let (resource_type, name) = (resource.resource_type, resource.resource_name.as_str());
            let kind =
                ResourceType::from_code(resource_type).ok_or_else(|| invalid_request(MALFORMED))?;
            let (target, resource_name) = (Target { kind, name }, name.to_owned());
            let mut result =
                DescribeConfigsResult { resource_type, resource_name, ..Default::default() };
            let permission = target.authorize(access, Operation::DescribeConfigs);
            let list = if permission.is_ok() { &mut results } else { &mut denied };
            if let Err(error) = permission.and_then(|()| self.check(target)) {
                (result.error_code, result.error_message) = (error.code, error.message);
                list.push(result);
                continue;
            }
            for key in self.keys(target, resource.configuration_keys.as_deref()) {
                let config = self.config(target, key);
                // A long text takes time to parse, even if the result is short.
                let stored = self.metadata.config(resource_type, name, key).map_or(0, str::len);
                bytes += size_of::<Described>() + key.len();
                bytes += config.as_ref().map_or(0, value_bytes).max(stored);
                if bytes > MAX_RESPONSE_BYTES {
                    return Err(ApiError::too_large(MAX_RESPONSE_BYTES, "bytes of configs"));
                }
                result.configs.extend(config);
            }
            list.push(result);
        }
        results.append(&mut denied);
        Ok(DescribeConfigsResponse { results, ..Default::default() })
    }

    fn check(&self, Target { kind, name }: Target<'_>) -> Result<(), ApiError> {
        use ResourceType::*;
        let own = self.node_id;
        Err(invalid_request(match (kind, name, name.parse::<i32>()) {
            (Topic, ..) => {
                check_topic_name(name)?;
                let unknown = ApiError::new(code::UNKNOWN_TOPIC_OR_PARTITION, "");
                return self.metadata.topic_by_name(name).map(drop).ok_or(unknown);
            }
            (Logger, "", _) => "Broker id must not be empty".to_owned(),
            (ClientMetrics, "", _) => "Client metrics subscription name must not be empty".into(),
            (Group, "", _) => "Group name must not be empty".to_owned(),
            (Broker, "", _) | (ClientMetrics | Group, ..) => return Ok(()),
            (.., Ok(id)) if id == own => return Ok(()),
            (.., Err(_)) => format!("Broker id must be an integer, but it is: {name}"),
            (Logger, ..) => format!("Unexpected broker id, expected {own} but received {name}"),
            (Broker, ..) => {
                format!("Unexpected broker id, expected {own} or empty string, but received {name}")
            }
        }))
    }

    /// Lists the keys to look up. Not all of them need to exist.
    fn keys<'k>(
        &'k self,
        target: Target<'k>,
        requested: Option<&'k [String]>,
    ) -> BTreeSet<&'k str> {
        let defined = catalog::entries(target.kind).iter().map(|entry| entry.name);
        match (requested, target.kind, target.name) {
            (Some(keys @ [_, ..]), ..) => keys.iter().map(String::as_str).collect(),
            (_, ResourceType::Logger, _) => self.levels.keys().map(String::as_str).collect(),
            (_, ResourceType::Broker, "") => target.stored(self.metadata).into_keys().collect(),
            (_, ResourceType::Broker, _) => defined.chain(self.node.configured_keys()).collect(),
            _ => defined.collect(),
        }
    }

    fn config(&self, target: Target<'_>, key: &str) -> Option<Described> {
        let mut config = match target.kind {
            ResourceType::Logger => Described {
                name: key.to_owned(),
                value: Some(self.levels.get(key)?.clone()),
                config_source: Source::Logger as i8,
                ..Default::default()
            },
            ResourceType::Broker => self.broker_config(key, target.name.is_empty())?,
            _ => self.defined_config(target, catalog::find(target.kind, key)?)?,
        };
        if !self.request.include_synonyms {
            config.synonyms = Vec::new();
        }
        Some(config)
    }

    fn broker_config(&self, key: &str, is_cluster_default: bool) -> Option<Described> {
        let (entry, mut synonyms) =
            (catalog::find(ResourceType::Broker, key), self.node.synonyms(key));
        let value = match entry {
            _ if is_cluster_default => {
                synonyms.retain(|(.., source)| matches!(source, Source::DynamicDefaultBroker));
                Some(self.node.get_from(Source::DynamicDefaultBroker, key)?.to_owned())
            }
            Some(entry) if !entry.is_internal => {
                self.node.get(key).map(|text| entry.normalize(text))
            }
            _ => Some(self.node.get_configured(key)?.to_owned()),
        };
        let mut config = described(key, value.as_deref(), node::definition(key), &synonyms);
        config.read_only = entry.is_none_or(|entry| entry.scope == Scope::ReadOnly);
        if node::is_sensitive(key) {
            (config.is_sensitive, config.value) = (true, None);
            config.synonyms.iter_mut().for_each(|synonym| synonym.value = None);
        }
        Some(config)
    }

    /// Describes a config of a topic, a group or a client metrics subscription.
    fn defined_config(&self, target: Target<'_>, entry: &Entry) -> Option<Described> {
        let (node, name) = (&self.node, entry.name);
        let (source, broker_key, inherited) = match target.kind {
            ResourceType::Topic => {
                let definition = schema::find(name)?;
                let inherited = definition.lookup(|key| node.get_configured(key));
                (Source::Topic, definition.synonyms.first().copied(), inherited)
            }
            ResourceType::Group => {
                let key = groups::synonym(name).map(|entry| entry.name);
                let inherited = key.and_then(|key| match name {
                    groups::ASSIGNOR => parse_list(node.get(key)?).next(),
                    _ => node.get_configured(key),
                });
                (Source::Group, key, inherited.map(Into::into))
            }
            _ => (Source::ClientMetrics, None, None),
        };
        let own = self.metadata.config(target.kind as i8, target.name, name);
        let default = entry.default.filter(|_| !entry.is_internal);
        let text = own.or(inherited.as_deref()).or(default)?;
        let value = if entry.is_internal { text.to_owned() } else { entry.normalize(text) };

        let mut synonyms = Vec::from_iter(own.map(|_| (name, value.as_str(), source)));
        match (broker_key, target.kind) {
            (Some(key), _) => synonyms.extend(node.synonyms(key)),
            (None, ResourceType::Group) => synonyms.push((name, default?, Source::Default)),
            (None, _) => {}
        }
        Some(described(name, Some(&value), Some(entry), &synonyms))
    }
}

fn described(
    name: &str,
    value: Option<&str>,
    entry: Option<&Entry>,
    synonyms: &[Synonym<'_>],
) -> Described {
    let source = synonyms.first().map_or(Source::Default, |(.., source)| *source);
    let synonyms = synonyms.iter().map(|&(name, value, source)| DescribeConfigsSynonym {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        source: source as i8,
        ..Default::default()
    });
    Described {
        name: name.to_owned(),
        value: value.map(str::to_owned),
        config_source: source as i8,
        synonyms: synonyms.collect(),
        config_type: entry.map_or(0, |entry| entry.value_type as i8),
        documentation: None,
        ..Default::default()
    }
}

fn value_bytes(config: &Described) -> usize {
    let length = |value: &Option<String>| value.as_ref().map_or(0, String::len);
    let synonyms = config.synonyms.iter().map(|s| size_of_val(s) + s.name.len() + length(&s.value));
    length(&config.value) + synonyms.sum::<usize>()
}
