//! Voters that start empty under `quorate run` and `quorate container`. The launcher has its own tests.

use std::fs;

use quorate_testkit::{End, ProcessCluster};

use crate::container;
use crate::repair::{BUSY, batches_below, log, log_repair};
use crate::support::{LEADER, quorate, success, three_controllers, wait_until};
use crate::voter_list::{doctor, wait_for_equal_logs};

const EXISTS: &str = "empty and not voting: the cluster exists";

/// Commits records that node 3 lacks, and kills all nodes. Returns the high watermark.
fn commit_without_node_3(cluster: &mut ProcessCluster) -> i64 {
    wait_until("three healthy voters", || doctor(cluster).contains("No problem"));
    cluster.end(3, End::Kill).unwrap();
    let end = cluster.wait_for_leader(0).unwrap().high_watermark + 20;
    wait_until("more commits", || cluster.wait_for_leader(0).unwrap().high_watermark >= end);
    cluster.kill_all();
    cluster.nodes().for_each(|node| fs::write(node.log(), "").unwrap());
    end
}

/// Waits until node 2 has refused node 3, or has wrongly elected it.
fn assert_node_2_waits(cluster: &mut ProcessCluster) {
    let has_led = |cluster: &ProcessCluster| log(cluster.node(3).unwrap()).contains(LEADER);
    wait_until("a refusal", || {
        let report = doctor(cluster);
        assert!(!report.contains("--lost-voter") || !report.contains(EXISTS), "{report}");
        has_led(cluster) || report.contains(EXISTS) || report.contains("waiting for a leader")
    });
    assert!(!has_led(cluster), "node 3 leads without the committed records");
}

#[test]
fn a_voter_that_is_formatted_again_elects_no_leader_that_lacks_committed_records() {
    for (is_static, starts_together) in [(true, false), (true, true), (false, false)] {
        let dir = tempfile::tempdir().unwrap();
        let builder = three_controllers(&dir).static_voters(is_static).properties(BUSY);
        let mut cluster = builder.start().unwrap();
        let end = commit_without_node_3(&mut cluster);
        let committed = batches_below(cluster.node(1).unwrap(), end);
        cluster.wipe(2).unwrap();
        cluster.start(2).unwrap();
        cluster.start(3).unwrap();
        if !starts_together {
            assert_node_2_waits(&mut cluster);
        }
        cluster.start(1).unwrap();
        wait_for_equal_logs(&mut cluster, 3);
        cluster.wait_for_log(2, "the repair is complete").unwrap();
        for node in cluster.nodes() {
            assert_eq!(batches_below(node, end), committed, "node {}", node.id);
        }
    }
}

#[test]
fn a_container_that_may_create_a_cluster_does_not_vote_for_a_stale_voter() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).static_voters(true).properties(BUSY);
    let mut cluster = builder.unformatted().unwrap();
    (1..=3).for_each(|id| container::start(&mut cluster, id, "static"));
    let end = commit_without_node_3(&mut cluster);
    let committed = batches_below(cluster.node(1).unwrap(), end);

    // Its survey finds nobody, so the node formats the volume for a new cluster.
    fs::remove_dir_all(cluster.node(2).unwrap().data()).unwrap();
    container::start(&mut cluster, 2, "static");
    cluster.wait_for_log(2, "listening").unwrap();
    container::start(&mut cluster, 3, "static");
    assert_node_2_waits(&mut cluster);
    container::start(&mut cluster, 1, "static");
    wait_for_equal_logs(&mut cluster, 3);
    assert_eq!(batches_below(cluster.node(2).unwrap(), end), committed);
}

/// The same wait keeps two added voters from creating a cluster while the old sole voter is down.
#[test]
fn a_new_cluster_waits_for_every_voter_unless_the_operator_does_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).static_voters(true).properties(BUSY);
    let mut cluster = builder.format().unwrap();
    cluster.start(1).unwrap();
    wait_until("a diagnosis", || doctor(&cluster).contains("for the voters 2, 3. Start them"));
    assert!(!doctor(&cluster).contains("--lost-voter"), "one voter is no majority");

    cluster.start(2).unwrap();
    let mut report = String::new();
    wait_until("the diagnoses of both voters", || {
        assert!(cluster.describe().unwrap().is_none(), "two empty voters have elected a leader");
        report = doctor(&cluster);
        report.matches("Only if this cluster has never run").count() == 2
    });
    assert!(report.contains("waiting for the voters 3. Start them"), "{report}");
    assert!(report.contains("--accept-loss --lost-voter 3`"), "{report}");
    assert!(!report.contains("quorate recover"), "{report}");

    for id in [1, 2] {
        cluster.end(id, End::Terminate).unwrap();
        let flags = ["--accept-loss", "--lost-voter", "3"];
        let (code, _, message) = log_repair(cluster.node(id).unwrap(), &flags);
        assert_eq!(code, 0, "{message}");
        fs::write(cluster.node(id).unwrap().log(), "").unwrap();
        cluster.start(id).unwrap();
        cluster.wait_for_log(id, "listening").unwrap();
    }
    cluster.wait_for_leader(0).unwrap();
    cluster.start(3).unwrap();
    cluster.wait_for_log(3, "the repair is complete").unwrap();
    wait_for_equal_logs(&mut cluster, 3);
}

#[test]
fn an_empty_voter_of_another_cluster_does_not_count_as_empty() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).static_voters(true).properties(BUSY);
    let mut cluster = builder.format().unwrap();
    let stranger = cluster.node(3).unwrap();
    fs::remove_dir_all(stranger.data()).unwrap();
    success(&quorate(["format", "-t", "another", "-c", stranger.config().to_str().unwrap()]));
    cluster.start_controllers().unwrap();
    for id in [1, 2] {
        cluster.wait_for_log(id, "waiting for the voters 3.").unwrap();
        assert!(!log(cluster.node(id).unwrap()).contains(LEADER));
    }

    cluster.end(3, End::Kill).unwrap();
    cluster.wipe(3).unwrap();
    cluster.start(3).unwrap();
    cluster.wait_for_voters().unwrap();
}

#[test]
fn voters_that_all_replace_a_disk_are_not_taken_for_a_new_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).static_voters(true).format_args(vec!["--repair".into()]);
    let cluster = builder.start().unwrap();
    wait_until("the advice", || doctor(&cluster).contains("too few intact voters are left"));
    assert!(!doctor(&cluster).contains("--lost-voter"));
}
