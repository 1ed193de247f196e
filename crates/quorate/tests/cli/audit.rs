//! The audit log of `quorate run`.

use std::io::{BufRead as _, BufReader};

use quorate_admin::{BlockingConnection, Connector};
use quorate_testkit::{End, Process, free_port};
use quorate_wire::message::*;
use serde_json::Value;

use crate::authorization::{PROPERTIES, allow, connect, set_level, start};
use crate::exporters::scrape;
use crate::host::full_pipe;
use crate::support::{Home, LEADER, quorate, success, wait_until};

const LOGGER: &str = "kafka.authorizer.logger";
const ALTER: i8 = 7;
const CLUSTER_ACTION: i8 = 9;

/// Causes one decision for each topic.
fn describe(connection: &mut BlockingConnection, topics: impl IntoIterator<Item = String>) {
    let resource = |resource_name| DescribeConfigsResource {
        resource_type: 2,
        resource_name,
        ..Default::default()
    };
    let resources = topics.into_iter().map(resource).collect();
    connection.send(&DescribeConfigsRequest { resources, ..Default::default() }).unwrap();
}

#[test]
fn backups_transfers_and_voter_changes_name_their_client_by_default() {
    let mut home = Home::formatted("");
    home.lead();
    let (endpoint, file) = (home.endpoint(), home.data().join("backup"));
    let run = |words: &str| quorate(words.split(' ').chain(["--bootstrap-controller", &endpoint]));
    let line = |message| {
        format!("quorate_audit: {message} principal=\"User:ANONYMOUS\" address=127.0.0.1")
    };
    wait_until("a backup", || run(&format!("backup --output {}", file.display())).status.success());
    home.wait_for(&line("sending the log or a snapshot"));
    success(&run("snapshot create"));
    home.wait_for(&line("request to create a snapshot"));

    let (mut connection, voter_directory_id) = (connect(&home), quorate_wire::Uuid([7; 16]));
    let removal = RemoveRaftVoterRequest { voter_id: 7, voter_directory_id, ..Default::default() };
    connection.send(&RemoveRaftVoterRequest { cluster_id: None, ..removal }).unwrap();
    home.wait_for(&(line("request to remove a voter") + " voter=7"));
    for api in [ApiKey::ChecksumLog, ApiKey::TransferLeader] {
        crate::authorization::is_extension_denied(&home, api);
    }
    home.wait_for(&line("request for checksums of the log"));
    home.wait_for(&(line("request to transfer the leadership") + " to=1"));
}

#[test]
fn kafkas_logger_is_off_by_default_and_can_be_set_at_run_time() {
    let mut home = Home::formatted(PROPERTIES);
    let mut connection = start(&mut home);
    allow(&mut connection, &[ALTER, CLUSTER_ACTION]);
    let mut decisions = Vec::new();
    for level in ["", "INFO", "DEBUG", "WARN"] {
        if !level.is_empty() {
            set_level(&mut connection, LOGGER, level);
        }
        describe(&mut connection, [format!("allowed-{level}")]);
        // Denied, because the cluster has ACLs.
        connection.send(&AlterClientQuotasRequest::default()).unwrap();
    }
    home.stop();
    for line in home.log().lines().filter(|line| line.contains(&format!("{LOGGER}: "))) {
        decisions.extend(
            ["allowed-", "allowed-DEBUG", "AlterClientQuotas"]
                .into_iter()
                .rfind(|it| line.contains(it)),
        );
    }
    assert_eq!(decisions, ["AlterClientQuotas", "allowed-DEBUG", "AlterClientQuotas"]);
    home.wait_for("changing a log level principal=\"User:ANONYMOUS\" address=127.0.0.1");
}

#[test]
fn names_stay_text() {
    const NAME: &str =
        "a\" reason=\"x\n2026 INFO quorate_audit: forged\r\x1b[2J\u{9b}\u{2028}\u{202e}";
    for format in ["text", "json"] {
        let mut home = Home::formatted(PROPERTIES);
        home.start(&["--log", &format!("info,{LOGGER}=debug"), "--log-format", format]);
        home.wait_for("this node is the active controller");
        let mut connection = connect(&home);
        describe(&mut connection, [NAME.to_owned()]);
        let acl = AclCreation {
            resource_type: 2,
            resource_name: NAME.into(),
            principal: format!("User:{NAME}"),
            host: "*".into(),
            operation: 2,
            permission_type: 3,
            ..Default::default()
        };
        let request = CreateAclsRequest { creations: vec![acl], ..Default::default() };
        wait_until("the ACL exists", || {
            connection.send(&request).unwrap().results[0].error_code == 0
        });
        home.stop();
        let log = home.log();
        assert!(log.chars().all(|c| matches!(c, '\n' | ' '..='~')), "{log:?}");
        let lines: Vec<_> = log.lines().filter(|line| line.contains("forged")).collect();
        let [decision, change] = lines[..] else { panic!("{log}") };
        assert!(decision.contains(LOGGER) && change.contains("creating an ACL"), "{log}");
        assert!(!log.contains("reason=\"x"), "{log}");
        if format == "json" {
            let line: Value = serde_json::from_str(decision).unwrap();
            let fields = ["message", "principal", "address", "api", "operation", "resource"];
            let resource = format!("Topic:{NAME}");
            let expected = [
                "allowed",
                "User:ANONYMOUS",
                "127.0.0.1",
                "DescribeConfigs",
                "DESCRIBE_CONFIGS",
                &resource,
            ];
            assert_eq!(fields.map(|field| line[field].as_str().unwrap()), expected);
        }
    }
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_blocked_log_drops_and_counts_decisions_but_keeps_changes_and_commits() {
    const TOPICS: usize = 10_000;
    let port = free_port().unwrap();
    let home = Home::formatted(&format!("{PROPERTIES}quorate.http.listener=127.0.0.1:{port}"));
    let (reader, blocked) = full_pipe();
    let mut command = home.node.command();
    command.args(["--log", &format!("info,{LOGGER}=debug")]).stderr(blocked);
    let node = Process::spawn("node", &mut command).unwrap();
    drop(command);
    wait_until("an active controller", || scrape(port).contains("\nquorate_controller_active 1"));
    let mut connection = connect(&home);
    describe(&mut connection, (0..TOPICS).map(|n| format!("{n:x<1000}")));
    // This decision is made on the Raft thread, and the ACL needs a commit.
    assert_eq!(connection.send(&DescribeReplicaRequest::default()).unwrap().error_code, 0);
    allow(&mut connection, &[ALTER]);
    let page = scrape(port);
    let metric =
        page.lines().find_map(|line| line.strip_prefix("quorate_log_dropped_lines_total "));
    let dropped = metric.unwrap().trim_end_matches(".0").parse::<usize>().unwrap();

    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let (mut written, mut log) = (0, String::new());
    while !log.contains("log lines were dropped") {
        match lines.next().unwrap() {
            line if line.contains("xxxxxxxx") => written += 1,
            line => log += &line,
        }
    }
    // The last two decisions are shorter, and may have fitted.
    assert!(written < TOPICS && (TOPICS..=TOPICS + 2).contains(&(written + dropped)), "{dropped}");
    for part in [LEADER, "creating an ACL", &format!("total={dropped}")] {
        assert!(log.contains(part), "{part}");
    }
    assert_eq!(node.end(End::Terminate).unwrap().code(), Some(0));
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_request_for_ten_thousand_topics_commits_and_keeps_its_lines_while_the_log_is_blocked() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, _brokers) = crate::broker::one_voter(&dir, "");
    let names: Vec<_> = (0..10_000).map(|n| format!("{n:x<249}")).collect();
    let connect = |cluster: &quorate_testkit::ProcessCluster| {
        let endpoint = quorate_admin::Endpoint::new("127.0.0.1", cluster.port(1).unwrap());
        BlockingConnection::open(&Connector::plaintext(), &endpoint, crate::support::TIMEOUT)
    };
    for names in names.chunks(5000) {
        let topics = names.iter().map(|name| CreatableTopic {
            name: name.clone(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
        let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        assert_eq!(connect(&cluster).unwrap().send(&request).unwrap().topics[0].error_code, 0);
    }
    cluster.end(1, End::Kill).unwrap();
    let (reader, blocked) = full_pipe();
    let _node = Process::spawn("node", cluster.node(1).unwrap().command().stderr(blocked)).unwrap();
    let topics =
        names.iter().map(|it| DeleteTopicState { name: Some(it.clone()), ..Default::default() });
    let request =
        DeleteTopicsRequest { topics: topics.collect(), timeout_ms: 600_000, ..Default::default() };
    wait_until("the deletion", || {
        let response = connect(&cluster).and_then(|mut it| it.send(&request));
        response.is_ok_and(|it| it.responses.iter().all(|topic| topic.error_code == 0))
    });
    let lines = BufReader::new(reader).lines().map(Result::unwrap);
    let lines = lines.take_while(|line| !line.contains("log lines were dropped"));
    let mut lines = lines.filter(|line| line.contains("deleting a topic"));
    for name in names {
        assert!(lines.next().unwrap().contains(&format!("topic=\"{name}\"")));
    }
}
