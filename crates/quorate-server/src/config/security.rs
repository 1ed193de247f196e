//! Turns the TLS and SASL settings into the security of listeners and connections.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use quorate_controller::CredentialView;
use quorate_controller::secrets::is_secret_key;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::{ListenerName, NodeId};
use quorate_network::sasl::{
    self, CredentialSource, DelegationToken, ScramCredential, ScramMechanism,
};
use quorate_network::{Connector, ListenerSecurity, SecurityError, SecurityProtocol, Settings};
use quorate_security::{Finding, Impact};

use super::jvm::Needs;
use super::keys::{self, Support};
use super::listeners::Listeners;
use super::properties::Properties;
use crate::text::escape;
use crate::{Config, Error};

const CLIENT_AUTH: &str = "ssl.client.auth";
/// Kafka's default for the enabled mechanisms, and for the one between controllers.
const DEFAULT_MECHANISM: &str = "GSSAPI";
/// The most findings in an alarm.
const MAX_WEAKNESSES: usize = 4;
/// The keys that a listener reads only with a mechanism's prefix.
const PER_MECHANISM: [&str; 4] = [
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
    "sasl.server.callback.handler.class",
];

/// Returns whether this is a TLS or SASL key that suits a listener's name and protocol.
pub(super) fn applies_to(key: &str, name: &ListenerName, protocol: SecurityProtocol) -> bool {
    keys::support(key, std::slice::from_ref(name)) == Support::Honoured
        && match keys::base_name(key).filter(|_| keys::is_security(key)) {
            None => false,
            Some("connection.failed.authentication.delay.ms") => {
                protocol.has_tls() || protocol.has_sasl()
            }
            Some(base) if base.starts_with("ssl.") => protocol.has_tls(),
            Some(_) => protocol.has_sasl(),
        }
}

/// Returns warnings about valid TLS and SASL settings that do not have the intended effect.
pub(super) fn warnings(properties: &Properties, listeners: &Listeners) -> Vec<String> {
    let (settings, mut warnings) = (properties.settings(), Vec::new());
    let asks = settings.get(CLIENT_AUTH).is_some_and(|value| !value.eq_ignore_ascii_case("none"));
    for (name, protocol) in &listeners.protocols {
        let prefixed = keys::for_listener(name, CLIENT_AUTH);
        if asks && *protocol == SecurityProtocol::SaslSsl && settings.get(&prefixed).is_none() {
            warnings.push(format!(
                "{CLIENT_AUTH} is ignored for the SASL_SSL listener {name}, as in Kafka; write it \
                 as {prefixed}"
            ));
        }
    }
    let has_sasl =
        |name: &&ListenerName| listeners.protocols.get(*name).is_some_and(|p| p.has_sasl());
    let mechanism = controller_mechanism(&settings);
    // An unknown mechanism is an error elsewhere.
    if let Some(name) = listeners.names.first().filter(has_sasl)
        && keys::MECHANISMS.contains(&mechanism.to_lowercase().as_str())
    {
        let key = keys::CONTROLLER_MECHANISM;
        if mechanism.starts_with("SCRAM") {
            warnings.push(format!(
                "{key} is {mechanism}, so several controllers cannot form a quorum: SCRAM users \
                 are known only once there is one; use PLAIN, OAUTHBEARER or GSSAPI"
            ));
        }
        if !is_enabled(&settings, name, mechanism) {
            let own = settings.for_listener(name.as_str());
            warnings.push(format!(
                "{key} is {mechanism}, which is not in {}, so this node refuses controllers with \
                 the same settings; add it there",
                own.full_key(keys::ENABLED_MECHANISMS)
            ));
        }
    }
    let file = properties.file.display();
    warnings.iter().map(|warning| escape(&format!("{file}: {warning}")).into_owned()).collect()
}

/// Returns the message with which a node reports its weaknesses to `doctor`, if it has any.
pub(crate) fn weakness_alarm(node: NodeId, findings: &[Finding]) -> Option<Alarm> {
    let mut weaknesses = findings.iter().filter(|finding| finding.impact == Impact::Weakness);
    // The `doctor` of 0.1.5 takes the first sentence for the whole cause.
    let texts = weaknesses.by_ref().take(MAX_WEAKNESSES).map(|it| it.text.replace(". ", "; "));
    let causes = texts.collect::<Vec<_>>().join(", and ");
    let more = if weaknesses.next().is_some() { ", and more" } else { "" };
    let step = "Correct that node's settings as `quorate config check` says, and restart it";
    let cause = format!("node {node}: {causes}{more}");
    (!causes.is_empty()).then(|| Alarm::new(AlarmKind::WeakSecurity, node, cause, step))
}

fn controller_mechanism(settings: &Settings) -> &str {
    settings.get(keys::CONTROLLER_MECHANISM).unwrap_or(DEFAULT_MECHANISM)
}

pub(super) fn is_enabled(settings: &Settings, listener: &ListenerName, mechanism: &str) -> bool {
    let own = settings.for_listener(listener.as_str());
    let enabled = own.list(keys::ENABLED_MECHANISMS).unwrap_or_else(|| vec![DEFAULT_MECHANISM]);
    enabled.iter().any(|name| name.eq_ignore_ascii_case(mechanism))
}

impl Properties {
    pub(super) fn settings(&self) -> Settings {
        Settings::new(self.values.iter().map(|(key, value)| (key, &value.text)))
    }

    /// Returns settings whose inline stores follow their config providers.
    pub(super) fn reloading_settings(&self) -> Settings {
        let properties = self.clone();
        self.settings().with_lookup(move |keys| properties.resolve_again(keys))
    }

    pub(super) fn security_error(&self, error: &SecurityError) -> Error {
        let (subject, cause, next_step) = error.parts();
        // The cause can quote a value whose key does not look secret.
        if self.is_secret(subject) && !is_secret_key(subject) {
            return self.bad(subject, cause).next(next_step);
        }
        self.failure(format!("{subject}: {cause}")).next(next_step)
    }
}

impl Config {
    /// Returns the connector with which this node reaches the other controllers: it has the
    /// protocol and the settings of the first controller listener. Reads the stores.
    pub fn connector(&self) -> Result<Connector, Error> {
        self.unresolved_security_keys().next().map_or(Ok(()), Err)?;
        let name = self.default_listener();
        let settings = self.properties.reloading_settings();
        Connector::load(&settings, name, self.listeners.protocols[name])
            .map_err(|error| self.properties.security_error(&error))
    }

    /// Returns the environment variables that this process lacks for its Kerberos settings. The
    /// system library reads its keytab from them, so the program has to start again with them.
    pub fn kerberos_environment(&self) -> Vec<(&'static str, String)> {
        let listeners = self.listeners.protocols.iter().filter(|(_, protocol)| protocol.has_sasl());
        let names = listeners.map(|(name, _)| name.as_str());
        sasl::kerberos_environment_for_server(&self.properties.settings(), names)
    }

    /// Loads the security of each controller listener.
    pub(crate) fn listener_security(
        &self,
        credentials: &CredentialView,
    ) -> impl Iterator<Item = Result<(ListenerName, ListenerSecurity), Error>> {
        let settings = self.properties.reloading_settings();
        let source = Arc::new(MetadataCredentials(credentials.clone()));
        self.listeners.protocols.iter().map(move |(name, protocol)| {
            let security = ListenerSecurity::load(&settings, name, *protocol, source.clone());
            Ok((name.clone(), security.map_err(|error| self.properties.security_error(&error))?))
        })
    }

    /// Lists what an operator must know about this node's security. `config check`, `migrate check`,
    /// the startup log and `doctor` all report from this list.
    pub(crate) fn security_findings(
        &self,
        listeners: &[(ListenerName, ListenerSecurity)],
        connector: Option<&Connector>,
    ) -> Vec<Finding> {
        let mut all = self.jvm_findings();
        for (name, security) in listeners {
            all.extend_from_slice(security.findings());
            all.extend(self.host_warning(name, security));
        }
        all.extend_from_slice(connector.map_or(&[], Connector::findings));
        let mut seen = BTreeSet::new();
        all.retain(|finding| seen.insert(finding.text.clone()));
        all.iter().map(|finding| Finding::new(finding.impact, escape(&finding.text))).collect()
    }

    /// Returns a warning if peers would reject a listener's certificate at its advertised address.
    fn host_warning(&self, name: &ListenerName, security: &ListenerSecurity) -> Option<Finding> {
        let endpoints = security.protocol().has_tls().then(|| self.listeners.endpoints())?;
        let error = security.check_host(&endpoints.get(name)?.host).err()?;
        Some(Finding::new(Impact::Warning, error))
    }

    /// Loads everything as a start would. Returns the errors, and keeps the findings.
    pub(super) fn check_security(&mut self) -> Vec<Error> {
        let (mut listeners, mut errors) = (Vec::new(), Vec::new());
        for result in self.listener_security(&CredentialView::default()) {
            match result {
                Ok(listener) => listeners.push(listener),
                Err(error) if !errors.contains(&error) => errors.push(error),
                Err(_) => {}
            }
        }
        // The connector would repeat the first listener's error in other words.
        let connector = errors.is_empty().then(|| self.connector());
        let connector = connector.and_then(|it| it.map_err(|error| errors.push(error)).ok());
        for Finding { impact, text, .. } in self.security_findings(&listeners, connector.as_ref()) {
            self.security_problems.extend((impact != Impact::Warning).then(|| text.clone()));
            self.warnings.push(text);
        }
        errors
    }

    pub(super) fn security_needs(&self) -> Needs {
        let (settings, protocols) = (self.properties.settings(), self.listeners.protocols.iter());
        let mut needs = Needs { security: false, default_trust_store: false, https: false };
        for (name, protocol) in protocols {
            let own = settings.for_listener(name.as_str()).for_mechanism("OAUTHBEARER");
            let get = |key| own.get(key).unwrap_or("").to_lowercase();
            let stores = ["ssl.truststore.location", "ssl.truststore.certificates"].map(get);
            let urls =
                ["sasl.oauthbearer.jwks.endpoint.url", "sasl.oauthbearer.token.endpoint.url"];
            needs.security |= *protocol != SecurityProtocol::Plaintext;
            needs.https |=
                protocol.has_sasl() && urls.map(get).iter().any(|it| it.starts_with("https:"));
            needs.default_trust_store |=
                needs.https || (protocol.has_tls() && stores.iter().all(String::is_empty));
        }
        needs
    }

    /// Whether a controller listener reads this TLS or SASL key.
    pub(super) fn uses_security_key(&self, key: &str) -> bool {
        let Some(base) = keys::base_name(key) else { return false };
        let settings = self.properties.settings();
        self.listeners_for(key).any(|(name, protocol)| {
            let mechanism = key
                .strip_prefix(&keys::for_listener(name, ""))
                .and_then(|rest| rest.strip_suffix(base)?.strip_suffix('.'));
            let is_used = |mechanism: &str| {
                is_enabled(&settings, name, mechanism)
                    || controller_mechanism(&settings).eq_ignore_ascii_case(mechanism)
            };
            mechanism.map_or(!PER_MECHANISM.contains(&base), is_used)
                && (key != CLIENT_AUTH || *protocol == SecurityProtocol::Ssl)
        })
    }

    /// The controller listeners whose name and protocol suit this TLS or SASL key.
    fn listeners_for(&self, key: &str) -> impl Iterator<Item = (&ListenerName, &SecurityProtocol)> {
        let listeners = self.listeners.protocols.iter();
        listeners.filter(move |(name, protocol)| applies_to(key, name, **protocol))
    }

    /// A variable that was not replaced must not become a password.
    pub(super) fn unresolved_security_keys(&self) -> impl Iterator<Item = Error> {
        let used =
            self.properties.values.keys().filter(|key| self.listeners_for(key).next().is_some());
        used.filter_map(|key| self.properties.check_resolved(key).err())
    }
}

/// The SCRAM users and delegation tokens of the committed metadata.
struct MetadataCredentials(CredentialView);

impl CredentialSource for MetadataCredentials {
    fn is_loaded(&self) -> bool {
        self.0.current().is_some()
    }

    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        let record = self.0.current()?.scram(mechanism.code(), user)?;
        let [salt, stored_key, server_key] =
            [record.salt, record.stored_key, record.server_key].map(Vec::from);
        Some(ScramCredential::new(salt, stored_key, server_key, record.iterations.try_into().ok()?))
    }

    fn delegation_token(&self, token_id: &str) -> Option<DelegationToken> {
        let record = self.0.current()?.delegation_token(token_id)?;
        let (_, owner) = record.owner.split_once(':')?;
        let since_epoch = Duration::from_millis(record.expiration_timestamp.try_into().ok()?);
        let expiry = SystemTime::UNIX_EPOCH.checked_add(since_epoch)?;
        Some(DelegationToken::new(owner.to_owned(), expiry))
    }
}
