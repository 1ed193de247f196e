//! The counters that handlers update for the monitoring.

use std::cell::Cell;
use std::collections::BTreeMap;

use quorate_driver::Histogram;
use quorate_metadata::{Metadata, PartitionId};
use quorate_wire::metadata::MetadataRecord;

/// The counters of an `Overview`.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) queue_time: Histogram,
    pub(crate) events: u64,
    pub(crate) timed_out_operations: Cell<u64>,
    pub(crate) applied_timestamp_ms: Option<i64>,
    /// By the name of the evidence.
    pub(crate) early_fencings: BTreeMap<&'static str, u64>,
    pub(crate) false_fencings: u64,
    pub(crate) unclean_elections: u64,
    pub(crate) elr_elections: u64,
}

impl Counters {
    /// Counts a record that elects a leader from outside the ISR. Call it before the replay.
    pub(crate) fn on_record(&mut self, latest: &Metadata, record: &MetadataRecord) {
        if let MetadataRecord::PartitionChange(change) = record
            && change.leader >= 0
            && let Some(old) =
                latest.partition(PartitionId::new(change.topic_id, change.partition_id))
            && !old.isr().contains(&change.leader)
        {
            // A reassignment can add a replica to the ISR and elect it in one record.
            let is_added =
                old.is_reassigning() && old.leader() >= 0 && change.leader_recovery_state != 1;
            match old.elr().contains(&change.leader) {
                true => self.elr_elections += 1,
                false => self.unclean_elections += u64::from(!is_added),
            }
        }
    }
}
