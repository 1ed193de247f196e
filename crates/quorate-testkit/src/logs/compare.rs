//! Comparisons of logs and of snapshots.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_wire::batch::Batch;

use super::{Log, until_error};
use crate::{Node, ProcessCluster, TIMEOUT, wait_for};

/// The size of the common part of some logs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Compared {
    /// The size in one log.
    pub bytes: usize,
    /// The number of records.
    pub records: i64,
}

/// Checks that each log is complete up to `end`, and that all have the same batches from the latest
/// log start to `end`.
pub fn compare(logs: &[&Log], end: i64) -> Result<Compared> {
    logs.iter().try_for_each(|log| log.check_start())?;
    let start = logs.iter().map(|log| log.start).max().context("no log to compare")?;
    let mut streams: Vec<_> = logs.iter().map(|log| between(log, start, end)).collect();
    let mut bytes = 0;
    loop {
        let batches = streams.iter_mut().map(|stream| stream.next().transpose());
        let batches = batches.collect::<Result<Vec<_>>>()?;
        let first = batches[0].as_ref();
        for (log, batch) in logs.iter().zip(&batches) {
            ensure!(
                batch.as_ref().map(Batch::bytes) == first.map(Batch::bytes),
                "{} and {} differ below offset {end}: {:?} and {:?}",
                logs[0].dir.display(),
                log.dir.display(),
                first.map(Batch::header),
                batch.as_ref().map(Batch::header),
            );
        }
        match first {
            Some(batch) => bytes += batch.bytes().len(),
            None => return Ok(Compared { bytes, records: (end - start).max(0) }),
        }
    }
}

/// Streams the batches from `start` on. The last one must end exactly at `end`.
fn between(log: &Log, start: i64, end: i64) -> impl Iterator<Item = Result<Batch>> {
    let (dir, mut batches, mut offset) = (log.dir.display(), log.batches(), log.start);
    until_error(move || {
        while offset < end {
            let batch = batches.next();
            let batch =
                batch.with_context(|| format!("{dir} ends at {offset}, before {end}"))??;
            offset = batch.end_offset();
            ensure!(offset <= end, "a batch in {dir} spans offset {end}");
            if batch.base_offset() >= start {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    })
}

/// Waits until the running controllers have everything that is committed now, and compares their
/// logs up to there. A restarted node may still hold an uncommitted batch that it will truncate.
pub fn compare_committed(cluster: &mut ProcessCluster) -> Result<Compared> {
    loop {
        let now = cluster.wait_for_leader(0)?;
        let (leader, end) = (cluster.node(now.leader)?.log_dir(), now.high_watermark);
        let running = cluster.controllers().filter(|node| node.is_running());
        let dirs: Vec<PathBuf> = running.map(Node::log_dir).collect();
        // If this epoch is equal in two logs, all earlier batches must be equal too.
        let last_epoch = |log: &Log| {
            log.intact_batches().find(|it| it.end_offset() == end).map(|it| it.leader_epoch())
        };
        let mut logs = Vec::new();
        for dir in dirs {
            let what = format!("{} to have the leader's batch before offset {end}", dir.display());
            logs.push(wait_for(&what, TIMEOUT, || {
                cluster.check()?;
                let (leader, log) = (Log::load(&leader)?, Log::load(&dir)?);
                if leader.start.max(log.start) >= end {
                    return Ok(Some(None));
                }
                let is_equal = last_epoch(&leader).is_some_and(|it| last_epoch(&log) == Some(it));
                Ok(is_equal.then_some(Some(log)))
            })?);
        }
        // If a snapshot has replaced the committed part of a log, wait for a later commit.
        if let Some(logs) = logs.iter().map(Option::as_ref).collect::<Option<Vec<_>>>() {
            return compare(&logs, end);
        }
    }
}

/// Checks that two snapshots have the same records in the same order.
pub fn compare_snapshots(
    mut left: impl Iterator<Item = Result<Bytes>>,
    mut right: impl Iterator<Item = Result<Bytes>>,
) -> Result<()> {
    for index in 0_u64.. {
        match (left.next().transpose()?, right.next().transpose()?) {
            (None, None) => break,
            (a, b) => ensure!(a == b, "the snapshots differ at record {index}: {a:?} and {b:?}"),
        }
    }
    Ok(())
}
