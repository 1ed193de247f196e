//! `interop security`: Java and Quorate controllers share a secured quorum, with the same settings.
//!
//! Each case runs two Quorate controllers, one Java controller and a broker, with the authorizer.
//! Quorate leads first, and then Java. [`settings`] has what differs between the cases.

mod kdc;
pub(super) mod migrate;
mod settings;
mod stores;

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, ValueEnum};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_core::message::code::TOPIC_AUTHORIZATION_FAILED;
use quorate_server::load_connector;
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::logs;
use quorate_testkit::{
    Description, End, Node, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, Tools,
    free_port, matching_lines, run as output_of, stdout_of, wait_for,
};
use quorate_wire::message::{
    AclCreation, CreatableTopic, CreateAclsRequest, CreateDelegationTokenRequest,
    CreateTopicsRequest,
};

use self::settings::{SESSION, Setup};
use super::{audit, say_errors};
use crate::binary;
use crate::case::{self, name_of};

const CHECK: &str = "interop security";
const JAVA: i32 = 3;
const BROKER: i32 = 11;
const HOST: &str = "localhost";

#[derive(Args)]
pub(super) struct Options {
    /// The cases to run; by default all. `gssapi` needs Debian's krb5-kdc and krb5-admin-server,
    /// and builds the binary with that feature.
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    /// Only the case scram-sha-512, which also covers TLS, PLAIN and delegation tokens.
    #[arg(long, conflicts_with = "cases")]
    quick: bool,
    /// The Kafka release of the Java controller, the broker and the tool.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Case {
    /// SSL with encrypted PEM keys and principal mapping rules.
    Pem,
    /// SSL with PKCS12 stores.
    Pkcs12,
    /// SSL with JKS stores.
    Jks,
    /// SASL_PLAINTEXT with JAAS files.
    Plain,
    /// SASL_PLAINTEXT. Controllers use PLAIN; the broker and the tools use SCRAM.
    #[value(name = "scram-sha-256")]
    ScramSha256,
    /// The same over SASL_SSL.
    #[value(name = "scram-sha-512")]
    ScramSha512,
    /// SASL_SSL with an identity provider over HTTPS.
    Oauthbearer,
    /// SASL_PLAINTEXT with a KDC.
    Gssapi,
    /// SASL_SSL with JAAS files and JKS stores, for [`migrate`].
    #[value(skip)]
    PlainJks,
}

pub(super) fn cases(options: &Options) -> Vec<case::Case> {
    let cases = match &options.cases[..] {
        _ if options.quick => &[Case::ScramSha512],
        [] => Case::value_variants(),
        chosen => chosen,
    };
    let cases = cases.iter().map(|&case| {
        let name = format!("interop::security::{}", name_of(&case));
        let test = case::Case::with_kafka(&name, &options.version, move |stage, release| {
            Run::start(Setup::new(case, &stage.dir)?, release, &stage.binary, &stage.dir)?.check()
        });
        if case == Case::Gssapi { test.built_by(binary::gssapi) } else { test }
    });
    cases.collect()
}

struct Run<'a> {
    cluster: ProcessCluster,
    setup: Setup,
    connector: Connector,
    release: &'a Release,
    binary: &'a Path,
    /// The broker's listener with SCRAM, in the cases that have it.
    secure_broker: Option<String>,
}

impl<'a> Run<'a> {
    fn start(setup: Setup, release: &'a Release, binary: &'a Path, dir: &Path) -> Result<Self> {
        let (controller, mut broker) = (setup.server("controller")?, setup.server("broker")?);
        let ours = NodeSpec::quorate().args(&["--log", "info,quorate_network=debug"]);
        // Quorate formats every directory, which saves two JVMs.
        let builder = ProcessCluster::builder(binary, dir)
            .controllers([(); 3].map(|()| controller.apply(ours.clone())))
            .release(release)
            .format_args(setup.format_args());
        let mut cluster = builder.format()?;
        cluster.add_broker(BROKER, broker.apply(NodeSpec::quorate()))?;
        let logging = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.common.network.Selector=debug \
                       -Dorg.slf4j.simpleLogger.log.kafka.network.Processor=debug";
        let java = NodeSpec::java(release).properties(SMALL_JVM).kafka_opts(logging);
        cluster.replace(JAVA, controller.apply(java))?;
        let secure_broker =
            if setup.has_scram() { Some(format!("{HOST}:{}", free_port()?)) } else { None };
        if let Some(secure) = &secure_broker {
            broker.add_listener(&setup, &cluster.node(BROKER)?.endpoint(), secure);
        }
        cluster.replace(BROKER, broker.apply(NodeSpec::broker(release, 1)))?;

        let connector = load_connector(&setup.observer()?)?;
        cluster.set_connector(connector.clone());
        cluster.start_controllers()?;
        cluster.start(BROKER)?;
        Ok(Self { cluster, setup, connector, release, binary, secure_broker })
    }

    fn check(mut self) -> Result<String> {
        self.cluster.wait_for_broker(BROKER)?;
        let mut quorum = self.cluster.wait_for_voters()?;
        if quorum.leader == JAVA {
            quorum = self.cluster.elect(1)?;
        }
        self.allow_topics(quorum.leader)?;
        self.use_cluster("quorate", &quorum)?;
        self.use_kafka_tool(&quorum)?;
        if self.setup.has_sasl() {
            self.wait_for_renewals(quorum.leader, &["is_renewal=true", "User:broker"])?;
            self.wait_for_renewals(quorum.leader, &["is_renewal=true", "User:controller"])?;
            self.outlast_a_session(quorum.leader)?;
        }
        self.check_unchanged(&quorum)?;

        let quorum = self.cluster.elect(JAVA)?;
        self.cluster.wait_for_voters()?;
        self.use_cluster("java", &quorum)?;
        self.cluster.end(BROKER, End::Kill)?;
        if self.setup.has_sasl() {
            // Only Quorate's followers are left as Java's clients.
            self.wait_for_renewals(JAVA, &["[SocketServer", "Successfully re-authenticated"])?;
            self.outlast_a_session(JAVA)?;
        }
        self.check_unchanged(&quorum)?;

        logs::compare_committed(&mut self.cluster)?;
        self.cluster.kill_all();
        say_errors(CHECK, &self.cluster)?;
        for node in self.cluster.nodes() {
            audit::check_faults(node)?;
            check_sessions(node)?;
        }
        Ok(String::new())
    }

    fn connect(&self, id: i32) -> Result<BlockingConnection> {
        let connector = if id == BROKER { &Connector::plaintext() } else { &self.connector };
        let endpoint = Endpoint::new(HOST, self.cluster.port(id)?);
        Ok(BlockingConnection::open(connector, &endpoint, TIMEOUT)?)
    }

    /// Lets the broker's anonymous clients use topics that start with `allowed-`.
    fn allow_topics(&self, leader: i32) -> Result<()> {
        let (topic, prefixed, all, allow) = (2, 4, 2, 3);
        let acl = AclCreation {
            resource_type: topic,
            resource_name: "allowed-".to_owned(),
            resource_pattern_type: prefixed,
            principal: "User:ANONYMOUS".to_owned(),
            host: "*".to_owned(),
            operation: all,
            permission_type: allow,
            ..Default::default()
        };
        let request = CreateAclsRequest { creations: vec![acl], ..Default::default() };
        let response = self.connect(leader)?.send(&request)?;
        ensure!(response.results.iter().map(|r| r.error_code).eq([0]), "{response:?}");
        Ok(())
    }

    /// Creates a topic through the broker, and runs Quorate's command as two users.
    fn use_cluster(&mut self, leader_name: &str, quorum: &Description) -> Result<()> {
        let name = format!("allowed-{leader_name}");
        let topics = [name.as_str(), "forbidden"].map(|name| CreatableTopic {
            name: name.to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
        let request =
            CreateTopicsRequest { topics: topics.into(), timeout_ms: 60_000, ..Default::default() };
        let response = self.connect(BROKER)?.send(&request)?;
        let mut codes: Vec<_> = response.topics.iter().map(|t| (&*t.name, t.error_code)).collect();
        codes.sort_unstable();
        ensure!(codes == [(&*name, 0), ("forbidden", TOPIC_AUTHORIZATION_FAILED)], "{response:?}");
        let partition = self.cluster.node(BROKER)?.data().join(format!("{name}-0"));
        wait_for(&format!("the broker to learn of {name}"), TIMEOUT, || {
            self.cluster.check()?;
            Ok(partition.exists().then_some(()))
        })?;

        self.describe_as(&self.setup.tool("admin")?, quorum)?;
        let denied = self.describe_as(&self.setup.tool("stranger")?, quorum);
        let denied = denied.err().context("a user without ACLs has described the quorum")?;
        ensure!(denied.to_string().contains("AUTHORIZATION_FAILED"), "{denied}");
        if self.setup.has_scram() {
            self.describe_as(&self.delegation_token(quorum.leader)?, quorum)?;
        }
        if let Some(broker) = &self.secure_broker {
            let (mut plan, file) = (Command::new(self.binary), self.setup.tool("admin")?.file);
            plan.args(["rebalance", "--dry-run", "--json", "--bootstrap-server", broker]);
            plan.args(["--bootstrap-controller", &self.cluster.node(quorum.leader)?.endpoint()]);
            stdout_of(plan.arg("--command-config").arg(&file).arg("--broker-config").arg(&file))?;
        }
        Ok(())
    }

    fn describe_as(&self, tool: &settings::Tool, quorum: &Description) -> Result<()> {
        let mut command = Command::new(self.binary);
        command.env("KAFKA_OPTS", &tool.kafka_opts).args(["quorum", "describe", "--status"]);
        command.args(["--bootstrap-controller", &self.cluster.node(quorum.leader)?.endpoint()]);
        let output = output_of(command.arg("--command-config").arg(&tool.file), TIMEOUT)?;
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let words = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        let has_leader = words.contains(&format!("LeaderId: {} ", quorum.leader));
        ensure!(output.status.success() && has_leader, "{command:?} printed:\n{printed}");
        Ok(())
    }

    fn use_kafka_tool(&self, quorum: &Description) -> Result<()> {
        let mut users = vec![self.setup.tool("admin")?];
        if self.setup.has_scram() {
            users.push(self.delegation_token(quorum.leader)?);
        }
        for tool in users {
            let file = tool.file.display();
            let line = format!("kafka-metadata-quorum --command-config {file} describe --status");
            Tools::via_controllers(self.release, &self.cluster)
                .kafka_opts(&tool.kafka_opts)
                .succeeds(&line, &[&format!("LeaderId: {} ", quorum.leader)])?;
        }
        Ok(())
    }

    /// Creates a token for `admin`, and waits until the controllers can know of it.
    fn delegation_token(&self, leader: i32) -> Result<settings::Tool> {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: None,
            owner_principal_name: None,
            max_lifetime_ms: -1,
            ..Default::default()
        };
        let token = self.connect(leader)?.send(&request)?;
        ensure!(token.error_code == 0, "CreateDelegationToken: error {}", token.error_code);
        let tool = self.setup.token_tool(&token.token_id, &STANDARD.encode(&token.hmac))?;
        let connector = load_connector(&tool.file)?;
        for node in self.cluster.controllers() {
            let endpoint = Endpoint::new(HOST, node.port());
            wait_for(&format!("{} to accept a delegation token", node.name()), TIMEOUT, || {
                Ok(BlockingConnection::open(&connector, &endpoint, TIMEOUT).ok())
            })?;
        }
        Ok(tool)
    }

    /// Waits until node `id` logs two more lines that have all of `texts`.
    fn wait_for_renewals(&mut self, id: i32, texts: &[&str]) -> Result<()> {
        let log = self.cluster.node(id)?.log();
        let count = || matching_lines(&log, |line| texts.iter().all(|text| line.contains(text)));
        let before = count()?.len();
        wait_for(&format!("node {id} to log {texts:?}"), TIMEOUT, || {
            self.cluster.check()?;
            Ok((count()?.len() >= before + 2).then_some(()))
        })
    }

    /// Waits until one connection is served for longer than a session, which takes a renewal.
    fn outlast_a_session(&self, id: i32) -> Result<()> {
        let (mut connection, mut start) = (self.connect(id)?, Instant::now());
        wait_for(&format!("a connection to node {id} to outlast its session"), TIMEOUT, || {
            let is_over = start.elapsed() > SESSION + Duration::from_millis(500);
            if let Err(error) = connection.describe_quorum() {
                ensure!(start.elapsed() > SESSION / 2, "closed before any expiry: {error}");
                (connection, start) = (self.connect(id)?, Instant::now());
                return Ok(None);
            }
            Ok(is_over.then_some(()))
        })
    }

    fn check_unchanged(&mut self, before: &Description) -> Result<()> {
        let now = self.cluster.wait_for_voters()?;
        ensure!(now.epoch == before.epoch, "an election: {before:?} became {now:?}");
        Ok(())
    }
}

/// Fails if more than one session in ten has expired. A client renews 150 to 450 ms before the end
/// of [`SESSION`], so a request that a busy machine delays for longer is late with either server.
fn check_sessions(node: &Node) -> Result<()> {
    let expired = matching_lines(&node.log(), |line| {
        (line.contains("the SASL session of") && line.contains("has expired"))
            || line.contains("Disconnecting expired channel")
    })?;
    let renewed = matching_lines(&node.log(), |line| {
        line.contains("is_renewal=true")
            || line.contains("[SocketServer") && line.contains("Successfully re-authenticated")
    })?;
    let (name, renewed) = (node.name(), renewed.len());
    ensure!(expired.len() <= renewed.div_ceil(10), "{name}, after {renewed} renewals: {expired:?}");
    Ok(())
}
