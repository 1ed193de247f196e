//! Replaces three dedicated controllers one at a time, keeping their files.
//!
//! Each implementation creates a set of entities and writes a snapshot, from which the other starts.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs;
use quorate_testkit::{
    End, NodeSpec, ProcessCluster, Release, TIMEOUT, free_port, stdout_of, wait_for,
};
use quorate_wire::metadata::MetadataRecord;
use serde_json::{Value, json};

use super::view::View;
use super::{AUTHORIZER, Quorum, finish, migrate_check, wait_until_healthy};
use crate::brokers::KafkaCluster;
use crate::brokers::clients::Clients;
use crate::case::Stage;
use crate::interop::audit;
use crate::step::step;

const CONTROLLERS: [i32; 3] = [1, 2, 3];
/// The broker that the reassignments move away from.
const SOURCE: i32 = 11;
/// The broker that they move to. It stays down during the migration, so they cannot complete.
const TARGET: i32 = 14;
/// The ACLs of one user exceed this size.
const SNAPSHOTS: &str = "metadata.log.max.record.bytes.between.snapshots=12000\n";

/// Returns the number of messages that the clients exchanged.
pub(super) fn run(
    stage: &Stage,
    release: &Release,
    quorum: Quorum,
    brokers: &[i32],
) -> Result<usize> {
    let Stage { name: check, binary, .. } = stage;
    let java = NodeSpec::java(release);
    let builder = stage.builder().static_voters(quorum == Quorum::Static);
    let builder = builder.properties(AUTHORIZER).properties(SNAPSHOTS);
    let builder = builder.controllers(CONTROLLERS.map(|_| java.clone()));
    // The admin client of 3.9 sends few kinds of request directly to a controller.
    let clients = Release::install(release.version().max(VERSIONS[2]))?;
    let mut cluster = KafkaCluster::new(&clients, builder.start()?);
    // A Kafka 4.0.0 broker never finds the controller if it fetches the voter set from a first
    // leader that is deposed before it commits.
    cluster.wait_for_leader(0)?;
    let spec = NodeSpec::broker(release, brokers.len().try_into()?).properties(AUTHORIZER);
    // The other runs follow the runbook for `quorate run`.
    let uses_launcher = quorum == Quorum::Dynamic && release.version() == VERSIONS[0];
    let launched = |spec: NodeSpec| if uses_launcher { spec.through_launcher() } else { spec };
    let spec = launched(spec);
    let target_login = start_broker(&mut cluster, TARGET, &spec)?;
    let logins = brokers.iter().map(|&id| start_broker(&mut cluster, id, &spec));
    let login = logins.collect::<Result<Vec<_>>>()?.join(",");
    brokers.iter().chain(&[TARGET]).try_for_each(|&id| cluster.wait_for_broker(id))?;
    cluster.expect_stop(TARGET)?;
    cluster.end(TARGET, End::Terminate)?;
    let clients = cluster.start_clients("start-messages")?;

    let mut run = Run { binary, quorum, cluster, clients, login, names: Vec::new() };
    run.migrate(&format!("{check}, to Quorate"), "from-java", &launched(NodeSpec::quorate()))?;
    if uses_launcher {
        step(check, "the scripts' other calls", || check_script_calls(&mut run.cluster))?;
    }
    run.migrate(&format!("{check}, back to Java"), "from-quorate", &java)?;
    step(check, "complete the reassignments", || run.restart_target(&target_login))?;
    step(check, "messages", || run.clients.verify_messages())?;
    let messages = run.clients.ledger.acknowledged.len();
    drop(run.clients);
    finish(check, &mut run.cluster)?;
    Ok(messages)
}

/// Checks that the start script gets Java's version, and that the stop script finds each controller.
fn check_script_calls(cluster: &mut ProcessCluster) -> Result<String> {
    let processes = stdout_of(Command::new("ps").arg("axww"))?;
    let servers =
        processes.lines().filter(|it| it.contains(" kafka.Kafka ") && it.contains("java"));
    for id in CONTROLLERS {
        let pid = cluster.process(id)?.id().to_string();
        let node = cluster.node(id)?;
        let line = servers.clone().find(|line| line.split_whitespace().next() == Some(&pid));
        let file = node.config().display().to_string();
        ensure!(line.is_some_and(|it| it.ends_with(&file)), "ps does not show controller {id}");
        let version = quorate_testkit::run(Command::new(node.launcher()).arg("-version"), TIMEOUT)?;
        ensure!(String::from_utf8_lossy(&version.stderr).contains(" version \""), "{version:?}");
    }
    Ok(String::new())
}

/// Starts a broker with an additional SCRAM listener, and returns that listener's address.
fn start_broker(cluster: &mut ProcessCluster, id: i32, spec: &NodeSpec) -> Result<String> {
    cluster.add_broker(id, spec.clone())?;
    let login = format!("127.0.0.1:{}", free_port()?);
    let listeners = format!(
        "listeners=PLAINTEXT://{},SASL_PLAINTEXT://{login}\n\
         listener.security.protocol.map=\
         CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\n\
         listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required;",
        cluster.node(id)?.endpoint()
    );
    cluster.replace(id, spec.clone().properties(&listeners))?;
    cluster.start(id)?;
    Ok(login)
}

struct Run<'a> {
    binary: &'a Path,
    quorum: Quorum,
    cluster: KafkaCluster,
    clients: Clients,
    /// The SCRAM listeners of the other brokers.
    login: String,
    /// Each name is that of a user and of a topic that is being reassigned.
    names: Vec<&'a str>,
}

impl<'a> Run<'a> {
    fn migrate(&mut self, check: &str, name: &'a str, to: &NodeSpec) -> Result<()> {
        step(check, "create entities", || self.populate(name))?;
        let before = self.view()?;
        wait_until_healthy(&mut self.cluster)?;
        let leader = self.cluster.wait_for_leader(0)?.leader;
        for id in CONTROLLERS.into_iter().filter(|&id| id != leader).chain([leader]) {
            step(check, &format!("replace controller {id}"), || {
                self.replace(id, to)?;
                before.compare(&self.view()?)
            })?;
        }
        Ok(())
    }

    fn populate(&mut self, name: &'a str) -> Result<String> {
        self.clients.execute(&format!("populate {name} {SOURCE} {TARGET}"))?;
        self.names.push(name);
        let mut entries = self.cluster.read_log()?.entries.iter();
        let last = entries.rfind(|it| matches!(it.record, MetadataRecord::AccessControlEntry(_)));
        let offset = last.context("the log has no ACL")?.offset;
        for node in self.cluster.controllers() {
            wait_for("a snapshot with the new entities", TIMEOUT, || {
                Ok(logs::latest_snapshot(&node.log_dir())?.filter(|it| it.id.offset.0 > offset))
            })?;
        }
        Ok(String::new())
    }

    fn replace(&mut self, id: i32, to: &NodeSpec) -> Result<()> {
        let node = self.cluster.node(id)?;
        if node.is_java() {
            let (is_ready, report) = migrate_check(self.binary, node, &[])?;
            let kind = format!("{:?}", self.quorum).to_lowercase();
            // Every migration changes the log, and what the JDK's tools see.
            let is_usual = |warning: &&Value| {
                let message = warning["message"].as_str().unwrap_or_default();
                message.starts_with("Quorate logs") || message.starts_with("jps")
            };
            let warnings = report["warnings"].as_array().into_iter().flatten();
            let others = Vec::from_iter(warnings.filter(|warning| !is_usual(warning)));
            let found = json!([report["quorum"], report["voters"], others]);
            ensure!(is_ready && found == json!([kind, CONTROLLERS, []]), "migrate check: {report}");
        }
        self.cluster.end(id, End::Terminate)?;
        // The two implementations log faults differently, so each gets its own file.
        audit::check_faults(self.cluster.node(id)?)?;
        self.cluster.rotate_output(id)?;
        self.cluster.restart_as(id, to.clone())?;

        // The new process has to fetch these writes before it counts as caught up.
        self.probe(&self.login.clone())?;
        wait_until_healthy(&mut self.cluster)?;
        self.clients.wait_for_traffic()?;
        self.cluster.check_fencings()
    }

    fn probe(&mut self, login: &str) -> Result<()> {
        self.names
            .iter()
            .try_for_each(|name| self.clients.execute(&format!("probe {name} {login}")))
    }

    fn view(&mut self) -> Result<View> {
        let expected = self.names.iter().flat_map(|name| {
            [
                format!("partition {name} 0 [{TARGET}, {SOURCE}]"),
                format!("reassignment {name}-0"),
                format!("user {name}"),
                format!("quota {{user={name}}}"),
                format!("broker acl User:{name}"),
                format!("controller acl User:{name}"),
                format!("broker config {name} retention.ms"),
                format!("controller config {name} retention.ms"),
            ]
        });
        let expected: Vec<String> = expected.collect();
        View::read(self.binary, &["--all"], &self.cluster, &mut self.clients, &expected)
    }

    /// Without its own metadata log, the broker loads a controller's snapshot. A login there tests
    /// the SCRAM keys, which no listing shows.
    fn restart_target(&mut self, login: &str) -> Result<String> {
        fs::remove_dir_all(self.cluster.node(TARGET)?.log_dir())?;
        self.cluster.start_brokers(&[TARGET])?;
        self.cluster.wait("the reassignments to complete", |history| {
            self.names.iter().all(|name| history.topic(name).iter().any(|p| p.replicas == [TARGET]))
        })?;
        self.probe(login)?;
        self.cluster.check_fencings()?;
        Ok(String::new())
    }
}
