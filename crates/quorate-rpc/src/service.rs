//! Requests that are routed to a service instead of the Raft replica.
//!
//! Only the request header is decoded here. The body stays as bytes, so that a large request is
//! decoded on the service's thread and cannot delay an election timeout or a Fetch.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock, Weak};

use bytes::{Bytes, BytesMut};
use quorate_core::message::ErrorCode;
use quorate_core::{Instant, ListenerName};
use quorate_wire::message::{ApiKey, RequestHeader, ResponseHeader, response_header_version};
use quorate_wire::{DecodeError, EncodeError, Message};

/// The size limit of a request for the Raft replica. These name one partition, and are decoded on
/// the Raft thread.
pub const MAX_RAFT_REQUEST_BYTES: usize = 64 << 10;

/// An API that a service handles. It is listed in ApiVersions responses.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ApiSpec {
    /// The API key.
    pub api: ApiKey,
    /// The supported versions. A request at another version closes its connection, as in Kafka.
    pub versions: RangeInclusive<i16>,
    /// The size limit of a request. The listener's own limit applies too.
    pub max_bytes: usize,
    /// Whether requests overtake those of other APIs, and are handled even while the service has
    /// no append capacity.
    pub is_priority: bool,
}

impl ApiSpec {
    /// Describes `api` at all versions of the codec, with normal priority and no limit of its own.
    pub fn new(api: ApiKey) -> ApiSpec {
        let versions = api.versions();
        ApiSpec { api, versions, max_bytes: usize::MAX, is_priority: false }
    }

    /// Sets [`is_priority`](ApiSpec::is_priority). Use it for small requests such as heartbeats.
    #[must_use]
    pub fn priority(self) -> ApiSpec {
        ApiSpec { is_priority: true, ..self }
    }

    /// Sets [`max_bytes`](ApiSpec::max_bytes).
    #[must_use]
    pub fn limit(self, max_bytes: usize) -> ApiSpec {
        ApiSpec { max_bytes, ..self }
    }
}

/// The features that a service reports in ApiVersions responses (KIP-584). The Raft layer adds
/// `kraft.version`, and ignores that name here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Features {
    /// The levels that this node supports, by feature name.
    pub supported: BTreeMap<String, RangeInclusive<i16>>,
    /// The levels in force in the cluster. Level 0 is not reported.
    pub finalized: BTreeMap<String, i16>,
    /// The log offset at which `finalized` was read; `None` while the levels are unknown.
    pub epoch: Option<i64>,
}

/// The identity of a client, such as `User:ANONYMOUS`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    kind: Arc<str>,
    name: Arc<str>,
}

impl Principal {
    /// Creates a principal from its type, usually `User`, and its name.
    pub fn new(kind: &str, name: &str) -> Principal {
        Principal { kind: kind.into(), name: name.into() }
    }

    /// The principal of a connection without authentication.
    pub fn anonymous() -> Principal {
        static ANONYMOUS: LazyLock<Principal> =
            LazyLock::new(|| Principal::new("User", "ANONYMOUS"));
        ANONYMOUS.clone()
    }

    /// The principal type.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The principal name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// Escapes control characters, because a client chooses the text.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind.escape_debug(), self.name.escape_debug())
    }
}

/// The origin of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RequestContext {
    /// The client's identity.
    pub principal: Principal,
    /// Whether the client authenticated with a delegation token.
    pub is_token_authenticated: bool,
    /// The listener that received the request.
    pub listener: ListenerName,
    /// The client's address.
    pub address: IpAddr,
    /// The time at which the request was read, on the node's clock.
    pub arrival: Instant,
}

impl RequestContext {
    /// Creates the context of a request from an unauthenticated client.
    pub fn anonymous(listener: ListenerName, address: IpAddr, arrival: Instant) -> RequestContext {
        let principal = Principal::anonymous();
        RequestContext { principal, is_token_authenticated: false, listener, address, arrival }
    }
}

/// Decides who may use the APIs of the Raft layer, including the private ones.
pub trait Authorizer: Send + Sync {
    /// Checks a request before it is decoded. It runs on the Raft thread and must not block.
    ///
    /// # Errors
    /// The error code of the response, usually CLUSTER_AUTHORIZATION_FAILED.
    fn authorize(&self, api: ApiKey, context: &RequestContext) -> Result<(), ErrorCode>;

    /// Checks a request of a private API that is [authorized as](ApiKey::authorized_as) another.
    /// Override it only to log the API's own name.
    fn authorize_extension(&self, api: ApiKey, context: &RequestContext) -> Result<(), ErrorCode> {
        self.authorize(api.authorized_as(), context)
    }
}

/// A request with a decoded header and an undecoded body.
#[derive(Clone)]
pub struct ServiceRequest {
    context: RequestContext,
    format: ResponseFormat,
    client_id: Option<String>,
    frame: Bytes,
    body: Bytes,
    client: Option<Weak<()>>,
}

impl ServiceRequest {
    /// Reads the header of a request frame, given without its size prefix.
    ///
    /// # Errors
    /// The API key is unknown, or the header does not decode.
    pub fn parse(frame: Bytes, context: RequestContext) -> Result<ServiceRequest, DecodeError> {
        let mut body = frame.clone();
        let header = RequestHeader::read(&mut body)?;
        let format = ResponseFormat {
            api: ApiKey::from_code(header.request_api_key).expect("`read` rejects unknown keys"),
            version: header.request_api_version,
            correlation_id: header.correlation_id,
        };
        Ok(ServiceRequest {
            context,
            format,
            client_id: header.client_id,
            frame,
            body,
            client: None,
        })
    }

    /// Returns a guard to hold while the client waits for the response. Dropping the guard marks
    /// the request as [abandoned](ServiceRequest::is_abandoned).
    #[must_use]
    pub fn track_client(&mut self) -> impl Send + Sync + use<> {
        let guard = Arc::new(());
        self.client = Some(Arc::downgrade(&guard));
        guard
    }

    /// Whether the client is known to have disconnected.
    pub fn is_abandoned(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.strong_count() == 0)
    }

    /// The API key.
    pub fn api(&self) -> ApiKey {
        self.format.api
    }

    /// The API version.
    pub fn version(&self) -> i16 {
        self.format.version
    }

    /// The client id in the header.
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// The origin of the request.
    pub fn context(&self) -> &RequestContext {
        &self.context
    }

    /// The header and the body, without the size prefix.
    pub fn frame(&self) -> &Bytes {
        &self.frame
    }

    /// The encoded body.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Decodes the body. Bytes after it are ignored, as in Kafka.
    ///
    /// # Errors
    /// The body is not an `M` at the version of the request.
    pub fn decode<M: Message>(&self) -> Result<M, DecodeError> {
        M::decode(self.version(), &mut self.body.clone())
    }

    /// The format of the response to this request.
    pub fn response_format(&self) -> ResponseFormat {
        self.format
    }
}

/// Leaves out the body, which can contain passwords.
impl fmt::Debug for ServiceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceRequest")
            .field("format", &self.format)
            .field("context", &self.context)
            .field("bytes", &self.frame.len())
            .finish_non_exhaustive()
    }
}

/// The API, version and correlation id of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResponseFormat {
    /// The API key.
    pub api: ApiKey,
    /// The API version.
    pub version: i16,
    pub(crate) correlation_id: i32,
}

impl ResponseFormat {
    /// Encodes a response header and `body`, without the size prefix.
    ///
    /// # Errors
    /// The version cannot carry `body`.
    pub fn encode<M: Message>(self, body: &M) -> Result<Bytes, EncodeError> {
        let header = ResponseHeader { correlation_id: self.correlation_id, ..Default::default() };
        let mut frame = BytesMut::with_capacity(64);
        header.encode(response_header_version(self.api, self.version), &mut frame)?;
        body.encode(self.version, &mut frame)?;
        Ok(frame.freeze())
    }
}
