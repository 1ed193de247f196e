//! Requests to an identity provider. Redirects and proxies are not used.

use std::io::{Read, Write};

use rustls::{ClientConnection, StreamOwned};
use ureq::http::{Response, Uri};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, TcpConnector,
    Transport, TransportAdapter,
};
use ureq::{Agent, Body, Error};

use super::endpoint::milliseconds;
use crate::sasl::config::Config;
use crate::sasl::jaas::Module;
use crate::sasl::{LoginError, bounded};
use crate::tls::{ClientTls, Severity};
use crate::{Secret, SecurityError, Settings};

const MAX_RESPONSE_BYTES: u64 = 1 << 20;

pub(super) struct Http {
    agent: Agent,
    uri: Uri,
}

impl Http {
    /// `url` is the value of `key`.
    pub(super) fn new(config: &Config, key: &str, url: &str) -> Result<Self, SecurityError> {
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.host().is_some());
        let uri = uri.ok_or_else(|| config.settings.error(key, "malformed URL", "correct it"))?;
        let tls = match uri.scheme_str() {
            Some("https") => Some(ClientTls::new(&tls_settings(config))?),
            _ => {
                config.warn(key, "the identity provider is reached without TLS; use https");
                None
            }
        };
        let connect = milliseconds(config, "sasl.login.connect.timeout.ms", 10_000)?;
        let read = milliseconds(config, "sasl.login.read.timeout.ms", 10_000)?;
        let options = Agent::config_builder()
            .timeout_connect(Some(connect))
            .timeout_global(Some(connect + read))
            .http_status_as_error(false)
            .max_redirects(0)
            .max_idle_connections(0)
            .proxy(None)
            .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
            .accept("application/json");
        let connector = TcpConnector::default().chain(TlsConnector(tls));
        let agent = Agent::with_parts(options.build(), connector, DefaultResolver::default());
        Ok(Self { agent, uri })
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
        let name = format!("{authority}{}", self.uri.path());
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
fn tls_settings(config: &Config) -> Settings {
    let entry = config.jaas.entries_of(Module::OAuthBearer).next();
    let options = entry.into_iter().flat_map(|entry| entry.with_prefix("ssl."));
    let mut pairs: Vec<_> = options.map(|(key, value)| (format!("ssl.{key}"), value)).collect();
    if !pairs.iter().any(|(key, _)| key.starts_with("ssl.truststore.")) {
        for (suffix, key) in [("", "location"), ("Password", "password"), ("Type", "type")] {
            let value = config.jvm.get(&format!("javax.net.ssl.trustStore{suffix}"));
            pairs.extend(value.map(|value| (format!("ssl.truststore.{key}"), value)));
        }
    }
    Settings::new(pairs)
}

/// Gives HTTPS the same stores and checks as Kafka connections.
#[derive(Debug)]
struct TlsConnector(Option<ClientTls>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport<In>>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        socket: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let Some(socket) = socket else { return Ok(None) };
        let Some(tls) = &self.0 else { return Ok(Some(Either::A(socket))) };
        for notice in tls.reload() {
            match notice.severity() {
                Severity::Info => tracing::info!(%notice, "TLS for the identity provider"),
                _ => tracing::warn!(%notice, "TLS for the identity provider"),
            }
        }
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = tls.server_name(host).map_err(std::io::Error::other)?;
        let connection =
            ClientConnection::new(tls.config(), name).map_err(std::io::Error::other)?;
        let socket = TransportAdapter::new(socket, details.current_time.clone());
        let (input, output) =
            (details.config.input_buffer_size(), details.config.output_buffer_size());
        let stream = StreamOwned::new(connection, socket);
        Ok(Some(Either::B(TlsTransport { buffers: LazyBuffers::new(input, output), stream })))
    }
}

struct TlsTransport<T: Transport> {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter<T>>,
}

impl<T: Transport> Transport for TlsTransport<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

impl<T: Transport> std::fmt::Debug for TlsTransport<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TlsTransport")
    }
}
