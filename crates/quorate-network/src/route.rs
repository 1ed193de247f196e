//! The route from a node's listeners to its service.
//!
//! The route has its own memory budgets, so that large or unread service traffic cannot take the
//! buffers that Vote and Fetch need.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use quorate_core::ListenerName;
use quorate_rpc::ApiKey;
use quorate_rpc::server::{RequestError, encode_rejection};
use quorate_rpc::service::{ApiSpec, Authorizer, Features, RequestContext, ServiceRequest};
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use crate::caller::Caller;
use crate::frame::{Budget, Frame};
use crate::limits::Limits;

type Deliver = dyn Fn(ServiceRequest, ServiceReply) + Send + Sync;

/// The APIs of a service and the way to reach it. Clones share their budgets.
#[derive(Clone)]
pub struct ServiceRoute {
    pub(crate) apis: Arc<[ApiSpec]>,
    pub(crate) features: watch::Receiver<Features>,
    pub(crate) request_bytes: Budget,
    pub(crate) response_bytes: Budget,
    /// Requests without a response. A client that reconnects leaves its request behind, so the
    /// connection limit alone does not bound them.
    open: Budget,
    open_priority: Budget,
    clock: Instant,
    deliver: Arc<Deliver>,
    pub(crate) authorizer: Option<Arc<dyn Authorizer>>,
    pub(crate) extensions: Option<Arc<crate::extension::Deliver>>,
}

impl ServiceRoute {
    /// Creates a route with budgets of the sizes in `limits`. Arrival times count from `clock`.
    /// `deliver` is called on the listener's runtime and must not block.
    pub fn new(
        apis: Vec<ApiSpec>,
        features: watch::Receiver<Features>,
        limits: &Limits,
        clock: Instant,
        deliver: impl Fn(ServiceRequest, ServiceReply) + Send + Sync + 'static,
    ) -> ServiceRoute {
        ServiceRoute {
            apis: apis.into(),
            features,
            request_bytes: Budget::new(limits.requests().total()),
            response_bytes: Budget::new(limits.responses().total()),
            open: Budget::new(limits.max_connections()),
            open_priority: Budget::new(limits.max_connections()),
            clock,
            deliver: Arc::new(deliver),
            authorizer: None,
            extensions: None,
        }
    }

    /// Sets the authorizer of the requests that go to the Raft layer, except ApiVersions.
    #[must_use]
    pub fn with_authorizer(self, authorizer: Option<Arc<dyn Authorizer>>) -> ServiceRoute {
        ServiceRoute { authorizer, ..self }
    }

    /// Returns the response frame if the authorizer denies a request for the Raft layer.
    pub(crate) fn denial(
        &self,
        frame: &Frame,
        listener: &ListenerName,
        caller: &Caller,
        limits: &Limits,
    ) -> Result<Option<Vec<Bytes>>, RequestError> {
        let Some(authorizer) = &self.authorizer else { return Ok(None) };
        let request = ServiceRequest::parse(frame.bytes.clone(), self.context(listener, caller))?;
        if request.api() == ApiKey::ApiVersions {
            return Ok(None);
        }
        let error = authorizer.authorize(request.api().authorized_as(), request.context()).err();
        let error = error.inspect(|error| limits.rejections().on_denied(&request, *error));
        error.map(|error| encode_rejection(request.response_format(), error)).transpose()
    }

    pub(crate) fn context(&self, listener: &ListenerName, caller: &Caller) -> RequestContext {
        let arrival = quorate_core::Instant::from_start(self.clock.elapsed());
        let address = caller.peer.ip().to_canonical();
        let mut context = RequestContext::anonymous(listener.clone(), address, arrival);
        context.principal = caller.principal.clone();
        context.is_token_authenticated = caller.is_token_authenticated;
        context
    }

    pub(crate) fn find(&self, key: i16) -> Option<&ApiSpec> {
        self.apis.iter().find(|spec| spec.api.code() == key)
    }

    /// Delivers a request and waits for its response; `None` if the service closes it.
    pub(crate) async fn call(
        &self,
        spec: &ApiSpec,
        frame: Frame,
        listener: &ListenerName,
        caller: &Caller,
    ) -> Result<Option<Bytes>, RequestError> {
        let context = self.context(listener, caller);
        let mut request = ServiceRequest::parse(frame.bytes, context)?;
        let _client = request.track_client();
        let version = request.version();
        if !spec.versions.contains(&version) {
            return Err(RequestError::UnsupportedVersion { api: spec.api, version });
        }
        let open = if spec.is_priority { &self.open_priority } else { &self.open };
        let slot = open.take(1).await;
        let (sender, response) = oneshot::channel();
        (self.deliver)(request, ServiceReply { sender, _shares: [slot, frame.share] });
        Ok(response.await.ok())
    }
}

impl fmt::Debug for ServiceRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRoute").field("apis", &self.apis).finish_non_exhaustive()
    }
}

/// The destination of a service's response. Dropping it closes the connection. The request counts
/// against the route's budgets while this value exists.
#[derive(Debug)]
pub struct ServiceReply {
    sender: oneshot::Sender<Bytes>,
    _shares: [Option<OwnedSemaphorePermit>; 2],
}

impl ServiceReply {
    /// Sends a response header and body, without the size prefix. Does nothing if the client has
    /// disconnected.
    pub fn send(self, response: Bytes) {
        drop(self.sender.send(response));
    }
}
