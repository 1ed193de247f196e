//! Outgoing requests: one task and one connection for each destination id.
//!
//! Each [`Peers::send`] results in exactly one [`PeerEvent::Response`], unless a newer request to
//! the same destination replaces it. The core decides when to retry; this module limits the rate of
//! reconnects.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_core::ids::{Endpoint, Epoch, NodeId};
use quorate_core::io::{CorrelationId, Destination};
use quorate_core::message::{FetchRequest, FetchResponse};
use quorate_core::message::{Received, Request, Response, Unreachable};
use quorate_wire::message::DescribedLink;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::connector::Connector;
use crate::dial::DialSettings;
use crate::host::{HostProbe, HostReport, Path};
use crate::links::{self, Links};
use crate::peer::{Outgoing, Peer};
use crate::resolver::Resolver;
use crate::rotation::FoundVoters;
use crate::traffic::{Counters, Traffic};

/// The size of the largest batch that every replica can fetch. It is fixed in Kafka.
pub const MAX_BATCH_BYTES: usize = 8 << 20;
/// How many destinations are kept; the one that was used longest ago makes room for another. Ids come
/// from the network, so their number needs a bound.
pub(crate) const MAX_PEERS: usize = 128;
/// How many events wait for the driver before connections wait for it too.
const EVENTS: usize = 256;
/// The time that a probe has to connect and authenticate.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of outbound connections.
#[derive(Clone, Debug)]
pub struct PeersConfig {
    /// The client id in request headers.
    pub client_id: String,
    /// The cluster id in requests.
    pub cluster_id: String,
    /// `controller.quorum.request.timeout.ms`, including the time to connect. For Fetch, the
    /// timeout restarts whenever more of the response arrives.
    pub request_timeout: Duration,
    /// `reconnect.backoff.ms`: the delay after a failed connection. It doubles with each failure up
    /// to `reconnect_backoff_max`, has 20% jitter, and is reset by a response.
    pub reconnect_backoff: Duration,
    /// The maximum delay between connection attempts.
    pub reconnect_backoff_max: Duration,
    /// The time after which an unused connection is closed.
    pub idle: Duration,
    /// The size limit of a response. See [`response_max_bytes`].
    pub response_max_bytes: usize,
}

impl PeersConfig {
    /// Creates a configuration with Kafka's defaults.
    pub fn new(client_id: &str, cluster_id: &str) -> PeersConfig {
        PeersConfig {
            client_id: client_id.to_owned(),
            cluster_id: cluster_id.to_owned(),
            request_timeout: Duration::from_millis(2000),
            reconnect_backoff: Duration::from_millis(50),
            reconnect_backoff_max: Duration::from_millis(500),
            idle: Duration::from_secs(9 * 60),
            response_max_bytes: response_max_bytes(1 << 20),
        }
    }
}

/// Returns the size of the largest response to a Fetch for `fetch_max_bytes`. A leader always sends
/// at least one batch, of up to [`MAX_BATCH_BYTES`].
pub fn response_max_bytes(fetch_max_bytes: usize) -> usize {
    const SLACK: usize = 64 << 10;
    fetch_max_bytes.max(MAX_BATCH_BYTES).saturating_add(SLACK)
}

/// An event on an outbound connection.
#[derive(Debug)]
pub enum PeerEvent {
    /// A request has completed or failed.
    Response {
        /// The id that was passed to [`Peers::send`].
        id: CorrelationId,
        /// The destination.
        to: NodeId,
        /// The response, or the reason why there is none.
        response: Result<Response<Received>, Unreachable>,
    },
    /// A response has arrived that leaves its Fetch open.
    Push {
        /// The id that was passed to [`Peers::send`].
        id: CorrelationId,
        /// The response.
        response: FetchResponse<Received>,
    },
    /// The peer closed an idle connection. It may have stopped.
    Closed {
        /// The destination.
        to: NodeId,
    },
}

/// A replica's outbound connections, one per destination.
///
/// During the backoff after a failed connection, requests to that destination fail immediately with
/// the same error. A replica has only one Fetch in flight, which must not wait for a dead bootstrap
/// server.
///
/// A connection carries one request at a time. When a newer request replaces it, the older response
/// is awaited briefly and discarded. If it takes longer, as a parked Fetch does, the connection is
/// replaced. On a slow link, Fetch requests are sent with a reduced `max_bytes`. Only a repeated
/// BeginQuorumEpoch does not replace the one in flight, but is sent behind it.
///
/// Each address of a host name may be another node. After a node that is not the leader has rejected
/// a request for the leader, the next such request goes to another address. A request that names a
/// voter is repeated at the other addresses until that voter responds.
#[derive(Debug)]
pub struct Peers {
    settings: Arc<DialSettings>,
    shared: Shared,
    slots: HashMap<NodeId, Slot>,
    sends: u64,
    host_probe: Option<HostProbe>,
}

// The `security` feature must not take these traits away. Its shared state is behind locks.
impl std::panic::UnwindSafe for Peers {}
impl std::panic::RefUnwindSafe for Peers {}

/// The channels and tables to which the tasks of all destinations report.
#[derive(Clone, Debug)]
pub(crate) struct Shared {
    pub(crate) events: mpsc::Sender<PeerEvent>,
    pub(crate) denials: Denials,
    pub(crate) links: Links,
    pub(crate) found: FoundVoters,
    pub(crate) traffic: Arc<Counters>,
    pub(crate) progress: watch::Sender<Option<CorrelationId>>,
}

#[derive(Debug)]
struct Slot {
    newest: watch::Sender<Option<Outgoing>>,
    /// Only the latest matters, because each covers the earlier ones.
    acknowledgements: watch::Sender<Option<(CorrelationId, FetchRequest)>>,
    path: watch::Receiver<Option<Path>>,
    host_returns: watch::Sender<()>,
    last_used: u64,
    task: JoinHandle<()>,
}

/// The latest authentication failure of each destination.
#[derive(Clone, Debug, Default)]
pub(crate) struct Denials(Arc<Mutex<BTreeMap<NodeId, (Instant, String)>>>);

impl Denials {
    /// A replica stops contacting a peer when its role changes, so old failures are forgotten.
    const LIFETIME: Duration = Duration::from_secs(30);

    pub(crate) fn record(&self, peer: NodeId, reason: String) {
        let mut recent = self.recent();
        if recent.len() < MAX_PEERS {
            recent.insert(peer, (Instant::now(), reason));
        }
    }

    pub(crate) fn clear(&self, peer: NodeId) {
        self.recent().remove(&peer);
    }

    fn recent(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Instant, String)>> {
        let mut denials = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        denials.retain(|_, (at, _)| at.elapsed() < Denials::LIFETIME);
        denials
    }
}

impl Peers {
    /// Creates an empty set of connections. They stall unless the returned events are read.
    pub fn new(
        config: PeersConfig,
        resolver: Resolver,
        connector: Connector,
    ) -> (Peers, mpsc::Receiver<PeerEvent>) {
        #[cfg(feature = "security")]
        if let Some(outbound) = &connector.outbound {
            outbound.prefetch();
        }
        let (events, receiver) = mpsc::channel(EVENTS);
        let settings = Arc::new(DialSettings { config, resolver, connector });
        let shared = Shared {
            events,
            denials: Denials::default(),
            links: Links::default(),
            found: FoundVoters::default(),
            traffic: Arc::default(),
            progress: watch::Sender::new(None),
        };
        (Peers { settings, shared, slots: HashMap::new(), sends: 0, host_probe: None }, receiver)
    }

    /// Subscribes to the id of a Fetch whose response is arriving slowly. The id is sent again each
    /// time that more has arrived. Pass it to the replica as `Input::FetchProgress`.
    pub fn fetch_progress(&self) -> watch::Receiver<Option<CorrelationId>> {
        self.shared.progress.subscribe()
    }

    /// Lists the destinations with which TLS or SASL has failed recently and not succeeded since,
    /// each with its endpoint, the cause and the next step.
    pub fn authentication_failures(&self) -> Vec<(NodeId, String)> {
        self.shared.denials.recent().iter().map(|(id, (_, reason))| (*id, reason.clone())).collect()
    }

    /// Describes the latest attempt to reach each destination that was contacted recently.
    pub fn links(&self) -> Vec<DescribedLink> {
        self.shared.links.describe()
    }

    /// Returns the counters of all connections for requests.
    pub fn traffic(&self) -> Traffic {
        self.shared.traffic.read()
    }

    /// Notes an incoming request, so that [`Peers::links`] can tell which peers reach this node.
    /// The source of the connection tells a peer's restarts apart.
    pub fn on_request(&self, source: std::net::SocketAddr, request: &Request) {
        self.shared.links.on_request(source, request);
    }

    /// Opens and closes one new connection to each of these nodes, and describes the results. The
    /// connections for requests are not affected.
    pub fn probe(
        &self,
        nodes: Vec<(NodeId, Endpoint)>,
    ) -> impl Future<Output = Vec<DescribedLink>> + use<> {
        let settings = self.settings.clone();
        async move {
            let mut probes = JoinSet::new();
            for (node, endpoint) in nodes.into_iter().take(MAX_PEERS) {
                let settings = settings.clone();
                probes.spawn(async move {
                    let deadline = tokio::time::Instant::now() + PROBE_TIMEOUT;
                    let dialer = settings.dialer(&endpoint, deadline);
                    links::describe(node, &endpoint, dialer.open().await.err().as_ref())
                });
            }
            let mut links = probes.join_all().await;
            links.sort_by_key(|link| link.node_id);
            links
        }
    }

    /// Probes the host of this epoch's leader from now on, or no host. Must be called within a tokio
    /// runtime, and again after each request: the probes need a connection to that leader.
    pub fn probe_host(&mut self, leader: Option<(Epoch, NodeId)>) {
        if self.host_probe.as_ref().map(|probe| probe.leader) == leader {
            return;
        }
        self.host_probe = leader.and_then(|(epoch, id)| {
            let path = self.slots.get(&id)?.path.clone();
            Some(HostProbe::start(epoch, id, self.settings.clone(), path))
        });
    }

    /// Waits for a result of [`Peers::probe_host`]. May be cancelled.
    pub async fn host_report(&mut self) -> HostReport {
        if let Some(probe) = &mut self.host_probe
            && let Some(report) = probe.reports.recv().await
        {
            if !report.is_silent
                && let Some(slot) = self.slots.get(&probe.leader.1)
            {
                slot.host_returns.send_replace(());
            }
            return report;
        }
        std::future::pending().await
    }

    /// Sends a request, replacing any unfinished request to the same destination. Returns
    /// immediately. Must be called within a tokio runtime.
    ///
    /// With `offers_stream`, a Fetch can get pushes before its response.
    pub fn send(
        &mut self,
        to: &Destination,
        id: CorrelationId,
        request: Request,
        offers_stream: bool,
    ) {
        self.sends += 1;
        if !self.slots.contains_key(&to.id) && self.slots.len() >= MAX_PEERS {
            self.forget_oldest();
        }
        let number = self.sends;
        let outgoing =
            Outgoing { number, id, endpoint: to.endpoint.clone(), request, offers_stream };
        let slot = self.slots.entry(to.id).or_insert_with(|| {
            let (sender, receiver) = watch::channel(None);
            let (acknowledgements, latest) = watch::channel(None);
            let (host_returns, returns) = watch::channel(());
            let peer = Peer::new(
                to.id,
                self.settings.clone(),
                self.shared.clone(),
                receiver,
                latest,
                returns,
            );
            let path = peer.path.subscribe();
            Slot {
                newest: sender,
                acknowledgements,
                path,
                host_returns,
                last_used: 0,
                task: tokio::spawn(peer.run()),
            }
        });
        slot.last_used = self.sends;
        slot.newest.send_replace(Some(outgoing));
    }

    /// Sends an acknowledgement in the stream of the Fetch `id`, replacing any unsent one.
    pub fn acknowledge(&self, to: NodeId, id: CorrelationId, request: FetchRequest) {
        if let Some(slot) = self.slots.get(&to) {
            slot.acknowledgements.send_replace(Some((id, request)));
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.slots.iter().min_by_key(|(_, slot)| slot.last_used).map(|(id, _)| *id);
        if let Some(oldest) = oldest {
            // The task sees that its sender is gone, reports what it still had to do, and ends.
            self.slots.remove(&oldest);
        }
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        for slot in self.slots.values() {
            slot.task.abort();
        }
    }
}
