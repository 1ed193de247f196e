//! **Internal to Quorate: do not depend on this crate.** Any release may change it.
//!
//! Listeners and connections for the Kafka protocol, on tokio.
//!
//! [`Listener`] receives requests and writes responses. [`Peers`] sends a replica's requests to
//! other replicas. [`Client`] is a single connection for tools. `quorate-rpc` decodes the frames,
//! and `quorate-core` decides when to retry. All queues and buffers are bounded.
//!
//! With the cargo feature `security`, a [`ListenerSecurity`] and a [`Connector`] add TLS and SASL.

mod admission;
mod audit;
mod bind;
mod caller;
mod client;
mod clock;
mod connection;
mod connector;
mod dial;
mod extension;
mod frame;
mod host;
mod limits;
mod links;
mod listener;
mod peer;
mod peers;
mod pending;
mod probe;
mod protocol;
mod rejections;
mod resolver;
mod rotation;
mod route;
#[cfg(feature = "security")]
mod security;
mod stream;
mod traffic;
mod transfer;
mod warn;

pub use admission::NodeConnections;
pub use bind::bind_host;
pub use caller::ListenerSecurity;
pub use client::{Client, ClientError};
pub use connector::{ConnectError, Connector};
pub use extension::{ExtensionCalls, ExtensionResult};
pub use host::HostReport;
pub use limits::Limits;
pub use listener::{Incoming, Listener, ListenerConfig, Reply, SnapshotWanted};
pub use peers::{MAX_BATCH_BYTES, PeerEvent, Peers, PeersConfig, response_max_bytes};
pub use probe::{Probe, ProbeState};
pub use protocol::SecurityProtocol;
#[cfg(feature = "security")]
pub use quorate_security::{SecurityError, Settings, sasl, tls::Expiry};
pub use resolver::Resolver;
pub use route::{ServiceReply, ServiceRoute};
pub use traffic::Traffic;
