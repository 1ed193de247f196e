//! The task that reports a node's version and digest to the leader. On the leader, it also appends
//! the records that change the level and ask for digests.
//!
//! **An upgrade of an application, from end to end.** This module sends the node's version and
//! digest to the leader, where `app/reports.rs` compares them. A record in the log then changes the
//! `app/level.rs` of every replica. Until then, `app/versions.rs` explains a refused write.

use std::time::Duration;

use quorate_app::{Codec, NodeVersion, OBSERVER_TIMEOUT};
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::message::{ErrorCode, QuorumDescription};
use quorate_core::{Epoch, Instant, NodeId};
use quorate_driver::LeaderToken;
use quorate_network::Client;
use tokio::time::sleep;

use super::sender::Sender;

/// The first interval after a leader change. It doubles with each report.
const FIRST_INTERVAL: Duration = Duration::from_millis(25);
const INTERVAL: Duration = Duration::from_secs(1);
/// The time for which a deadline waits for the stored format before an alarm.
const DEADLINE_WARNING: Duration = Duration::from_secs(10);
const CLOCK_STOPPED: &str = "no deadline passes until the cluster has stored format 3";
const CLOCK_STOPPED_STEP: &str =
    "Upgrade and start all voters and observers, and check `max_format`";
const UNVERIFIED: &str = "this node joined with a database that may differ from the first leader's \
    initial state, so it may serve rows of its own";
const UNVERIFIED_STEP: &str = "Implement `App::digest`, which compares the states. Or call \
    `Replicated::snapshot` on the leader, move this node's state and directory away, and let it \
    join again";

impl<R: Send + 'static> Sender<R> {
    /// Runs while the leader stays the same.
    pub(super) async fn report(
        &self,
        epoch: Epoch,
        leader: Option<NodeId>,
        token: Option<LeaderToken>,
    ) {
        let (clock, mut interval, mut client) = (self.link.clock, FIRST_INTERVAL, None);
        let (elected_at, mut checked_at) = (clock.now(), clock.now());
        let mut waits_since = elected_at;
        loop {
            let (request, on_response) = self.reports.report(self.id);
            let response = match leader {
                Some(leader) if leader != self.id => {
                    self.call_leader(leader, &request, &mut client).await
                }
                _ => self.reports.on_report(clock.now(), &request).ok(),
            };
            if let Some(response) = response {
                on_response(&response);
                if let Some(leader) = leader
                    && leader != self.id
                {
                    self.fetch_versions(leader, &mut client).await;
                }
            }
            if !self.reports.has_waiting_deadline() {
                waits_since = clock.now();
            }
            let is_clock_stopped = clock.now().since(waits_since) >= DEADLINE_WARNING;
            let quorum =
                self.publish(is_clock_stopped).await.filter(|quorum| quorum.epoch == epoch);
            if let (Some(token), Some(quorum)) = (&token, quorum) {
                let now = clock.now();
                let versions = self.versions(now, &quorum);
                let mut records = Vec::from_iter(self.next_level(now, elected_at, &versions));
                self.reports.set_versions(versions);
                if now.since(checked_at) >= self.digest_interval {
                    checked_at = now;
                    records.extend(self.reports.next_check());
                }
                if !records.is_empty() {
                    // If this fails, a later round finds the same change again.
                    drop(self.handle.append(token, records));
                }
                self.hand_over_if_diverged(&quorum).await;
            }
            sleep(interval).await;
            interval = INTERVAL.min(interval * 2).min(self.digest_interval.max(FIRST_INTERVAL));
        }
    }

    /// New nodes and backups copy the leader's snapshot, so a node with a wrong state must not lead.
    async fn hand_over_if_diverged(&self, quorum: &QuorumDescription) {
        let Some(divergence) = self.reports.divergence() else { return };
        let voters = quorum.voters.iter().filter(|it| divergence.majority.contains(&it.key.id.0));
        let fetching =
            voters.filter(|it| it.last_fetch.is_some_and(|age| age < self.fetch_timeout));
        if let Some(to) = fetching.max_by_key(|it| it.log_end).map(|it| it.key.id) {
            tracing::warn!(%to, "the state of this leader has diverged: handing over");
            drop(self.handle.transfer(to).await);
        }
    }

    /// Keeps a current list for refused writes, which then need not wait for the leader.
    async fn fetch_versions(&self, leader: NodeId, client: &mut Option<Client>) {
        let mut versions = None;
        if let Some(request) = self.reports.versions_request() {
            let response = self.call_leader(leader, &request, client).await;
            versions = response.and_then(|data| Codec::decode(&data).ok());
        }
        self.reports.set_versions(versions.unwrap_or_default());
    }

    /// A failure needs no log line: the replica reports a leader that it cannot reach.
    async fn call_leader(
        &self,
        leader: NodeId,
        request: &quorate_wire::message::EnvelopeRequest,
        slot: &mut Option<Client>,
    ) -> Option<Vec<u8>> {
        let mut client = match slot.take() {
            Some(client) => client,
            None => self.connect(leader, self.request_timeout).await.ok()?,
        };
        let (response, _) = client.call(request).await.ok()?;
        *slot = Some(client);
        let data = response.response_data.filter(|_| response.error_code == ErrorCode::NONE.0);
        data.map(Vec::from)
    }

    /// Updates the alarms and the status, and returns the leader's view of the replicas.
    async fn publish(&self, is_clock_stopped: bool) -> Option<QuorumDescription> {
        let divergence = self.reports.divergence();
        self.link.set_rivals(divergence.as_ref().map_or(&[], |it| &it.rivals));
        let (at, diverged) = divergence.map(|found| (found.at, found.alarm)).unzip();
        let deadlines = self.link.deadlines.get();
        let mut alarms = deadlines.map_or(Vec::new(), |deadlines| deadlines.alarms(self.id));
        alarms.extend(diverged);
        if is_clock_stopped {
            let kind = AlarmKind::ClockStopped;
            alarms.push(Alarm::new(kind, self.id, CLOCK_STOPPED, CLOCK_STOPPED_STEP));
        }
        if self.reports.is_unverified() {
            let kind = AlarmKind::UnverifiedState;
            alarms.push(Alarm::new(kind, self.id, UNVERIFIED, UNVERIFIED_STEP));
        }
        let (quorum, error) = self.handle.on_app_report(alarms).await?;
        self.link.status.change_if(|status| {
            let is_changed = (status.diverged_at, &status.snapshot_error) != (at, &error);
            (status.diverged_at, status.snapshot_error) = (at, error);
            is_changed
        });
        quorum
    }

    /// The nodes that count for the cluster's level: all voters, and the observers that may run.
    fn versions(&self, now: Instant, quorum: &QuorumDescription) -> Vec<NodeVersion> {
        let voters = quorum.voters.iter().map(|replica| (replica, true));
        let observers = quorum.observers.iter().map(|replica| (replica, false));
        let nodes = voters.chain(observers).map(|(replica, is_voter)| NodeVersion {
            id: replica.key.id.0,
            is_voter,
            version: self.reports.version_of(now, replica.key.id),
            silence: replica.last_fetch.unwrap_or(OBSERVER_TIMEOUT),
        });
        nodes.filter(|node| node.is_voter || node.silence < OBSERVER_TIMEOUT).collect()
    }

    fn next_level(
        &self,
        now: Instant,
        elected_at: Instant,
        nodes: &[NodeVersion],
    ) -> Option<bytes::Bytes> {
        let members: Vec<_> = nodes.iter().map(|node| NodeId(node.id)).collect();
        // An observer may need a fetch timeout to notice that the leader has changed.
        let has_met_all = now.since(elected_at) >= self.fetch_timeout.saturating_mul(2);
        self.reports.next_level(now, &members, has_met_all)
    }
}
