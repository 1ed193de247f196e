//! A node's health and progress, for monitoring.

use std::sync::PoisonError;
use std::time::{Duration, Instant};

use quorate_admin::assess;
use quorate_core::Offset;
use quorate_core::message::ReplicaProgress;

use super::backup::address;
use super::{App, Histogram, NotReady, Replicated, Status, StorageHealth};
use crate::raw::NodeStatistics;
use crate::readiness::reason;

/// The condition of a node at one moment. Counters start at zero with the node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Metrics {
    /// The leader, the applied offset, and the rest of [`Replicated::status`].
    pub status: Status,
    /// The reason why the node should get no requests now. A ready node has a leader that commits,
    /// and keeps up with it. If it adds itself to the voters, that is committed.
    pub not_ready: Option<NotReady>,
    /// The conditions that need an operator, as this node sees them.
    pub alarms: Vec<Alarm>,
    /// The offset below which this node knows the log to be committed.
    pub committed: Offset,
    /// The number of committed records that this node has not applied yet.
    pub apply_lag: u64,
    /// The time for which the current call of the application has been running.
    pub apply_busy_for: Duration,
    /// The first offset of the local log.
    pub log_start: Offset,
    /// The end of the local log.
    pub log_end: Offset,
    /// The voters, in the order of their ids.
    pub voters: Vec<Member>,
    /// The number of further voters that can fail before writes stop. Only the leader knows it.
    /// A voter that is stuck or keeps dropping out does not count, even while it fetches.
    pub failures_tolerated: Option<usize>,
    /// The voters that have not fetched within the fetch timeout. Only the leader knows them.
    pub silent_voters: Vec<i32>,
    /// The observers that have fetched recently. Only the leader knows them.
    pub observers: Vec<Member>,
    /// The end offset of the latest snapshot in the directory, and its size in bytes.
    pub snapshot: Option<(Offset, u64)>,
    /// The time since this node last wrote a snapshot, if it has since its start.
    pub snapshot_age: Option<Duration>,
    /// The bytes received of a snapshot that is being downloaded, and its size once that is known.
    pub download: Option<(u64, Option<u64>)>,
    /// The free space, the scrub's progress, and any damage or repair.
    pub storage: StorageHealth,
    /// The number of epochs whose leader this node has learned.
    pub leader_changes: u64,
    /// The time from the append of a batch to its commit, while this node leads.
    pub commit_latency: Histogram,
    /// The time that each write to the log took, including its sync.
    pub sync_latency: Histogram,
}

/// A condition that needs an operator. `quorate quorum describe` shows it too.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Alarm {
    /// A stable name, such as `stalled-apply`, `snapshots-failing` or `state-diverged`.
    pub code: String,
    /// The affected node, which need not be the reporting one.
    pub node: i32,
    /// The evidence and the next step.
    pub message: String,
}

/// A voter or an observer. Only the leader knows its progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its node id.
    pub id: i32,
    /// Its advertised `host:port`. An observer need not have told it.
    pub address: Option<String>,
    /// The number of records that its log lacks of the leader's.
    pub lag: Option<u64>,
    /// The time since it last fetched.
    pub last_fetch: Option<Duration>,
}

impl Metrics {
    /// Whether the node can serve writes and reads now. See [`not_ready`](Metrics::not_ready).
    pub fn is_ready(&self) -> bool {
        self.not_ready.is_none()
    }

    fn new(status: Status, not_ready: Option<NotReady>, node: NodeStatistics) -> Metrics {
        let failures_tolerated = assess(&node.evidence()).tolerated_failures;
        let NodeStatistics { view, raft, .. } = &node;
        let member = |id, address: Option<(i32, String)>, known: Option<&ReplicaProgress>| Member {
            id,
            address: address.map(|(_, address)| address),
            lag: known.and_then(|it| it.log_end).map(|end| count(view.log_end_offset - end.0)),
            last_fetch: known.and_then(|it| it.last_fetch),
        };
        let voters = view.voters.iter().map(|voter| {
            let mut known = raft.quorum.iter().flat_map(|quorum| &quorum.voters);
            let id = voter.voter_id;
            member(id, address(id, &voter.endpoints), known.find(|it| it.key.id.0 == id))
        });
        let observers = raft.quorum.iter().flat_map(|quorum| &quorum.observers).map(|known| {
            let (mut told, id) = (view.changes.iter().flat_map(|it| &it.observers), known.key.id.0);
            let told = told.find(|it| it.observer_id == id);
            member(id, told.and_then(|it| address(id, &it.endpoints)), Some(known))
        });
        let alarms = view.diagnostics().into_iter().flat_map(|diagnostics| diagnostics.alarms);
        let alarms =
            alarms.map(|it| Alarm { code: it.code, node: it.node_id, message: it.message });
        // A node knows no high watermark during an election.
        let committed = Offset(view.high_watermark).max(status.applied);
        let (snapshot, download) = (view.latest_snapshot.as_ref(), view.download.as_ref());
        Metrics {
            not_ready,
            alarms: alarms.collect(),
            committed,
            apply_lag: count(committed.0 - status.applied.0),
            apply_busy_for: node.apply_task_age.unwrap_or_default(),
            log_start: Offset(view.log_start_offset),
            log_end: Offset(view.log_end_offset.max(0)),
            voters: voters.collect(),
            failures_tolerated,
            silent_voters: raft.silent_voters.iter().map(|id| id.0).collect(),
            observers: observers.collect(),
            snapshot: snapshot.map(|it| (Offset(it.end_offset), count(it.size))),
            snapshot_age: raft.created_snapshot.map(|(age, _)| age),
            download: download.map(|it| (count(it.position), u64::try_from(it.size).ok())),
            leader_changes: raft.leader_changes,
            commit_latency: raft.commit_latency.clone(),
            storage: node.storage,
            sync_latency: node.sync_latency,
            status,
        }
    }
}

impl<A: App> Replicated<A> {
    /// Returns this node's metrics, alarms and readiness. It waits for neither the disk, the
    /// network nor the application, and adds no work to writes. Call it for each scrape or probe.
    pub async fn metrics(&self) -> Metrics {
        let Some(node) = self.0.node.handle().statistics().await else {
            let status = self.status();
            let why = status.stopped.as_ref().map(ToString::to_string);
            let stopped = reason("stopping", why.as_deref().unwrap_or("this node is stopping"));
            return Metrics::new(status, Some(stopped), NodeStatistics::default());
        };
        let findings = quorate_admin::diagnose_node(&node.view);
        let mut readiness = self.0.readiness.lock().unwrap_or_else(PoisonError::into_inner);
        let not_ready = readiness.not_ready(Instant::now(), &node, &findings);
        Metrics::new(self.status(), not_ready, node)
    }
}

fn count(difference: i64) -> u64 {
    u64::try_from(difference).unwrap_or(0)
}
