//! One step of a replica: the dispatch of its input, and the work that ends it.

use crate::guard::Permission;
use crate::ids::{Epoch, Instant, Offset, OffsetAndEpoch};
use crate::io::{Event, Input, Output, Reply, RequestId, Snapshot, StorageTrouble, Timeout, Write};
use crate::message::{ErrorCode, KRaftVersion, Request, Response, Via};
use crate::outbox::Context;
use crate::reasons;
use crate::replica::Replica;
use crate::retired::REJECTION;
use crate::role::Role;

impl Replica {
    /// Processes one input and adds the resulting work to `output`. `now` must never decrease.
    pub fn step(&mut self, now: Instant, input: Input, output: &mut Output) -> Reply {
        let cx = &mut Context::new(now, output);
        if !cfg!(debug_assertions) {
            return self.dispatch(cx, input);
        }
        let before = self.before_step();
        let is_restart = matches!(input, Input::Restart { .. });
        let reply = self.dispatch(cx, input);
        self.assert_invariants();
        if !is_restart {
            self.assert_progress(&before);
        }
        reply
    }

    fn dispatch(&mut self, cx: &mut Context<'_>, input: Input) -> Reply {
        let is_tick = matches!(input, Input::Tick);
        let is_passive = input.is_passive();
        let mut reply = Reply::Done;
        match input {
            Input::Request { id, via, request } => self.on_request(cx, id, via, request, false),
            Input::OfferStream { id, via, request } => {
                self.on_request(cx, id, via, Request::Fetch(request), true);
            }
            Input::Acknowledgement(request) => self.on_acknowledgement(cx, request),
            Input::Push { id, response } => {
                self.on_response(cx, id, Ok(Response::Fetch(response)), true);
            }
            Input::Response { id, response } => self.on_response(cx, id, response, false),
            Input::Propose { id, epoch, records } => {
                self.on_propose(cx, id, epoch, records);
                // The tick that seals the open batch is already due, and runs the other timers too.
                if matches!(cx.output.deadline, Some((at, Timeout::Linger)) if at <= cx.now) {
                    return Reply::Done;
                }
            }
            Input::Resign { epoch } => self.on_resign(cx, epoch),
            Input::Durable { through } => self.on_durable(cx, through),
            Input::SnapshotFrozen { snapshot } => self.on_snapshot_frozen(snapshot),
            Input::MoveLogStart { to } => self.on_move_log_start(cx, to),
            Input::SnapshotStored { id, through } => self.on_snapshot_stored(id, through),
            Input::SnapshotReceived { id, result } => self.on_snapshot_received(cx, id, result),
            Input::Storage(StorageTrouble::Failed) => self.on_storage_failed(cx),
            Input::Shutdown => self.on_shutdown(cx),
            Input::BeginRead { overlaps } => reply = self.start_read(overlaps),
            Input::ReadIndex { epoch, index } => reply = self.on_read_index(cx, epoch, index),
            Input::BeginTransfer { to, timeout } => {
                if let Err(error) = self.start_transfer(cx.now, to, timeout) {
                    reply = Reply::TransferRefused(error);
                }
            }
            Input::LeaderHost { epoch, is_silent } => {
                reply = self.on_leader_host(cx.now, epoch, is_silent);
            }
            Input::FetchProgress(id) => self.extend_fetch(cx.now, id),
            Input::ForgetSnapshot(id) => {
                if !self.log.forget_snapshot(id) {
                    reply = Reply::Declined;
                }
            }
            Input::LastBatch(batch) => self.on_last_batch(batch),
            Input::SnapshotVoters(voters) => self.set_snapshot_voters(voters),
            // A start ends its own step.
            Input::Restart { recovered, new_directory_id } => {
                return self.restart(cx, *recovered, new_directory_id);
            }
            Input::Tick => {}
        }
        if !is_passive {
            self.finish(cx, is_tick);
        }
        reply
    }

    #[inline]
    pub(crate) fn on_request(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        via: Via,
        request: Request,
        offers_stream: bool,
    ) {
        match request {
            Request::DescribeReplica => self.on_describe_replica(cx, id),
            Request::DescribeQuorum => self.on_describe_quorum(cx, id),
            _ if !self.storage_failed && self.crosses_recovery(cx.now, &request) => {
                self.outbox.respond_now(cx, id, Response::TopLevel(REJECTION));
            }
            _ if self.storage_failed
                || self.may_cross_recovery(&request)
                || self.ignores_epoch_of(&request) =>
            {
                let response = Response::TopLevel(ErrorCode::BROKER_NOT_AVAILABLE);
                self.outbox.respond_now(cx, id, response);
            }
            Request::Vote(request) => self.on_vote_request(cx, id, &via, request),
            Request::BeginQuorumEpoch(request) => self.on_begin_quorum_epoch(cx, id, &via, request),
            Request::EndQuorumEpoch(request) => self.on_end_quorum_epoch(cx, id, &via, request),
            Request::Fetch(request) if self.serves_own_copy(request.replica) => {
                self.fetch_own_copy(cx, id, request)
            }
            Request::FetchSnapshot(request) if self.serves_own_copy(request.replica) => {
                self.fetch_own_snapshot(cx, id, &request)
            }
            Request::Fetch(request) => self.on_fetch_request(cx, id, via, request, offers_stream),
            Request::FetchSnapshot(request) => self.on_fetch_snapshot(cx, id, &via, &request),
            Request::AddVoter(request) => self.on_add_voter(cx, id, request),
            Request::RemoveVoter(voter) => self.on_remove_voter(cx, id, voter),
            Request::UpdateVoter(request) => self.on_update_voter(cx, id, &via, request),
            Request::UpdateKRaftVersion(request) => self.on_update_kraft_version(cx, id, request),
            Request::AlterQuorum(target) => self.on_alter_quorum(cx, id, target),
            // The RPC layer normally responds: the supported kraft.version range is a constant.
            Request::ApiVersions => {
                let supported = Some(KRaftVersion::SUPPORTED);
                self.outbox.respond_now(cx, id, Response::ApiVersions(supported));
            }
        }
    }

    /// Ends a step: runs due timers, sends requests, announces the leader and sets the deadline.
    pub(crate) fn finish(&mut self, cx: &mut Context<'_>, is_tick: bool) {
        if self.repair.is_some() {
            self.check_repair(cx);
        }
        if self.list_change.is_some() {
            self.check_list_change(cx);
        }
        self.expire(cx, is_tick);
        self.send_requests(cx);
        if matches!(&self.role, Role::Leader(leader) if !leader.streams.is_empty()) {
            self.run_streams(cx);
        }
        self.check_shutdown(cx);
        self.announce_leader(cx);
        cx.output.deadline = self.deadline(cx.now);
        debug_assert!(
            cx.output.deadline.is_none_or(|(at, why)| at > cx.now || why == Timeout::Linger),
            "a timer that is due must be acted on: {:?} as {}",
            cx.output.deadline,
            self.role.name()
        );
    }

    fn on_durable(&mut self, cx: &mut Context<'_>, through: crate::io::WriteId) {
        // Exclude misleading samples from the write latency: a leader may get `Durable` late (see
        // `waits_for_disk`), and a very slow write may span a pause of the process.
        let is_stalled = |since| cx.now.since(since) > self.config.fetch_timeout;
        let is_sample = !matches!(self.role, Role::Leader(_))
            && !self.outbox.oldest_unfinished().is_some_and(is_stalled);
        self.outbox.on_durable(cx, through, is_sample);
        self.log.on_durable(through);
        self.advance_high_watermark(cx);
    }

    /// Registers a durable local snapshot, and prunes the voter history that it covers.
    fn on_snapshot_frozen(&mut self, snapshot: Snapshot) {
        let end = snapshot.id.offset;
        // A newer snapshot from the leader may have been installed while this one was written.
        if self.log.latest_snapshot().is_some_and(|latest| latest.id.offset >= end) {
            return;
        }
        assert!(
            Offset::ZERO < end && end <= self.committed,
            "a snapshot {} of what is committed up to {}",
            snapshot.id,
            self.committed
        );
        self.log.add_snapshot(snapshot);
        self.voters.prune(end);
    }

    fn on_move_log_start(&mut self, cx: &mut Context<'_>, to: OffsetAndEpoch) {
        let is_possible = self.log.snapshot(to).is_some() && to.offset > self.log.start();
        if !is_possible || self.storage_failed {
            return;
        }
        assert!(to.offset <= self.committed, "a snapshot {to} above {}", self.committed);
        self.outbox.write(cx, Write::MoveStart { to });
        self.log.move_start(to);
        cx.output.events.push(Event::LogStart(to));
    }

    fn on_storage_failed(&mut self, cx: &mut Context<'_>) {
        if matches!(self.role, Role::Leader(_)) {
            self.become_resigned(cx, reasons::STORAGE_FAILED);
        }
        self.storage_failed = true;
    }

    fn on_resign(&mut self, cx: &mut Context<'_>, epoch: Epoch) {
        if matches!(self.role, Role::Leader(_)) && epoch == self.epoch {
            self.become_resigned(cx, reasons::STATE_MACHINE_RESIGNED);
        }
    }

    /// Reports a new leader or epoch to listeners. This replica is reported as leader only once its
    /// first record is committed, so that its state machine has seen all records of older epochs.
    /// A leader that it refuses is not reported, so that nothing is forwarded there.
    fn announce_leader(&mut self, cx: &mut Context<'_>) {
        let leader = match &self.role {
            Role::Leader(_) => self.high_watermark.map(|_| self.config.node),
            _ if self.may(Permission::Follow) => self.other_leader(),
            _ => None,
        };
        let now = Some((self.epoch, leader));
        if self.announced_leader != now {
            self.announced_leader = now;
            cx.output.events.push(Event::Leader { epoch: self.epoch, leader });
        }
    }
}
