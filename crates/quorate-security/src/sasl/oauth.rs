//! OAUTHBEARER (RFC 7628): the exchange, and the choice between Kafka's built-in handlers.

mod assertion;
mod endpoint;
#[cfg(feature = "http")]
mod http;
mod jwks;
mod jwt;
mod refresh;
#[cfg(test)]
mod tests;
mod token;
mod unsecured;
mod validator;

use std::sync::Arc;

use super::client::Initiator;
use super::config::{Config, ENDPOINT_LOGIN, JWKS_VALIDATOR, LOGIN_HANDLER, SERVER_HANDLER};
use super::jaas::Module;
use super::scram::split_header;
use super::server::Acceptor;
use super::{ClientStep, Login, LoginError, Mechanism, Refusal, ServerStep, bounded};
use crate::{Secret, SecurityError};

const SEPARATOR: char = '\x01';
const INVALID_TOKEN: &str = r#"{"status":"invalid_token"}"#;

/// Checks a token. A refusal's message is the JSON challenge.
type Validate = Arc<dyn Fn(&jwt::Jwt<'_>) -> Result<Login, Refusal> + Send + Sync>;
/// Gives the token to log in with.
type Retrieve = Arc<dyn Fn() -> Result<Secret, LoginError> + Send + Sync>;

fn invalid_token(cause: impl Into<String>) -> Refusal {
    Refusal::new(INVALID_TOKEN, cause)
}

pub(super) fn acceptor(config: &Config) -> Result<Acceptor, SecurityError> {
    let validate = match config.handler(SERVER_HANDLER)? {
        Some(JWKS_VALIDATOR) => validator::validator(config)?,
        Some(_) => unsecured::validator(config)?,
        None => {
            refuse_accidental_default(config)?;
            unsecured::validator(config)?
        }
    };
    Ok(Arc::new(move || {
        let validate = validate.clone();
        let mut refused = None;
        Box::new(move |message| {
            if let Some(refusal) = refused.take() {
                return Err(refusal);
            }
            let malformed = || Refusal::invalid(Mechanism::OAuthBearer, "malformed first message");
            let (identity, token) = parse_first(message).ok_or_else(malformed)?;
            match jwt::Jwt::parse(token).map_err(invalid_token).and_then(|jwt| validate(&jwt)) {
                Ok(login) => authorize(identity, login),
                // The client acknowledges the error before the login fails (RFC 7628, 3.2.3).
                Err(refusal) => Ok(ServerStep::Challenge(refused.insert(refusal).message().into())),
            }
        })
    }))
}

/// Differs from Kafka, which accepts unsigned tokens if the handler is missing or lacks its prefix,
/// although the settings show that the operator wants signatures checked.
fn refuse_accidental_default(config: &Config) -> Result<(), SecurityError> {
    let Some(key) = [validator::JWKS_URL, SERVER_HANDLER]
        .into_iter()
        .find(|key| config.settings.get(key).is_some_and(|value| !value.is_empty()))
    else {
        return Ok(());
    };
    Err(config.settings.error(
        key,
        "it would have no effect, and the listener would accept unsigned tokens",
        format!(
            "set {}={}{JWKS_VALIDATOR}",
            config.prefixed(SERVER_HANDLER),
            super::config::PACKAGE
        ),
    ))
}

fn authorize(identity: Option<String>, login: Login) -> Result<ServerStep, Refusal> {
    match identity {
        Some(identity) if identity != login.principal => {
            let message = format!(
                "Authentication failed: Client requested an authorization id ({}) that is \
                 different from the token's principal name ({})",
                bounded(&identity),
                bounded(&login.principal)
            );
            let cause = "the authorization id differs from the token's principal";
            Err(Refusal::new(message, cause).of(&login.principal))
        }
        _ => Ok(ServerStep::Success { response: Vec::new(), login }),
    }
}

/// The authorization id and the token. Extensions have no effect, as with Kafka's own handlers.
fn parse_first(message: &[u8]) -> Option<(Option<String>, &str)> {
    let (identity, rest) = split_header(str::from_utf8(message).ok()?)?;
    let mut auth = None;
    for pair in rest.strip_prefix(SEPARATOR)?.strip_suffix("\x01\x01")?.split(SEPARATOR) {
        let (name, value) = pair.split_once('=').filter(|(name, value)| is_pair(name, value))?;
        if name == "auth" && auth.replace(value).is_some() {
            return None;
        }
    }
    let (scheme, token) = auth?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (identity, token.trim_start_matches(' ')))
}

fn is_pair(name: &str, value: &str) -> bool {
    !name.is_empty()
        && !value.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphabetic())
        && value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte))
}

pub(super) fn initiator(config: &Config) -> Result<Initiator, SecurityError> {
    let (retrieve, prefix) = match config.handler(LOGIN_HANDLER)? {
        Some(ENDPOINT_LOGIN) => (token::retriever(config)?, "extension_"),
        _ => (unsecured::retriever(config)?, "unsecuredLoginExtension_"),
    };
    let mut extensions = String::new();
    let entry = config.jaas.entries_of(Module::OAuthBearer).next();
    for (name, value) in entry.into_iter().flat_map(|entry| entry.with_prefix(prefix)) {
        if name == "auth" || !is_pair(name, value) {
            return Err(SecurityError::new(
                config.origin(),
                format!("invalid SASL extension {name:?}"),
                "use a name of letters other than auth, and a value of printable ASCII",
            ));
        }
        extensions.push_str(&format!("{name}={value}{SEPARATOR}"));
    }
    Ok(Arc::new(move |_| {
        let (retrieve, extensions) = (retrieve.clone(), extensions.clone());
        let (mut sent, mut rejected) = (false, false);
        Box::new(move |challenge| {
            if !std::mem::replace(&mut sent, true) {
                let token = retrieve()?;
                let message = format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.expose());
                Ok(ClientStep::Send(message.into_bytes()))
            } else if rejected {
                Err(LoginError::new("the server rejected the token"))
            } else if challenge.is_empty() {
                Ok(ClientStep::Done)
            } else {
                rejected = true;
                Ok(ClientStep::Send(vec![1]))
            }
        })
    }))
}
