//! `quorate broker list`, `demote` and `promote`, with fake brokers.

use std::process::Output;

use quorate_admin::block_on;
use quorate_testkit::client::Client;
use quorate_testkit::{
    End, FakeBroker, NO_IDLE_WRITES, NodeSpec, Process, ProcessCluster, Task, run,
};
use quorate_wire::message::*;
use serde_json::{Value, json};

use crate::support::*;

fn broker(cluster: &ProcessCluster, line: &str) -> Output {
    run(&mut cluster.broker_command(&Vec::from_iter(line.split(' '))), TIMEOUT).unwrap()
}

#[track_caller]
fn object(cluster: &ProcessCluster, line: &str) -> Value {
    serde_json::from_str(&success(&broker(cluster, &format!("{line} --json")))).unwrap()
}

/// Creates a topic with one partition for each list of replicas.
pub(crate) fn create(cluster: &ProcessCluster, name: &str, partitions: &[&[i32]]) {
    let assignments = (0..).zip(partitions).map(|(partition_index, replicas)| {
        let broker_ids = replicas.to_vec();
        CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
    });
    let topics = vec![CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let response = block_on(cluster.admin().send_to_controller(&request)).unwrap();
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
}

/// Starts one voter and two brokers. Broker 11 leads three partitions, one of them alone.
pub(crate) fn one_voter(
    dir: &tempfile::TempDir,
    properties: &str,
) -> (ProcessCluster, [FakeBroker; 2]) {
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path()).properties(properties);
    let builder = builder.properties("broker.session.timeout.ms=600000");
    let mut cluster = builder.controllers([NodeSpec::quorate()]).format().unwrap();
    cluster.start_controllers().unwrap();
    cluster.wait_for_clean_start().unwrap();
    let brokers = [11, 12].map(|id| FakeBroker::start(&cluster, id).unwrap());
    create(&cluster, "shared", &[&[11, 12], &[11, 12], &[12, 11]]);
    create(&cluster, "alone", &[&[11]]);
    (cluster, brokers)
}

#[test]
fn a_demotion_moves_what_can_move_and_a_promotion_returns_it() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let printed = |line| success(&broker(&cluster, line));
    let stays = "it still leads 1 partition whose other in-sync replicas, if any, are demoted\n\
                 do not stop it yet: 1 partition would take no writes, such as alone-0\n";
    assert_eq!(printed("demote 11"), format!("demoted broker 11: 2 leaderships moved\n{stays}"));
    assert_eq!(printed("demote 11"), format!("broker 11 is already demoted\n{stays}"));
    assert_eq!(
        printed("list"),
        "Id  State   Demoted  Leaderships  Probed  LastEarlyFencing  Critical  Draining  Replicas  Rack  Condition\n\
         11  active  yes      1            no      -                 1         no        4         -     fit\n\
         12  active  no       3            no      -                 0         no        3         -     fit\n"
    );
    let expected = json!({
        "id": 11, "replicas": 4, "rack": null, "state": "active", "condition": "fit", "demoted": true, "leaderships": 1, "movableLeaderships": 0,
        "probed": false, "earlyFencing": null, "criticalPartitions": 1, "draining": false,
    });
    assert_eq!(object(&cluster, "list")["brokers"][0], expected);

    let returns = "promoted broker 11\nthe controller now returns its preferred leaderships\n";
    assert_eq!(printed("promote 11"), returns);
    wait_until("a rebalance", || object(&cluster, "list")["brokers"][0]["leaderships"] == 3);
    assert_eq!(printed("promote 11"), "broker 11 is not demoted: nothing was changed\n");
    let expected = json!({
        "brokerId": 12, "changed": true, "movedLeaderships": 1, "remainingLeaderships": 0,
        "criticalPartitions": 0, "criticalExamples": [], "warnings": [],
    });
    assert_eq!(object(&cluster, "demote 12"), expected);
}

#[test]
fn brokers_that_are_demoted_together_do_not_hand_leaderships_to_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let reported = |line, field: &str| {
        let printed = success(&broker(&cluster, line));
        let objects = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        Value::from_iter(objects.map(|object| json!([object["brokerId"], object[field]])))
    };
    assert_eq!(reported("demote 12 11 --json", "movedLeaderships"), json!([[12, 0], [11, 0]]));
    success(&broker(&cluster, "promote 12"));
    let changed = reported("promote 11,99,12 --json", "changed");
    assert_eq!(changed, json!([[11, true], [99, false], [12, false]]));
}

#[test]
fn a_partition_at_its_minimum_isr_is_named_although_the_broker_leads_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "min.insync.replicas=2");
    let report = object(&cluster, "demote 12");
    assert_eq!(
        (&report["remainingLeaderships"], &report["criticalExamples"]),
        (&json!(0), &json!(["shared-0", "shared-1", "shared-2"]))
    );
    // Only a silence timeout makes the minimum ISR an obstacle to early fencing.
    let view = block_on(cluster.admin().brokers()).unwrap().view;
    assert_eq!(view.brokers.iter().filter(|it| !it.needed_by.is_empty()).count(), 0);
}

#[test]
fn only_a_promotion_accepts_a_broker_that_is_not_registered() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [first, _second]) = one_voter(&dir, "auto.leader.rebalance.enable=false");
    // Node 1 is the controller.
    for id in [1, 99] {
        let said = refusal(&broker(&cluster, &format!("demote {id}")));
        assert!(said.contains(&format!("broker {id} is not registered\n  `quorate")), "{said}");
    }
    success(&broker(&cluster, "demote 11"));
    let printed = success(&broker(&cluster, "promote 11"));
    assert!(printed.contains("leaderships, run `kafka-leader-election.sh"), "{printed}");

    success(&broker(&cluster, "demote 11"));
    first.stop().unwrap();
    let request = UnregisterBrokerRequest { broker_id: 11, ..Default::default() };
    assert_eq!(block_on(cluster.admin().send_to_controller(&request)).unwrap().error_code, 0);
    for changed in [json!(null), json!(false)] {
        let warnings = ["broker 11 is not registered"];
        assert_eq!(
            object(&cluster, "promote 11"),
            json!({ "brokerId": 11, "changed": changed, "autoRebalance": false, "warnings": warnings })
        );
    }
    let _again = FakeBroker::start(&cluster, 11).unwrap();
    assert_eq!(object(&cluster, "list")["brokers"][0]["demoted"], false);
}

#[test]
fn a_principal_that_may_only_describe_can_only_list() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, crate::authorization::PROPERTIES);
    let acl = |operation, permission_type| AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".into(),
        principal: "User:ANONYMOUS".into(),
        host: "*".into(),
        operation,
        permission_type,
        ..Default::default()
    };
    let (all, alter, deny, allow) = (2, 7, 2, 3);
    let creations = vec![acl(all, allow), acl(alter, deny)];
    let request = CreateAclsRequest { creations, ..Default::default() };
    block_on(cluster.admin().send_to_controller_with(&request, |_| false)).unwrap();
    for line in ["demote 11", "promote 11"] {
        let said = refusal(&broker(&cluster, line));
        let step = "\n  use a principal that has ALTER and ALTER_CONFIGS on the cluster\n";
        assert!(said.contains("CLUSTER_AUTHORIZATION_FAILED") && said.ends_with(step), "{said}");
    }
    assert_eq!(object(&cluster, "list")["brokers"][0]["leaderships"], 3);
}

#[test]
fn a_demotion_that_cannot_commit_is_finished_under_the_next_leader() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three_controllers(&dir).properties(STABLE).properties(NO_IDLE_WRITES);
    let mut cluster = builder.properties("broker.session.timeout.ms=600000").format().unwrap();
    cluster.start_controllers().unwrap();
    let _brokers = [11, 12].map(|id| FakeBroker::start(&cluster, id).unwrap());
    create(&cluster, "t", &[&[11, 12][..]; 20]);
    let leader = cluster.wait_for_voters().unwrap().leader;
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    let mut command = cluster.broker_command(&["demote", "11", "--json", "--timeout=600"]);

    // The leader can still append, because its fetch timeout is long.
    followers.iter().for_each(|id| cluster.end(*id, End::Kill).unwrap());
    let log = dir.path().join("demote.log");
    let mut demote = Process::start_piped("demote", &mut command, &log).unwrap();
    let leader_log = cluster.node(leader).unwrap().log();
    wait_until("the demotion, or the leader's resignation", || {
        let read = |file| std::fs::read_to_string(file).unwrap();
        read(&leader_log).contains("demoted broker") || read(&log).contains("waiting up to")
    });
    assert!(demote.try_wait().unwrap().is_none());
    cluster.end(leader, End::Kill).unwrap();
    followers.iter().for_each(|id| cluster.start(*id).unwrap());

    let report: Value = serde_json::from_str(&stdout(&mut demote).next().unwrap()).unwrap();
    let warning =
        format!("voter {leader} does not respond, so its support for demotions is unknown");
    let expected = json!({
        "brokerId": 11, "changed": true, "movedLeaderships": 20, "remainingLeaderships": 0,
        "criticalPartitions": 0, "criticalExamples": [], "warnings": [warning],
    });
    assert_eq!(report, expected);
    assert!(demote.wait(TIMEOUT).unwrap().success());
}

/// Fetches metadata in the name of a broker, as a running one does.
fn fetch_as(cluster: &ProcessCluster, id: i32) -> Task {
    let current_leader_epoch = block_on(cluster.admin().leader()).unwrap().partition.leader_epoch;
    let partitions = vec![FetchPartition {
        current_leader_epoch,
        last_fetched_epoch: 0,
        partition_max_bytes: 1,
        ..Default::default()
    }];
    let topics = vec![FetchTopic {
        topic_id: quorate_wire::Uuid::METADATA_TOPIC,
        partitions,
        ..Default::default()
    }];
    let mut request = FetchRequest { topics, max_bytes: 1, ..Default::default() };
    request.replica_state.replica_id = id;
    let mut client = Client::new(cluster);
    Task::repeat(std::time::Duration::from_millis(100), move || {
        client.call(&request, |_| false).map(drop)
    })
}

#[test]
#[ignore = "slow; the gate runs it"]
fn can_stop_distrusts_a_silent_broker_even_when_its_id_fetches_again() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let log = dir.path().join("can-stop.log");
    let mut command = cluster.broker_command(&["can-stop", "12", "--wait", "--timeout=12"]);
    let mut waiting = Process::start_piped("can-stop", &mut command, &log).unwrap();
    wait_until("the first verdict", || !std::fs::read(&log).unwrap().is_empty());
    let _fetchers = [11, 12].map(|id| fetch_as(&cluster, id));
    assert_eq!(stdout(&mut waiting).next().unwrap(), "broker 12 cannot stop");
}

/// Returns the exit code of `can-stop`, and its numbers of blocking and unavoidable partitions.
fn can_stop(cluster: &ProcessCluster, args: &str) -> (Value, String) {
    let output = broker(cluster, &format!("can-stop {args} --json"));
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    assert_eq!(report["canStop"], output.status.success());
    let counts =
        json!([output.status.code(), report["blocking"]["count"], report["unavoidable"]["count"]]);
    (counts, report["warnings"].to_string())
}

#[test]
fn can_stop_separates_missing_replicas_from_lagging_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [_first, mut second]) = one_voter(&dir, "");
    let _fetchers = [11, 12].map(|id| fetch_as(&cluster, id));
    std::thread::scope(|scope| {
        for (args, expected) in [
            ("12", [0, 0, 0]),
            ("11 --wait", [1, 0, 1]),
            ("11 --accept-unavoidable", [0, 0, 1]),
            ("11 12", [1, 0, 4]),
            // The cluster default comes before the brokers' files.
            ("12 --min-isr 2", [0, 0, 0]),
        ] {
            let cluster = &cluster;
            scope.spawn(move || assert_eq!(can_stop(cluster, args).0, json!(expected), "{args}"));
        }
    });
    assert!(refusal(&broker(&cluster, "can-stop 12 99")).contains("broker 99 is not registered"));
    second.leave(false).unwrap();
    assert_eq!(
        can_stop(&cluster, "11 --accept-unavoidable --wait --timeout 1").0,
        json!([1, 3, 1])
    );
}

#[test]
fn can_stop_warns_of_partitions_that_already_wait_for_the_broker() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "min.insync.replicas=2");
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12, 13].map(|id| fetch_as(&cluster, id));
    create(&cluster, "three", &[&[11, 12, 13]]);
    create(&cluster, "two", &[&[11, 13]]);
    create(&cluster, "one", &[&[13]]);
    let (_, warnings) = can_stop(&cluster, "13");
    assert!(!warnings.contains("prolong"), "{warnings}");
    third.leave(false).unwrap();
    let (counts, warnings) = can_stop(&cluster, "13");
    assert_eq!(counts, json!([0, 0, 0]));
    assert!(warnings.contains("the stop can prolong the outage of 2 partitions;"), "{warnings}");
}

/// Replaces a broker's heartbeats by ones that report an offset which never changes.
fn stall(cluster: &ProcessCluster, id: i32, broker: &mut FakeBroker) -> Task {
    Task::stop_all(broker.heartbeats().take()).unwrap();
    let request = BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: broker.epoch(),
        current_metadata_offset: broker.epoch(),
        ..Default::default()
    };
    let mut client = Client::new(cluster);
    Task::repeat(std::time::Duration::from_millis(200), move || {
        client.call(&request, |_| false).map(drop)
    })
}

#[test]
#[ignore = "slow; the gate runs it"]
fn can_stop_warns_of_partitions_that_reach_their_minimum_only_with_a_stalled_broker() {
    let dir = tempfile::tempdir().unwrap();
    let properties = "replica.lag.time.max.ms=6000\nmin.insync.replicas=2";
    let (cluster, [mut first, _second]) = one_voter(&dir, properties);
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12, 13].map(|id| fetch_as(&cluster, id));
    create(&cluster, "led", &[&[11, 12, 13]]);
    third.leave(false).unwrap();
    let (_, warnings) = can_stop(&cluster, "13");
    assert!(!warnings.contains("prolong"), "{warnings}");
    let _stall = stall(&cluster, 11, &mut first);
    wait_until("the stall", || object(&cluster, "list")["brokers"][0]["condition"] == "stalled");
    let (counts, warnings) = can_stop(&cluster, "13");
    assert_eq!(counts, json!([0, 0, 0]));
    assert!(warnings.contains("the stop can prolong the outage of 1 partition;"), "{warnings}");
}

#[test]
fn a_stalled_broker_is_no_copy_and_no_receiver_but_can_stop() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [mut first, _second]) = one_voter(&dir, "replica.lag.time.max.ms=6000");
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12, 13].map(|id| fetch_as(&cluster, id));
    let _stall = stall(&cluster, 11, &mut first);
    wait_until("the stall", || object(&cluster, "list")["brokers"][0]["condition"] == "stalled");
    let (counts, warnings) = can_stop(&cluster, "12");
    assert_eq!(counts, json!([1, 3, 0]));
    assert!(
        warnings.contains("broker 11 is stalled, so it does not count as a copy"),
        "{warnings}"
    );
    assert_eq!(can_stop(&cluster, "11 --accept-unavoidable").0, json!([0, 0, 1]));

    // Two other copies would remain, but the leader would wait for broker 13.
    create(&cluster, "led", &[&[11, 12, 13], &[12, 11, 13]]);
    let report: Value =
        serde_json::from_slice(&broker(&cluster, "can-stop 13 --json").stdout).unwrap();
    let blocking = &report["blocking"];
    assert_eq!((&report["canStop"], &blocking["count"]), (&json!(false), &json!(1)));
    assert_eq!(blocking["partitions"][0]["stalledLeader"], 11);
    // That leader does not learn of a fencing either, so its own ISR still has broker 13.
    third.leave(false).unwrap();
    assert_eq!(can_stop(&cluster, "13").0, json!([0, 0, 0]));
    third.join().unwrap();
    assert_eq!(can_stop(&cluster, "13").0, json!([1, 1, 0]));
    let _receiver = FakeBroker::start(&cluster, 14).unwrap();
    let plan = object(&cluster, "drain 13 --dry-run");
    assert_eq!(plan["brokers"][0]["state"], "held", "{plan}");
    assert!(plan["warnings"].to_string().contains("broker 11 is stalled"), "{plan}");
}

#[test]
fn the_list_the_demotion_and_the_preview_know_a_stalled_broker() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [mut first, _second]) = one_voter(&dir, "replica.lag.time.max.ms=6000");
    let _third = FakeBroker::start(&cluster, 13).unwrap();
    let _stall = stall(&cluster, 11, &mut first);
    wait_until("the stall", || success(&broker(&cluster, "list")).contains(" stalled\n"));
    assert_eq!(object(&cluster, "list")["brokers"][1]["criticalPartitions"], 3);
    let plan = object(&cluster, "drain 12 --dry-run");
    assert_eq!([&plan["moves"], &plan["waitingMoves"]], [3, 3], "{plan}");

    let output = broker(&cluster, "demote 12");
    let reason = "broker 12 keeps 1 leadership, such as shared-2, because broker 11 is stalled";
    assert!(text(&output.stderr).contains(reason), "{output:?}");
    let printed = text(&output.stdout);
    assert!(printed.contains("0 leaderships moved"), "{printed}");
    assert!(printed.contains("do not stop it yet: 3 partitions"), "{printed}");
}

#[test]
fn unregister_waits_for_the_last_fetch_of_a_stopped_broker_to_age() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let mut empty = FakeBroker::start(&cluster, 13).unwrap();
    let fetcher = fetch_as(&cluster, 13);
    empty.leave(false).unwrap();
    let is_live = || block_on(cluster.admin().leader()).unwrap().live_observers(13).count() > 0;
    wait_until("a Fetch", is_live);
    assert!(refusal(&broker(&cluster, "unregister 13")).contains("keeps fetching"));
    Task::stop_all([fetcher]).unwrap();
    assert_eq!(success(&broker(&cluster, "unregister 13")), "unregistered broker 13\n");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn can_stop_gives_the_way_out_if_a_stalled_broker_keeps_a_replica_out() {
    let dir = tempfile::tempdir().unwrap();
    let properties = "replica.lag.time.max.ms=6000\nmin.insync.replicas=2";
    let (cluster, [mut first, _second]) = one_voter(&dir, properties);
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12, 13].map(|id| fetch_as(&cluster, id));
    create(&cluster, "led", &[&[11, 12, 13]]);
    third.leave(false).unwrap();
    third.join().unwrap();
    // Only a leader's shutdown waits for the other brokers.
    create(&cluster, "third", &[&[13, 12]]);
    let (counts, warnings) = can_stop(&cluster, "11 --accept-unavoidable");
    assert_eq!((&counts[0], warnings.contains("demote")), (&json!(1), false), "{warnings}");

    let _stall = stall(&cluster, 11, &mut first);
    wait_until("the stall", || object(&cluster, "list")["brokers"][0]["condition"] == "stalled");
    let advice = "`quorate broker demote 11`";
    let (counts, warnings) = can_stop(&cluster, "11 --accept-unavoidable");
    assert_eq!((&counts[0], warnings.contains(advice)), (&json!(1), true), "{warnings}");
    let waited = broker(&cluster, "can-stop 11 --accept-unavoidable --wait --timeout=10");
    let progress = String::from_utf8(waited.stderr).unwrap();
    let is_advised = |line: &str| line.starts_with("waiting for") && line.contains(advice);
    assert!(progress.lines().any(is_advised), "{progress}");

    Task::stop_all(third.heartbeats().take()).unwrap();
    let shutdown = BrokerHeartbeatRequest {
        broker_id: 13,
        broker_epoch: third.epoch(),
        current_metadata_offset: third.epoch(),
        want_shut_down: true,
        ..Default::default()
    };
    let mut client = Client::new(&cluster);
    assert!(!client.call(&shutdown, |_| false).unwrap().should_shut_down);
    success(&broker(&cluster, "demote 11"));
    let (counts, warnings) = can_stop(&cluster, "11 --accept-unavoidable");
    assert_eq!(counts[0], 1);
    assert!(warnings.contains("end broker 13 with SIGKILL"), "{warnings}");
    assert!(!warnings.contains(advice), "{warnings}");
}

#[test]
fn can_stop_waits_for_a_current_heartbeat_after_a_failover_and_refuses_without_one() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, [mut first, _second]) = one_voter(&dir, "");
    Task::stop_all(first.heartbeats().take()).unwrap();
    cluster.end(1, End::Terminate).unwrap();
    cluster.start(1).unwrap();
    cluster.wait_for_leader(0).unwrap();
    let _fetchers = [11, 12].map(|id| fetch_as(&cluster, id));
    let (counts, warnings) = can_stop(&cluster, "12 --timeout=2");
    assert_eq!(counts, json!([1, 3, 0]));
    assert!(warnings.contains("broker 11 has sent no current heartbeat"), "{warnings}");
    let doctor = quorate(["doctor", "--bootstrap-controller", &cluster.bootstrap()]);
    let printed = text(&doctor.stdout);
    assert!(printed.contains(" 1 broker,") && printed.contains("11 is not checked"), "{printed}");

    let log = dir.path().join("can-stop.log");
    let mut command = cluster.broker_command(&["can-stop", "12", "--timeout=600"]);
    let mut waiting = Process::start_piped("can-stop", &mut command, &log).unwrap();
    wait_until("the wait", || {
        std::fs::read_to_string(&log)
            .unwrap()
            .contains("waiting for a current heartbeat of broker 11")
    });
    first.join().unwrap();
    assert_eq!(stdout(&mut waiting).next().unwrap(), "broker 12 can stop");
}

#[test]
fn can_stop_fails_at_its_timeout_and_does_not_wait_for_an_unregistered_broker() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let mut third = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12].map(|id| fetch_as(&cluster, id));
    create(&cluster, "three", &[&[11, 12, 13]]);
    create(&cluster, "two", &[&[11, 13]]);
    third.leave(false).unwrap();
    assert_eq!(can_stop(&cluster, "12 --wait --timeout=2").0, json!([1, 0, 0]));
    let request = UnregisterBrokerRequest { broker_id: 13, ..Default::default() };
    assert_eq!(block_on(cluster.admin().send_to_controller(&request)).unwrap().error_code, 0);
    assert_eq!(can_stop(&cluster, "12 --wait").0, json!([1, 0, 0]));
    assert_eq!(can_stop(&cluster, "12 --wait --accept-lost 13").0, json!([0, 0, 0]));
    let refused = broker(&cluster, "can-stop 11 --wait --accept-unavoidable");
    assert!(!refused.status.success() && text(&refused.stdout).contains("--accept-lost 13"));
    let report = object(&cluster, "can-stop 11 --wait --accept-unavoidable --accept-lost 13");
    assert_eq!([&report["unavoidable"]["count"], &report["lost"]["count"]], [1, 1]);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_broker_that_is_also_a_voter_must_leave_a_live_majority() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = three_controllers(&dir).properties(STABLE).start().unwrap();
    cluster.wait_for_clean_start().unwrap();
    let _brokers = [1, 2, 3].map(|id| FakeBroker::start(&cluster, id).unwrap());
    let leader = cluster.wait_for_voters().unwrap().leader;
    let code = |cluster: &ProcessCluster, args: &str| can_stop(cluster, args).0[0].clone();
    let codes = ["1 --wait", "1 2 --wait", "1 2 --accept-unavoidable"].map(|it| code(&cluster, it));
    assert_eq!(codes, [0, 1, 1]);
    cluster.end(leader % 3 + 1, End::Kill).unwrap();
    assert_eq!(code(&cluster, &format!("{leader} --accept-unavoidable")), 1);
    assert_eq!(code(&cluster, &format!("{} --wait", leader % 3 + 1)), 0);
}

#[test]
fn can_stop_does_not_wait_for_the_new_replica_of_a_reassignment() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let _receiver = FakeBroker::start(&cluster, 13).unwrap();
    let _fetchers = [11, 12, 13].map(|id| fetch_as(&cluster, id));
    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![11, 13]), ..Default::default() }];
    let topics =
        vec![ReassignableTopic { name: "shared".into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = block_on(cluster.admin().send_to_controller(&request)).unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");

    let (counts, warnings) = can_stop(&cluster, "12 --wait --timeout=10");
    assert!(counts == json!([0, 0, 0]) && !warnings.contains("one copy"), "{counts} {warnings}");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn partitions_below_their_minimum_are_a_finding_and_a_metric() {
    let (dir, port) = (tempfile::tempdir().unwrap(), quorate_testkit::free_port().unwrap());
    let properties = format!(
        "min.insync.replicas=2\nquorate.http.listener=127.0.0.1:{port}\nbroker.session.timeout.ms=600000"
    );
    // Without ELR, the log has no cluster default.
    let builder = ProcessCluster::builder(BINARY.as_ref(), dir.path()).metadata_version("3.9-IV0");
    let mut cluster =
        builder.properties(&properties).controllers([NodeSpec::quorate()]).format().unwrap();
    cluster.start_controllers().unwrap();
    cluster.wait_for_clean_start().unwrap();
    let mut brokers = [11, 12, 13].map(|id| FakeBroker::start(&cluster, id).unwrap());
    // One more than a step of the controller's count.
    create(&cluster, "t", &[&[11, 12, 13][..]; 2001]);
    create(&cluster, "alone", &[&[11]]);
    let doctor =
        || quorate(["doctor", "--timeout=0", "--bootstrap-controller", &cluster.bootstrap()]);

    let _fetchers = [11, 12].map(|id| fetch_as(&cluster, id));
    brokers[2].leave(true).unwrap();
    assert!(!String::from_utf8_lossy(&doctor().stdout).contains("under-min-isr"));
    assert_eq!(object(&cluster, "list")["brokers"][1]["criticalPartitions"], 2001);
    let (counts, warnings) = can_stop(&cluster, "12");
    assert!(
        counts == json!([1, 2001, 0]) && warnings.contains("2 is assumed"),
        "{counts} {warnings}"
    );
    let (counts, warnings) = can_stop(&cluster, "12 --min-isr 1");
    assert!(counts == json!([0, 0, 0]) && !warnings.contains("assumed"), "{counts} {warnings}");
    assert!(warnings.contains("2001 partitions would have only one copy"), "{warnings}");
    let log = dir.path().join("can-stop.log");
    let mut command = cluster.broker_command(&["can-stop", "12", "--min-isr=1", "--wait"]);
    let _waiting = Process::start_piped("can-stop", &mut command, &log).unwrap();
    wait_until("--wait to wait for a second copy", || {
        std::fs::read_to_string(&log).unwrap().contains("waiting for other replicas of 2001")
    });

    brokers[1].leave(true).unwrap();
    let printed = String::from_utf8(doctor().stdout).unwrap();
    assert!(
        printed.contains(
            "Alarm: under-min-isr: partitions below their minimum ISR: 2001 (t-0, t-1, t-2, ...)"
        ),
        "{printed}"
    );
    wait_until("the metric", || {
        crate::exporters::scrape(port)
            .contains("\nquorate_controller_under_min_isr_partitions 2001")
    });
}

#[test]
fn only_a_stopped_and_empty_broker_is_unregistered_without_force() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, [_first, mut second]) = one_voter(&dir, "");
    let address = ("127.0.0.1", quorate_testkit::free_port().unwrap());
    let mut empty = FakeBroker::start_at(&cluster, 13, address, Some("east")).unwrap();
    let refused = |ids: &str| refusal(&broker(&cluster, &format!("unregister {ids}")));
    assert!(refused("13").contains("broker 13 is running"));
    for it in [&mut second, &mut empty] {
        it.leave(false).unwrap();
    }
    assert!(refused("13 12").contains("broker 12 still has 3 replicas"));
    assert!(refused("13,99 --force").contains("broker 99 is not registered"));
    assert_eq!(object(&cluster, "list")["brokers"][2]["rack"], "east");
    assert_eq!(success(&broker(&cluster, "unregister 13")), "unregistered broker 13\n");
    assert_eq!(object(&cluster, "unregister 12 --force")["brokerId"], 12);
    assert_eq!(object(&cluster, "list")["brokers"].as_array().unwrap().len(), 1);
}

#[test]
fn guessed_verbs_work_with_the_controllers_of_a_client_file() {
    let dir = tempfile::tempdir().unwrap();
    let (cluster, _brokers) = one_voter(&dir, "");
    let file = dir.path().join("client.properties").display().to_string();
    std::fs::write(&file, format!("bootstrap.controllers={}", cluster.bootstrap())).unwrap();
    let run = |line: &str| {
        quorate(line.split(' ').chain(["--command-config", &file, "--timeout", "30s"]))
    };
    for (line, expected) in [
        ("status", "No problems"),
        ("quorum status", "LeaderId"),
        ("topic list", "alone"),
        ("topics describe shared", "12,11"),
        ("moves status", "no plan"),
        ("broker demote 11 12", "demoted broker 12"),
        ("broker promote 11,12", "promoted broker 12"),
        ("broker undrain 11 12 --json", "{\"brokerId\":11}\n{\"brokerId\":12}\n"),
    ] {
        let printed = success(&run(line));
        assert!(printed.contains(expected), "{line}: {printed}");
    }
    // The default must not stand in for the cluster that the command line names.
    let absent = format!("--bootstrap-server 127.0.0.1:{}", quorate_testkit::free_port().unwrap());
    assert!(refusal(&run(&format!("broker demote 11 {absent}"))).contains("through a broker"));
    assert!(refusal(&run(&format!("moves cancel {absent}"))).contains("no broker confirms"));
    let named = format!("moves cancel {absent} --bootstrap-controller {}", cluster.bootstrap());
    let output = run(&named);
    assert!(output.status.success() && text(&output.stderr).contains("no broker responds"));
    success(&run(&format!("{named} --broker-config {file}.missing")));
    assert!(refusal(&run("broker demote 11 99")).contains("nothing was changed"));
    std::fs::write(&file, format!("bootstrap.servers={}", cluster.bootstrap())).unwrap();
    success(&run("topic list"));
}
