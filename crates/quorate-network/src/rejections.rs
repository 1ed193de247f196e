//! The requests of nodes that a listener has refused, until the controller collects them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use bytes::Bytes;
use quorate_core::message::ErrorCode;
use quorate_rpc::ApiKey;
use quorate_rpc::service::ServiceRequest;
use quorate_wire::Message;
use quorate_wire::message::{DescribedRejection, FetchRequest, RequestHeader};

use crate::caller::Caller;

/// Senders choose their ids, so the number of entries needs a bound.
const MAX_ENTRIES: usize = 64;

type Entries = BTreeMap<i32, (Instant, DescribedRejection)>;

/// The latest rejection of each node. Failed logins have no node, and share one entry.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<Entries>);

impl Rejections {
    /// Records a denied Fetch of a replica. The client id tells it from that of a tool.
    pub(crate) fn on_denied(&self, request: &ServiceRequest, error: ErrorCode) {
        if error == ErrorCode::CLUSTER_AUTHORIZATION_FAILED
            && matches!(request.api(), ApiKey::Fetch | ApiKey::FetchSnapshot)
            && let Some(node) = request.client_id().and_then(replica_id)
        {
            let (context, reason) = (request.context(), DescribedRejection::UNAUTHORIZED);
            let detail = format!("{} by {}", request.api().name(), context.principal);
            self.record(DescribedRejection::new(node, reason, context.address, &detail));
        }
    }

    /// Records a request that did not reach the replica, if it is a Fetch from another cluster.
    pub(crate) fn on_answered(&self, mut frame: Bytes, caller: &Caller, cluster_id: &str) {
        if frame.starts_with(&ApiKey::Fetch.code().to_be_bytes())
            && let Ok(header) = RequestHeader::read(&mut frame)
            && let Some(node) = header.client_id.as_deref().and_then(replica_id)
            && let Ok(fetch) = FetchRequest::decode(header.request_api_version, &mut frame)
            && let Some(other) = fetch.cluster_id.filter(|id| id != cluster_id)
        {
            let reason = DescribedRejection::CLUSTER_ID;
            let detail = format!("expected cluster id {cluster_id}, got {other}");
            self.record(DescribedRejection::new(node, reason, caller.peer.ip(), &detail));
        }
    }

    pub(crate) fn record(&self, rejection: DescribedRejection) {
        let mut entries = self.lock();
        entries.insert(rejection.node_id, (Instant::now(), rejection));
        if entries.len() > MAX_ENTRIES
            && let Some((&oldest, _)) = entries.iter().min_by_key(|(_, (at, _))| *at)
        {
            entries.remove(&oldest);
        }
    }

    pub(crate) fn take(&self) -> Vec<DescribedRejection> {
        let entries = std::mem::take(&mut *self.lock());
        let aged = entries.into_values().map(|(at, mut rejection)| {
            rejection.age_ms = i64::try_from(at.elapsed().as_millis()).unwrap_or(i64::MAX);
            rejection
        });
        aged.collect()
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn replica_id(client_id: &str) -> Option<i32> {
    client_id.strip_prefix("raft-client-")?.parse().ok().filter(|id| *id >= 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_and_their_text_are_bounded() {
        let (rejections, text) = (Rejections::default(), "é".repeat(10_000));
        for node in 0..1000 {
            rejections.record(DescribedRejection::new(node, "", [127, 0, 0, 1].into(), &text));
        }
        let taken = rejections.take();
        assert!(taken.len() == MAX_ENTRIES && taken.iter().all(|it| it.detail.len() < 600));
        assert_eq!(rejections.take(), []);
    }
}
