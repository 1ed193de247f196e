//! The replica's state, and the questions that a driver can ask about it.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::hash::{Hash, Hasher};

use crate::alarms::Incidents;
use crate::config::Config;
use crate::contradiction::Dispute;
use crate::discovery::Discovery;
use crate::guard::Permission;
use crate::history::History;
use crate::ids::{Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::io::{CorrelationId, ElectionState, Event, IntegrityFault, Snapshot, Write};
use crate::log::Log;
use crate::message::{ControlRecord, ElectionRound, Unreachable};
use crate::outbox::{Context, Outbox};
use crate::repair::Repair;
use crate::retired::Retirement;
use crate::rng::Rng;
use crate::role::{DownloadBackoff, Role};
use crate::voter_list::ListChange;
use crate::voters::{VoterHistory, VoterSet};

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
    pub(crate) persisted: Option<ElectionState>,
    pub(crate) announced_leader: Option<(Epoch, Option<NodeId>)>,
    /// The store is closed. Nothing more is written, so the role and the epoch stay as they are.
    pub(crate) storage_failed: bool,
    pub(crate) shutdown: Shutdown,
    /// The earliest time for the next Fetch. It throttles responses that keep raising the epoch.
    pub(crate) may_fetch_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Shutdown {
    NotRequested,
    Requested { deadline: Instant },
    Complete,
}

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

    /// Writes the election state if the epoch, leader, vote or kraft.version changed. All changes
    /// within a step share one write, unless a change of the contradiction lies between them.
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
