//! Kafka's keys and values, with listener and mechanism prefixes.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::path::PathBuf;
use std::sync::Arc;

use crate::{Secret, SecurityError};

type Lookup = dyn Fn(&[&str]) -> Result<Vec<Secret>, String> + Send + Sync + RefUnwindSafe;

/// Kafka's keys and values, as seen by a client, a listener, or one SASL mechanism of a listener.
/// Cloning is cheap. `Debug` shows the keys, but no value.
///
/// ```
/// let settings = quorate_security::Settings::new([
///     ("ssl.client.auth", "none"),
///     ("listener.name.controller.ssl.client.auth", "required"),
/// ]);
/// assert_eq!(settings.for_listener("CONTROLLER").get("ssl.client.auth"), Some("required"));
/// ```
#[derive(Clone, Default)]
pub struct Settings {
    values: Arc<BTreeMap<String, Secret>>,
    listener: Option<String>,
    mechanism: Option<String>,
    lookup: Option<Arc<Lookup>>,
    pub(crate) pem_files: Option<Arc<PemFiles>>,
}

/// The stores of mutual TLS. Kafka has no keys for a certificate and a key in separate files.
pub(crate) struct PemFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) authorities: PathBuf,
}

impl Settings {
    /// Values are trimmed, as in Kafka. The last value of a repeated key counts.
    pub fn new<K: Into<String>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (K, V)>) -> Self {
        let values = pairs.into_iter().map(|(key, value)| (key.into(), trimmed(value.as_ref())));
        Self { values: Arc::new(values.collect()), ..Self::default() }
    }

    /// The settings of mutual TLS, with a certificate chain, its private key and the trusted
    /// authorities in three PEM files.
    pub fn from_pem_files(certificate: PathBuf, key: PathBuf, authorities: PathBuf) -> Self {
        let settings = Self::new([("security.protocol", "SSL"), ("ssl.client.auth", "required")]);
        Self { pem_files: Some(Arc::new(PemFiles { certificate, key, authorities })), ..settings }
    }

    /// Makes inline stores reload like files. `lookup` returns the present value of each of some
    /// full keys, or a reason without secrets. Every reload calls it, and it may block.
    #[must_use]
    pub fn with_lookup(
        self,
        lookup: impl Fn(&[&str]) -> Result<Vec<Secret>, String> + Send + Sync + RefUnwindSafe + 'static,
    ) -> Self {
        Self { lookup: Some(Arc::new(lookup)), ..self }
    }

    /// The present values of keys that belong together, if they can change.
    pub(crate) fn look_up(&self, keys: &[&str]) -> Option<Result<Vec<Secret>, String>> {
        let full_keys: Vec<_> = keys.iter().map(|key| self.full_key(key)).collect();
        let values = self.lookup.as_ref()?(&full_keys);
        Some(values.map(|values| values.iter().map(|value| trimmed(value.expose())).collect()))
    }

    /// The view in which `listener.name.<name>.<key>` overrides `<key>`. The name has any case.
    #[must_use]
    pub fn for_listener(&self, name: &str) -> Self {
        Self { listener: Some(name.to_lowercase()), ..self.clone() }
    }

    /// The view in which `listener.name.<name>.<mechanism>.<key>` overrides the listener's `<key>`.
    /// The name has any case.
    #[must_use]
    pub fn for_mechanism(&self, mechanism: &str) -> Self {
        Self { mechanism: Some(mechanism.to_lowercase()), ..self.clone() }
    }

    /// The listener of this view, in lower case.
    pub fn listener(&self) -> Option<&str> {
        self.listener.as_deref()
    }

    /// The most specific value of `key`. A key that is set to nothing gives `Some("")`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.find(self.prefixes(), key).map(|(_, value)| value)
    }

    /// Like [`get`](Self::get), but only a key with the listener's prefix counts.
    pub fn get_with_listener_prefix(&self, key: &str) -> Option<&str> {
        self.find(self.listener_prefix(), key).map(|(_, value)| value)
    }

    /// Like [`get`](Self::get), but only a key with the mechanism's prefix counts.
    pub fn get_with_mechanism_prefix(&self, key: &str) -> Option<&str> {
        self.find(self.mechanism_prefix(), key).map(|(_, value)| value)
    }

    /// Like [`get`](Self::get), for a value that must not be printed.
    pub fn secret(&self, key: &str) -> Option<Secret> {
        self.get(key).map(Secret::new)
    }

    /// The items of a comma-separated value, trimmed and without empty ones.
    pub fn list(&self, key: &str) -> Option<Vec<&str>> {
        Some(self.get(key)?.split(',').map(str::trim).filter(|item| !item.is_empty()).collect())
    }

    /// The key as the user wrote it, with its prefixes; `key` itself if it is not set.
    pub fn full_key<'a>(&'a self, key: &'a str) -> &'a str {
        self.find(self.prefixes(), key).map_or(key, |(full_key, _)| full_key)
    }

    /// Every key as the user wrote it, whatever the view.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.values.keys().map(String::as_str)
    }

    /// An error about `key`, which it names in full.
    pub fn error(
        &self,
        key: &str,
        cause: impl fmt::Display,
        next_step: impl fmt::Display,
    ) -> SecurityError {
        SecurityError::new(self.full_key(key), cause, next_step)
    }

    fn listener_prefix(&self) -> Option<String> {
        self.listener.as_ref().map(|name| format!("listener.name.{name}."))
    }

    fn mechanism_prefix(&self) -> Option<String> {
        Some(format!("{}{}.", self.listener_prefix()?, self.mechanism.as_ref()?))
    }

    fn prefixes(&self) -> impl Iterator<Item = String> {
        self.mechanism_prefix().into_iter().chain(self.listener_prefix()).chain([String::new()])
    }

    fn find(&self, prefixes: impl IntoIterator<Item = String>, key: &str) -> Option<(&str, &str)> {
        prefixes
            .into_iter()
            .find_map(|prefix| self.values.get_key_value(&(prefix + key)))
            .map(|(key, value)| (key.as_str(), value.expose()))
    }
}

fn trimmed(value: &str) -> Secret {
    Secret::new(value.trim_matches(|c| c <= ' '))
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("listener", &self.listener)
            .field("mechanism", &self.mechanism)
            .field("keys", &self.values.keys())
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_key_counts_and_is_named() {
        let all = Settings::new([
            ("a", " plain "),
            ("b", "plain"),
            ("scram-sha-256.b", "ignored without the listener"),
            ("listener.name.one.a", "listener"),
            ("listener.name.one.scram-sha-256.a", "mechanism"),
        ]);
        let listener = all.for_listener("ONE");
        let mechanism = listener.for_mechanism("SCRAM-SHA-256");
        assert_eq!(all.for_listener("TWO").get("a"), Some("plain"));
        assert_eq!(listener.get("a"), Some("listener"));
        assert_eq!(mechanism.get("a"), Some("mechanism"));
        assert_eq!(mechanism.get("b"), Some("plain"));
        assert_eq!(mechanism.get_with_mechanism_prefix("b"), None);
        assert_eq!(listener.get_with_listener_prefix("b"), None);
        assert_eq!(listener.error("a", "bad", "fix").to_string(), "listener.name.one.a: bad; fix");
    }

    #[test]
    fn debug_shows_no_value() {
        let settings = Settings::new([("ssl.key.password", "hunter2")]);
        let text = format!("{settings:?} {:?}", settings.secret("ssl.key.password"));
        assert!(text.contains("ssl.key.password") && !text.contains("hunter2"), "{text}");
    }
}
