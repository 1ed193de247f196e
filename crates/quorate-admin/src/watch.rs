//! Polling a quorum for the duration of one operation.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::quorum::Quorum;
use crate::{Admin, Endpoint, Error, ErrorKind, Progress, Result, Survey, Voters};

pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Waits for something that happens promptly. The wait is not reported and ignores the timeout.
pub(crate) async fn pause() {
    sleep(Duration::from_millis(20)).await;
}

/// The retry state of one operation.
#[derive(Debug)]
pub(crate) struct Watch {
    admin: Admin,
    /// The bootstrap nodes, then every voter that a leader has reported.
    known: Vec<Endpoint>,
    /// The cluster id of the first Quorate leader. The operation stays with that cluster.
    cluster_id: Option<String>,
    started: Instant,
    /// The leader's epoch and when it was first seen.
    first_seen: Option<(i32, Instant)>,
    last_reason: String,
}

impl Watch {
    pub(crate) fn new(admin: &Admin) -> Watch {
        Watch {
            admin: admin.clone(),
            known: admin.bootstrap.to_vec(),
            cluster_id: None,
            started: Instant::now(),
            first_seen: None,
            last_reason: String::new(),
        }
    }

    /// Waits for a leader and returns the state of the quorum.
    pub(crate) async fn poll(&mut self) -> Result<Quorum> {
        loop {
            let now = Instant::now();
            let (survey, description) =
                Survey::run(&self.admin.connector, &self.known, self.cluster_id()).await;
            let Some(description) = description else {
                if survey.is_refused() {
                    return Err(survey.no_leader());
                }
                self.wait(survey.no_leader()).await?;
                continue;
            };
            for listener in description.listeners().filter_map(|(_, listener)| listener) {
                let endpoint = Endpoint::new(&listener.host, listener.port);
                if !self.known.contains(&endpoint) {
                    self.known.push(endpoint);
                }
            }
            let epoch = description.partition.leader_epoch;
            self.first_seen.take_if(|(seen, _)| *seen != epoch);
            let (_, first) = *self.first_seen.get_or_insert((epoch, now));
            let quorum = Quorum { description, survey, watched: now - first };
            if let Some(view) = quorum.leader_view() {
                self.cluster_id = Some(view.cluster_id.clone());
            }
            return Ok(quorum);
        }
    }

    /// Like [`Watch::poll`], for a result that says how many failures are tolerated.
    pub(crate) async fn poll_confirmed(&mut self) -> Result<Quorum> {
        let mut quorum = self.poll().await?;
        quorum.description.confirm_voters(&quorum.survey).await;
        Ok(quorum)
    }

    pub(crate) fn cluster_id(&self) -> Option<String> {
        self.cluster_id.clone()
    }

    /// Reports a new voter set and restarts the timeout.
    pub(crate) fn advance(&mut self, voters: &Voters) {
        (self.admin.progress)(Progress::Voters(voters));
        (self.started, self.first_seen) = (Instant::now(), None);
    }

    pub(crate) fn restart_timeout(&mut self) {
        self.started = Instant::now();
    }

    /// Waits for a commit. The first second is free: a busy leader always has uncommitted records.
    pub(crate) async fn wait_for_commit(&mut self, what: &str) -> Result<()> {
        if self.started.elapsed() < Duration::from_secs(1) {
            pause().await;
            return Ok(());
        }
        let reason = ErrorKind::OutcomeUnknown
            .error(format!("{what} in the leader's log, but the change may not be committed yet"));
        self.wait(reason.next("check that a majority of the voters is running")).await
    }

    /// Waits before a retry, or returns `reason` if it is a denial or the timeout has passed.
    pub(crate) async fn wait(&mut self, reason: Error) -> Result<()> {
        if self.started.elapsed() >= self.admin.timeout || reason.kind() == ErrorKind::Denied {
            return Err(reason);
        }
        if reason.first_line() != self.last_reason {
            self.last_reason = reason.first_line().to_owned();
            (self.admin.progress)(Progress::Waiting(&self.last_reason));
        }
        sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}

/// Detects the commit of a change. Holds the leader's epoch and log end at the first check.
#[derive(Debug, Default)]
pub(crate) struct CommitCheck(Option<(i32, i64)>);

impl CommitCheck {
    /// Returns whether the high watermark has reached the log end first seen in this epoch.
    pub(crate) fn is_committed(&mut self, quorum: &Quorum) -> bool {
        let partition = &quorum.description.partition;
        let leader = quorum.description.replicas().find(|r| r.replica_id == partition.leader_id);
        let Some(leader) = leader else { return false };
        self.0.take_if(|(epoch, _)| *epoch != partition.leader_epoch);
        let (_, end) = *self.0.get_or_insert((partition.leader_epoch, leader.log_end_offset));
        partition.high_watermark >= end
    }
}
