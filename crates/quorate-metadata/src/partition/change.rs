//! Validates partition records and merges changes into them.
//!
//! The result is normalized, so that equal states have equal rows: the directories are empty if
//! none is known.

use quorate_wire::Uuid;
use quorate_wire::metadata::{PartitionChangeRecord, PartitionRecord};

use crate::error::ApplyErrorKind;

/// In a change: keep the leader and the leader epoch.
const SAME_LEADER: i32 = -2;
/// In a change: keep the leader recovery state.
const SAME_RECOVERY_STATE: i8 = -1;

/// Validates and normalizes a partition.
pub(crate) fn validated(mut record: PartitionRecord) -> Result<PartitionRecord, ApplyErrorKind> {
    const NAME: &str = "PartitionRecord";
    check_recovery_state(NAME, record.leader_recovery_state)?;
    check_directories(NAME, &record.directories, &record.replicas)?;
    normalize(NAME, &mut record)?;
    Ok(record)
}

/// Merges a change into a normalized partition.
pub(crate) fn merge(
    partition: &mut PartitionRecord,
    change: PartitionChangeRecord,
) -> Result<(), ApplyErrorKind> {
    const NAME: &str = "PartitionChangeRecord";
    if let (Some(directories), Some(replicas)) = (&change.directories, &change.replicas) {
        check_directories(NAME, directories, replicas)?;
    }
    replace(&mut partition.isr, change.isr);
    replace(&mut partition.replicas, change.replicas);
    replace(&mut partition.removing_replicas, change.removing_replicas);
    replace(&mut partition.adding_replicas, change.adding_replicas);
    replace(&mut partition.directories, change.directories);
    if change.eligible_leader_replicas.is_some() {
        partition.eligible_leader_replicas = change.eligible_leader_replicas;
    }
    if change.last_known_elr.is_some() {
        partition.last_known_elr = change.last_known_elr;
    }
    if change.leader != SAME_LEADER {
        // The epoch grows even if the leader is the same.
        partition.leader = change.leader;
        partition.leader_epoch = next(NAME, "leaderEpoch", partition.leader_epoch)?;
    }
    if change.leader_recovery_state != SAME_RECOVERY_STATE {
        check_recovery_state(NAME, change.leader_recovery_state)?;
        partition.leader_recovery_state = change.leader_recovery_state;
    }
    partition.partition_epoch = next(NAME, "partitionEpoch", partition.partition_epoch)?;
    normalize(NAME, partition)
}

/// Clears the ELR and the last known ELR of a partition that has either.
pub(crate) fn clear_elr(partition: &mut PartitionRecord) -> Result<(), ApplyErrorKind> {
    partition.eligible_leader_replicas = None;
    partition.last_known_elr = None;
    partition.partition_epoch =
        next("ClearElrRecord", "partitionEpoch", partition.partition_epoch)?;
    Ok(())
}

fn replace<T>(field: &mut T, change: Option<T>) {
    if let Some(value) = change {
        *field = value;
    }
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
    directories: &[Uuid],
    replicas: &[i32],
) -> Result<(), ApplyErrorKind> {
    if directories.is_empty() || directories.len() == replicas.len() {
        return Ok(());
    }
    let value = i64::try_from(directories.len()).unwrap_or(i64::MAX);
    Err(ApplyErrorKind::Invalid { record, field: "directories", value })
}

fn normalize(name: &'static str, record: &mut PartitionRecord) -> Result<(), ApplyErrorKind> {
    if record.directories.iter().all(|directory| *directory == Uuid::ZERO) {
        record.directories = Vec::new();
    }
    check_directories(name, &record.directories, &record.replicas)
}
