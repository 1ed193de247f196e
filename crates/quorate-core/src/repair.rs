//! Repair of a replica that lost synced data. `docs/protocol/recovery.md` has the safety argument.
//!
//! A replica under repair follows the leader, but neither votes nor campaigns. It learns the
//! leader's log end, and other voters' epochs, from a *probe*: an anonymous Fetch beyond the end of
//! any log. A leader responds that the logs diverge at its log end, and every response carries its
//! sender's epoch. Kafka does both, and a probe needs no permission beyond that of a Fetch.
//!
//! A replica whose log is intact needs no leader. Once every other voter has reported its epoch,
//! it moves to an epoch in which it cannot have voted.
//!
//! Differs from Kafka, which truncates a damaged log and votes with the rest, and forgets its vote
//! with the `quorum-state` file.
//!
//! **A repair, from end to end.** At startup, `storage/recovery/plan.rs` compares the log with the
//! position in `storage/synced.rs`. If synced data is missing, `storage/repair.rs` marks the
//! directory, and `core/guard.rs` withholds votes until this module finds the log restored. In a
//! running node, `storage/scrub.rs` or a read finds the damage. The driver then covers the damaged
//! range with a snapshot, or the node reopens its directory and replaces the threads in
//! `node/runtime/disk.rs`.

mod empty;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;

use crate::guard::Permission;
use crate::ids::{Endpoints, Epoch, Instant, NodeId, Offset, OffsetAndEpoch, ReplicaKey};
use crate::io::Destination;
use crate::message::{
    ErrorCode, FetchOutcome, FetchRequest, FetchResponse, FetcherHighWatermark, Received, Request,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::wording::term;

/// A fetch offset beyond any log, to which a leader responds with its log end as the divergence.
pub const PROBE_OFFSET: Offset = Offset(i64::MAX);

/// A leader serves this replica id, but does not count its fetch offset.
pub(crate) const ANONYMOUS: ReplicaKey = ReplicaKey { id: NodeId(-1), directory: None };

/// How far a replica with unknown votes moves beyond the highest reported epoch. The margin covers
/// the nodes that it cannot ask: observers, and voters that its log does not have yet.
const EPOCH_MARGIN: i32 = 1000;

/// The synced data that a directory has lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Loss {
    /// Records. The stored epoch and vote are intact.
    Records,
    /// The stored epoch and vote, and possibly records.
    ElectionState,
    /// The stored epoch and vote, but no record. The stored epoch is a lower bound.
    Votes,
    /// The directory is empty. It may be new, or may replace a disk whose data was all lost.
    Unknown,
}

/// The progress of a repair. Its `Display` form is a diagnosis for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RepairStatus {
    /// Whether the stored epoch and vote were lost.
    pub is_election_state_lost: bool,
    /// Whether nothing else was lost, so that the repair needs no leader.
    pub is_log_intact: bool,
    /// The leader, if it responds.
    pub leader: Option<NodeId>,
    /// The end of the durable log.
    pub durable_end: Offset,
    /// The leader's log end that the log must reach, once it is known.
    pub target: Option<OffsetAndEpoch>,
    /// With a leader or an intact log, the voters that must still report their epoch. Otherwise the
    /// other known voters.
    pub needed_voters: Vec<NodeId>,
    /// The number of votes that elect a leader.
    pub majority: usize,
    /// Whether the log is empty and no leader is known, so that the cluster may be new.
    pub is_empty: bool,
    /// The voters that have records, or are under repair, while `is_empty` holds.
    pub used_voters: Vec<NodeId>,
    /// Those of the `needed_voters` that know no pre-vote, while `is_empty` holds. They cannot
    /// confirm that they have no records.
    pub outdated_voters: Vec<NodeId>,
    /// Whether `is_empty` holds, nothing shows an earlier election, and the voters that have
    /// confirmed an empty log are a majority with this one.
    pub has_new_majority: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Repair {
    pub(crate) loss: Loss,
    /// The leader's log end and epoch, from a Fetch at `PROBE_OFFSET`. The local log must reach it.
    target: Option<OffsetAndEpoch>,
    /// The replicas that have reported, since the start, an epoch no higher than the local one.
    confirmed: BTreeSet<NodeId>,
    /// The voters that rejected an empty voter's pre-vote, and so may have records (`empty.rs`).
    refused: BTreeSet<NodeId>,
    /// The voters that cannot respond to an empty voter's pre-vote, and when to ask each again.
    outdated: BTreeMap<NodeId, Instant>,
    /// A candidate has requested this replica's vote since it last had a leader.
    is_vote_needed: bool,
    /// The epoch is above any in which this replica can have voted.
    has_skipped_epochs: bool,
}

impl Repair {
    pub(crate) fn new(loss: Loss) -> Repair {
        Repair {
            loss,
            target: None,
            confirmed: BTreeSet::new(),
            refused: BTreeSet::new(),
            outdated: BTreeMap::new(),
            is_vote_needed: false,
            has_skipped_epochs: false,
        }
    }
}

impl Replica {
    /// Whether this replica lost synced data that a leader has not restored yet.
    pub fn is_under_repair(&self) -> bool {
        self.repair.is_some()
    }

    /// The progress of the repair, if there is one.
    pub fn repair_status(&self) -> Option<RepairStatus> {
        let repair = self.repair.as_ref()?;
        let (is_log_intact, is_empty) = (repair.loss == Loss::Votes, self.is_empty_voter());
        let leader = self.responding_leader();
        let mut used_voters = Vec::new();
        let mut outdated_voters = Vec::new();
        if is_empty {
            used_voters.extend(&repair.refused);
            outdated_voters.extend(repair.outdated.keys());
        }
        Some(RepairStatus {
            is_election_state_lost: self.is_election_state_lost(),
            is_log_intact,
            leader,
            durable_end: self.log.durable_end(),
            target: self.repair_target(),
            needed_voters: match leader.is_some() || is_log_intact || is_empty {
                true => self.unconfirmed_voters().collect(),
                false => self.voters().ids().filter(|id| *id != self.config.node).collect(),
            },
            majority: self.voters().majority(),
            is_empty,
            used_voters,
            outdated_voters,
            has_new_majority: self.has_new_majority(),
        })
    }

    /// Whether this replica can [restart](crate::io::Input::Restart) now: it is a follower with no
    /// write or download in progress.
    pub fn can_restart(&self) -> bool {
        matches!(&self.role, Role::Follower(role) if role.download.is_none())
            && self.outbox.oldest_unfinished().is_none()
            && self.may(Permission::Follow)
            && !self.is_shutting_down()
    }

    pub(crate) fn is_election_state_lost(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.loss != Loss::Records)
    }

    /// Ends a complete repair. Timers must run afterwards, since a campaign may be overdue.
    #[cold]
    pub(crate) fn check_repair(&mut self, cx: &mut Context<'_>) {
        let Some(repair) = &self.repair else { return };
        if repair.has_skipped_epochs {
            if self.outbox.oldest_unfinished().is_none() {
                self.repair = None;
                if self.is_only_voter()
                    && self.may(Permission::Replicate)
                    && !self.is_shutting_down()
                {
                    self.lead_alone(cx);
                }
            }
        } else if self.is_empty_voter() {
            self.check_empty_voter(cx);
        } else if self.repair_target().is_some_and(|target| self.is_repaired(target)) {
            self.repair = None;
        } else if self.recovers_votes_alone(cx.now) && self.unconfirmed_voters().next().is_none()
            // The leader may be alive: a Fetch can wait for the local disk past the fetch timeout.
            && !(matches!(self.role, Role::Follower(_)) && self.outbox.is_fetching())
        {
            self.skip_epochs(cx, EPOCH_MARGIN);
        }
    }

    /// Whether to repair lost votes without a leader, by skipping epochs. An observer waits for a
    /// leader unless a candidate needs its vote, because the voters would not adopt its epoch.
    fn recovers_votes_alone(&self, now: Instant) -> bool {
        let Some(repair) = &self.repair else { return false };
        let expects_leader = matches!(
            &self.role, Role::Follower(role) if role.has_fetched() || now < role.fetch_deadline
        );
        repair.loss == Loss::Votes
            && !expects_leader
            && (self.is_eligible() || repair.is_vote_needed && !self.voters().is_empty())
            && self.may(Permission::Replicate)
            && !self.is_shutting_down()
    }

    fn skip_epochs(&mut self, cx: &mut Context<'_>, count: i32) {
        let epoch = Epoch(self.epoch.0.saturating_add(count)).min(Epoch::MAX);
        if let Some(repair) = self.repair.as_mut().filter(|_| epoch > self.epoch) {
            repair.has_skipped_epochs = true;
            self.become_unattached(cx, epoch, None, "its earlier votes are unknown");
        }
    }

    /// Notes that a candidate counts this replica as a voter.
    pub(crate) fn on_vote_needed(&mut self) {
        if let Some(repair) = &mut self.repair {
            repair.is_vote_needed = true;
        }
    }

    pub(crate) fn send_repair_probes(&mut self, cx: &mut Context<'_>) {
        if self.repair.is_none() || self.is_shutting_down() {
            return;
        }
        if self.is_empty_voter() {
            return self.probe_empty_logs(cx);
        }
        match (self.responding_leader(), self.repair_target()) {
            (Some(leader), None) => self.send_repair_probe(cx, leader),
            (None, _) if !self.recovers_votes_alone(cx.now) => {}
            _ => {
                for voter in self.unconfirmed_voters().collect::<Vec<_>>() {
                    self.send_repair_probe(cx, voter);
                }
            }
        }
    }

    pub(crate) fn on_repair_probe_response(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: &FetchResponse<Received>,
    ) {
        if self.recovers_votes_alone(cx.now) {
            return self.on_epoch_report(cx, from, response);
        }
        let is_leader = self.leader() == Some(from);
        let Some(repair) = &mut self.repair else { return };
        let epoch = response.current.epoch;
        let is_usable = match (response.error, &response.outcome) {
            (ErrorCode::NONE, FetchOutcome::Diverging(end))
                if is_leader && epoch == self.epoch && end.epoch == epoch =>
            {
                (repair.target, repair.is_vote_needed) = (Some(*end), false);
                true
            }
            (ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::UNKNOWN_LEADER_EPOCH, _) => {
                !is_leader && epoch <= self.epoch
            }
            _ => false,
        };
        if is_usable {
            repair.confirmed.insert(from);
        } else {
            self.outbox.back_off(from, cx.now + self.config.retry_backoff);
        }
    }

    /// Adopts the epoch and the leader that a voter reports.
    fn on_epoch_report(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        response: &FetchResponse<Received>,
    ) {
        let mut current = response.current.clone();
        // The voter may name this replica, which has forgotten that it led and must not resume.
        current.leader.take_if(|leader| *leader == self.config.node);
        self.check_response(cx, from, response.error, &current);
        if let Role::Follower(role) = &mut self.role
            && role.leader == from
            && response.error == ErrorCode::NONE
        {
            role.on_fetched(cx.now + self.config.fetch_timeout);
        }
        let has_epoch = matches!(
            response.error,
            ErrorCode::NONE
                | ErrorCode::NOT_LEADER_OR_FOLLOWER
                | ErrorCode::UNKNOWN_LEADER_EPOCH
                | ErrorCode::FENCED_LEADER_EPOCH
        );
        match &mut self.repair {
            Some(repair) if has_epoch && current.epoch <= self.epoch => {
                repair.confirmed.insert(from);
            }
            _ => self.outbox.back_off(from, cx.now + self.config.retry_backoff),
        }
    }

    fn is_repaired(&self, target: OffsetAndEpoch) -> bool {
        // A record of the leader's epoch proves that the log is a prefix of the leader's.
        let has_log = self.log.end_and_epoch() >= target;
        let is_durable = self.outbox.oldest_unfinished().is_none();
        has_log && is_durable && (!self.is_election_state_lost() || self.is_epoch_confirmed(target))
    }

    /// Whether no forgotten vote or acknowledgement can count in a later epoch than the local one.
    /// Any voter could be a candidate that holds such a vote, so a majority is not enough.
    fn is_epoch_confirmed(&self, target: OffsetAndEpoch) -> bool {
        let knows_voters = self.committed >= target.offset
            && !self.voters().is_empty()
            && self.voters_offset().is_none_or(|offset| offset < self.committed);
        knows_voters && self.unconfirmed_voters().next().is_none()
    }

    fn unconfirmed_voters(&self) -> impl Iterator<Item = NodeId> {
        let repair = self.repair.as_ref().filter(|_| self.is_election_state_lost());
        self.voters().ids().filter(move |id| {
            *id != self.config.node && repair.is_some_and(|repair| !repair.confirmed.contains(id))
        })
    }

    fn repair_target(&self) -> Option<OffsetAndEpoch> {
        self.repair.as_ref()?.target.filter(|target| target.epoch == self.epoch)
    }

    /// The leader that this replica follows, if it responds to Fetch requests.
    pub fn responding_leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(role) if role.has_fetched() => Some(role.leader),
            _ => None,
        }
    }

    fn send_repair_probe(&mut self, cx: &mut Context<'_>, id: NodeId) {
        let endpoint = match &self.role {
            // A bootstrap address may reach another node, so it needs a successful Fetch first.
            Role::Follower(role) if role.leader == id && role.has_fetched() => {
                role.fallback.as_ref().or(self.leader_endpoint())
            }
            _ => self.voters().endpoint(id, &self.config.default_listener),
        };
        let Some(endpoint) = endpoint.filter(|_| self.outbox.is_ready(id)).cloned() else { return };
        let probe = Request::Fetch(FetchRequest {
            replica: ANONYMOUS,
            epoch: self.epoch,
            offset: PROBE_OFFSET,
            last_fetched_epoch: self.epoch,
            max_wait_ms: 0,
            max_bytes: 1,
            high_watermark: FetcherHighWatermark::Unknown,
            endpoints: Endpoints::new(),
            header_only: false,
        });
        self.outbox.request(cx, Destination { id, endpoint }, probe, self.config.request_timeout);
    }
}

fn list(ids: &[NodeId]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn recovery_step() -> &'static str {
    term("see `quorate log repair --help`", "recover from the lost majority")
}

impl fmt::Display for RepairStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RepairStatus { durable_end, needed_voters, majority, .. } = self;
        if self.is_empty {
            return self.describe_empty_voter(f);
        }
        let voters = list(needed_voters);
        let recover = recovery_step();
        f.write_str("under repair and not voting: ")?;
        match (self.leader, self.target) {
            _ if self.is_log_intact && !needed_voters.is_empty() => write!(
                f,
                "the log is intact, but quorum-state was deleted, so every voter must report its \
                 epoch; waiting for the voters {voters}"
            ),
            (None, _) if self.is_log_intact => f.write_str(
                "the log is intact, but quorum-state was deleted; waiting for a leader or a \
                 candidate",
            ),
            (None, _) if needed_voters.is_empty() => write!(
                f,
                "waiting for a leader, but the remaining log names no other voter. Start the other \
                 voters if there are any; otherwise {recover}",
            ),
            (None, _) if needed_voters.len() < *majority => write!(
                f,
                "waiting for a leader, but the other voters ({voters}) are too few to elect one; \
                 {recover}"
            ),
            (None, _) => write!(
                f,
                "waiting for a leader, which needs {majority} of the voters {voters} to be running \
                 with undamaged data"
            ),
            (Some(leader), None) => write!(f, "requesting the log end of leader {leader}"),
            (Some(leader), Some(target)) if *durable_end < target.offset => write!(
                f,
                "fetching from leader {leader}, at offset {durable_end} of {}",
                target.offset
            ),
            (Some(leader), Some(_)) if needed_voters.is_empty() => {
                write!(f, "waiting for leader {leader} to commit the restored log")
            }
            (Some(_), Some(_)) => write!(
                f,
                "the election state was lost, so every voter must report its epoch; waiting for \
                 the voters {voters}"
            ),
        }
    }
}
