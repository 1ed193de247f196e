//! Requests to an identity provider.

use ureq::http::{Response, Uri};
use ureq::{Agent, Body, Error};

use super::endpoint::milliseconds;
use crate::http::agent;
use crate::sasl::config::Config;
use crate::sasl::jaas::Module;
use crate::sasl::{LoginError, bounded};
use crate::tls::ClientTls;
use crate::{Finding, Secret, SecurityError, Settings};

const MAX_RESPONSE_BYTES: u64 = 1 << 20;

pub(super) struct Http {
    agent: Agent,
    uri: Uri,
}

impl Http {
    /// `url` is the value of `key`.
    pub(super) fn new(config: &Config, key: &str, url: &str) -> Result<Self, SecurityError> {
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.host().is_some());
        let uri =
            uri.ok_or_else(|| config.settings.error(key, "malformed URL", "correct the URL"))?;
        let tls = match uri.scheme_str() {
            Some("https") => {
                let tls = ClientTls::new(&tls_settings(config)?)?;
                Finding::of_notices(&tls.reload()).for_each(|finding| config.report(finding));
                Some(tls)
            }
            _ => {
                config.warn(key, "the identity provider is reached without TLS; use https");
                None
            }
        };
        let connect = milliseconds(config, "sasl.login.connect.timeout.ms", 10_000)?;
        let read = milliseconds(config, "sasl.login.read.timeout.ms", 10_000)?;
        Ok(Self { agent: agent(tls, connect, connect + read), uri })
    }

    pub(super) fn get(&self) -> Result<Secret, LoginError> {
        self.body(self.agent.get(&self.uri).call())
    }

    pub(super) fn post(
        &self,
        authorization: Option<&Secret>,
        form: &Secret,
    ) -> Result<Secret, LoginError> {
        let mut request = self.agent.post(&self.uri).header("Cache-Control", "no-cache");
        if let Some(value) = authorization {
            request = request.header("Authorization", value.expose());
        }
        self.body(request.content_type("application/x-www-form-urlencoded").send(form.expose()))
    }

    fn body(&self, response: Result<Response<Body>, Error>) -> Result<Secret, LoginError> {
        // The query is left out, because it can hold a secret.
        let authority = self.uri.authority().map_or("", |authority| authority.as_str());
        // A slash in a password moves its parts into the authority and the path.
        let name = if self.uri.to_string().contains('@') {
            "the identity provider".to_owned()
        } else {
            format!("{authority}{}", self.uri.path())
        };
        let failed = |error| LoginError::retriable(format!("request to {name} failed: {error}"));
        let mut response = response.map_err(failed)?;
        let status = response.status();
        let body = response.body_mut().with_config().limit(MAX_RESPONSE_BYTES).read_to_string();
        let body = Secret::new(body.map_err(failed)?);
        if status.is_success() {
            return Ok(body);
        }
        // Only the error code of RFC 6749, section 5.2: a description can repeat the credentials.
        let json: serde_json::Value = serde_json::from_str(body.expose()).unwrap_or_default();
        let code = json["error"].as_str().map(|code| format!(" ({:?})", bounded(code)));
        let text = format!("{name} responded with HTTP {status}{}", code.unwrap_or_default());
        if status.is_server_error() || matches!(status.as_u16(), 408 | 429) {
            Err(LoginError::retriable(text))
        } else {
            Err(LoginError::new(format!("{text}; check the URL and the client's credentials")))
        }
    }
}

/// As in Kafka, these are the `ssl.*` options of the JAAS entry, or else the JVM's trust store.
fn tls_settings(config: &Config) -> Result<Settings, SecurityError> {
    let entry = config.jaas.entries_of(Module::OAuthBearer).next();
    let options = entry.into_iter().flat_map(|entry| entry.with_prefix("ssl."));
    let mut pairs: Vec<_> = options.map(|(key, value)| (format!("ssl.{key}"), value)).collect();
    if !pairs.iter().any(|(key, _)| key.starts_with("ssl.truststore.")) {
        pairs.extend(config.jvm.required_trust_store()?);
    }
    Ok(Settings::new(pairs))
}
