//! Validation of a topic's configs as a whole, with Kafka's messages.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::values::{Invalid, parse_bool, parse_int, parse_list};
use super::{schema, static_value};
use crate::ControllerConfig;
use crate::error::{ApiError, code};

/// A local retention with this value equals the total retention (KIP-405).
const SAME_AS_TOTAL: i64 = -2;

/// The configs that a topic sets, by name.
pub(crate) type TopicConfigs<'a> = BTreeMap<&'a str, &'a str>;

/// Checks the names, the values, and the rules that relate several configs.
pub(crate) fn check_topic_configs(
    config: &ControllerConfig,
    own: &TopicConfigs<'_>,
) -> Result<(), ApiError> {
    Merged { config, own }.check().map_err(|message| ApiError::new(code::INVALID_CONFIG, message))
}

/// A topic's configs on top of the static defaults.
struct Merged<'a> {
    config: &'a ControllerConfig,
    own: &'a TopicConfigs<'a>,
}

impl Merged<'_> {
    fn check(&self) -> Result<(), String> {
        let find = |name: &&str| {
            schema::find(name).ok_or_else(|| format!("Unknown topic config name: {name}"))
        };
        let definitions = self.own.keys().map(find).collect::<Result<Vec<_>, _>>()?;
        for (definition, (name, value)) in definitions.iter().zip(self.own) {
            definition.kind.check(name, value).map_err(|invalid| invalid.message(name))?;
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
            None => static_value(self.config, schema::find(name).expect("a defined config")).0,
        }
    }

    fn int(&self, name: &str) -> i64 {
        parse_int(&self.text(name)).unwrap_or_default()
    }

    fn flag(&self, name: &str) -> bool {
        parse_bool(&self.text(name)).unwrap_or_default()
    }
}
