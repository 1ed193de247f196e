//! Failures of TLS and of authorization, of the command and between nodes.

use std::fs;

use anyhow::Result;
use quorate_admin::{Connector, block_on};
use quorate_security::Settings;
use quorate_testkit::pki::Authority;
use quorate_testkit::{NodeSpec, ProcessCluster};
use quorate_wire::message::{AclCreation, CreateAclsRequest};

use super::quorum::restart;
use crate::case::Stage;

const SECURED: &str = "listener.security.protocol.map=CONTROLLER:SSL\nssl.client.auth=required\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
    super.users=User:CN=node-1;User:CN=node-2;User:CN=node-3;User:CN=admin";

/// Returns the settings of a new certificate for `name`.
fn identity(stage: &Stage, ca: &Authority, name: &str) -> Result<String> {
    let settings = ca.settings(&stage.dir, name)?;
    Ok(settings.iter().map(|(key, value)| format!("{key}={value}\n")).collect())
}

fn node(stage: &Stage, ca: &Authority, name: &str) -> Result<NodeSpec> {
    Ok(NodeSpec::quorate().properties(&identity(stage, ca, name)?))
}

/// Returns the argument that makes the command connect as `name`.
fn login(stage: &Stage, ca: &Authority, name: &str) -> Result<String> {
    let path = stage.dir.join(format!("{name}.properties"));
    fs::write(&path, identity(stage, ca, name)? + "security.protocol=SSL")?;
    Ok(format!("--command-config={}", path.display()))
}

fn start(stage: &Stage, ca: &Authority) -> Result<ProcessCluster> {
    let specs = (1..=3).map(|id| node(stage, ca, &format!("node-{id}")));
    let builder = stage.builder().controllers(specs.collect::<Result<Vec<_>>>()?);
    let mut cluster = builder.properties(SECURED).format()?;
    let mut settings = ca.settings(&stage.dir, "admin")?;
    settings.push(("security.protocol".to_owned(), "SSL".to_owned()));
    cluster.set_connector(Connector::new(&Settings::new(settings))?);
    cluster.start_controllers()?;
    cluster.wait_for_clean_start()?;
    Ok(cluster)
}

pub(super) fn client(stage: &Stage) -> Result<()> {
    let ca = Authority::new("ca")?;
    let cluster = start(stage, &ca)?;
    let mut doctor = stage.doctor(&cluster);
    doctor.names(&[("authentication-failed", -1)], &["uses TLS", "--command-config"])?;
    let mut stranger = doctor.with(&login(stage, &Authority::new("other")?, "stranger")?);
    stranger.names(&[("authentication-failed", -1)], &["TLS failed"])?;
    let mut viewer = doctor.with(&login(stage, &ca, "viewer")?);
    viewer.names(&[("authorization-failed", -1)], &["DESCRIBE on the cluster"])?;

    let allow_describe = AclCreation {
        resource_type: 4,
        resource_name: "kafka-cluster".to_owned(),
        resource_pattern_type: 3,
        principal: "User:CN=viewer".to_owned(),
        host: "*".to_owned(),
        operation: 8,
        permission_type: 3,
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![allow_describe], ..Default::default() };
    block_on(cluster.admin().send_to_controller_with(&request, |response| {
        response.results.iter().any(|result| result.error_code != 0)
    }))?;
    viewer.finds_nothing()?;
    viewer.with("--verify-logs").fails_with(&["CLUSTER_ACTION"])?;
    let mut admin = doctor.with(&login(stage, &ca, "admin")?).with("--verify-logs");
    admin.finds_nothing().map(drop)
}

pub(super) fn peers(stage: &Stage) -> Result<()> {
    let ca = Authority::new("ca")?;
    let mut cluster = start(stage, &ca)?;
    let mut doctor = stage.doctor(&cluster).with(&login(stage, &ca, "admin")?);
    restart(&mut cluster, 3, node(stage, &ca, "no-super-user")?)?;
    doctor
        .names(&[("authorization-failed", 3)], &["denies the requests of node 3", "super.users"])?;
    restart(&mut cluster, 3, node(stage, &Authority::new("other")?, "node-3")?)?;
    doctor.names(&[("authentication-failed", 3)], &["with node 3", "TLS failed"])?;
    restart(&mut cluster, 3, node(stage, &ca, "node-3")?)?;
    doctor.finds_nothing().map(drop)
}
