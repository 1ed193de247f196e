//! Operator mistakes and stuck voters, as the log and `quorate quorum describe` report them.
//! The system tests of `quorate doctor` check `describe` for the faults that they stage.

use std::fs;
use std::process::Command;
use std::time::Duration;

use quorate_admin::{Endpoint, ErrorKind, block_on, send};
use quorate_testkit::{End, NodeSpec, ProcessCluster, matching_lines, stdout_of, wait_for};
use quorate_wire::Uuid;
use quorate_wire::message::{
    FetchPartition, FetchRequest, FetchTopic, Request, VoteRequest, VoteRequestPartition,
    VoteRequestTopic,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{BINARY, Home, LEADER, TIMEOUT, quorate, text, wait_until};

/// Running voters, with their first leader and two of its followers.
struct Quorum {
    cluster: ProcessCluster,
    leader: i32,
    followers: [i32; 2],
    _dir: TempDir,
}

impl Quorum {
    fn start() -> Quorum {
        let dir = tempfile::tempdir().unwrap();
        let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path());
        let builder = builder.controllers(vec![NodeSpec::quorate(); 3]);
        let mut cluster = builder.cluster_id("cluster").start().unwrap();
        let leader = cluster.wait_for_voters().unwrap().leader;
        Quorum { cluster, leader, followers: [leader % 3 + 1, (leader + 1) % 3 + 1], _dir: dir }
    }

    fn address(&self, id: i32) -> String {
        self.cluster.node(id).unwrap().endpoint()
    }

    fn kill(&mut self, id: i32) {
        self.cluster.end(id, End::Kill).unwrap();
    }

    fn restart(&mut self, id: i32, properties: &str) {
        self.cluster.replace(id, NodeSpec::quorate().properties(properties)).unwrap();
        self.cluster.start(id).unwrap();
    }

    /// Configures another process with this node id.
    fn outsider(&self, id: i32, properties: &str) -> Home {
        Home::new(&format!("node.id={id}\n{}{properties}", self.cluster.quorum_property()))
    }

    fn send_to_leader(&self, request: &impl Request) {
        let leader = Endpoint::new("127.0.0.1", self.cluster.port(self.leader).unwrap());
        block_on(send(&leader, request, TIMEOUT)).unwrap();
    }

    fn count_in_log(&self, id: i32, text: &str) -> usize {
        let log = self.cluster.node(id).unwrap().log();
        matching_lines(&log, |line| line.contains(text)).unwrap().len()
    }

    #[track_caller]
    fn wait_for_log(&self, id: i32, text: &str) {
        wait_until(text, || self.count_in_log(id, text) > 0);
    }
}

/// Runs `describe` with the argument order of kafka-metadata-quorum.
fn describe(through: &str, flag: &str) -> (Option<i32>, String) {
    let output =
        quorate(["quorum", "--bootstrap-controller", through, "describe", "--timeout=0", flag]);
    (output.status.code(), text(&output.stdout))
}

fn report(through: &str) -> Value {
    serde_json::from_str(&describe(through, "--json").1).unwrap_or_default()
}

/// Waits until `describe` prints all the texts, and returns its exit code.
#[track_caller]
fn shows(through: &str, texts: &[&str]) -> i32 {
    let mut last = (None, String::new());
    let code = wait_for("describe", TIMEOUT, || {
        last = describe(through, "--status");
        Ok(last.0.filter(|_| texts.iter().all(|text| last.1.contains(text))))
    });
    code.unwrap_or_else(|_| panic!("no {texts:?} in\n{}", last.1))
}

fn copy_data(quorum: &Quorum, id: i32, to: &Home) {
    let from = quorum.cluster.node(id).unwrap().data();
    stdout_of(Command::new("cp").arg("-r").arg(from).arg(to.data())).unwrap();
}

#[test]
fn a_restart_and_a_move_raise_no_alarm() {
    let mut quorum = Quorum::start();
    quorum.cluster.wait_for_clean_start().unwrap();
    let alarms = |quorum: &Quorum| [1, 2, 3].map(|id| quorum.count_in_log(id, "alarm="));
    let before = alarms(&quorum);
    let [restarted, moved] = quorum.followers;
    quorum.kill(restarted);
    quorum.restart(restarted, "");
    quorum.kill(moved);
    let mut elsewhere = quorum.outsider(moved, "");
    copy_data(&quorum, moved, &elsewhere);
    elsewhere.start(&[]);
    let all = quorum.cluster.bootstrap();
    shows(&all, &[&format!("CONTROLLER://{}", elsewhere.endpoint()), "Tolerated:      1"]);
    assert_eq!(report(&all)["findings"], json!([]));
    assert_eq!(alarms(&quorum), before);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_copy_of_a_live_voter_does_not_take_its_endpoint() {
    let mut quorum = Quorum::start();
    let (leader, id) = (quorum.leader, quorum.followers[0]);
    let mut copy = quorum.outsider(id, "");
    quorum.kill(id);
    copy_data(&quorum, id, &copy);
    quorum.restart(id, "");
    quorum.cluster.wait_for_voters().unwrap();
    copy.start(&[]);
    let alarm = "two processes use one directory id";
    quorum.wait_for_log(leader, alarm);
    copy.wait_for("fetch timeout");
    let recorded = format!("CONTROLLER://{}", quorum.address(id));
    shows(&quorum.address(leader), &[alarm, &copy.endpoint(), &recorded]);
    assert_eq!(report(&quorum.address(leader))["replicas"][0]["votersOffset"], 2);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_returning_voter_follows_a_large_epoch_and_rejections_are_rate_limited() {
    let mut quorum = Quorum::start();
    let absent = quorum.followers[0];
    quorum.kill(absent);
    for replica_epoch in [i32::MAX; 20].into_iter().chain([1 << 30]) {
        let partition = VoteRequestPartition { replica_epoch, replica_id: 9, ..Default::default() };
        let topics = vec![VoteRequestTopic {
            topic_name: "__cluster_metadata".to_owned(),
            partitions: vec![partition],
            ..Default::default()
        }];
        quorum.send_to_leader(&VoteRequest { topics, ..Default::default() });
    }
    quorum.cluster.wait_for_leader(1 << 30).unwrap();
    assert_eq!(quorum.count_in_log(quorum.leader, "is too far ahead"), 1);
    quorum.restart(absent, "");
    shows(&quorum.address(absent), &["Tolerated:      1"]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn stuck_voters_are_named_and_do_not_count() {
    let mut quorum = Quorum::start();
    let leader = quorum.address(quorum.leader);
    let epoch = quorum.cluster.wait_for_leader(0).unwrap().epoch;
    // The test replaces one follower and then both, and never gets past offset 0.
    let mut fetches = Vec::new();
    for (id, code, healthy) in [(quorum.followers[0], 0, 2), (quorum.followers[1], 1, 1)] {
        quorum.kill(id);
        let partitions = vec![FetchPartition {
            current_leader_epoch: epoch,
            last_fetched_epoch: 0,
            replica_directory_id: quorum.cluster.directory(id).unwrap().parse().unwrap(),
            ..Default::default()
        }];
        let topic = FetchTopic { topic_id: Uuid::METADATA_TOPIC, partitions, ..Default::default() };
        let mut fetch = FetchRequest { topics: vec![topic], ..Default::default() };
        fetch.replica_state.replica_id = id;
        fetches.push(fetch);
        let alarm = format!("voter {id} has been stuck at offset 0");
        wait_until(&alarm, || {
            fetches.iter().for_each(|fetch| quorum.send_to_leader(fetch));
            quorum.count_in_log(quorum.leader, &alarm) > 0
        });
        let tolerated = format!("Tolerated:      0: {healthy} of 3");
        assert_eq!(shows(&leader, &[&alarm, "the last commit was", &tolerated]), code);
    }
}

#[test]
fn a_voter_that_never_campaigns_is_named_when_it_blocks_the_election() {
    let mut quorum = Quorum::start();
    let [passive, lagging] = quorum.followers;
    let all = quorum.cluster.bootstrap();
    quorum.kill(passive);
    quorum.restart(passive, "quorate.campaign=never");
    quorum.wait_for_log(passive, "one failure can stop the quorum");
    assert_eq!(shows(&all, &["Warning:", "one failure can stop the quorum"]), 0);
    quorum.kill(lagging);
    let end = quorum.cluster.wait_for_leader(0).unwrap().log_ends.into_iter().max();
    wait_until("a commit without one follower", || report(&all)["highWatermark"].as_i64() > end);
    quorum.kill(quorum.leader);
    quorum.restart(lagging, "");
    let cause = format!("reached, but voter {passive} cannot vote for node {lagging}, whose log");
    assert_eq!(shows(&all, &[&cause, "does not campaign because of quorate.campaign=never"]), 1);
    quorum.wait_for_log(passive, "election-blocked");
}

#[test]
fn a_voter_without_records_warns_when_it_votes() {
    let mut quorum = Quorum::start();
    let id = quorum.followers[0];
    quorum.kill(id);
    quorum.kill(quorum.leader);
    quorum.cluster.wipe(id).unwrap();
    quorum.cluster.end_empty_wait(&[id]).unwrap();
    quorum.restart(id, "");
    quorum.wait_for_log(id, "voted with an empty log");
    shows(&quorum.address(id), &["voted with an empty log", "--no-initial-controllers"]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn exchanged_addresses_are_listed_and_the_advice_works() {
    let mut quorum = Quorum::start();
    quorum.cluster.kill_all();
    let alarms = [(1, 2), (2, 3), (3, 1)].map(|(id, owner)| {
        let address = quorum.address(owner);
        // Without the other bootstrap servers, the voters cannot find each other.
        let servers = format!("controller.quorum.bootstrap.servers={address}");
        quorum.restart(id, &format!("listeners=CONTROLLER://{address}\n{servers}"));
        format!("node {id} responds at {address}, the recorded address of voter {owner}")
    });
    assert_eq!(shows(&quorum.address(1), &alarms.each_ref().map(String::as_str)), 1);
    quorum.wait_for_log(1, "node 1 receives requests for voter 2");
    quorum.cluster.kill_all();
    for (id, owner) in [(1, 2), (2, 3), (3, 1)] {
        quorum.restart(id, &format!("listeners=CONTROLLER://{}", quorum.address(owner)));
    }
    shows(&quorum.address(1), &["Tolerated:      1"]);
}

/// Formats a node for another cluster.
fn format_foreign(home: &Home, flag: &str) {
    assert!(quorate(["format", "-t", "other", "-c", &home.config(), flag]).status.success());
}

#[test]
fn a_reassignment_stays_with_the_cluster_that_it_was_planned_for() {
    let mut home = Home::formatted("");
    home.start(&[]);
    shows(&home.endpoint(), &["LeaderId:"]);
    let admin = quorate_admin::Admin::new([Endpoint::new("127.0.0.1", home.node.port())]);
    let admin = admin.with_timeout(Duration::ZERO);
    let plan = block_on(admin.plan_reassignment([1, 2].into())).unwrap();
    home.kill();
    fs::remove_dir_all(home.data()).unwrap();
    format_foreign(&home, "-s");
    home.lead();
    let error = block_on(plan.run()).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unreachable);
    assert!(error.message().contains("the cluster ids differ"), "{error}");
}

/// Starts a standalone voter, and an observer of it with these properties.
fn leader_and_observer(properties: &str) -> (Home, Home) {
    let mut leader = Home::formatted("");
    leader.start(&[]);
    let servers = format!("controller.quorum.bootstrap.servers={}", leader.endpoint());
    let mut observer = Home::new(&format!("{servers}\n{properties}"));
    observer.format(&["-N"]);
    observer.start(&[]);
    (leader, observer)
}

#[test]
fn a_node_with_the_leaders_id_is_named_on_both_sides() {
    let (leader, twin) = leader_and_observer("");
    leader.wait_for("two processes use node id 1");
    twin.wait_for("two processes use node id 1");
    let finding = &report(&leader.endpoint())["findings"][0];
    let fields = json!([finding["kind"], finding["severity"], finding["nodeId"]]);
    assert_eq!(fields, json!(["duplicate-node-id", "alarm", 1]));
}

#[test]
fn a_voter_without_the_controller_listener_is_named() {
    let address = format!("127.0.0.1:{}", quorate_testkit::free_port().unwrap());
    let (_leader, observer) = leader_and_observer(&format!(
        "node.id=2\ncontroller.listener.names=OTHER\nlisteners=OTHER://{address}"
    ));
    let alarm = "voter 1 has no endpoint for the listener OTHER";
    observer.wait_for(alarm);
    shows(&address, &[alarm]);
}

#[test]
fn a_second_quorum_is_reported_and_its_nodes_do_not_join_the_first() {
    let mut first = Home::formatted("");
    first.start(&[]);
    first.wait_for(LEADER);
    first.stop();

    // Nodes 2 and 3 name node 1 as a voter, and elect a leader while it is down, as Java does.
    let [mut two, mut three] = ["node.id=2", "node.id=3\nquorate.campaign=never"].map(Home::new);
    let voters = [(1, &first), (2, &two), (3, &three)]
        .map(|(id, home)| format!("{id}@{}:{}", home.endpoint(), Uuid([id; 16])));
    for (id, home) in [(2, &mut two), (3, &mut three)] {
        home.format(&["--initial-controllers", &voters.join(",")]);
        quorate_testkit::end_empty_wait(&quorate_storage::RealFs, &home.data(), id).unwrap();
        home.start(&[]);
    }
    two.wait_for(LEADER);
    two.kill();
    three.kill();

    first.start(&[]);
    first.wait_for(LEADER);
    let both = format!("{},{}", first.endpoint(), three.endpoint());
    // A restart must not make it follow.
    for _ in 0..2 {
        three.start(&[]);
        three.wait_for("node 1 leads another history");
        shows(&both, &["two histories with one cluster id"]);
        three.kill();
    }
}
