//! The HTTP client for identity providers, revocation lists and the Kubernetes API. It follows no
//! redirect.

mod proxy;

use std::io::{Read, Write};
use std::time::Duration;

use rustls::{ClientConnection, StreamOwned};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

use self::proxy::Proxies;
use crate::tls::{ClientTls, Severity};
use crate::{JvmOptions, Secret};

/// The response to [`get`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The header `Retry-After`, if it is a number of seconds.
    pub retry_after: Option<Duration>,
    /// Empty unless the status is 200.
    pub body: Secret,
}

/// The reason why [`get`] has no response.
#[derive(Debug)]
#[non_exhaustive]
pub struct RequestError {
    /// Contains neither the token nor any part of the response.
    pub message: String,
    /// Whether the connection failed or timed out, so that another attempt can succeed.
    pub is_transient: bool,
}

/// Sends a GET request with a bearer token over TLS.
///
/// It uses no proxy: the Kubernetes API is inside the cluster, and has its own settings in Java too.
pub fn get(
    tls: ClientTls,
    url: &str,
    token: &Secret,
    timeout: Duration,
    max_bytes: u64,
) -> Result<Response, RequestError> {
    let bearer = Secret::new(format!("Bearer {}", token.expose()));
    let request = agent_with(Proxies::default(), Some(tls), timeout, timeout).get(url);
    let response = request.header("Authorization", bearer.expose()).call();
    let result = response.and_then(|mut response| {
        let status = response.status().as_u16();
        let retry_after = response.headers().get("Retry-After");
        let retry_after = retry_after.and_then(|value| value.to_str().ok()?.parse().ok());
        let body = Secret::new(match status {
            200 => response.body_mut().with_config().limit(max_bytes).read_to_string()?,
            _ => String::new(),
        });
        Ok(Response { status, retry_after: retry_after.map(Duration::from_secs), body })
    });
    let permanent = |message| RequestError { message, is_transient: false };
    let transient = |message| RequestError { message, is_transient: true };
    result.map_err(|error| match error {
        Error::Timeout(_) => {
            transient(format!("no complete response within {} s", timeout.as_secs()))
        }
        Error::BodyExceedsLimit(_) => permanent(format!("the response exceeds {max_bytes} bytes")),
        Error::Protocol(_) => permanent("the response is not valid HTTP".to_owned()),
        Error::Io(error) => match error.get_ref().and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::InvalidCertificate(error)) => {
                permanent(format!("the server's certificate is rejected: {error}"))
            }
            _ => transient(error.to_string()),
        },
        Error::ConnectionFailed | Error::HostNotFound => transient(error.to_string()),
        other => permanent(other.to_string()),
    })
}

/// Creates a client that opens a connection for each request, through the JVM's proxies. An
/// `https:` URL needs `tls`.
pub(crate) fn agent(tls: Option<ClientTls>, connect: Duration, total: Duration) -> Agent {
    agent_with(Proxies::new(&JvmOptions::current()), tls, connect, total)
}

fn agent_with(
    proxies: Proxies,
    tls: Option<ClientTls>,
    connect: Duration,
    total: Duration,
) -> Agent {
    let options = Agent::config_builder()
        .timeout_connect(Some(connect))
        .timeout_global(Some(total))
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(0)
        .proxy(None)
        .user_agent(concat!("quorate/", env!("CARGO_PKG_VERSION")))
        .accept("application/json");
    let connector = <Proxies as Connector>::chain(proxies.clone(), TlsConnector(tls));
    Agent::with_parts(options.build(), connector, proxies)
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
        let Some(tls) = self.0.as_ref().filter(|_| details.needs_tls()) else {
            return Ok(Some(Either::A(socket)));
        };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        for notice in tls.reload() {
            match notice.severity() {
                Severity::Info => tracing::info!(host, %notice, "TLS for HTTPS requests"),
                _ => tracing::warn!(host, %notice, "TLS for HTTPS requests"),
            }
        }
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
