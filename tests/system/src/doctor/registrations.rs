//! Nodes that registered with an old release, and never came back.

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_metadata::features::{KRAFT_VERSION, METADATA_VERSION, V4_0_IV3, supported_ranges};
use quorate_testkit::{ProcessCluster, TIMEOUT, closed_port, run};
use quorate_wire::Uuid;
use quorate_wire::message::{
    BrokerRegistrationRequest, ControllerRegistrationRequest, RegisteredFeature,
    RegisteredListener, UnregisterBrokerRequest,
};

use super::quorum::start;
use crate::case::Stage;

/// Returns the current features, with a lower limit for one.
pub(super) fn features(limited: &str, limit: i16) -> Vec<RegisteredFeature> {
    let features = supported_ranges().map(|(name, range)| RegisteredFeature {
        name: name.to_owned(),
        min_supported_version: *range.start(),
        max_supported_version: if name == limited { limit } else { *range.end() },
        ..Default::default()
    });
    features.collect()
}

fn listeners(name: &str) -> Vec<RegisteredListener> {
    let (name, host) = (name.to_owned(), "127.0.0.1".to_owned());
    vec![RegisteredListener { name, host, port: closed_port(), ..Default::default() }]
}

fn register_broker(
    cluster: &ProcessCluster,
    id: u8,
    features: Vec<RegisteredFeature>,
) -> Result<()> {
    let request = BrokerRegistrationRequest {
        broker_id: id.into(),
        cluster_id: cluster.cluster_id().to_owned(),
        incarnation_id: Uuid([id; 16]),
        listeners: listeners("PLAINTEXT"),
        features,
        log_dirs: vec![Uuid([id; 16])],
        ..Default::default()
    };
    let response = block_on(cluster.admin().send_to_controller(&request))?;
    ensure!(response.error_code == 0, "broker {id} cannot register: {response:?}");
    Ok(())
}

pub(super) fn stale(stage: &Stage) -> Result<()> {
    let cluster = start(stage.voters(3).static_voters(true).metadata_version("4.0"))?;
    let mut doctor = stage.doctor(&cluster);
    // This broker is absent too, but blocks nothing.
    register_broker(&cluster, 10, features("", 0))?;
    doctor.finds_nothing()?;

    register_broker(&cluster, 11, features(KRAFT_VERSION, 0))?;
    let texts = ["upgrade of kraft.version from 0 to 1", "quorate broker unregister 11"];
    doctor.names(&[("stale-registration", 11)], &texts)?;
    let upgrade = run(&mut cluster.quorum_command(&["upgrade", "--timeout=0"]), TIMEOUT)?;
    ensure!(!upgrade.status.success(), "broker 11 does not block the upgrade");
    let request = UnregisterBrokerRequest { broker_id: 11, ..Default::default() };
    block_on(cluster.admin().send_to_controller(&request))?;
    doctor.finds_nothing()?;
    cluster.run_quorum_command(&["upgrade"])?;

    let request = ControllerRegistrationRequest {
        controller_id: 9,
        incarnation_id: Uuid([9; 16]),
        listeners: listeners("CONTROLLER"),
        features: features(METADATA_VERSION, V4_0_IV3.level()),
        ..Default::default()
    };
    block_on(cluster.admin().send_to_controller(&request))?;
    let texts = ["controller 9 is not running", "metadata.version from 25", "node.id=9"];
    doctor.names(&[("stale-registration", 9)], &texts).map(drop)
}
