//! A record of which peers a node reaches, and which of them reach it. It serves only diagnosis.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::message::{ErrorCode, Request, Unreachable};
use quorate_core::{Endpoint, NodeId};
use quorate_wire::message::DescribedLink;

use crate::connection::Failure;
use crate::peers::MAX_PEERS;

/// A replica stops contacting a peer when its role changes, so old results are forgotten.
const LIFETIME: Duration = Duration::from_secs(10);
/// How often a request from one run of a peer must follow a failure. A restart of the peer causes
/// that once, if an attempt was in flight.
const ONE_WAY_CROSSINGS: u32 = 3;
/// The number of a peer's connections that are remembered. It needs about two at a time.
const MAX_CONNECTIONS: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Arc<Mutex<BTreeMap<NodeId, Link>>>);

#[derive(Debug)]
struct Link {
    endpoint: Endpoint,
    attempted: Instant,
    /// The latest failure, and the time of the first one since the last success.
    failure: Option<(Failure, Instant)>,
    heard: Option<Instant>,
    /// The sources of the peer's latest connections, oldest first. Absent if not known.
    connections: Vec<SocketAddr>,
    /// The number of failures that were followed by a request from the same run of the peer.
    crossings: u32,
}

impl Links {
    /// Records the result of an attempt to reach a peer.
    pub(crate) fn record(&self, peer: NodeId, endpoint: &Endpoint, failure: Option<Failure>) {
        let (mut links, now) = (self.lock(), Instant::now());
        links.retain(|id, link| {
            now - link.attempted < LIFETIME && (*id != peer || link.endpoint == *endpoint)
        });
        if links.len() >= MAX_PEERS && !links.contains_key(&peer) {
            return;
        }
        let link = links.entry(peer).or_insert_with(|| Link {
            endpoint: endpoint.clone(),
            attempted: now,
            failure: None,
            heard: None,
            connections: Vec::new(),
            crossings: 0,
        });
        let since = link.failure.as_ref().map_or(now, |(_, since)| *since);
        (link.attempted, link.failure) = (now, failure.map(|failure| (failure, since)));
        if link.failure.is_none() {
            link.crossings = 0;
        }
    }

    /// Records a request. Senders that this node does not contact, such as brokers, are ignored.
    pub(crate) fn on_request(&self, source: SocketAddr, request: &Request) {
        let sender = match request {
            Request::Vote(request) => request.replica.id,
            Request::Fetch(request) => request.replica.id,
            Request::FetchSnapshot(request) => request.replica.id,
            Request::BeginQuorumEpoch(request) => request.leader,
            _ => return,
        };
        if sender.is_replica() {
            self.heard_from(sender, source);
        }
    }

    fn heard_from(&self, peer: NodeId, source: SocketAddr) {
        let mut links = self.lock();
        let Some(link) = links.get_mut(&peer) else { return };
        if !link.connections.contains(&source) {
            // The peer may have restarted, which explains all earlier failures.
            link.crossings = 0;
            if link.connections.len() == MAX_CONNECTIONS {
                link.connections.remove(0);
            }
            link.connections.push(source);
        } else if link.failure.is_some() && link.heard < Some(link.attempted) {
            // This connection was in use before the failure too, so the peer ran throughout.
            link.crossings = link.crossings.saturating_add(1);
        }
        link.heard = Some(Instant::now());
    }

    pub(crate) fn describe(&self) -> Vec<DescribedLink> {
        let millis = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let links = self.lock();
        let recent = links.iter().filter(|(_, link)| link.attempted.elapsed() < LIFETIME);
        let described = recent.map(|(peer, link)| {
            let failure = link.failure.as_ref();
            let mut it = describe(*peer, &link.endpoint, failure.map(|(failure, _)| failure));
            it.age_ms = millis(link.attempted.elapsed());
            it.failing_ms = failure.map_or(0, |(_, since)| millis(link.attempted - *since));
            it.heard_ms = link.heard.map_or(-1, |at| millis(at.elapsed()));
            it.is_one_way = link.crossings >= ONE_WAY_CROSSINGS
                && link.heard.is_some_and(|at| at.elapsed() < LIFETIME);
            it
        });
        described.collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Link>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Describes an attempt that has just ended.
pub(crate) fn describe(
    peer: NodeId,
    endpoint: &Endpoint,
    failure: Option<&Failure>,
) -> DescribedLink {
    let outcome = failure.map_or(DescribedLink::OK, |failure| match failure.kind {
        _ if failure.is_denial() => DescribedLink::UNAUTHENTICATED,
        _ if failure.is_unresolved => DescribedLink::UNRESOLVED,
        Unreachable::TopLevel(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            DescribedLink::UNAUTHORIZED
        }
        Unreachable::TopLevel(_) => DescribedLink::REJECTED,
        _ => DescribedLink::UNREACHABLE,
    });
    let mut link = DescribedLink::default();
    (link.node_id, link.host, link.port) = (peer.0, endpoint.host.to_string(), endpoint.port);
    link.outcome = outcome.to_owned();
    link.reason = failure.map(|failure| failure.reason.clone()).unwrap_or_default();
    link
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_one_way_only_while_requests_alternate_with_failures() {
        let (links, peer, endpoint) = (Links::default(), NodeId(2), Endpoint::new("c2", 9093));
        let fail = || {
            links.record(peer, &endpoint, Some(Failure::new(Unreachable::Refused, "refused")));
        };
        let is_one_way = || links.describe()[0].is_one_way;
        let hear = |port| links.heard_from(peer, SocketAddr::from(([127, 0, 0, 1], port)));
        for run in 0..20 {
            (0..5).for_each(|_| fail());
            (0..5).for_each(|_| hear(run));
            // An attempt that was in flight fails after the restart.
            fail();
            hear(run);
            assert!(!is_one_way(), "the peer has only restarted, {run} times");
        }
        for turn in 0..100 {
            fail();
            hear(100 + turn % 2);
        }
        assert!(is_one_way());
        links.record(peer, &endpoint, None);
        assert!(!is_one_way());
        (0..1000).for_each(|id| links.record(NodeId(id), &endpoint, None));
        assert_eq!(links.describe().len(), MAX_PEERS);
    }
}
