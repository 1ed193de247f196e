//! The security of a node's listeners and outgoing connections.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use quorate_core::ListenerName;
use quorate_core::NodeId;
use quorate_core::alarms::AlarmKind;
use quorate_network::{Connector, ListenerConfig, ListenerSecurity, Peers};
use quorate_rpc::diagnostics;
use quorate_storage::fs::FileSystem;

use crate::NodeBuilder;

/// The default is PLAINTEXT everywhere.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) connector: Connector,
    listeners: BTreeMap<ListenerName, ListenerSecurity>,
}

impl Security {
    pub(crate) fn of(&self, listener: &ListenerName) -> ListenerSecurity {
        self.listeners.get(listener).cloned().unwrap_or_default()
    }

    /// Rejects a misspelt listener name, which would leave the real listener open.
    pub(crate) fn check(&self, bound: &[ListenerConfig]) -> io::Result<()> {
        match self.listeners.keys().find(|name| !bound.iter().any(|l| l.name == **name)) {
            None => Ok(()),
            Some(name) => Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("listener_security names {name}, which is not in NodeConfig::listeners"),
            )),
        }
    }
}

impl<F: FileSystem> NodeBuilder<F> {
    /// Sets how this node connects to the other nodes. It must suit their default listener.
    pub fn connector(mut self, connector: Connector) -> Self {
        self.security.connector = connector;
        self
    }

    /// Makes a listener require TLS, SASL or both. The other listeners stay PLAINTEXT.
    ///
    /// Any client that authenticates can use every API, including those of Raft, unless the node's
    /// service has an [authorizer](crate::service::Service::authorizer).
    pub fn listener_security(mut self, listener: ListenerName, security: ListenerSecurity) -> Self {
        self.security.listeners.insert(listener, security);
        self
    }
}

/// Adds the links to the diagnostics of a DescribeReplica response, and an alarm if a peer rejects
/// this node.
pub(crate) fn add_alarm(encoded: &mut [Bytes], node: NodeId, peers: &Peers) {
    let [encoded] = encoded else { return };
    diagnostics::add_links(encoded, peers.links());
    if let Some((_, reason)) = peers.authentication_failures().first() {
        let message = format!("node {node} cannot authenticate with {reason}");
        diagnostics::add_alarm(encoded, AlarmKind::AuthenticationFailed, node, message);
    }
}
