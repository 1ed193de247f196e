//! The records that the controller may append.

use std::ops::Deref;

use quorate_wire::metadata::{MetadataRecord, PartitionChangeRecord};

use super::Choice;

/// The value of the field `leader` in a record that starts no leader epoch.
const LEADER_UNCHANGED: i32 = -2;

/// Records in which every change of a leader comes from [`choose`](super::choose).
///
/// Only [`LogRecords::push_election`] sets a leader. All other ways to add a record assert that it
/// has none, and no record can be changed afterwards.
#[derive(Debug, Default)]
pub struct LogRecords(Vec<MetadataRecord>);

fn sets_leader(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::PartitionChange(change) if change.leader != LEADER_UNCHANGED)
}

impl LogRecords {
    /// Adds a record that changes no leader.
    pub fn push(&mut self, record: MetadataRecord) {
        assert!(!sets_leader(&record), "a leader needs an election: {record:?}");
        self.0.push(record);
    }

    /// Adds a change that starts a leader epoch, even if the choice is the previous leader.
    pub fn push_election(&mut self, mut change: PartitionChangeRecord, choice: Choice) {
        change.leader = choice.leader;
        self.0.push(MetadataRecord::PartitionChange(change));
    }

    /// Adds other records at the end.
    pub fn append(&mut self, mut others: LogRecords) {
        self.0.append(&mut others.0);
    }

    /// Reserves capacity for more records.
    pub fn reserve(&mut self, additional: usize) {
        self.0.reserve(additional);
    }
}

impl Deref for LogRecords {
    type Target = [MetadataRecord];

    fn deref(&self) -> &[MetadataRecord] {
        &self.0
    }
}

impl Extend<MetadataRecord> for LogRecords {
    fn extend<I: IntoIterator<Item = MetadataRecord>>(&mut self, records: I) {
        for record in records {
            self.push(record);
        }
    }
}

impl From<Vec<MetadataRecord>> for LogRecords {
    fn from(records: Vec<MetadataRecord>) -> LogRecords {
        assert!(!records.iter().any(sets_leader), "a leader needs an election");
        LogRecords(records)
    }
}

impl<const N: usize> From<[MetadataRecord; N]> for LogRecords {
    fn from(records: [MetadataRecord; N]) -> LogRecords {
        Vec::from(records).into()
    }
}
