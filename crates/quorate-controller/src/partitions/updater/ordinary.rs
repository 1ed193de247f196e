//! A shortcut for nearly all partitions of a fencing or a shutdown: inactive brokers leave the ISR
//! of a healthy partition, and enough members remain.
//!
//! [`Updater::change`] defines the result. Builds with debug assertions, which include the
//! simulator, compute both and compare them.

use quorate_maintenance::leaders::{Candidates, Choice, Reason, Standing, choose};
use quorate_metadata::Partition;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

use super::{Target, Updater};

impl Updater<'_, '_, '_> {
    /// Like [`Updater::change`] with the default target.
    pub(super) fn follow_brokers(&mut self, partition: Partition<'_>) {
        let Some((mut record, choice)) = self.ordinary_change(partition) else {
            self.change(partition, Target::default());
            return;
        };
        let is_new_leader = choice.leader() != partition.leader();
        if cfg!(debug_assertions) {
            if is_new_leader {
                record.leader = choice.leader();
            }
            let by_all_rules = self.change(partition, Target::default());
            assert_eq!(by_all_rules, Some(&record), "the shortcut differs for {partition:?}");
        } else if is_new_leader {
            self.records.push_election(record, choice);
        } else {
            self.records.push(MetadataRecord::PartitionChange(record));
        }
    }

    /// Returns the change of a partition and its leader, unless any further rule could apply.
    fn ordinary_change(
        &mut self,
        partition: Partition<'_>,
    ) -> Option<(PartitionChangeRecord, Choice)> {
        let is_healthy = !partition.is_reassigning()
            && partition.elr().is_empty()
            && partition.last_known_elr().is_empty()
            && self.are_all_reachable(partition);
        if !is_healthy || self.turn.metadata_version().bumps_leader_epoch_on_isr_shrink() {
            return None;
        }

        let replicas = partition.replicas();
        let mut isr = Vec::with_capacity(partition.isr().len());
        let mut leaves_before_fencing = false;
        for &member in partition.isr() {
            if !replicas.contains(&member) {
                return None;
            } else if self.is_active(member) {
                isr.push(member);
            } else {
                leaves_before_fencing |= self.awaits_fencing(member);
            }
        }
        // Below the minimum, the ELR gets members, and a suspected broker stays.
        if isr.len() == partition.isr().len() || isr.len() < self.min_isr(partition) {
            return None;
        }

        if !self.suspects.is_empty() && isr.iter().any(|&member| self.may_be_dead(member)) {
            return None;
        }

        let leader = partition.leader();
        let keeps_leader = isr.contains(&leader);
        // A demoted leader may have to wait for its successor to catch up.
        if keeps_leader && (leaves_before_fencing || self.replica(leader).standing.is_demoted) {
            return None;
        }
        // Only members of this ISR are asked for, and all of them are active.
        let standing = |id| Standing { is_available: true, ..self.replica(id).standing };
        let candidates = Candidates { replicas, isr: &isr, elr: &[], last_known: &[], leader };
        let choice = choose(Reason::CLEAN, candidates, &self.removals.broken_links, standing);
        let record = PartitionChangeRecord {
            topic_id: partition.id().topic,
            partition_id: partition.id().index,
            isr: Some(isr),
            ..Default::default()
        };
        Some((record, choice))
    }

    /// Whether no replica is lost in its recorded directory. No such directory is being renamed
    /// either, because the registration in progress would lack it.
    fn are_all_reachable(&self, partition: Partition<'_>) -> bool {
        let mut copies = partition.replicas().iter().zip(partition.directories());
        copies.all(|(&id, directory)| !self.is_lost(id, directory))
    }
}
