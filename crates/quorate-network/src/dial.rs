//! Opens outgoing connections, and finds out why a peer closes them without a word.

use std::io;
use std::net::SocketAddr;

use quorate_core::ids::Endpoint;
use quorate_core::message::Unreachable;
use quorate_rpc::ApiKey;
use quorate_rpc::sasl::UNSUPPORTED_SASL_MECHANISM;
use quorate_wire::message::SaslHandshakeRequest;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::connection::{Connection, Failure};
use crate::connector::Connector;
use crate::peers::PeersConfig;
use crate::resolver::Resolver;
use crate::rotation::Rotation;
use crate::stream::{Stream, configure};

/// The settings of a node's connections to its peers.
#[derive(Debug)]
pub(crate) struct DialSettings {
    pub(crate) config: PeersConfig,
    pub(crate) resolver: Resolver,
    pub(crate) connector: Connector,
}

impl DialSettings {
    pub(crate) fn dialer<'a>(&'a self, endpoint: &'a Endpoint, deadline: Instant) -> Dialer<'a> {
        let DialSettings { config, resolver, connector } = self;
        let (client_id, response_max_bytes) = (&config.client_id, config.response_max_bytes);
        Dialer { connector, resolver, endpoint, client_id, response_max_bytes, deadline }
    }
}

/// Everything that is needed to open a connection.
#[derive(Clone, Copy)]
pub(crate) struct Dialer<'a> {
    pub(crate) connector: &'a Connector,
    pub(crate) resolver: &'a Resolver,
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) client_id: &'a str,
    pub(crate) response_max_bytes: usize,
    pub(crate) deadline: Instant,
}

impl<'a> Dialer<'a> {
    /// The name that TLS and SASL authenticate, even if the endpoint selects one of its addresses.
    #[cfg(feature = "security")]
    pub(crate) fn host_name(self) -> &'a str {
        self.endpoint.host.split_once('/').map_or(&self.endpoint.host, |(name, _)| name)
    }
}

impl Dialer<'_> {
    /// Resolves, connects, agrees on versions and authenticates.
    pub(crate) async fn open(self) -> Result<Connection, Failure> {
        self.establish(self.connect().await?).await
    }

    /// Agrees on versions and authenticates on a connection that the peer has accepted.
    pub(crate) async fn establish(self, tcp: TcpStream) -> Result<Connection, Failure> {
        #[cfg(feature = "security")]
        if let Some(outbound) = &self.connector.outbound {
            return Box::pin(outbound.open(self, tcp)).await;
        }
        self.negotiate(Stream::Plain(tcp)).await
    }

    /// Authenticates again if the SASL session is about to expire (KIP-368). Returns `false` if the
    /// connection must be replaced.
    pub(crate) async fn renew(self, connection: &mut Connection) -> bool {
        if !connection.must_renew() {
            return true;
        }
        #[cfg(feature = "security")]
        if let Some(outbound) = &self.connector.outbound {
            return Box::pin(outbound.log_in(self, connection)).await.is_ok();
        }
        false
    }

    /// Explains the failure of a connection's first request. A SASL listener closes the connection
    /// of a client that has not logged in, and reveals itself only to a SaslHandshake.
    pub(crate) async fn diagnose(self, connection: &Connection, failure: Failure) -> Failure {
        let protocol = self.connector.protocol;
        let has_api = connection.versions.choose(ApiKey::SaslHandshake).is_some();
        if failure.kind != Unreachable::Reset || protocol.has_sasl() || !has_api {
            return failure;
        }
        let probe = async {
            let request = SaslHandshakeRequest::default();
            self.open().await?.call(self.client_id, &request).await
        };
        match timeout_at(self.deadline, Box::pin(probe)).await {
            Ok(Ok(response)) if response.error_code == UNSUPPORTED_SASL_MECHANISM.0 => {
                let needed = if protocol.has_tls() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
                Failure::denied(format!(
                    "the listener requires a SASL login ({}), but this client uses {protocol}; \
                     use the security protocol {needed}",
                    response.mechanisms.join(", ")
                ))
            }
            // The peer has stopped, and a replica wants to know that early.
            Ok(Err(refused)) if refused.kind == Unreachable::Refused => refused,
            _ => failure,
        }
    }

    pub(crate) async fn connect(self) -> Result<TcpStream, Failure> {
        Ok(self.connect_to(self.resolve().await?, &mut Rotation::default()).await?.0)
    }

    pub(crate) async fn resolve(self) -> Result<Vec<SocketAddr>, Failure> {
        let addresses = self.resolver.resolve(self.endpoint, self.deadline).await;
        addresses.map_err(|reason| unresolved(self.endpoint, &reason))
    }

    /// Like [`Dialer::open`], at the first of `addresses` that accepts the connection.
    pub(crate) async fn open_at(
        self,
        addresses: Vec<SocketAddr>,
        rotation: &mut Rotation,
    ) -> Result<(Connection, SocketAddr), Failure> {
        let (tcp, address) = self.connect_to(addresses, rotation).await?;
        let connection = self.establish(tcp).await?;
        rotation.keep(address);
        Ok((connection, address))
    }

    /// Tries the addresses in turn. Each gets an equal share of the remaining time.
    async fn connect_to(
        self,
        addresses: Vec<SocketAddr>,
        rotation: &mut Rotation,
    ) -> Result<(TcpStream, SocketAddr), Failure> {
        let mut failure = unresolved(self.endpoint, "no addresses");
        let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
        for (left, address) in (1..=count).rev().zip(addresses) {
            let now = Instant::now();
            let until = now + self.deadline.saturating_duration_since(now) / left;
            // In advance, because the caller may give up first.
            rotation.penalize(address);
            match timeout_at(until, TcpStream::connect(address)).await {
                Ok(Ok(tcp)) => {
                    configure(&tcp).map_err(|error| Failure::from_io(&error))?;
                    return Ok((tcp, address));
                }
                Ok(Err(error)) => {
                    failure = refusal(address, &error);
                    if failure.kind == Unreachable::Refused {
                        rotation.pass_over(address);
                    }
                }
                Err(_) => {
                    let reason = format!("{address}: connection timed out");
                    failure = Failure::new(Unreachable::TimedOut, reason);
                }
            }
        }
        Err(failure)
    }

    pub(crate) async fn negotiate(self, stream: Stream) -> Result<Connection, Failure> {
        let mut connection = Connection::new(stream, self.response_max_bytes);
        self.in_time("ApiVersions", connection.agree(self.client_id)).await?;
        Ok(connection)
    }

    pub(crate) async fn in_time<T>(
        self,
        name: &str,
        step: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let timed_out = |_| Failure::new(Unreachable::TimedOut, format!("{name} timed out"));
        timeout_at(self.deadline, step).await.map_err(timed_out)?
    }
}

fn unresolved(endpoint: &Endpoint, reason: &str) -> Failure {
    let reason = format!("cannot resolve {}: {reason}", endpoint.host);
    Failure { kind: Unreachable::TimedOut, reason, is_unresolved: true }
}

fn refusal(address: SocketAddr, error: &io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::ConnectionRefused => Unreachable::Refused,
        io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted => Unreachable::Reset,
        _ => Unreachable::TimedOut,
    };
    Failure::new(kind, format!("{address}: {error}"))
}
