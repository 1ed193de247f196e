//! The client's side of TLS and SASL.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ListenerName;
use quorate_core::message::{ErrorCode, Unreachable};
use quorate_rpc::ApiKey;
use quorate_rpc::sasl::{ILLEGAL_SASL_STATE, MAX_FRAMES, UNSUPPORTED_SASL_MECHANISM};
use quorate_security::sasl::{ClientSasl, ClientStep};
use quorate_security::tls::{ClientTls, RevocationReport};
use quorate_security::{Finding, SecurityError, Settings};
use quorate_wire::message::{SaslAuthenticateRequest, SaslHandshakeRequest};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use super::lane::OUTBOUND;
use super::reload::Reloader;
use crate::connection::{Connection, Failure};
use crate::dial::Dialer;
use crate::stream::Stream;
use crate::{Connector, SecurityProtocol};

/// Kafka's default for `sasl.mechanism` and `sasl.mechanism.controller.protocol`.
const DEFAULT_MECHANISM: &str = "GSSAPI";
/// rustls reads 4 KiB at a time, which would take many system calls for a Fetch response.
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The certificates and credentials of a [`Connector`].
#[derive(Debug)]
pub(crate) struct Outbound {
    tls: Option<(ClientTls, Reloader)>,
    sasl: Option<ClientSasl>,
    findings: Vec<Finding>,
    /// The texts of `findings`.
    warnings: Vec<String>,
}

impl Connector {
    /// Creates a connector from Kafka's client properties: `security.protocol`, `ssl.*` and
    /// `sasl.*`. Blocks while it reads the stores, which are reloaded when their files change.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be used.
    pub fn new(settings: &Settings) -> Result<Connector, SecurityError> {
        const KEY: &str = "security.protocol";
        let protocol = SecurityProtocol::parse(settings.get(KEY).unwrap_or("PLAINTEXT"));
        let protocol = protocol.ok_or_else(|| {
            settings.error(
                KEY,
                "unknown protocol",
                "use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL",
            )
        })?;
        let mechanism = settings.get("sasl.mechanism").unwrap_or(DEFAULT_MECHANISM);
        let sasl = protocol.has_sasl().then(|| ClientSasl::for_tool(settings, mechanism));
        Connector::build(settings, protocol, sasl.transpose()?).inspect(Connector::log_findings)
    }

    /// Creates the connector of a node from its server properties, as a Kafka controller does: with
    /// the settings of `listener`, and the mechanism `sasl.mechanism.controller.protocol`.
    ///
    /// # Errors
    /// As [`Connector::new`].
    pub fn for_listener(
        settings: &Settings,
        listener: &ListenerName,
        protocol: SecurityProtocol,
    ) -> Result<Connector, SecurityError> {
        Connector::load(settings, listener, protocol).inspect(Connector::log_findings)
    }

    /// Like [`Connector::for_listener`], but leaves it to the caller to log the findings.
    pub fn load(
        settings: &Settings,
        listener: &ListenerName,
        protocol: SecurityProtocol,
    ) -> Result<Connector, SecurityError> {
        let name = listener.as_str();
        let mechanism =
            settings.get("sasl.mechanism.controller.protocol").unwrap_or(DEFAULT_MECHANISM);
        let sasl = protocol.has_sasl().then(|| ClientSasl::for_server(settings, name, mechanism));
        Connector::build(&settings.for_listener(name), protocol, sasl.transpose()?)
    }

    /// When the certificates in use expire. The list is empty without TLS.
    pub fn expiries(&self) -> Vec<crate::Expiry> {
        let tls = self.outbound.as_ref().and_then(|outbound| outbound.tls.as_ref());
        tls.map(|(tls, _)| tls.expiries()).unwrap_or_default()
    }

    /// The state of the revocation lists, if revocation is checked.
    pub fn revocation_report(&self) -> Option<RevocationReport> {
        self.outbound.as_ref()?.tls.as_ref()?.0.revocation_report()
    }

    /// The problems that were found at creation, such as a certificate that expires soon.
    pub fn warnings(&self) -> &[String] {
        self.outbound.as_ref().map_or(&[], |outbound| &outbound.warnings)
    }

    /// The [warnings](Self::warnings) with their impact.
    pub fn findings(&self) -> &[Finding] {
        self.outbound.as_ref().map_or(&[], |outbound| &outbound.findings)
    }

    fn log_findings(&self) {
        self.findings().iter().for_each(Finding::log);
    }

    fn build(
        settings: &Settings,
        protocol: SecurityProtocol,
        sasl: Option<ClientSasl>,
    ) -> Result<Connector, SecurityError> {
        if protocol == SecurityProtocol::Plaintext {
            return Ok(Connector::plaintext());
        }
        let tls = protocol.has_tls().then(|| {
            let tls = ClientTls::new(settings)?;
            let used_by = "outgoing connections".to_owned();
            Ok((tls.clone(), Reloader::start(used_by, move || tls.reload())?))
        });
        let tls: Option<(ClientTls, Reloader)> = tls.transpose()?;
        let stores = tls.iter().flat_map(|(_, reloader)| &reloader.findings);
        let findings: Vec<_> =
            stores.chain(sasl.iter().flat_map(ClientSasl::findings)).cloned().collect();
        let outbound = Outbound { tls, sasl, warnings: Finding::texts(&findings), findings };
        Ok(Connector { protocol, outbound: Some(Arc::new(outbound)), ..Connector::default() })
    }
}

impl Outbound {
    /// Fetches what logins need from an identity provider, which may be down by the first election.
    pub(crate) fn prefetch(&self) {
        if let Some(sasl) = &self.sasl {
            sasl.prefetch();
        }
    }

    /// Encrypts a new connection, agrees on versions and logs in.
    pub(crate) async fn open(
        &self,
        dialer: Dialer<'_>,
        tcp: TcpStream,
    ) -> Result<Connection, Failure> {
        let stream = match &self.tls {
            None => Stream::Plain(tcp),
            Some((tls, _)) => {
                let handshake = encrypt(tls.clone(), dialer.host_name(), tcp);
                match dialer.in_time("the TLS handshake", handshake).await {
                    Err(failure) if failure.kind == Unreachable::Reset => {
                        return Err(diagnose_reset(dialer, failure).await);
                    }
                    result => result?,
                }
            }
        };
        let mut connection = dialer.negotiate(stream).await?;
        self.log_in(dialer, &mut connection).await?;
        Ok(connection)
    }

    /// Runs the SASL exchange, if there is one, on a new or an authenticated connection.
    pub(crate) async fn log_in(
        &self,
        dialer: Dialer<'_>,
        connection: &mut Connection,
    ) -> Result<(), Failure> {
        let Some(sasl) = &self.sasl else { return Ok(()) };
        let started = Instant::now();
        let login = async {
            select_mechanism(sasl.mechanism(), dialer, connection).await?;
            exchange_tokens(sasl, dialer, connection).await
        };
        let lifetime = dialer.in_time("the SASL login", login).await?;
        connection.renew_at = lifetime.and_then(|time| started.checked_add(renew_after(time)));
        Ok(())
    }
}

/// Java's client also renews at 85% of the lifetime, or a little later.
fn renew_after(lifetime: Duration) -> Duration {
    lifetime / 100 * 85
}

async fn encrypt(tls: ClientTls, host: &str, tcp: TcpStream) -> Result<Stream, Failure> {
    let name = tls.server_name(host).map_err(|error| Failure::denied(error.to_string()))?;
    let peer = tcp.peer_addr().map_or_else(|_| host.to_owned(), |address| address.to_string());
    let tcp = BufReader::with_capacity(READ_BUFFER_BYTES, tcp);
    let client = tls.clone();
    let handshake = async move {
        let stream = TlsConnector::from(client.deferring_config()).connect(name, tcp).await?;
        let chain = stream.get_ref().1.peer_certificates();
        let watch = client.watch_revocation(chain, peer).map_err(super::to_io)?;
        Ok((client.poll_revocation(chain), watch, stream))
    };
    let failure = |error| Failure::from_io(&error);
    let (status, watch, stream) = OUTBOUND.run(handshake).await.flatten().map_err(failure)?;
    let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
    let check = move || tls.poll_revocation(chain.as_deref());
    OUTBOUND.await_revocation(status, check).await.map_err(failure)?;
    Ok(Stream::Tls(Box::new(stream.into()), watch))
}

/// A listener without TLS closes the connection, and so does a process that is stopping. Only the
/// former responds to a plaintext ApiVersions request. That connection is not used further.
async fn diagnose_reset(dialer: Dialer<'_>, failure: Failure) -> Failure {
    let probe = async { dialer.negotiate(Stream::Plain(dialer.connect().await?)).await };
    match probe.await {
        Ok(_) => Failure::denied(format!(
            "the listener does not use TLS, but this client uses {}; check the port and the \
             security protocol",
            dialer.connector.protocol
        )),
        Err(refused) if refused.kind == Unreachable::Refused => refused,
        Err(_) => Failure::new(failure.kind, format!("the TLS handshake ended early: {failure}")),
    }
}

async fn select_mechanism(
    mechanism: &str,
    dialer: Dialer<'_>,
    connection: &mut Connection,
) -> Result<(), Failure> {
    let has_no_sasl = || {
        Failure::denied(format!(
            "the listener does not use SASL, but this client uses {}; check the port and the \
             security protocol",
            dialer.connector.protocol
        ))
    };
    if connection.versions.choose(ApiKey::SaslHandshake) < Some(1) {
        return Err(has_no_sasl());
    }
    let request = SaslHandshakeRequest { mechanism: mechanism.to_owned(), ..Default::default() };
    let response = connection.call(dialer.client_id, &request).await?;
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(()),
        ILLEGAL_SASL_STATE => Err(has_no_sasl()),
        UNSUPPORTED_SASL_MECHANISM => Err(Failure::denied(format!(
            "the listener does not offer the SASL mechanism {mechanism}; use one of: {}",
            response.mechanisms.join(", ")
        ))),
        error => Err(Failure::denied(format!("SaslHandshake failed with {error}"))),
    }
}

/// Returns the lifetime of the session, if it has one.
async fn exchange_tokens(
    sasl: &ClientSasl,
    dialer: Dialer<'_>,
    connection: &mut Connection,
) -> Result<Option<Duration>, Failure> {
    let mechanism = sasl.mechanism();
    let mut exchange = sasl.start(dialer.host_name());
    let (mut challenge, mut lifetime_ms) = (Bytes::new(), 0);
    for _ in 0..MAX_FRAMES {
        let step = OUTBOUND.run_blocking(move || (exchange.step(&challenge), exchange));
        let (step, returned) = step.await.map_err(|error| Failure::from_io(&error))?;
        exchange = returned;
        let token = match step {
            Ok(ClientStep::Send(token)) => token,
            Ok(ClientStep::Done) => {
                return Ok(u64::try_from(lifetime_ms)
                    .ok()
                    .filter(|ms| *ms > 0)
                    .map(Duration::from_millis));
            }
            Err(error) => {
                let failure = Failure::denied(format!("the {mechanism} login failed: {error}"));
                let kind = if error.is_retriable() { Unreachable::TimedOut } else { failure.kind };
                return Err(Failure { kind, ..failure });
            }
        };
        let request = SaslAuthenticateRequest { auth_bytes: token.into(), ..Default::default() };
        let response = connection.call(dialer.client_id, &request).await?;
        if response.error_code != 0 {
            return Err(Failure::denied(format!(
                "the {mechanism} login was rejected: {}; check the credentials in \
                 sasl.jaas.config, and the server's log",
                response.error_message.unwrap_or_default()
            )));
        }
        (challenge, lifetime_ms) = (response.auth_bytes, response.session_lifetime_ms);
    }
    Err(Failure::denied(format!("the {mechanism} login has too many steps")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_renewed_before_it_expires() {
        assert_eq!(renew_after(Duration::from_secs(100)), Duration::from_secs(85));
    }
}
