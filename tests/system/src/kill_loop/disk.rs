//! The workload's records in a node's log and snapshots.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use quorate_testkit::logs::{Log, Snapshot, decode};
use quorate_wire::metadata::MetadataRecord;

use super::lines::{ID_LEN, Id, parse_id};

/// A decoded log directory.
#[derive(Debug)]
pub(super) struct Disk {
    pub(super) log: Log,
    /// The workload's records before the first invalid batch, by offset.
    pub(super) records: Vec<Entry>,
    /// The error of the first invalid batch.
    pub(super) torn: Option<anyhow::Error>,
    /// The end offset of the latest valid snapshot, or 0.
    pub(super) snapshot_end: i64,
    /// For each of the log's snapshots, the record of each workload key.
    pub(super) states: Vec<Result<BTreeMap<u64, Id>>>,
}

/// A record of the workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) offset: i64,
    pub(super) epoch: i32,
    pub(super) id: Id,
}

impl Disk {
    pub(super) fn decode(log: Log) -> Disk {
        let mut records = Vec::new();
        let decoded = log.batches().try_for_each(|batch| {
            let batch = batch?;
            for (offset, (record, _)) in (batch.base_offset()..).zip(decode(&batch)?) {
                let entry = |id| Entry { offset, epoch: batch.leader_epoch(), id };
                records.extend(id_of(&record)?.map(entry));
            }
            Ok(())
        });
        let states: Vec<_> = log.snapshots.iter().map(state_of).collect();
        let latest = log.snapshots.iter().zip(&states).rfind(|(_, state)| state.is_ok());
        let snapshot_end = latest.map_or(0, |(snapshot, _)| snapshot.id.offset.0);
        Disk { log, records, torn: decoded.err(), snapshot_end, states }
    }

    /// Returns the workload's record at an offset.
    pub(super) fn at(&self, offset: i64) -> Option<&Entry> {
        let index = self.records.binary_search_by_key(&offset, |entry| entry.offset).ok()?;
        self.records.get(index)
    }
}

fn state_of(snapshot: &Snapshot) -> Result<BTreeMap<u64, Id>> {
    let mut state = BTreeMap::new();
    for value in snapshot.values() {
        state.extend(keyed(&MetadataRecord::decode(value?)?.0));
    }
    Ok(state)
}

fn id_of(record: &MetadataRecord) -> Result<Option<Id>> {
    let MetadataRecord::NoOp(no_op) = record else { return Ok(keyed(record).map(|(_, id)| id)) };
    // The controller's own NoOpRecords have no payload.
    let Some((_, payload)) = no_op.unknown.iter().next() else { return Ok(None) };
    Ok(Some(payload.get(..ID_LEN).and_then(parse_id).context("a payload has no id")?))
}

/// Returns the key and the id of a workload's ConfigRecord.
fn keyed(record: &MetadataRecord) -> Option<(u64, Id)> {
    let MetadataRecord::Config(config) = record else { return None };
    let id = parse_id(config.value.as_ref()?.as_bytes().get(..ID_LEN)?)?;
    Some((config.name.parse().ok()?, id))
}

/// Returns the key under which a workload with `keys` keys writes a record.
pub(super) fn key_of(id: Id, keys: u32) -> u64 {
    let sequence = u64::try_from(id.0 & u128::from(u64::MAX)).unwrap_or(0);
    sequence % u64::from(keys.max(1))
}
