//! Both ends of the [extension APIs](quorate_rpc::extension).
//!
//! Each API has its own connection to the leader, so that a read never waits behind a parked Fetch
//! or a transfer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Endpoint;
use quorate_core::io::CorrelationId;
use quorate_core::message::Unreachable;
use quorate_core::read::MAX_IN_FLIGHT;
use quorate_rpc::extension::EXTENSIONS;
use quorate_rpc::extension::{ExtensionRequest, ExtensionResponse, is_supported};
use quorate_rpc::server::ServerContext;
use quorate_rpc::service::RequestContext;
use quorate_wire::message::ApiKey;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::debug;

use crate::connection::{Connection, Failure};
use crate::connector::Connector;
use crate::dial::{DialSettings, Dialer};
use crate::frame::Frame;
use crate::peers::PeersConfig;
use crate::resolver::Resolver;
use crate::route::ServiceRoute;

pub(crate) type Deliver =
    dyn Fn(ExtensionRequest, oneshot::Sender<ExtensionResponse>) + Send + Sync;

/// The id of a request, and its response or the reason why there is none.
pub type ExtensionResult = (CorrelationId, Result<ExtensionResponse, Unreachable>);

impl ServiceRoute {
    /// Sets the receiver of requests of extension APIs. It is called on the listener's runtime and
    /// must not block. Without one, such a request closes its connection.
    #[must_use]
    pub fn with_extensions(
        mut self,
        deliver: impl Fn(ExtensionRequest, oneshot::Sender<ExtensionResponse>) + Send + Sync + 'static,
    ) -> ServiceRoute {
        self.extensions = Some(Arc::new(deliver));
        self
    }

    /// Passes a request to the node. `on_allowed` gets a request that is about to be delivered.
    pub(crate) fn call_extension(
        &self,
        api: ApiKey,
        frame: Frame,
        client: &RequestContext,
        server: &watch::Receiver<ServerContext>,
        on_allowed: impl FnOnce(ExtensionRequest),
    ) -> Result<OpenCall, String> {
        let decoded =
            ExtensionRequest::decode(api, frame.bytes.clone(), &server.borrow().cluster_id);
        drop(frame);
        let (id, request) = decoded.map_err(|error| format!("malformed request: {error}"))?;
        let (reply, response) = oneshot::channel();
        if let Some(deliver) = &self.extensions {
            let allowed = self.authorizer.as_ref().map(|it| it.authorize_extension(api, client));
            match allowed.unwrap_or(Ok(())).and(request) {
                Ok(request) => {
                    on_allowed(request);
                    deliver(request, reply);
                }
                Err(error) => drop(reply.send(ExtensionResponse::rejection(api, error))),
            }
        }
        Ok(OpenCall { id, response })
    }
}

/// An inbound request that has no response yet.
pub(crate) struct OpenCall {
    id: i32,
    response: oneshot::Receiver<ExtensionResponse>,
}

impl OpenCall {
    /// Waits for the response frame; `None` if the node drops the request. May be cancelled.
    pub(crate) async fn response(&mut self) -> Result<Option<Vec<Bytes>>, String> {
        let Ok(response) = (&mut self.response).await else { return Ok(None) };
        response.encode(self.id).map(Some).map_err(|error| error.to_string())
    }
}

/// A replica's outbound connections for extension APIs. Dropping it closes them.
#[derive(Debug)]
pub struct ExtensionCalls {
    settings: Arc<DialSettings>,
    results: mpsc::Sender<ExtensionResult>,
    newest: BTreeMap<ApiKey, watch::Sender<Call>>,
    tasks: JoinSet<()>,
}

#[derive(Clone, Debug)]
struct Call {
    /// Counts the calls of its API, from 1.
    number: u64,
    endpoint: Endpoint,
    id: CorrelationId,
    request: ExtensionRequest,
    deadline: Instant,
}

impl Call {
    /// Whether this call lets `earlier` finish, instead of replacing it.
    fn overlaps(&self, earlier: &Call) -> bool {
        self.request.api() == ApiKey::ReadIndex && self.endpoint == earlier.endpoint
    }
}

impl ExtensionCalls {
    /// Creates an empty set of connections. They stall unless the returned results are read.
    pub fn new(
        config: PeersConfig,
        resolver: Resolver,
        connector: Connector,
    ) -> (ExtensionCalls, mpsc::Receiver<ExtensionResult>) {
        let (results, receiver) = mpsc::channel(EXTENSIONS.len());
        let settings = Arc::new(DialSettings { config, resolver, connector });
        let (newest, tasks) = (BTreeMap::new(), JoinSet::new());
        (ExtensionCalls { settings, results, newest, tasks }, receiver)
    }

    /// Sends a request. It has one result, unless a newer request of the same API replaces it.
    /// ReadIndex requests to one endpoint replace only those that have not been sent yet.
    /// Returns immediately. Must be called within a tokio runtime.
    pub fn send(
        &mut self,
        endpoint: Endpoint,
        id: CorrelationId,
        request: ExtensionRequest,
        timeout: Duration,
    ) {
        let call = Call { number: 1, endpoint, id, request, deadline: Instant::now() + timeout };
        if let Some(newest) = self.newest.get(&request.api()) {
            newest.send_modify(|last| *last = Call { number: last.number + 1, ..call });
        } else {
            let (newest, calls) = watch::channel(call);
            let (settings, results) = (self.settings.clone(), self.results.clone());
            let caller = Caller { settings, results, link: None, retry_at: None };
            self.tasks.spawn(caller.run(calls));
            self.newest.insert(request.api(), newest);
        }
    }
}

/// The task behind one API.
struct Caller {
    settings: Arc<DialSettings>,
    results: mpsc::Sender<ExtensionResult>,
    link: Option<Link>,
    /// The endpoint that could not be reached, and the end of its backoff.
    retry_at: Option<(Endpoint, Instant)>,
}

struct Link {
    endpoint: Endpoint,
    connection: Connection,
    /// The calls in flight with their correlation ids, oldest first. If the connection is lost, the
    /// oldest fails, and only the newest is sent again.
    sent: VecDeque<(i32, Call)>,
}

/// The newest call, once it matches; `None` when the sender is gone.
async fn wait_for(
    calls: &mut watch::Receiver<Call>,
    matches: impl Fn(&Call) -> bool,
) -> Option<Call> {
    calls.wait_for(matches).await.ok().map(|call| call.clone())
}

impl Caller {
    async fn run(mut self, mut calls: watch::Receiver<Call>) {
        let (mut begun, mut newer) = (0, calls.clone());
        loop {
            let next = match self.link.as_ref().and_then(|link| link.sent.front()) {
                Some((_, call)) => Some(call.clone()),
                None => wait_for(&mut calls, |it| it.number > begun).await,
            };
            let Some(call) = next else { return };
            begun = call.number;
            let result = tokio::select! {
                biased;
                result = timeout_at(call.deadline, self.exchange(&call, &mut calls)) => result,
                _ = wait_for(&mut newer, |it| it.number > begun && !it.overlaps(&call)) => continue,
            };
            let api = call.request.api().name();
            let result =
                result.unwrap_or_else(|_| Err(Failure::new(Unreachable::TimedOut, "timed out")));
            let result = result.map_err(|failure| {
                debug!(endpoint = %call.endpoint, api, reason = %failure, "request failed");
                failure.kind
            });
            if self.results.send((call.id, result)).await.is_err() {
                return;
            }
        }
    }

    /// Receives the response to a call, and meanwhile sends the calls that overlap it. This holds the
    /// connection, so that a failure or a cancellation closes it.
    async fn exchange(
        &mut self,
        call: &Call,
        calls: &mut watch::Receiver<Call>,
    ) -> Result<ExtensionResponse, Failure> {
        let mut link = match self.link.take_if(|link| !link.sent.is_empty()) {
            Some(link) => link,
            None => self.send_first(call).await?,
        };
        let frame = loop {
            let Link { connection, sent, .. } = &mut link;
            let latest = sent.back().map_or(call.number, |(_, it)| it.number);
            let is_next = |it: &Call| it.number > latest && it.overlaps(call);
            // A SASL session is renewed only with nothing in flight.
            let has_capacity = connection.versions.has_concurrent_reads()
                && sent.len() < MAX_IN_FLIGHT
                && !connection.must_renew();
            tokio::select! {
                biased;
                Some(next) = wait_for(calls, is_next), if has_capacity => {
                    self.send(&mut link, next).await?;
                }
                frame = connection.read(sent[0].0) => break frame?,
            }
        };
        link.sent.pop_front();
        let response = call.request.decode_response(frame);
        let response = response.map_err(|error| Failure::new(Unreachable::Malformed, error))?;
        (self.link, self.retry_at) = (Some(link), None);
        Ok(response)
    }

    /// Sends a call on the idle connection, or on a new one.
    async fn send_first(&mut self, call: &Call) -> Result<Link, Failure> {
        let mut link = self.link.take().filter(|link| link.endpoint == call.endpoint);
        if let Some(Link { connection, .. }) = &mut link
            && !self.dialer(call).renew(connection).await
        {
            link = None;
        }
        let mut link = match link {
            Some(link) => link,
            None => {
                let connection = self.connect(call).await?;
                Link { endpoint: call.endpoint.clone(), connection, sent: VecDeque::new() }
            }
        };
        self.send(&mut link, call.clone()).await?;
        Ok(link)
    }

    async fn send(&self, link: &mut Link, call: Call) -> Result<(), Failure> {
        let unsupported = |reason: String| Failure::new(Unreachable::UnsupportedVersion, reason);
        // This closes the connection too: the next one may reach a newer release at that address.
        if !is_supported(&link.connection.versions, call.request.api()) {
            return Err(unsupported("the peer does not serve this API".to_owned()));
        }
        let (id, config) = (link.connection.correlation(), &self.settings.config);
        let frame = call.request.encode(id, &config.client_id, Some(&config.cluster_id));
        link.sent.push_back((id, call));
        link.connection.write(&frame.map_err(|error| unsupported(error.to_string()))?).await
    }

    /// Connects at most once per reconnect backoff, until a request succeeds.
    async fn connect(&mut self, call: &Call) -> Result<Connection, Failure> {
        if let Some((_, at)) = self.retry_at.as_ref().filter(|(to, _)| *to == call.endpoint) {
            sleep_until(*at).await;
        }
        let retry_at = Instant::now() + self.settings.config.reconnect_backoff;
        self.retry_at = Some((call.endpoint.clone(), retry_at));
        self.dialer(call).open().await
    }

    fn dialer<'a>(&'a self, call: &'a Call) -> Dialer<'a> {
        self.settings.dialer(&call.endpoint, Instant::now() + self.settings.config.request_timeout)
    }
}
