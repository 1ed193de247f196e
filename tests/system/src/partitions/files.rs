//! Reading logs and snapshots that are too large to keep in memory.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use quorate_storage::{RealFs, SnapshotFile, read_log};
use quorate_wire::metadata::MetadataRecord;

use crate::interop::history::decode;

/// The fencing records of a log, read incrementally from offset 0.
#[derive(Default)]
pub(super) struct Fencings {
    pub(super) end: i64,
    /// The broker id and the offset of each record.
    pub(super) found: Vec<(i32, i64)>,
}

impl Fencings {
    /// Reads the batches that were added since the last call. The last one may be incomplete.
    pub(super) fn update(&mut self, log_dir: &Path) -> Result<()> {
        for batch in read_log(&RealFs, log_dir)?.map_while(Result::ok).map(|found| found.batch) {
            if batch.base().0 < self.end {
                continue;
            }
            ensure!(batch.base().0 == self.end, "the log no longer holds offset {}", self.end);
            for (offset, (record, _)) in (self.end..).zip(decode(batch.batch())?) {
                if let MetadataRecord::BrokerRegistrationChange(change) = record
                    && change.fenced == 1
                {
                    self.found.push((change.broker_id, offset));
                }
            }
            self.end = batch.end().0;
        }
        Ok(())
    }
}

/// Checks that a snapshot has `count` partitions with three replicas and a leader, and that exactly
/// the fenced broker is missing from the ISRs. Returns the number of that broker's replicas.
pub(super) fn check_snapshot(path: &Path, count: i32, fenced: i32) -> Result<usize> {
    let file = SnapshotFile::open(&RealFs, path)?;
    let file = file.with_context(|| format!("{} does not exist", path.display()))?;
    let (mut sizes, mut affected) = (BTreeMap::new(), 0);
    for batch in file.batches() {
        for (record, _) in decode(batch?.batch())? {
            let MetadataRecord::Partition(partition) = record else { continue };
            let size = sizes.entry(partition.topic_id).or_insert(0);
            let live = partition.replicas.iter().filter(|&&id| id != fenced);
            ensure!(
                partition.partition_id == *size
                    && partition.replicas.len() == 3
                    && partition.isr.iter().eq(live)
                    && partition.isr.contains(&partition.leader),
                "unexpected state with broker {fenced} fenced: {partition:?}"
            );
            *size += 1;
            affected += usize::from(partition.replicas.contains(&fenced));
        }
    }
    let found: i32 = sizes.values().sum();
    ensure!(found == count, "{} has {found} partitions, expected {count}", path.display());
    Ok(affected)
}
