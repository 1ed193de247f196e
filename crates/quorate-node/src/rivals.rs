//! Finds other recoveries of a cluster.
//!
//! A restore on several nodes makes each the only voter, and a sole voter sends no Raft requests.
//! So it sends DescribeReplica to its bootstrap servers, which changes nothing on them.
//! An application also does so before it starts; see `app/rival.rs`.

use std::time::Duration;

use quorate_admin::Connection;
use quorate_core::Endpoint;
use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::config::Config;
use quorate_core::retired::RECOVERY_OFFSET_MARGIN;
use quorate_network::Connector;
use quorate_wire::message::DescribeReplicaResponse;
use tokio::task::JoinSet;

use crate::handle::Command;
use crate::raw::Handle;

pub(crate) struct Rivals {
    peers: Vec<Endpoint>,
    connector: Connector,
    timeout: Duration,
}

const INTERVAL: Duration = Duration::from_secs(1);

impl Rivals {
    pub(crate) fn new(config: &Config, connector: &Connector) -> Rivals {
        let mut peers = config.bootstrap_servers.clone();
        peers.retain(|peer| config.endpoints.values().all(|own| own != peer));
        Rivals { peers, connector: connector.clone(), timeout: config.request_timeout }
    }

    /// Runs for as long as the node is the only voter of a recovered cluster.
    pub(crate) async fn watch(self, handle: Handle) {
        if self.peers.is_empty() || sole_voter(&handle).await.is_none() {
            return;
        }
        loop {
            let views = self.describe_peers().join_all().await;
            // Read this last, because a peer may have joined and become the leader meanwhile.
            let own = sole_voter(&handle).await;
            let alarm = own.as_ref().and_then(|own| {
                let (at, rival) = views.iter().flatten().find(|(_, view)| is_rival(own, view))?;
                let cause = format!(
                    "node {} and node {} at {at} lead separate recoveries of one cluster",
                    own.node_id, rival.node_id
                );
                let step = "Keep the one that clients have used. Stop the other, move its \
                            directory and any other state aside, and let it join with an empty \
                            directory";
                Some(Alarm::new(AlarmKind::TwoHistories, NodeId(own.node_id), cause, step))
            });
            if handle.commands.send(Command::Rival(alarm)).await.is_err() || own.is_none() {
                return;
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Sends the requests. A peer that does not respond in time has no result.
    pub(crate) fn describe_peers(&self) -> JoinSet<Option<(Endpoint, DescribeReplicaResponse)>> {
        let probes = self.peers.iter().cloned().map(|at| {
            let (connector, timeout) = (self.connector.clone(), self.timeout);
            async move {
                let mut connection = Connection::open(&connector, &at, timeout).await.ok()?;
                Some((at, connection.describe_replica().await.ok()?))
            }
        });
        JoinSet::from_iter(probes)
    }
}

/// Returns the node's view, if it is the only voter of a recovered cluster.
async fn sole_voter(handle: &Handle) -> Option<DescribeReplicaResponse> {
    let view = handle.statistics().await?.view;
    let is_recovered = view.log_end_offset >= RECOVERY_OFFSET_MARGIN;
    (is_recovered && view.is_voter && view.voters.len() == 1).then_some(view)
}

fn is_rival(own: &DescribeReplicaResponse, peer: &DescribeReplicaResponse) -> bool {
    peer.role == "leader"
        && peer.cluster_id == own.cluster_id
        && peer.directory_id != own.directory_id
        && !precedes_recovery(peer, own.log_end_offset)
}

/// A node from before this node's recovery is no rival: it is the one that must stop.
pub(crate) fn precedes_recovery(peer: &DescribeReplicaResponse, own_offset: i64) -> bool {
    peer.log_end_offset <= own_offset - RECOVERY_OFFSET_MARGIN / 2
}
