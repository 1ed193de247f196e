//! The state of a quorum at one moment.

use std::time::Duration;

use quorate_core::wording::term;
use quorate_wire::Uuid;
use quorate_wire::message::{
    DescribeQuorumNode, DescribeQuorumResponsePartition, DescribeReplicaResponse, DescribedChanges,
    Listener, ReplicaState,
};
use tokio::time::{Instant, sleep};

use crate::connection::READ_TIMEOUT;
use crate::findings::impaired_voters;
use crate::findings::settings::failure_limit;
use crate::voters::MAX_SILENCE;
use crate::{Connection, Endpoint, Error, ErrorKind, Result, Survey, Voters};

/// A leader holds a Fetch for up to 500 ms. Kafka counts it again at the end, even if the voter has
/// stopped meanwhile.
const MAX_FETCH_WAIT: Duration = Duration::from_millis(600);
const CONFIRMATION_INTERVAL: Duration = Duration::from_millis(100);
/// Ends the wait if the leader's clock stands still.
const MAX_CONFIRMATION: Duration = Duration::from_secs(5);

/// The leader's response to DescribeQuorum.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct QuorumDescription {
    /// The address at which the leader was contacted.
    pub endpoint: Endpoint,
    /// The leader, epoch, high watermark and replicas of the metadata log.
    pub partition: DescribeQuorumResponsePartition,
    /// The listeners of the voters.
    pub nodes: Vec<DescribeQuorumNode>,
    /// The voters that are stuck, lagging, under repair or stopped by an integrity fault.
    impaired: Vec<i32>,
    /// A limit on the tolerated failures, if the voters' static lists differ.
    failure_limit: Option<usize>,
}

impl QuorumDescription {
    /// Creates a description from the parts of a response.
    pub fn new(
        endpoint: Endpoint,
        partition: DescribeQuorumResponsePartition,
        nodes: Vec<DescribeQuorumNode>,
    ) -> QuorumDescription {
        QuorumDescription { endpoint, partition, nodes, impaired: Vec::new(), failure_limit: None }
    }

    /// Returns the leader's latest voter set, which may not be committed yet.
    ///
    /// If [`Admin`](crate::Admin) found a voter stuck or under repair, it does not count as live.
    pub fn voters(&self) -> Voters {
        let voters = self.partition.current_voters.iter();
        let fetching = voters.map(|voter| (voter.replica_id, self.is_live(voter)));
        let mut voters = Voters(fetching.collect(), None);
        voters.discount(&self.impaired, self.failure_limit);
        voters
    }

    /// Takes into account what the voters themselves report.
    pub(crate) fn assess(&mut self, survey: &Survey) {
        self.impaired = impaired_voters(survey.voter_views(self));
        self.failure_limit = failure_limit(survey, self);
    }

    /// Updates this description until each voter that may have just stopped or restarted has either
    /// fetched again or counts as down. That takes about three seconds at most.
    pub(crate) async fn confirm_voters(&mut self, survey: &Survey) {
        let (started, mut doubted) = (Instant::now(), survey.doubted_voters(self));
        let (mut connection, mut watched) = (None, Duration::ZERO);
        loop {
            doubted.retain(|id| self.is_in_doubt(*id, watched));
            if doubted.is_empty() || started.elapsed() > MAX_CONFIRMATION {
                break;
            }
            sleep(CONFIRMATION_INTERVAL).await;
            watched = started.elapsed().saturating_sub(MAX_FETCH_WAIT);
            if connection.is_none() {
                let opened = Connection::open(&survey.connector, &self.endpoint, READ_TIMEOUT);
                connection = opened.await.ok();
            }
            let Some(connection) = &mut connection else { break };
            let Ok(Some(newer)) = connection.describe_quorum().await else { break };
            (self.partition, self.nodes) = (newer.partition, newer.nodes);
        }
        self.assess(survey);
        // If the leader has stopped responding, nothing speaks for them.
        self.impaired.extend(doubted);
    }

    /// Returns whether a voter counts as live but has not fetched for the time `watched`. It may
    /// have just died. Within seconds it either fetches or counts as down.
    fn is_in_doubt(&self, id: i32, watched: Duration) -> bool {
        let watched = i64::try_from(watched.as_millis()).unwrap_or(i64::MAX);
        id != self.partition.leader_id
            && self.voter(id).is_some_and(|it| self.is_live(it) && self.silence_ms(it) >= watched)
    }

    /// Returns whether a replica has fetched in the last three seconds.
    pub fn is_live(&self, replica: &ReplicaState) -> bool {
        let silence = Duration::from_millis(self.silence_ms(replica).unsigned_abs());
        replica.last_fetch_timestamp >= 0 && silence <= MAX_SILENCE
    }

    /// Returns whether a node has sent a new Fetch within the time `watched`.
    pub(crate) fn has_fetched(&self, id: i32, watched: Duration) -> bool {
        let watched =
            i64::try_from(watched.saturating_sub(MAX_FETCH_WAIT).as_millis()).unwrap_or(i64::MAX);
        self.replicas().any(|it| it.replica_id == id && self.silence_ms(it) < watched)
    }

    /// Returns the live observers with this node id, one per directory.
    pub fn live_observers(&self, id: i32) -> impl Iterator<Item = &ReplicaState> {
        self.partition.observers.iter().filter(move |o| o.replica_id == id && self.is_live(o))
    }

    pub(crate) fn voter(&self, id: i32) -> Option<&ReplicaState> {
        self.partition.current_voters.iter().find(|voter| voter.replica_id == id)
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &ReplicaState> {
        self.partition.current_voters.iter().chain(&self.partition.observers)
    }

    /// Returns the name of the listener that the controllers use among themselves.
    pub(crate) fn default_listener(&self) -> Option<&str> {
        let listeners = || self.nodes.iter().flat_map(|node| &node.listeners);
        let Endpoint { host, port } = &self.endpoint;
        let contacted = listeners().find(|l| l.host == **host && l.port == *port);
        let same_port = listeners().find(|l| l.port == *port);
        contacted.or(same_port).or(listeners().next()).map(|listener| listener.name.as_str())
    }

    /// Returns each voter's id, and its endpoint for the listener on which the leader responded.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = (i32, Option<&Listener>)> {
        let name = self.default_listener();
        self.nodes.iter().map(move |node| {
            let same = node.listeners.iter().find(|it| Some(it.name.as_str()) == name);
            (node.node_id, same.or(node.listeners.first()))
        })
    }

    /// Uses the leader's clock: the leader's own entry carries the time of the response.
    fn silence_ms(&self, replica: &ReplicaState) -> i64 {
        let now = self.replicas().map(|replica| replica.last_fetch_timestamp).max().unwrap_or(-1);
        now.saturating_sub(replica.last_fetch_timestamp)
    }
}

/// The result of one poll of a quorum that has a leader.
#[derive(Debug)]
pub(crate) struct Quorum {
    pub(crate) description: QuorumDescription,
    pub(crate) survey: Survey,
    /// How long this leader had been watched before the poll.
    pub(crate) watched: Duration,
}

impl Quorum {
    /// Returns whether a voter counts as live but has not fetched since watching began.
    pub(crate) fn is_in_doubt(&self, id: i32) -> bool {
        self.description.is_in_doubt(id, self.watched)
    }

    /// Returns whether a live observer with this id has not fetched since the watch began. It may
    /// be the old directory of a voter whose disk has just been replaced.
    pub(crate) fn is_observer_in_doubt(&self, id: i32) -> bool {
        let watched = i64::try_from(self.watched.as_millis()).unwrap_or(i64::MAX);
        self.description.live_observers(id).any(|it| self.description.silence_ms(it) >= watched)
    }

    pub(crate) fn view(&self, id: i32) -> Option<&DescribeReplicaResponse> {
        self.survey.views().map(|(_, view)| view).find(|view| view.node_id == id)
    }

    /// Returns `None` for a Java leader.
    pub(crate) fn leader_view(&self) -> Option<&DescribeReplicaResponse> {
        self.view(self.description.partition.leader_id)
    }

    pub(crate) fn changes(&self) -> Option<&DescribedChanges> {
        self.leader_view()?.changes.as_ref()
    }

    /// Returns the target of the leader's reassignment.
    pub(crate) fn target(&self) -> Option<&Vec<i32>> {
        self.changes()?.target_voters.as_ref()
    }

    /// Returns whether the voters are recorded in the log (kraft.version 1).
    pub(crate) fn is_reconfigurable(&self) -> bool {
        let mut voters = self.description.partition.current_voters.iter();
        match self.leader_view() {
            Some(view) => view.kraft_version > 0,
            None => voters.any(|voter| voter.replica_directory_id != Uuid::ZERO),
        }
    }

    pub(crate) fn check_reconfigurable(&self) -> Result<()> {
        if self.is_reconfigurable() {
            return Ok(());
        }
        Err(ErrorKind::Unsupported
            .error("this cluster has static voters: its kraft.version is 0")
            .next(term(
                "run `quorate quorum upgrade` first; it needs no downtime",
                "call `Admin::upgrade` first; it needs no downtime",
            )))
    }

    pub(crate) fn rejection(&self, message: &str) -> Error {
        let leader = &self.description.endpoint;
        ErrorKind::Rejected.error(format!("the leader at {leader} rejected the request: {message}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(replica_id: i32, last_fetch_timestamp: i64) -> ReplicaState {
        ReplicaState { replica_id, last_fetch_timestamp, ..Default::default() }
    }

    #[test]
    fn liveness_follows_the_leaders_clock() {
        let partition = DescribeQuorumResponsePartition {
            current_voters: vec![replica(1, 9000), replica(2, 6000), replica(3, 5999)],
            observers: vec![replica(4, -1)],
            ..Default::default()
        };
        let description = QuorumDescription::new(Endpoint::new("c", 9093), partition, Vec::new());
        let voters = description.voters();
        assert_eq!((voters.size(), voters.live(), voters.tolerated()), (3, 2, Some(0)));
        assert_eq!(description.live_observers(4).count(), 0, "it has never fetched");
        assert_eq!(voters.without(2).tolerated(), None, "one of two");
        assert_eq!(voters.without(3).tolerated(), Some(0));
        assert_eq!(voters.with(4, true).tolerated(), Some(0), "three of four");
    }
}
