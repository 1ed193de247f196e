//! Gets tokens from a file or from a token endpoint (KIP-768, KIP-1139, KIP-1258).

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::endpoint::{Endpoint, Http, WatchedFile, timing};
use super::jwt::{self, Jwt};
use super::refresh::Refreshed;
use super::validator::VALIDATOR_CLASS;
use super::{Retrieve, assertion};
use crate::sasl::config::Config;
use crate::sasl::jaas::Module;
use crate::sasl::{LoginError, random};
use crate::{Secret, SecurityError};

pub(super) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const RETRIEVER_CLASS: &str = "sasl.oauthbearer.jwt.retriever.class";
const DEFAULT: &str = "oauthbearer.DefaultJwtRetriever";
const FROM_FILE: &str = "oauthbearer.FileJwtRetriever";
const CLIENT_CREDENTIALS: &str = "oauthbearer.ClientCredentialsJwtRetriever";
const JWT_BEARER: &str = "oauthbearer.JwtBearerJwtRetriever";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";

const WAIT_FOR_TOKEN: Duration = Duration::from_secs(30);

pub(super) fn retriever(config: &Config) -> Result<Retrieve, SecurityError> {
    // A client only reads the expiry, whichever of these is named. Servers check the rest.
    let validators = [
        "oauthbearer.DefaultJwtValidator",
        "oauthbearer.ClientJwtValidator",
        "oauthbearer.BrokerJwtValidator",
    ];
    config.class(VALIDATOR_CLASS, &validators)?;
    let class =
        config.class(RETRIEVER_CLASS, &[DEFAULT, FROM_FILE, CLIENT_CREDENTIALS, JWT_BEARER]);
    match (class?.unwrap_or(DEFAULT), Endpoint::new(config, TOKEN_URL)?) {
        (DEFAULT | FROM_FILE, Endpoint::File(path)) => {
            let file = WatchedFile::new(config, TOKEN_URL, &path)?;
            Ok(Arc::new(move || Token::new(file.read()?)?.unexpired()))
        }
        (class @ (DEFAULT | CLIENT_CREDENTIALS | JWT_BEARER), Endpoint::Http(http)) => {
            let (grant, schedule) = (Grant::new(config, class)?, Schedule::new(config)?);
            let token = Refreshed::new(timing(config, "sasl.login", WAIT_FOR_TOKEN)?, move || {
                let token = grant.request(&http)?;
                let jitter = f64::from(random::<1>().map_err(LoginError::new)?[0]) / 255.0;
                let keep = schedule.keep(token.expiry - jwt::now(), jitter);
                Ok((token, keep))
            });
            config.prefetch.replace(Some(token.prefetch()));
            Ok(Arc::new(move || token.get(|token| token.expiry > jwt::now())?.unexpired()))
        }
        (class, _) => {
            let cause = format!("{class} cannot use the scheme of {TOKEN_URL}");
            Err(config.settings.error(RETRIEVER_CLASS, cause, "change one of them"))
        }
    }
}

struct Token {
    text: Secret,
    expiry: f64,
}

impl Token {
    fn new(text: Secret) -> Result<Self, LoginError> {
        let expiry = Jwt::parse(text.expose()).map_err(LoginError::new)?.required_time("exp");
        Ok(Self { expiry: expiry.map_err(LoginError::new)?, text })
    }

    fn unexpired(&self) -> Result<Secret, LoginError> {
        match jwt::now() - self.expiry {
            age if age < 0.0 => Ok(self.text.clone()),
            age => Err(LoginError::new(format!(
                "the token from {TOKEN_URL} expired {age:.0} s ago; check its source and the clock"
            ))),
        }
    }
}

/// The request for a token.
struct Grant {
    form: String,
    authorization: Option<Secret>,
    /// A form field, and the source of its value.
    assertion: Option<(&'static str, Retrieve)>,
}

impl Grant {
    fn new(config: &Config, class: &str) -> Result<Self, SecurityError> {
        let entry = config.jaas.entries_of(Module::OAuthBearer).next();
        let value = |key: &str, option: &str| {
            let from_jaas = entry.and_then(|entry| entry.get(option)).map(str::trim);
            if config.text(key).is_some() && from_jaas.is_some() {
                config.warn(key, format!("overrides the JAAS option {option}"));
            }
            config.text(key).or(from_jaas).filter(|value| !value.is_empty())
        };
        let field = |name: &str, value: Option<&str>| {
            value.map(|value| format!("&{name}={}", url_encode(value))).unwrap_or_default()
        };
        let scope = value("sasl.oauthbearer.scope", "scope");
        if class == JWT_BEARER {
            let grant = url_encode("urn:ietf:params:oauth:grant-type:jwt-bearer");
            let form = format!("grant_type={grant}{}", field("scope", scope));
            let assertion = Some(("assertion", assertion::source(config)?));
            return Ok(Self { form, authorization: None, assertion });
        }
        let id = value(CLIENT_ID, "clientId");
        let mut form = "grant_type=client_credentials".to_owned();
        if assertion::is_configured(config) {
            let kind = Some("urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
            form.extend([field("scope", scope), field("client_id", id)]);
            form.push_str(&field("client_assertion_type", kind));
            let assertion = Some(("client_assertion", assertion::source(config)?));
            return Ok(Self { form, authorization: None, assertion });
        }
        let missing = |key, option| {
            config.settings.error(key, "not set", format!("set it, or the JAAS option {option}"))
        };
        let id = id.ok_or_else(|| missing(CLIENT_ID, "clientId"))?;
        let secret = value(CLIENT_SECRET, "clientSecret");
        let secret = secret.ok_or_else(|| missing(CLIENT_SECRET, "clientSecret"))?;
        // Without this setting Kafka sends the scope as it is, so users may have encoded it.
        let encodes = config.flag("sasl.oauthbearer.header.urlencode")?.unwrap_or(false);
        let encode = |text: &str| if encodes { url_encode(text) } else { text.to_owned() };
        form.extend(scope.map(|scope| format!("&scope={}", encode(scope))));
        let pair = Secret::new(format!("{}:{}", encode(id), encode(secret)));
        let authorization = Secret::new(format!("Basic {}", STANDARD.encode(pair.expose())));
        Ok(Self { form, authorization: Some(authorization), assertion: None })
    }

    fn request(&self, http: &Http) -> Result<Token, LoginError> {
        let mut form = self.form.clone();
        if let Some((field, source)) = &self.assertion {
            form.extend(["&", field, "=", &url_encode(source()?.expose())]);
        }
        let body = http.post(self.authorization.as_ref(), &Secret::new(form))?;
        let json: serde_json::Value = serde_json::from_str(body.expose()).unwrap_or_default();
        let fields =
            ["access_token", "id_token"].into_iter().filter_map(|name| json[name].as_str());
        let text = fields.map(str::trim).find(|text| !text.is_empty()).ok_or_else(|| {
            LoginError::new(format!("the response from {TOKEN_URL} has no access_token"))
        })?;
        let token = Token::new(Secret::new(text))?;
        token.unexpired()?;
        Ok(token)
    }
}

/// Encodes a value of a form as Java's `URLEncoder` does.
fn url_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'*').remove(b'_').remove(b' ');
    utf8_percent_encode(text, ESCAPED).to_string().replace(' ', "+")
}

/// The `sasl.login.refresh.*` settings.
struct Schedule {
    factor: f64,
    jitter: f64,
    min_period: f64,
    buffer: f64,
}

impl Schedule {
    fn new(config: &Config) -> Result<Self, SecurityError> {
        let number = |name, default, range| {
            config.number(&format!("sasl.login.refresh.{name}"), default, range)
        };
        Ok(Self {
            factor: number("window.factor", 0.8, 0.5..=1.0)?,
            jitter: number("window.jitter", 0.05, 0.0..=0.25)?,
            min_period: number("min.period.seconds", 60.0, 0.0..=900.0)?,
            buffer: number("buffer.seconds", 300.0, 0.0..=3600.0)?,
        })
    }

    /// The time until the refresh of a token that has `lifetime` seconds left. `random` is 0 to 1.
    fn keep(&self, lifetime: f64, random: f64) -> Duration {
        let mut seconds = lifetime * (self.factor + self.jitter * random).min(1.0);
        if self.min_period + self.buffer <= lifetime {
            seconds = seconds.max(self.min_period).min(lifetime - self.buffer);
        }
        Duration::from_secs_f64(seconds.clamp(0.1, 86_400.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_keeps_the_buffer_if_the_lifetime_allows_it() {
        let schedule = Schedule { factor: 0.75, jitter: 0.125, min_period: 60.0, buffer: 300.0 };
        for (lifetime, random, seconds) in
            [(3600.0, 0.0, 2700), (3600.0, 1.0, 3150), (600.0, 0.0, 300), (100.0, 0.0, 75)]
        {
            assert_eq!(schedule.keep(lifetime, random).as_secs(), seconds);
        }
    }
}
