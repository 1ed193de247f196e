//! The Redis commands that the benchmark uses, in terms of openraft.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow};
use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;
use redis_protocol::resp2::types::OwnedFrame as Frame;
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::Raft;
use crate::log::Log;
use crate::network::Peer;
use crate::server::Execute;
use crate::store::{Map, Set};

/// A read that waits for its read index.
type Read = oneshot::Sender<Result<u64, String>>;

/// A handle to the running node.
#[derive(Clone)]
pub(crate) struct Kv(Arc<Inner>);

struct Inner {
    raft: Raft,
    map: Map,
    log: Log,
    /// Each connection has at most one read in the queue.
    reads: mpsc::UnboundedSender<Read>,
    /// Each node's address, and the idle connections on which a follower requests read indexes.
    peers: BTreeMap<u64, (SocketAddr, Mutex<Vec<Peer>>)>,
}

impl Kv {
    pub(crate) fn start(
        raft: Raft,
        map: Map,
        log: Log,
        voters: &BTreeMap<u64, SocketAddr>,
        overlap_reads: bool,
    ) -> Kv {
        let (reads, queue) = mpsc::unbounded_channel();
        tokio::spawn(confirm_reads(raft.clone(), queue, overlap_reads));
        let peers = voters.iter().map(|(&id, &at)| (id, (at, Mutex::default()))).collect();
        Kv(Arc::new(Inner { raft, map, log, reads, peers }))
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    /// Confirms this node's leadership with a majority, and returns a read index that it has applied.
    pub(crate) async fn read_index(&self) -> Result<u64> {
        let (read, index) = oneshot::channel();
        self.0.reads.send(read).ok().context("openraft has stopped")?;
        index.await?.map_err(|error| anyhow!(error))
    }

    async fn get(&self, key: &[u8]) -> Result<Frame> {
        let raft = self.raft();
        let leader = raft.current_leader().await.context("no leader is known")?;
        if leader == *raft.node_id() {
            self.read_index().await?;
        } else {
            let (address, idle) =
                self.0.peers.get(&leader).context("the leader is not among --voters")?;
            let mut peer = idle.lock().await.pop().unwrap_or_else(|| Peer::new(*address));
            let index = peer.read_index().await?;
            idle.lock().await.push(peer);
            raft.wait(None).applied_index_at_least(Some(index), "a follower's read").await?;
        }
        Ok(self.0.map.get(key).map_or(Frame::Null, |value| Frame::BulkString(value.to_vec())))
    }

    /// Returns those fields of the example's INFO that the benchmark reads.
    fn info(&self) -> String {
        let metrics = self.raft().metrics().borrow_watched().clone();
        // A new leader rejects writes until a majority has responded to it.
        let is_ready = |id: &u64| *id != metrics.id || metrics.last_quorum_acked.is_some();
        let leader =
            metrics.current_leader.filter(is_ready).map_or("none".to_owned(), |id| id.to_string());
        let voters: Vec<_> = self.raft().voter_ids().map(|id| id.to_string()).collect();
        format!(
            "id:{}\r\nleader:{leader}\r\nepoch:{}\r\nvoters:{}\r\nsyncs:{}\r\n",
            metrics.id,
            metrics.current_term,
            voters.join(","),
            self.0.log.syncs()
        )
    }
}

impl Execute for Kv {
    async fn execute(&self, request: &[&[u8]]) -> Result<Frame, String> {
        let (name, arguments) = request.split_first().ok_or("ERR empty request")?;
        match (name.to_ascii_uppercase().as_slice(), arguments) {
            (b"GET", [key]) => self.get(key).await.map_err(|error| format!("NOTAPPLIED {error}")),
            (b"SET", [key, value]) => {
                let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
                let written = self.raft().client_write(Set { key, value }).await;
                written.map_err(|error| format!("UNKNOWN {error}"))?;
                Ok(Frame::SimpleString("OK".into()))
            }
            (b"PING", []) => Ok(Frame::SimpleString("PONG".into())),
            (b"INFO", []) => Ok(Frame::BulkString(self.info().into())),
            _ => Err("ERR use GET key, SET key value, PING or INFO".to_owned()),
        }
    }
}

/// Obtains one read index for all reads that are waiting. A read that arrives during a confirmation
/// needs the next one, which starts at once if they may `overlap`.
async fn confirm_reads(raft: Raft, mut queue: mpsc::UnboundedReceiver<Read>, overlap: bool) {
    // The log does not store the commit index, so a restarted leader's read index can be too low
    // until the leader has committed its log again.
    if raft.wait_for_recovery(None).await.is_err() {
        return;
    }
    let mut reads = Vec::new();
    while queue.recv_many(&mut reads, usize::MAX).await > 0 {
        if overlap {
            let (raft, mut reads) = (raft.clone(), std::mem::take(&mut reads));
            tokio::spawn(async move { confirm(&raft, &mut reads).await });
        } else {
            confirm(&raft, &mut reads).await;
        }
    }
}

async fn confirm(raft: &Raft, reads: &mut Vec<Read>) {
    let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
    let index = confirmed.map(|id| id.index()).map_err(|error| error.to_string());
    for read in reads.drain(..) {
        // The client may have disconnected.
        let _ = read.send(index.clone());
    }
}
