//! Altering and describing configs.

use std::time::Duration;

use quorate_controller::Hooks;
use quorate_core::message::code::*;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord};

use super::*;
use crate::harness::hooked;

/// Parses `key=value` (set), `key!` (delete), `key+items`, `key-items` and `key?` (unknown).
pub(crate) fn edits(kind: i8, name: &str, edits: &[&str]) -> IncrementalAlterConfigsRequest {
    const SIGNS: &str = "=!+-?";
    let configs = edits.iter().map(|edit| {
        let (key, rest) = edit.split_at(edit.find(|c| SIGNS.contains(c)).unwrap());
        IncrementalAlterableConfig {
            name: key.into(),
            config_operation: SIGNS.find(&rest[..1]).unwrap().try_into().unwrap(),
            value: Some(rest[1..].into()),
            ..Default::default()
        }
    });
    let resource = IncrementalAlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: configs.collect(),
        ..Default::default()
    };
    IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

fn alter(h: &mut Harness, kind: i8, name: &str, list: &[&str]) -> String {
    let [result] = h.call(&edits(kind, name, list)).responses.try_into().unwrap();
    outcome(result.error_code, &result.error_message)
}

pub(super) fn query(resources: &[(i8, &str)]) -> DescribeConfigsRequest {
    let resources = resources.iter().map(|&(resource_type, name)| DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        ..Default::default()
    });
    let resources = resources.collect();
    DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() }
}

/// Returns a config's value, followed by the source and value of each synonym.
fn describe(h: &mut Harness, kind: i8, name: &str, key: &str) -> Option<String> {
    let configs = h.call(&query(&[(kind, name)])).results.remove(0).configs;
    let config = configs.into_iter().find(|config| config.name == key)?;
    let text = |value: Option<String>| value.unwrap_or("null".into());
    let synonyms = config.synonyms.into_iter().map(|s| format!(" {}:{}", s.source, text(s.value)));
    Some(text(config.value) + &synonyms.collect::<String>())
}

fn with_topic() -> Harness {
    let mut h = secured(&[("remote.log.storage.system.enable", "true")]);
    create(&mut h, configured("t", &[("flush.ms", "5")]));
    h.take_batches();
    h
}

#[test]
fn only_a_deletion_may_have_a_null_value() {
    let with_null = |list: &[&str]| {
        let mut request = edits(2, "t", list);
        request.resources[0].configs[0].value = None;
        request
    };
    let mut harness = with_topic();
    for list in [
        &["flush.ms="][..],
        &["flush.ms=", "flush.ms=6"],
        &["retention.ms=", "flush.ms=6"],
        &["cleanup.policy+"],
        &["cleanup.policy-"],
    ] {
        let [result] = harness.call(&with_null(list)).responses.try_into().unwrap();
        let refusal = outcome(result.error_code, &result.error_message);
        let key = list[0].trim_end_matches(['=', '+', '-']);
        assert_eq!(refusal, format!("42 Null value not supported for : {key}"));
    }
    assert_eq!(harness.take_records(), []);

    let mut mixed = with_null(&["flush.ms="]);
    mixed.resources.extend(edits(4, "", &["log.retention.ms=7"]).resources);
    let codes = harness.call(&mixed).responses.into_iter().map(|result| result.error_code);
    assert_eq!(Vec::from_iter(codes), [INVALID_REQUEST, NONE]);
    assert_eq!(harness.state().config(2, "t", "flush.ms"), Some("5"));
    assert_eq!(harness.state().config(4, "", "log.retention.ms"), Some("7"));

    assert_eq!(harness.call(&with_null(&["flush.ms!"])).responses[0].error_code, NONE);
    assert_eq!(harness.state().config(2, "t", "flush.ms"), None);
}

#[test]
fn a_null_value_in_the_legacy_api_is_like_an_omitted_key() {
    let mut harness = with_topic();
    let config = AlterableConfig { name: "flush.ms".into(), value: None, ..Default::default() };
    let resource = AlterConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
    assert_eq!(harness.call(&request).responses[0].error_code, NONE);
    assert_eq!(harness.state().config(2, "t", "flush.ms"), None);
}

#[test]
fn an_internal_config_is_described_as_it_was_written() {
    let mut h = cluster();
    for (key, shown) in
        [("share.assignor.offload.enable", "TRUE"), ("share.renew.acknowledge.enable", "true")]
    {
        assert_eq!(alter(&mut h, 32, "g", &[&format!("{key}=TRUE")]), "0");
        assert_starts(&describe(&mut h, 32, "g", key).unwrap(), shown);
    }
}

#[test]
fn groups_and_subscriptions_are_validated_as_by_kafka() {
    let mut h = cluster();
    let lines = include_str!("../../../../../testdata/configs/4.4.0.tsv").lines();
    for (index, line) in lines.enumerate() {
        let [kind, key, value, expected] = line.split('\t').collect::<Vec<_>>().try_into().unwrap();
        let (name, edit) = (index.to_string(), format!("{key}={value}"));
        assert_eq!(alter(&mut h, kind.parse().unwrap(), &name, &[&edit]), expected, "{edit}");
    }
    let mut h = secured(&[("group.share.min.session.timeout.ms", "10")]);
    assert_eq!(alter(&mut h, 32, "g", &["share.session.timeout.ms=5001"]), "0");
    let result = alter(&mut h, 32, "g", &["share.heartbeat.interval.ms=5001"]);
    assert_starts(&result, "40 share.session.timeout.ms must be greater than");
}

#[test]
fn invalid_changes_write_nothing() {
    let mut h = with_topic();
    let long = format!("cleanup.policy+{}", "x".repeat(32_767));
    for (kind, name, edit, expected) in [
        (3, "t", "a=1", "35 Unknown resource type 3."),
        (2, "", "a=1", "42 Default topic"),
        (2, "a b", "a=1", "17 Topic name is invalid"),
        (2, "u", "a=1", "40 Unknown topic config name: a"),
        (2, "u", "flush.ms=1", "3 The topic 'u' does not exist."),
        (2, "t", "flush.ms+1", "40 Can't APPEND to key flush.ms"),
        (2, "t", "flush.ms?1", "42 Unknown operations type 4"),
        (2, "t", &long, "40 The configuration value cannot be added"),
        (4, "x", "a=1", "42 Unable to parse broker name"),
        (4, "-1", "a=1", "42 Invalid negative"),
        (4, "9", "a=1", "102 No node with id 9"),
        (4, "1", "min.insync.replicas=1", "40 Broker-level"),
        (4, "", "min.insync.replicas!", "40 Cluster-level"),
        (4, "", "min.insync.replicas=x", "40 Invalid value x"),
        (4, "1", "cordoned.log.dirs=/a", "40 When updating"),
        (8, "1", "root=INFO", "42 Unexpected node id"),
        (16, "m", "metrics-a", "40 Can't SUBTRACT"),
    ] {
        assert_starts(&alter(&mut h, kind, name, &[edit]), expected);
    }
    let mut request = edits(2, "t", &["flush.ms=1"]);
    request.validate_only = true;
    assert_eq!(h.call(&request).responses[0].error_code, 0);
    request.resources.extend_from_within(..);
    assert_eq!(h.call(&request).responses[0].error_code, INVALID_REQUEST);
    assert_eq!(h.take_records(), []);

    forward(&mut h, 1, &edits(4, "1", &["cordoned.log.dirs=/a,/b"]));
    assert_eq!(alter(&mut h, 4, "1", &["cordoned.log.dirs=/b"]), "0");
    assert_eq!(alter(&mut h, 2, "t", &["remote.storage.enable=true"]), "0");
    assert_starts(&alter(&mut h, 2, "t", &["remote.storage.enable!"]), "40 It is invalid to");
    h.depose();
    assert_starts(&alter(&mut h, 2, "t", &[]), "41");
}

#[test]
fn changes_write_kafkas_records() {
    let mut h = with_topic();
    for (edit, expected) in [("+compact,delete,", "delete,compact"), ("-delete,x", "compact")] {
        alter(&mut h, 2, "t", &[&format!("cleanup.policy{edit}")]);
        assert_eq!(h.state().config(2, "t", "cleanup.policy"), Some(expected));
    }
    h.take_batches();
    for (kind, name, repeated_records) in [(2, "t", 0), (4, "", 2)] {
        alter(&mut h, kind, name, &["min.insync.replicas=2"]);
        let records = h.take_records();
        assert!(matches!(&records[..], [_, MetadataRecord::ClearElr(r)] if r.topic_name == name));
        alter(&mut h, kind, name, &["min.insync.replicas=2"]);
        assert_eq!(h.take_records().len(), repeated_records);
    }
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: "t".into(), ..Default::default() };
    h.call(&AlterConfigsRequest { resources: vec![resource], ..Default::default() });
    assert_eq!(take_types(&mut h), ["Config Config Config ClearElr"]);
    assert_eq!(h.state().configs(2, "t").count(), 0);
}

#[test]
fn enabling_unclean_elections_takes_effect_at_the_next_periodic_check() {
    let mut h = secured(&[]);
    let topic_id = create(&mut h, assigned("t", &[(0, &[1, 2])])).topic_id;
    let mut record = h.state().topic_partitions(topic_id).next().unwrap().to_record();
    (record.leader, record.isr) = (-1, vec![1]);
    let mut lost = broker(1);
    lost.fenced = true;
    h.inherit(&[MetadataRecord::Partition(record), MetadataRecord::RegisterBroker(lost)]);
    assert_eq!(h.state().offline_partition_count(), 1);
    alter(&mut h, 2, "t", &["unclean.leader.election.enable=true"]);
    h.advance(Duration::from_secs(300));
    assert_eq!(h.state().offline_partition_count(), 0);
}

#[test]
fn a_standby_describes_values_with_their_sources_and_hides_secrets() {
    let mut h = Harness::with(FEATURES, |config| {
        config.set("log.retention.hours", "2").unwrap();
        config.set("delegation.token.secret.key", "hunter2").unwrap();
        config.report("ssl.key.password", "hunter2");
        config.report("num.io.threads", "3");
        assert!(!format!("{config:?}").contains("hunter2"));
    });
    add_brokers(&mut h, [broker(1)]);
    create(&mut h, configured("t", &[("retention.ms", " +5")]));
    let password = "listener.name.a.ssl.key.password";
    alter(&mut h, 4, "", &["log.retention.ms=7", "num.io.threads=x", "num.partitions=9"]);
    let own =
        [&format!("{password}=hunter2"), "custom=hunter2", "leader.replication.throttled.rate=8"];
    alter(&mut h, 4, "3000", &own);
    alter(&mut h, 32, "g", &["share.auto.offset.reset=earliest"]);
    h.depose();
    for (kind, name, key, expected) in [
        (2, "t", "retention.ms", Some("5 1:5 3:7 4:2 5:168")),
        (2, "t", "segment.ms", Some("604800000")),
        (2, "t", "internal.segment.bytes", None),
        (4, "", "log.retention.ms", Some("7 3:7")),
        (4, "", "num.partitions", None),
        (4, "3000", "num.io.threads", Some("3 4:3 5:8")),
        (4, "3000", "leader.replication.throttled.rate", Some("8 2:8")),
        (4, "3000", password, Some("null 2:null 4:null")),
        (4, "3000", "custom", Some("null 2:null")),
        (16, "m", "interval.ms", Some("300000")),
        (32, "g", "share.auto.offset.reset", Some("earliest 8:earliest 5:latest")),
        (32, "g", "streams.assignor.name", Some("sticky 5:sticky")),
    ] {
        assert_eq!(describe(&mut h, kind, name, key).as_deref(), expected, "{key}");
    }
    let results = h.call(&query(&[(2, "u"), (2, ""), (4, "1"), (8, ""), (32, "")])).results;
    assert_eq!(
        results.iter().map(|r| r.error_code).collect::<Vec<_>>(),
        [
            UNKNOWN_TOPIC_OR_PARTITION,
            INVALID_TOPIC_EXCEPTION,
            INVALID_REQUEST,
            INVALID_REQUEST,
            INVALID_REQUEST
        ]
    );
}

#[test]
fn a_small_request_cannot_take_much_memory() {
    let mut h = cluster();
    let keys: Vec<_> = (0..9000).map(|n| format!("{n}=")).collect();
    let keys: Vec<_> = keys.iter().map(String::as_str).collect();
    alter(&mut h, 16, "m", &[&format!("metrics={}", "x".repeat(30_000))]);
    let memory = allocation_counter::measure(|| {
        assert_starts(&alter(&mut h, 4, &format!("{:030000}", 1), &keys), "44");
        assert_eq!(h.call(&query(&[(16, "m"); 9000])).results[0].error_code, POLICY_VIOLATION);
    });
    assert!(memory.bytes_max < 48 << 20, "{memory:?}");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn a_long_value_counts_against_the_limit_even_if_its_description_is_short() {
    let mut h = with_topic();
    assert_eq!(alter(&mut h, 2, "t", &[&format!("flush.ms={:032767}", 5)]), "0");
    assert_starts(&describe(&mut h, 2, "t", "flush.ms").unwrap(), "5 ");
    assert_eq!(h.call(&query(&[(2, "t"); 1100])).results[0].error_code, POLICY_VIOLATION);
}

#[test]
fn long_defaults_are_not_copied_for_thousands_of_new_topics() {
    let mut h = with_topic();
    assert_eq!(alter(&mut h, 4, "", &[&format!("log.retention.ms={:032767}", 5)]), "0");
    h.take_batches();
    let request = creation((0..2000).map(|n| topic(&n.to_string(), 1, 1)));
    let memory = allocation_counter::measure(|| _ = h.call(&request));
    assert!(memory.bytes_max < 48 << 20, "{memory:?}");
    assert_eq!(
        (h.call(&request).topics[0].error_code, h.take_records()),
        (POLICY_VIOLATION, vec![])
    );
    assert_eq!(create(&mut h, topic("u", 1, 1)).error_code, 0);
}

#[test]
fn a_value_that_an_older_release_accepted_does_not_block_other_changes() {
    let mut h = with_topic();
    h.inherit(&[MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: "segment.bytes".into(),
        value: Some("100000".into()),
        ..Default::default()
    })]);
    assert_eq!(alter(&mut h, 2, "t", &["leader.replication.throttled.replicas=*"]), "0");
    assert_starts(&alter(&mut h, 2, "t", &["segment.bytes=100001"]), "40 Invalid value");
}

#[test]
fn a_standby_changes_its_log_levels_only_for_a_valid_resource() {
    struct Root(String);
    impl quorate_controller::Loggers for Root {
        fn levels(&self) -> std::collections::BTreeMap<String, String> {
            [("root".into(), self.0.clone())].into()
        }

        fn set_level(&mut self, _: &str, level: Option<&str>) {
            self.0 = level.unwrap().into();
        }
    }
    let hooks = Hooks { loggers: Some(Box::new(Root("INFO".into()))), ..Hooks::default() };
    let controller = hooked(FEATURES, config(), hooks);
    let mut h = Harness::start(controller, 8 << 20);
    for (edit, expected) in [
        ("root=WARN", "0"),
        ("root=warn", "40 Cannot set the log level"),
        ("other=WARN", "40 Logger other does not exist!"),
        ("root!", "42 Removing the log level"),
        ("root+WARN", "42 APPEND operation"),
    ] {
        assert_starts(&alter(&mut h, 8, "3000", &["root=TRACE", edit]), expected);
        assert_eq!(describe(&mut h, 8, "3000", "root").unwrap(), "WARN");
    }
}

#[test]
fn a_stored_key_that_kafka_4_removed_can_be_deleted_but_not_set() {
    const KEY: &str = "message.timestamp.difference.max.ms";
    let stored = [MetadataRecord::Config(ConfigRecord {
        resource_type: 2,
        resource_name: "t".into(),
        name: KEY.into(),
        value: Some("5".into()),
        ..Default::default()
    })];
    let mut h = with_topic();
    h.inherit(&stored);
    for value in [5, 6] {
        assert_starts(&alter(&mut h, 2, "t", &[&format!("{KEY}={value}")]), "40 Unknown topic");
    }
    assert_eq!(alter(&mut h, 2, "t", &["flush.ms=6"]), "0");
    assert_eq!(h.state().config(2, "t", KEY), Some("5"));
    assert_eq!(alter(&mut h, 2, "t", &[&format!("{KEY}!")]), "0");
    assert_eq!(h.state().config(2, "t", KEY), None);

    h.inherit(&stored);
    let resource =
        AlterConfigsResource { resource_type: 2, resource_name: "t".into(), ..Default::default() };
    h.call(&AlterConfigsRequest { resources: vec![resource], ..Default::default() });
    assert_eq!(h.state().configs(2, "t").count(), 0);
}
