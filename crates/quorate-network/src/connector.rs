//! The settings with which peers and tools open connections.

use std::net::IpAddr;
use std::time::Duration;

use quorate_core::Endpoint;
use tokio::time::Instant;

use crate::{ClientError, Resolver, SecurityProtocol};

/// Secures outgoing connections. The default is PLAINTEXT. Cheap to clone.
///
/// The constructors for the other protocols need the cargo feature `security`.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    pub(crate) protocol: SecurityProtocol,
    /// For tools. A node has its own.
    pub(crate) resolver: Resolver,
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

    /// The warnings and errors about revocation lists that still apply.
    pub fn revocation_problems(&self) -> Vec<String> {
        #[cfg(feature = "security")]
        if let Some(report) = self.revocation_report() {
            return report.problems.iter().map(ToString::to_string).collect();
        }
        Vec::new()
    }

    /// The time until a certificate expires, if its renewal is overdue.
    pub fn certificate_time_left(&self) -> Option<std::time::Duration> {
        #[cfg(feature = "security")]
        return crate::Expiry::most_urgent(&self.expiries(), std::time::SystemTime::now());
        #[cfg(not(feature = "security"))]
        None
    }

    /// Replaces the resolver of a [`Client`](crate::Client).
    #[must_use]
    pub fn with_resolver(mut self, resolver: Resolver) -> Connector {
        self.resolver = resolver;
        self
    }

    /// Returns the distinct addresses of a host, or none if the lookup fails or takes too long. An
    /// endpoint with the host `NAME/ADDRESS` connects to one of them, and authenticates `NAME`.
    pub async fn addresses(&self, endpoint: &Endpoint, timeout: Duration) -> Vec<IpAddr> {
        let found = self.resolver.resolve(endpoint, Instant::now() + timeout).await;
        let mut addresses = Vec::new();
        for address in found.unwrap_or_default() {
            if !addresses.contains(&address.ip()) {
                addresses.push(address.ip());
            }
        }
        addresses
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
    pub(crate) is_unresolved: bool,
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

    /// Whether the host name did not resolve.
    pub fn is_unresolved(&self) -> bool {
        self.is_unresolved
    }
}

impl From<ConnectError> for ClientError {
    fn from(ConnectError { endpoint, reason, .. }: ConnectError) -> ClientError {
        ClientError::Unreachable { endpoint, reason }
    }
}
