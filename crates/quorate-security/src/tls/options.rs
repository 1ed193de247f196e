//! The `ssl.*` settings other than stores and mapping rules.

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::version::{TLS12, TLS13};
use rustls::{
    ConfigBuilder, ConfigSide, SupportedCipherSuite, SupportedProtocolVersion, WantsVerifier,
    WantsVersions,
};

use super::certificate::Purpose;
use super::notice::Notice;
use crate::{SecurityError, Settings};

const CLIENT_AUTH: &str = "ssl.client.auth";
const CIPHER_SUITES: &str = "ssl.cipher.suites";
const ENABLED_PROTOCOLS: &str = "ssl.enabled.protocols";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
const PROTOCOL: &str = "ssl.protocol";
const RANDOM: &str = "ssl.secure.random.implementation";
pub(super) const ALLOW_DN_CHANGES: &str = "ssl.allow.dn.changes";
pub(super) const ALLOW_SAN_CHANGES: &str = "ssl.allow.san.changes";

/// Keys that select Java code, and the values that select what Quorate does too.
const JAVA_ONLY: [(&str, &[&str]); 4] = [
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
];

const OTHER_KEYS: [&str; 19] = [
    CLIENT_AUTH,
    CIPHER_SUITES,
    ENABLED_PROTOCOLS,
    IDENTIFICATION,
    PROTOCOL,
    RANDOM,
    ALLOW_DN_CHANGES,
    ALLOW_SAN_CHANGES,
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.principal.mapping.rules",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

const OBSOLETE_PROTOCOLS: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

pub(super) fn provider() -> &'static CryptoProvider {
    static AWS_LC: LazyLock<CryptoProvider> =
        LazyLock::new(rustls::crypto::aws_lc_rs::default_provider);
    &AWS_LC
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

impl ClientAuth {
    pub(super) fn read(settings: &Settings, sasl: bool) -> Result<Self, SecurityError> {
        let value = match sasl {
            true => settings.get_with_listener_prefix(CLIENT_AUTH),
            false => settings.get(CLIENT_AUTH),
        };
        match value.map(str::to_ascii_lowercase).as_deref() {
            None | Some("none") => Ok(Self::None),
            Some("requested") => Ok(Self::Requested),
            Some("required") => Ok(Self::Required),
            Some(other) => Err(settings.error(
                CLIENT_AUTH,
                format!("unknown value {other:?}"),
                "use required, requested or none",
            )),
        }
    }

    /// The presumed setting of the same listener on other nodes. A tool cannot know.
    pub(super) fn of_peers(settings: &Settings) -> Result<Self, SecurityError> {
        let Some(listener) = settings.listener() else { return Ok(Self::None) };
        let map = settings.list("listener.security.protocol.map").unwrap_or_default();
        let protocol = map
            .iter()
            .filter_map(|entry| entry.split_once(':'))
            .find(|(name, _)| name.trim().eq_ignore_ascii_case(listener))
            .map_or(listener, |(_, protocol)| protocol.trim());
        Self::read(settings, !protocol.eq_ignore_ascii_case("SSL"))
    }
}

pub(super) struct Options {
    pub(super) purpose: Purpose,
    pub(super) verify_host: bool,
    pub(super) skips_revocation: bool,
    pub(super) allow_dn_changes: bool,
    pub(super) allow_san_changes: bool,
    pub(super) suites: Vec<SupportedCipherSuite>,
    pub(super) warnings: Vec<Notice>,
    versions: Vec<&'static SupportedProtocolVersion>,
}

impl Options {
    pub(super) fn read(settings: &Settings, purpose: Purpose) -> Result<Self, SecurityError> {
        let mut warnings = Vec::new();
        check_keys(settings, &mut warnings)?;
        let mut versions = versions(settings, purpose, &mut warnings)?;
        let mut suites = suites(settings, &mut warnings)?;
        suites.retain(|suite| versions.contains(&suite.version()));
        versions.retain(|&version| suites.iter().any(|suite| suite.version() == version));
        if suites.is_empty() {
            let supported: Vec<_> = provider().cipher_suites.iter().map(suite_name).collect();
            let cause = "no suite is both supported and usable with the enabled protocols";
            let next_step = format!("remove the key, or choose from {}", supported.join(", "));
            return Err(settings.error(CIPHER_SUITES, cause, next_step));
        }
        let verify_host = match settings.get(IDENTIFICATION) {
            Some("") => false,
            Some(other) if !other.eq_ignore_ascii_case("https") => {
                let next_step = "use https, or an empty value to turn host name verification off";
                return Err(settings.error(IDENTIFICATION, unsupported(other), next_step));
            }
            _ => true,
        };
        Ok(Self {
            purpose,
            verify_host,
            skips_revocation: false,
            allow_dn_changes: flag(settings, ALLOW_DN_CHANGES, false)?,
            allow_san_changes: flag(settings, ALLOW_SAN_CHANGES, false)?,
            suites,
            warnings,
            versions,
        })
    }

    pub(super) fn builder<S: ConfigSide>(
        &self,
        start: fn(Arc<CryptoProvider>) -> ConfigBuilder<S, WantsVersions>,
        kx_groups: &[&'static dyn SupportedKxGroup],
    ) -> Result<ConfigBuilder<S, WantsVerifier>, SecurityError> {
        let kx_groups = kx_groups.to_vec();
        let cipher_suites = self.suites.clone();
        start(Arc::new(CryptoProvider { cipher_suites, kx_groups, ..provider().clone() }))
            .with_protocol_versions(&self.versions)
            .map_err(|error| SecurityError::new(CIPHER_SUITES, error, "remove the key"))
    }
}

fn unsupported(value: &str) -> String {
    format!("{value:?} is not supported")
}

pub(super) fn flag(settings: &Settings, key: &str, default: bool) -> Result<bool, SecurityError> {
    let Some(value) = settings.get(key) else { return Ok(default) };
    let parsed = value.to_ascii_lowercase().parse();
    parsed.map_err(|_| settings.error(key, unsupported(value), "use true or false"))
}

fn check_keys(settings: &Settings, warnings: &mut Vec<Notice>) -> Result<(), SecurityError> {
    for (key, accepted) in JAVA_ONLY {
        if let Some(value) = settings.get(key).filter(|value| !value.is_empty())
            && !accepted.iter().any(|accepted| accepted.eq_ignore_ascii_case(value))
        {
            let cause = format!("{value:?} selects Java code, which Quorate cannot run");
            return Err(settings.error(key, cause, "remove the key to use the built-in TLS"));
        }
    }
    if settings.get(RANDOM).is_some_and(|value| !value.is_empty()) {
        let cause = "ignored, because random numbers come from the operating system";
        warnings.push(Notice::warning(settings.error(RANDOM, cause, "remove the key")));
    }
    let prefix = settings.listener().map(|name| format!("listener.name.{name}."));
    for full_key in settings.keys() {
        let key =
            prefix.as_ref().and_then(|prefix| full_key.strip_prefix(prefix)).unwrap_or(full_key);
        let known = OTHER_KEYS.contains(&key) || JAVA_ONLY.iter().any(|(known, _)| *known == key);
        if key.starts_with("ssl.") && !known {
            let cause = "ignored, because Kafka's Java clients and servers have no such key";
            let error = SecurityError::new(full_key.escape_debug(), cause, "correct or remove it");
            warnings.push(Notice::warning(error));
        }
    }
    Ok(())
}

fn versions(
    settings: &Settings,
    purpose: Purpose,
    warnings: &mut Vec<Notice>,
) -> Result<Vec<&'static SupportedProtocolVersion>, SecurityError> {
    let next_step = "use TLSv1.2 or TLSv1.3";
    let names = settings.list(ENABLED_PROTOCOLS).filter(|names| !names.is_empty());
    let mut versions = Vec::new();
    for name in names.unwrap_or_else(|| vec!["TLSv1.3", "TLSv1.2"]) {
        let refusal = || settings.error(ENABLED_PROTOCOLS, unsupported(name), next_step);
        match name {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            _ if OBSOLETE_PROTOCOLS.contains(&name) => warnings.push(Notice::warning(refusal())),
            _ => return Err(refusal()),
        }
    }
    if versions.is_empty() {
        return Err(settings.error(ENABLED_PROTOCOLS, "no protocol is supported", next_step));
    }
    // In Java, this key limits only a client, and only by its default cipher suites.
    let protocol = settings.get(PROTOCOL).unwrap_or("TLSv1.3");
    match protocol.to_ascii_uppercase().as_str() {
        "TLSV1.3" | "TLS" | "SSL" | "DEFAULT" => {}
        "TLSV1.2" => {
            let default_suites = settings.list(CIPHER_SUITES).is_none_or(|list| list.is_empty());
            if purpose == Purpose::Client && default_suites && versions.contains(&&TLS12) {
                versions = vec![&TLS12];
            }
        }
        _ => return Err(settings.error(PROTOCOL, unsupported(protocol), next_step)),
    }
    Ok(versions)
}

fn suites(
    settings: &Settings,
    warnings: &mut Vec<Notice>,
) -> Result<Vec<SupportedCipherSuite>, SecurityError> {
    let all = &provider().cipher_suites;
    let Some(names) = settings.list(CIPHER_SUITES).filter(|names| !names.is_empty()) else {
        return Ok(all.clone());
    };
    let (mut suites, mut skipped) = (Vec::new(), Vec::new());
    for name in names {
        match all.iter().find(|suite| suite_name(suite) == name) {
            Some(suite) => suites.push(*suite),
            None if name.starts_with("TLS_") || name.starts_with("SSL_") => skipped.push(name),
            None => {
                let next_step = "use Java's names, such as TLS_AES_256_GCM_SHA384";
                return Err(settings.error(CIPHER_SUITES, unsupported(name), next_step));
            }
        }
    }
    if !skipped.is_empty() {
        let cause = format!("{skipped:?} are not supported and stay disabled");
        let next_step = "check that every peer has a TLS 1.3 suite, or ECDHE with GCM or ChaCha20";
        warnings.push(Notice::warning(settings.error(CIPHER_SUITES, cause, next_step)));
    }
    Ok(suites)
}

/// The IANA name, which Java uses.
fn suite_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}
