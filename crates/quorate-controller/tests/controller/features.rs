//! UpdateFeatures, and the registrations that it depends on.

use quorate_core::NodeId;
use quorate_core::message::KRaftVersion;
use quorate_core::message::code::*;
use quorate_driver::service::{CallError, Service, ServiceInput};
use quorate_wire::message::*;
use quorate_wire::metadata::RegisterBrokerRecord;

use crate::controllers::registration;
use crate::fixtures::*;
use crate::forwarding::relay;
use crate::harness::*;

const METADATA: &str = "metadata.version";
const KRAFT: &str = "kraft.version";
const GROUP: &str = "group.version";
const ELR: &str = "eligible.leader.replicas.version";

fn at(level: i16) -> Harness {
    Harness::with(&[(METADATA, level)], |_| {})
}

fn supporting(name: &str, max_supported_version: i16) -> Vec<RegisteredFeature> {
    vec![RegisteredFeature { name: name.into(), max_supported_version, ..Default::default() }]
}

fn register_other(h: &mut Harness, highest: i16) {
    let features = supporting(METADATA, highest);
    let request = ControllerRegistrationRequest { features, ..registration(OTHER_NODE, "A") };
    assert_eq!(h.call(&request).error_code, 0);
}

#[track_caller]
fn accepts(h: &mut Harness, upgrade_type: i8, levels: &[(&str, i16)]) {
    let response = h.call(&feature_update(upgrade_type, levels));
    assert_eq!((response.error_code, response.error_message), (0, None));
    assert!(levels.iter().all(|&(name, level)| h.state().feature_level(name) == level));
}

#[track_caller]
fn refuses(h: &mut Harness, upgrade_type: i8, levels: &[(&str, i16)], ending: &str) {
    h.take_batches();
    let response = h.call(&feature_update(upgrade_type, levels));
    assert_eq!((response.error_code, h.take_records()), (INVALID_UPDATE_VERSION, vec![]));
    assert!(response.error_message.as_ref().unwrap().ends_with(ending), "{response:?}");
}

#[test]
fn one_invalid_feature_fails_the_whole_request() {
    let mut h = at(22);
    for (upgrade_type, level, ending) in [
        (0, (GROUP, 1), "does not support the given upgrade type."),
        (1, (GROUP, -1), "cannot be less than 0."),
        (1, (GROUP, 2), "Local controller 3000 only supports versions 0-1"),
        (1, ("x", 1), "Local controller 3000 does not support this feature."),
        (1, ("x", 0), "Feature x not found."),
        (1, (METADATA, 21), "either safe or unsafe downgrade."),
        (2, (GROUP, 1), "Can't downgrade to a newer version."),
        (1, (ELR, 1), "depends on metadata.version level 23"),
    ] {
        refuses(&mut h, upgrade_type, &[("share.version", 0), level], ending);
    }
    let dry_run = UpdateFeaturesRequest { validate_only: true, ..feature_update(1, &[(GROUP, 1)]) };
    assert_eq!(forward(&mut h, 1, &dry_run).results[0].feature, GROUP);
    assert_eq!(h.take_records(), []);
}

#[test]
fn a_metadata_downgrade_cannot_cross_a_format_change() {
    for (from, lowest) in [(10, 8), (22, 17), (29, 23), (31, 30), (33, 33)] {
        let mut h = at(from);
        refuses(&mut h, 2, &[(METADATA, lowest - 1)], "might delete metadata information.");
        refuses(&mut h, 3, &[(METADATA, lowest - 1)], "is not supported in this version.");
        accepts(&mut h, 2, &[(METADATA, lowest)]);
    }
}

#[test]
fn enabling_the_elr_gives_all_brokers_the_same_min_isr() {
    const KEY: &str = "min.insync.replicas";
    let mut h = Harness::with(&[(METADATA, 22)], |config| assert!(config.set(KEY, "2").unwrap()));
    h.inherit(&[broker_config("7", KEY, Some("3")), broker_config("8", "other", Some("3"))]);
    crate::logs::capture();
    crate::logs::take_audit();
    accepts(&mut h, 1, &[(ELR, 1), (METADATA, 23)]);
    let (audit, warnings) = (crate::logs::take_audit(), crate::logs::take());
    for line in [r#"broker="" key="min.insync.replicas" value="2""#, "deleting a broker config"] {
        assert!(audit.contains(line), "{audit}");
    }
    assert!(warnings.contains("overrides the brokers' files") && warnings.contains("previous=3"));
    assert_eq!(
        ["", "7"].map(|id| h.state().config(4, id, KEY).map(str::to_owned)),
        [Some("2".into()), None]
    );
    assert_eq!(take_types(&mut h), ["Config Config FeatureLevel FeatureLevel"]);
    accepts(&mut h, 2, &[(ELR, 0)]);
    accepts(&mut h, 1, &[(ELR, 1)]);
    assert_eq!(take_types(&mut h), ["FeatureLevel"; 2]);
}

#[test]
fn every_static_voter_must_register_once_the_cluster_supports_that() {
    let mut h = Harness::with(&[(METADATA, 14)], |config| {
        config.static_voters = vec![NodeId(NODE), NodeId(OTHER_NODE)];
    });
    accepts(&mut h, 1, &[(METADATA, 15)]);
    assert_eq!(take_types(&mut h), ["FeatureLevel", "RegisterController"]);
    let ending = "controller 3001 has not registered, and may not support this feature";
    refuses(&mut h, 1, &[(METADATA, 20)], ending);
    register_other(&mut h, 20);
    accepts(&mut h, 1, &[(METADATA, 20)]);
}

/// KAFKA-20295.
#[test]
fn a_stale_controller_registration_is_named_and_can_be_replaced_or_removed() {
    let unregister = |h: &mut Harness, controller_id| {
        let request = UnregisterControllerRequest { controller_id, ..Default::default() };
        forward(h, 0, &request).error_code
    };
    let mut h = at(20);
    register_other(&mut h, 20);
    refuses(&mut h, 1, &[(METADATA, 21)], "Controller 3001 only supports versions 0-20");
    assert_eq!(unregister(&mut h, OTHER_NODE), UNSUPPORTED_VERSION);
    register_other(&mut h, 33);
    accepts(&mut h, 1, &[(METADATA, 33)]);
    refuses(&mut h, 1, &[(GROUP, 1)], "Controller 3001 does not support this feature.");
    assert_eq!(
        [NODE, OTHER_NODE, OTHER_NODE].map(|id| unregister(&mut h, id)),
        [INVALID_REQUEST, 0, CONTROLLER_ID_NOT_REGISTERED]
    );
    accepts(&mut h, 1, &[(GROUP, 1)]);
}

/// KAFKA-20865.
#[test]
fn an_unregistered_voter_blocks_feature_updates_until_it_is_removed() {
    let mut h = at(33);
    h.host.push(ServiceInput::KRaftVersion(KRaftVersion(1)));
    h.host.push(ServiceInput::Voters(vec![NodeId(NODE), NodeId(OTHER_NODE)]));
    register_other(&mut h, 33);
    let request = UnregisterControllerRequest { controller_id: OTHER_NODE, ..Default::default() };
    assert_eq!(forward(&mut h, 0, &request).error_code, 0);
    let ending = "controller 3001 has not registered, and may not support this feature";
    refuses(&mut h, 1, &[(GROUP, 1)], ending);
    h.host.push(ServiceInput::Voters(vec![NodeId(NODE)]));
    accepts(&mut h, 1, &[(GROUP, 1)]);
}

#[test]
fn the_unstable_metadata_version_needs_its_setting() {
    refuses(&mut at(33), 1, &[(METADATA, 34)], "only supports versions 7-33");
    let mut h = Harness::with(&[(METADATA, 34)], |config| {
        assert!(config.set("unstable.feature.versions.enable", "true").unwrap());
    });
    assert_eq!(h.state().controller(NODE).unwrap().features[0].max_supported_version, 34);
    accepts(&mut h, 2, &[(METADATA, 33)]);
    accepts(&mut h, 1, &[(METADATA, 34)]);
}

#[test]
fn api_versions_lists_the_unstable_level_only_with_unstable_apis() {
    for (key, max) in
        [("unstable.api.versions.enable", 34), ("unstable.feature.versions.enable", 33)]
    {
        let h =
            Harness::with(&[(METADATA, 33)], |config| assert!(config.set(key, "true").unwrap()));
        assert_eq!(h.controller().features().supported[METADATA], 7..=max);
    }
}

#[test]
fn a_kraft_version_upgrade_needs_an_upgrade_request_and_the_support_of_every_broker() {
    let mut h = Harness::new();
    add_brokers(&mut h, [RegisterBrokerRecord { features: supporting(KRAFT, 1), ..broker(1) }]);
    refuses(&mut h, 2, &[(KRAFT, 1)], "Can't downgrade to a newer version.");
    refuses(&mut h, 1, &[(KRAFT, 1), (GROUP, 1)], "Broker 1 does not support this feature.");
    add_brokers(&mut h, [broker(2)]);
    refuses(&mut h, 1, &[(KRAFT, 1)], "Broker 2 does not support this feature.");
    h.host.push(ServiceInput::KRaftVersion(KRaftVersion(1)));
    refuses(&mut h, 3, &[(KRAFT, 0)], "Can't downgrade the version of this feature.");
}

#[test]
fn other_features_are_written_only_after_the_raft_layer_has_upgraded() {
    let (mut h, request) = (Harness::new(), feature_update(1, &[(GROUP, 1), (KRAFT, 1)]));
    let interrupted = h.send(&request);
    h.settle();
    h.failover();
    assert_eq!(h.response(&interrupted).unwrap().error_code, NOT_CONTROLLER);
    for (raft, code) in [
        (Err(CallError::NoLeader), NOT_CONTROLLER),
        (Ok(NOT_LEADER_OR_FOLLOWER), NOT_CONTROLLER),
        (Ok(INVALID_UPDATE_VERSION), INVALID_UPDATE_VERSION),
        (Ok(0), 0),
    ] {
        assert_eq!(h.take_records(), []);
        let raft =
            raft.map(|error_code| UpdateFeaturesResponse { error_code, ..Default::default() });
        assert_eq!(relay(&mut h, &request, raft).error_code, code);
    }
    assert_eq!(take_types(&mut h), ["FeatureLevel"]);
}

#[test]
fn a_higher_min_isr_in_the_brokers_files_is_found_before_and_after_the_upgrade() {
    use quorate_maintenance::min_isr::{Files, KEY, Lowered, lowered};
    let mut h = at(22);
    let range = |(name, levels): (&str, std::ops::RangeInclusive<i16>)| RegisteredFeature {
        name: name.into(),
        min_supported_version: *levels.start(),
        max_supported_version: *levels.end(),
        ..Default::default()
    };
    let features = quorate_metadata::features::supported_ranges().map(range).collect();
    add_brokers(&mut h, [RegisterBrokerRecord { features, ..broker(1) }]);
    let check = |h: &Harness, brokers| lowered(&h.state(), Files { brokers, controller: Some(1) });
    assert_eq!([check(&h, None), check(&h, Some(1))], [None, None]);
    assert_eq!(check(&h, Some(2)), Some(Lowered::ByUpgrade(1)));
    accepts(&mut h, 1, &[(ELR, 1), (METADATA, 23)]);
    assert_eq!(check(&h, Some(2)), Some(Lowered::Now(1)));
    h.inherit(&[broker_config("", KEY, Some("2"))]);
    assert_eq!(check(&h, Some(2)), None);
}
