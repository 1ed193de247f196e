//! A client for tools: one connection, one request at a time, any message.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::Endpoint;
use quorate_core::message::Unreachable;
use quorate_rpc::api_versions::Versions;
use quorate_rpc::client::decode_answer;
use quorate_rpc::extension::{self, ExtensionRequest, ExtensionResponse};
use quorate_wire::frame::encode_request;
use quorate_wire::message::{ApiKey, Request, RequestHeader, request_header_version};
use quorate_wire::{DecodeError, EncodeError, Message};
use tokio::time::{Instant, timeout_at};

use crate::SecurityProtocol;
use crate::connection::{Connection, Failure};
use crate::connector::{ConnectError, Connector};
use crate::dial::Dialer;
use crate::frame::with_size;

/// The size limit of a response. It equals Kafka's default limit for requests.
const MAX_RESPONSE_BYTES: usize = 100 << 20;

/// The reason why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection could not be opened, was closed or timed out.
    #[error("{endpoint}: {reason}")]
    Unreachable {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        reason: String,
    },
    /// The node and this client have no version of the API in common.
    #[error("{endpoint} does not support {request} (API key {key}) at a compatible version")]
    Unsupported {
        /// The node.
        endpoint: Endpoint,
        /// The name of the request.
        request: &'static str,
        /// Its API key.
        key: i16,
    },
    /// The request cannot be encoded at the highest common version.
    #[error("cannot encode the request to {endpoint}: {source}")]
    Encode {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        source: EncodeError,
    },
    /// The response cannot be decoded.
    #[error("cannot decode the response from {endpoint}: {source}")]
    Decode {
        /// The node.
        endpoint: Endpoint,
        /// The cause.
        source: DecodeError,
    },
}

/// A connection from a tool to a node. It accepts responses of up to 100 MiB.
#[derive(Debug)]
pub struct Client {
    connector: Connector,
    endpoint: Endpoint,
    client_id: String,
    timeout: Duration,
    connection: Connection,
    has_response: bool,
    is_denied: bool,
}

// The `security` feature must not take these traits away. Its shared state is behind locks, and a
// panic can leave a request half sent with or without it.
impl std::panic::UnwindSafe for Client {}
impl std::panic::RefUnwindSafe for Client {}

impl Client {
    /// Connects and sends ApiVersions. `timeout` applies to this step and to each later request.
    ///
    /// # Errors
    /// The host cannot be resolved or reached in time, does not use the Kafka protocol, or
    /// [authentication fails](ConnectError::is_authentication).
    pub async fn connect(
        connector: &Connector,
        endpoint: &Endpoint,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Client, ConnectError> {
        let dialer = dialer(connector, endpoint, client_id, timeout);
        let error = |failure: Failure, in_handshake: bool| ConnectError {
            endpoint: endpoint.clone(),
            is_authentication: failure.is_denial(),
            // A refusal at this point comes from a second connection: the node has stopped.
            may_be_running: failure.is_denial()
                || (in_handshake && failure.kind != Unreachable::Refused),
            is_unresolved: failure.is_unresolved,
            reason: failure.reason,
        };
        let tcp = dialer.connect().await.map_err(|failure| error(failure, false))?;
        let is_secure = connector.protocol != SecurityProtocol::Plaintext;
        let connection =
            dialer.establish(tcp).await.map_err(|failure| error(failure, is_secure))?;
        Ok(Client {
            connector: connector.clone(),
            endpoint: endpoint.clone(),
            client_id: client_id.to_owned(),
            timeout,
            connection,
            has_response: false,
            is_denied: false,
        })
    }

    /// Whether a request has failed because the listener requires a SASL login, or has rejected a
    /// re-authentication. A retry with the same settings will fail again.
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// The endpoint that was passed to [`Client::connect`].
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// The API versions that the node supports.
    pub fn versions(&self) -> &Versions {
        &self.connection.versions
    }

    /// Sends a request at the highest common version. Returns the response and that version. After
    /// an error the connection cannot be used again.
    ///
    /// # Errors
    /// See [`ClientError`]. The caller must check error codes inside the response.
    pub async fn call<Q: Request>(
        &mut self,
        request: &Q,
    ) -> Result<(Q::Response, i16), ClientError> {
        self.renew().await?;
        let (id, version, slices) = self.encode(request)?;
        let frame = self.exchange(Q::NAME, id, &slices).await?;
        Ok((self.decode::<Q>(version, frame)?, version))
    }

    /// Sends a request without waiting for its response, and returns its correlation id and
    /// version. Call [`Client::renew`] first whenever no response is outstanding.
    pub async fn send<Q: Request>(&mut self, request: &Q) -> Result<(i32, i16), ClientError> {
        let (id, version, slices) = self.encode(request)?;
        let written =
            timeout_at(Instant::now() + self.timeout, self.connection.write(&slices)).await;
        let written = written.unwrap_or_else(|_| Err(Failure::timed_out(Q::NAME, self.timeout)));
        written.map(|()| (id, version)).map_err(|failure| self.on_failure(failure))
    }

    /// Waits for the response to the oldest request, without a timeout. May be cancelled.
    pub async fn receive<Q: Request>(
        &mut self,
        (id, version): (i32, i16),
    ) -> Result<Q::Response, ClientError> {
        let frame = self.connection.read(id).await.map_err(|failure| self.on_failure(failure))?;
        self.decode::<Q>(version, frame)
    }

    /// Whether the SASL session is about to expire.
    pub fn must_renew(&self) -> bool {
        self.connection.must_renew()
    }

    fn encode<Q: Request>(&mut self, request: &Q) -> Result<(i32, i16, Vec<Bytes>), ClientError> {
        let key = Q::API.code();
        let endpoint = self.endpoint.clone();
        let Some(version) = self.connection.versions.common(key, &Q::VERSIONS) else {
            return Err(ClientError::Unsupported { endpoint, request: Q::NAME, key });
        };
        let id = self.connection.correlation();
        let slices = encode_request(version, id, &self.client_id, request)
            .map_err(|source| ClientError::Encode { endpoint, source })?;
        Ok((id, version, slices))
    }

    fn decode<Q: Request>(&self, version: i16, frame: Bytes) -> Result<Q::Response, ClientError> {
        decode_answer(Q::API, version, frame)
            .map_err(|source| ClientError::Decode { endpoint: self.endpoint.clone(), source })
    }

    /// Sends a request body that is already encoded at `version`. Returns the response header and
    /// body. After an error the connection cannot be used again.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_encoded(
        &mut self,
        api: ApiKey,
        version: i16,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        self.call_key((api.code(), api.name()), version, request_header_version(api, version), body)
            .await
    }

    /// Like [`Client::call_encoded`], for an API that only brokers serve. It is given by its key
    /// and name, because the codec has no [`ApiKey`] for it.
    pub async fn call_key(
        &mut self,
        (key, name): (i16, &'static str),
        version: i16,
        header_version: i16,
        body: Bytes,
    ) -> Result<Bytes, ClientError> {
        self.renew().await?;
        let endpoint = self.endpoint.clone();
        if self.connection.versions.common(key, &(version..=version)).is_none() {
            return Err(ClientError::Unsupported { endpoint, request: name, key });
        }
        let header = RequestHeader {
            request_api_key: key,
            request_api_version: version,
            correlation_id: self.connection.correlation(),
            client_id: Some(self.client_id.clone()),
            ..RequestHeader::default()
        };
        let mut parts = header
            .encode_vectored(header_version)
            .map_err(|source| ClientError::Encode { endpoint: endpoint.clone(), source })?;
        parts.push(body);
        let frame =
            with_size(parts).map_err(|reason| ClientError::Unreachable { endpoint, reason })?;
        self.exchange(name, header.correlation_id, &frame).await
    }

    /// Sends a request of an extension API. After an error the connection cannot be used again.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_extension(
        &mut self,
        request: &ExtensionRequest,
    ) -> Result<ExtensionResponse, ClientError> {
        self.renew().await?;
        let (api, endpoint) = (request.api(), self.endpoint.clone());
        if !extension::is_supported(&self.connection.versions, api) {
            return Err(ClientError::Unsupported {
                endpoint,
                request: api.name(),
                key: api.code(),
            });
        }
        let id = self.connection.correlation();
        let slices = request
            .encode(id, &self.client_id, None)
            .map_err(|source| ClientError::Encode { endpoint: endpoint.clone(), source })?;
        let frame = self.exchange(api.name(), id, &slices).await?;
        request.decode_response(frame).map_err(|source| ClientError::Decode { endpoint, source })
    }

    async fn exchange(
        &mut self,
        name: &str,
        id: i32,
        frame: &[Bytes],
    ) -> Result<Bytes, ClientError> {
        let talk = async {
            self.connection.write(frame).await?;
            self.connection.read(id).await
        };
        let result = timeout_at(Instant::now() + self.timeout, talk).await;
        let mut failure = match result {
            Ok(Ok(frame)) => {
                self.has_response = true;
                return Ok(frame);
            }
            Ok(Err(failure)) => failure,
            Err(_) => Failure::timed_out(name, self.timeout),
        };
        if !self.has_response {
            let Client { connector, endpoint, client_id, timeout, connection, .. } = self;
            let dialer = dialer(connector, endpoint, client_id, *timeout);
            failure = dialer.diagnose(connection, failure).await;
        }
        Err(self.on_failure(failure))
    }

    /// Renews a SASL session that is about to expire.
    pub async fn renew(&mut self) -> Result<(), ClientError> {
        let Client { connector, endpoint, client_id, timeout, connection, .. } = self;
        let dialer = dialer(connector, endpoint, client_id, *timeout);
        if !dialer.renew(connection).await {
            self.connection =
                Box::pin(dialer.open()).await.map_err(|failure| self.on_failure(failure))?;
        }
        Ok(())
    }

    fn on_failure(&mut self, failure: Failure) -> ClientError {
        self.is_denied = failure.is_denial();
        ClientError::Unreachable { endpoint: self.endpoint.clone(), reason: failure.reason }
    }
}

fn dialer<'a>(
    connector: &'a Connector,
    endpoint: &'a Endpoint,
    client_id: &'a str,
    timeout: Duration,
) -> Dialer<'a> {
    let (response_max_bytes, deadline) = (MAX_RESPONSE_BYTES, Instant::now() + timeout);
    let resolver = &connector.resolver;
    Dialer { connector, resolver, endpoint, client_id, response_max_bytes, deadline }
}
