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
use quorate_wire::message::SharedSettings;

use crate::NodeBuilder;

/// The default is PLAINTEXT everywhere.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) connector: Connector,
    /// See [`NodeBuilder::weak_security`].
    pub(crate) weakness: Option<String>,
    /// See [`NodeBuilder::shared_settings`].
    pub(crate) settings: Option<SharedSettings>,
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

    /// Sets the message of the alarm `weak-security`.
    #[doc(hidden)]
    pub fn weak_security(mut self, message: Option<String>) -> Self {
        self.security.weakness = message;
        self
    }

    /// Sets the settings that DescribeReplica reports, for a comparison between the voters.
    #[doc(hidden)]
    pub fn shared_settings(mut self, settings: SharedSettings) -> Self {
        self.security.settings = Some(settings);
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

/// Adds the alarm `weak-security`. The HTTP pages need no login, so only DescribeReplica has it.
pub(crate) fn add_weakness(encoded: &mut [Bytes], node: NodeId, message: Option<&str>) {
    if let ([encoded], Some(message)) = (encoded, message) {
        diagnostics::add_alarm(encoded, AlarmKind::WeakSecurity, node, message.to_owned());
    }
}

/// Adds the settings. Like the weaknesses, they are only for clients that may describe the cluster.
pub(crate) fn add_settings(encoded: &mut [Bytes], settings: Option<&SharedSettings>) {
    if let ([encoded], Some(settings)) = (encoded, settings) {
        diagnostics::add_settings(encoded, settings.clone());
    }
}
