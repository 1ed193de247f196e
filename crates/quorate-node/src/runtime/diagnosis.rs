//! ProbePeers and ChecksumLog, the requests with which `quorate doctor` examines a node.

use std::ops::Range;
use std::sync::Arc;

use quorate_core::message::{ErrorCode, ReplicaDescription};
use quorate_core::{ListenerName, Offset, Replica};
use quorate_network::Peers;
use quorate_rpc::extension::ExtensionResponse;
use quorate_wire::message::ChecksumLogResponse;
use tokio::sync::{Semaphore, oneshot};

use super::cold::{ReadJob, Reads};

const MAX_PROBES: usize = 4;

type Reply = oneshot::Sender<ExtensionResponse>;

/// Limits the requests in progress. The others wait, and the connection limit bounds their number.
pub(crate) struct Diagnosis {
    listener: ListenerName,
    probes: Arc<Semaphore>,
    /// One at a time, so that a read for a follower waits behind at most one checksum.
    checksums: Arc<Semaphore>,
}

impl Diagnosis {
    pub(crate) fn new(listener: ListenerName) -> Diagnosis {
        let [probes, checksums] = [MAX_PROBES, 1].map(Semaphore::new).map(Arc::new);
        Diagnosis { listener, probes, checksums }
    }

    /// Connects to the other voters. A client cannot choose the addresses.
    pub(crate) fn probe(&self, replica: &Replica, peers: &Peers, reply: Reply) {
        let voters = replica.voters();
        let others = voters.ids().filter(|id| *id != replica.id());
        let others =
            others.filter_map(|id| Some((id, voters.endpoint(id, &self.listener)?.clone())));
        let (probe, permits) = (peers.probe(others.collect()), self.probes.clone());
        tokio::spawn(async move {
            let _permit = permits.acquire().await;
            if !reply.is_closed() {
                let _ = reply.send(ExtensionResponse::ProbePeers(Ok(probe.await)));
            }
        });
    }

    /// Has the read thread compute the checksum of the committed part of `range`.
    pub(crate) fn checksum(
        &self,
        view: &ReplicaDescription,
        range: Range<Offset>,
        reads: Reads,
        reply: Reply,
    ) {
        let committed = view.high_watermark.unwrap_or(Offset::ZERO).min(view.durable_end);
        let mut response = ChecksumLogResponse::default();
        (response.log_start_offset, response.committed_offset) = (view.log_start.0, committed.0);
        response.end_offset = range.start.0;
        let range = range.start..range.end.min(committed);
        if range.is_empty() || range.start < view.log_start {
            let _ = reply.send(ExtensionResponse::ChecksumLog(Ok(response)));
            return;
        }
        let permits = self.checksums.clone();
        tokio::spawn(async move {
            let _permit = permits.acquire().await;
            let (done, result) = oneshot::channel();
            if reply.is_closed() || reads.send(ReadJob::Checksum(range, done)).is_err() {
                return;
            }
            let result = match result.await {
                Ok(Ok(checksum)) => {
                    (response.end_offset, response.checksum) =
                        (checksum.end.0, checksum.crc.into());
                    Ok(response)
                }
                Ok(Err(error)) => {
                    tracing::warn!(target: "quorate_node::diagnosis", %error, "cannot compute a checksum of the log");
                    Err(ErrorCode::KAFKA_STORAGE_ERROR)
                }
                Err(_) => return,
            };
            let _ = reply.send(ExtensionResponse::ChecksumLog(result));
        });
    }
}
