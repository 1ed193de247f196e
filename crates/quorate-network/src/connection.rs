//! An outgoing connection on which the versions are agreed.
//!
//! Used by `peer.rs`, which keeps it, and by `client.rs` for one conversation.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::message::Unreachable;
use quorate_rpc::api_versions::{self, Versions};
use quorate_rpc::client::{correlation_id, decode_answer};
use quorate_rpc::sasl::SASL_AUTHENTICATION_FAILED;
use quorate_wire::frame::{FrameError as SizeError, encode_request};
use quorate_wire::message::Request;
use tokio::time::Instant;

use crate::frame::{FrameError, FrameReader, write_all};
use crate::stream::Stream;

/// The core takes no hint from this: the peer is alive.
const DENIED: Unreachable = Unreachable::TopLevel(SASL_AUTHENTICATION_FAILED);
/// The first two bytes of a TLS alert record.
const TLS_ALERT: i32 = 0x1503;
const MAX_REASON_CHARS: usize = 1000;

/// Why a peer cannot be reached or does not answer.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// For the core.
    pub(crate) kind: Unreachable,
    /// For people.
    pub(crate) reason: String,
    /// Whether the host name did not resolve. The core sees that as a timeout.
    pub(crate) is_unresolved: bool,
}

impl Failure {
    pub(crate) fn new(kind: Unreachable, reason: impl fmt::Display) -> Failure {
        Failure { kind, reason: reason.to_string(), is_unresolved: false }
    }

    pub(crate) fn timed_out(request: &str, after: Duration) -> Failure {
        Failure::new(Unreachable::TimedOut, format!("{request} timed out after {after:?}"))
    }

    /// Creates a failure of TLS or SASL. The reason can quote the peer, so it is escaped and cut.
    pub(crate) fn denied(reason: impl AsRef<str>) -> Failure {
        let escape =
            |c: char| if c.is_control() { c.escape_default().to_string() } else { c.into() };
        let reason = reason.as_ref().chars().take(MAX_REASON_CHARS).map(escape).collect();
        Failure { kind: DENIED, reason, is_unresolved: false }
    }

    pub(crate) fn is_denial(&self) -> bool {
        self.kind == DENIED
    }

    pub(crate) fn from_io(error: &io::Error) -> Failure {
        #[cfg(feature = "security")]
        if let Some(reason) = crate::security::explain(error) {
            return Failure::denied(reason);
        }
        Failure::new(Unreachable::Reset, error)
    }

    fn from_frame(error: &FrameError) -> Failure {
        let kind = match error {
            FrameError::Io(error) => return Failure::from_io(error),
            FrameError::Closed | FrameError::CutShort { .. } => Unreachable::Reset,
            FrameError::Size(SizeError::TooLarge { size, .. }) if size >> 16 == TLS_ALERT => {
                return Failure::denied(
                    "the listener uses TLS, but this client does not; use the security protocol \
                     SSL or SASL_SSL",
                );
            }
            FrameError::Size(_) => Unreachable::Malformed,
        };
        Failure::new(kind, error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

/// A connection to a peer whose versions are known.
#[derive(Debug)]
pub(crate) struct Connection {
    stream: Stream,
    reader: FrameReader,
    response_max_bytes: usize,
    next_correlation: i32,
    /// What the peer serves.
    pub(crate) versions: Versions,
    /// The time after which the next request needs a new SASL login.
    pub(crate) renew_at: Option<Instant>,
}

impl Connection {
    pub(crate) fn new(stream: Stream, response_max_bytes: usize) -> Connection {
        Connection {
            stream,
            reader: FrameReader::default(),
            response_max_bytes,
            next_correlation: 0,
            versions: Versions::default(),
            renew_at: None,
        }
    }

    pub(crate) async fn agree(&mut self, client_id: &str) -> Result<(), Failure> {
        let mut version = api_versions::LATEST;
        loop {
            let id = self.correlation();
            let request = api_versions::encode_request(version, id, client_id)
                .map_err(|error| Failure::new(Unreachable::UnsupportedVersion, error))?;
            if let Err(failure) = self.write(&request).await {
                // In TLS 1.3, the rejection of a client certificate follows the handshake.
                return Err(self
                    .read(id)
                    .await
                    .err()
                    .filter(Failure::is_denial)
                    .unwrap_or(failure));
            }
            let frame = self.read(id).await?;
            match api_versions::decode_response(version, frame) {
                Ok(api_versions::Answer::Versions(versions)) => {
                    self.versions = versions;
                    return Ok(());
                }
                // At a lower version each time, so this ends.
                Ok(api_versions::Answer::AskAgain(lower)) => version = lower,
                Err(kind) => {
                    let reason = match kind {
                        Unreachable::UnsupportedVersion => {
                            "no common version of ApiVersions".to_owned()
                        }
                        Unreachable::TopLevel(code) => {
                            format!("ApiVersions failed with {code}")
                        }
                        _ => "cannot decode the ApiVersions response".to_owned(),
                    };
                    return Err(Failure::new(kind, reason));
                }
            }
        }
    }

    /// Sends a request at the highest common version, and waits for its response.
    pub(crate) async fn call<Q: Request>(
        &mut self,
        client_id: &str,
        request: &Q,
    ) -> Result<Q::Response, Failure> {
        let failed = |kind, what| Failure::new(kind, format!("{what} {}", Q::NAME));
        let unsupported = || failed(Unreachable::UnsupportedVersion, "no common version of");
        let version = self.versions.choose(Q::API).ok_or_else(unsupported)?;
        let id = self.correlation();
        let frame = encode_request(version, id, client_id, request).map_err(|_| unsupported())?;
        self.write(&frame).await?;
        decode_answer(Q::API, version, self.read(id).await?)
            .map_err(|_| failed(Unreachable::Malformed, "cannot decode the response to"))
    }

    /// Whether the next request needs a new SASL login.
    pub(crate) fn must_renew(&self) -> bool {
        self.renew_at.is_some_and(|at| at <= Instant::now())
    }

    pub(crate) fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.tcp().local_addr()
    }

    /// A fresh correlation id.
    pub(crate) fn correlation(&mut self) -> i32 {
        let id = self.next_correlation;
        self.next_correlation = id.checked_add(1).unwrap_or(0);
        id
    }

    pub(crate) async fn write(&mut self, slices: &[Bytes]) -> Result<(), Failure> {
        write_all(&mut self.stream, slices, None).await.map_err(|error| Failure::from_io(&error))
    }

    /// Waits for the answer under this id, header included. May be cancelled and asked again.
    pub(crate) async fn read(&mut self, id: i32) -> Result<Bytes, Failure> {
        let frame = self
            .reader
            .read(&mut self.stream, self.response_max_bytes, None)
            .await
            .map_err(|error| Failure::from_frame(&error))?;
        if correlation_id(&frame.bytes) != Some(id) {
            return Err(Failure::new(
                Unreachable::Malformed,
                "the response has the wrong correlation id",
            ));
        }
        Ok(frame.bytes)
    }

    /// Waits for the first byte of a response.
    pub(crate) async fn wait(&mut self) -> Result<(), Failure> {
        self.reader.wait(&mut self.stream).await.map_err(|error| Failure::from_frame(&error))
    }

    /// The number of bytes received of an incomplete response.
    pub(crate) fn buffered(&self) -> usize {
        self.reader.buffered()
    }

    /// Waits until the peer closes an idle connection, or sends unexpected data on it.
    pub(crate) async fn ended(&mut self) -> Failure {
        match self.wait().await {
            Ok(()) => Failure::new(Unreachable::Malformed, "received a response without a request"),
            Err(failure) => failure,
        }
    }
}
