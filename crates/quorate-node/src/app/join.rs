//! One start for every case: a new cluster, a new node, a lost disk and a restart.
//!
//! An empty node that finds the cluster joins it with a new directory id, so that the old disk is
//! no voter if it returns. Otherwise it is formatted as an initial voter, and then guarded: it votes
//! only once all other voters have confirmed that they are empty too. If it finds a leader before
//! that, it changes to a new directory id, and joins after all.
//! `docs/protocol/recovery.md` has the safety argument.

use std::fs::{self, File};
use std::io;
use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use quorate_admin::existence::{Action, Mode, decide, survey};
use quorate_admin::{Admin, VoterChange};
use quorate_core::{DirectoryId, Endpoint, Epoch, NodeId, ReplicaKey};
use quorate_driver::{Directory, OpenError, random_directory_id};
use quorate_network::Connector;
use quorate_storage::format::create_dirs;
use quorate_storage::{RealFs, repair};
use quorate_wire::message::Listener;
use tokio::time::{Instant, sleep};

use super::error::parse_address;
use super::format::initial_directory_id;
use super::{FormatError, StartError};
use crate::raw::Handle;

/// Exists from the format until the directory has been a voter's. Until then a removal in the log is
/// that of the old disk, whose identity the directory may have taken.
const MARKER_FILE: &str = "quorate-joining";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The arguments of [`Builder::create_or_join`](super::Builder::create_or_join).
pub(super) struct Membership {
    pub(super) cluster: String,
    pub(super) node: i32,
    pub(super) voters: Vec<(i32, String)>,
}

impl Membership {
    /// This node's address, if it is one of the voters.
    pub(super) fn address(&self) -> Option<&String> {
        self.voters.iter().find(|(id, _)| *id == self.node).map(|(_, address)| address)
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.voters.iter().map(|(id, _)| NodeId(*id)).collect()
    }

    /// Formats the directory, unless it is this node's already. It blocks.
    pub(super) fn prepare(
        &self,
        dir: &Path,
        peers: &[String],
        connector: &Connector,
        timeout: Duration,
    ) -> Result<(), StartError> {
        let format = super::format(dir, &self.cluster, self.node);
        match format.check() {
            Err(FormatError::AlreadyFormatted { cluster, node, .. })
                if (&cluster, node) == (&self.cluster, self.node) =>
            {
                return Ok(());
            }
            checked => checked?,
        }
        if self.address().is_none() {
            return Ok(format.joining()?);
        }
        let found = async { Ok(self.find_cluster(peers, connector, timeout).await) };
        let found = quorate_admin::block_on(found)
            .map_err(|error| crate::raw::StartError::Thread(io::Error::other(error)))??;
        create_dirs(&RealFs, dir).map_err(FormatError::Storage)?;
        // The format syncs the directory.
        File::create(dir.join(MARKER_FILE))
            .map_err(|source| FormatError::Io { dir: dir.to_owned(), source })?;
        Ok(match found {
            Action::Create => format.voters(self.voters.iter().cloned()),
            Action::Repair => format.under_repair(true).voters(self.voters.iter().cloned()),
            _ => format.joining(),
        }?)
    }

    /// Returns the id that replaces an initial voter's, should the cluster exist without this disk.
    pub(super) fn spare_id(
        &self,
        directory: &Directory<RealFs>,
    ) -> Result<Option<DirectoryId>, StartError> {
        // Nothing would make an unlisted node a voter again.
        if self.address().is_none() || directory.id() != initial_directory_id(directory.node()) {
            return Ok(None);
        }
        // A damaged disk is the one that has always had this id.
        let (fs, options) = directory.opened_with();
        let repair = repair::status(&fs, &options.dir).map_err(OpenError::Storage)?;
        if repair.is_some_and(|repair| repair.is_damage()) {
            return Ok(None);
        }
        Ok(Some(random_directory_id().map_err(crate::raw::StartError::Thread)?))
    }

    /// The guard covers only the listed voters, but the cluster may have moved to the other peers.
    /// So only those must respond, and only their refusal counts.
    async fn find_cluster(
        &self,
        peers: &[String],
        connector: &Connector,
        timeout: Duration,
    ) -> Result<Action, StartError> {
        let voters = self.voters.iter().map(|(_, address)| parse_address(address));
        let voters = voters.collect::<Result<Vec<_>, _>>()?;
        let mut peers = peers.iter().map(|it| parse_address(it)).collect::<Result<Vec<_>, _>>()?;
        let deadline = Instant::now() + timeout;
        loop {
            peers.retain(|peer| !voters.iter().any(|voter| is_same_address(peer, voter)));
            let all = [&voters[..], &peers].concat();
            let reports = survey(connector, &self.cluster, &all, &[]).await;
            let (of_peers, of_voters): (Vec<_>, Vec<_>) =
                reports.into_iter().partition(|report| peers.contains(&report.name()));
            let decision = decide(Mode::Peers, &of_peers);
            match decision.action.max(decide(Mode::InitialVoters, &of_voters).action) {
                Action::Wait if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
                Action::Wait | Action::Fail => {
                    return Err(StartError::Undecided { reason: decision.reasons() });
                }
                action => return Ok(action),
            }
        }
    }
}

/// Removes the marker. Otherwise a replaced voter would add itself once the pool is turned off.
pub(super) fn leave_to_pool(dir: &Path) -> Result<(), FormatError> {
    match fs::remove_file(dir.join(MARKER_FILE)) {
        Err(source) if source.kind() != io::ErrorKind::NotFound => {
            Err(FormatError::Io { dir: dir.to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// Whether two names can lead to one listener. It blocks on the resolver.
fn is_same_address(a: &Endpoint, b: &Endpoint) -> bool {
    let resolve = |it: &Endpoint| (&*it.host, it.port).to_socket_addrs().into_iter().flatten();
    a == b || a.port == b.port && resolve(a).any(|a| resolve(b).any(|b| a == b))
}

/// Returns whether the directory has the marker, as a flag that [`become_voter`] clears.
pub(super) fn must_join(dir: &Path) -> Arc<AtomicBool> {
    Arc::new(dir.join(MARKER_FILE).exists().into())
}

/// Makes a listed node a voter, unless its directory is one or was removed.
pub(super) async fn become_voter(
    dir: PathBuf,
    must_join: Arc<AtomicBool>,
    handle: Handle,
    admin: Admin,
    address: Endpoint,
) {
    let (has_marker, mut last_error) = (must_join.load(Ordering::Relaxed), String::new());
    while let (Some(view), Some(node)) = (handle.describe().await, handle.statistics().await) {
        let has_caught_up = node.storage.repair.is_none()
            && view.high_watermark.is_some()
            && node.raft.behind_for.is_some();
        if has_caught_up && !has_marker && !node.raft.is_newcomer {
            return;
        }
        let is_voter = view.is_voter && node.view.is_voter && view.committed_voters.is_none();
        if has_caught_up && has_marker && is_voter {
            let marker = dir.join(MARKER_FILE);
            let remove = move || fs::remove_file(marker).and_then(|()| File::open(dir)?.sync_all());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(remove).await {
                tracing::warn!(%error, file = MARKER_FILE, "cannot remove the file");
            }
            return must_join.store(false, Ordering::Relaxed);
        }
        if has_caught_up
            && !view.is_voter
            && let Err(error) = change_voters(&admin, view.key, view.epoch, &address).await
            && last_error != error.message()
        {
            tracing::warn!(error = error.message(), "this node cannot become a voter yet");
            error.message().clone_into(&mut last_error);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Takes the next step. A voter with this id and another directory goes first, unless it runs.
async fn change_voters(
    admin: &Admin,
    me: ReplicaKey,
    epoch: Epoch,
    address: &Endpoint,
) -> quorate_admin::Result<()> {
    let (leader, id) = (admin.leader().await?, me.id.0);
    // A listed address can lead to the other side of a recovery.
    if leader.partition.leader_epoch != epoch.0 {
        return Ok(());
    }
    let is_mine = |bytes| me.directory.is_some_and(|mine| *mine.as_bytes() == bytes);
    match leader.partition.current_voters.iter().find(|voter| voter.replica_id == id) {
        Some(voter) if is_mine(voter.replica_directory_id.0) || leader.is_live(voter) => Ok(()),
        Some(_) => admin.change_voter(VoterChange::remove(id)).await,
        None => {
            let (host, port) = (address.host.to_string(), address.port);
            let listener = Listener { host, port, ..Default::default() };
            admin.change_voter(VoterChange::add(id).listener(Some(listener))).await
        }
    }
}
