//! The listener's side of TLS and SASL.
//!
//! **A secure connection, from end to end.** This module runs the TLS handshake and the SASL
//! exchange off the Raft thread, within the limit of `network/pending.rs`. The connection then
//! joins the listener with its principal. `network/security/outbound.rs` is the client's side.
//! `security/tls/trust.rs` finds a certificate's path, `path.rs` validates it, and `revocation.rs`
//! checks it against the lists.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use quorate_core::ListenerName;
use quorate_core::wording::term;
use quorate_rpc::ApiKey;
use quorate_rpc::sasl::{Handshake, Rejection, Step};
use quorate_rpc::service::Principal;
use quorate_security::sasl::{CredentialSource, Login, ServerSasl, ServerStep};
use quorate_security::tls::{RevocationReport, ServerTls};
use quorate_security::{Finding, SecurityError, Settings, rustls};
use quorate_wire::message::DescribedRejection;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::LazyConfigAcceptor;
use tracing::{debug, warn};

use super::lane::INBOUND;
use super::reload::Reloader;
use super::{explain, to_io};
use crate::caller::Caller;
use crate::frame::{FrameError, FrameReader, write_all};
use crate::rejections::Rejections;
use crate::stream::Stream;
use crate::warn::Warnings;
use crate::warn::logged;
use crate::{ListenerSecurity, SecurityProtocol};

/// Enough for a Kerberos ticket with group data. Differs from Kafka, whose default is 512 KiB.
const DEFAULT_TOKEN_BYTES: u64 = 64 << 10;
const DEFAULT_FAILURE_DELAY_MS: u64 = 100;
/// As in Kafka, a client cannot re-authenticate more often than this.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps the end of a session within the range of the clock.
const MAX_LIFETIME: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// The certificates, accounts and limits of a [`ListenerSecurity`].
#[derive(Debug)]
pub(crate) struct Inbound {
    listener: ListenerName,
    tls: Option<(ServerTls, Reloader)>,
    sasl: Option<ServerSasl>,
    findings: Vec<Finding>,
    /// The texts of `findings`.
    warnings: Vec<String>,
    /// `connections.max.reauth.ms`, for the mechanisms that have it.
    max_lifetimes: BTreeMap<&'static str, Duration>,
    max_token_bytes: usize,
    failure_delay: Duration,
    /// TLS and SASL failures are limited separately, so that a port scan hides no failed login.
    failures: [Warnings; 2],
}

/// A SASL login that expires (KIP-368).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    mechanism: &'static str,
    ends: Instant,
    next_renewal: Instant,
}

impl Session {
    /// Whether this request starts a re-authentication.
    pub(crate) fn is_renewed_by(&self, request: &[u8]) -> bool {
        request.starts_with(&ApiKey::SaslHandshake.code().to_be_bytes())
            && self.next_renewal <= Instant::now()
    }

    pub(crate) fn has_expired(&self) -> bool {
        self.ends <= Instant::now()
    }
}

/// An inbound connection during a login.
pub(crate) struct Link<'a> {
    pub(crate) stream: &'a mut Stream,
    pub(crate) reader: &'a mut FrameReader,
    pub(crate) caller: &'a mut Caller,
    /// Responds to an ApiVersions request.
    pub(crate) api_versions: &'a (dyn Fn(Bytes) -> Option<Vec<Bytes>> + Sync),
}

/// The reason why a login has ended without success.
enum Ended {
    Disconnected,
    /// With the user name that the client claimed, if known.
    Rejected(Rejection, Option<String>),
}

impl From<Rejection> for Ended {
    fn from(rejection: Rejection) -> Ended {
        Ended::Rejected(rejection, None)
    }
}

impl ListenerSecurity {
    /// Reads the settings of `listener` from Kafka's server properties. SCRAM looks its users up
    /// in `credentials`. Blocks while it reads the stores, which are reloaded when their files
    /// change.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be used.
    pub fn new(
        settings: &Settings,
        listener: &ListenerName,
        protocol: SecurityProtocol,
        credentials: Arc<dyn CredentialSource>,
    ) -> Result<ListenerSecurity, SecurityError> {
        let security = ListenerSecurity::load(settings, listener, protocol, credentials)?;
        security.findings().iter().for_each(Finding::log);
        Ok(security)
    }

    /// Like [`ListenerSecurity::new`], but leaves it to the caller to log the findings.
    pub fn load(
        settings: &Settings,
        listener: &ListenerName,
        protocol: SecurityProtocol,
        credentials: Arc<dyn CredentialSource>,
    ) -> Result<ListenerSecurity, SecurityError> {
        if protocol == SecurityProtocol::Plaintext {
            return Ok(ListenerSecurity::default());
        }
        let own = settings.for_listener(listener.as_str());
        let tls = protocol.has_tls().then(|| {
            let tls =
                if protocol.has_sasl() { ServerTls::for_sasl(&own) } else { ServerTls::new(&own) }?;
            Ok((
                tls.clone(),
                Reloader::start(
                    term(format!("listener {listener}"), "the listener".to_owned()),
                    move || tls.reload(),
                )?,
            ))
        });
        let tls = tls.transpose()?;
        let sasl =
            protocol.has_sasl().then(|| ServerSasl::new(settings, listener.as_str(), credentials));
        let sasl = sasl.transpose()?;
        let mut max_lifetimes = BTreeMap::new();
        for mechanism in sasl.iter().flat_map(ServerSasl::mechanisms) {
            if let Some(ms @ 1..) =
                number(&own.for_mechanism(mechanism), "connections.max.reauth.ms")?
            {
                max_lifetimes.insert(mechanism, Duration::from_millis(ms));
            }
        }
        let token_bytes =
            number(&own, "sasl.server.max.receive.size")?.unwrap_or(DEFAULT_TOKEN_BYTES);
        let delay_ms = number(settings, "connection.failed.authentication.delay.ms")?;
        let stores = tls.iter().flat_map(|(_, reloader)| &reloader.findings);
        let findings: Vec<_> =
            stores.chain(sasl.iter().flat_map(ServerSasl::findings)).cloned().collect();
        let inbound = Inbound {
            listener: listener.clone(),
            warnings: Finding::texts(&findings),
            findings,
            tls,
            sasl,
            max_lifetimes,
            max_token_bytes: usize::try_from(token_bytes).unwrap_or(usize::MAX),
            failure_delay: Duration::from_millis(delay_ms.unwrap_or(DEFAULT_FAILURE_DELAY_MS)),
            failures: Default::default(),
        };
        Ok(ListenerSecurity { protocol, inbound: Some(Arc::new(inbound)) })
    }

    /// Checks that clients would accept the listener's certificate for `host`, its advertised name.
    ///
    /// # Errors
    /// The cause, and the command that creates a suitable certificate.
    pub fn check_host(&self, host: &str) -> Result<(), SecurityError> {
        let tls = self.inbound.as_ref().and_then(|inbound| inbound.tls.as_ref());
        tls.map_or(Ok(()), |(tls, _)| tls.check_host(host))
    }

    /// When the certificates in use expire. The list is empty without TLS.
    pub fn expiries(&self) -> Vec<crate::Expiry> {
        let tls = self.inbound.as_ref().and_then(|inbound| inbound.tls.as_ref());
        tls.map(|(tls, _)| tls.expiries()).unwrap_or_default()
    }

    /// The state of the revocation lists, if revocation is checked.
    pub fn revocation_report(&self) -> Option<RevocationReport> {
        self.inbound.as_ref()?.tls.as_ref()?.0.revocation_report()
    }

    /// The problems that were found at creation, such as a certificate that expires soon.
    pub fn warnings(&self) -> &[String] {
        self.inbound.as_ref().map_or(&[], |inbound| &inbound.warnings)
    }

    /// The [warnings](Self::warnings) with their impact.
    pub fn findings(&self) -> &[Finding] {
        self.inbound.as_ref().map_or(&[], |inbound| &inbound.findings)
    }
}

/// Reads an integer. A negative one counts as 0.
fn number(settings: &Settings, key: &str) -> Result<Option<u64>, SecurityError> {
    let parsed = settings.get(key).map(str::parse::<i64>).transpose();
    let parsed = parsed.map_err(|_| settings.error(key, "not an integer", "correct the value"))?;
    Ok(parsed.map(|number| number.max(0).unsigned_abs()))
}

impl Inbound {
    /// Fetches what logins need from an identity provider, which may be down by the first election.
    pub(crate) fn prefetch(&self) {
        if let Some(sasl) = &self.sasl {
            sasl.prefetch();
        }
    }

    /// Runs the TLS handshake, if there is one. Logs a failure and returns `None`.
    pub(crate) async fn encrypt(
        &self,
        tcp: TcpStream,
        caller: &mut Caller,
        rejections: &Rejections,
    ) -> Option<Stream> {
        let Some((tls, _)) = &self.tls else { return Some(Stream::Plain(tcp)) };
        // Do not occupy the other thread before the client has sent something.
        tcp.readable().await.ok()?;
        let (server, has_sasl, peer) = (tls.clone(), self.sasl.is_some(), caller.peer);
        let handshake = async move {
            // Requests are small and connections many, so reads bypass the buffer.
            let tcp = BufReader::with_capacity(1, tcp);
            let mut acceptor = LazyConfigAcceptor::new(Default::default(), tcp);
            let start = (&mut acceptor).await.map_err(|error| (error, acceptor.take_io()))?;
            let config = server.deferring_config(&start.client_hello());
            let accept = start.into_stream(config).into_fallible();
            let stream = accept.await.map_err(|(error, socket)| (error, Some(socket)))?;
            let chain = stream.get_ref().1.peer_certificates();
            let watch =
                server.watch_revocation(chain, peer).map_err(|error| (to_io(error), None))?;
            // With SASL, the login decides the principal.
            Ok((
                server.principal(chain.filter(|_| !has_sasl)),
                server.poll_revocation(chain),
                watch,
                stream,
            ))
        };
        let result = match INBOUND.run(handshake).await {
            Ok(Ok((name, status, watch, stream))) => {
                let (tls, chain) = (tls.clone(), stream.get_ref().1.peer_certificates());
                let chain = chain.map(<[_]>::to_vec);
                let check = move || tls.poll_revocation(chain.as_deref());
                match INBOUND.await_revocation(status, check).await {
                    Ok(()) => Ok((name, watch, stream)),
                    Err(error) => Err((error, Some(stream.into_inner().0))),
                }
            }
            Ok(Err(failure)) => Err(failure),
            Err(error) => {
                self.on_failure(rejections, caller.peer, None, &error.to_string());
                return None;
            }
        };
        let (reason, _socket) = match result {
            Ok((Ok(name), watch, stream)) => {
                caller.principal = Principal::new("User", &name);
                return Some(Stream::Tls(Box::new(stream.into()), watch));
            }
            Ok((Err(error), _, stream)) => (error.to_string(), Some(stream.into_inner().0)),
            Err((error, socket)) => match error.get_ref().and_then(|error| error.downcast_ref()) {
                Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => {
                    ("the client does not use TLS; check its security protocol".to_owned(), socket)
                }
                _ => (explain(&error)?, socket),
            },
        };
        self.on_failure(rejections, caller.peer, None, &reason);
        // The socket stays open meanwhile, so that a reset does not overtake the alert.
        sleep(self.failure_delay).await;
        None
    }

    /// Runs the SASL exchange, if there is one. A re-authentication passes its first frame. Logs a
    /// failure and returns `false`.
    pub(crate) async fn log_in(
        &self,
        mut link: Link<'_>,
        first: Option<Bytes>,
        rejections: &Rejections,
    ) -> bool {
        let Some(sasl) = &self.sasl else { return true };
        let (rejection, user) = match self.exchange(sasl, &mut link, first).await {
            Ok(()) => return true,
            Err(Ended::Disconnected) => return false,
            Err(Ended::Rejected(rejection, user)) => (rejection, user),
        };
        let renewing = link.caller.session.map(|_| link.caller.principal.name().to_owned());
        let principal = user.or(renewing).map(|user| format!("User:{user}"));
        self.on_failure(rejections, link.caller.peer, principal.as_deref(), &rejection.reason);
        sleep(self.failure_delay).await;
        drop(write_all(link.stream, &rejection.response, None).await);
        false
    }

    async fn exchange(
        &self,
        sasl: &ServerSasl,
        link: &mut Link<'_>,
        mut first: Option<Bytes>,
    ) -> Result<(), Ended> {
        let previous = link.caller.session.map(|s| (s.mechanism, link.caller.principal.clone()));
        let mut handshake = Handshake::new(sasl.mechanisms(), self.max_token_bytes, previous);
        let (mut exchange, mut is_done) = (None, false);
        let failed = |reason: &str| Ended::from(Rejection::silent(reason));
        while !is_done {
            let frame = match first.take() {
                Some(frame) => frame,
                None => {
                    match link.reader.read(link.stream, handshake.max_frame_bytes(), None).await {
                        Ok(frame) => frame.bytes,
                        Err(error @ FrameError::Size(_)) => return Err(failed(&error.to_string())),
                        Err(_) => return Err(Ended::Disconnected),
                    }
                }
            };
            let response = match handshake.on_frame(frame.clone())? {
                Step::Respond(response) => response,
                Step::Evaluate { mechanism, token } => {
                    let current = exchange.take().or_else(|| sasl.start(mechanism));
                    let mut current = current.ok_or_else(|| failed("the mechanism is disabled"))?;
                    let step = INBOUND.run_blocking(move || (current.step(&token), current)).await;
                    let (step, current) = step.map_err(|error| failed(&error.to_string()))?;
                    exchange = Some(current);
                    match step {
                        ServerStep::Challenge(challenge) => handshake.challenge(challenge),
                        ServerStep::Success { response, login } => {
                            is_done = true;
                            self.accept(&mut handshake, mechanism, response, &login, link.caller)?
                        }
                        ServerStep::Failure(refusal) => {
                            let mut rejection = handshake.fail(refusal.message());
                            rejection.reason = format!("{mechanism}: {}", refusal.cause());
                            return Err(Ended::Rejected(
                                rejection,
                                refusal.user().map(str::to_owned),
                            ));
                        }
                    }
                }
                _ => (link.api_versions)(frame)
                    .ok_or_else(|| failed("malformed ApiVersions request"))?,
            };
            write_all(link.stream, &response, None).await.map_err(|_| Ended::Disconnected)?;
        }
        Ok(())
    }

    /// Gives the caller the identity and the lifetime of a login. Returns the last response.
    fn accept(
        &self,
        handshake: &mut Handshake,
        mechanism: &'static str,
        response: Vec<u8>,
        login: &Login,
        caller: &mut Caller,
    ) -> Result<Vec<Bytes>, Rejection> {
        let principal = Principal::new("User", login.principal());
        let left =
            login.expires().map(|at| at.duration_since(SystemTime::now()).unwrap_or_default());
        let lifetime = left.into_iter().chain(self.max_lifetimes.get(mechanism).copied()).min();
        let lifetime = lifetime.map(|lifetime| lifetime.min(MAX_LIFETIME));
        let response = handshake.succeed(response, &principal, lifetime)?;
        let (now, is_renewal) = (Instant::now(), caller.session.is_some());
        let next_renewal = if is_renewal { now + MIN_RENEWAL_INTERVAL } else { now };
        debug!(listener = logged(&self.listener), peer = %caller.peer, %principal, mechanism, is_renewal, "authenticated");
        *caller = Caller {
            peer: caller.peer,
            principal,
            is_token_authenticated: login.by_delegation_token(),
            session: lifetime.map(|lifetime| Session {
                mechanism,
                ends: now + lifetime,
                next_renewal,
            }),
        };
        Ok(response)
    }

    /// Records and logs a failure. The fields are escaped, because the client chooses part of
    /// their text.
    fn on_failure(
        &self,
        rejections: &Rejections,
        peer: SocketAddr,
        principal: Option<&str>,
        reason: &str,
    ) {
        let kind = DescribedRejection::UNAUTHENTICATED;
        rejections.record(DescribedRejection::new(-1, kind, peer.ip(), reason));
        let (listener, limit) = (&self.listener, &self.failures[usize::from(principal.is_some())]);
        match limit.admit(peer.ip()) {
            Some(suppressed) => {
                warn!(listener = logged(listener), %peer, principal, reason, suppressed, "authentication failed");
            }
            None => {
                debug!(listener = logged(listener), %peer, principal, reason, "authentication failed")
            }
        }
    }
}
