//! Kafka's default handlers, for development: tokens have no signature and prove nothing (KIP-255).

use std::sync::Arc;

use serde_json::{Value, json};

use super::jwt::{self, Jwt};
use super::token::TOKEN_URL;
use super::{Retrieve, Validate, invalid_token};
use crate::sasl::config::{
    Config, ENDPOINT_LOGIN, JWKS_VALIDATOR, LOGIN_HANDLER, PACKAGE, SERVER_HANDLER,
};
use crate::sasl::jaas::{Entry, Module};
use crate::sasl::{Login, Refusal};
use crate::{Secret, SecurityError};

fn option<'a>(entry: &'a Entry, name: &str, default: &'a str) -> &'a str {
    entry.get(name).map(str::trim).filter(|value| !value.is_empty()).unwrap_or(default)
}

fn invalid_option(config: &Config, name: &str, next_step: &str) -> SecurityError {
    let origin = config.origin();
    SecurityError::new(origin, format!("invalid option {name:?}"), next_step)
}

fn number(config: &Config, entry: &Entry, name: &str, default: &str) -> Result<f64, SecurityError> {
    let number = option(entry, name, default).parse::<u32>();
    number.map(f64::from).map_err(|_| invalid_option(config, name, "use a whole number"))
}

pub(super) fn validator(config: &Config) -> Result<Validate, SecurityError> {
    let entry = config.entry(Module::OAuthBearer)?;
    let skew = number(config, entry, "unsecuredValidatorAllowableClockSkewMs", "0")? / 1000.0;
    let subject = option(entry, "unsecuredValidatorPrincipalClaimName", "sub").to_owned();
    let scope = option(entry, "unsecuredValidatorScopeClaimName", "scope").to_owned();
    let required = option(entry, "unsecuredValidatorRequiredScope", "").split_whitespace();
    let required: Vec<String> = required.map(str::to_owned).collect();
    config.warn(
        &config.prefixed(SERVER_HANDLER),
        format!(
            "INSECURE: the listener accepts unsigned tokens, so anyone can log in as any user, \
             super users included; use {PACKAGE}{JWKS_VALIDATOR}"
        ),
    );
    Ok(Arc::new(move |token| {
        let name = token.name(&subject).map_err(invalid_token)?;
        let expiry = expiry(token, skew).map_err(|cause| invalid_token(cause).of(name))?;
        let granted = token.strings(&scope).map_err(|cause| invalid_token(cause).of(name))?;
        if !required.iter().all(|scope| granted.iter().any(|granted| granted.trim() == scope)) {
            let scope = json!(format!("[{}]", required.join(", ")));
            let message = format!(r#"{{"status":"insufficient_scope", "scope":{scope}}}"#);
            return Err(Refusal::new(message, "the token lacks a required scope").of(name));
        }
        Ok(Login { expires: Some(jwt::system_time(expiry)), ..Login::new(name) })
    }))
}

fn expiry(token: &Jwt<'_>, skew: f64) -> Result<f64, String> {
    if token.header.get("alg").is_none_or(|name| name != "none") || !token.signature.is_empty() {
        return Err("the token is signed, but the listener expects unsigned ones".to_owned());
    }
    let (now, expiry) = (jwt::now(), token.required_time("exp")?);
    if now - skew >= expiry {
        return Err("the token has expired".to_owned());
    }
    if token.time("iat")?.is_some_and(|issued| issued > now + skew || issued >= expiry) {
        return Err("the token was issued in the future; check the clocks".to_owned());
    }
    Ok(expiry)
}

pub(super) fn retriever(config: &Config) -> Result<Retrieve, SecurityError> {
    let entry = config.entry(Module::OAuthBearer)?;
    let lifetime = number(config, entry, "unsecuredLoginLifetimeSeconds", "3600")?;
    let mut claims = json!({});
    for (option, text) in entry.with_prefix("unsecuredLogin") {
        let invalid = |next| invalid_option(config, &format!("unsecuredLogin{option}"), next);
        let Some((kind, name)) = option.split_once("Claim_") else { continue };
        if ["iat", "exp"].contains(&name) {
            return Err(invalid("use unsecuredLoginLifetimeSeconds"));
        }
        claims[name] = match kind {
            "String" => json!(text),
            "Number" => json!(text.trim().parse::<f64>().map_err(|_| invalid("use a number"))?),
            // The first character separates the items.
            "List" => text.chars().next().into_iter().flat_map(|c| text.split(c).skip(1)).collect(),
            _ => continue,
        };
    }
    let subject = option(entry, "unsecuredLoginPrincipalClaimName", "sub");
    if !claims.get(subject).is_some_and(Value::is_string) {
        return Err(SecurityError::new(
            config.prefixed(LOGIN_HANDLER),
            "OAUTHBEARER has no source of tokens",
            format!(
                "set this key to {PACKAGE}{ENDPOINT_LOGIN} and set {TOKEN_URL}, or for development \
                 add the JAAS option unsecuredLoginStringClaim_{subject}=\"NAME\""
            ),
        ));
    }
    if config.text(TOKEN_URL).is_some() {
        let needs = config.prefixed(LOGIN_HANDLER);
        config.warn(TOKEN_URL, format!("has no effect without {needs}; tokens are unsigned"));
    }
    Ok(Arc::new(move || {
        let mut claims = claims.clone();
        // Kafka's clock has milliseconds, and it refuses a token from the future.
        let now = (jwt::now() * 1000.0).floor() / 1000.0;
        claims["iat"] = json!(now - 0.001);
        claims["exp"] = json!(now + lifetime);
        Ok(Secret::new(jwt::signing_input(&json!({"alg": "none"}), &claims) + "."))
    }))
}
