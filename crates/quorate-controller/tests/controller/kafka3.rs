//! A cluster whose brokers run Kafka 3.9.

use quorate_core::message::code::*;
use quorate_wire::message::RegisteredFeature;
use quorate_wire::metadata::*;

use crate::admin::configs::edits;
use crate::fixtures::*;
use crate::harness::*;

fn supporting(id: i32, max_supported_version: i16) -> RegisterBrokerRecord {
    let name = "metadata.version".into();
    RegisterBrokerRecord {
        features: vec![RegisteredFeature { name, max_supported_version, ..Default::default() }],
        ..broker(id)
    }
}

fn old_cluster() -> Harness {
    let mut h = Harness::with(&[("metadata.version", 21)], |_| ());
    add_brokers(&mut h, [supporting(1, 21)]);
    h
}

#[test]
fn removed_configs_are_accepted_until_a_newer_broker_registers() {
    for (name, valid, invalid) in [
        ("segment.bytes", ["14", "1048575"], "13"),
        ("message.format.version", ["2.8-IV1", "0.10.2.1"], "2.9"),
        ("message.format.version", ["3.9", "0.9.0"], "2.8-IV2"),
        ("message.downconversion.enable", ["false", "true"], "no"),
        ("message.timestamp.difference.max.ms", ["0", "1000"], "-1"),
    ] {
        let mut h = old_cluster();
        let alter =
            |h: &mut Harness, edit: &str| h.call(&edits(2, "t", &[edit])).responses[0].error_code;
        assert_eq!(create(&mut h, configured("t", &[(name, invalid)])).error_code, INVALID_CONFIG);
        assert_eq!(create(&mut h, configured("t", &[(name, valid[0])])).error_code, 0, "{name}");
        assert_eq!(alter(&mut h, &format!("{name}={}", valid[1])), 0);
        assert_eq!(h.state().config(2, "t", name), Some(valid[1]));

        add_brokers(&mut h, [RegisterBrokerRecord { fenced: true, ..supporting(2, 25) }]);
        assert_eq!(alter(&mut h, &format!("{name}={}", valid[0])), INVALID_CONFIG);
        assert_eq!((alter(&mut h, "retention.ms=1"), alter(&mut h, &format!("{name}!"))), (0, 0));
    }
}

#[test]
fn removed_versions_of_the_topic_requests_are_forwarded() {
    let mut h = old_cluster();
    let send = |h: &mut Harness, key, version, body: &[u8]| {
        let response =
            h.call(&envelope_of([&[0, key, 0, version, 0, 0, 0, 7, 0, 0], body].concat().into()));
        (response.error_code, response.response_data.unwrap_or_default().to_vec())
    };
    let creation = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\x01\0\0\0\0\0\0\0\0\0\0\x10\0";
    let result = |rest: &[u8]| (0, [b"\0\0\0\x07\0\0\0\x01\0\x01t", rest].concat());
    assert_eq!(send(&mut h, 19, 1, &[&creation[..], &[1]].concat()), result(b"\0\0\xff\xff"));
    assert_eq!(send(&mut h, 19, 0, creation), result(&[0, 0]));
    assert_eq!(send(&mut h, 19, 0, creation), result(&TOPIC_ALREADY_EXISTS.to_be_bytes()));
    assert_eq!(send(&mut h, 20, 0, b"\0\0\0\x01\0\x01t\0\0\x10\0"), result(&[0, 0]));
    assert_eq!(take_types(&mut h), ["Topic Partition", "RemoveTopic"]);
    add_brokers(&mut h, [supporting(2, 25)]);
    assert_eq!(send(&mut h, 19, 0, creation).0, UNSUPPORTED_VERSION);
}

#[test]
fn a_leader_hands_over_while_the_cluster_depends_on_zookeeper() {
    for (zk_migration_state, is_enabled, is_migrating_zk_broker, level, expected) in [
        (1, "true", false, 21, UNKNOWN_SERVER_ERROR),
        (2, "true", false, 21, UNKNOWN_SERVER_ERROR),
        (1, "false", true, 21, UNKNOWN_SERVER_ERROR),
        (1, "false", false, 21, 0),
        (3, "true", false, 21, 0),
        // Kafka 4 ignores both the key and the state.
        (1, "true", false, 25, 0),
    ] {
        let mut h = Harness::with(&[("metadata.version", 21)], |it| {
            it.report("zookeeper.metadata.migration.enable", is_enabled)
        });
        assert_eq!(h.state().metadata_version().is_none(), is_enabled == "true");
        h.inherit(&[
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: "metadata.version".into(),
                feature_level: 21,
                ..Default::default()
            }),
            MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                is_migrating_zk_broker,
                ..supporting(1, level)
            }),
            MetadataRecord::ZkMigrationState(ZkMigrationStateRecord {
                zk_migration_state,
                ..Default::default()
            }),
        ]);
        assert_eq!(create(&mut h, topic("t", 1, 1)).error_code, expected);
    }
}
