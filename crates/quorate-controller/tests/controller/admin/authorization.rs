//! The authorizer's decisions.

use std::time::{Duration, Instant};

use quorate_core::ListenerName;
use quorate_core::message::code::*;
use quorate_driver::StateMachine;
use quorate_driver::service::{Principal, RequestContext, Service};
use quorate_metadata::bootstrap;
use quorate_wire::Uuid;
use quorate_wire::metadata::{AccessControlEntryRecord, MetadataRecord};

use super::acls::{add, addition, filter, remove};
use super::configs::{edits, query};
use super::*;
use crate::logs;

const EVERYONE: (&str, &str) = ("allow.everyone.if.no.acl.found", "true");

pub(super) fn context(name: &str) -> RequestContext {
    let listener = ListenerName::new("CONTROLLER");
    let mut context =
        RequestContext::anonymous(listener, [127, 0, 0, 1].into(), Default::default());
    context.principal = Principal::new("User", name);
    context
}

/// Returns the error code of the check that precedes a request's handler.
pub(super) fn admit(h: &Harness, name: &str, api: ApiKey) -> i16 {
    h.controller().authorizer().unwrap().authorize(api, &context(name)).map_or_else(|e| e.0, |()| 0)
}

#[test]
fn a_client_without_permissions_changes_nothing() {
    let mut h = secured(&[("super.users", "")]);
    for frame in crate::bad_input::golden_frames().into_iter().chain(valid_frames()) {
        h.actions.clear();
        h.send_frame(frame);
        h.settle();
        assert_eq!((h.take_records(), h.actions.len()), (vec![], 0));
    }
    assert_eq!(create(&mut h, topic("t", 1, 1)).error_code, TOPIC_AUTHORIZATION_FAILED);
    assert_eq!(
        h.call(&deletion(&[(Some("t"), Uuid::ZERO)])).responses[0].error_code,
        TOPIC_AUTHORIZATION_FAILED
    );
    // A standby denies a request before it reports NOT_CONTROLLER.
    h.depose();
    assert_eq!(
        h.call(&envelope(&DescribeQuorumRequest::default())).error_code,
        CLUSTER_AUTHORIZATION_FAILED
    );
    assert_eq!(h.call(&BrokerHeartbeatRequest::default()).error_code, CLUSTER_AUTHORIZATION_FAILED);
    let cluster = CLUSTER_AUTHORIZATION_FAILED;
    for (kind, code) in [
        (2, TOPIC_AUTHORIZATION_FAILED),
        (4, cluster),
        (8, cluster),
        (16, cluster),
        (32, GROUP_AUTHORIZATION_FAILED),
    ] {
        assert_eq!(h.call(&edits(kind, "3000", &[])).responses[0].error_code, code);
        assert_eq!(h.call(&query(&[(kind, "3000")])).results[0].error_code, code);
    }
}

#[test]
fn forwarded_requests_are_decided_for_the_clients_principal_and_address() {
    // The results are those without and with `allow.everyone.if.no.acl.found`.
    let cases: &[(&[&str], &str, [bool; 2])] = &[
        (&["2 orders 3 User:app * 11 3", "3 order 3 User:app * 11 3"], "10.1.2.3", [false, true]),
        (&["3 orders 3 User:app * 11 3"], "10.1.2.3", [true; 2]),
        (&["3 orders 3 User:app * 10 3"], "10.1.2.3", [false; 2]),
        (&["3 ord 4 User:other * 11 3"], "10.1.2.3", [false; 2]),
        (&["3 * 3 User:* * 2 3"], "10.1.2.3", [true; 2]),
        (&["3 orders 3 User:app * 11 3", "3 o 4 User:* * 2 2"], "10.1.2.3", [false; 2]),
        (&["3 * 3 User:app 10.1.2.3 11 3"], "10.1.2.3", [true; 2]),
        (&["3 * 3 User:app 127.0.0.1 11 3"], "10.1.2.3", [false; 2]),
        (&["3 * 3 User:app 10.1.2.0/30 11 3"], "::ffff:10.1.2.3", [true; 2]),
        (&["3 * 3 User:app 10.1.2.0/31 11 3"], "10.1.2.3", [false; 2]),
        (&["3 * 3 User:app fd00:0:0:0:0:0:0:1 11 3"], "fd00::1", [true; 2]),
        (&["3 * 3 User:app fd00::/8 11 3"], "fd12::1", [true; 2]),
        (&["3 * 3 User:app 0.0.0.0/0 11 3"], "fd12::1", [false; 2]),
    ];
    for &(acls, address, expected) in cases {
        let allowed = [secured(&[]), secured(&[EVERYONE])].map(|mut h| {
            add(&mut h, acls);
            let response =
                Client { address, ..user("app") }.call(&mut h, &edits(32, "orders", &[]));
            response.responses[0].error_code == 0
        });
        assert_eq!(allowed, expected, "{acls:?}");
    }
}

#[test]
fn an_acl_matches_an_address_in_every_spelling_and_never_by_a_name() {
    const V4: &str = "10.0.0.1";
    const V6: &str = "2001:db8::7";
    let matching = [
        (V6, "2001:db8::7 2001:DB8:0::0:7 2001:0db8:0000:0000:0000:0000:0000:0007 2001:db8::00007"),
        (V6, "2001:db8::7%eth0 2001:db8::7%a_1.b-2 2001:db8::0.0.0.07 2001:00db8::/32"),
        (V4, "010.0.0.1 0010.00.000.00000001 ::ffff:10.0.0.1 ::FFFF:a00:1 ::ffff:010.0.0.1%1"),
        ("::ffff:10.0.0.1", "10.0.0.1 0:0:0:0:0:ffff:a00:1"),
        ("::a00:1", "::010.0.0.1"),
    ];
    let others = [
        (V6, "2001:db8::8 [2001:db8::7] 2001:db8::7% 2001:db8::7%%2 2001:db8:::7 2001:db8::+7"),
        (V4, "10.1 10.0.1 167772161 0xa.0.0.1 012.0.0.1 +10.0.0.1 10.0.0.1. 10.0.0.1%eth0"),
        (V4, "266.0.0.1 10..0.1 ::10.0.0.1 ::ffff:0010.000.000.001 ::ffff:10.1"),
        ("127.0.0.1", "localhost ::1"),
    ];
    for (cases, matches) in [(&matching[..], true), (&others[..], false)] {
        for &(address, hosts) in cases {
            let is_allowed = |acls: &[&str]| {
                let mut harness = secured(&[]);
                assert!(add(&mut harness, acls).iter().all(|result| result == "0"), "{acls:?}");
                let client = Client { address, ..user("app") };
                client.call(&mut harness, &edits(32, "g", &[])).responses[0].error_code == NONE
            };
            for host in hosts.split(' ') {
                let allowing = format!("3 g 3 User:app {host} 2 3");
                assert_eq!(is_allowed(&[&allowing]), matches, "ALLOW {host} for {address}");
                let denying = format!("3 g 3 User:app {host} 2 2");
                let is_denied = !is_allowed(&["3 g 3 User:app * 2 3", &denying]);
                assert_eq!(is_denied, matches, "DENY {host} for {address}");
            }
        }
    }
}

#[test]
fn two_spellings_of_an_address_are_two_acls() {
    let mut harness = secured(&[]);
    add(&mut harness, ["3 g 3 User:app ::1 2 2", "3 g 3 User:app 0::01 2 2"]);
    let by_host = DeleteAclsFilter { host_filter: Some("::1".into()), ..filter(1, None) };
    remove(&mut harness, vec![by_host]);
    let state = harness.state();
    assert_eq!(Vec::from_iter(state.acls().iter().map(|acl| &acl.host)), ["0::01"]);
}

#[test]
fn only_committed_acls_count_and_a_denial_implies_no_other() {
    let mut h = secured(&[]);
    let acls = ["4 kafka-cluster 3 User:app * 2 3", "4 kafka-cluster 3 User:app * 7 2"];
    let codes =
        |h: &Harness| [ApiKey::DescribeQuorum, ApiKey::AlterQuorum].map(|api| admit(h, "app", api));
    h.send(&addition(["2 t 3 User:app * 2 3"]));
    h.send(&addition(acls));
    h.run();
    h.commit_first(1);
    assert_eq!(codes(&h), [CLUSTER_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED]);
    h.failover();
    assert_eq!(codes(&h), [CLUSTER_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED]);
    add(&mut h, acls);
    assert_eq!(codes(&h), [0, CLUSTER_AUTHORIZATION_FAILED]);
    remove(&mut h, vec![filter(1, None)]);
    assert_eq!(codes(&h), [CLUSTER_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED]);
}

#[test]
fn only_super_users_are_allowed_while_the_acls_are_unknown() {
    let mut h = Harness::start(formatted(FEATURES, secured_config(&[EVERYONE])), 8 << 20);
    let codes = |h: &Harness| ["root", "app"].map(|name| admit(h, name, ApiKey::Vote));
    h.depose();
    h.append(&[bootstrap::feature_level("metadata.version", 33).unwrap()]);
    h.commit();
    assert_eq!(codes(&h), [0, UNKNOWN_SERVER_ERROR]);
    assert!(logs::take().contains("super.users"));
    h.host.caught_up();
    assert_eq!(codes(&h), [0, 0]);
    h.append(&[Bytes::from_static(b"not a record")]);
    h.commit();
    assert_eq!(codes(&h), [0, UNKNOWN_SERVER_ERROR]);
}

#[test]
fn denials_are_logged_within_limits() {
    let (mut h, request) = (secured(&[]), edits(2, "a\nb", &[]));
    for _ in 0..3 {
        Client { address: "10.1.2.3", ..user("x\ny") }.call(&mut h, &request);
    }
    let log = logs::take();
    assert_eq!(log.lines().count(), 1, "{log}");
    for part in [r#"principal="User:x\ny" address=10.1.2.3"#, "ALTER_CONFIGS", r"Topic:a\nb"] {
        assert!(log.contains(part), "{log}");
    }
    for n in 0..150 {
        user(&n.to_string()).call(&mut h, &request);
    }
    assert_eq!(logs::take().lines().count(), 99);
    h.advance(Duration::from_secs(60));
    user("0").call(&mut h, &request);
    assert!(logs::take().contains("suppressed=51"));
}

/// A scan would take about a thousand times as long with the larger set.
#[test]
#[ignore = "slow; the gate runs it"]
fn a_decision_does_not_scan_the_acls() {
    let [few, many] = [100u128, 100_000].map(|count| {
        let mut h = secured(&[]);
        let records = (0..count).map(|n| {
            let (resource_name, pattern_type) = match n % 2 {
                0 => ("kafka-cluster".to_owned(), 3),
                _ => (format!("kafka-{n}"), 4),
            };
            let record = MetadataRecord::AccessControlEntry(AccessControlEntryRecord {
                id: Uuid(n.to_be_bytes()),
                resource_type: 4,
                resource_name,
                pattern_type,
                principal: format!("User:{n}"),
                host: "*".into(),
                operation: 9,
                permission_type: 3,
                ..Default::default()
            });
            record.encode(0).unwrap()
        });
        let batch = h.append(&records.collect::<Vec<_>>()).clone();
        h.host.apply(&batch);
        let times = (0..200).map(|_| {
            let start = Instant::now();
            assert_eq!(admit(&h, "98", ApiKey::Fetch), 0);
            start.elapsed()
        });
        times.min().unwrap()
    });
    println!("{few:?} with 100 ACLs, {many:?} with 100,000");
    assert!(many < few * 30);
}

#[test]
fn topic_apis_are_authorized_per_topic() {
    let (mut h, app) = (secured(&[]), user("app"));
    let hidden = create(&mut h, topic("other", 1, 1)).topic_id;
    add(&mut h, [5, 6, 7].map(|operation| format!("2 app- 4 User:app * {operation} 3")));
    let names = ["app-1", "other"];

    let created = app.call(&mut h, &creation(names.map(|name| topic(name, 1, 1)))).topics;
    let codes = created.iter().map(|result| (result.error_code, result.topic_config_error_code));
    assert_eq!(
        codes.collect::<Vec<_>>(),
        [(0, TOPIC_AUTHORIZATION_FAILED), (TOPIC_AUTHORIZATION_FAILED, 0)]
    );

    let topics = names.map(|name| CreatePartitionsTopic {
        name: name.into(),
        count: 2,
        assignments: None,
        ..Default::default()
    });
    let request =
        CreatePartitionsRequest { topics: topics.into(), timeout_ms: 1000, ..Default::default() };
    let results = app.call(&mut h, &request).results;
    let code = |name| results.iter().find(|result| result.name == name).unwrap().error_code;
    assert_eq!(names.map(code), [0, TOPIC_AUTHORIZATION_FAILED]);

    // The response reveals neither the name of a topic nor whether it exists.
    for (name, id, code) in [
        (None, hidden, TOPIC_AUTHORIZATION_FAILED),
        (Some("none"), Uuid::ZERO, TOPIC_AUTHORIZATION_FAILED),
        (Some("app-1"), Uuid::ZERO, 0),
    ] {
        let result = app.call(&mut h, &deletion(&[(name, id)])).responses.remove(0);
        assert_eq!((result.name.as_deref(), result.error_code), (name, code));
    }
    assert_eq!(h.state().partition_count(), 1);
}
