//! A shortcut for nearly all partitions of a fencing or a shutdown: inactive brokers leave the ISR
//! of a healthy partition, and enough members remain.
//!
//! [`Updater::change`] defines the result. Builds with debug assertions, which include the
//! simulator, compute both and compare them.

use quorate_metadata::Partition;
use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

use super::{Target, Updater};

impl Updater<'_, '_, '_> {
    /// Like [`Updater::change`] with the default target.
    pub(super) fn follow_brokers(&mut self, partition: Partition<'_>) {
        match self.ordinary_change(partition) {
            Some(record) if cfg!(debug_assertions) => {
                let by_all_rules = self.change(partition, Target::default());
                assert_eq!(by_all_rules, Some(&record), "the shortcut differs for {partition:?}");
            }
            Some(record) => self.records.push(MetadataRecord::PartitionChange(record)),
            None => _ = self.change(partition, Target::default()),
        }
    }

    /// Returns the change of a partition, unless any further rule could apply.
    fn ordinary_change(&mut self, partition: Partition<'_>) -> Option<PartitionChangeRecord> {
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

        let keeps_leader = isr.contains(&partition.leader());
        if keeps_leader && leaves_before_fencing {
            return None;
        }
        let mut record = PartitionChangeRecord::default();
        let mut leader = partition.leader();
        if !keeps_leader {
            leader = *replicas.iter().find(|replica| isr.contains(replica))?;
            record.leader = leader;
        }
        if self.removals.demoted.contains(&leader) || self.is_passed_over(leader) {
            return None;
        }
        record.topic_id = partition.id().topic;
        record.partition_id = partition.id().index;
        record.isr = Some(isr);
        Some(record)
    }

    /// Whether no replica is lost in its recorded directory. No such directory is being renamed
    /// either, because the registration in progress would lack it.
    fn are_all_reachable(&self, partition: Partition<'_>) -> bool {
        let mut copies = partition.replicas().iter().zip(partition.directories());
        copies.all(|(&id, directory)| !self.is_lost(id, directory))
    }
}
