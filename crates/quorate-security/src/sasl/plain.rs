//! PLAIN (RFC 4616), with the users of the JAAS entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use subtle::ConstantTimeEq;

use super::client::Initiator;
use super::config::Config;
use super::jaas::Module;
use super::server::Acceptor;
use super::{ClientStep, Login, Refusal, ServerStep};
use crate::{Secret, SecurityError};

/// Digests of the passwords, so that the time of a comparison does not depend on their length.
type Users = BTreeMap<String, Digest>;

pub(super) fn acceptor(config: &Config) -> Result<Acceptor, SecurityError> {
    if config.jaas.entries_of(Module::Plain).next().is_none() {
        return Err(config.missing(Module::Plain, "user_NAME=\"PASSWORD\""));
    }
    let mut users = Users::new();
    let entries = config.jaas.entries_of(Module::Plain);
    for (user, password) in entries.flat_map(|entry| entry.with_prefix("user_")) {
        users.entry(user.to_owned()).or_insert_with(|| digest(&SHA256, password.as_bytes()));
    }
    if users.is_empty() {
        config.warn(config.origin(), "nobody can log in with PLAIN; add user_NAME=\"PASSWORD\"");
    }
    let users = Arc::new(users);
    Ok(Arc::new(move || {
        let users = users.clone();
        Box::new(move |message| check(&users, message))
    }))
}

fn check(users: &Users, message: &[u8]) -> Result<ServerStep, Refusal> {
    let parts: Vec<&[u8]> = message.split(|byte| *byte == 0).take(4).collect();
    let [identity, user, password] = parts[..] else {
        let text = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", parts.len());
        return Err(Refusal::new(text, "malformed message"));
    };
    if user.is_empty() {
        return Err(Refusal::new("Authentication failed: username not specified", "no user name"));
    }
    let name = String::from_utf8_lossy(user);
    let refuse = |text, cause| Err(Refusal::new(text, cause).of(&name));
    if password.is_empty() {
        return refuse("Authentication failed: password not specified", "no password");
    }
    let given = digest(&SHA256, password);
    let expected = users.get(name.as_ref());
    let equal = bool::from(expected.unwrap_or(&given).as_ref().ct_eq(given.as_ref()));
    if expected.is_none() || !equal {
        let cause = if expected.is_none() { "unknown user" } else { "wrong password" };
        return refuse("Authentication failed: Invalid username or password", cause);
    }
    if !identity.is_empty() && identity != user {
        return Err(Refusal::other_identity().of(&name));
    }
    Ok(ServerStep::Success { response: Vec::new(), login: Login::new(name) })
}

pub(super) fn initiator(config: &Config) -> Result<Initiator, SecurityError> {
    let Some((_, user, password)) = config.jaas.user(Module::Plain) else {
        return Err(config.missing(Module::Plain, "username=\"NAME\" password=\"PASSWORD\""));
    };
    let message = Secret::new(format!("\0{user}\0{}", password.expose()));
    Ok(Arc::new(move |_| {
        let mut message = Some(message.clone());
        Box::new(move |_| {
            Ok(message.take().map_or(ClientStep::Done, |m| ClientStep::Send(m.expose().into())))
        })
    }))
}
