//! Accepts connections, reads requests and writes answers.
//!
//! A connection has one request in flight: the next frame is read after the answer was written, so
//! answers keep their order and a peer gets no more than its share. Whatever a peer does wrong ends
//! its own connection and nothing else. Everything that peers can make grow has a bound in [`Limits`].

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::ListenerName;
use quorate_core::message::{AddVoterRequest, LogRange, Request, Response, Via};
use quorate_rpc::create_snapshot::{SnapshotAnswer, SnapshotWish};
use quorate_rpc::server::{
    Decoded, ServerContext, decode_request, decode_request_with_service, encode_response,
    encode_snapshot_answer, is_forced,
};
use quorate_rpc::service::{ApiSpec, MAX_RAFT_REQUEST_BYTES};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use crate::clock::now_ms;
use crate::frame::{Budget, Frame, FrameError, FrameReader, OWN_BUFFER, with_size, write_all};
use crate::limits::Limits;
use crate::route::ServiceRoute;
use crate::stream::{Stream, plaintext};

/// How long the listener rests when the system has no socket to give.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How one listener listens.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// Its name.
    pub name: ListenerName,
    /// The name or address to bind to; empty for all addresses of this host.
    pub host: String,
    /// The TCP port; 0 for any free one.
    pub port: u16,
    /// `connections.max.idle.ms`: a connection without a request for so long is closed.
    pub idle: Duration,
    /// How long a frame may take from its first byte to its last, an answer until the peer has taken
    /// it, and a new connection until its first request.
    pub patience: Duration,
    /// `socket.request.max.bytes`. No request may be larger than the budget of [`Limits`] either.
    pub request_max_bytes: usize,
}

/// A request from a peer or a tool.
#[derive(Debug)]
pub struct Incoming {
    /// The listener that it came in on.
    pub via: Via,
    /// Who sent it.
    pub peer: SocketAddr,
    /// What it asks.
    pub request: Request,
    /// For the answer.
    pub reply: Reply,
}

/// A wish for a snapshot, from a tool. Dropping `reply` closes the tool's connection.
#[derive(Debug)]
pub struct SnapshotWanted {
    /// Who sent it.
    pub peer: SocketAddr,
    /// What it asks.
    pub wish: SnapshotWish,
    /// For the answer.
    pub reply: oneshot::Sender<SnapshotAnswer>,
}

/// Where the answer to one request goes. Dropping it closes the connection.
#[derive(Debug)]
pub struct Reply(oneshot::Sender<Answer>);

#[derive(Debug)]
struct Answer {
    response: Response<LogRange>,
    records: Vec<Bytes>,
}

impl Reply {
    /// Sends the answer; to Fetch with the batches that its range names, whole and in order. Nothing
    /// happens if the peer has left.
    pub fn send(self, response: Response<LogRange>, records: Vec<Bytes>) {
        // A peer that left needs no answer.
        drop(self.0.send(Answer { response, records }));
    }

    /// Whether the peer has left, so that nobody will read the answer.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed()
    }
}

/// A listener at work. Dropping it closes it and all its connections.
#[derive(Debug)]
pub struct Listener {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl Listener {
    /// Binds and begins to accept. Requests that need the replica go to `inbox`; while it is full their
    /// connections wait; wishes for snapshots to `snapshots` likewise. What needs no state is answered here, from `context`.
    ///
    /// # Errors
    /// The address does not resolve or cannot be bound; the error names it.
    pub async fn bind(
        config: ListenerConfig,
        limits: Limits,
        context: watch::Receiver<ServerContext>,
        inbox: mpsc::Sender<Incoming>,
        snapshots: mpsc::Sender<SnapshotWanted>,
    ) -> io::Result<Listener> {
        Listener::bind_with_service(config, limits, context, inbox, snapshots, None).await
    }

    /// Like [`bind`](Listener::bind), but routes the APIs of `service` to it.
    ///
    /// # Errors
    /// As [`bind`](Listener::bind).
    pub async fn bind_with_service(
        config: ListenerConfig,
        limits: Limits,
        context: watch::Receiver<ServerContext>,
        inbox: mpsc::Sender<Incoming>,
        snapshots: mpsc::Sender<SnapshotWanted>,
        service: Option<ServiceRoute>,
    ) -> io::Result<Listener> {
        let socket = bind(&config.host, config.port).await.map_err(|error| {
            let ListenerConfig { name, host, port, .. } = &config;
            io::Error::new(
                error.kind(),
                format!("listener {name} cannot bind {host}:{port}: {error}"),
            )
        })?;
        let address = socket.local_addr()?;
        info!(listener = %config.name, %address, "listening");
        let task = tokio::spawn(accept(
            socket,
            Server { config, limits, context, inbox, snapshots, service },
        ));
        Ok(Listener { address, task })
    }

    /// The address that is bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn bind(host: &str, port: u16) -> io::Result<TcpListener> {
    if !host.is_empty() {
        return TcpListener::bind((host, port)).await;
    }
    match TcpListener::bind(("::", port)).await {
        Ok(socket) => Ok(socket),
        // A host without IPv6.
        Err(_) => TcpListener::bind(("0.0.0.0", port)).await,
    }
}

const NO_ANSWER: &str = "the peer left, or there is no answer for it";

/// Waits for a response; `None` if the peer disconnects first.
async fn while_connected<A>(
    reader: &mut FrameReader,
    stream: &mut Stream,
    response: impl Future<Output = A>,
) -> Option<A> {
    let mut response = std::pin::pin!(response);
    loop {
        tokio::select! {
            biased;
            response = &mut response => return Some(response),
            // Bytes of the next request may come early; they wait in the buffer.
            more = reader.fill(stream), if reader.has_room() => {
                if !matches!(more, Ok(1..)) {
                    return None;
                }
            }
        }
    }
}

/// What all connections of a listener have in common.
#[derive(Clone)]
struct Server {
    config: ListenerConfig,
    limits: Limits,
    context: watch::Receiver<ServerContext>,
    inbox: mpsc::Sender<Incoming>,
    snapshots: mpsc::Sender<SnapshotWanted>,
    service: Option<ServiceRoute>,
}

/// The service API of a request, or `None` for a request to the replica.
type Destination<'a> = Option<(&'a ServiceRoute, &'a ApiSpec)>;

async fn accept(socket: TcpListener, server: Server) {
    let server = Arc::new(server);
    // Dropped with this task, and the connections with it.
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = socket.accept() => match accepted {
                Ok((tcp, peer)) => {
                    let server = server.clone();
                    match server.limits.admit(peer.ip()) {
                        Ok(admission) => {
                            connections.spawn(async move {
                                let _admission = admission;
                                server.serve(tcp, peer).await;
                            });
                        }
                        Err(reason) => server.limits.complain(&server.config.name, peer, reason),
                    }
                }
                Err(error) => {
                    server.limits.warn_accept_failed(&server.config.name, &error);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

impl Server {
    async fn serve(&self, tcp: TcpStream, peer: SocketAddr) {
        let name = &self.config.name;
        match self.converse(tcp, peer).await {
            Ok(reason) => debug!(listener = %name, %peer, reason, "connection ended"),
            Err(reason) => self.limits.complain(name, peer, &reason),
        }
    }

    /// Serves one connection to its end. `Ok` is an ordinary end, `Err` one to warn about.
    async fn converse(&self, tcp: TcpStream, peer: SocketAddr) -> Result<&'static str, String> {
        let Ok(mut stream) = plaintext(tcp) else { return Ok("it ended at once") };
        let mut reader = FrameReader::default();
        let mut known = false;
        loop {
            let idle = if known { self.config.idle } else { self.config.patience };
            match timeout(idle, reader.wait(&mut stream)).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Ok("the peer closed it"),
                Err(_) => return Ok("it was idle"),
            }
            let read = timeout(self.config.patience, self.read(&mut reader, &mut stream));
            let (frame, destination) = match read.await {
                Ok(Ok(request)) => request,
                Ok(Err(FrameError::Closed | FrameError::Io(_))) => return Ok("the peer closed it"),
                Ok(Err(error)) => return Err(error.to_string()),
                Err(_) => {
                    return Err(format!(
                        "a frame was not complete after {:?}",
                        self.config.patience
                    ));
                }
            };
            let (slices, budget) = match destination {
                None => match self.call_replica(&mut reader, &mut stream, frame, peer).await? {
                    Some(slices) => (slices, Some(self.limits.responses())),
                    None => return Ok(NO_ANSWER),
                },
                Some((route, spec)) => {
                    let call = route.call(spec, frame, &self.config.name, peer);
                    let response = while_connected(&mut reader, &mut stream, call).await;
                    let response = response.transpose().map_err(|error| error.to_string())?;
                    let Some(response) = response.flatten() else { return Ok(NO_ANSWER) };
                    // Small responses, such as heartbeats, pass while large ones wait unread.
                    let budget = (response.len() > OWN_BUFFER).then_some(&route.response_bytes);
                    (with_size(vec![response])?, budget)
                }
            };
            known = true;
            if !self.write(&mut stream, slices, budget).await? {
                return Ok("the peer closed it");
            }
        }
    }

    /// Reads a request. Its API key selects the size limit and the budget for the rest.
    async fn read(
        &self,
        reader: &mut FrameReader,
        stream: &mut Stream,
    ) -> Result<(Frame, Destination<'_>), FrameError> {
        let limit = self.config.request_max_bytes.min(self.limits.requests().total());
        let mut destination = None;
        if let Some(route) = &self.service {
            let key = reader.peek_api_key(stream, limit).await?;
            destination = key.and_then(|key| route.find(key)).map(|spec| (route, spec));
        }
        let (max_bytes, budget) = match destination {
            Some((route, spec)) => (spec.max_bytes, &route.request_bytes),
            None => (MAX_RAFT_REQUEST_BYTES, self.limits.requests()),
        };
        Ok((reader.read(stream, limit.min(max_bytes), Some(budget)).await?, destination))
    }

    /// Returns the response frame; `None` if the peer disconnects or the node drops the request.
    async fn call_replica(
        &self,
        reader: &mut FrameReader,
        stream: &mut Stream,
        frame: Frame,
        peer: SocketAddr,
    ) -> Result<Option<Vec<Bytes>>, String> {
        let encoded = match self.decode(frame, peer)? {
            Decoded::Answer(slices) => Ok(slices),
            Decoded::Request(request, format) => {
                let (reply, response) = oneshot::channel();
                let via = Via(self.config.name.clone());
                // A failed send drops the reply, which ends the wait below.
                drop(self.inbox.send(Incoming { via, peer, request, reply: Reply(reply) }).await);
                let response = while_connected(reader, stream, response).await;
                let Some(Ok(Answer { response, records })) = response else { return Ok(None) };
                encode_response(format, &response, records, &self.context.borrow(), now_ms())
            }
            Decoded::Snapshot(wish, format) => {
                let (reply, response) = oneshot::channel();
                drop(self.snapshots.send(SnapshotWanted { peer, wish, reply }).await);
                let response = while_connected(reader, stream, response).await;
                let Some(Ok(response)) = response else { return Ok(None) };
                encode_snapshot_answer(format, &response)
            }
        };
        encoded.map(Some).map_err(|error| error.to_string())
    }

    fn decode(&self, frame: Frame, peer: SocketAddr) -> Result<Decoded, String> {
        let (bytes, context) = (frame.bytes.clone(), self.context.borrow());
        let decoded = match &self.service {
            Some(route) => {
                let denial = route.denial(&frame, &self.config.name, peer);
                if let Some(response) = denial.map_err(|error| error.to_string())? {
                    return Ok(Decoded::Answer(response));
                }
                decode_request_with_service(bytes, &context, &route.apis, &route.features.borrow())
            }
            None => decode_request(bytes, &context),
        };
        let decoded = decoded.map_err(|error| error.to_string())?;
        if let Decoded::Request(
            Request::AddVoter(AddVoterRequest { voter, .. }) | Request::RemoveVoter(voter),
            format,
        ) = &decoded
            && is_forced(frame.bytes.clone())
        {
            warn!(%peer, %voter, "{} is asked with --force", format.api.name());
        }
        Ok(decoded)
    }

    /// Whether the peer took all of it.
    async fn write(
        &self,
        stream: &mut Stream,
        slices: Vec<Bytes>,
        budget: Option<&Budget>,
    ) -> Result<bool, String> {
        let bytes = slices.iter().map(Bytes::len).sum();
        let no_room = || format!("no room for its answer of {bytes} bytes: others wait unread");
        let _share = budget.map(|budget| budget.try_take(bytes).ok_or_else(no_room)).transpose()?;
        match timeout(self.config.patience, write_all(stream, &slices)).await {
            Ok(Ok(())) => Ok(true),
            Ok(Err(_)) => Ok(false),
            Err(_) => Err(format!("it did not read its answer within {:?}", self.config.patience)),
        }
    }
}
