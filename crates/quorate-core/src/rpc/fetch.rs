//! The leader's side of Fetch, which replicates, acknowledges and acts as a heartbeat (KIP-595,
//! KIP-1166). A Fetch with nothing to return is *parked*, as in Kafka's purgatory, until the log
//! grows, the high watermark advances or its wait ends. `fetch/follower.rs` has the other side.

mod follower;

use alloc::format;
use core::time::Duration;

use crate::guard::Permission;
use crate::ids::{Epoch, Instant, Offset};
use crate::io::{Event, RequestId};
use crate::message::{
    CurrentLeader, ErrorCode, FetchOutcome, FetchRequest, FetchResponse, FetcherHighWatermark,
    LogRange, Response, Via,
};
use crate::outbox::Context;
use crate::reasons::LATE_FETCH;
use crate::replica::Replica;
use crate::role::{Parked, Role};

/// The longest time for which a Fetch is parked: its client may be gone, and each `Replica::step`
/// scans all parked Fetches. Replicas request 500 ms, and Kafka's clients time out after 30 s.
///
/// Differs from Kafka, which honours any requested wait, up to 24 days.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// The limit on record bytes in a response. Only the first batch may exceed it.
///
/// Differs from Kafka, where a response stops at the end of a segment. A Java fetcher exits if a
/// response exceeds its own segment size, whose minimum is 8 MiB.
pub(crate) const MAX_RECORD_BYTES: u32 = 8 << 20;

impl Replica {
    /// Responds to a Fetch, or parks it if there is nothing to return yet.
    pub(crate) fn on_fetch_request(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: Via,
        request: FetchRequest,
        offers_stream: bool,
    ) {
        let until = cx.now + max_wait(&request);
        let mut fetch = Parked { id, via, request, until };
        if fetch.request.replica.id == self.config.node {
            self.audit_own_id(cx.now, fetch.request.replica);
        }
        if let Err(error) = self.check_fetch(&fetch.request) {
            return self.reject_fetch(cx, &fetch, error);
        }
        if fetch.request.replica.id == self.config.node {
            return self.reject_fetch(cx, &fetch, ErrorCode::UNKNOWN_SERVER_ERROR);
        }
        if let Err(error) = self.check_fetcher(cx.now, &fetch.request) {
            return self.reject_fetch(cx, &fetch, error);
        }
        self.complete_previous_fetch(cx, &fetch);
        let outcome = self.position(&fetch.request);
        let has_missed_commit = self.may_have_missed_commit(&fetch.request);
        if let FetchOutcome::Records(_) = outcome {
            self.acknowledge(cx, &fetch.request, false);
            if offers_stream && self.voters.voters().contains(&fetch.request.replica) {
                return self.open_stream(cx.now, fetch);
            }
        } else if let Role::Leader(leader) = &mut self.role {
            leader.on_mismatch(fetch.request.replica, self.voters.voters());
        }
        if has_missed_commit || self.lacks_high_watermark(&fetch) {
            let is_urgent =
                self.is_idle() && !self.voters.voters().contains(&fetch.request.replica);
            let linger = if is_urgent { Duration::ZERO } else { self.config.high_watermark_linger };
            fetch.until = fetch.until.min(cx.now + linger);
        }
        if must_respond_now(&outcome) || fetch.until <= cx.now {
            self.respond_to_fetch(cx, &fetch, outcome);
        } else {
            self.park(cx, fetch);
        }
    }

    pub(crate) fn check_fetch(&self, request: &FetchRequest) -> Result<(), ErrorCode> {
        let is_malformed = request.max_wait_ms < 0
            || request.offset.0 < 0
            || request.last_fetched_epoch.0 < 0
            || request.last_fetched_epoch > request.epoch;
        if is_malformed {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        self.check_leader(request.epoch)
    }

    /// Checks that this replica is the leader of `epoch` and still serves requests.
    pub(crate) fn check_leader(&self, epoch: Epoch) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            return Err(ErrorCode::FENCED_LEADER_EPOCH);
        }
        if epoch > self.epoch {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        }
        match &self.role {
            Role::Leader(leader) if leader.is_draining => Ok(()),
            Role::Leader(_) if self.is_shutting_down() => Err(ErrorCode::BROKER_NOT_AVAILABLE),
            Role::Leader(_) => Ok(()),
            _ => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        }
    }

    /// Compares the fetcher's log with ours, and chooses records, a diverging epoch or a snapshot.
    pub(crate) fn position(&self, request: &FetchRequest) -> FetchOutcome<LogRange> {
        let (from, epoch) = (request.offset, request.last_fetched_epoch);
        if let Some(earliest) = self.log.earliest_snapshot()
            && let Some(latest) = self.log.latest_snapshot()
        {
            let is_below = from < self.log.start() || epoch < earliest.id.epoch;
            // Differs from Kafka, which offers the latest snapshot here and at the log start below.
            // A log with a higher last epoch must be truncated first, or a Java fetcher exits.
            if is_below && epoch > latest.id.epoch {
                return FetchOutcome::Diverging(latest.id);
            }
            if is_below || from == Offset::ZERO {
                return FetchOutcome::Snapshot(latest.id);
            }
        }
        if let Some(start) = self.log.known_start()
            && from == start.offset
            && epoch > start.epoch
        {
            return FetchOutcome::Diverging(start);
        }
        if from > Offset::ZERO {
            let end = self.log.end_of_epoch(epoch);
            if end.epoch != epoch || end.offset < from {
                return FetchOutcome::Diverging(end);
            }
        }
        FetchOutcome::Records(LogRange {
            from,
            to: self.log.end(),
            max_bytes: u32::try_from(request.max_bytes).unwrap_or(0).min(MAX_RECORD_BYTES),
            generation: self.log.generation(),
        })
    }

    /// Records the fetcher's progress: all records below its fetch offset are durable there.
    pub(crate) fn acknowledge(
        &mut self,
        cx: &mut Context<'_>,
        request: &FetchRequest,
        in_stream: bool,
    ) {
        let deadline = cx.now + self.config.check_quorum_timeout();
        if let Role::Leader(leader) = &mut self.role
            && request.replica.id.is_replica()
        {
            let voters = self.voters.voters();
            let (replica, offset) = (request.replica, request.offset);
            let before = leader.on_fetch(cx.now, request, self.log.end(), voters, in_stream);
            leader.note_contact(replica, voters, deadline);
            if let Some(before) = before {
                let what = format!(
                    "voter {replica} fetches from offset {offset} after acknowledging up to \
                     {before}: either {LATE_FETCH}, or the voter has lost its log"
                );
                self.report_invalid(cx, Some(replica.id), what);
                self.audit_regression(cx.now, replica);
            }
            self.advance_high_watermark(cx);
        }
    }

    /// Whether the fetcher's high watermark is known to be below ours (KIP-1166).
    fn lacks_high_watermark(&self, fetch: &Parked) -> bool {
        match (fetch.request.high_watermark, self.high_watermark) {
            (FetcherHighWatermark::Known(theirs), Some(ours)) => theirs < ours,
            (FetcherHighWatermark::Unknown, Some(_)) => true,
            (FetcherHighWatermark::Unsaid, _) | (_, None) => false,
        }
    }

    /// Whether an observer that does not report its high watermark, such as a Kafka 4.0 broker, has
    /// just received records that are now committed.
    ///
    /// Differs from Kafka, which parks this Fetch, so that the broker applies the records late.
    fn may_have_missed_commit(&self, request: &FetchRequest) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        request.high_watermark == FetcherHighWatermark::Unsaid
            && leader
                .observer_end(&request.replica)
                .is_some_and(|before| before < request.offset && Some(before) < self.high_watermark)
    }

    /// Whether this replica leads, and has committed every record that it has accepted.
    fn is_idle(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.open.is_empty())
            && self.high_watermark == Some(self.log.end())
    }

    fn park(&mut self, cx: &mut Context<'_>, fetch: Parked) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        leader.parked.push_back(fetch);
        let surplus = if leader.parked.len() > self.config.max_parked_fetches {
            leader.parked.pop_front()
        } else {
            None
        };
        if let Some(oldest) = surplus {
            self.complete_fetch(cx, &oldest);
        }
    }

    /// Completes the sender's previous parked Fetch. A replica waits only for its latest Fetch.
    fn complete_previous_fetch(&mut self, cx: &mut Context<'_>, fetch: &Parked) {
        let replica = fetch.request.replica;
        if replica.id.is_replica() {
            self.release_parked(cx, |parked| parked.request.replica == replica);
        }
        if let Role::Leader(leader) = &mut self.role
            && !leader.streams.is_empty()
            && self.voters.voters().contains(&replica)
        {
            leader.streams.end(cx.now, replica.id);
        }
    }

    /// Completes the parked Fetches for which the log now has records.
    pub(crate) fn on_log_grown(&mut self, cx: &mut Context<'_>) {
        let end = self.log.end();
        self.release_parked(cx, |parked| parked.request.offset < end);
    }

    pub(crate) fn expire_parked(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        self.release_parked(cx, |parked| parked.until <= now);
    }

    pub(crate) fn parked_deadline(&self) -> Option<Instant> {
        match &self.role {
            Role::Leader(leader) => leader
                .parked
                .iter()
                .map(|parked| parked.until)
                .chain(leader.streams.deadline())
                .min(),
            _ => None,
        }
    }

    fn release_parked(&mut self, cx: &mut Context<'_>, is_released: impl Fn(&Parked) -> bool) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if !leader.parked.iter().any(&is_released) {
            return;
        }
        // Rotate the queue once, so that the Fetches that stay parked keep their order.
        for _ in 0..leader.parked.len() {
            let Role::Leader(leader) = &mut self.role else {
                return;
            };
            match leader.parked.pop_front() {
                Some(fetch) if is_released(&fetch) => self.complete_fetch(cx, &fetch),
                Some(fetch) => leader.parked.push_back(fetch),
                None => return,
            }
        }
    }

    pub(crate) fn complete_fetch(&mut self, cx: &mut Context<'_>, fetch: &Parked) {
        let outcome = self.position(&fetch.request);
        self.respond_to_fetch(cx, fetch, outcome);
    }

    pub(crate) fn respond_to_fetch(
        &mut self,
        cx: &mut Context<'_>,
        fetch: &Parked,
        outcome: FetchOutcome<LogRange>,
    ) {
        let response = self.fetch_response(fetch, outcome);
        self.outbox.respond(cx, fetch.id, Response::Fetch(response));
    }

    pub(crate) fn fetch_response(
        &self,
        fetch: &Parked,
        outcome: FetchOutcome<LogRange>,
    ) -> FetchResponse<LogRange> {
        FetchResponse {
            error: ErrorCode::NONE,
            current: self.current_leader_for(fetch.request.replica.id, &fetch.via),
            high_watermark: self.high_watermark,
            log_start: Some(self.log.start()),
            outcome,
        }
    }

    /// Rejects a parked Fetch because this replica is no longer the leader.
    pub(crate) fn fail_parked_fetch(&mut self, cx: &mut Context<'_>, fetch: &Parked) {
        self.reject_fetch(cx, fetch, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    fn reject_fetch(&mut self, cx: &mut Context<'_>, fetch: &Parked, error: ErrorCode) {
        let from = fetch.request.offset;
        let nothing = LogRange { from, to: from, max_bytes: 0, generation: self.log.generation() };
        let fetcher = fetch.request.replica.id;
        let mut current = self.current_leader_for(fetcher, &fetch.via);
        // A broker would follow the leader that this replica refuses. Tools only examine it.
        if fetcher.is_replica() && !self.may(Permission::Follow) {
            current = CurrentLeader { leader: None, endpoint: None, ..current };
        }
        let response = FetchResponse {
            error,
            current,
            high_watermark: None,
            log_start: Some(self.log.start()),
            outcome: FetchOutcome::Records(nothing),
        };
        self.outbox.respond(cx, fetch.id, Response::Fetch(response));
    }

    /// Advances the leader's high watermark to the offset that a majority has stored, provided that
    /// this commits a record of the leader's own epoch (Raft §5.4.2).
    pub(crate) fn advance_high_watermark(&mut self, cx: &mut Context<'_>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(held) = leader.held_by_majority(self.voters.voters(), self.log.durable_end())
        else {
            return;
        };
        if held <= leader.epoch_start || self.high_watermark.is_some_and(|known| held <= known) {
            return;
        }
        self.set_high_watermark(cx, held);
        self.settle_change(cx, held);
        // Differs from Kafka, which completes parked Fetches at once, so that the next write must
        // wait a round trip for new ones. Here they linger. An idle leader still responds to
        // observers at once, because their clients wait to read their own changes.
        let (until, is_idle) = (cx.now + self.config.high_watermark_linger, self.is_idle());
        if let Role::Leader(leader) = &mut self.role {
            leader.on_committed(held);
            leader.committed_at = cx.now;
            for parked in &mut leader.parked {
                let is_urgent = is_idle && !self.voters.voters().contains(&parked.request.replica);
                parked.until = parked.until.min(if is_urgent { cx.now } else { until });
            }
        }
        self.expire_parked(cx);
    }

    pub(crate) fn set_high_watermark(&mut self, cx: &mut Context<'_>, high_watermark: Offset) {
        self.high_watermark = Some(high_watermark);
        self.history.on_high_watermark(high_watermark);
        if high_watermark > self.committed {
            let before = core::mem::replace(&mut self.committed, high_watermark);
            // The replica has led or followed its own history again.
            self.set_contradiction(cx, None);
            cx.output.events.push(Event::HighWatermark(high_watermark));
            self.learn_membership(cx, before);
        }
    }
}

pub(crate) fn max_wait(request: &FetchRequest) -> Duration {
    Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(MAX_WAIT)
}

/// Whether the outcome has records, a diverging epoch or a snapshot id, and so is sent at once.
fn must_respond_now(outcome: &FetchOutcome<LogRange>) -> bool {
    match outcome {
        FetchOutcome::Records(range) => range.from < range.to,
        FetchOutcome::Diverging(_) | FetchOutcome::Snapshot(_) => true,
    }
}
