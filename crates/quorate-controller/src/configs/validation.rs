//! Validation of a topic's configs as a whole, with Kafka's messages.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_metadata::values::parse_bool;

use super::resource::invalid_config;
use crate::settings::node::NodeConfigs;
use crate::settings::resource::ResourceType;
use crate::settings::values::{Invalid, parse_int, parse_list};
use crate::settings::{ControllerConfig, catalog, schema};
use crate::turn::error::ApiError;
use crate::turn::{Turn, kafka3};

/// A local retention with this value equals the total retention (KIP-405).
const SAME_AS_TOTAL: i64 = -2;

/// The configs that a topic sets, by name.
pub(crate) type TopicConfigs<'a> = BTreeMap<&'a str, &'a str>;

/// Checks the names, the values, and the rules that relate several configs.
pub(crate) fn check_topic_configs(
    turn: &Turn<'_, '_>,
    own: &TopicConfigs<'_>,
) -> Result<(), ApiError> {
    check_topic_change(turn, &TopicConfigs::new(), own)
}

/// Like [`check_topic_configs`], for a topic that had the configs `old`.
pub(super) fn check_topic_change(
    turn: &Turn<'_, '_>,
    old: &TopicConfigs<'_>,
    own: &TopicConfigs<'_>,
) -> Result<(), ApiError> {
    let mut own = Cow::Borrowed(own);
    if kafka3::has_only_kafka_3(turn.latest()) {
        own.iter()
            .filter_map(|(name, value)| kafka3::check_config(name, value))
            .try_for_each(|it| it.map_err(invalid_config))?;
        own.to_mut().retain(|name, value| kafka3::check_config(name, value).is_none());
    }
    let own = &*own;
    let new =
        Merged { config: turn.config, node: NodeConfigs::new(turn.config, turn.latest()), own };
    new.check(old).map_err(invalid_config)?;
    if old.get("remote.storage.enable").and_then(|text| parse_bool(text)) == Some(true)
        && !new.flag("remote.storage.enable")
        && !new.flag("remote.log.delete.on.disable")
    {
        return Err(invalid_config(
            "It is invalid to disable remote storage without deleting remote data. If you want to \
             keep the remote data and turn to read only, please set \
             `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable \
             remote storage and delete all remote data, please set \
             `remote.storage.enable=false,remote.log.delete.on.disable=true`.",
        ));
    }
    Ok(())
}

/// A topic's configs on top of this node's defaults.
struct Merged<'a> {
    config: &'a ControllerConfig,
    node: NodeConfigs<'a>,
    own: &'a TopicConfigs<'a>,
}

impl Merged<'_> {
    fn check(&self, old: &TopicConfigs<'_>) -> Result<(), String> {
        if let Some(name) = ResourceType::Topic.unknown_name(self.own) {
            return Err(format!("Unknown topic config name: {name}"));
        }
        for name in catalog::entries(ResourceType::Topic).iter().map(|entry| entry.name) {
            // Differs from Kafka, which also checks the values that an older release accepted.
            if let Some(value) = self.own.get(name)
                && old.get(name) != Some(value)
                && let Some(definition) = schema::find(name)
            {
                definition.kind.check(name, value).map_err(|invalid| invalid.message(name))?;
            }
        }
        let (min, max) = (self.int("min.compaction.lag.ms"), self.int("max.compaction.lag.ms"));
        if min > max {
            return Err(format!(
                "conflict topic config setting min.compaction.lag.ms ({min}) > \
                 max.compaction.lag.ms ({max})"
            ));
        }
        if self.flag("remote.storage.enable") { self.check_remote_storage() } else { Ok(()) }
    }

    fn check_remote_storage(&self) -> Result<(), String> {
        if !self.config.remote_storage_enable {
            let message = "Tiered Storage functionality is disabled in the broker. Topic cannot be \
                           configured with remote log storage.";
            return Err(message.to_owned());
        }
        if parse_list(&self.text("cleanup.policy")).any(|policy| policy != "delete") {
            let message = "Remote log storage only supports topics with cleanup.policy=delete or \
                           cleanup.policy being an empty list.";
            return Err(message.to_owned());
        }
        self.check_retention("retention.bytes", "local.retention.bytes", "remote.copy.lag.bytes")?;
        self.check_retention("retention.ms", "local.retention.ms", "remote.copy.lag.ms")
    }

    /// Checks that copy lag <= local retention <= total retention. Negative means unlimited.
    fn check_retention(
        &self,
        total_key: &str,
        local_key: &str,
        lag_key: &str,
    ) -> Result<(), String> {
        let (total, lag) = (self.int(total_key), self.int(lag_key));
        let local = match self.int(local_key) {
            SAME_AS_TOTAL => total,
            local => local,
        };
        if total >= 0 && !(0..=total).contains(&local) {
            let reason = match local {
                -1 => format!("Value must not be -1 as {total_key} value is set as {total}."),
                _ => format!("Value must not be more than {total_key} property value: {total}"),
            };
            return Err(Invalid::new(local, reason).message(local_key));
        }
        if local >= 0 && lag > local {
            let reason = format!("Value must not exceed {local_key} (effective value: {local})");
            return Err(Invalid::new(lag, reason).message(lag_key));
        }
        if local != total && self.flag("remote.log.copy.disable") {
            return Err(format!(
                "When `remote.log.copy.disable` is set to true, the `{local_key}` and \
                 `{total_key}` must be set to the identical value because there will be no more \
                 logs copied to the remote storage."
            ));
        }
        Ok(())
    }

    fn text(&self, name: &str) -> Cow<'_, str> {
        match self.own.get(name) {
            Some(value) => Cow::Borrowed(value),
            None => self.node.topic_default(schema::find(name).expect("a defined config")),
        }
    }

    fn int(&self, name: &str) -> i64 {
        parse_int(&self.text(name)).unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        parse_bool(&self.text(name)).unwrap_or_default()
    }
}
