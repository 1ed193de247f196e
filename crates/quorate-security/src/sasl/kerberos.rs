//! GSSAPI (RFC 4752) with Kerberos. The exchange needs the `gssapi` feature.
//!
//! The system library finds its keytab, ticket cache and `krb5.conf` through environment
//! variables, which a running program cannot change safely. They must be set when it starts.

#[cfg(feature = "gssapi")]
mod gssapi;
#[cfg_attr(not(feature = "gssapi"), allow(dead_code))]
mod rules;

#[cfg(feature = "gssapi")]
pub(super) use gssapi::{acceptor, initiator};

use super::jaas::{Entry, Jaas, Module};
use crate::{JvmOptions, SecurityError, Settings};

/// Variables and their values.
type Environment = Vec<(&'static str, String)>;

/// The environment variables that this process lacks for the Kerberos settings of a server's
/// `listeners`. Unless there are none, start the program again with them before using GSSAPI.
pub fn kerberos_environment_for_server<'a>(
    settings: &Settings,
    listeners: impl IntoIterator<Item = &'a str>,
) -> Vec<(&'static str, String)> {
    let views = listeners.into_iter().map(|name| settings.for_listener(name));
    let mut views = views.filter(|view| {
        view.list("sasl.enabled.mechanisms").is_none_or(|names| names.contains(&"GSSAPI"))
    });
    views.find_map(|view| lacking(&view.for_mechanism("GSSAPI"))).unwrap_or_default()
}

/// Like [`kerberos_environment_for_server`], for a tool's settings.
pub fn kerberos_environment_for_tool(settings: &Settings) -> Vec<(&'static str, String)> {
    let chosen = settings.get("sasl.mechanism").is_none_or(|name| name == "GSSAPI");
    chosen.then(|| lacking(settings)).flatten().unwrap_or_default()
}

/// `None` without a Kerberos entry. Errors are reported when the mechanism is configured.
fn lacking(settings: &Settings) -> Option<Environment> {
    check_built("").ok()?;
    let jvm = JvmOptions::current();
    let jaas = Jaas::load(settings, &jvm).ok()?;
    Some(not_yet_set(environment(jaas.entries_of(Module::Kerberos).next()?, &jvm)))
}

fn not_yet_set(mut environment: Environment) -> Environment {
    environment.retain(|(name, value)| std::env::var(name).ok().as_ref() != Some(value));
    environment
}

fn keytab(entry: &Entry) -> Option<&str> {
    let path = entry.get("keyTab").filter(|_| entry.is_true("useKeyTab"))?;
    Some(path.strip_prefix("FILE:").or_else(|| path.strip_prefix("file:")).unwrap_or(path))
}

fn environment(entry: &Entry, jvm: &JvmOptions) -> Environment {
    let mut variables = Vec::new();
    if let Some(path) = jvm.get("java.security.krb5.conf") {
        variables.push(("KRB5_CONFIG", path.to_owned()));
    }
    if let Some(path) = keytab(entry) {
        variables.push(("KRB5_KTNAME", format!("FILE:{path}")));
        variables.push(("KRB5_CLIENT_KTNAME", format!("FILE:{path}")));
        // The tickets stay out of the user's cache.
        variables.push(("KRB5CCNAME", "MEMORY:quorate".to_owned()));
    } else if let Some(cache) = entry.get("ticketCache") {
        variables.push(("KRB5CCNAME", cache.to_owned()));
    }
    variables
}

/// Fails in a build without GSSAPI. `key` is the setting that chose it.
pub(super) fn check_built(key: &str) -> Result<(), SecurityError> {
    if cfg!(feature = "gssapi") { Ok(()) } else { Err(not_built(key)) }
}

fn not_built(key: &str) -> SecurityError {
    SecurityError::new(
        key,
        "this build does not include GSSAPI (Kerberos), which is Kafka's default mechanism",
        "set this key to another mechanism, or install libkrb5-dev and libclang-dev and build with \
         `cargo build --release -p quorate --features gssapi`",
    )
}

#[cfg(not(feature = "gssapi"))]
pub(super) fn acceptor(
    _: &super::config::Config,
) -> Result<super::server::Acceptor, SecurityError> {
    Err(not_built("sasl.enabled.mechanisms"))
}

#[cfg(not(feature = "gssapi"))]
pub(super) fn initiator(
    _: &super::config::Config,
) -> Result<super::client::Initiator, SecurityError> {
    Err(not_built("sasl.mechanism"))
}

pub(super) fn fuzz(text: &str) {
    let (principal, rules) = text.split_once('\n').unwrap_or(("kafka/host@REALM", text));
    if let Ok(rules) = rules::Rules::parse(rules.split(',').take(4), "REALM") {
        let _ = rules.short_name(&super::bounded(principal));
    }
}
