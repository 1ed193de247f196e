//! Accepts connections, reads requests and writes responses.
//!
//! A connection has one request in flight. The next request is read after the response has been
//! written, which keeps responses in order. Invalid input closes only the connection that sent it.
//! [`Limits`] bounds connections and memory. With TLS or SASL, a connection first passes through
//! `login.rs`. Only a Fetch that becomes a stream has several responses; see `pushes.rs`. Only
//! ReadIndex requests are served concurrently; see `reads.rs`.

#[cfg(feature = "security")]
mod login;
mod pushes;
mod reads;
mod reply;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::ListenerName;
use quorate_core::message::{AddVoterRequest, Request, Via};
use quorate_core::wording::term;
use quorate_rpc::ApiKey;
use quorate_rpc::create_snapshot::{SnapshotAnswer, SnapshotWish};
use quorate_rpc::extension::api_of;
use quorate_rpc::server::{
    Decoded, RequestError, ServerContext, decode_request_with_service, encode_response,
    encode_snapshot_answer, is_forced,
};
use quorate_rpc::service::{ApiSpec, Features, MAX_RAFT_REQUEST_BYTES};
use quorate_rpc::stream::{Mark, mark_of};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use self::reply::Answer;
pub use self::reply::Reply;
use crate::SecurityProtocol;
use crate::admission::Exceeded;
use crate::audit::Audit;
use crate::bind::Sockets;
use crate::caller::{Caller, ListenerSecurity};
use crate::clock::now_ms;
use crate::frame::{Budget, Frame, FrameError, FrameReader, OWN_BUFFER, with_size, write_all};
use crate::limits::{Admission, Limits};
use crate::route::ServiceRoute;
use crate::stream::{Stream, configure};
use crate::traffic::{Counters, Traffic};
use crate::warn::logged;

/// How long the listener rests when the system has no socket to give.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A listener replaces at most this many unfinished handshakes, and then pauses. During a flood,
/// that leaves each handshake time to finish, and the Raft thread time for its other work.
const EVICTIONS_PER_PAUSE: (u32, Duration) = (16, Duration::from_millis(3));

/// The settings of a listener.
#[derive(Clone, Debug)]
pub struct ListenerConfig {
    /// The listener name, such as `CONTROLLER`.
    pub name: ListenerName,
    /// The name or address to bind to; empty for all addresses of this host.
    pub host: String,
    /// The TCP port; 0 for any free one.
    pub port: u16,
    /// `connections.max.idle.ms`: the time without a request after which a connection is closed.
    pub idle: Duration,
    /// The timeout for a new connection's first request, for receiving the rest of a request, and
    /// for a client that has stopped reading its response.
    pub patience: Duration,
    /// `socket.request.max.bytes`. The request budget of [`Limits`] also limits the size.
    pub request_max_bytes: usize,
}

/// A request from a peer or a tool.
#[derive(Debug)]
pub struct Incoming {
    /// The listener that received the request.
    pub via: Via,
    /// The client's address.
    pub peer: SocketAddr,
    /// The request.
    pub request: Request,
    /// The destination of the response.
    pub reply: Reply,
}

/// A CreateSnapshot request. Dropping `reply` closes the client's connection.
#[derive(Debug)]
pub struct SnapshotWanted {
    /// The client's address.
    pub peer: SocketAddr,
    /// The request.
    pub wish: SnapshotWish,
    /// The destination of the response.
    pub reply: oneshot::Sender<SnapshotAnswer>,
}

/// A running listener. Dropping it closes its sockets and all its connections.
#[derive(Debug)]
pub struct Listener {
    name: ListenerName,
    address: SocketAddr,
    traffic: Arc<Counters>,
    task: JoinHandle<()>,
}

impl Listener {
    /// Binds the address and starts accepting connections. Raft requests go to `inbox`, and
    /// CreateSnapshot requests to `snapshots`. Connections wait while these channels are full. The
    /// listener handles ApiVersions and invalid requests itself, using `context`.
    ///
    /// The APIs of `service` are routed to it. Only clients that `security` authenticates are served.
    ///
    /// # Errors
    /// The address cannot be resolved or bound.
    pub async fn bind(
        config: ListenerConfig,
        limits: Limits,
        context: watch::Receiver<ServerContext>,
        inbox: mpsc::Sender<Incoming>,
        snapshots: mpsc::Sender<SnapshotWanted>,
        service: Option<ServiceRoute>,
        security: ListenerSecurity,
    ) -> io::Result<Listener> {
        let sockets = Sockets::bind(&config.host, config.port).await.map_err(|error| {
            let ListenerConfig { name, host, port, .. } = &config;
            let message = format!("listener {name} cannot bind {host}:{port}: {error}");
            io::Error::new(error.kind(), term(message, error.to_string()))
        })?;
        let addresses = sockets.addresses()?;
        for address in &addresses {
            info!(listener = logged(&config.name), %address, protocol = %security.protocol, "listening");
        }
        #[cfg(feature = "security")]
        if let Some(inbound) = &security.inbound {
            inbound.prefetch();
        }
        let mut apis = service.as_ref().map_or_else(Vec::new, |route| route.apis.to_vec());
        if security.protocol.has_sasl() {
            apis.extend([ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].map(ApiSpec::new));
        }
        let (name, traffic) = (config.name.clone(), Arc::default());
        let server = Server {
            config,
            limits,
            context,
            inbox,
            snapshots,
            service,
            security,
            apis,
            queued_pushes: Budget::new(reply::MAX_QUEUED_BYTES),
            traffic,
        };
        Ok(Listener {
            name,
            address: addresses[0],
            traffic: server.traffic.clone(),
            task: tokio::spawn(accept(sockets, server)),
        })
    }

    /// The listener name.
    pub fn name(&self) -> &ListenerName {
        &self.name
    }

    /// The bound address. Of a name that is bound in both IP families, the one that resolves first.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the counters of the connections that were admitted.
    pub fn traffic(&self) -> Traffic {
        self.traffic.read()
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

const NO_ANSWER: &str = "the peer disconnected, or the request was dropped";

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
            more = reader.fill(stream), if reader.buffered() < OWN_BUFFER => {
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
    security: ListenerSecurity,
    /// The APIs that ApiVersions lists besides those of the Raft layer.
    apis: Vec<ApiSpec>,
    queued_pushes: Budget,
    traffic: Arc<Counters>,
}

/// The service API of a request, or `None` for a request to the replica.
type Destination<'a> = Option<(&'a ServiceRoute, &'a ApiSpec)>;

async fn accept(mut sockets: Sockets, server: Server) {
    let server = Arc::new(server);
    // Dropped with this task, and the connections with it.
    let mut connections = JoinSet::new();
    let mut evictions = 0;
    loop {
        tokio::select! {
            accepted = sockets.accept() => match accepted {
                Ok((tcp, peer)) => match server.start(tcp, peer, &mut connections) {
                    Ok(false) => {}
                    Ok(true) if server.security.protocol == SecurityProtocol::Plaintext => {
                        // Let an evicted connection release its descriptor first.
                        tokio::task::yield_now().await;
                    }
                    Ok(true) => {
                        evictions = (evictions + 1) % EVICTIONS_PER_PAUSE.0;
                        if evictions == 0 {
                            tokio::time::sleep(EVICTIONS_PER_PAUSE.1).await;
                            #[cfg(feature = "security")]
                            crate::security::wait_for_queued_handshakes().await;
                        }
                    }
                    Err(limit) => {
                        server.limits.complain(&server.config.name, peer, &limit.to_string());
                    }
                },
                Err(error) => {
                    server.limits.on_accept_failed(&server.config.name, &error);
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

impl Server {
    /// Spawns the task of a new connection. Returns whether it may have evicted another one.
    fn start(
        self: &Arc<Self>,
        tcp: TcpStream,
        peer: SocketAddr,
        connections: &mut JoinSet<()>,
    ) -> Result<bool, Exceeded> {
        if let Err(error) = configure(&tcp) {
            debug!(listener = logged(&self.config.name), %peer, %error, "cannot set socket options");
            return Ok(false);
        }
        #[cfg(feature = "security")]
        if let Some(inbound) = self.security.inbound.clone() {
            let (slot, evicted) = self.limits.admit_pending(&self.config.name, peer)?;
            let has_evicted = slot.has_evicted;
            connections.spawn(self.clone().serve_secure(inbound, tcp, peer, slot, evicted));
            return Ok(has_evicted);
        }
        let (admission, evicted) = self.limits.admit(&self.config.name, peer)?;
        let is_in_reserve = admission.is_in_reserve;
        let (stream, reader) = (Stream::Plain(tcp), FrameReader::default());
        let caller = Caller::anonymous(peer);
        connections.spawn(self.clone().serve(stream, reader, caller, admission, evicted));
        Ok(is_in_reserve)
    }

    async fn serve(
        self: Arc<Self>,
        stream: Stream,
        reader: FrameReader,
        mut caller: Caller,
        admission: Admission,
        evicted: oneshot::Receiver<()>,
    ) {
        let (name, peer) = (&self.config.name, caller.peer);
        let _open = self.traffic.open();
        let result = tokio::select! {
            biased;
            _ = evicted => Ok("its slot was needed for another connection"),
            result = self.converse(stream, reader, &mut caller, &admission) => result,
        };
        match result {
            Ok(reason) => debug!(listener = logged(name), %peer, reason, "connection ended"),
            Err(reason) => self.limits.complain(name, peer, &reason),
        }
    }

    /// Serves one connection to its end. `Ok` is an ordinary end, `Err` one to warn about.
    async fn converse(
        &self,
        mut stream: Stream,
        mut reader: FrameReader,
        caller: &mut Caller,
        admission: &Admission,
    ) -> Result<&'static str, String> {
        let peer = caller.peer;
        let (mut known, mut audit) = (false, Audit::default());
        let (mut open, mut reads) = (None, VecDeque::new());
        loop {
            if !reads.is_empty() {
                if !self.write_reads(&mut reads, (&mut reader, &mut stream), true).await? {
                    return Ok(NO_ANSWER);
                }
                admission.set_busy(!reads.is_empty());
            }
            if open.is_some() {
                let io = (&mut reader, &mut stream);
                if !self.write_pushes(&mut open, io, caller, &mut audit).await? {
                    return Ok(NO_ANSWER);
                }
                admission.set_busy(open.is_some());
            }
            // A client that has authenticated may keep its connection for later.
            let is_trusted = known || self.security.protocol != SecurityProtocol::Plaintext;
            let idle = if is_trusted { self.config.idle } else { self.config.patience };
            match timeout(idle, reader.wait(&mut stream)).await {
                Ok(Ok(())) => admission.set_busy(true),
                Ok(Err(_)) => return Ok("the peer closed it"),
                Err(_) => return Ok("idle timeout"),
            }
            let read = timeout(self.config.patience, self.read(&mut reader, &mut stream));
            let (frame, destination) = match read.await {
                Ok(Ok(request)) => request,
                Ok(Err(FrameError::Closed | FrameError::Io(_))) => return Ok("the peer closed it"),
                Ok(Err(error)) => return Err(error.to_string()),
                Err(_) => {
                    return Err(format!(
                        "the request was still incomplete after {:?}",
                        self.config.patience
                    ));
                }
            };
            self.traffic.on_received(&frame.bytes);
            let mark = mark_of(&frame.bytes).filter(|_| destination.is_none());
            if open.is_some() && mark != Some(Mark::Acknowledgement) {
                return Err("a request arrived before the response to its Fetch".to_owned());
            }
            let is_read = destination.is_none() && api_of(&frame.bytes) == Some(ApiKey::ReadIndex);
            if !is_read && !self.write_reads(&mut reads, (&mut reader, &mut stream), false).await? {
                return Ok(NO_ANSWER);
            }
            if !known {
                let start = admission.start(frame.bytes.clone(), &self.config.name, peer);
                match while_connected(&mut reader, &mut stream, start).await {
                    Some(started) => started.map_err(|limit| limit.to_string())?,
                    None => return Ok("the peer closed it"),
                }
            }
            #[cfg(feature = "security")]
            if let Some(session) = caller.session {
                if session.is_renewed_by(&frame.bytes) {
                    Box::pin(self.renew(&mut stream, &mut reader, caller, frame.bytes)).await?;
                    known = true;
                    admission.set_busy(false);
                    continue;
                } else if session.has_expired() && mark == Some(Mark::Acknowledgement) {
                    // The follower can renew its session once the stream has timed out.
                    admission.set_busy(open.is_some());
                    continue;
                } else if session.has_expired() {
                    return Err(format!("the SASL session of {} has expired", caller.principal));
                }
            }
            if let Some(mark) = mark {
                open = open.or(self.pass_marked(&mut stream, (frame, mark), caller).await?);
                known = true;
                admission.set_busy(open.is_some());
                continue;
            }
            if let Some(route) = self.service.as_ref().filter(|_| is_read) {
                let (api, client) = (ApiKey::ReadIndex, route.context(&self.config.name, caller));
                reads.push_back(route.call_extension(api, frame, &client, &self.context, drop)?);
                known = true;
                continue;
            }
            let (slices, budget) = match destination {
                None => {
                    let call =
                        self.call_replica(&mut reader, &mut stream, frame, caller, &mut audit);
                    let Some(slices) = call.await? else { return Ok(NO_ANSWER) };
                    (slices, self.limits.responses())
                }
                Some((route, spec)) => {
                    let call = route.call(spec, frame, &self.config.name, caller);
                    let response = while_connected(&mut reader, &mut stream, call).await;
                    let response = response.transpose().map_err(|error| error.to_string())?;
                    let Some(response) = response.flatten() else { return Ok(NO_ANSWER) };
                    (with_size(vec![response])?, &route.response_bytes)
                }
            };
            known = true;
            if !self.write(&mut stream, slices, budget).await? {
                return Ok("the peer closed it");
            }
            admission.set_busy(false);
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
        caller: &Caller,
        audit: &mut Audit,
    ) -> Result<Option<Vec<Bytes>>, String> {
        let peer = caller.peer;
        if let Some(route) = &self.service
            && let Some(api) = api_of(&frame.bytes)
        {
            let client = route.context(&self.config.name, caller);
            let log = |request| audit.on_extension(caller, request);
            let mut call = route.call_extension(api, frame, &client, &self.context, log)?;
            return while_connected(reader, stream, call.response()).await.unwrap_or(Ok(None));
        }
        let decoded = self.decode(frame, caller)?;
        audit.on_request(caller, &decoded);
        let encoded = match decoded {
            Decoded::Answer(slices) => Ok(slices),
            Decoded::Request(request, format) => {
                let (reply, response) = Reply::once();
                let fetcher = match &request {
                    Request::Fetch(request) => Some(request.replica.id),
                    Request::FetchSnapshot(request) => Some(request.replica.id),
                    _ => None,
                };
                let via = Via(self.config.name.clone());
                // A failed send drops the reply, which ends the wait below.
                drop(self.inbox.send(Incoming { via, peer, request, reply }).await);
                let response = while_connected(reader, stream, response).await;
                let Some(Ok(Answer { response, records, .. })) = response else { return Ok(None) };
                if let Some(replica) = fetcher.filter(|_| records.iter().any(|it| !it.is_empty())) {
                    audit.on_read(caller, replica);
                }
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

    fn decode(&self, frame: Frame, caller: &Caller) -> Result<Decoded, String> {
        if let Some(route) = &self.service {
            let denial = route.denial(&frame, &self.config.name, caller, &self.limits);
            if let Some(response) = denial.map_err(|error| error.to_string())? {
                return Ok(Decoded::Answer(response));
            }
        }
        let decoded =
            self.decode_allowed(frame.bytes.clone()).map_err(|error| error.to_string())?;
        if let Decoded::Answer(_) = decoded {
            let cluster_id = &self.context.borrow().cluster_id;
            self.limits.rejections().on_answered(frame.bytes.clone(), caller, cluster_id);
        }
        if let Decoded::Request(
            Request::AddVoter(AddVoterRequest { voter, .. }) | Request::RemoveVoter(voter),
            format,
        ) = &decoded
            && is_forced(frame.bytes.clone())
        {
            let Caller { peer, principal, .. } = caller;
            let force = term("--force", "`VoterChange::force`");
            warn!(%peer, %principal, %voter, "{} was requested with {force}", format.api.name());
        }
        Ok(decoded)
    }

    fn decode_allowed(&self, bytes: Bytes) -> Result<Decoded, RequestError> {
        let context = self.context.borrow();
        let features = self.service.as_ref().map(|route| route.features.borrow());
        let none = Features::default();
        decode_request_with_service(
            bytes,
            &context,
            &self.apis,
            features.as_deref().unwrap_or(&none),
        )
    }

    /// Writes a response. Returns `false` if the client has disconnected.
    async fn write(
        &self,
        stream: &mut Stream,
        slices: Vec<Bytes>,
        budget: &Budget,
    ) -> Result<bool, String> {
        let bytes = slices.iter().map(Bytes::len).sum();
        let is_full = || {
            let limit = budget.total();
            format!("response of {bytes} bytes exceeds the free buffer space (limit {limit} bytes)")
        };
        // Small responses, such as votes and heartbeats, pass while large ones wait unread.
        let share = (bytes > OWN_BUFFER).then(|| budget.try_take(bytes).ok_or_else(is_full));
        let _share = share.transpose()?;
        self.traffic.on_sent(&slices);
        match write_all(stream, &slices, Some(self.config.patience)).await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                Err(format!("the client did not read its response for {:?}", self.config.patience))
            }
            result => Ok(result.is_ok()),
        }
    }
}
