//! The security of a node's listeners and outgoing connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use quorate_core::alarms::AlarmKind;
use quorate_core::{ListenerName, NodeId};
use quorate_network::{Connector, ListenerConfig, ListenerSecurity, Peers};
use quorate_rpc::diagnostics;
use quorate_storage::fs::FileSystem;
use quorate_wire::message::SharedSettings;

use crate::raw::NodeBuilder;

/// Keeps an alarm within the limit of a string on the wire.
const MAX_PROBLEM_CHARS: usize = 2000;

/// The default is PLAINTEXT everywhere.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) connector: Connector,
    /// See [`NodeBuilder::weak_security`].
    weakness: Option<String>,
    /// See [`NodeBuilder::shared_settings`].
    settings: Option<SharedSettings>,
    listeners: BTreeMap<ListenerName, ListenerSecurity>,
}

impl Security {
    pub(crate) fn of(&self, listener: &ListenerName) -> ListenerSecurity {
        self.listeners.get(listener).cloned().unwrap_or_default()
    }

    /// Adds the diagnostics that are only for clients that may describe the cluster. The HTTP pages
    /// need no login, so they lack these.
    pub(crate) fn describe(&self, encoded: &mut [Bytes], node: NodeId) {
        let [encoded] = encoded else { return };
        if let Some(message) = self.weakness.clone() {
            diagnostics::add_alarm(encoded, AlarmKind::WeakSecurity, node, message);
        }
        if let Some(message) = self.revocation_alarm(node) {
            diagnostics::add_alarm(encoded, AlarmKind::RevocationList, node, message);
        }
        if let Some(settings) = self.settings.clone() {
            diagnostics::add_settings(encoded, settings);
        }
    }

    /// Adds the free disk space and the state of the certificates, which need no login.
    pub(crate) fn add_resources(&self, encoded: &mut [Bytes], free_bytes: Option<u64>) {
        let [encoded] = encoded else { return };
        let inbound = self.listeners.values().filter_map(ListenerSecurity::certificate_time_left);
        let time_left = inbound.chain(self.connector.certificate_time_left()).min();
        diagnostics::add_resources(encoded, free_bytes, time_left);
    }

    fn revocation_alarm(&self, node: NodeId) -> Option<String> {
        let inbound = self.listeners.values().flat_map(ListenerSecurity::revocation_problems);
        let mut problems = Vec::from_iter(inbound.chain(self.connector.revocation_problems()));
        let mut seen = BTreeSet::new();
        problems.retain(|problem| seen.insert(problem.clone()));
        let text: String = problems.join("; also ").chars().take(MAX_PROBLEM_CHARS).collect();
        let step =
            "Correct the lists, which apply without a restart; see docs/operating/certificates.md";
        (!text.is_empty()).then(|| format!("node {node}: {text}. {step}"))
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
    /// service has an [authorizer](crate::raw::service::Service::authorizer).
    pub fn listener_security(mut self, listener: ListenerName, security: ListenerSecurity) -> Self {
        self.security.listeners.insert(listener, security);
        self
    }

    /// Sets the message of the alarm `weak-security`.
    pub fn weak_security(mut self, message: Option<String>) -> Self {
        self.security.weakness = message;
        self
    }

    /// Sets the settings that DescribeReplica reports, for a comparison between the voters.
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
