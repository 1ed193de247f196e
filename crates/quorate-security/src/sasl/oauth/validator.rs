//! Checks signed tokens against an identity provider's key set (KIP-768).

use std::sync::Arc;
use std::time::Duration;

use super::endpoint::{Endpoint, WatchedFile, milliseconds, timing};
use super::jwks::{self, KeySet};
use super::jwt::{self, Jwt};
use super::refresh::Refreshed;
use super::{Validate, invalid_token};
use crate::sasl::config::Config;
use crate::sasl::{Login, LoginError, bounded};
use crate::{Finding, Impact, Secret, SecurityError};

pub(super) const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(super) const VALIDATOR_CLASS: &str = "sasl.oauthbearer.jwt.validator.class";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
const ANY_AUDIENCE: &str = "sasl.oauthbearer.allow.unverified.audience";
const ANY_ISSUER: &str = "sasl.oauthbearer.allow.unverified.issuer";
const UNVERIFIED: &str = "not set, so tokens meant for another service may be accepted";

/// Unauthenticated peers can cause this wait, so it is short.
const WAIT_FOR_KEYS: Duration = Duration::from_secs(3);
const FILE_REFRESH: Duration = Duration::from_secs(5);

struct Validator {
    keys: Refreshed<KeySet>,
    /// `None` accepts any. An empty list accepts only tokens without an audience.
    audiences: Option<Vec<String>>,
    issuer: Option<String>,
    skew: f64,
    subject_claim: String,
    scope_claim: String,
}

pub(super) fn validator(config: &Config) -> Result<Validate, SecurityError> {
    let classes = ["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"];
    config.class(VALIDATOR_CLASS, &classes)?;
    let audiences = expected_audiences(config)?;
    let issuer = expected_issuer(config)?;
    let claim = |key, default: &str| config.text(key).unwrap_or(default).to_owned();
    let validator = Validator {
        keys: keys(config)?,
        audiences,
        issuer,
        skew: config.number("sasl.oauthbearer.clock.skew.seconds", 30, 0..=i32::MAX)?.into(),
        subject_claim: claim("sasl.oauthbearer.sub.claim.name", "sub"),
        scope_claim: claim("sasl.oauthbearer.scope.claim.name", "scope"),
    };
    config.prefetch.replace(Some(validator.keys.prefetch()));
    Ok(Arc::new(move |token| {
        validator.check(token).map_err(|cause| match token.name(&validator.subject_claim) {
            Ok(claimed) => invalid_token(cause).of(claimed),
            Err(_) => invalid_token(cause),
        })
    }))
}

/// Returns the issuer that a token must have, or `None` if the operator accepts any.
///
/// One key set can sign for several issuers, such as the tenants of an identity provider.
fn expected_issuer(config: &Config) -> Result<Option<String>, SecurityError> {
    let accepts_any = config.flag(ANY_ISSUER)? == Some(true);
    if let Some(issuer) = config.text(ISSUER) {
        return Ok(Some(issuer.to_owned()));
    }
    if !accepts_any {
        let cause = "not set, so the issuer of a token cannot be verified";
        let next_step = format!(
            "set it to the claim `iss` of your tokens, or set {ANY_ISSUER}=true to accept any issuer"
        );
        return Err(config.settings.error(ISSUER, cause, next_step));
    }
    config.warn(ISSUER, UNVERIFIED);
    Ok(None)
}

/// Returns the audiences of which a token needs one, or `None` if the operator accepts any.
///
/// Differs from Kafka: 4.4 requires one of the two settings. Earlier versions accept only tokens
/// without an audience here, so an expected audience would reject all tokens of such a cluster.
fn expected_audiences(config: &Config) -> Result<Option<Vec<String>>, SecurityError> {
    let accepts_any = config.flag(ANY_AUDIENCE)?;
    let audiences = config.settings.list(AUDIENCE).unwrap_or_default();
    if !audiences.is_empty() {
        return Ok(Some(audiences.into_iter().map(str::to_owned).collect()));
    }
    match accepts_any {
        Some(false) => {
            Err(config.settings.error(AUDIENCE, "not set", format!("set it, or {ANY_AUDIENCE}")))
        }
        Some(true) => {
            config.warn(AUDIENCE, UNVERIFIED);
            Ok(None)
        }
        None => {
            let key = config.settings.full_key(AUDIENCE);
            let text = format!(
                "{key}: not set, so tokens without an audience are accepted; add the line \
                 {key}=AUDIENCE, or {ANY_AUDIENCE}=true to accept any audience"
            );
            config.report(Finding::new(Impact::Weakness, text));
            Ok(Some(Vec::new()))
        }
    }
}

fn keys(config: &Config) -> Result<Refreshed<KeySet>, SecurityError> {
    let every = milliseconds(config, "sasl.oauthbearer.jwks.endpoint.refresh.ms", 3_600_000)?;
    let timing = timing(config, "sasl.oauthbearer.jwks.endpoint", WAIT_FOR_KEYS)?;
    let parse = |json: Secret| KeySet::parse(json.expose()).map_err(LoginError::retriable);
    Ok(match Endpoint::new(config, JWKS_URL)? {
        Endpoint::Http(http) => Refreshed::new(timing, move || Ok((parse(http.get()?)?, every))),
        Endpoint::File(path) => {
            let file = WatchedFile::new(config, JWKS_URL, &path)?;
            let invalid = |cause: &dyn std::fmt::Display| {
                let next_step = "name a JSON Web Key Set with an RSA, P-256, P-384 or Ed25519 key";
                config.settings.error(JWKS_URL, cause, next_step)
            };
            if file.read().and_then(parse).map_err(|error| invalid(&error))?.is_empty() {
                return Err(invalid(&"the key set has no usable signing key"));
            }
            Refreshed::new(timing, move || Ok((parse(file.read()?)?, every.min(FILE_REFRESH))))
        }
    })
}

impl Validator {
    fn check(&self, token: &Jwt<'_>) -> Result<Login, String> {
        let algorithm = jwks::algorithm(token)?;
        let keys = self.keys.get(|keys| keys.has_key_for(token));
        keys.map_err(|error| format!("no signing key: {error}"))?.verify(token, algorithm)?;

        let (now, expiry) = (jwt::now(), token.required_time("exp")?);
        token.required_time("iat")?;
        if now - self.skew >= expiry {
            return Err(format!("the token expired {:.0} s ago", now - expiry));
        }
        if token.time("nbf")?.is_some_and(|start| now + self.skew < start) {
            return Err("the token is not valid yet; check the clocks".to_owned());
        }
        let issuer = token.claims.get("iss").and_then(|issuer| issuer.as_str());
        if self.issuer.is_some() && self.issuer.as_deref() != issuer {
            return Err(format!("the issuer {:?} is not {ISSUER}", bounded(issuer.unwrap_or(""))));
        }
        if let Some(expected) = &self.audiences {
            let found = token.strings("aud")?;
            let matches = expected.iter().any(|audience| found.contains(&audience.as_str()));
            if !(matches || (expected.is_empty() && found.is_empty())) {
                let found = bounded(&found.join(","));
                return Err(format!("the audience {found:?} is not in {AUDIENCE}"));
            }
        }
        token.strings(&self.scope_claim)?;
        let login = Login::new(token.name(&self.subject_claim)?);
        Ok(Login { expires: Some(jwt::system_time(expiry)), ..login })
    }
}
