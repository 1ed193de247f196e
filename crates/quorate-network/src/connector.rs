//! The settings with which peers and tools open connections.

use quorate_core::Endpoint;

use crate::{ClientError, SecurityProtocol};

/// Secures outgoing connections. The default is PLAINTEXT. Cheap to clone.
///
/// The constructors for the other protocols need the cargo feature `security`.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    pub(crate) protocol: SecurityProtocol,
    #[cfg(feature = "security")]
    pub(crate) outbound: Option<std::sync::Arc<crate::security::Outbound>>,
}

impl Connector {
    /// Creates a connector without encryption or authentication.
    pub fn plaintext() -> Connector {
        Connector::default()
    }

    /// The security protocol of the connections.
    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }
}

/// The reason why a connection could not be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{endpoint}: {reason}")]
pub struct ConnectError {
    pub(crate) endpoint: Endpoint,
    pub(crate) reason: String,
    pub(crate) is_authentication: bool,
    pub(crate) may_be_running: bool,
}

impl ConnectError {
    /// Whether the node is running, but TLS or SASL failed or the security protocols differ. A
    /// retry with the same settings will fail again.
    pub fn is_authentication(&self) -> bool {
        self.is_authentication
    }

    /// Whether the node accepted the connection, and TLS or SASL then failed for any reason, even a
    /// temporary one such as an outage of the identity provider. Do not treat the node as absent.
    pub fn may_be_running(&self) -> bool {
        self.may_be_running
    }
}

impl From<ConnectError> for ClientError {
    fn from(ConnectError { endpoint, reason, .. }: ConnectError) -> ClientError {
        ClientError::Unreachable { endpoint, reason }
    }
}
