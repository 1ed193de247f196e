//! Both ends of the [extension APIs](quorate_rpc::extension).
//!
//! Each API has its own connection to the leader, so that a read never waits behind a parked Fetch
//! or a transfer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Endpoint;
use quorate_core::io::CorrelationId;
use quorate_core::message::Unreachable;
use quorate_rpc::extension::{ExtensionApi, ExtensionRequest, ExtensionResponse, is_supported};
use quorate_rpc::server::ServerContext;
use quorate_rpc::service::RequestContext;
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

    /// Returns the response frame; `None` if the node drops the request. `on_allowed` gets a request
    /// that is about to be delivered.
    pub(crate) async fn call_extension(
        &self,
        api: ExtensionApi,
        frame: Frame,
        client: &RequestContext,
        server: &watch::Receiver<ServerContext>,
        on_allowed: impl FnOnce(ExtensionRequest),
    ) -> Result<Option<Vec<Bytes>>, String> {
        let Some(deliver) = &self.extensions else { return Ok(None) };
        let decoded =
            ExtensionRequest::decode(api, frame.bytes.clone(), &server.borrow().cluster_id);
        drop(frame);
        let (id, request) = decoded.map_err(|error| format!("malformed request: {error}"))?;
        let allowed = self.authorizer.as_ref().map(|it| it.authorize_extension(api, client));
        let response = match allowed.unwrap_or(Ok(())).and(request) {
            Ok(request) => {
                on_allowed(request);
                let (reply, response) = oneshot::channel();
                deliver(request, reply);
                let Ok(response) = response.await else { return Ok(None) };
                response
            }
            Err(error) => ExtensionResponse::rejection(api, error),
        };
        response.encode(id).map(Some).map_err(|error| error.to_string())
    }
}

/// A replica's outbound connections for extension APIs. Dropping it closes them.
#[derive(Debug)]
pub struct ExtensionCalls {
    settings: Arc<DialSettings>,
    results: mpsc::Sender<ExtensionResult>,
    newest: BTreeMap<ExtensionApi, watch::Sender<Call>>,
    tasks: JoinSet<()>,
}

#[derive(Clone, Debug)]
struct Call {
    endpoint: Endpoint,
    id: CorrelationId,
    request: ExtensionRequest,
    deadline: Instant,
}

impl ExtensionCalls {
    /// Creates an empty set of connections. They stall unless the returned results are read.
    pub fn new(
        config: PeersConfig,
        resolver: Resolver,
        connector: Connector,
    ) -> (ExtensionCalls, mpsc::Receiver<ExtensionResult>) {
        let (results, receiver) = mpsc::channel(ExtensionApi::ALL.len());
        let settings = Arc::new(DialSettings { config, resolver, connector });
        let (newest, tasks) = (BTreeMap::new(), JoinSet::new());
        (ExtensionCalls { settings, results, newest, tasks }, receiver)
    }

    /// Sends a request. It has one result, unless a newer request of the same API replaces it.
    /// Returns immediately. Must be called within a tokio runtime.
    pub fn send(
        &mut self,
        endpoint: Endpoint,
        id: CorrelationId,
        request: ExtensionRequest,
        timeout: Duration,
    ) {
        let call = Call { endpoint, id, request, deadline: Instant::now() + timeout };
        if let Some(newest) = self.newest.get(&request.api()) {
            newest.send_replace(call);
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
    link: Option<(Endpoint, Connection)>,
    /// The endpoint that could not be reached, and the end of its backoff.
    retry_at: Option<(Endpoint, Instant)>,
}

impl Caller {
    async fn run(mut self, mut calls: watch::Receiver<Call>) {
        loop {
            let call = calls.borrow_and_update().clone();
            let result = tokio::select! {
                biased;
                result = timeout_at(call.deadline, self.exchange(&call)) => result,
                Ok(()) = calls.changed() => continue,
            };
            let api = call.request.api().name();
            let result = result.unwrap_or(Err(Failure::new(Unreachable::TimedOut, "timed out")));
            let result = result.map_err(|failure| {
                debug!(endpoint = %call.endpoint, api, reason = %failure, "request failed");
                failure.kind
            });
            let sent = self.results.send((call.id, result)).await;
            if sent.is_err() || calls.changed().await.is_err() {
                return;
            }
        }
    }

    /// Holds the connection meanwhile, so that a failure or a cancellation closes it.
    async fn exchange(&mut self, call: &Call) -> Result<ExtensionResponse, Failure> {
        let mut link = self.link.take().filter(|(endpoint, _)| *endpoint == call.endpoint);
        if let Some((_, connection)) = &mut link
            && !self.dialer(call).renew(connection).await
        {
            link = None;
        }
        let mut connection = match link {
            Some((_, connection)) => connection,
            None => self.connect(call).await?,
        };
        let unsupported = |reason: String| Failure::new(Unreachable::UnsupportedVersion, reason);
        // This closes the connection too: the next one may reach a newer release at that address.
        if !is_supported(&connection.versions, call.request.api()) {
            return Err(unsupported("the peer does not serve this API".to_owned()));
        }
        let (id, config) = (connection.correlation(), &self.settings.config);
        let frame = call.request.encode(id, &config.client_id, Some(&config.cluster_id));
        connection.write(&frame.map_err(|error| unsupported(error.to_string()))?).await?;
        let response = call.request.decode_response(connection.read(id).await?);
        let response = response.map_err(|error| Failure::new(Unreachable::Malformed, error))?;
        (self.link, self.retry_at) = (Some((call.endpoint.clone(), connection)), None);
        Ok(response)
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
