//! A client for tools: one connection, one request at a time, any message.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::ids::Endpoint;
use quorate_rpc::api_versions::Versions;
use quorate_rpc::client::decode_answer;
use quorate_rpc::extension::{self, ExtensionRequest, ExtensionResponse};
use quorate_wire::frame::encode_request;
use quorate_wire::message::{ApiKey, Request, RequestHeader, request_header_version};
use quorate_wire::{DecodeError, EncodeError, Message};
use tokio::time::{Instant, timeout_at};

use crate::connection::{Connection, Failure};
use crate::connector::{ConnectError, Connector};
use crate::frame::with_size;
use crate::resolver::Resolver;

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
    endpoint: Endpoint,
    client_id: String,
    timeout: Duration,
    connection: Connection,
}

impl Client {
    /// Connects and sends ApiVersions. `timeout` applies to this step and to each later request.
    ///
    /// # Errors
    /// The host cannot be resolved or reached in time, or does not use the Kafka protocol.
    pub async fn connect(
        endpoint: &Endpoint,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Client, ClientError> {
        Ok(Client::connect_with(&Connector::plaintext(), endpoint, client_id, timeout).await?)
    }

    /// Like [`Client::connect`], with the security protocol and credentials of `connector`.
    ///
    /// # Errors
    /// As [`Client::connect`], or [authentication fails](ConnectError::is_authentication).
    pub async fn connect_with(
        connector: &Connector,
        endpoint: &Endpoint,
        client_id: &str,
        timeout: Duration,
    ) -> Result<Client, ConnectError> {
        let resolver = Resolver::default();
        let deadline = Instant::now() + timeout;
        let connection = Connection::open(
            connector,
            &resolver,
            endpoint,
            client_id,
            MAX_RESPONSE_BYTES,
            deadline,
        )
        .await
        .map_err(|failure| ConnectError {
            endpoint: endpoint.clone(),
            reason: failure.reason,
            is_authentication: false,
        })?;
        Ok(Client {
            endpoint: endpoint.clone(),
            client_id: client_id.to_owned(),
            timeout,
            connection,
        })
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
        let key = Q::API.code();
        let endpoint = self.endpoint.clone();
        let Some(version) = self.connection.versions.common(key, &Q::VERSIONS) else {
            return Err(ClientError::Unsupported { endpoint, request: Q::NAME, key });
        };
        let id = self.connection.correlation();
        let slices = encode_request(version, id, &self.client_id, request)
            .map_err(|source| ClientError::Encode { endpoint: endpoint.clone(), source })?;
        let frame = self.exchange(Q::NAME, id, &slices).await?;
        let answer = decode_answer(Q::API, version, frame)
            .map_err(|source| ClientError::Decode { endpoint, source })?;
        Ok((answer, version))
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
        let (key, endpoint) = (api.code(), self.endpoint.clone());
        if self.connection.versions.common(key, &(version..=version)).is_none() {
            return Err(ClientError::Unsupported { endpoint, request: api.name(), key });
        }
        let header = RequestHeader {
            request_api_key: key,
            request_api_version: version,
            correlation_id: self.connection.correlation(),
            client_id: Some(self.client_id.clone()),
            ..RequestHeader::default()
        };
        let mut parts = header
            .encode_vectored(request_header_version(api, version))
            .map_err(|source| ClientError::Encode { endpoint: endpoint.clone(), source })?;
        parts.push(body);
        let frame =
            with_size(parts).map_err(|reason| ClientError::Unreachable { endpoint, reason })?;
        self.exchange(api.name(), header.correlation_id, &frame).await
    }

    /// Sends a request of an extension API. After an error the connection cannot be used again.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call_extension(
        &mut self,
        request: &ExtensionRequest,
    ) -> Result<ExtensionResponse, ClientError> {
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
        match timeout_at(Instant::now() + self.timeout, talk).await {
            Ok(result) => result.map_err(|failure| unreachable(&self.endpoint, &failure)),
            Err(_) => Err(unreachable(&self.endpoint, &Failure::timed_out(name, self.timeout))),
        }
    }
}

fn unreachable(endpoint: &Endpoint, failure: &Failure) -> ClientError {
    ClientError::Unreachable { endpoint: endpoint.clone(), reason: failure.to_string() }
}
