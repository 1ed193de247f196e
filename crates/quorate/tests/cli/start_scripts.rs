//! Restarts after a deployment tool's start script has changed a controller's directories.

use std::fs;

use quorate_storage::{RealFs, repair};
use quorate_testkit::{End, Node, ProcessCluster};

use crate::repair::{BUSY, WAITING, batches_below, log, log_repair};
use crate::support::{Home, LEADER, quorate, three_controllers, wait_until};

fn delete(node: &Node, name: &str) {
    fs::remove_file(node.log_dir().join(name)).unwrap();
}

/// Deletes `quorum-state` and starts the node. Kafka would have removed the record of the last run.
fn start(cluster: &mut ProcessCluster, id: i32, after_kafka: bool) {
    let node = cluster.node(id).unwrap();
    delete(node, "quorum-state");
    if after_kafka {
        delete(node, "quorate-last-run.deleted");
    }
    cluster.start(id).unwrap();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn voters_that_all_lost_quorum_state_elect_a_leader_and_keep_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).static_voters(true).properties(BUSY).start().unwrap();
    let mut before = cluster.wait_for_voters().unwrap();
    for (after_kafka, ids) in [(true, &[1, 2, 3][..]), (false, &[1, 2])] {
        wait_until("the votes are known", || {
            let is_sound = |node: &Node| {
                repair::inspect(&RealFs, &node.data()).is_ok_and(|it| it.repair.is_none())
            };
            cluster.nodes().all(is_sound)
        });
        cluster.end_all().unwrap();
        let end = before.high_watermark;
        let committed = batches_below(cluster.node(before.leader).unwrap(), end);
        ids.iter().for_each(|id| start(&mut cluster, *id, after_kafka));
        before = cluster.wait_for_leader(before.epoch).unwrap();
        assert_eq!(batches_below(cluster.node(before.leader).unwrap(), end), committed);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn after_kafka_a_lost_voter_must_be_named_before_the_others_vote() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).properties(BUSY).start().unwrap();
    cluster.wait_for_voters().unwrap();
    cluster.kill_all();
    start(&mut cluster, 1, false);
    start(&mut cluster, 2, true);
    wait_until("a diagnosis", || {
        let output =
            quorate(["doctor", "--timeout=0", "--bootstrap-controller", &cluster.bootstrap()]);
        String::from_utf8_lossy(&output.stdout).contains("waiting for the voters 3")
    });
    assert!(cluster.describe().unwrap().is_none());
    cluster.end(2, End::Terminate).unwrap();
    let node = cluster.node(2).unwrap();
    assert_eq!(repair::status(&RealFs, &node.data()).unwrap(), None, "Kafka could start");
    assert!(quorate(["migrate", "check", "-c", node.config().to_str().unwrap()]).status.success());
    assert_eq!(log_repair(node, &["--accept-loss", "--lost-voter", "3"]).0, 0);
    start(&mut cluster, 2, false);
    cluster.wait_for_leader(0).unwrap();
}

#[test]
fn formatting_restores_a_deleted_meta_properties() {
    let mut home = Home::formatted(BUSY);
    home.lead();
    home.stop();
    let before = batches_below(&home.node, i64::MAX);
    fs::remove_file(home.data().join("meta.properties")).unwrap();
    delete(&home.node, "quorum-state");
    let other = quorate(["format", "-t", "another", "-s", "-c", &home.config()]);
    assert!(!other.status.success(), "the log belongs to another cluster");
    home.format(&["-s", "-g"]);
    home.lead();
    assert!(batches_below(&home.node, i64::MAX).starts_with(&before));
}

#[test]
fn a_voter_whose_log_was_deleted_for_another_volume_does_not_vote() {
    let volumes = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| volumes.path().join(name));
    let configure = |home: &Home, metadata: &std::path::Path| {
        let (old, new, metadata) = (old.display(), new.display(), metadata.display());
        let voters = format!("controller.quorum.voters=1@{}", home.endpoint());
        let dirs = format!("log.dirs={old},{new}\nmetadata.log.dir={metadata}");
        home.node.configure(&format!("{voters}\n{dirs}")).unwrap();
    };
    let mut home = Home::new(BUSY);
    configure(&home, &old);
    home.format(&["--layout", "4.0"]);
    home.lead();
    home.stop();
    configure(&home, &new);
    fs::remove_dir_all(old.join("__cluster_metadata-0")).unwrap();
    home.start(&[]);
    home.wait_for(WAITING);
    assert!(log(&home.node).contains(&format!("log was in {}", old.display())));
    assert!(!home.log().contains(LEADER));
}
