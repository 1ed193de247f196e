//! The replica's state, its construction, and the dispatch of each input (`step`).

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::time::Duration;

use crate::alarms::Incidents;
use crate::config::{Config, Recovered};
use crate::contradiction::Dispute;
use crate::discovery::Discovery;
use crate::guard::Permission;
use crate::history::{History, Stored};
use crate::ids::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::io::{
    CorrelationId, ElectionState, Event, Input, IntegrityFault, Output, Snapshot, StorageTrouble,
    Timeout, Write,
};
use crate::log::Log;
use crate::message::{
    ControlRecord, ElectionRound, ErrorCode, KRaftVersion, Request, Response, Unreachable,
};
use crate::outbox::{Context, Outbox};
use crate::reasons;
use crate::repair::{Loss, Repair};
use crate::retired::{REJECTION, Retirement};
use crate::rng::Rng;
use crate::role::{DownloadBackoff, Role, Unattached};
use crate::voter_list::ListChange;
use crate::voters::{BOOTSTRAP_OFFSET, VoterHistory, VoterSet};
use crate::wording::term;

/// One replica of the quorum.
///
/// Its hash, for the model checker, omits instants, measured latencies, the random number
/// generator, absolute write and request ids, and alarms. It also omits two fields that affect
/// behaviour. `last_round`, the responses in the last election round, decides the early retry after
/// a split vote and the search for moved voters. `unreachable`, the peers whose last request
/// failed, decides whether a follower keeps using a bootstrap address for its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    pub(crate) config: Config,
    pub(crate) epoch: Epoch,
    pub(crate) voted: Option<ReplicaKey>,
    pub(crate) role: Role,
    pub(crate) log: Log,
    pub(crate) voters: VoterHistory,
    /// `None` after a start or a resignation, and until a new leader commits in its own epoch.
    pub(crate) high_watermark: Option<Offset>,
    /// The largest high watermark since the start, and at least the end of the latest snapshot. It
    /// never decreases, and the log is never truncated below it.
    pub(crate) committed: Offset,
    pub(crate) history: History,
    pub(crate) dispute: Dispute,
    /// Whether the latest committed voter set has this replica. A removal sets `removed_at`.
    pub(crate) was_voter: bool,
    pub(crate) removed_at: Option<Offset>,
    /// The downloaded snapshot whose `SnapshotWrite::Finish` awaits `Input::SnapshotReceived`.
    pub(crate) finishing: Option<OffsetAndEpoch>,
    /// The FetchSnapshot chunk size. It shrinks after a timeout, and grows after a fast response.
    pub(crate) chunk_bytes: u32,
    pub(crate) download_backoff: Option<DownloadBackoff>,
    pub(crate) repair: Option<Repair>,
    pub(crate) list_change: Option<Box<ListChange>>,
    pub(crate) retirement: Retirement,
    pub(crate) outbox: Outbox,
    pub(crate) rng: Rng,
    pub(crate) integrity_fault: Option<IntegrityFault>,
    pub(crate) last_round: Option<ElectionRound>,
    pub(crate) incidents: Incidents,
    /// The earliest time to request pre-votes; see `turns.rs`.
    pub(crate) pre_votes_at: Instant,
    /// This node is not among its bootstrap servers, and none of them has responded yet.
    pub(crate) needs_bootstrap_response: bool,
    pub(crate) unreachable: BTreeMap<NodeId, (Unreachable, Instant)>,
    pub(crate) leaderless_since: Option<Instant>,
    pub(crate) discovery: Discovery,
    /// The content of the quorum-state file once all pending writes are durable.
    persisted: Option<ElectionState>,
    announced_leader: Option<(Epoch, Option<NodeId>)>,
    /// The store is closed. Nothing more is written, so the role and the epoch stay as they are.
    pub(crate) storage_failed: bool,
    pub(crate) shutdown: Shutdown,
    /// The earliest time for the next Fetch. It throttles responses that keep raising the epoch.
    pub(crate) may_fetch_at: Option<Instant>,
}

/// The lower bound on the configured timeouts and the retry backoff.
const MIN_TIMEOUT: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Shutdown {
    NotRequested,
    Requested { deadline: Instant },
    Complete,
}

/// The reason why a replica cannot start from the recovered state.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum StartError {
    /// The configuration names neither static voters nor bootstrap servers.
    NoPeers,
    /// The configuration has only bootstrap servers, but the directory belongs to a static quorum.
    StaticDirectory,
    /// The configured static voters do not include this node.
    NotAStaticVoter(NodeId),
    /// The log's kraft.version is higher than this implementation supports.
    UnknownKRaftVersion(i16),
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = term("controller.quorum.bootstrap.servers", "`Config::bootstrap_servers`");
        let voters = term("controller.quorum.voters", "`Config::static_voters`");
        match self {
            StartError::NoPeers => {
                write!(f, "no peers are configured: set {servers}, or {voters} for a static quorum")
            }
            StartError::StaticDirectory => write!(
                f,
                "the directory belongs to a static quorum (kraft.version 0, no voters in its log), but \
                 {voters} is not set: set it as it was. Once the quorum runs, \
                 `quorate quorum upgrade` makes it dynamic",
            ),
            StartError::NotAStaticVoter(node) => {
                let id = term("node.id", "`Config::node`");
                write!(f, "{id} {node} is not in {voters}: add it, or correct {id}")
            }
            StartError::UnknownKRaftVersion(version) => {
                write!(
                    f,
                    "the log is at kraft.version {version}, but this release supports only 0 to 1: \
                 use a newer release"
                )
            }
        }
    }
}

impl core::error::Error for StartError {}

impl Hash for Replica {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Replica {
            config,
            epoch,
            voted,
            role,
            log,
            voters,
            high_watermark,
            committed,
            history,
            dispute,
            was_voter,
            removed_at,
            finishing,
            chunk_bytes,
            download_backoff,
            repair,
            list_change,
            retirement,
            outbox,
            rng,
            integrity_fault,
            last_round: _,
            incidents: _,
            pre_votes_at: _,
            needs_bootstrap_response: _,
            unreachable: _,
            leaderless_since: _,
            discovery,
            persisted,
            announced_leader,
            storage_failed,
            shutdown,
            may_fetch_at: _,
        } = self;
        // The configuration never changes, so the node id identifies it.
        (config.node, epoch, voted, role, log, voters, repair).hash(state);
        (self.awaits_bootstrap(), discovery, list_change, retirement).hash(state);
        (high_watermark, committed, history, dispute, outbox, rng, integrity_fault).hash(state);
        (persisted, announced_leader, storage_failed, shutdown).hash(state);
        (was_voter, removed_at, finishing, chunk_bytes, download_backoff).hash(state);
    }
}

impl Replica {
    /// Starts a replica from the recovered state, and adds its first writes and messages to
    /// `output`.
    ///
    /// # Errors
    /// The configuration does not match the directory. See [`StartError`].
    pub fn start(
        config: Config,
        recovered: Recovered,
        now: Instant,
        output: &mut Output,
    ) -> Result<Replica, StartError> {
        Replica::start_with_loss(config, recovered, None, now, output)
    }

    /// Like [`Replica::start`], but under [repair](crate::repair) if there is a `loss`. Pass the
    /// loss at every start until [`Replica::is_under_repair`] has returned false.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start_with_loss(
        config: Config,
        recovered: Recovered,
        loss: Option<Loss>,
        now: Instant,
        output: &mut Output,
    ) -> Result<Replica, StartError> {
        Replica::start_guarded(config, recovered, loss, Stored::default(), now, output)
    }

    /// Like [`Replica::start_with_loss`], with the rest of the stored state.
    pub fn start_guarded(
        config: Config,
        recovered: Recovered,
        loss: Option<Loss>,
        stored: impl Into<Stored>,
        now: Instant,
        output: &mut Output,
    ) -> Result<Replica, StartError> {
        Replica::create(config, recovered, loss, stored.into(), Outbox::default(), now, output)
    }

    pub(crate) fn create(
        mut config: Config,
        recovered: Recovered,
        loss: Option<Loss>,
        stored: Stored,
        outbox: Outbox,
        now: Instant,
        output: &mut Output,
    ) -> Result<Replica, StartError> {
        // Kafka allows zero for these settings, but a zero timer would always be due.
        for time in [
            &mut config.election_timeout,
            &mut config.fetch_timeout,
            &mut config.request_timeout,
            &mut config.retry_backoff,
        ] {
            *time = (*time).max(MIN_TIMEOUT);
        }
        if config.static_voters.is_empty() && config.bootstrap_servers.is_empty() {
            return Err(StartError::NoPeers);
        }
        let latest = recovered.snapshots.last().copied();
        let is_used = recovered.log_end > recovered.log_start
            || latest.is_some()
            || !recovered.bootstrap.is_empty();
        let mut voters =
            VoterHistory::new(config.static_voters.clone(), config.node, config.voter());
        let (at, base) = match latest {
            Some(Snapshot { id, .. }) => {
                (Offset(id.offset.0.saturating_sub(1)), recovered.snapshot_control)
            }
            None => (BOOTSTRAP_OFFSET, recovered.bootstrap),
        };
        let control = recovered.control.iter();
        let leader_changes =
            control.filter(|(_, record)| matches!(record, ControlRecord::LeaderChange { .. }));
        let leader_changes: Vec<_> = leader_changes.cloned().collect();
        let base = base.into_iter().map(|record| (at, record));
        let in_log = recovered.control.into_iter().filter(|(offset, _)| *offset > at);
        for (offset, record) in base.chain(in_log) {
            match record {
                crate::message::ControlRecord::KRaftVersion(version) => {
                    if version > crate::message::KRaftVersion::SUPPORTED.1 || version.0 < 0 {
                        return Err(StartError::UnknownKRaftVersion(version.0));
                    }
                    voters.add_kraft_version(offset, version);
                }
                crate::message::ControlRecord::Voters(set) => voters.add_voters(offset, set),
                _ => {}
            }
        }
        // An observer that joined after the upgrade to kraft.version 1 may hold only a snapshot
        // from before it. Its quorum-state file, unlike a static voter's, lists no voters.
        let is_newcomer = recovered.election.as_ref().is_some_and(|state| {
            state.kraft_version.is_reconfigurable() || state.voters.is_empty()
        });
        // The checks below need an intact log, because the voter set may be among lost records.
        let is_log_intact = loss.is_none_or(|loss| loss == Loss::Votes);
        if is_used
            && is_log_intact
            && !is_newcomer
            && voters.voters().is_empty()
            && !voters.kraft_version().is_reconfigurable()
        {
            return Err(StartError::StaticDirectory);
        }
        if voters.voters_offset().is_none()
            && is_log_intact
            && !config.static_voters.is_empty()
            && config.static_voters.find(config.node).is_none()
        {
            return Err(StartError::NotAStaticVoter(config.node));
        }
        let committed = latest.map_or(Offset::ZERO, |snapshot| snapshot.id.offset);
        let membership = match voters.recorded_in(BOOTSTRAP_OFFSET, committed).last() {
            // `--standalone` lists any new disk as the sole voter. Take `was_voter` from the log
            // instead, or a replacement disk would count as removed and never auto-join. A disk
            // that has lost only records is not new.
            Some((BOOTSTRAP_OFFSET, set)) if set.len() == 1 && loss != Some(Loss::Records) => {
                voters.recorded_in(Offset::ZERO, recovered.log_end).next()
            }
            last => last,
        };
        let mut replica = Replica {
            rng: Rng::new(config.seed),
            epoch: Epoch(0),
            voted: None,
            role: Role::Unattached(Unattached { leader: None, election_deadline: None }),
            log: Log::new(
                recovered.log_start,
                recovered.log_end,
                recovered.epochs,
                recovered.snapshots,
            ),
            was_voter: membership.is_some_and(|(_, set)| set.contains(&config.key())),
            voters,
            high_watermark: None,
            committed,
            history: History::new(stored.committed, recovered.log_end),
            dispute: Dispute::default(),
            removed_at: recovered.removed_at,
            finishing: None,
            chunk_bytes: config.fetch_snapshot_max_bytes,
            download_backoff: None,
            repair: loss.map(Repair::new),
            list_change: None,
            retirement: Retirement::default(),
            outbox,
            integrity_fault: None,
            incidents: Incidents::default(),
            pre_votes_at: now,
            needs_bootstrap_response: crate::identity::bootstraps_from_others(&config),
            last_round: None,
            unreachable: BTreeMap::new(),
            leaderless_since: None,
            discovery: Discovery::default(),
            persisted: recovered.election.clone(),
            announced_leader: None,
            storage_failed: false,
            shutdown: Shutdown::NotRequested,
            may_fetch_at: None,
            config,
        };
        replica.retirement.is_retired = stored.is_retired;
        replica.dispute.stored = stored.contradiction;
        replica.list_change =
            replica.find_list_change(recovered.election.as_ref(), &leader_changes);
        let mut cx = Context::new(now, output);
        replica.resume(&mut cx, recovered.election);
        replica.persist_election(&mut cx);
        replica.finish(&mut cx, false);
        Ok(replica)
    }

    /// Whether configured static voters are ignored because the log has a voter set.
    pub fn ignores_static_voters(&self) -> bool {
        self.voters.ignores_static_voters()
    }

    /// This replica's id.
    pub fn id(&self) -> NodeId {
        self.config.node
    }

    /// The endpoint of the current leader, which can be this replica, on the listener that
    /// replicas use between each other. It is `None` if this replica refuses to follow that leader.
    pub fn leader_endpoint(&self) -> Option<&crate::Endpoint> {
        match &self.role {
            Role::Leader(_) => self.config.endpoints.get(&self.config.default_listener),
            Role::Follower(follower) if self.may(Permission::Follow) => {
                follower.fallback.as_ref().or(follower.endpoints.get(&self.config.default_listener))
            }
            _ => None,
        }
    }

    /// The current epoch, if this replica is its leader and has not resigned.
    pub fn leading_epoch(&self) -> Option<Epoch> {
        matches!(self.role, Role::Leader(_)).then_some(self.epoch)
    }

    /// The time at which the oldest write that is not yet durable was requested.
    pub fn oldest_pending_write(&self) -> Option<Instant> {
        self.outbox.oldest_unfinished()
    }

    /// The log end.
    pub fn log_end(&self) -> Offset {
        self.log.end()
    }

    /// The first offset of the log.
    pub fn log_start(&self) -> Offset {
        self.log.start()
    }

    /// The snapshots that the replica uses, in ascending order.
    pub fn snapshots(&self) -> &[Snapshot] {
        self.log.snapshots()
    }

    /// Returns the latest KRaftVersion and Voters records for a snapshot that ends at this offset,
    /// or nothing below kraft.version 1 (KIP-853). The offset must not be below the latest
    /// snapshot, because older history is discarded.
    pub fn control_at(&self, end: Offset) -> Vec<ControlRecord> {
        self.voters.control_at(end)
    }

    /// The offset below which the log is durable.
    pub fn durable_end(&self) -> Offset {
        self.log.durable_end()
    }

    /// The high watermark, if this replica leads, or follows and has all the records that its
    /// leader last reported as committed.
    pub fn quorum_high_watermark(&self) -> Option<Offset> {
        self.high_watermark.filter(|_| match &self.role {
            Role::Leader(_) => true,
            Role::Follower(role) => !role.is_behind,
            _ => false,
        })
    }

    /// Whether progress depends on this replica's own writes. If not, the replica is a leader that
    /// still waits for its followers, and the driver may defer
    /// [`Durable`](crate::io::Input::Durable) until the next input.
    pub fn waits_for_disk(&mut self) -> bool {
        let (durable_end, log_end) = (self.log.durable_end(), self.log.end());
        match &mut self.role {
            Role::Leader(leader)
                if leader.open.is_empty()
                    // A sole voter has no timer for its next step, so any input can start that.
                    && leader.reassignment.is_none()
                    && !self.outbox.holds_messages()
                    && self.committed <= durable_end =>
            {
                let voters = self.voters.voters();
                leader.held_by_majority(voters, log_end)
                    != leader.held_by_majority(voters, durable_end)
            }
            _ => true,
        }
    }

    /// Whether the response to this request is still expected. A role change cancels requests.
    pub fn awaits(&self, id: CorrelationId) -> bool {
        self.outbox.awaits(id) || self.earlier_round(id).is_some()
    }

    /// The current voter set.
    pub fn voters(&self) -> &VoterSet {
        self.voters.voters()
    }

    /// The current Voters record's offset: -1 in the bootstrap checkpoint, `None` if static.
    pub fn voters_offset(&self) -> Option<Offset> {
        self.voters.voters_offset()
    }

    /// The current kraft.version level.
    pub fn kraft_version(&self) -> crate::message::KRaftVersion {
        self.voters.kraft_version()
    }

    /// Processes one input and adds the resulting work to `output`. `now` must never decrease.
    pub fn step(&mut self, now: Instant, input: Input, output: &mut Output) {
        self.dispatch(&mut Context::new(now, output), input);
    }

    pub(crate) fn dispatch(&mut self, cx: &mut Context<'_>, input: Input) {
        let now = cx.now;
        let is_tick = matches!(input, Input::Tick);
        match input {
            Input::Request { id, via, request } => match request {
                Request::DescribeReplica => self.on_describe_replica(cx, id),
                Request::DescribeQuorum => self.on_describe_quorum(cx, id),
                _ if !self.storage_failed && self.crosses_recovery(now, &request) => {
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
                Request::BeginQuorumEpoch(request) => {
                    self.on_begin_quorum_epoch(cx, id, &via, request)
                }
                Request::EndQuorumEpoch(request) => self.on_end_quorum_epoch(cx, id, &via, request),
                Request::Fetch(request) if self.serves_own_copy(request.replica) => {
                    self.fetch_own_copy(cx, id, request)
                }
                Request::FetchSnapshot(request) if self.serves_own_copy(request.replica) => {
                    self.fetch_own_snapshot(cx, id, &request)
                }
                Request::Fetch(request) => self.on_fetch_request(cx, id, via, request),
                Request::FetchSnapshot(request) => self.on_fetch_snapshot(cx, id, &via, &request),
                Request::AddVoter(request) => self.on_add_voter(cx, id, request),
                Request::RemoveVoter(voter) => self.on_remove_voter(cx, id, voter),
                Request::UpdateVoter(request) => self.on_update_voter(cx, id, &via, request),
                Request::UpdateKRaftVersion(request) => {
                    self.on_update_kraft_version(cx, id, request)
                }
                Request::AlterQuorum(target) => self.on_alter_quorum(cx, id, target),
                // The RPC layer normally responds: the supported kraft.version range is a constant.
                Request::ApiVersions => {
                    let supported = Some(KRaftVersion::SUPPORTED);
                    self.outbox.respond_now(cx, id, Response::ApiVersions(supported));
                }
            },
            Input::Response { id, response } => self.on_response(cx, id, response),
            Input::Propose { id, epoch, records } => {
                self.on_propose(cx, id, epoch, records);
                // The tick that seals the open batch is already due, and runs the other timers too.
                if matches!(cx.output.deadline, Some((at, Timeout::Linger)) if at <= now) {
                    return;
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
            Input::Tick => self.commit_read_index(cx),
        }
        self.finish(cx, is_tick);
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

    /// Writes the election state if the epoch, leader, vote or kraft.version changed. All changes
    /// within a step share one write.
    pub(crate) fn persist_election(&mut self, cx: &mut Context<'_>) {
        let state = ElectionState {
            epoch: self.epoch,
            leader: self.role.leader(self.config.node),
            voted: self.voted,
            kraft_version: self.voters.kraft_version(),
            voters: match &self.list_change {
                Some(change) => change.previous.clone(),
                None => self.voters.voters().ids().collect(),
            },
        };
        let same = self.persisted.as_ref().is_some_and(|old| {
            (old.epoch, old.leader, old.voted, old.kraft_version)
                == (state.epoch, state.leader, state.voted, state.kraft_version)
        });
        if same {
            return;
        }
        self.persisted = Some(state.clone());
        let write = Write::ElectionState(state);
        match cx.election_write {
            Some(place) => {
                assert!(
                    place + 1 == cx.output.writes.len(),
                    "the election state precedes the step's appends"
                );
                cx.output.writes[place].1 = write;
            }
            None => {
                cx.election_write = Some(cx.output.writes.len());
                self.outbox.write(cx, write);
            }
        }
    }

    /// Writes the election state if it lists other voters than the current ones.
    pub(crate) fn persist_voter_list(&mut self, cx: &mut Context<'_>) {
        let voters = self.voters.voters();
        self.persisted.take_if(|state| !voters.ids().eq(state.voters.iter().copied()));
        self.persist_election(cx);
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

    pub(crate) fn note_leader(&mut self, now: Instant) {
        self.leaderless_since = match &self.role {
            Role::Leader(_) | Role::Follower(_) => None,
            _ => self.leaderless_since.or(Some(now)),
        };
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.voters.voters().contains(&self.config.key())
    }

    /// Whether this replica may be a candidate: it is a voter, or its removal is not known to be
    /// committed. If only its log has the removal, the other voters may still need its vote, which
    /// it denies to their shorter logs (Raft dissertation §4.2.2).
    ///
    /// Differs from Kafka, where a quorum of two stays leaderless if one voter removes itself and
    /// crashes before the removal commits.
    pub(crate) fn is_eligible(&self) -> bool {
        // A restart loses the high watermark, but a stored removal is known to be committed.
        let removal_end = self.removed_at.map_or(Offset::ZERO, |at| Offset(at.0.saturating_add(1)));
        self.is_voter() || self.voters.may_need(&self.config.key(), self.committed.max(removal_end))
    }

    pub(crate) fn is_only_voter(&self) -> bool {
        self.voters.voters().is_only(&self.config.key())
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.role.leader(self.config.node)
    }

    /// The leader, unless it is or was this replica itself.
    pub(crate) fn other_leader(&self) -> Option<NodeId> {
        self.leader().filter(|leader| *leader != self.config.node)
    }

    /// The time at which the oldest pending write counts as stuck, which makes a leader resign.
    pub(crate) fn stuck_deadline(&self) -> Option<Instant> {
        self.outbox.oldest_unfinished().map(|since| since + self.config.check_quorum_timeout())
    }

    pub(crate) fn report_invalid(&self, cx: &mut Context<'_>, peer: Option<NodeId>, what: String) {
        cx.output.events.push(Event::Refused { peer, what });
    }
}
