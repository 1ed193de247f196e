//! The security of a node's listeners and outgoing connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::{ListenerName, NodeId};
use quorate_network::{Connector, ListenerConfig, ListenerSecurity, Peers};
use quorate_rpc::diagnostics::describe_alarm;
use quorate_storage::fs::FileSystem;
use quorate_wire::message::{ReplicaDiagnostics, SharedSettings};

use crate::raw::NodeBuilder;

/// The default is PLAINTEXT everywhere.
#[derive(Default)]
pub(crate) struct Security {
    pub(crate) connector: Connector,
    /// See [`NodeBuilder::weak_security`].
    weakness: Option<Alarm>,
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
    pub(crate) fn describe(&self, diagnostics: &mut ReplicaDiagnostics, node: NodeId) {
        let alarms = self.weakness.clone().into_iter().chain(self.revocation_alarm(node));
        diagnostics.alarms.extend(alarms.map(describe_alarm));
        diagnostics.settings.clone_from(&self.settings);
    }

    /// The time until the first certificate expires that is due for renewal.
    pub(crate) fn certificate_time_left(&self) -> Option<Duration> {
        let inbound = self.listeners.values().filter_map(ListenerSecurity::certificate_time_left);
        inbound.chain(self.connector.certificate_time_left()).min()
    }

    fn revocation_alarm(&self, node: NodeId) -> Option<Alarm> {
        let inbound = self.listeners.values().flat_map(ListenerSecurity::revocation_problems);
        let mut problems = Vec::from_iter(inbound.chain(self.connector.revocation_problems()));
        let mut seen = BTreeSet::new();
        problems.retain(|problem| seen.insert(problem.clone()));
        if problems.is_empty() {
            return None;
        }
        let cause = format!("node {node}: {}", problems.join("; also "));
        let step =
            "Correct the lists, which apply without a restart; see docs/operating/certificates.md";
        Some(Alarm::new(AlarmKind::RevocationList, node, cause, step))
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

    /// Sets the alarm `weak-security`.
    pub fn weak_security(mut self, alarm: Option<Alarm>) -> Self {
        self.security.weakness = alarm;
        self
    }

    /// Sets the settings that DescribeReplica reports, for a comparison between the voters.
    pub fn shared_settings(mut self, settings: SharedSettings) -> Self {
        self.security.settings = Some(settings);
        self
    }
}

/// The alarm about a peer that rejects this node.
pub(crate) fn authentication_alarm(node: NodeId, peers: &Peers) -> Option<Alarm> {
    let (_, reason) = peers.authentication_failures().into_iter().next()?;
    let cause = format!("node {node} cannot authenticate with {reason}");
    Some(Alarm::new(AlarmKind::AuthenticationFailed, node, cause, ""))
}
