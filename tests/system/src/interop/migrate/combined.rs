//! Moves the quorum from one combined broker and controller to three Quorate nodes, and back.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::kafka::STORAGE;
use quorate_testkit::{
    End, Node, NodeSpec, ProcessCluster, Release, TIMEOUT, free_port, stdout_of, wait_for,
};

use super::view::View;
use super::{AUTHORIZER, finish, migrate_check, wait_until_healthy};
use crate::brokers::KafkaCluster;
use crate::brokers::clients::Clients;
use crate::case::Stage;

const OLD: i32 = 1;
const NEW: [i32; 3] = [2, 3, 4];

/// Returns the number of messages that the clients exchanged.
pub(super) fn run(stage: &Stage, release: &Release) -> Result<usize> {
    let binary = &stage.binary;
    let broker = NodeSpec::broker(release, 1);
    let builder = stage.builder().properties(AUTHORIZER).controllers([broker.clone()]);
    let mut cluster = builder.controllers(NEW.map(|_| NodeSpec::quorate())).unformatted()?;
    let (address, old) = (format!("127.0.0.1:{}", free_port()?), cluster.node(OLD)?.endpoint());
    let new: Vec<_> = cluster.controllers().skip(1).map(|node| node.endpoint()).collect();
    // Unless overridden, controller.quorum.bootstrap.servers lists the old and the new nodes.
    let combined = broker.clone().properties(&format!(
        "process.roles=broker,controller\nlisteners=PLAINTEXT://{address},CONTROLLER://{old}"
    ));
    let original = combined.clone().properties(&format!(
        "controller.quorum.bootstrap.servers=\ncontroller.quorum.voters={OLD}@{old}"
    ));
    let broker_only = broker.properties(&format!(
        "process.roles=broker\nlisteners=PLAINTEXT://{address}\n\
         controller.quorum.bootstrap.servers={}",
        new.join(",")
    ));

    cluster.replace(OLD, original)?;
    format(&cluster, OLD, release.java(STORAGE), &[])?;
    cluster.start(OLD)?;
    let clients = Clients::start(release, &stage.dir, &address)?;
    let mut run = Run { binary, cluster: KafkaCluster::new(release, cluster), clients };
    run.wait_for_broker()?;
    run.clients.execute("start-messages")?;
    run.clients.wait_for_traffic()?;
    run.clients.execute(&format!("populate kept {OLD} {OLD}"))?;

    check_readiness(binary, run.cluster.node(OLD)?)?;
    stage.step("make the quorum dynamic", || {
        run.cluster.run_quorum_command(&["upgrade"]).map(|_| String::new())
    })?;
    stage.step("start observers", || {
        for id in NEW {
            format(&run.cluster, id, Command::new(binary), &["--no-initial-controllers"])?;
            run.cluster.start(id)?;
        }
        Ok(String::new())
    })?;
    stage.step("list all controllers", || run.restart(&combined))?;
    let before = run.view()?;
    stage.step("move the quorum", || run.reassign(&NEW))?;
    wait_until_healthy(&mut run.cluster)?;
    stage.step("remove the controller role", || run.restart(&broker_only))?;
    stage.step("metadata", || before.compare(&run.view()?))?;

    stage.step("restore the controller role", || run.restart(&combined))?;
    stage.step("move the quorum back", || run.reassign(&[OLD]))?;
    NEW.into_iter().try_for_each(|id| run.cluster.end(id, End::Terminate))?;
    stage.step("metadata", || before.compare(&run.view()?))?;
    run.clients.execute(&format!("populate last {OLD} {OLD}"))?;
    stage.step("messages", || run.clients.verify_messages())?;
    run.cluster.check_fencings()?;
    let messages = run.clients.ledger.acknowledged.len();
    drop(run.clients);
    finish(&stage.name, &mut run.cluster)?;
    Ok(messages)
}

fn check_readiness(binary: &Path, node: &Node) -> Result<()> {
    let (is_ready, report) = migrate_check(binary, node, &[])?;
    let names_the_key = report["problems"].to_string().contains("process.roles");
    ensure!(!is_ready && names_the_key, "migrate check accepts combined mode: {report}");
    let listeners = format!("listeners=CONTROLLER://{}", node.endpoint());
    let overrides = ["process.roles=controller", &listeners, &format!("advertised.{listeners}")];
    let (is_ready, report) = migrate_check(binary, node, &overrides)?;
    ensure!(is_ready, "migrate check with {overrides:?}: {report}");
    Ok(())
}

fn format(cluster: &ProcessCluster, id: i32, mut tool: Command, flags: &[&str]) -> Result<()> {
    tool.args(["format", "--cluster-id", cluster.cluster_id(), "--config"]);
    stdout_of(tool.arg(cluster.node(id)?.config()).args(flags)).map(drop)
}

struct Run<'a> {
    binary: &'a Path,
    cluster: KafkaCluster,
    clients: Clients,
}

impl Run<'_> {
    fn restart(&mut self, spec: &NodeSpec) -> Result<String> {
        self.cluster.expect_stop(OLD)?;
        self.cluster.restart_as(OLD, spec.clone())?;
        self.wait_for_broker()?;
        self.clients.wait_for_traffic()?;
        Ok(String::new())
    }

    fn wait_for_broker(&mut self) -> Result<()> {
        let previous = self.cluster.stops.last().map(|stop| stop.epoch);
        self.cluster.wait("the broker to be unfenced", |history| {
            history.broker(OLD).is_ok_and(|broker| !broker.fenced && Some(broker.epoch) > previous)
        })
    }

    fn reassign(&mut self, target: &[i32]) -> Result<String> {
        let ids: Vec<_> = target.iter().map(i32::to_string).collect();
        self.cluster.run_quorum_command(&["reassign", "--target", &ids.join(",")])?;
        let now = wait_for("a leader among the new voters", TIMEOUT, || {
            Ok(self.cluster.describe()?.filter(|now| target.contains(&now.leader)))
        })?;
        ensure!(now.voters == target, "expected the voters {target:?}: {now:?}");
        self.clients.wait_for_traffic()?;
        Ok(format!("voters {target:?}"))
    }

    /// Omits the sections with voters and epochs, which the steps change.
    fn view(&mut self) -> Result<View> {
        let sections = ["features", "topics", "configs", "acls", "quotas", "users"];
        let expected = ["user kept", "broker acl", "controller acl"].map(str::to_owned);
        View::read(self.binary, &sections, &self.cluster, &mut self.clients, &expected)
    }
}
