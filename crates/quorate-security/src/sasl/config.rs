//! The settings of one mechanism, and the Java classes that have a counterpart here.

use std::cell::RefCell;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::sync::Arc;

use super::jaas::{Entry, Jaas, Module};
use super::{Mechanism, kerberos};
use crate::{Finding, Impact, JvmOptions, SecurityError, Settings};

pub(super) const PACKAGE: &str = "org.apache.kafka.common.security.";
pub(super) const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
pub(super) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
const CLIENT_HANDLER: &str = "sasl.client.callback.handler.class";
const LOGIN_CLASS: &str = "sasl.login.class";
pub(super) const JAAS_CONFIG: &str = "sasl.jaas.config";

/// Keys that a server reads only with the mechanism's prefix, as in Kafka.
const PER_MECHANISM: [&str; 4] = [JAAS_CONFIG, SERVER_HANDLER, LOGIN_HANDLER, LOGIN_CLASS];

pub(super) const JWKS_VALIDATOR: &str = "oauthbearer.OAuthBearerValidatorCallbackHandler";
pub(super) const ENDPOINT_LOGIN: &str = "oauthbearer.OAuthBearerLoginCallbackHandler";

/// The built-in classes for `key`, without [`PACKAGE`].
fn built_in(key: &str, mechanism: Mechanism) -> &'static [&'static str] {
    match (key, mechanism) {
        (SERVER_HANDLER, Mechanism::Plain) => &["plain.internals.PlainServerCallbackHandler"],
        (SERVER_HANDLER, Mechanism::Scram(_)) => &["scram.internals.ScramServerCallbackHandler"],
        (SERVER_HANDLER, Mechanism::Gssapi) => &["authenticator.SaslServerCallbackHandler"],
        (SERVER_HANDLER, Mechanism::OAuthBearer) => &[
            JWKS_VALIDATOR,
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler",
        ],
        (LOGIN_HANDLER, Mechanism::OAuthBearer) => &[
            ENDPOINT_LOGIN,
            "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
        ],
        (LOGIN_HANDLER, _) => &["authenticator.AbstractLogin$DefaultLoginCallbackHandler"],
        (CLIENT_HANDLER, Mechanism::Gssapi) => &["kerberos.KerberosClientCallbackHandler"],
        (CLIENT_HANDLER, Mechanism::OAuthBearer) => {
            &["oauthbearer.internals.OAuthBearerSaslClientCallbackHandler"]
        }
        (CLIENT_HANDLER, _) => &["authenticator.SaslClientCallbackHandler"],
        (_, Mechanism::Gssapi) => &["kerberos.KerberosLogin"],
        (_, Mechanism::OAuthBearer) => &["oauthbearer.internals.OAuthBearerRefreshingLogin"],
        (_, _) => &["authenticator.DefaultLogin"],
    }
}

/// Starts to fetch keys or a token in the background.
pub(super) type Prefetch = Arc<dyn Fn() + Send + Sync>;

/// The settings and JAAS entries of one mechanism, for a listener or a tool.
pub(super) struct Config {
    pub(super) settings: Settings,
    pub(super) jvm: JvmOptions,
    pub(super) jaas: Jaas,
    pub(super) prefetch: RefCell<Option<Prefetch>>,
    mechanism: Mechanism,
    findings: RefCell<Vec<Finding>>,
}

impl Config {
    /// `settings` is a listener's view for a server. `key` is the setting that chose `mechanism`.
    pub(super) fn new(
        settings: &Settings,
        mechanism: Mechanism,
        key: &str,
        jvm: &JvmOptions,
    ) -> Result<Self, SecurityError> {
        if mechanism == Mechanism::Gssapi {
            kerberos::check_built(key)?;
        }
        let settings = match settings.listener() {
            Some(_) => settings.for_mechanism(mechanism.name()),
            None => settings.clone(),
        };
        let jaas = Jaas::load(&settings, jvm)?;
        let config = Self {
            settings,
            jvm: jvm.clone(),
            jaas,
            prefetch: RefCell::default(),
            mechanism,
            findings: RefCell::default(),
        };
        for key in [SERVER_HANDLER, LOGIN_HANDLER, CLIENT_HANDLER, LOGIN_CLASS] {
            config.handler(key)?;
        }
        config.report_ignored();
        Ok(config)
    }

    /// The value of `key`, unless it is empty.
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        let value = match self.settings.listener() {
            Some(_) if PER_MECHANISM.contains(&key) => self.settings.get_with_mechanism_prefix(key),
            _ => self.settings.get(key),
        };
        value.filter(|value| !value.is_empty())
    }

    /// `key` with the prefixes that make it apply to this mechanism.
    pub(super) fn prefixed(&self, key: &str) -> String {
        match self.settings.listener() {
            Some(name) => {
                format!("listener.name.{name}.{}.{key}", self.mechanism.name().to_lowercase())
            }
            None => key.to_owned(),
        }
    }

    pub(super) fn number<T: FromStr + PartialOrd + Display>(
        &self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, SecurityError> {
        let Some(text) = self.text(key) else { return Ok(default) };
        text.parse().ok().filter(|number| range.contains(number)).ok_or_else(|| {
            let next_step = format!("use a number from {} to {}", range.start(), range.end());
            self.settings.error(key, format!("invalid value {text:?}"), next_step)
        })
    }

    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, SecurityError> {
        let parse = |text: &str| {
            text.to_ascii_lowercase().parse().map_err(|_| {
                self.settings.error(key, format!("invalid value {text:?}"), "use true or false")
            })
        };
        self.text(key).map(parse).transpose()
    }

    /// The built-in handler that `key` names, without [`PACKAGE`].
    pub(super) fn handler(&self, key: &str) -> Result<Option<&'static str>, SecurityError> {
        self.class(key, built_in(key, self.mechanism))
    }

    /// The class out of `known` that `key` names. Any other class is an error.
    pub(super) fn class(
        &self,
        key: &str,
        known: &[&'static str],
    ) -> Result<Option<&'static str>, SecurityError> {
        let Some(class) = self.text(key) else { return Ok(None) };
        // Kafka 3 had the OAuth handlers in this package.
        let current = class.replace(".oauthbearer.secured.", ".oauthbearer.");
        match known.iter().find(|name| current.strip_prefix(PACKAGE) == Some(name)) {
            Some(name) => Ok(Some(name)),
            None => Err(self.settings.error(
                key,
                format!("Quorate cannot load the Java class {class:?}"),
                format!("remove the key, or use {PACKAGE}{}", known[0]),
            )),
        }
    }

    /// The first JAAS entry for `module`, which must exist.
    pub(super) fn entry(&self, module: Module) -> Result<&Entry, SecurityError> {
        self.jaas.entries_of(module).next().ok_or_else(|| self.missing(module, "..."))
    }

    /// The error for a JAAS configuration without `module` and its `options`.
    pub(super) fn missing(&self, module: Module, options: &str) -> SecurityError {
        let example = format!("{} required {options};", module.class());
        let name = self.mechanism.name();
        match &self.jaas.origin {
            Some(origin) => SecurityError::new(
                origin,
                format!("no login module has the options for {name}"),
                format!("use {example}"),
            ),
            None => SecurityError::new(
                self.prefixed(JAAS_CONFIG),
                format!("{name} has no JAAS configuration"),
                format!(
                    "set this key to `{example}`, or name a JAAS file with a {} section in \
                     KAFKA_OPTS=-Djava.security.auth.login.config=FILE",
                    self.jaas.section
                ),
            ),
        }
    }

    /// The key, or the file and section, of the JAAS entries.
    pub(super) fn origin(&self) -> &str {
        self.jaas.origin.as_deref().unwrap_or(JAAS_CONFIG)
    }

    /// Records a warning about `subject`, a key or [`Config::origin`].
    pub(super) fn warn(&self, subject: &str, text: impl Display) {
        let text = format!("{}: {text}", self.settings.full_key(subject));
        self.report(Finding::new(Impact::Warning, text));
    }

    pub(super) fn report(&self, finding: Finding) {
        self.findings.borrow_mut().push(finding);
    }

    pub(super) fn into_findings(self) -> Vec<Finding> {
        self.findings.into_inner()
    }

    fn report_ignored(&self) {
        for key in PER_MECHANISM {
            if self.text(key).is_none() && self.settings.get(key).is_some_and(|v| !v.is_empty()) {
                self.warn(key, format!("ignored, as in Kafka; write it as {}", self.prefixed(key)));
            }
        }
        for option in self.jaas.entries.iter().flat_map(Entry::unknown_options) {
            self.warn(self.origin(), format!("the JAAS option {option:?} has no effect"));
        }
    }
}
