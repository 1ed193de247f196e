//! Raft's RPCs on persistent TCP connections, with pipelined appends.
//!
//! A connection is reused only after it has delivered every response, so responses need no ids.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll, ready};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use futures_util::future::{self, BoxFuture};
use futures_util::stream::{self, BoxStream, Fuse};
use futures_util::{SinkExt as _, Stream, StreamExt as _};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{EmptyNode, Snapshot};
use tokio::net::{TcpListener, TcpStream};

use crate::Types;
use crate::commands::Kv;
use crate::frames::{self, Connection, Request, Response};

type Outbound = Connection<Response, Request>;
type RpcResult<T> = Result<T, RPCError<Types>>;

/// The addresses of the voters.
pub(crate) struct Network(pub(crate) BTreeMap<u64, SocketAddr>);

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Peer {
        Peer::new(*self.0.get(&target).expect("--voters must be the same on every node"))
    }
}

/// A client of one node. openraft creates separate ones for replication, heartbeats and votes.
pub(crate) struct Peer {
    address: SocketAddr,
    idle_for_appends: Option<Outbound>,
    idle_for_calls: Option<Outbound>,
}

impl Peer {
    pub(crate) fn new(address: SocketAddr) -> Peer {
        Peer { address, idle_for_appends: None, idle_for_calls: None }
    }

    pub(crate) async fn read_index(&mut self) -> Result<u64> {
        match self.call(Request::ReadIndex).await? {
            Response::ReadIndex(index) => index.map_err(|error| anyhow!(error)),
            _ => Err(unexpected().into()),
        }
    }

    async fn call(&mut self, request: Request) -> io::Result<Response> {
        let mut connection = reuse_or_connect(&mut self.idle_for_calls, self.address).await?;
        connection.send(request).await?;
        let response = connection.next().await.ok_or(io::ErrorKind::UnexpectedEof)??;
        self.idle_for_calls = Some(connection);
        Ok(response)
    }
}

async fn reuse_or_connect(
    idle: &mut Option<Outbound>,
    address: SocketAddr,
) -> io::Result<Outbound> {
    match idle.take() {
        Some(connection) => Ok(connection),
        None => frames::connection(TcpStream::connect(address).await?),
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        let mut results = self.stream_append(stream::iter([request]), option).await?;
        results.next().await.ok_or_else(|| unreachable(unexpected()))?
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let idle = &mut self.idle_for_appends;
            let connection = reuse_or_connect(idle, self.address).await.map_err(unreachable)?;
            let mut pipeline =
                Some(Pipeline { connection, requests: requests.fuse(), in_flight: 0 });
            let results = stream::poll_fn(move |cx| {
                let Some(running) = &mut pipeline else { return Poll::Ready(None) };
                let result = ready!(running.poll(cx)).transpose();
                match result {
                    Some(Ok(Ok(_))) => {}
                    // A follower closes the connection after it has rejected an append.
                    Some(_) => pipeline = None,
                    None => *idle = pipeline.take().map(|finished| finished.connection),
                }
                Poll::Ready(result.map(|result| result.map_err(|error| unreachable(error).into())))
            });
            Ok(results.boxed())
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        match self.call(Request::Vote(request)).await.map_err(unreachable)? {
            Response::Vote(response) => Ok(response),
            _ => Err(unreachable(unexpected()).into()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, Bytes>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let response = tokio::select! {
            response = self.call(Request::Snapshot(vote, snapshot.meta, snapshot.snapshot)) => response,
            closed = cancel => return Err(closed.into()),
        };
        match response.map_err(unreachable)? {
            Response::Snapshot(response) => Ok(response),
            _ => Err(unreachable(unexpected()).into()),
        }
    }
}

/// Appends that are sent without waiting for the previous response. The socket limits their number.
struct Pipeline<S> {
    connection: Outbound,
    requests: Fuse<S>,
    in_flight: usize,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<S> {
    /// Sends all available requests in one write, and returns the next response. Returns `None`
    /// once the requests have ended and all have a response.
    fn poll(&mut self, cx: &mut Context) -> Poll<io::Result<Option<AppendResult<Types>>>> {
        let connection = &mut self.connection;
        while connection.poll_ready_unpin(cx)?.is_ready()
            && let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(cx)
        {
            connection.start_send_unpin(Request::Append(request))?;
            self.in_flight += 1;
        }
        // A full socket must not keep the responses from being read.
        let _ = connection.poll_flush_unpin(cx)?;
        if self.in_flight == 0 && self.requests.is_done() {
            return Poll::Ready(Ok(None));
        }
        match ready!(connection.poll_next_unpin(cx)).ok_or(io::ErrorKind::UnexpectedEof)?? {
            Response::Append(result) if self.in_flight > 0 => {
                self.in_flight -= 1;
                Poll::Ready(Ok(Some(result.map_err(Into::into))))
            }
            _ => Poll::Ready(Err(unexpected())),
        }
    }
}

/// Serves the other nodes, until accepting a connection fails.
pub(crate) async fn serve(listener: TcpListener, kv: &Kv) -> io::Error {
    loop {
        let (stream, kv) = match listener.accept().await {
            Ok((stream, _)) => (stream, kv.clone()),
            Err(error) => return error,
        };
        tokio::spawn(async move {
            if let Err(error) = respond(stream, &kv).await {
                tracing::warn!(%error, "a peer's connection failed");
            }
        });
    }
}

async fn respond(stream: TcpStream, kv: &Kv) -> Result<()> {
    let (mut connection, raft) = (frames::connection(stream)?, kv.raft());
    while let Some(request) = connection.next().await {
        let response = match request? {
            Request::Append(first) => return respond_to_appends(connection, first, kv).await,
            Request::Vote(request) => Response::Vote(raft.vote(request).await?),
            Request::Snapshot(vote, meta, snapshot) => {
                let snapshot = Snapshot { meta, snapshot };
                Response::Snapshot(raft.install_full_snapshot(vote, snapshot).await?)
            }
            Request::ReadIndex => {
                Response::ReadIndex(kv.read_index().await.map_err(|error| error.to_string()))
            }
        };
        connection.send(response).await?;
    }
    Ok(())
}

/// Passes the rest of a connection to openraft's pipeline, which ends when it rejects an append.
async fn respond_to_appends(
    connection: Connection<Request, Response>,
    first: AppendEntriesRequest<Types>,
    kv: &Kv,
) -> Result<()> {
    let (responses, requests) = connection.split();
    let rest = requests.scan((), |(), request| match request {
        Ok(Request::Append(request)) => future::ready(Some(request)),
        _ => future::ready(None),
    });
    let results = kv.raft().stream_append(stream::iter([first]).chain(rest));
    let response = |result: AppendResult<Types>| Response::Append(result.map_err(Into::into));
    let results = results.map(|result| result.map(response).map_err(io::Error::other));
    // `forward` flushes only when no further response is ready.
    Ok(results.forward(responses).await?)
}

fn unreachable(error: io::Error) -> Unreachable<Types> {
    Unreachable::new(&error)
}

fn unexpected() -> io::Error {
    io::Error::other("the response does not match the request")
}
