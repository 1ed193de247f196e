//! Refuses to start a second recovery of a cluster, because both would acknowledge writes.
//!
//! Only a node without a write since its recovery is refused. So a stray restore cannot keep the one
//! that clients use from restarting.

use std::io;
use std::path::Path;

use quorate_app::history::is_write;
use quorate_core::config::Config;
use quorate_core::{DirectoryId, Offset, OffsetAndEpoch, ReplicaKey};
use quorate_driver::{CommittedBatch, Directory, OpenError};
use quorate_network::Connector;
use quorate_storage::{LOG_DIR, RealFs, Snapshots, StorageError, read_log, reseed};
use quorate_wire::message::DescribeReplicaResponse;

use super::StartError;
use crate::rivals::{Rivals, precedes_recovery};

pub(super) struct RivalCheck {
    rivals: Rivals,
    cluster: String,
    directory: DirectoryId,
    /// The offset at which this node's recovery begins.
    start: Offset,
}

impl RivalCheck {
    /// Returns `None` unless the node is the only voter of its own recovery, and has no later write.
    pub(super) fn if_needed(
        directory: &Directory<RealFs>,
        config: &Config,
        connector: &Connector,
    ) -> Result<Option<RivalCheck>, OpenError> {
        let own = ReplicaKey::new(directory.node(), Some(directory.id()));
        if !directory.voters().is_some_and(|voters| voters.len() == 1 && voters.contains(&own)) {
            return Ok(None);
        }
        let dir = directory.opened_with().1.dir;
        let Some(marker) = reseed::marker(&RealFs, &dir)? else { return Ok(None) };
        if may_have_write(&dir, marker.start)? {
            return Ok(None);
        }
        Ok(Some(RivalCheck {
            rivals: Rivals::new(config, connector),
            cluster: directory.cluster_id().to_owned(),
            directory: directory.id(),
            start: marker.start.offset,
        }))
    }

    /// Asks each peer once, and blocks. A silent peer is no rival: after a disaster, most are gone.
    pub(super) fn run(&self) -> Result<(), StartError> {
        let first_rival = async {
            let mut views = self.rivals.describe_peers();
            while let Some(view) = views.join_next().await {
                let view = view.expect("a request neither panics nor is cancelled");
                if let Some((address, peer)) = view.filter(|(_, peer)| self.is_rival(peer)) {
                    let address = address.to_string();
                    return Ok(Err(StartError::OtherRecovery { node: peer.node_id, address }));
                }
            }
            Ok(Ok(()))
        };
        quorate_admin::block_on(first_rival)
            .map_err(|error| crate::raw::StartError::Thread(io::Error::other(error)))?
    }

    /// The role does not matter, because the other recovery may be in an election.
    fn is_rival(&self, peer: &DescribeReplicaResponse) -> bool {
        // A peer can have fetched its own addition, which this node then lost in a crash.
        let own_id = self.directory.as_bytes();
        let has_this_node = peer.voters.iter().any(|voter| voter.voter_directory_id.0 == *own_id);
        peer.cluster_id == self.cluster
            && peer.is_voter
            && !has_this_node
            && !precedes_recovery(peer, self.start.0)
    }
}

/// Whether the log has a client's write, or may have had one before it was cleaned.
fn may_have_write(dir: &Path, start: OffsetAndEpoch) -> Result<bool, StorageError> {
    let log_dir = dir.join(LOG_DIR);
    // The recovery's snapshot is deleted before the log that follows it.
    if Snapshots::new(RealFs, &log_dir).open(start)?.is_none() {
        return Ok(true);
    }
    for found in read_log(&RealFs, &log_dir)? {
        let batch = CommittedBatch::new(found?.batch.batch().clone());
        if batch.is_some_and(|batch| batch.records().any(|(_, record)| is_write(record))) {
            return Ok(true);
        }
    }
    Ok(false)
}
