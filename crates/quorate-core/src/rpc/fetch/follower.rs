//! The fetcher's side of Fetch: choosing a destination and applying the response (KIP-595).

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::super::Handled;
use crate::guard::Permission;
use crate::ids::{NodeId, Offset, OffsetAndEpoch};
use crate::io::{Batch, Content, Destination, Event, IntegrityFault, Write};
use crate::message::{
    ErrorCode, FetchOutcome, FetchRequest, FetchResponse, FetcherHighWatermark, Received, Request,
};
use crate::outbox::Context;
use crate::reasons::LOWER_HIGH_WATERMARK;
use crate::repair::ANONYMOUS;
use crate::replica::Replica;
use crate::role::{Follower, Role};

impl Replica {
    /// Sends Fetch to the leader, or FetchSnapshot during a download. Fetches from a bootstrap
    /// server instead while no leader is known or requests to the leader are backing off.
    pub(in crate::rpc) fn send_fetch(&mut self, cx: &mut Context<'_>) {
        if self.is_shutting_down() || !self.may(Permission::Follow) {
            return;
        }
        if self.outbox.is_fetching() {
            return self.send_acknowledgement(cx);
        }
        let to = match &self.role {
            Role::Follower(role) if !self.outbox.is_backing_off(role.leader) => {
                if !self.outbox.is_ready(role.leader) {
                    return;
                }
                self.leader_destination(role)
            }
            Role::Follower(_) | Role::Unattached(_) => self.bootstrap_server(),
            _ => return,
        };
        self.forget_failed_fallback();
        let Some(to) = to else { return };
        if let Role::Follower(role) = &self.role
            && role.leader == to.id
            && role.running_download().is_some()
        {
            return self.send_fetch_snapshot(cx, to);
        }
        if let Some(snapshot) = self.snapshot_to_check()
            && self.leader() == Some(to.id)
        {
            return self.request_snapshot_header(cx, to, snapshot);
        }
        let from = self.record_to_compare().unwrap_or_else(|| self.log.end_and_epoch());
        let mut request = self.fetch_request(from);
        if self.record_to_compare().is_some() {
            // A comparison does not count for check-quorum, so it must be quick on a slow link. A
            // leader that cannot send a header alone sends one batch.
            request.header_only = true;
            request.max_bytes = 1;
        }
        // Only one Fetch is in flight, so a silent server must leave time to retry the leader.
        let timeout = match &self.role {
            Role::Follower(role) if role.leader != to.id => {
                self.config.request_timeout.min(self.config.fetch_timeout / 2)
            }
            _ => self.config.request_timeout,
        };
        self.outbox.request(cx, to, Request::Fetch(request), timeout);
    }

    pub(crate) fn leader_destination(&self, role: &Follower) -> Option<Destination> {
        let advertised = role.endpoints.get(&self.config.default_listener);
        let endpoint =
            role.fallback.as_ref().or(advertised).or_else(|| role.endpoints.values().next());
        Some(Destination { id: role.leader, endpoint: endpoint?.clone() })
    }

    pub(crate) fn fetch_request(&self, from: OffsetAndEpoch) -> FetchRequest {
        let max_wait = match &self.role {
            Role::Follower(role) if !role.allows_long_poll() => Duration::ZERO,
            _ => self.config.fetch_max_wait,
        };
        let replica = if self.may(Permission::Acknowledge) { self.config.key() } else { ANONYMOUS };
        FetchRequest {
            replica,
            epoch: self.epoch,
            offset: from.offset,
            last_fetched_epoch: from.epoch,
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            max_bytes: i32::try_from(self.config.fetch_max_bytes).unwrap_or(i32::MAX),
            high_watermark: self
                .high_watermark
                .map_or(FetcherHighWatermark::Unknown, FetcherHighWatermark::Known),
            endpoints: self.unrecorded_endpoints(),
            header_only: false,
        }
    }

    /// Picks a random bootstrap server or voter for leader discovery, if no request is pending.
    fn bootstrap_server(&mut self) -> Option<Destination> {
        // An empty voter (`repair/empty.rs`) searches even while its pre-votes are in flight.
        if self.outbox.is_awaiting() && !self.is_empty_voter() {
            return None;
        }
        let listener = &self.config.default_listener;
        let mine = self.config.endpoints.get(listener);
        let mut servers: Vec<Destination> = if self.config.bootstrap_servers.is_empty() {
            let voters = self.config.static_voters.ids().filter(|id| *id != self.config.node);
            voters
                .filter_map(|id| {
                    let endpoint = self.config.static_voters.endpoint(id, listener)?.clone();
                    Some(Destination { id, endpoint })
                })
                .collect()
        } else {
            let ids = (2..).map(|n: i32| NodeId(-n));
            ids.zip(&self.config.bootstrap_servers)
                .filter(|(_, endpoint)| Some(*endpoint) != mine)
                .map(|(id, endpoint)| Destination { id, endpoint: endpoint.clone() })
                .collect()
        };
        // Differs from Kafka, which tries only configured servers. They may all have been replaced.
        for id in self.voters.voters().ids().filter(|id| *id != self.config.node) {
            let Some(voter) = self.voter_destination(id) else { continue };
            if servers.iter().all(|server| server.endpoint != voter.endpoint) {
                servers.push(voter);
            }
        }
        if servers.is_empty() {
            return None;
        }
        let first = self.rng.below(servers.len());
        let (before, from) = servers.split_at(first);
        from.iter().chain(before).find(|server| self.outbox.is_ready(server.id)).cloned()
    }

    pub(in crate::rpc) fn on_fetch_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: FetchResponse<Received>,
    ) -> Handled {
        self.learn_fallback(from, &response);
        if from < Destination::LEADER {
            self.needs_bootstrap_response = false;
        }
        if response.error == ErrorCode::UNKNOWN_SERVER_ERROR && response.current.leader.is_none() {
            self.raise_leader_has_own_id(cx.now);
        }
        let was_comparing = self.comparison().is_some();
        let was_empty_voter = self.is_empty_voter();
        match self.check_response(cx, from, response.error, &response.current) {
            Handled::Continue => {}
            handled => return handled,
        }
        let Role::Follower(role) = &self.role else {
            return Handled::BackOff;
        };
        // Accept records only from the leader of the current epoch.
        if response.error != ErrorCode::NONE
            || response.current.leader != Some(role.leader)
            || !self.may(Permission::Follow)
        {
            return Handled::BackOff;
        }
        let is_comparing = role.comparison.is_some();
        self.cancel_snapshot_check();
        if was_comparing {
            return self.compare_committed(cx, &response);
        } else if is_comparing {
            // This response has revealed the leader, whose records must wait for the comparison.
            return Handled::Done;
        }
        if was_empty_voter {
            // This response has revealed the leader. The node may now reopen its directory under
            // another id, which a download would hold up.
            return Handled::Done;
        }
        if self.list_change.is_some() {
            if self.record_to_compare().is_some() {
                let is_equal = self.compare_logs(cx, &response.outcome);
                return if is_equal { Handled::Done } else { Handled::BackOff };
            }
            self.on_leader_log_start(response.log_start);
        }
        if !matches!(response.outcome, FetchOutcome::Snapshot(_))
            && let Role::Follower(role) = &mut self.role
        {
            // The leader no longer offers a snapshot, so any download is unnecessary.
            cx.output.snapshot_writes.extend(role.abandon_download());
        }
        let handled = match response.outcome {
            FetchOutcome::Diverging(diverging) => self.truncate_to(cx, from, diverging),
            FetchOutcome::Snapshot(id) => self.begin_download(cx, from, id),
            FetchOutcome::Records(received) => {
                let handled = self.append_received(cx, from, received);
                if self.may(Permission::Follow) {
                    self.learn_high_watermark(cx, from, response.high_watermark);
                }
                handled
            }
        };
        let fetch_deadline = cx.now + self.config.fetch_timeout;
        if self.may(Permission::Follow)
            && let (Handled::Done, Role::Follower(role)) = (&handled, &mut self.role)
        {
            role.on_fetched(fetch_deadline);
        }
        handled
    }

    /// Truncates the log to where it diverges from the leader's, unless that loses committed data.
    pub(in crate::rpc) fn truncate_to(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        diverging: OffsetAndEpoch,
    ) -> Handled {
        let target = self.truncation_target(diverging);
        if diverging.offset.0 < 0 || diverging.epoch.0 < 0 || target >= self.log.end() {
            self.report_invalid(
                cx,
                Some(from),
                format!(
                    "divergence at {diverging} would not truncate the log, which ends at {}",
                    self.log.end_and_epoch()
                ),
            );
            return Handled::BackOff;
        }
        // Our records from `diverging.offset` on are not in the leader's log, even those below
        // `target`. If any of them is committed, the leader lacks committed data.
        let diverges_at = target.min(diverging.offset);
        if diverges_at < self.protected_end() || target < self.log.start() {
            return self.on_contradiction(cx, diverging);
        }
        if self.refuse_truncation(cx, target, diverging) {
            return Handled::BackOff;
        }
        self.outbox.write(cx, Write::Truncate { to: target });
        self.log.truncate(target);
        self.voters.truncate(target);
        let event = Event::Truncated { to: target, generation: self.log.generation() };
        cx.output.events.push(event);
        Handled::Done
    }

    /// Returns the offset to truncate to if the leader reports this diverging epoch. The driver
    /// rejects the response if that offset is inside a batch, because logs with a common history
    /// diverge only at batch boundaries. While the logs are only being compared, it is the log end.
    pub fn truncation_target(&self, diverging: OffsetAndEpoch) -> Offset {
        let ours = self.log.end_of_epoch(diverging.epoch);
        if self.record_to_compare().is_some() {
            self.log.end()
        } else if diverging.epoch.0 == 0 {
            diverging.offset.min(self.log.end())
        } else if ours.epoch == diverging.epoch {
            ours.offset.min(diverging.offset)
        } else {
            ours.offset
        }
    }

    /// Describes a divergence from the leader's log, unless that proves nothing.
    pub(crate) fn fault_at(&self, diverging: OffsetAndEpoch) -> Option<IntegrityFault> {
        if self.is_election_state_lost() {
            // The leader may be a deposed one, which this replica can no longer recognize.
            return None;
        }
        let Role::Follower(role) = &self.role else {
            return None;
        };
        Some(IntegrityFault {
            leader: role.leader,
            epoch: self.epoch,
            diverging,
            high_watermark: self.protected_end(),
            log_end: self.log.end_and_epoch(),
        })
    }

    pub(crate) fn enter_integrity_fault(&mut self, cx: &mut Context<'_>, fault: IntegrityFault) {
        self.integrity_fault = Some(fault.clone());
        // Omit the event if an edit of `controller.quorum.voters` is the cause: it has an alarm.
        if !self.refuses_leader() {
            cx.output.events.push(Event::IntegrityFault(fault));
        }
    }

    /// Appends batches until one is invalid or does not continue the log. The rest is refetched.
    fn append_received(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        received: Received,
    ) -> Handled {
        let is_empty = received.first_offsets().is_none() && received.rejected.is_none();
        let log_end = self.log.end();
        let mut rejected = received.rejected;
        for batch in received.batches {
            // A former leader's delayed response may hold batches of a newer epoch (KAFKA-18723).
            if batch.epoch > self.epoch {
                break;
            }
            let fits = batch.base == self.log.end()
                && batch.end > batch.base
                && batch.epoch.0 > 0
                && batch.epoch >= self.log.last_epoch();
            if !fits {
                let (base, end, epoch) = (batch.base, batch.end, batch.epoch);
                rejected = Some(format!(
                    "batch {base}..{end} of epoch {epoch} after {}",
                    self.log.end_and_epoch()
                ));
                break;
            }
            if self.is_from_another_history(&batch) {
                return self.on_contradiction(cx, self.log.end_and_epoch());
            }
            let write = self.outbox.write(
                cx,
                Write::Append(Batch {
                    base: batch.base,
                    end: batch.end,
                    epoch: batch.epoch,
                    encoded_len: batch.bytes.len(),
                    content: Content::Encoded(batch.bytes),
                }),
            );
            self.log.append(write, batch.epoch, batch.base, batch.end);
            for (offset, record) in batch.control {
                self.apply_control(cx.now, offset, record);
            }
        }
        if let Some(what) = rejected {
            self.report_invalid(cx, Some(from), what);
        }
        // Differs from Kafka, which refetches unusable batches without a backoff.
        if is_empty || self.log.end() > log_end { Handled::Done } else { Handled::BackOff }
    }

    /// Adopts the leader's high watermark, capped at the local log end. It never decreases.
    fn learn_high_watermark(&mut self, cx: &mut Context<'_>, from: NodeId, theirs: Option<Offset>) {
        let Some(mut theirs) = theirs.filter(|offset| offset.0 >= 0) else {
            return;
        };
        // After catching up, delay auto-join and UpdateRaftVoter until the leader should have the
        // next Fetch, which reports the progress but first waits for the local sync.
        let reported_at = cx.now + self.config.retry_backoff + self.outbox.write_time() * 2;
        if let Role::Follower(role) = &mut self.role {
            theirs = role.read_index.map_or(theirs, |index| index.max(theirs));
            let was_behind = core::mem::replace(&mut role.is_behind, theirs > self.log.end());
            if was_behind && !role.is_behind {
                role.update_voter_at = role.update_voter_at.max(reported_at);
            }
        }
        match self.high_watermark {
            Some(ours) if theirs < ours => {
                self.report_invalid(
                    cx,
                    Some(from),
                    format!(
                        "{LOWER_HIGH_WATERMARK} {theirs} is below this node's {ours} and is \
                     ignored"
                    ),
                );
            }
            ours => {
                let known = theirs.min(self.log.end());
                if ours.is_none_or(|ours| known > ours) {
                    self.set_high_watermark(cx, known);
                }
            }
        }
    }
}
