//! Builds rows from partition records and changes, and validates them.
//!
//! Equal states have equal rows: the directories are left out if none is known.

use quorate_wire::Uuid;
use quorate_wire::metadata::{PartitionChangeRecord, PartitionRecord};

use super::{HAS_DIRECTORIES, HEADER, LISTS, Partition, RECOVERING};
use crate::error::ApplyErrorKind;

/// In a change: keep the leader and the leader epoch.
const SAME_LEADER: i32 = -2;
/// In a change: keep the leader recovery state.
const SAME_RECOVERY_STATE: i8 = -1;

/// The fields of a row.
struct Fields<'a> {
    leader: i32,
    leader_epoch: i32,
    partition_epoch: i32,
    recovery_state: i8,
    /// Replicas, ISR, adding, removing, ELR and last known ELR.
    lists: [&'a [i32]; LISTS],
    directories: Directories<'a>,
}

enum Directories<'a> {
    New(&'a [Uuid]),
    /// The words of the previous row.
    Stored(&'a [i32]),
}

/// Validates a partition, and makes `row` its row.
pub(crate) fn create(record: &PartitionRecord, row: &mut Vec<i32>) -> Result<(), ApplyErrorKind> {
    const NAME: &str = "PartitionRecord";
    check_recovery_state(NAME, record.leader_recovery_state)?;
    check_directories(NAME, record.directories.len(), &record.replicas)?;
    let fields = Fields {
        leader: record.leader,
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        recovery_state: record.leader_recovery_state,
        lists: [
            &record.replicas,
            &record.isr,
            &record.adding_replicas,
            &record.removing_replicas,
            record.eligible_leader_replicas.as_deref().unwrap_or_default(),
            record.last_known_elr.as_deref().unwrap_or_default(),
        ],
        directories: Directories::New(&record.directories),
    };
    fields.write(NAME, row)
}

/// Merges a change into a partition, and makes `row` the result.
pub(crate) fn merge(
    partition: Partition<'_>,
    change: &PartitionChangeRecord,
    row: &mut Vec<i32>,
) -> Result<(), ApplyErrorKind> {
    const NAME: &str = "PartitionChangeRecord";
    if let (Some(directories), Some(replicas)) = (&change.directories, &change.replicas) {
        check_directories(NAME, directories.len(), replicas)?;
    }
    let mut fields = Fields::of(partition);
    let changed_lists = [
        &change.replicas,
        &change.isr,
        &change.adding_replicas,
        &change.removing_replicas,
        &change.eligible_leader_replicas,
        &change.last_known_elr,
    ];
    for (list, changed) in fields.lists.iter_mut().zip(changed_lists) {
        *list = changed.as_deref().unwrap_or(list);
    }
    if let Some(directories) = &change.directories {
        fields.directories = Directories::New(directories);
    }
    if change.leader != SAME_LEADER {
        // The epoch grows even if the leader is the same.
        fields.leader = change.leader;
        fields.leader_epoch = next(NAME, "leaderEpoch", fields.leader_epoch)?;
    }
    if change.leader_recovery_state != SAME_RECOVERY_STATE {
        check_recovery_state(NAME, change.leader_recovery_state)?;
        fields.recovery_state = change.leader_recovery_state;
    }
    fields.partition_epoch = next(NAME, "partitionEpoch", fields.partition_epoch)?;
    fields.write(NAME, row)
}

/// Like [`merge`], for clearing the ELR and the last known ELR of a partition that has either.
pub(crate) fn clear_elr(
    partition: Partition<'_>,
    row: &mut Vec<i32>,
) -> Result<(), ApplyErrorKind> {
    const NAME: &str = "ClearElrRecord";
    let mut fields = Fields::of(partition);
    let [.., elr, last_known_elr] = &mut fields.lists;
    (*elr, *last_known_elr) = (&[], &[]);
    fields.partition_epoch = next(NAME, "partitionEpoch", fields.partition_epoch)?;
    fields.write(NAME, row)
}

impl<'a> Fields<'a> {
    #[inline(always)]
    fn of(partition: Partition<'a>) -> Fields<'a> {
        Fields {
            leader: partition.leader(),
            leader_epoch: partition.leader_epoch(),
            partition_epoch: partition.partition_epoch(),
            recovery_state: partition.leader_recovery_state(),
            lists: [
                partition.replicas(),
                partition.isr(),
                partition.adding_replicas(),
                partition.removing_replicas(),
                partition.elr(),
                partition.last_known_elr(),
            ],
            directories: Directories::Stored(partition.directory_words()),
        }
    }

    #[inline(always)]
    fn write(&self, record: &'static str, row: &mut Vec<i32>) -> Result<(), ApplyErrorKind> {
        let [replicas, isr, ..] = self.lists;
        let directory_count = self.directories.stored_count();
        check_directories(record, directory_count, replicas)?;
        let mut flags = if self.recovery_state == 0 { 0 } else { RECOVERING };
        if directory_count > 0 {
            flags |= HAS_DIRECTORIES;
        }
        let mut len = HEADER + 4 * directory_count + replicas.len().saturating_sub(isr.len());
        for (number, list) in self.lists.iter().enumerate() {
            if !list.is_empty() {
                flags |= 1 << number;
                len += 1 + list.len();
            }
        }

        // Neighboring rows have the same length, so this usually does nothing.
        row.resize(len, 0);
        let mut rest = put(row, &[self.leader, self.leader_epoch, self.partition_epoch, flags]);
        for list in self.lists {
            if !list.is_empty() {
                let count = i32::try_from(list.len()).expect("a record is smaller than 2 GiB");
                rest = put(rest, &[count]);
                rest = put(rest, list);
            }
        }
        match self.directories {
            Directories::Stored(words) => rest = put(rest, words),
            Directories::New(ids) => {
                for id in &ids[..directory_count] {
                    let (quarters, _) = id.0.as_chunks();
                    rest = put(rest, &[0, 1, 2, 3].map(|at| i32::from_ne_bytes(quarters[at])));
                }
            }
        }
        rest.fill(0);
        Ok(())
    }
}

impl Directories<'_> {
    /// The number of directories in the row.
    #[inline]
    fn stored_count(&self) -> usize {
        match self {
            Directories::Stored(words) => words.len() / 4,
            Directories::New(ids) if ids.iter().all(|id| *id == Uuid::ZERO) => 0,
            Directories::New(ids) => ids.len(),
        }
    }
}

/// Copies `words` to the start of `row`, and returns the rest of the row.
#[inline(always)]
fn put<'a>(row: &'a mut [i32], words: &[i32]) -> &'a mut [i32] {
    let (start, rest) = row.split_at_mut(words.len());
    start.copy_from_slice(words);
    rest
}

/// Differs from Kafka: an epoch that overflows is an error. In Kafka it wraps around.
fn next(record: &'static str, field: &'static str, epoch: i32) -> Result<i32, ApplyErrorKind> {
    let invalid = ApplyErrorKind::Invalid { record, field, value: epoch.into() };
    epoch.checked_add(1).ok_or(invalid)
}

fn check_recovery_state(record: &'static str, state: i8) -> Result<(), ApplyErrorKind> {
    match state {
        0 | 1 => Ok(()),
        _ => Err(ApplyErrorKind::Invalid {
            record,
            field: "leaderRecoveryState",
            value: state.into(),
        }),
    }
}

fn check_directories(
    record: &'static str,
    count: usize,
    replicas: &[i32],
) -> Result<(), ApplyErrorKind> {
    if count == 0 || count == replicas.len() {
        return Ok(());
    }
    let value = i64::try_from(count).unwrap_or(i64::MAX);
    Err(ApplyErrorKind::Invalid { record, field: "directories", value })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionId;

    #[test]
    fn a_row_keeps_its_length_when_the_isr_shrinks() {
        let (replicas, isr) = (vec![1, 2, 3], vec![1, 2, 3]);
        let (mut before, mut after) = (Vec::new(), Vec::new());
        create(&PartitionRecord { replicas, isr, ..Default::default() }, &mut before).unwrap();
        let id = PartitionId::new(Uuid::ZERO, 0);
        let change = PartitionChangeRecord { isr: Some(vec![2]), ..Default::default() };
        merge(Partition::new(id, &before), &change, &mut after).unwrap();
        assert_eq!((Partition::new(id, &after).isr(), after.len()), (&[2][..], before.len()));
    }
}
