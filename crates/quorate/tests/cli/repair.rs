//! Damaged and deleted directories with real processes, and `quorate log repair`.

use std::fs;
use std::path::PathBuf;

use quorate_admin::{FindingKind, block_on};
use quorate_storage::{RealFs, read_log, repair};
use quorate_testkit::{Description, End, Node, ProcessCluster, Signal};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{Home, LEADER, TIMEOUT, quorate, text, three_controllers, wait_until};

/// Like [`STABLE`](crate::support::STABLE), with a steady stream of records.
pub(crate) const BUSY: &str = "controller.quorum.election.timeout.ms=200\n\
    controller.quorum.fetch.timeout.ms=10000\nmetadata.max.idle.interval.ms=20";

pub(crate) const WAITING: &str = "under repair and not voting: waiting for a leader";

pub(crate) fn segment(node: &Node) -> PathBuf {
    node.log_dir().join("00000000000000000000.log")
}

pub(crate) fn batches_below(node: &Node, end: i64) -> Vec<quorate_storage::LogBatch> {
    let found = read_log(&RealFs, &node.log_dir()).unwrap().map_while(Result::ok);
    found.map(|found| found.batch).take_while(|batch| batch.end().0 <= end).collect()
}

/// Flips a bit in the last batch below `end`.
fn damage(node: &Node, end: i64) {
    let position = batches_below(node, end).last().unwrap().position();
    let mut content = fs::read(segment(node)).unwrap();
    content[usize::try_from(position).unwrap() + 30] ^= 1;
    fs::write(segment(node), content).unwrap();
}

pub(crate) fn log(node: &Node) -> String {
    fs::read_to_string(node.log()).unwrap()
}

fn wait_for_repair(node: &Node) {
    wait_until("the repair ends", || repair::status(&RealFs, &node.data()).unwrap().is_none());
}

/// Runs `quorate log repair --json`, and returns the exit code, stdout and stderr.
pub(crate) fn log_repair(node: &Node, flags: &[&str]) -> (i32, Value, String) {
    let config = node.config().display().to_string();
    let output = quorate([&["log", "repair", "--json", "-c", &config], flags].concat());
    let report = serde_json::from_slice(&output.stdout).unwrap_or_default();
    (output.status.code().unwrap(), report, text(&output.stderr))
}

#[track_caller]
fn assert_refused(node: &Node, flags: &[&str], reason: &str) {
    let (code, _, message) = log_repair(node, &[&["--accept-loss"], flags].concat());
    assert!(code != 0 && message.contains(reason), "{code}: {message}");
    assert!(repair::inspect(&RealFs, &node.data()).unwrap().repair.is_some());
}

/// Returns a cluster in which A and B have committed records that the stopped C lacks, the ids of
/// the three, and the high watermark.
fn with_lagging_voter(dir: &TempDir) -> (ProcessCluster, [i32; 3], i64) {
    let mut cluster = three_controllers(dir).properties(BUSY).start().unwrap();
    let a = cluster.wait_for_voters().unwrap().leader;
    let (b, c) = (a % 3 + 1, (a + 1) % 3 + 1);
    cluster.end(c, End::Kill).unwrap();
    let end = cluster.wait_for_leader(0).unwrap().high_watermark + 20;
    wait_until("more commits", || cluster.wait_for_leader(0).unwrap().high_watermark >= end);
    (cluster, [a, b, c], end)
}

#[test]
fn a_damaged_voter_waits_for_the_intact_one_and_nothing_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [a, b, c], end) = with_lagging_voter(&dir);
    cluster.kill_all();
    let committed = batches_below(cluster.node(a).unwrap(), end);
    damage(cluster.node(b).unwrap(), end - 10);
    for _restart in 0..2 {
        cluster.kill_all();
        fs::write(cluster.node(b).unwrap().log(), "").unwrap();
        [b, c].into_iter().for_each(|id| cluster.start(id).unwrap());
        wait_until("a diagnosis", || log(cluster.node(b).unwrap()).contains(WAITING));
    }
    let election = cluster.admin().with_timeout(std::time::Duration::from_secs(2));
    assert!(block_on(election.leader()).is_err());
    cluster.start(a).unwrap();
    cluster.wait_for_voters().unwrap();
    wait_for_repair(cluster.node(b).unwrap());
    assert!(cluster.nodes().all(|node| batches_below(node, end) == committed));
    // The repaired voter votes again.
    cluster.kill_all();
    [b, c].into_iter().for_each(|id| cluster.start(id).unwrap());
    cluster.wait_for_leader(0).unwrap();
}

#[test]
fn a_follower_whose_directory_is_deleted_stops_as_on_a_failed_disk() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [_, b, _], _) = with_lagging_voter(&dir);
    let node = cluster.node_mut(b).unwrap();
    fs::rename(node.data(), dir.path().join("deleted")).unwrap();
    fs::remove_dir_all(dir.path().join("deleted")).unwrap();
    assert_eq!(node.take_process().unwrap().wait(TIMEOUT).unwrap().code(), Some(3));
}

#[test]
fn a_sole_voter_leads_again_only_after_the_loss_is_accepted() {
    let mut home = Home::formatted(BUSY);
    home.lead();
    wait_until("records", || batches_below(&home.node, i64::MAX).len() > 10);
    home.stop();
    assert_eq!(log_repair(&home.node, &["--accept-loss"]).1["lossAccepted"], false);
    let last = batches_below(&home.node, i64::MAX).pop().unwrap();
    damage(&home.node, last.base().0);

    let before = fs::read(segment(&home.node)).unwrap();
    let (code, report, _) = log_repair(&home.node, &[]);
    assert_eq!((code, &report["repair"]["syncedOffset"]), (1, &json!(last.end().0)));
    assert_eq!(fs::read(segment(&home.node)).unwrap(), before, "a dry run");
    assert_eq!(report["lastEpoch"], last.epoch().0);
    let output = quorate(["log", "repair", home.node.log_dir().to_str().unwrap()]);
    assert!(text(&output.stdout).contains(&format!("last epoch {}", last.epoch())), "{output:?}");
    home.start(&[]);
    home.wait_for(WAITING);
    home.wait_for(&format!("was synced up to {}", last.end()));
    assert_refused(&home.node, &[], "is locked");
    home.stop();
    assert!(!home.log().contains(LEADER));
    let data = home.data().display().to_string();
    for args in [["info", "-c", &home.config()], ["log", "verify", &data], ["log", "repair", &data]]
    {
        let output = quorate(args);
        assert!(!output.status.success() && text(&output.stdout).contains("is under repair"));
    }

    let (code, report, _) = log_repair(&home.node, &["--accept-loss"]);
    assert_eq!((code, &report["lossAccepted"]), (0, &json!(true)));
    assert!(fs::read(report["quarantined"][0].as_str().unwrap()).unwrap().ends_with(last.bytes()));
    home.lead();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn accepting_a_loss_requires_naming_exactly_the_unreachable_voters() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [a, b, c], end) = with_lagging_voter(&dir);
    cluster.end(b, End::Kill).unwrap();
    damage(cluster.node(b).unwrap(), end - 10);
    cluster.start(c).unwrap();
    wait_until("C runs", || {
        !log_repair(cluster.node(b).unwrap(), &[]).1.to_string().contains("unreachable")
    });
    assert_refused(cluster.node(b).unwrap(), &[], "it repairs itself");
    cluster.kill_all();
    cluster.start(c).unwrap();
    let node = cluster.node(b).unwrap();
    wait_until("C runs", || log_repair(node, &[]).1.to_string().contains("running"));
    assert_refused(node, &[], &format!("may have the records: {a}"));
    assert_refused(node, &["--lost-voter", &format!("{a},{c}")], "responds");
    assert_refused(node, &["--lost-voter", "9"], "not one of the other voters");
    assert_eq!(log_repair(node, &["--accept-loss", "--lost-voter", &a.to_string()]).0, 0);
    cluster.start(b).unwrap();
    cluster.wait_for_leader(0).unwrap();
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_voter_is_not_taken_for_a_sole_one_because_it_lost_the_voter_changes() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).initial_voters(1).properties(BUSY);
    let mut cluster =
        builder.properties("controller.quorum.auto.join.enable=true").start().unwrap();
    wait_until("three voters", || cluster.wait_for_leader(0).unwrap().voters.len() == 3);
    cluster.wait_for_voters().unwrap();
    cluster.kill_all();
    let node = cluster.node(1).unwrap();
    damage(node, batches_below(node, i64::MAX)[0].end().0);
    assert_refused(node, &[], "may have the records: 2");
    fs::remove_file(segment(node)).unwrap();
    assert_refused(node, &[], "the configuration lists 127.0.0.1");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_replaced_disk_in_a_static_quorum_is_repaired_before_it_votes() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).static_voters(true).properties(BUSY).start().unwrap();
    let Description { leader, high_watermark: end, .. } = cluster.wait_for_voters().unwrap();
    cluster.end(3, End::Kill).unwrap();
    let committed = batches_below(cluster.node(leader).unwrap(), end);
    let node = cluster.node(3).unwrap();
    let config = node.config().display().to_string();
    let format = ["format", "--repair", "-g", "-t", cluster.cluster_id(), "-c", &config];
    assert!(quorate(format).status.success());
    assert_eq!(log_repair(node, &[]).0, 0, "a formatted directory is left alone");
    fs::remove_dir_all(node.data()).unwrap();
    assert!(quorate(format).status.success());
    assert_eq!(log_repair(node, &[]).1["repair"]["voteUnknown"], true);
    cluster.start(3).unwrap();
    wait_for_repair(cluster.node(3).unwrap());
    assert_eq!(batches_below(cluster.node(3).unwrap(), end), committed);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_vote_with_an_empty_log_is_reported_after_a_lost_log_but_not_in_a_new_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster =
        three_controllers(&dir).static_voters(true).properties(BUSY).format().unwrap();
    cluster.end_empty_wait(&[1, 2, 3]).unwrap();
    cluster.start(3).unwrap();
    wait_until("node 3 responds", || cluster.probe(3).unwrap().describe().is_ok());
    cluster.process(3).unwrap().signal(Signal::STOP).unwrap();
    [1, 2].into_iter().for_each(|id| cluster.start(id).unwrap());
    let views = || [1, 2].into_iter().filter_map(|id| cluster.probe(id).ok()?.describe().ok()?);
    wait_until("a commit", || views().any(|view| view.high_watermark > 0));
    for is_log_lost in [false, true] {
        if is_log_lost {
            // A node that starts within ten seconds of the first batch counts as new.
            std::thread::sleep(std::time::Duration::from_secs(11));
            cluster.kill_all();
            let data = cluster.node(3).unwrap().data();
            let entries = fs::read_dir(data).unwrap().map(|entry| entry.unwrap().path());
            for path in entries.filter(|path| !path.ends_with("meta.properties")) {
                fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
            }
            cluster.end_empty_wait(&[3]).unwrap();
            cluster.start(3).unwrap();
        } else {
            [1, 2].into_iter().for_each(|id| cluster.end(id, End::Kill).unwrap());
            cluster.process(3).unwrap().signal(Signal::CONT).unwrap();
        }
        // Node 3 cannot fetch until it has elected node 2.
        cluster.start(2).unwrap();
        cluster.wait_for_leader(0).unwrap();
        let (survey, _) = block_on(cluster.admin().with_timeout(TIMEOUT).describe()).unwrap();
        let mut findings = survey.findings(None);
        findings.retain(|finding| finding.kind == FindingKind::EmptyLogVote);
        assert_eq!(findings.len(), usize::from(is_log_lost), "{findings:?}");
        let is_logged = || log(cluster.node(3).unwrap()).contains("empty-log-vote");
        wait_until("the log agrees", || is_logged() == is_log_lost);
    }
}
