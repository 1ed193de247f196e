//! Detection of two processes with one identity, and of two quorums with one cluster id.
//!
//! A voter that does not listen at its recorded endpoints lists its actual ones in each Fetch. It
//! has either moved, or it runs on a copy of another process's directory. After a move, fetches
//! without such a list stop. With a copy, both kinds keep alternating.
//!
//! Differs from Kafka, which counts both processes as the voter and lets them overwrite each
//! other's endpoints.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString;

use crate::alarms::{Alarm, AlarmKind};
use crate::config::Config;
use crate::ids::{Endpoints, Instant, NodeId, Offset, ReplicaKey};
use crate::message::{ControlRecord, ErrorCode, FetchRequest, ReceivedBatch};
use crate::replica::Replica;
use crate::role::Role;
use crate::wording::term;

/// The number of alternations between two processes' Fetches that proves a copied directory. A
/// delayed Fetch from a stopped process causes only one.
const ALTERNATIONS_OF_A_COPY: u32 = 3;

/// The number of fetch offset decreases in quick succession that indicates a copied directory, even
/// of a static or Java voter, which lists no endpoints. A delayed Fetch or a repair causes one.
const REGRESSIONS_OF_A_COPY: u32 = 8;

/// A leader's evidence about its voters' identities.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub(crate) struct Identities {
    claims: BTreeMap<NodeId, Claim>,
    /// The time of each voter's last fetch offset decrease, and the number of recent decreases.
    regressions: BTreeMap<NodeId, (Instant, u32)>,
    /// When an observer with a live voter's id was first and last seen.
    duplicates: BTreeMap<NodeId, (Instant, Instant)>,
}

impl Identities {
    /// Whether two processes may be running as this voter.
    pub(crate) fn suspects(&self, voter: NodeId) -> bool {
        self.claims.contains_key(&voter)
            || self
                .regressions
                .get(&voter)
                .is_some_and(|(_, count)| *count >= REGRESSIONS_OF_A_COPY)
    }
}

/// Hashes only `claims`. The other fields only raise alarms, or cause a round for a read.
impl core::hash::Hash for Identities {
    fn hash<H: core::hash::Hasher>(&self, state: &mut H) {
        self.claims.hash(state);
    }
}

/// A process that fetches as a voter but does not listen at the recorded endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Claim {
    last_fetch: Instant,
    /// The last Fetch of the process at the recorded endpoints.
    owner_fetch: Instant,
    owner_was_last: bool,
    alternations: u32,
}

/// Whether the bootstrap servers are all other nodes, which may have formed a quorum already.
pub(crate) fn bootstraps_from_others(config: &Config) -> bool {
    let servers = &config.bootstrap_servers;
    !servers.is_empty() && !config.endpoints.values().any(|own| servers.contains(own))
}

impl Replica {
    /// Whether a campaign could create a second quorum beside that of the bootstrap servers.
    pub(crate) fn awaits_bootstrap(&self) -> bool {
        self.needs_bootstrap_response && self.log.end() == Offset::ZERO && !self.is_only_voter()
    }

    /// The endpoints that this replica lists in a Fetch.
    pub(crate) fn unrecorded_endpoints(&self) -> Endpoints {
        let is_known = self.voters.is_own_entry_current()
            || (self.is_voter() && !self.voters.kraft_version().is_reconfigurable());
        if is_known { Endpoints::new() } else { self.config.endpoints.clone() }
    }

    /// Whether a batch starts an epoch whose leader had other voters than this log has at that
    /// offset. The logs then differ below it, although their offsets and epochs match.
    pub(crate) fn is_from_another_history(&self, batch: &ReceivedBatch) -> bool {
        let Some((_, ControlRecord::LeaderChange { voters, .. })) = batch.control.first() else {
            return false;
        };
        // Static and initial voters are not replicated, so they can differ within one history.
        let is_replicated = self.voters.voters_offset().is_some_and(|at| at >= Offset::ZERO);
        let ours = self.voters.voters();
        let shared = ours.ids().filter(|id| voters.contains(id)).count();
        // A Java voter can overlook a Voters record that it fetches after a truncation, and then
        // lead with the previous set. Sets that differ by one voter have no disjoint majorities.
        let differences = (ours.len() - shared) + (voters.len() - shared);
        is_replicated && !voters.is_empty() && differences > 1
    }

    /// Rejects a Fetch from a copy of a live voter's directory, so that it cannot help to commit.
    #[inline]
    pub(crate) fn check_fetcher(
        &mut self,
        now: Instant,
        request: &FetchRequest,
    ) -> Result<(), ErrorCode> {
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        if request.endpoints.is_empty() && leader.identities.claims.is_empty() {
            return Ok(());
        }
        if self.voters.voters().contains(&request.replica) {
            return self.check_claim(now, request);
        }
        self.audit_observer(now, request.replica);
        Ok(())
    }

    fn check_claim(&mut self, now: Instant, request: &FetchRequest) -> Result<(), ErrorCode> {
        let id = request.replica.id;
        let (Role::Leader(leader), Some(voter)) = (&mut self.role, self.voters.voters().find(id))
        else {
            return Ok(());
        };
        let (timeout, owner_fetch) = (self.config.fetch_timeout, leader.last_fetch(id));
        let claims = &mut leader.identities.claims;
        claims.retain(|_, claim| now.since(claim.last_fetch) < timeout * 2);
        if request.endpoints.is_empty() || request.endpoints == voter.endpoints {
            if let Some(claim) = claims.get_mut(&id) {
                (claim.owner_fetch, claim.owner_was_last) = (now, true);
            }
            return Ok(());
        }
        let claim = claims.entry(id).or_insert(Claim {
            last_fetch: now,
            owner_fetch: owner_fetch.unwrap_or(now),
            owner_was_last: false,
            alternations: 0,
        });
        claim.last_fetch = now;
        if core::mem::take(&mut claim.owner_was_last) {
            claim.alternations = ALTERNATIONS_OF_A_COPY.min(claim.alternations + 1);
        }
        if claim.alternations < ALTERNATIONS_OF_A_COPY || now.since(claim.owner_fetch) >= timeout {
            return Ok(());
        }
        let [owner, copy] = [&voter.endpoints, &request.endpoints].map(|endpoints| {
            let endpoint = endpoints.get(&self.config.default_listener);
            endpoint.map_or("another listener".into(), ToString::to_string)
        });
        let cause = format!(
            "two processes use one directory id: voter {} runs at {owner} and at {copy}",
            request.replica,
        );
        let step = format!(
            "The leader ignores the one at {copy} while the other is alive. Stop the copy",
        );
        self.raise(now, Alarm::new(AlarmKind::DuplicateDirectory, id, cause, step));
        Err(ErrorCode::DUPLICATE_VOTER)
    }

    /// Whether a voter's endpoint update must wait, because a process may be alive at the old ones.
    pub(crate) fn is_endpoint_in_use(&self, now: Instant, voter: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let claim = leader.identities.claims.get(&voter);
        claim.is_some_and(|claim| now.since(claim.owner_fetch) < self.config.fetch_timeout)
    }

    /// Raises an alarm if a voter keeps fetching after an observer with its id has appeared. A
    /// voter whose disk was replaced does not.
    fn audit_observer(&mut self, now: Instant, observer: ReplicaKey) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(voter_fetch) = leader.last_fetch(observer.id) else { return };
        let timeout = self.config.fetch_timeout;
        let duplicates = &mut leader.identities.duplicates;
        duplicates.retain(|_, (_, last)| now.since(*last) < timeout);
        let (first, last) = duplicates.entry(observer.id).or_insert((now, now));
        *last = now;
        if voter_fetch.since(*first) >= timeout && now.since(voter_fetch) < timeout {
            self.raise_duplicate_node_id(now, observer);
        }
    }

    /// Handles a Fetch with this node's id. A node fetches from itself if a bootstrap server is
    /// another name for it, so only a different directory is evidence.
    pub(crate) fn audit_own_id(&mut self, now: Instant, fetcher: ReplicaKey) {
        if fetcher.directory.is_some_and(|directory| directory != self.config.directory) {
            self.raise_duplicate_node_id(now, fetcher);
        }
    }

    fn raise_duplicate_node_id(&mut self, now: Instant, other: ReplicaKey) {
        let cause = format!("two processes use node id {}; one of them is {other}", other.id);
        let step = format!("Stop the new node and give it an unused {}", term("node.id", "id"));
        self.raise(now, Alarm::new(AlarmKind::DuplicateNodeId, other.id, cause, step));
    }

    /// Raises an alarm because the leader seems to reject Fetches for using its own node id.
    pub(crate) fn raise_leader_has_own_id(&mut self, now: Instant) {
        let me = self.config.node;
        let cause = format!(
            "the leader rejects the fetches of node {me}, probably because two processes use node \
             id {me}",
        );
        let step = format!("Stop the new node and give it an unused {}", term("node.id", "id"));
        self.raise(now, Alarm::new(AlarmKind::DuplicateNodeId, me, cause, step));
    }

    /// Counts a Fetch below the offset that the voter had acknowledged.
    pub(crate) fn audit_regression(&mut self, now: Instant, voter: ReplicaKey) {
        let Role::Leader(leader) = &mut self.role else { return };
        let regressions = &mut leader.identities.regressions;
        regressions.retain(|_, (last, _)| now.since(*last) < self.config.fetch_timeout);
        let (last, count) = regressions.entry(voter.id).or_default();
        (*last, *count) = (now, count.saturating_add(1));
        if *count >= REGRESSIONS_OF_A_COPY {
            let cause = format!(
                "the offset of voter {voter} keeps going back: probably two processes use one \
                 directory id or node id",
            );
            let step = "Both count towards commits, so stop the copy now";
            self.raise(now, Alarm::new(AlarmKind::DuplicateDirectory, voter.id, cause, step));
        }
    }
}
