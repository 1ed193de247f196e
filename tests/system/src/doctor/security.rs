//! Failures of TLS and of authorization, of the command, between nodes and of brokers.

use std::fs;

use anyhow::{Result, ensure};
use quorate_admin::{Connector, Endpoint, block_on};
use quorate_network::Client;
use quorate_security::Settings;
use quorate_testkit::kafka::Release;
use quorate_testkit::pki::Authority;
use quorate_testkit::{FakeBroker, NodeSpec, ProcessCluster, TIMEOUT, run, wait_for};
use quorate_wire::message::{AclCreation, CreateAclsRequest, FetchRequest};

use super::KAFKA;
use super::quorum::{Doctor, restart};
use crate::brokers::requests::create_topic;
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

fn connector(stage: &Stage, ca: &Authority, name: &str) -> Result<Connector> {
    let mut settings = ca.settings(&stage.dir, name)?;
    settings.push(("security.protocol".to_owned(), "SSL".to_owned()));
    Ok(Connector::new(&Settings::new(settings))?)
}

fn start(stage: &Stage, ca: &Authority) -> Result<ProcessCluster> {
    start_with(stage, ca, |_| String::new())
}

/// `own` returns more properties for a node.
fn start_with(stage: &Stage, ca: &Authority, own: fn(i32) -> String) -> Result<ProcessCluster> {
    let specs = (1..=3).map(|id| Ok(node(stage, ca, &format!("node-{id}"))?.properties(&own(id))));
    let builder = stage.with_pages().controllers(specs.collect::<Result<Vec<_>>>()?);
    let mut cluster = builder.properties(SECURED).format()?;
    cluster.set_connector(connector(stage, ca, "admin")?);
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

/// Starts a quorum in which only voter 3 lacks the brokers' principal, and finds that out.
fn start_with_gap<'a>(stage: &'a Stage, ca: &Authority) -> Result<(ProcessCluster, Doctor<'a>)> {
    let cluster = start_with(stage, ca, |id| {
        let broker = if id == 3 { "" } else { ";User:CN=broker" };
        // The long timeout keeps a busy machine from causing elections.
        format!("{SECURED}{broker}\ncontroller.quorum.fetch.timeout.ms=20000")
    })?;
    let mut doctor = stage.doctor(&cluster).with(&login(stage, ca, "admin")?);
    doctor.names(&[("settings-differ", 3)], &["differ in super.users (", "another on voter 3"])?;
    Ok((cluster, doctor))
}

fn transfer(stage: &Stage, ca: &Authority, cluster: &ProcessCluster, to: i32) -> Result<()> {
    let args = ["transfer", &format!("--to={to}"), &login(stage, ca, "admin")?];
    wait_for("the transfer", TIMEOUT, || {
        Ok(run(&mut cluster.quorum_command(&args), TIMEOUT)?.status.success().then_some(()))
    })
}

fn names_denial(doctor: &mut Doctor<'_>) -> Result<()> {
    let all = [("rejected-broker", 101), ("offline-partitions", -1), ("settings-differ", 3)];
    let texts = ["broker 101 is not authorized", "by User:CN=broker)", "2 of 2 (orders-0"];
    doctor.passing(&["fenced-broker"]).names(&all, &texts)?;
    doctor.describe_shows(0, &texts)
}

pub(super) fn denied_fake_broker(stage: &Stage) -> Result<()> {
    let ca = Authority::new("ca")?;
    let (cluster, mut doctor) = start_with_gap(stage, &ca)?;
    transfer(stage, &ca, &cluster, 3)?;
    let leader = Endpoint::new("127.0.0.1", cluster.port(3)?);
    let fetch = |connector: Connector, client_id: &str| {
        block_on(async {
            let mut client = Client::connect(&connector, &leader, client_id, TIMEOUT).await?;
            Ok(client.call(&FetchRequest::default()).await?.0.error_code)
        })
    };
    // Neither a denied tool nor a failed login is a finding.
    ensure!(fetch(connector(stage, &ca, "viewer")?, "tool")? != 0, "the tool is not denied");
    ensure!(fetch(Connector::plaintext(), "raft-client-101").is_err(), "plaintext is accepted");
    doctor.names(&[("settings-differ", 3)], &["Info: no broker is active", "does not use TLS"])?;

    let mut broker = FakeBroker::start(&cluster, 101)?;
    create_topic(&cluster, "orders", 2, &[101])?;
    broker.leave(true)?;
    fetch(connector(stage, &ca, "broker")?, "raft-client-101")?;
    names_denial(&mut doctor)
}

pub(super) fn denied_broker(stage: &Stage) -> Result<()> {
    let ca = Authority::new("ca")?;
    let (mut cluster, mut doctor) = start_with_gap(stage, &ca)?;
    transfer(stage, &ca, &cluster, 1)?;
    // Voter 3 would deny the broker's search for the leader too.
    let lines = format!(
        "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT\n\
         controller.quorum.bootstrap.servers={}\n{}",
        cluster.node(1)?.endpoint(),
        identity(stage, &ca, "broker")?
    );
    let spec = NodeSpec::broker(&Release::installed(KAFKA)?, 1).properties(&lines);
    cluster.launch_brokers(&[101], &spec)?;
    create_topic(&cluster, "orders", 2, &[101])?;
    doctor.names(&[("settings-differ", 3)], &[])?;
    transfer(stage, &ca, &cluster, 3)?;
    names_denial(&mut doctor)
}
