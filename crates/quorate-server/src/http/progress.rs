//! The voters' progress, which only the leader knows. Other nodes request it for their status page.

use std::time::Duration;

use quorate_admin::{Connection, Connector, ErrorKind};
use quorate_core::Endpoint;
use quorate_core::message::QuorumDescription;
use quorate_wire::message::DescribeReplicaResponse;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

const INTERVAL: Duration = Duration::from_millis(500);
/// Keeps the response current for scripts that poll slowly.
const AFTER_VIEW: Duration = Duration::from_secs(600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Each denial is logged by the leader, and is unlikely to go away.
pub(super) const DENIAL_BACKOFF: Duration = Duration::from_secs(300);
/// The time for which a leader's response is shown.
const MAX_AGE: Duration = Duration::from_secs(3);

/// A voter as the leader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) id: i32,
    /// `None` until the voter has fetched from this leader.
    pub(super) log_end: Option<i64>,
    /// The number of the leader's records that the voter has not acknowledged.
    pub(super) lag: Option<i64>,
    pub(super) last_fetch: Option<Duration>,
    pub(super) last_caught_up: Option<Duration>,
}

/// A leader's response.
pub(super) struct Remote {
    received: Instant,
    epoch: i32,
    pub(super) voters: Vec<Progress>,
    /// The leader's own view, which has details that need a login. A Java leader has none.
    pub(super) view: Option<DescribeReplicaResponse>,
    pub(super) status_page: Option<Endpoint>,
}

impl Remote {
    pub(super) fn is_current(&self, epoch: i32) -> bool {
        self.epoch == epoch && self.received.elapsed() < MAX_AGE
    }

    fn add_view(&mut self, leader: &Endpoint, view: &DescribeReplicaResponse) {
        self.view = Some(view.clone());
        let page = view.diagnostics().and_then(|it| it.settings?.status_page).map(|it| {
            Endpoint::new(if it.host.is_empty() { &leader.host } else { &it.host }, it.port)
        });
        self.status_page = page.filter(|it| leader.is_loopback() || !it.is_loopback());
    }
}

/// Converts this node's own description as the leader.
pub(super) fn local(quorum: &QuorumDescription, log_end: i64) -> Vec<Progress> {
    let voters = quorum.voters.iter().map(|voter| Progress {
        id: voter.key.id.0,
        log_end: voter.log_end.map(|end| end.0),
        lag: voter.log_end.map(|end| log_end.saturating_sub(end.0).max(0)),
        last_fetch: voter.last_fetch,
        last_caught_up: voter.last_caught_up,
    });
    voters.collect()
}

/// Asks the `leader` regularly, for some time after each of the `views`.
pub(super) async fn follow(
    connector: Connector,
    leader: watch::Receiver<Option<Endpoint>>,
    mut views: watch::Receiver<()>,
    results: watch::Sender<Option<Remote>>,
) {
    let (mut open, mut until) = (None, Instant::now());
    loop {
        if until <= Instant::now() || views.has_changed().unwrap_or(true) {
            let Ok(()) = views.changed().await else { return };
            until = Instant::now() + AFTER_VIEW;
        }
        let Some(endpoint) = leader.borrow().clone() else {
            sleep(INTERVAL).await;
            continue;
        };
        let reused = open.take().filter(|(to, _)| *to == endpoint);
        let describe = async {
            let mut connection = match reused {
                Some((_, connection)) => connection,
                None => Connection::open(&connector, &endpoint, REQUEST_TIMEOUT).await?,
            };
            let mut found = connection.describe_quorum().await?.as_ref().map(remote);
            match connection.describe_replica().await {
                Ok(view) => found.iter_mut().for_each(|it| it.add_view(&endpoint, &view)),
                Err(error) if error.kind() == ErrorKind::Unsupported => {}
                Err(error) => return Err(error),
            }
            Ok((connection, found))
        };
        match describe.await {
            Ok((connection, found)) => {
                results.send_replace(found);
                open = Some((endpoint, connection));
            }
            Err(error) if error.kind() == ErrorKind::Denied => {
                tracing::info!(%error, "the status page cannot show the other voters' lag");
                sleep(DENIAL_BACKOFF).await;
            }
            Err(error) => tracing::debug!(%error, "cannot describe the quorum for the status page"),
        }
        sleep(INTERVAL).await;
    }
}

fn remote(description: &quorate_admin::QuorumDescription) -> Remote {
    let partition = &description.partition;
    let replicas = || partition.current_voters.iter().chain(&partition.observers);
    // The leader's own entry has its clock and its log end.
    let leader = replicas().find(|replica| replica.replica_id == partition.leader_id);
    let (now_ms, end) = leader.map_or((-1, -1), |it| (it.last_fetch_timestamp, it.log_end_offset));
    let age = |ms: i64| {
        (ms >= 0 && now_ms >= 0).then(|| Duration::from_millis((now_ms - ms).max(0).unsigned_abs()))
    };
    let voters = partition.current_voters.iter().take(super::sample::MAX_VOTERS).map(|voter| {
        let log_end = (voter.log_end_offset >= 0).then_some(voter.log_end_offset);
        Progress {
            id: voter.replica_id,
            log_end,
            lag: log_end.filter(|_| end >= 0).map(|own| (end - own).max(0)),
            last_fetch: age(voter.last_fetch_timestamp),
            last_caught_up: age(voter.last_caught_up_timestamp),
        }
    });
    Remote {
        received: Instant::now(),
        epoch: partition.leader_epoch,
        voters: voters.collect(),
        view: None,
        status_page: None,
    }
}
