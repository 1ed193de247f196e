//! A wiped founder creates a second cluster while the other voters are down.

use std::fs;

use quorate_storage::LogBatch;
use quorate_testkit::{End, NO_IDLE_WRITES, NodeSpec, ProcessCluster};
use tempfile::TempDir;

use crate::repair::{BUSY, batches_below};
use crate::support::{BINARY, wait_until};
use crate::voter_list::{doctor, wait_for_equal_logs};

/// Waits until a node has stored a committed offset of at least `end`.
pub(crate) fn wait_until_stored(cluster: &ProcessCluster, id: i32, end: i64) {
    let path = cluster.node(id).unwrap().log_dir().join("quorate-committed");
    let offset = |slot: &[u8]| i64::from_be_bytes(slot[8..16].try_into().unwrap());
    wait_until("the stored offset", || {
        fs::read(&path).is_ok_and(|file| file.chunks(4096).any(|slot| offset(slot) >= end))
    });
}

pub(crate) fn whole_log(cluster: &ProcessCluster, id: i32) -> Vec<LogBatch> {
    batches_below(cluster.node(id).unwrap(), i64::MAX)
}

/// Starts a node, and waits until it refuses the leader with its log unchanged.
pub(crate) fn start_and_refuse(cluster: &mut ProcessCluster, id: i32) {
    let log = whole_log(cluster, id);
    fs::write(cluster.node(id).unwrap().log(), "").unwrap();
    cluster.start(id).unwrap();
    cluster.wait_for_log(id, "so it keeps its log and does not follow").unwrap();
    assert_eq!(whole_log(cluster, id), log);
}

fn wait_for_three_voters(cluster: &mut ProcessCluster) {
    wait_until("three voters", || cluster.wait_for_voters().unwrap().voters.len() == 3);
}

/// Returns a cluster whose nodes 2 and 3 refuse node 1, and the records that they have committed.
fn forked(dir: &TempDir, epochs: i32, is_longer: bool) -> (ProcessCluster, Vec<LogBatch>) {
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path()).properties(BUSY);
    let builder = builder.controllers(vec![NodeSpec::quorate(); 3]).initial_voters(1);
    let mut cluster =
        builder.properties("controller.quorum.auto.join.enable=true").start().unwrap();
    wait_for_three_voters(&mut cluster);
    let old = cluster.wait_for_voters().unwrap();
    (2..=3).for_each(|id| wait_until_stored(&cluster, id, old.high_watermark));
    (1..=3).rev().for_each(|id| cluster.end(id, End::Kill).unwrap());
    let committed = batches_below(cluster.node(2).unwrap(), old.high_watermark);
    let end = whole_log(&cluster, 1).last().unwrap().end().0;

    cluster.lose_disk_to_standalone(1).unwrap();
    let spec = NodeSpec::quorate().properties(if is_longer { "" } else { NO_IDLE_WRITES });
    cluster.replace(1, spec).unwrap();
    cluster.start(1).unwrap();
    while cluster.wait_for_leader(0).unwrap().epoch < old.epoch + epochs {
        cluster.end(1, End::Kill).unwrap();
        cluster.start(1).unwrap();
    }
    wait_until("the log", || {
        !is_longer || cluster.wait_for_leader(0).unwrap().high_watermark > end
    });
    (2..=3).for_each(|id| start_and_refuse(&mut cluster, id));
    wait_until("the way out", || {
        let report = doctor(&cluster).split_whitespace().collect::<Vec<_>>().join(" ");
        report.contains("two-histories") && report.contains("stop node 1 and its followers")
    });
    (cluster, committed)
}

fn keep_the_old_history(epochs: i32, is_longer: bool) {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, committed) = forked(&dir, epochs, is_longer);
    // A restart beside the wrong leader changes nothing.
    cluster.end(2, End::Kill).unwrap();
    start_and_refuse(&mut cluster, 2);

    cluster.end(1, End::Terminate).unwrap();
    for id in 2..=3 {
        cluster.end(id, End::Terminate).unwrap();
        cluster.start(id).unwrap();
    }
    cluster.wait_for_leader(0).unwrap();
    cluster.lose_disk(1).unwrap();
    cluster.start(1).unwrap();
    wait_for_three_voters(&mut cluster);
    wait_for_equal_logs(&mut cluster, 3);
    assert!(whole_log(&cluster, 1).starts_with(&committed));
}

#[test]
fn the_other_voters_keep_their_history() {
    keep_the_old_history(0, true);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_other_voters_keep_their_history_in_full() {
    for (epochs, is_longer) in [(0, false), (2, false), (2, true)] {
        keep_the_old_history(epochs, is_longer);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_operator_can_keep_the_new_history() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, _) = forked(&dir, 0, false);
    let log = whole_log(&cluster, 1);
    for id in 2..=3 {
        cluster.end(id, End::Terminate).unwrap();
        cluster.lose_disk(id).unwrap();
        cluster.start(id).unwrap();
    }
    wait_for_three_voters(&mut cluster);
    assert!(whole_log(&cluster, 3).starts_with(&log));
}
