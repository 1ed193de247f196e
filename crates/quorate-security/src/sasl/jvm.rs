//! The Java system properties that Kafka's scripts take from `KAFKA_OPTS`.

use std::collections::BTreeMap;

use crate::SecurityError;

/// The `-Dname=value` words of `KAFKA_OPTS`. They can hold passwords, so there is no `Debug`.
#[derive(Clone, Default)]
pub(super) struct JvmOptions(BTreeMap<String, String>);

impl JvmOptions {
    pub(super) fn from_environment() -> Self {
        let words = std::env::var_os("KAFKA_OPTS").unwrap_or_default();
        let mut options = Self::parse(&words.to_string_lossy());
        for (name, variable) in [("user.home", "HOME"), ("user.name", "USER")] {
            if let Ok(value) = std::env::var(variable) {
                options.0.entry(name.to_owned()).or_insert(value);
            }
        }
        options
    }

    /// Splits at white space, as the shell does for Kafka's scripts.
    pub(super) fn parse(words: &str) -> Self {
        let properties = words.split_whitespace().filter_map(|word| word.strip_prefix("-D"));
        let pairs = properties.map(|property| property.split_once('=').unwrap_or((property, "")));
        Self(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Enforces the list in the property `name`, if it is set.
    ///
    /// Differs from Kafka: an unset list allows everything. Kafka's lists guard against settings
    /// that arrive over the network, and these settings come only from the operator's files.
    pub(super) fn check_allowed(&self, name: &str, value: &str) -> Result<(), SecurityError> {
        match self.get(name) {
            Some(list) if !list.split(',').any(|item| item.trim() == value) => {
                let cause = format!("{value} is not in the list");
                Err(SecurityError::new(format!("-D{name} in KAFKA_OPTS"), cause, "add it"))
            }
            _ => Ok(()),
        }
    }
}
