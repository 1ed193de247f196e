//! The next state of one partition: ISR, eligible leader replicas (ELR, KIP-966) and leader.
//!
//! A leader does not advance its high watermark while the ISR is below `min.insync.replicas`. A
//! replica that leaves the ISR at that point keeps every committed message, so it enters the ELR.
//! It stays there until the ISR reaches the minimum again, its broker restarts uncleanly, or its
//! copy of the log is lost.
//!
//! When the ISR and the ELR are both empty, the last known leader is elected. That election is
//! unclean, but needs no operator.

use quorate_maintenance::leaders::{Candidates, Choice, Reason, Standing, choose};
use quorate_maintenance::links::Failures;
use quorate_metadata::{MetadataVersion, NO_LEADER, Partition};
use quorate_wire::metadata::PartitionChangeRecord;

use super::reassignments::Assignment;

/// The leader recovery states of KIP-704.
pub(super) const RECOVERED: i8 = 0;
pub(super) const RECOVERING: i8 = 1;

/// The settings that apply to the partitions of one topic.
#[derive(Clone, Copy)]
pub(super) struct Rules {
    pub min_isr: usize,
    pub elr_enabled: bool,
    pub allows_unclean: bool,
}

/// A partition and its next state. Call the methods in the order of their definition.
pub(super) struct Change<'a> {
    current: Partition<'a>,
    rules: Rules,
    pub assignment: Assignment,
    pub isr: Vec<i32>,
    pub elr: Vec<i32>,
    /// The next value of `LastKnownElr`, in which Kafka stores the last known leader.
    last_known: Vec<i32>,
    pub recovery_state: i8,
}

impl<'a> Change<'a> {
    pub(super) fn new(current: Partition<'a>, rules: Rules) -> Change<'a> {
        Change {
            current,
            rules,
            assignment: Assignment::of(current),
            isr: current.isr().to_vec(),
            elr: current.elr().to_vec(),
            last_known: current.last_known_elr().to_vec(),
            recovery_state: current.leader_recovery_state(),
        }
    }

    /// Replaces the ISR and updates the ELR to match.
    pub(super) fn set_isr(&mut self, isr: Vec<i32>) {
        let previous = std::mem::replace(&mut self.isr, isr);
        // Differs from Kafka: the cap is this partition's replica count, not that of partition 0.
        // The partition's leader uses this count for its high watermark.
        let min_isr = self.rules.min_isr.min(self.assignment.replicas.len());
        // If the feature was disabled while the ISR was empty, the ELR is all that is left.
        if self.isr.len() >= if self.rules.elr_enabled { min_isr } else { 1 } {
            self.elr.clear();
            return;
        }
        for replica in previous {
            if !self.elr.contains(&replica) {
                self.elr.insert(self.elr.partition_point(|&other| other < replica), replica);
            }
        }
        self.elr.retain(|replica| {
            !self.isr.contains(replica) && self.assignment.replicas.contains(replica)
        });
    }

    /// Takes a replica out of the ISR. Without the ELR feature, the last member stays. If it has
    /// all its messages, it also stays in a partition that was offline before the feature was on.
    pub(super) fn remove_from_isr(&mut self, replica: i32, is_intact: bool) {
        let waits = is_intact && self.current.leader() == NO_LEADER;
        if self.isr.len() > 1 || (self.rules.elr_enabled && !waits) {
            self.set_isr(self.isr.iter().copied().filter(|&other| other != replica).collect());
        }
    }

    /// Completes a reassignment if the ISR allows it.
    pub(super) fn complete_reassignment(&mut self, is_online: impl Fn(i32) -> bool) {
        // Differs from Kafka, which also removes the old replicas if only failed ones remain.
        if let Some((assignment, isr)) = self.assignment.completed(&self.isr)
            && isr.iter().copied().any(is_online)
        {
            self.assignment = assignment;
            // No leader ever uses the ISR from before the completion, so that ISR must not clear
            // the ELR.
            self.elr = self.current.elr().to_vec();
            self.isr = self.current.isr().to_vec();
            self.set_isr(isr);
        }
    }

    /// Selects the last known leader, in case the partition is left without a leader.
    ///
    /// It is one of the replicas that enter the ELR in this change, so that the return of the ELR
    /// is enough for an election. It gives way to any other candidate when its copy is lost.
    pub(super) fn select_last_known(&mut self, is_lost: impl Fn(i32) -> bool) {
        let current = self.current;
        // A cancelled reassignment can remove the last leader, which then deletes its log.
        let is_replica = |id: &i32| self.assignment.replicas.contains(id);
        self.last_known.retain(is_replica);
        let has_leader = current.leader() != NO_LEADER;
        let is_needed = match has_leader {
            true => self.rules.elr_enabled,
            false => self.isr.is_empty() && self.last_known.len() <= 1,
        };
        if is_needed && (self.rules.elr_enabled || current.isr().is_empty()) {
            let first = if has_leader { &[current.leader()][..] } else { &self.last_known };
            let candidates = first.iter().chain(current.isr()).chain(current.elr()).copied();
            let enters_elr = |id| self.elr.contains(&id) && current.isr().contains(&id);
            let best =
                candidates.filter(is_replica).min_by_key(|&id| (is_lost(id), !enters_elr(id)));
            self.last_known = best.into_iter().collect();
        }
    }

    /// Ends every claim of a replica that starts again with an empty log. If no candidate is left,
    /// the partition needs an unclean election, because another replica may have more messages.
    pub(super) fn disqualify(&mut self, replica: i32) {
        self.isr.retain(|&other| other != replica);
        self.last_known.retain(|&other| other != replica);
    }

    /// Makes a replica the last candidate again, unless the ISR or the ELR has a member.
    pub(super) fn restore(&mut self, replica: i32) {
        if self.isr.is_empty() && self.elr.is_empty() {
            self.last_known.clear();
            if self.rules.elr_enabled { &mut self.last_known } else { &mut self.isr }.push(replica);
        }
    }

    /// Keeps the leader or elects another, and changes the lists to match.
    pub(super) fn elect(
        &mut self,
        reason: Reason,
        broken: &Failures,
        standing: impl Fn(i32) -> Standing,
    ) -> Choice {
        let candidates = Candidates {
            replicas: &self.assignment.replicas,
            isr: &self.isr,
            elr: &self.elr,
            last_known: &self.last_known,
            leader: self.current.leader(),
        };
        let choice = choose(reason, candidates, broken, standing);
        let leader = choice.leader();
        if leader == NO_LEADER {
            // A cancelled reassignment can remove the whole ISR, which only the ELR feature allows.
            let (before, replicas) = (self.current.isr(), &self.assignment.replicas);
            let is_removed = !before.is_empty() && !before.iter().any(|id| replicas.contains(id));
            if !self.rules.elr_enabled && self.isr.is_empty() && is_removed {
                self.isr.extend(self.assignment.replicas.first());
            }
            return choice;
        }
        self.last_known.clear();
        if choice.is_unclean() {
            self.isr = vec![leader];
            self.elr.clear();
            self.recovery_state = RECOVERING;
        } else if self.isr.is_empty() {
            self.set_isr(vec![leader]);
        }
        choice
    }

    /// Whether a replica is in the ISR or the ELR, or is the last known leader.
    pub(super) fn is_candidate(&self, replica: i32) -> bool {
        [&self.isr, &self.elr, &self.last_known].iter().any(|list| list.contains(&replica))
    }

    /// Whether the record must name the leader, which raises the leader epoch even if it is the same.
    pub(super) fn starts_epoch(&self, choice: Choice, version: MetadataVersion) -> bool {
        let current = self.current;
        let is_removed = |replica| !self.assignment.replicas.contains(replica);
        choice.leader() != current.leader()
            || choice.is_unclean()
            || current.replicas().iter().any(is_removed)
            || (version.bumps_leader_epoch_on_isr_shrink()
                && current.isr().iter().any(|replica| !self.isr.contains(replica)))
    }

    /// Returns a record with the changed fields, without the partition's id, leader and directories.
    pub(super) fn to_record(&self) -> PartitionChangeRecord {
        let current = self.current;
        // Comparing slices calls `memcmp`, which is slow for empty ones on some processors.
        let changed =
            |next: &[i32], current: &[i32]| next.iter().ne(current).then(|| next.to_vec());
        let mut record = PartitionChangeRecord {
            isr: changed(&self.isr, current.isr()),
            replicas: changed(&self.assignment.replicas, current.replicas()),
            adding_replicas: changed(&self.assignment.adding, current.adding_replicas()),
            removing_replicas: changed(&self.assignment.removing, current.removing_replicas()),
            eligible_leader_replicas: changed(&self.elr, current.elr()),
            last_known_elr: changed(&self.last_known, current.last_known_elr()),
            ..Default::default()
        };
        if self.recovery_state != current.leader_recovery_state() {
            record.leader_recovery_state = self.recovery_state;
        }
        record
    }
}
