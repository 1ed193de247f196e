//! Second histories: a wiped founder, wiped voters, a fork, and a second quorum.

use std::fs;
use std::path::PathBuf;

use quorate_admin::{BlockingConnection, Connector};
use quorate_core::Endpoint;
use quorate_storage::LogBatch;
use quorate_testkit::{
    End, FakeBroker, NO_IDLE_WRITES, NodeSpec, Process, ProcessCluster, TIMEOUT,
};
use quorate_wire::message::{DescribeReplicaRequest, DescribeReplicaResponse};
use tempfile::TempDir;

use crate::repair::{BUSY, batches_below};
use crate::support::{BINARY, quorate, refusal, report, three_controllers, wait_until};
use crate::voter_list::{doctor, wait_for_equal_logs};

const SOLE_VOTER_ALARM: &str = "so it keeps its log and does not lead";
const HALTED: &str = "This node has stopped voting and fetching";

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

fn view(cluster: &ProcessCluster, id: i32) -> Option<DescribeReplicaResponse> {
    let endpoint = Endpoint::new("127.0.0.1", cluster.port(id).unwrap());
    let mut connection =
        BlockingConnection::open(&Connector::plaintext(), &endpoint, TIMEOUT).ok()?;
    connection.send(&DescribeReplicaRequest::default()).ok()
}

/// Waits until one of these nodes leads and has committed a further record, and returns its view.
fn wait_for_commit(cluster: &ProcessCluster, ids: &[i32]) -> DescribeReplicaResponse {
    let leader = || {
        let mut views = ids.iter().filter_map(|id| view(cluster, *id));
        views.find(|view| view.role == "leader" && view.high_watermark >= 0)
    };
    let (mut first, mut last) = (None, None);
    wait_until("a commit", || {
        last = leader();
        last.as_ref()
            .is_some_and(|now| now.high_watermark > *first.get_or_insert(now.high_watermark))
    });
    last.unwrap()
}

fn marker(cluster: &ProcessCluster, id: i32) -> PathBuf {
    cluster.node(id).unwrap().log_dir().join("two-histories")
}

/// Kills a node and starts it with an empty output, and with these ids to release.
fn restart(cluster: &mut ProcessCluster, id: i32, release: &str) {
    cluster.end(id, End::Kill).unwrap();
    let node = cluster.node_mut(id).unwrap();
    fs::write(node.log(), "").unwrap();
    node.start_with(|name, command, log| {
        Process::start(name, command.env("QUORATE_RELEASE_TWO_HISTORIES", release), log)
    })
    .unwrap();
}

fn marker_id(cluster: &ProcessCluster, id: i32) -> String {
    let content = fs::read(marker(cluster, id)).unwrap();
    let content: serde_json::Value = serde_json::from_slice(&content).unwrap();
    content["id"].as_str().unwrap().to_owned()
}

/// Has a running node create snapshots until its log starts beyond `end`.
fn discard_log_below(cluster: &ProcessCluster, id: i32, end: i64) {
    let endpoint = cluster.node(id).unwrap().endpoint();
    wait_until("a later log start", || {
        quorate(["snapshot", "create", "--bootstrap-controller", &endpoint]);
        view(cluster, id).is_some_and(|view| view.log_start_offset > end)
    });
}

/// Starts three voters in a later epoch than the first, and returns an offset that all have stored.
fn running(dir: &TempDir) -> (ProcessCluster, i64) {
    let builder = three_controllers(dir)
        .properties(BUSY)
        .properties("controller.quorum.auto.join.enable=true\nmetadata.max.retention.bytes=1");
    let mut cluster = builder.start().unwrap();
    let first = cluster.wait_for_voters().unwrap();
    cluster.fail_over(&first, None, || Ok(())).unwrap();
    let committed = cluster.wait_for_voters().unwrap().high_watermark;
    (1..=3).for_each(|id| wait_until_stored(&cluster, id, committed));
    (cluster, committed)
}

/// Replaces node 1 by a joining node, and checks that it gets the others' history.
fn replace_founder(cluster: &mut ProcessCluster, committed: &[LogBatch]) {
    cluster.end(1, End::Terminate).unwrap();
    cluster.lose_disk(1).unwrap();
    cluster.start(1).unwrap();
    wait_until("a new voter", || view(cluster, 1).is_some_and(|view| view.is_voter));
    wait_for_three_voters(cluster);
    wait_for_equal_logs(cluster, 3);
    assert!(whole_log(cluster, 1).starts_with(committed));
}

#[test]
fn a_wiped_founder_never_leads_again_beside_a_running_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, end) = running(&dir);
    let committed = batches_below(cluster.node(2).unwrap(), end);
    let mut broker = FakeBroker::start(&cluster, 11).unwrap();
    crate::broker::create(&cluster, "offline", &[&[11]]);
    broker.leave(false).unwrap();
    cluster.end(1, End::Kill).unwrap();
    cluster.lose_disk_to_standalone(1).unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();
    wait_until("the marker", || marker(&cluster, 1).exists());
    let log = whole_log(&cluster, 1);

    for _ in 0..3 {
        restart(&mut cluster, 1, "0");
        cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();
        wait_for_commit(&cluster, &[2, 3]);
        assert_eq!(whole_log(&cluster, 1), log);
    }
    let release = format!("QUORATE_RELEASE_TWO_HISTORIES={}", marker_id(&cluster, 1));
    assert!(doctor(&cluster).contains(&release), "{}", doctor(&cluster));
    // The manual's table needs the alarm's own words, and the alarm must not hide an outage.
    let texts = ["node 1 is its own only voter", "leads: offline-partitions", "were not judged"];
    wait_until("the whole report", || {
        let report = doctor(&cluster);
        texts.iter().all(|text| report.contains(text))
    });
    wait_until("a description that starts no broker", || {
        let output =
            quorate(["quorum", "describe", "--bootstrap-controller", &cluster.bootstrap()]);
        let described = String::from_utf8(output.stdout).unwrap();
        let is_deferred = |line: &str| {
            line.contains("offline-partitions") && line.contains("Cure two-histories first")
        };
        described.lines().any(is_deferred)
    });
    replace_founder(&mut cluster, &committed);
}

/// The history that a founder has written while the other voters were down.
#[derive(Clone, Copy, PartialEq)]
enum Founder {
    Shorter,
    Longer,
    /// Its log starts after the last committed batch of the others.
    OnlySnapshot,
}

/// Returns a cluster in which only the wiped node 1 runs, and the records of the other two. Node 1
/// leads at least so many epochs after theirs.
fn wiped(dir: &TempDir, epochs: i32, founder: Founder) -> (ProcessCluster, Vec<LogBatch>) {
    let (mut cluster, committed) = running(dir);
    let epoch = cluster.wait_for_leader(0).unwrap().epoch;
    (1..=3).rev().for_each(|id| cluster.end(id, End::Kill).unwrap());
    let committed = batches_below(cluster.node(2).unwrap(), committed);
    let end = (1..=3).map(|id| whole_log(&cluster, id).last().unwrap().end().0).max().unwrap();

    cluster.lose_disk_to_standalone(1).unwrap();
    let idle = if founder == Founder::Shorter { NO_IDLE_WRITES } else { "" };
    cluster.replace(1, NodeSpec::quorate().properties(idle)).unwrap();
    cluster.start(1).unwrap();
    while cluster.wait_for_leader(0).unwrap().epoch < epoch + epochs {
        restart(&mut cluster, 1, "");
    }
    match founder {
        Founder::Shorter => {}
        Founder::Longer => {
            wait_until("a longer log", || cluster.wait_for_leader(0).unwrap().high_watermark > end)
        }
        Founder::OnlySnapshot => discard_log_below(&cluster, 1, end),
    }
    (cluster, committed)
}

fn keep_the_old_history(epochs: i32, founder: Founder) {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, committed) = wiped(&dir, epochs, founder);
    let log = whole_log(&cluster, 2);
    cluster.start(2).unwrap();
    cluster.wait_for_log(2, "node 1 leads another history").unwrap();
    assert_eq!(whole_log(&cluster, 2), log);

    cluster.start(3).unwrap();
    wait_for_commit(&cluster, &[2, 3]);
    cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();
    replace_founder(&mut cluster, &committed);
    assert!((1..=3).all(|id| !marker(&cluster, id).exists()));
}

#[test]
fn the_other_voters_go_on_with_their_history() {
    keep_the_old_history(1, Founder::Longer);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn the_other_voters_go_on_with_their_history_in_full() {
    for founder in [Founder::Shorter, Founder::OnlySnapshot] {
        keep_the_old_history(2, founder);
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn old_voters_stop_a_new_cluster_until_the_operator_releases_it() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, _) = wiped(&dir, 1, Founder::Longer);
    (2..=3).for_each(|id| cluster.start(id).unwrap());
    cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();
    wait_until("the marker", || marker(&cluster, 1).exists());
    let (log, first) = (whole_log(&cluster, 1), marker_id(&cluster, 1));

    // A release that is still set does not apply to the next contradiction.
    restart(&mut cluster, 1, &first);
    cluster.wait_for_log(1, "removing the file two-histories").unwrap();
    cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();
    wait_until("the marker", || marker(&cluster, 1).exists());
    (2..=3).for_each(|id| cluster.end(id, End::Terminate).unwrap());
    restart(&mut cluster, 1, &first);
    cluster.wait_for_log(1, SOLE_VOTER_ALARM).unwrap();

    let both = format!("{first}, {}", marker_id(&cluster, 1));
    restart(&mut cluster, 1, &both);
    for id in 2..=3 {
        cluster.lose_disk(id).unwrap();
        cluster.start(id).unwrap();
    }
    wait_for_three_voters(&mut cluster);
    assert!(whole_log(&cluster, 3).starts_with(&log));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn two_wiped_voters_with_their_old_directory_ids_halt() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, end) = running(&dir);
    let old_epoch = view(&cluster, 3).unwrap().epoch;
    (1..=3).for_each(|id| cluster.end(id, End::Kill).unwrap());
    let committed = batches_below(cluster.node(3).unwrap(), end);
    for id in 1..=2 {
        cluster.wipe(id).unwrap();
        // Java voters elect this empty leader. Quorate's would wait for node 3.
        cluster.end_empty_wait(&[id]).unwrap();
        cluster.start(id).unwrap();
    }
    let mut empty = wait_for_commit(&cluster, &[1, 2]);
    // A failed election can lead to the epoch of node 3. That node would then reject a second leader
    // of its epoch with the alarm `conflicting-leader`, and never compare the logs.
    if empty.epoch == old_epoch {
        restart(&mut cluster, empty.node_id, "");
        empty = wait_for_commit(&cluster, &[1, 2]);
    }
    (1..=2).for_each(|id| wait_until_stored(&cluster, id, empty.high_watermark));

    // Whichever side wins the next election, the other one halts.
    cluster.start(3).unwrap();
    let has_halted = |id| view(&cluster, id).is_some_and(|view| view.integrity_fault.is_some());
    wait_until("one side to halt", || has_halted(3) || has_halted(1) && has_halted(2));
    assert!(whole_log(&cluster, 3).starts_with(&committed));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_halted_voter_keeps_the_only_copy_after_the_leaders_retention() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, _) = running(&dir);
    // Nodes 1 and 2 commit records that node 3, and an earlier copy of node 2, lack.
    (2..=3).for_each(|id| cluster.end(id, End::Terminate).unwrap());
    let (data, copy) = (cluster.node(2).unwrap().data(), dir.path().join("copy"));
    let mut cp = std::process::Command::new("cp");
    quorate_testkit::stdout_of(cp.arg("-a").arg(&data).arg(&copy)).unwrap();
    let shared = (1..=3).map(|id| whole_log(&cluster, id).last().unwrap().end().0).max().unwrap();
    cluster.start(2).unwrap();
    wait_until_stored(&cluster, 1, shared + 10);
    (1..=2).for_each(|id| cluster.end(id, End::Kill).unwrap());
    let epoch = whole_log(&cluster, 1).last().unwrap().epoch().0;
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    (2..=3).for_each(|id| cluster.start(id).unwrap());
    while cluster.wait_for_leader(0).unwrap().epoch <= epoch + 1 {
        let leader = cluster.wait_for_leader(0).unwrap().leader;
        restart(&mut cluster, leader, "");
    }
    start_and_refuse(&mut cluster, 1);
    cluster.wait_for_log(1, HALTED).unwrap();
    let log = whole_log(&cluster, 1);

    (2..=3).for_each(|id| discard_log_below(&cluster, id, log.last().unwrap().end().0));
    restart(&mut cluster, 1, "");
    cluster.wait_for_log(1, "starts too late to compare it").unwrap();
    assert_eq!(whole_log(&cluster, 1), log);

    let file = dir.path().join("backup").display().to_string();
    let [halted, healthy] = [1, 2].map(|id| cluster.node(id).unwrap().endpoint());
    let refused = refusal(&quorate(["backup", "--from-node", &healthy, "--output", &file]));
    assert!(refused.contains("has no history of its own to save"), "{refused}");
    let backup = report(&["backup", "--from-node", &halted, "--output", &file]);
    let saved = backup["endOffset"].as_i64().unwrap();
    assert!((shared + 10..=log.last().unwrap().end().0).contains(&saved), "{backup}");

    cluster.end(1, End::Terminate).unwrap();
    fs::remove_file(marker(&cluster, 1)).unwrap();
    cluster.start(1).unwrap();
    wait_until("the leader's snapshot", || {
        view(&cluster, 1).is_some_and(|view| view.log_start_offset > saved)
    });
}

#[test]
#[ignore = "slow; the gate runs it"]
fn two_quorums_with_the_same_node_ids_do_not_keep_deposing_each_other() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (mut old, _) = running(&dirs[0]);
    (1..=3).for_each(|id| old.end(id, End::Kill).unwrap());
    let at_old_address = NodeSpec::quorate().port(old.port(1).unwrap());
    let specs = [at_old_address, NodeSpec::quorate(), NodeSpec::quorate()];
    let builder = ProcessCluster::builder(BINARY.as_ref(), dirs[1].path())
        .controllers(specs)
        .cluster_id(old.cluster_id());
    let mut new = builder.properties(BUSY).start().unwrap();
    let committed = new.wait_for_voters().unwrap().high_watermark;
    (1..=3).for_each(|id| wait_until_stored(&new, id, committed));

    (2..=3).for_each(|id| old.start(id).unwrap());
    // Node 1 halts only for a leader of a later epoch. If its own side is level or ahead, both
    // sides can go on undisturbed, so the old side holds another election.
    wait_until("node 1 to halt", || {
        let old_leader = wait_for_commit(&old, &[2, 3]);
        // Until node 1 halts, it can lead its own side.
        let new_leader = wait_for_commit(&new, &[1, 2, 3]);
        let has_halted = fs::read_to_string(new.node(1).unwrap().log()).unwrap().contains(HALTED);
        if !has_halted && old_leader.epoch <= new_leader.epoch {
            restart(&mut old, old_leader.node_id, "");
        }
        has_halted
    });
    let halted_in = view(&new, 1).unwrap().epoch;
    loop {
        let leader = wait_for_commit(&new, &[2, 3]);
        if leader.epoch > halted_in {
            break;
        }
        restart(&mut new, leader.node_id, "");
    }
    // Its leader has reached node 1, but the old leader cannot learn that epoch from there.
    // The log is no evidence, because it has only one warning a minute about each peer.
    wait_until("a rejected request", || {
        let views = [2, 3].into_iter().filter_map(|id| view(&new, id));
        let mut links = views.flat_map(|view| view.diagnostics().unwrap().links.unwrap());
        links.any(|link| link.node_id == 1 && link.reason.contains("BROKER_NOT_AVAILABLE"))
    });
    assert_eq!(view(&new, 1).unwrap().epoch, halted_in);
    wait_for_commit(&old, &[2, 3]);
}
