//! The conditions that hold after every step of a replica, whatever its peers have sent.
//!
//! Builds with debug assertions check them: the tests, the simulator, the explorer and the fuzzer.
//! A release build does not, so a mistake here cannot stop a node. The log and the outbox state
//! their own invariants, beside their private fields.

use crate::guard::{Guard, Permission};
use crate::ids::{Epoch, NodeId, Offset, ReplicaKey};
use crate::io::WriteId;
use crate::replica::Replica;
use crate::role::{Follower, Leader, Role};

/// The part of a replica's state that a step may change only in one direction.
pub(crate) struct Before {
    epoch: Epoch,
    voted: Option<ReplicaKey>,
    leader: Option<NodeId>,
    is_leader: bool,
    has_resigned: bool,
    committed: Offset,
    log_start: Offset,
    log_end: Offset,
    durable_end: Offset,
    generation: u64,
    last_write: WriteId,
    is_under_repair: bool,
    is_retired: bool,
    has_integrity_fault: bool,
    has_storage_failed: bool,
}

impl Replica {
    pub(crate) fn before_step(&self) -> Before {
        Before {
            epoch: self.epoch,
            voted: self.voted,
            leader: self.leader(),
            is_leader: matches!(self.role, Role::Leader(_)),
            has_resigned: matches!(self.role, Role::Resigned(_)),
            committed: self.known_committed().offset,
            log_start: self.log.start(),
            log_end: self.log.end(),
            durable_end: self.log.durable_end(),
            generation: self.log.generation(),
            last_write: self.outbox.last_write(),
            is_under_repair: self.repair.is_some(),
            is_retired: self.retirement.is_retired,
            has_integrity_fault: self.integrity_fault.is_some(),
            has_storage_failed: self.storage_failed,
        }
    }

    /// Checks what a step has changed. A restart is exempt, because its directory may be damaged.
    pub(crate) fn assert_progress(&self, before: &Before) {
        let after = self.before_step();
        assert!(after.epoch >= before.epoch, "the epoch never decreases");
        assert!(after.committed >= before.committed, "committed records stay committed");
        assert!(after.log_start >= before.log_start, "the log start never moves back");
        if after.generation == before.generation {
            assert!(after.log_end >= before.log_end, "a shorter log has a new generation");
            assert!(after.durable_end >= before.durable_end, "durable records stay durable");
        }
        if after.epoch == before.epoch {
            if let (Some(earlier), Some(later)) = (before.voted, after.voted) {
                assert_eq!(earlier.id, later.id, "a replica votes for one node in an epoch");
            }
            if before.leader.is_some() {
                assert_eq!(after.leader, before.leader, "an epoch has one leader");
            }
            if before.is_leader {
                assert_eq!(after.generation, before.generation, "a leader only appends");
            }
            assert!(!(before.has_resigned && after.is_leader), "a resignation is final");
        }
        assert!(before.is_under_repair || !after.is_under_repair, "only a start begins a repair");
        assert!(after.is_retired || !before.is_retired, "only an operator ends a retirement");
        assert!(
            after.has_integrity_fault || !before.has_integrity_fault,
            "only a start ends an integrity fault"
        );
        if before.has_storage_failed {
            assert!(after.has_storage_failed, "a failed store stays closed");
            assert_eq!(after.last_write, before.last_write, "a failed store gets no write");
            assert_eq!(after.epoch, before.epoch, "an epoch that cannot be stored is not entered");
        }
    }

    /// Checks the state between two steps.
    pub(crate) fn assert_invariants(&self) {
        self.log.assert_invariants();
        self.outbox.assert_invariants();
        self.assert_offsets();
        self.assert_election_is_stored();
        match &self.role {
            Role::Leader(leader) => self.assert_leader(leader),
            Role::Follower(follower) => self.assert_follower(follower),
            Role::Candidate(_) => {
                let is_own = |voted: ReplicaKey| self.config.key().is_named_by(&voted);
                assert!(self.voted.is_some_and(is_own), "a candidate votes for itself");
                assert!(self.repair.is_none(), "a replica under repair is no candidate");
            }
            Role::Prospective(_) => {
                assert!(self.repair.is_none(), "a replica under repair does not campaign");
            }
            Role::Resigned(_) => {
                assert_eq!(self.high_watermark, None, "a resigned leader serves no high watermark");
            }
            Role::Unattached(role) => {
                assert_ne!(role.leader, Some(self.config.node), "a former leader is resigned");
            }
        }
    }

    fn assert_offsets(&self) {
        let log = &self.log;
        assert!(log.start() <= self.committed, "a snapshot covers only committed records");
        assert!(
            log.latest_snapshot().is_none_or(|latest| latest.id.offset <= self.committed),
            "a snapshot holds only committed records"
        );
        assert!(self.known_committed().offset <= log.end(), "the log has all committed records");
        assert!(self.high_watermark <= Some(self.committed), "a high watermark is committed");
        assert!(log.last_epoch() <= self.epoch, "no record is from a later epoch than the replica");
        assert!(self.voters_offset() < Some(log.end()), "the voter set comes from the log");
        if log.has_unflushed_appends() {
            assert!(self.outbox.oldest_unfinished().is_some(), "each append has a pending write");
        }
    }

    /// No message can reveal an epoch, a vote or a leader that has no write to wait for.
    fn assert_election_is_stored(&self) {
        let stored = self.persisted.as_ref().expect("a start writes the election state");
        assert_eq!(stored.epoch, self.epoch, "the epoch is written");
        assert_eq!(stored.voted, self.voted, "the vote is written");
        assert_eq!(stored.leader, self.leader(), "the leader is written");
    }

    fn assert_leader(&self, leader: &Leader) {
        assert_eq!(self.log.last_epoch(), self.epoch, "a leader has a record of its epoch");
        assert!(leader.epoch_start < self.log.end(), "an epoch begins with a record");
        assert!(
            self.high_watermark.is_none_or(|offset| offset > leader.epoch_start),
            "a leader commits nothing before a record of its own epoch"
        );
        assert!(self.may(Permission::Vote), "a replica that may not vote does not lead");
        assert!(
            !self.has_guard(|guard| guard == Guard::ContradictedSoleVoter),
            "a sole voter that has met another quorum does not lead"
        );
        assert!(
            leader.parked.len() <= self.config.max_parked_fetches,
            "the parked Fetches are bounded"
        );
        assert!(!self.outbox.is_fetching(), "a leader does not fetch");
        leader.streams.assert_invariants(self.log.end());
    }

    fn assert_follower(&self, follower: &Follower) {
        assert_ne!(follower.leader, self.config.node, "a replica does not follow itself");
        assert!(!follower.endpoints.is_empty(), "a follower knows its leader's address");
        if let Some(comparison) = &follower.comparison {
            assert!(comparison.record < self.log.end(), "a comparison is about a local record");
        }
    }
}
