//! Three voters commit millions of records at full speed. Snapshots and retention must keep up, so
//! that no log directory ever exceeds what its settings allow.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::{NodeSpec, TIMEOUT, logs};

use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};

const RECORDS: i64 = 2_000_000;
/// Its snapshots are smaller than [`SNAPSHOT_BYTES`].
const WORKLOAD: &str = "inflight=1024,size=200,keys=7000";
const SNAPSHOT_BYTES: u64 = 2 << 20;

const SEGMENT_BYTES: u64 = 4 << 20;
const INTERVAL_BYTES: u64 = 8 << 20;
const RETENTION_BYTES: u64 = 32 << 20;
const PREALLOCATED_BYTES: u64 = 4 << 20;

/// Retention runs after each snapshot. Until the next one is complete, the log grows by one
/// interval, and by at most another while that snapshot is written. Only whole segments are
/// deleted, and their deletion takes time.
const MAX_BYTES: u64 = RETENTION_BYTES
    + 2 * INTERVAL_BYTES
    + 3 * SEGMENT_BYTES
    + PREALLOCATED_BYTES
    + 2 * SNAPSHOT_BYTES;

pub(crate) fn case() -> Case {
    Case::new("retention", run)
}

fn run(stage: &Stage) -> Result<String> {
    let spec = NodeSpec::quorate().args(&["--workload", WORKLOAD]);
    let builder = stage.builder().properties(LONG_FETCH_TIMEOUT).properties(&format!(
        "internal.metadata.log.segment.bytes={SEGMENT_BYTES}\n\
         metadata.log.max.record.bytes.between.snapshots={INTERVAL_BYTES}\n\
         metadata.max.retention.bytes={RETENTION_BYTES}\n"
    ));
    let mut cluster = builder.controllers(vec![spec; 3]).start()?;
    let (started, mut peak) = (Instant::now(), 0);
    while cluster.wait_for_leader(0)?.high_watermark < RECORDS {
        for node in cluster.nodes() {
            let bytes: u64 = logs::files(&node.log_dir())?.iter().map(|file| file.size).sum();
            ensure!(bytes <= MAX_BYTES, "{} has {bytes} bytes (limit {MAX_BYTES})", node.name());
            peak = bytes.max(peak);
        }
        ensure!(started.elapsed() < TIMEOUT * 4, "{RECORDS} records were not committed");
        thread::sleep(Duration::from_millis(50));
    }
    ensure!(peak > RETENTION_BYTES / 2, "the largest directory had only {peak} bytes");
    Ok(format!("records={RECORDS} peak_mib={} limit_mib={}", peak >> 20, MAX_BYTES >> 20))
}
