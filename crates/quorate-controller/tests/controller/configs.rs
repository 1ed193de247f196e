//! Topic configs, compared with the results of Kafka 4.4.0, and the controller's own settings.

use quorate_core::message::code::*;
use quorate_wire::message::*;

use crate::fixtures::*;
use crate::harness::*;

/// Returns the lines of one kind that `TopicConfigs.java` printed.
fn kafka_rows<const N: usize>(kind: &str) -> Vec<[&'static str; N]> {
    let lines = include_str!("../../../../testdata/topic-configs/4.4.0.tsv").lines();
    let rows = lines.filter_map(|line| line.strip_prefix(kind)?.strip_prefix('\t'));
    let rows: Vec<_> =
        rows.map(|row| row.split('\t').collect::<Vec<_>>().try_into().unwrap()).collect();
    assert!(rows.len() > 20, "{kind}");
    rows
}

fn with_property(key: &str, value: &str) -> Harness {
    let mut h = Harness::with(&[("metadata.version", 33)], |config| {
        assert_eq!(config.set(key, value), Ok(true), "{key}");
    });
    add_brokers(&mut h, [broker(1)]);
    h
}

fn validate(h: &mut Harness, configs: &[(&str, &str)]) -> CreatableTopicResult {
    let request =
        CreateTopicsRequest { validate_only: true, ..creation([configured("t", configs)]) };
    h.call(&request).topics.remove(0)
}

fn effective(h: &mut Harness, configs: &[(&str, &str)], name: &str) -> (String, i8) {
    let mut entries = validate(h, configs).configs.unwrap().into_iter();
    let entry = entries.find(|entry| entry.name == name).unwrap();
    (entry.value.unwrap(), entry.config_source)
}

#[test]
fn validation_equals_kafkas() {
    for (kind, remote_storage) in [("local", "false"), ("remote", "true")] {
        let mut h = with_property("remote.log.storage.system.enable", remote_storage);
        for [configs, expected] in kafka_rows(kind) {
            let pairs: Vec<_> =
                configs.split(';').filter_map(|pair| pair.split_once('=')).collect();
            let result = validate(&mut h, &pairs);
            assert_eq!(result.error_message.as_deref().unwrap_or("ok"), expected, "{configs}");
            assert_eq!(result.error_code, if expected == "ok" { 0 } else { INVALID_CONFIG });
        }
    }
}

#[test]
fn defaults_and_synonyms_equal_kafkas() {
    let mut h = with_property("num.partitions", "1");
    let entries = validate(&mut h, &[]).configs.unwrap();
    assert!(entries.iter().all(|entry| entry.config_source == 5));
    let defaults = entries.iter().map(|entry| [entry.name.as_str(), entry.value.as_ref().unwrap()]);
    assert_eq!(defaults.collect::<Vec<_>>(), kafka_rows("default"));

    // In reverse, each synonym takes precedence over those that are set already.
    for [name, synonym, converted] in kafka_rows("synonym").into_iter().rev() {
        h.inherit(&[broker_config("", synonym, Some("1"))]);
        assert_eq!(effective(&mut h, &[], name), (converted.into(), 3), "{synonym}");
    }
}

#[test]
fn the_most_specific_source_wins() {
    let name = "retention.ms";
    let mut h = with_property("log.retention.hours", "-1");
    assert_eq!(effective(&mut h, &[], name), ("-1".into(), 4));
    for (resource, value, expected) in
        [("", "7", ("7", 3)), ("1", "8", ("7", 3)), ("3000", "9", ("9", 2))]
    {
        h.inherit(&[broker_config(resource, "log.retention.ms", Some(value))]);
        assert_eq!(effective(&mut h, &[], name), (expected.0.into(), expected.1));
    }
    assert_eq!(effective(&mut h, &[(name, "10")], name), ("10".into(), 1));
}

#[test]
fn an_invalid_property_is_named_and_changes_nothing() {
    let mut changed = config();
    assert_eq!(changed.set("listeners", "x"), Ok(false));
    for (key, value) in [
        ("broker.session.timeout.ms", "0"),
        ("metadata.max.idle.interval.ms", "-1"),
        ("default.replication.factor", "32768"),
        ("delete.topic.enable", "yes"),
        ("min.insync.replicas", "0"),
        ("log.retention.hours", "week"),
        ("create.topic.policy.class.name", "com.example.Policy"),
    ] {
        let error = changed.set(key, value).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains(value), "{error}");
    }
    assert_eq!(changed, config());
}

#[test]
fn new_topics_follow_dynamic_defaults_within_one_leadership() {
    let mut h = with_property("log.retention.ms", "1");
    let node = NODE.to_string();
    assert_eq!(effective(&mut h, &[], "retention.ms"), ("1".into(), 4));
    for (resource, value, expected) in [
        ("", Some("2"), ("2", 3)),
        ("", Some("3"), ("3", 3)),
        (&node, Some("4"), ("4", 2)),
        (&node, None, ("3", 3)),
        ("", None, ("1", 4)),
    ] {
        let config = IncrementalAlterableConfig {
            name: "log.retention.ms".into(),
            config_operation: i8::from(value.is_none()),
            value: value.map(String::from),
            ..Default::default()
        };
        let resources = vec![IncrementalAlterConfigsResource {
            resource_type: 4,
            resource_name: resource.into(),
            configs: vec![config],
            ..Default::default()
        }];
        let response = h.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() });
        assert_eq!(response.responses[0].error_code, 0);
        assert_eq!(effective(&mut h, &[], "retention.ms"), (expected.0.into(), expected.1));
    }
}
