//! Changes of `controller.quorum.voters`.

use std::path::Path;

use quorate_admin::block_on;
use quorate_testkit::{End, NO_IDLE_WRITES, NodeSpec, ProcessCluster, Signal, wait_for};
use quorate_wire::message::DescribeClusterRequest;
use tempfile::TempDir;

use crate::repair::{BUSY, batches_below, log};
use crate::support::{BINARY, LEADER, STABLE, TIMEOUT, quorate, text, wait_until};
use crate::two_histories::{start_and_refuse, wait_until_stored, whole_log};

/// Returns `all` formatted static voters. The first `old` run as a quorum of their own.
fn running(dir: &TempDir, old: i32, all: usize, properties: &str) -> ProcessCluster {
    let builder = ProcessCluster::builder(Path::new(BINARY), dir.path());
    let builder = builder.controllers(vec![NodeSpec::quorate(); all]).static_voters(true);
    let mut cluster = builder.properties(properties).format().unwrap();
    (1..=old).for_each(|id| start(&mut cluster, id, old));
    cluster.wait_for_leader(0).unwrap();
    cluster
}

/// Starts a node with the voters 1 to `voters`.
fn start(cluster: &mut ProcessCluster, id: i32, voters: i32) {
    start_as(NodeSpec::quorate(), cluster, id, voters);
}

fn start_as(spec: NodeSpec, cluster: &mut ProcessCluster, id: i32, voters: i32) {
    let entry = |id| format!("{id}@{}", cluster.node(id).unwrap().endpoint());
    let list = (1..=voters).map(entry).collect::<Vec<_>>().join(",");
    let spec = spec.properties(&format!("controller.quorum.voters={list}"));
    cluster.replace(id, spec).unwrap();
    cluster.start(id).unwrap();
}

pub(crate) fn doctor(cluster: &ProcessCluster) -> String {
    text(&quorate(["doctor", "--timeout=0", "--bootstrap-controller", &cluster.bootstrap()]).stdout)
}

/// Waits until these nodes have all that the leader has committed so far, and checks the content.
pub(crate) fn wait_for_equal_logs(cluster: &mut ProcessCluster, last: i32) {
    let now = cluster.wait_for_leader(0).unwrap();
    let committed = |id| batches_below(cluster.node(id).unwrap(), now.high_watermark);
    let are_equal =
        || Ok((1..=last).all(|id| committed(id) == committed(now.leader)).then_some(()));
    if let Err(error) = wait_for("equal logs", TIMEOUT, are_equal) {
        let logs: Vec<_> = (1..=last).map(|id| log(cluster.node(id).unwrap())).collect();
        panic!("{error}\n{}\n{}", doctor(cluster), logs.join("\n"));
    }
}

fn wait_for_registrations(cluster: &ProcessCluster) {
    let request = DescribeClusterRequest { endpoint_type: 2, ..Default::default() };
    wait_until("the registrations", || {
        let response = block_on(cluster.admin().send_to_controller_with(&request, |_| false));
        response.is_ok_and(|it| it.brokers.len() == cluster.running().len())
    });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_former_sole_voter_keeps_its_log_from_a_second_history() {
    // Without a restart, both logs begin with many records of epoch 1.
    for restarts in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = running(&dir, 1, 3, BUSY);
        for _ in 0..restarts {
            cluster.end(1, End::Terminate).unwrap();
            start(&mut cluster, 1, 1);
            cluster.wait_for_leader(0).unwrap();
        }
        cluster.end(1, End::Terminate).unwrap();
        let log = batches_below(cluster.node(1).unwrap(), i64::MAX);
        let end = log.last().unwrap().end().0;
        // Empty Java voters create this second history. Quorate's would wait for node 1.
        cluster.end_empty_wait(&[2, 3]).unwrap();
        [2, 3].into_iter().for_each(|id| start(&mut cluster, id, 3));
        wait_until("a longer log", || cluster.wait_for_leader(0).unwrap().high_watermark > end);
        for _restart in 0..2 {
            std::fs::remove_file(cluster.node(1).unwrap().log_dir().join("quorum-state")).unwrap();
            start(&mut cluster, 1, 3);
            wait_until("the alarm", || doctor(&cluster).contains("from [1] to [1, 2, 3]"));
            cluster.end(1, End::Kill).unwrap();
            assert_eq!(batches_below(cluster.node(1).unwrap(), i64::MAX), log);
        }

        // The manual's way out: wipe the new voters, and add them one at a time.
        cluster.kill_all();
        start(&mut cluster, 1, 1);
        cluster.wait_for_leader(0).unwrap();
        for voters in [2, 3] {
            cluster.wipe(voters).unwrap();
            std::fs::write(cluster.node(voters).unwrap().log(), "").unwrap();
            start(&mut cluster, voters, voters);
            cluster.wait_for_log(voters, "the repair is complete").unwrap();
            for id in 1..voters {
                cluster.end(id, End::Terminate).unwrap();
                start(&mut cluster, id, voters);
            }
            wait_for_equal_logs(&mut cluster, voters);
        }
        assert_eq!(batches_below(cluster.node(3).unwrap(), end), log);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn new_voters_do_not_elect_a_lagging_voter() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = running(&dir, 3, 5, BUSY);
    // Like Java voters, the new ones can vote although node 3 has never responded to them.
    cluster.end_empty_wait(&[4, 5]).unwrap();
    wait_for_equal_logs(&mut cluster, 3);
    cluster.end(3, End::Terminate).unwrap();
    // The new voters copy the start of an epoch of which node 3 has never heard.
    let before = cluster.wait_for_leader(0).unwrap();
    cluster.end(before.leader, End::Kill).unwrap();
    cluster.start(before.leader).unwrap();
    (4..=5).for_each(|id| start(&mut cluster, id, 5));
    let copied = cluster.wait_for_leader(before.epoch).unwrap().high_watermark;
    for id in 4..=5 {
        wait_until_stored(&cluster, id, copied);
        cluster.end(id, End::Terminate).unwrap();
    }
    let end = whole_log(&cluster, 5).last().unwrap().end().0 + 20;
    wait_until("more commits", || cluster.wait_for_leader(0).unwrap().high_watermark >= end);
    cluster.kill_all();
    let log = batches_below(cluster.node(1).unwrap(), end);
    (3..=5).for_each(|id| start(&mut cluster, id, 5));
    wait_until("the alarm", || doctor(&cluster).contains("a majority of the previous voters"));
    (1..=2).for_each(|id| start(&mut cluster, id, 5));
    wait_for_equal_logs(&mut cluster, 5);
    assert_eq!(batches_below(cluster.node(5).unwrap(), end), log);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn two_new_voters_get_no_vote_from_the_old_list_and_never_erase_its_log() {
    let dir = tempfile::tempdir().unwrap();
    let properties = format!("{BUSY}\ncontroller.quorum.fetch.timeout.ms=2000");
    let mut cluster = running(&dir, 3, 5, &properties);
    (4..=5).for_each(|id| start(&mut cluster, id, 5));
    (4..=5).for_each(|id| cluster.wait_for_log(id, "the repair is complete").unwrap());
    wait_for_equal_logs(&mut cluster, 5);
    cluster.end(3, End::Terminate).unwrap();
    let advance = |cluster: &mut ProcessCluster, ids: [i32; 2]| {
        let end = cluster.wait_for_leader(0).unwrap().high_watermark + 20;
        ids.into_iter().for_each(|id| wait_until_stored(cluster, id, end));
    };
    advance(&mut cluster, [4, 5]);

    // To the others, two paused nodes look like the far side of a partition.
    (1..=2).for_each(|id| cluster.process(id).unwrap().signal(Signal::STOP).unwrap());
    cluster.start(3).unwrap();
    cluster.wait_for_log(3, "which is not in its controller.quorum.voters").unwrap();
    assert!((4..=5).all(|id| !log(cluster.node(id).unwrap()).contains(LEADER)));
    (3..=5).for_each(|id| cluster.end(id, End::Kill).unwrap());
    (1..=2).for_each(|id| cluster.process(id).unwrap().signal(Signal::CONT).unwrap());
    advance(&mut cluster, [1, 2]);
    let epoch = cluster.wait_for_leader(0).unwrap().epoch;
    cluster.kill_all();

    // An empty node 3 that votes at once, as a Java voter would, does help them.
    cluster.wipe(3).unwrap();
    cluster.end_empty_wait(&[3]).unwrap();
    (3..=5).for_each(|id| start(&mut cluster, id, 5));
    while cluster.wait_for_leader(0).unwrap().epoch <= epoch + 2 {
        cluster.kill_all();
        (3..=5).for_each(|id| cluster.start(id).unwrap());
    }
    (1..=2).for_each(|id| start_and_refuse(&mut cluster, id));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_cleanly_stopped_leader_rejoins_a_shorter_list() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = running(&dir, 5, 5, BUSY);
    wait_for_equal_logs(&mut cluster, 5);
    // With this short election timeout, another voter can win on a busy machine.
    wait_until("leader 1", || cluster.run_quorum_command(&["transfer", "--to", "1"]).is_ok());
    wait_for_equal_logs(&mut cluster, 5);
    (2..=5).rev().for_each(|id| cluster.end(id, End::Terminate).unwrap());
    wait_until("an uncommitted tail", || {
        whole_log(&cluster, 1).len() > whole_log(&cluster, 2).len()
    });
    cluster.end(1, End::Terminate).unwrap();
    (2..=3).for_each(|id| start(&mut cluster, id, 3));
    cluster.wait_for_leader(0).unwrap();
    start(&mut cluster, 1, 3);
    wait_for_equal_logs(&mut cluster, 3);
    assert!(!doctor(&cluster).contains("changed-voter-list"));
}

#[test]
fn new_voters_that_copied_the_log_are_followed() {
    for (old, all) in [(1, 3), (3, 5)] {
        let dir = tempfile::tempdir().unwrap();
        // A stopping sole voter gives the others only a second to copy its last records.
        let (count, idle) = (usize::try_from(all).unwrap(), format!("{STABLE}{NO_IDLE_WRITES}"));
        let mut cluster = running(&dir, old, count, &idle);
        let before = cluster.wait_for_leader(0).unwrap();
        let log = batches_below(cluster.node(before.leader).unwrap(), before.high_watermark);
        for id in old + 1..=all {
            start(&mut cluster, id, all);
            wait_for_registrations(&cluster);
            wait_for_equal_logs(&mut cluster, id);
        }
        for id in 1..=old {
            cluster.end(id, End::Terminate).unwrap();
            start(&mut cluster, id, all);
            wait_for_equal_logs(&mut cluster, all);
        }
        cluster.wait_for_voters().unwrap();
        assert!(!doctor(&cluster).contains("changed-voter-list"));
        assert_eq!(batches_below(cluster.node(all).unwrap(), before.high_watermark), log);
    }
}

/// The order of "Change a static voter list" in `docs/operating/voters.md`.
#[test]
#[ignore = "slow; the gate runs it"]
fn a_quorum_grows_under_the_launcher_if_the_new_voters_start_first() {
    let launch = |cluster: &mut ProcessCluster, id, voters| {
        start_as(NodeSpec::quorate().through_launcher(), cluster, id, voters);
    };
    // Two new voters can elect a leader without the last records of a busy sole voter.
    let idle = format!("{STABLE}{NO_IDLE_WRITES}");
    for (steps, properties) in [(&[(1, 2), (2, 3)][..], BUSY), (&[(1, 3)], &idle)] {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = running(&dir, 1, 3, properties);
        for &(old, all) in steps {
            let before = cluster.wait_for_leader(0).unwrap();
            let log = batches_below(cluster.node(before.leader).unwrap(), before.high_watermark);
            (old + 1..=all).for_each(|id| launch(&mut cluster, id, all));
            for id in old + 1..=all {
                cluster.wait_for_log(id, "the repair is complete").unwrap();
            }
            wait_for_registrations(&cluster);
            wait_for_equal_logs(&mut cluster, all);
            for id in 1..=old {
                cluster.end(id, End::Terminate).unwrap();
                launch(&mut cluster, id, all);
                wait_for_equal_logs(&mut cluster, all);
            }
            assert_eq!(cluster.wait_for_voters().unwrap().voters, Vec::from_iter(1..=all));
            assert!(!doctor(&cluster).contains("changed-voter-list"));
            assert_eq!(batches_below(cluster.node(all).unwrap(), before.high_watermark), log);
        }
    }
}
