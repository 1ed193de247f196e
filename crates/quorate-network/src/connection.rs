//! An outgoing connection on which the versions are agreed.
//!
//! One request at a time. Used by `peer.rs`, which keeps it, and by `client.rs` for one conversation.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::Endpoint;
use quorate_core::message::Unreachable;
use quorate_rpc::api_versions::{self, Versions};
use quorate_rpc::client::correlation_id;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::connector::Connector;
use crate::frame::{FrameError, FrameReader, write_all};
use crate::resolver::Resolver;
use crate::stream::{Stream, plaintext};

/// Why a peer cannot be reached or does not answer.
#[derive(Debug, Clone)]
pub(crate) struct Failure {
    /// For the core.
    pub(crate) kind: Unreachable,
    /// For people.
    pub(crate) reason: String,
}

impl Failure {
    pub(crate) fn new(kind: Unreachable, reason: impl fmt::Display) -> Failure {
        Failure { kind, reason: reason.to_string() }
    }

    pub(crate) fn timed_out(request: &str, after: Duration) -> Failure {
        Failure::new(Unreachable::TimedOut, format!("{request} timed out after {after:?}"))
    }

    fn from_io(error: &io::Error) -> Failure {
        Failure::new(Unreachable::Reset, error)
    }

    fn from_frame(error: &FrameError) -> Failure {
        let kind = match error {
            FrameError::Closed | FrameError::CutShort { .. } | FrameError::Io(_) => {
                Unreachable::Reset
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
}

impl Connection {
    /// Resolves, connects and agrees on versions, all by `deadline`.
    pub(crate) async fn open(
        _connector: &Connector,
        resolver: &Resolver,
        endpoint: &Endpoint,
        client_id: &str,
        response_max_bytes: usize,
        deadline: Instant,
    ) -> Result<Connection, Failure> {
        let stream = connect(resolver, endpoint, deadline).await?;
        let mut connection = Connection {
            stream,
            reader: FrameReader::default(),
            response_max_bytes,
            next_correlation: 0,
            versions: Versions::default(),
        };
        match timeout_at(deadline, connection.agree(client_id)).await {
            Ok(Ok(())) => Ok(connection),
            Ok(Err(failure)) => Err(failure),
            Err(_) => Err(Failure::new(Unreachable::TimedOut, "ApiVersions timed out")),
        }
    }

    async fn agree(&mut self, client_id: &str) -> Result<(), Failure> {
        let mut version = api_versions::LATEST;
        loop {
            let id = self.correlation();
            let request = api_versions::encode_request(version, id, client_id)
                .map_err(|error| Failure::new(Unreachable::UnsupportedVersion, error))?;
            self.write(&request).await?;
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

/// Tries the addresses of the host in turn. Each gets an equal share of the remaining time.
async fn connect(
    resolver: &Resolver,
    endpoint: &Endpoint,
    deadline: Instant,
) -> Result<Stream, Failure> {
    let unresolved = |reason: String| {
        let host = &endpoint.host;
        Failure::new(Unreachable::TimedOut, format!("cannot resolve {host}: {reason}"))
    };
    let addresses = resolver.resolve(endpoint, deadline).await.map_err(unresolved)?;
    let mut failure = unresolved("no addresses".to_owned());
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    for (left, address) in (1..=count).rev().zip(addresses) {
        let now = Instant::now();
        let until = now + deadline.saturating_duration_since(now) / left;
        match timeout_at(until, TcpStream::connect(address)).await {
            Ok(Ok(tcp)) => return plaintext(tcp).map_err(|error| Failure::from_io(&error)),
            Ok(Err(error)) => failure = refusal(address, &error),
            Err(_) => {
                failure =
                    Failure::new(Unreachable::TimedOut, format!("{address}: connection timed out"));
            }
        }
    }
    Err(failure)
}

fn refusal(address: SocketAddr, error: &io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::ConnectionRefused => Unreachable::Refused,
        io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted => Unreachable::Reset,
        _ => Unreachable::TimedOut,
    };
    Failure::new(kind, format!("{address}: {error}"))
}
