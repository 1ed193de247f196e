//! The names of topics on the HTTP listener, which has no login.

use quorate_admin::block_on;
use quorate_testkit::{FakeBroker, ProcessCluster, free_port};
use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use serde_json::{Value, json};

use crate::authorization;
use crate::broker::{create, one_voter};
use crate::exporters::get;
use crate::support::{quorate, success, text, wait_until};

/// The start of the name of each topic that has a fault or a move.
const NAME: &str = "payroll";

fn status(port: u16) -> Value {
    let response = get(port, "/status");
    serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
}

fn finding<'a>(status: &'a Value, code: &str) -> Option<&'a Value> {
    status["findings"].as_array()?.iter().find(|finding| finding["code"] == code)
}

fn reassign(cluster: &ProcessCluster, topic: &str, replicas: &[i32]) {
    let replicas = Some(replicas.to_vec());
    let partitions = vec![ReassignablePartition { replicas, ..Default::default() }];
    let topics = vec![ReassignableTopic { name: topic.into(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let response = block_on(cluster.admin().send_to_controller(&request)).unwrap();
    assert_eq!(response.responses[0].partitions[0].error_code, 0, "{response:?}");
}

/// Returns `/status`, the other responses and the report of `doctor`, for a cluster with offline
/// and endangered partitions, and with moves that cannot end.
fn pages_of_a_faulty_cluster(properties: &str) -> (Value, String, String) {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port().unwrap();
    let listener = format!("quorate.http.listener=127.0.0.1:{port}");
    let (cluster, _brokers) =
        one_voter(&dir, &format!("{properties}min.insync.replicas=2\n{listener}"));
    let run = |line: &str| {
        quorate(line.split(' ').chain(["--bootstrap-controller", &cluster.bootstrap()]))
    };
    let mut failing = [13, 14].map(|id| FakeBroker::start(&cluster, id).unwrap());
    create(&cluster, "payroll.offline", &[&[13]]);
    create(&cluster, "payroll.endangered", &[&[11, 13, 14]]);
    create(&cluster, "payroll.moving", &[&[11, 12]]);
    success(&run("topic replicas payroll.moving --factor 3 --yes"));
    wait_until("a running move", || status(port)["plan"]["running"] == 1);
    // A reassignment to a broker that is not registered raises an alarm of the controller's own.
    let mut removed = FakeBroker::start(&cluster, 15).unwrap();
    create(&cluster, "payroll.stuck", &[&[11, 12]]);
    reassign(&cluster, "payroll.stuck", &[11, 12, 15]);
    for broker in failing.iter_mut().chain([&mut removed]) {
        broker.leave(false).unwrap();
    }
    success(&run("broker unregister 15 --force"));

    let mut shown = Value::Null;
    wait_until("all findings", || {
        shown = status(port);
        let codes = ["offline-partitions", "under-min-isr", "stalled-moves"];
        codes.iter().all(|code| finding(&shown, code).is_some())
            && shown["plan"]["waits"][0].is_object()
    });
    let others = ["/", "/metrics", "/ready", "/live"].map(|path| get(port, path)).concat();
    (shown, others, text(&run("doctor --timeout=0").stdout))
}

#[test]
fn with_an_authorizer_the_listener_has_counts_and_only_doctor_has_names() {
    let (status, others, doctor) = pages_of_a_faulty_cluster(authorization::PROPERTIES);
    assert!(!status.to_string().contains(NAME), "{status:#}");
    assert!(others.contains("\nquorate_controller_offline_partitions 1"), "{others}");
    assert!(!others.contains(NAME), "{others}");

    assert_eq!(status["counts"]["offlinePartitions"], 1);
    let partition = &status["offlinePartitions"][0];
    assert_eq!((&partition["topic"], &partition["replicas"]), (&json!("[hidden]"), &json!([13])));
    assert_eq!(status["plan"]["moves"][0]["topic"], "[hidden]");
    let message = finding(&status, "offline-partitions").unwrap()["message"].as_str().unwrap();
    assert!(message.starts_with("partitions without a leader: 1 of 8. "), "{message}");
    for name in ["payroll.offline-0", "payroll.endangered-0", "payroll.moving-0", "payroll.stuck-0"]
    {
        assert!(doctor.contains(name), "{doctor}");
    }
}

#[test]
fn without_an_authorizer_the_listener_names_the_topics() {
    let (status, ..) = pages_of_a_faulty_cluster("authorizer.class.name=\n");
    assert_eq!(status["offlinePartitions"][0]["topic"], "payroll.offline");
    assert_eq!(status["plan"]["moves"][0]["topic"], "payroll.moving");
    assert!(status["plan"]["waits"].to_string().contains(NAME), "{status:#}");
    for code in ["offline-partitions", "under-min-isr", "stalled-moves"] {
        assert!(finding(&status, code).unwrap().to_string().contains(NAME), "{status:#}");
    }
}
