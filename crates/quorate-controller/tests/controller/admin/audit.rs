//! The audit lines of changes, and the log of decisions.

use quorate_wire::Uuid;

use super::configs::edits;
use super::credentials::{scram, token_for};
use super::*;
use crate::logs;

const ROOT: Client<'_> = Client { name: "root", address: "10.1.2.3", has_token: false };

#[test]
fn changes_name_the_client_and_the_broker_that_forwarded_them() {
    let mut h = Harness::with(FEATURES, |config| *config = secured_config(&[]));
    let check = |h: &mut Harness, envelope: EnvelopeRequest, message: &str, fields: &str| {
        logs::take_audit();
        h.send(&envelope);
        h.settle();
        let log = logs::take_audit();
        let client = r#"principal="User:root" address=10.1.2.3 forwarded_by="User:ANONYMOUS""#;
        let line = format!(" INFO quorate_audit: {message} {client} {fields}");
        assert!(log.contains(&line) && !log.contains("SECRET"), "no {line} in\n{log}");
    };
    let update = ROOT.envelope(&feature_update(1, &[("group.version", 1)]));
    check(&mut h, update, "setting a feature level", r#"feature="group.version" to=1"#);
    add_brokers(&mut h, [1, 2, 3].map(broker));
    let acl = r#"acl="ALLOW ALTER_CONFIGS on Topic:PREFIXED:'a''' for 'User:app' from '*'""#;
    check(
        &mut h,
        ROOT.envelope(&acls::addition(["2 a' 4 User:app * 11 3"])),
        "creating an ACL",
        acl,
    );
    let removal = DeleteAclsRequest { filters: vec![acls::filter(1, None)], ..Default::default() };
    check(&mut h, ROOT.envelope(&removal), "deleting an ACL", acl);
    let app = r#"user="app" mechanism="SCRAM-SHA-512""#;
    check(
        &mut h,
        ROOT.envelope(&scram(&[], &[("app", 2, 4096)])),
        "setting a SCRAM credential",
        app,
    );
    check(&mut h, ROOT.envelope(&scram(&[("app", 2)], &[])), "deleting a SCRAM credential", app);
    check(&mut h, ROOT.envelope(&token_for("app")), "storing a delegation token", "token=");
    let edit = |edit| ROOT.envelope(&edits(4, "1", &[edit]));
    let key = r#"broker="1" key="listener.name.a.ssl.key.password""#;
    check(&mut h, edit("listener.name.a.ssl.key.password=SECRET"), "setting a broker config", key);
    check(&mut h, edit("quorate.demoted=true"), "demoting a broker", r#"broker="1""#);
    check(&mut h, edit("quorate.demoted!"), "promoting a broker", r#"broker="1""#);
    let quota = quotas::quota(&[("user", None)], "producer_byte_rate", Some(5.0));
    let fields = r#"entity="user=default" key="producer_byte_rate" value=5.0"#;
    check(&mut h, ROOT.envelope(&quota), "setting a client quota", fields);
    for secret in ["plugin.token=SECRET", "sasl.oauthbearer.jwks.endpoint.url=https://a:SECRET@b"] {
        check(&mut h, edit(secret), "setting a broker config", r#"broker="1""#);
    }
    let group = ROOT.envelope(&edits(32, "a\"\nb", &["consumer.session.timeout.ms=50000"]));
    let fields = r#"group="a\"\nb" key="consumer.session.timeout.ms" value="50000""#;
    check(&mut h, group, "setting a group config", fields);
    let voter = AddRaftVoterRequest { voter_id: 7, ..Default::default() };
    check(&mut h, ROOT.envelope(&voter), "request to add a voter", "voter=7");
    let voter = RemoveRaftVoterRequest { voter_id: 7, ..Default::default() };
    check(&mut h, ROOT.envelope(&voter), "request to remove a voter", "voter=7");
    let topics = creation(["s", "t"].map(|name| topic(name, 1, 1)));
    check(&mut h, ROOT.envelope(&topics), "creating a topic", r#"topic="t" id="#);
    let edit = |edit| ROOT.envelope(&edits(2, "t", &[edit]));
    let key = r#"topic="t" key="retention.ms""#;
    check(&mut h, edit("retention.ms=5"), "setting a topic config", &format!(r#"{key} value="5""#));
    check(&mut h, edit("retention.ms!"), "deleting a topic config", key);
    let partitions =
        vec![ReassignablePartition { replicas: Some(vec![1, 2]), ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let moves = ROOT.envelope(&AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let fields = r#"topic="t" partitions=1 cancelled=0 replicas="0:[1,2]""#;
    check(&mut h, moves, "changing partition reassignments", fields);
    let partitions = vec![ReassignablePartition { replicas: None, ..Default::default() }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions, ..Default::default() }];
    let moves = ROOT.envelope(&AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    check(
        &mut h,
        moves,
        "changing partition reassignments",
        r#"topic="t" partitions=1 cancelled=1"#,
    );
    let election =
        ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() };
    check(&mut h, ROOT.envelope(&election), "request to elect partition leaders", "unclean=true");
    check(
        &mut h,
        ROOT.envelope(&deletion(&[(Some("s"), Uuid::ZERO), (Some("t"), Uuid::ZERO)])),
        "deleting a topic",
        r#"topic="t""#,
    );
    let broker = UnregisterBrokerRequest { broker_id: 3, ..Default::default() };
    check(&mut h, ROOT.envelope(&broker), "request to unregister a broker", "broker=3");
}

#[test]
fn a_denied_or_only_validated_change_has_no_line() {
    let mut h = secured(&[]);
    logs::take_audit();
    user("app").call(&mut h, &acls::addition(["2 a 4 User:app * 11 3"]));
    let dry = IncrementalAlterConfigsRequest {
        validate_only: true,
        ..edits(4, "1", &["quorate.demoted=true"])
    };
    assert_eq!(ROOT.call(&mut h, &dry).responses[0].error_code, 0);
    let log = logs::take_audit();
    assert!(log.contains("denied") && !log.contains("quorate_audit"), "{log}");
}

#[test]
fn each_decision_has_a_line_at_kafkas_level() {
    let mut h = secured(&[]);
    acls::add(&mut h, ["2 a 3 User:app * 5 3"]);
    let line = |level, outcome, operation, resource, reason| {
        format!(
            "{level} kafka.authorizer.logger: {outcome} principal=\"User:app\" address=127.0.0.1 \
             api=\"CreateTopics\" operation=\"{operation}\" resource=\"{resource}\" reason={reason}"
        )
    };
    let none = r#""no ACL allows it""#;
    let acl =
        r#""an ACL allows it" acl="ALLOW CREATE on Topic:LITERAL:'a' for 'User:app' from '*'""#;
    let expected = [
        line("TRACE", "denied", "CREATE", "Cluster:kafka-cluster", none),
        line("DEBUG", "allowed", "CREATE", "Topic:a", acl),
        line("TRACE", "denied", "DESCRIBE_CONFIGS", "Topic:a", none),
        line(" INFO", "denied", "CREATE", "Topic:b", none),
        line("TRACE", "denied", "DESCRIBE_CONFIGS", "Topic:b", none),
    ];
    // More than the rate limit of the warning allows.
    for _ in 0..3 {
        logs::take_audit();
        user("app").call(&mut h, &creation(["a", "b"].map(|name| topic(name, 1, 1))));
        let log = logs::take_audit();
        let lines: Vec<_> = log.lines().filter(|line| line.contains("CreateTopics")).collect();
        assert_eq!(lines, expected);
    }
    user(&"é".repeat(10_000)).call(&mut h, &creation([topic("a", 1, 1)]));
    let log = logs::take_audit();
    assert!(
        log.contains("é... (20000 bytes)") && log.lines().all(|line| line.len() < 1500),
        "{log}"
    );
}
