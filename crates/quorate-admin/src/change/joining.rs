//! Following a new voter through its snapshot download and its catch-up.
//!
//! DescribeQuorum lists a node only once it fetches the log. Until then, a Quorate leader names it
//! in DescribeReplica, and the node itself reports its progress.

use std::time::Duration;

use quorate_core::wording::term;
use quorate_wire::message::{DescribeReplicaResponse, DescribedDownload};
use tokio::time::Instant;

use super::VoterChange;
use crate::connection::READ_TIMEOUT;
use crate::quorum::Quorum;
use crate::{Connection, Endpoint, Error, ErrorKind};

/// A node reports no progress while it verifies a snapshot. It is given time for this rate.
const VERIFIED_BYTES_PER_SECOND: u64 = 10 << 20;

/// The furthest that a node has come under one leader. Only going beyond it is progress, so the
/// wait ends for a node that repeats its download or falls behind.
#[derive(Debug, Default)]
pub(super) struct Joining {
    epoch: i32,
    downloaded: i64,
    verifying_since: Option<Instant>,
    least_lag: Option<i64>,
}

impl Joining {
    /// Returns whether the node has advanced since the earlier polls.
    pub(super) fn has_advanced(&mut self, id: i32, quorum: &Quorum) -> bool {
        let description = &quorum.description;
        let (epoch, high_watermark) =
            (description.partition.leader_epoch, description.partition.high_watermark);
        if epoch != self.epoch {
            *self = Joining { epoch, ..Joining::default() };
        }
        if let Some(download) = quorum.view(id).and_then(|view| view.download.as_ref()) {
            return self.on_download(download, Instant::now());
        }
        let end = description.live_observers(id).map(|observer| observer.log_end_offset).max();
        // A new leader does not know the high watermark at once.
        end.is_some_and(|end| {
            high_watermark >= 0 && self.on_lag(high_watermark.saturating_sub(end))
        })
    }

    fn on_download(&mut self, download: &DescribedDownload, now: Instant) -> bool {
        if download.position > self.downloaded {
            (self.downloaded, self.verifying_since) = (download.position, None);
            return true;
        }
        let size = u64::try_from(download.size).unwrap_or(0);
        download.position == download.size
            && now - *self.verifying_since.get_or_insert(now)
                < Duration::from_secs(size / VERIFIED_BYTES_PER_SECOND)
    }

    fn on_lag(&mut self, lag: i64) -> bool {
        let is_least = self.least_lag.is_none_or(|least| lag.max(0) < least);
        if is_least {
            self.least_lag = Some(lag.max(0));
        }
        is_least
    }
}

/// Adds the view of the node at the caller's address, which a Java leader does not report.
pub(super) async fn contact(change: &VoterChange, quorum: &mut Quorum) {
    let (id, description) = (change.id, &quorum.description);
    let is_known = quorum.view(id).is_some()
        || description.voter(id).is_some()
        || description.live_observers(id).next().is_some();
    let Some(listener) = change.listener.as_ref().filter(|_| !is_known) else { return };
    let endpoint = Endpoint::new(&listener.host, listener.port);
    let opened = Connection::open(&quorum.survey.connector, &endpoint, READ_TIMEOUT).await;
    let Ok(mut connection) = opened else { return };
    let Ok(view) = connection.describe_replica().await else { return };
    let is_ours = |other: &DescribeReplicaResponse| other.cluster_id == view.cluster_id;
    if view.error_code == 0
        && view.node_id == id
        && quorum.survey.views().all(|(_, other)| is_ours(other))
    {
        quorum.survey.add_reachable(endpoint, Some(view));
    }
}

/// Explains why the leader does not list a node as a live observer.
pub(super) fn obstacle(change: &VoterChange, quorum: &Quorum) -> Error {
    let id = change.id;
    let is_it = |node, directory| node == id && change.directory.is_none_or(|it| it == directory);
    let view = quorum.view(id).filter(|view| is_it(view.node_id, view.directory_id));
    let download = view.and_then(|view| view.download.as_ref());
    let mut named = quorum.changes().into_iter().flat_map(|changes| &changes.observers);
    let is_named = named.any(|it| is_it(it.observer_id, it.observer_directory_id));
    let mut listed = quorum.description.partition.observers.iter();
    let has_fetched = listed.any(|it| is_it(it.replica_id, it.replica_directory_id));
    if download.is_some() || (is_named && !has_fetched && view.is_none()) {
        let tenths = download.map(|it| (it.position.saturating_mul(10) / it.size.max(1)).min(10));
        let share = tenths.map(|tenths| format!(" ({}%)", tenths.max(0) * 10)).unwrap_or_default();
        return ErrorKind::TimedOut
            .error(format!("node {id} is downloading a snapshot{share}"))
            .next(
                "nothing was changed: check in the node's log that the download advances, and that \
             its link is faster than the writes; then retry",
            );
    }
    let with = change.directory.map(|id| format!(" with directory {id}")).unwrap_or_default();
    let error =
        ErrorKind::TimedOut.error(format!("node {id}{with} is not an observer of this quorum"));
    if view.is_some() || has_fetched {
        return error
            .next("check that the node runs and reaches the leader; its log has the cause");
    }
    error.next(term(
        "if the node is running, read its log; otherwise format the new node with \
         --no-initial-controllers and this cluster's id, list the voters in \
         controller.quorum.bootstrap.servers, and start it",
        "if the node is running, read its log; otherwise create it with `Format::joining` and \
         this cluster's name, and start it with the voters as its `peers`",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_going_further_than_before_is_progress() {
        let (start, mut joining) = (Instant::now(), Joining::default());
        let mut download = |mib: i64, seconds| {
            let download =
                DescribedDownload { position: mib << 20, size: 100 << 20, ..Default::default() };
            joining.on_download(&download, start + Duration::from_secs(seconds))
        };
        assert_eq!([0, 5, 5, 60].map(|mib| download(mib, 0)), [false, true, false, true]);
        assert_eq!([1, 60, 100].map(|mib| download(mib, 0)), [false, false, true], "a restart");
        assert_eq!([0, 9, 10].map(|seconds| download(100, seconds)), [true, true, false]);
        let lags = [900, 950, 800, 0, -5].map(|lag| joining.on_lag(lag));
        assert_eq!(lags, [true, false, true, true, false]);
    }
}
