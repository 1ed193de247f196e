//! The comparison of the replicas on the brokers' disks, at the end of a run.

use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use quorate_testkit::logs::{self, Log};
use quorate_testkit::{matching_lines, wait_for};

use super::site::{BROKERS, NEW_BROKER, RECOVERY_TIMEOUT, Site};
use crate::brokers::DISKS;
use crate::brokers::ledger::PARTITIONS;
use crate::size::TOPIC_PREFIX;

const REPLICATION_FACTOR: usize = BROKERS.len();

/// The copy of a partition on a broker's disk.
struct Replica {
    broker: i32,
    dir: PathBuf,
}

impl Site {
    /// Checks that the replicas of each partition have the same batches, and that all log
    /// directories are in use.
    pub(super) fn compare_replicas(&mut self) -> Result<String> {
        let (mut bytes, mut restarted) = (0, Vec::new());
        for topic in self.topics.clone() {
            let mut has_moved = false;
            for name in (0..PARTITIONS).map(|partition| format!("{topic}-{partition}")) {
                restarted.extend(self.restart_brokers_that_missed_a_move(&name)?);
                // A broker removes its copy shortly after a move.
                let what = format!("three copies of {name}");
                let replicas = wait_for(&what, RECOVERY_TIMEOUT, || {
                    let replicas = self.replicas_of(&name);
                    Ok((replicas.len() == REPLICATION_FACTOR).then_some(replicas))
                })?;
                has_moved |= replicas.iter().any(|replica| replica.broker == NEW_BROKER);
                let what = format!("the replicas of {name} to end at the same offset");
                let (logs, end) = wait_for(&what, RECOVERY_TIMEOUT, || {
                    let logs = replicas.iter().map(|replica| Log::load(&replica.dir));
                    let logs = logs.collect::<Result<Vec<_>>>()?;
                    let ends: Vec<i64> = logs.iter().map(Log::end).collect();
                    Ok(ends.iter().all(|end| *end == ends[0]).then_some((logs, ends[0])))
                })?;
                ensure!(end > 0, "{name} has no readable batch");
                bytes += logs::compare(&logs.iter().collect::<Vec<_>>(), end)?.bytes;
            }
            ensure!(has_moved, "no partition of {topic} has moved to the new broker");
        }
        for disk in BROKERS.into_iter().flat_map(|broker| self.disks_of(broker)) {
            let mut names = fs::read_dir(&disk)?.flatten().map(|entry| entry.file_name());
            let is_used = names.any(|name| name.to_string_lossy().starts_with(TOPIC_PREFIX));
            ensure!(is_used, "{} has no replica", disk.display());
        }
        Ok(format!("{bytes} equal bytes on each replica; restarted brokers: {restarted:?}"))
    }

    /// A running broker deletes a replica if it reads the move in the metadata log, but not if it
    /// loads a snapshot instead. Kafka then keeps that copy until the broker's next start, with any
    /// controller. No other broker is restarted, so any other surplus copy fails the check.
    fn restart_brokers_that_missed_a_move(&mut self, partition: &str) -> Result<Vec<i32>> {
        let mut restarted = Vec::new();
        for Replica { broker, .. } in self.replicas_of(partition) {
            if self.replicas_of(partition).len() <= REPLICATION_FACTOR {
                break;
            }
            let log = self.cluster.node(broker)?.log();
            if matching_lines(&log, is_snapshot_load_while_running)?.is_empty() {
                continue;
            }
            self.kill(&[broker])?;
            self.restart(broker)?;
            self.wait_for_brokers(&[broker])?;
            restarted.push(broker);
        }
        Ok(restarted)
    }

    fn replicas_of(&self, partition: &str) -> Vec<Replica> {
        let mut replicas = Vec::new();
        for &broker in &self.brokers {
            let dirs = self.disks_of(broker).map(|disk| disk.join(partition));
            replicas.extend(dirs.filter(|dir| dir.exists()).map(|dir| Replica { broker, dir }));
        }
        replicas
    }

    fn disks_of(&self, broker: i32) -> impl Iterator<Item = PathBuf> {
        DISKS.into_iter().map(move |name| self.cluster.disk(broker, name))
    }
}

/// A broker that starts has applied no metadata yet, and logs the offset -1.
fn is_snapshot_load_while_running(line: &str) -> bool {
    line.split_once("generated a metadata delta between offset ")
        .is_some_and(|(_, offset)| !offset.starts_with("-1 "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_load_at_the_start_is_no_reason_for_a_restart() {
        let load_after = |offset: i64| {
            format!(
                "[MetadataLoader id=13] handleLoadSnapshot(00000000000000134133-0000000016): \
                 generated a metadata delta between offset {offset} and this snapshot in 102287 us."
            )
        };
        assert!(is_snapshot_load_while_running(&load_after(126_091)));
        assert!(!is_snapshot_load_while_running(&load_after(-1)));
        assert!(!is_snapshot_load_while_running("Loading producer state from snapshot file"));
    }
}
