//! Three controllers and a broker, configured and started as Strimzi 1.2 does it. The Java processes
//! use Strimzi's own classes. Only the hosts, ports and paths differ.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_core::alarms::AlarmKind;
use quorate_security::Settings;
use quorate_testkit::kafka::{SERVER, STORAGE};
use quorate_testkit::pki::{Authority, Leaf};
use quorate_testkit::{
    End, NodeSpec, Process, ProcessCluster, Release, SMALL_JVM, TIMEOUT, Tools, matching_lines,
    run, stdout_of, wait_for,
};
use quorate_wire::message::{DescribeConfigsRequest, DescribeConfigsResource};

use super::api_server::{ApiServer, NAMESPACE};
use crate::case::Stage;
use crate::markdown::Page;
use crate::round_trip::round_trip;
use crate::step::root;

const ARTIFACTS: [&str; 4] = [
    "org.slf4j:slf4j-simple:1.7.36",
    "io.strimzi:kafka-kubernetes-config-provider:1.2.2",
    "io.strimzi:kafka-quotas-plugin:0.4.0",
    "io.strimzi:kafka-oauth-server:0.17.1",
];
/// The name of the service account, and the subject of every node's certificate.
const KAFKA: &str = "my-cluster-kafka";
const TRUST: &str = "my-cluster-trustbundle";
const LISTENER: &str = "CONTROLPLANE-9090";
const BROKER: i32 = 4;
/// Runs the command of `kubectl exec` on this machine.
const KUBECTL: &str = "#!/bin/sh\nwhile [ \"$1\" != -- ]; do shift; done\nshift\nexec \"$@\"\n";
const DEFAULT_CONFIG: i8 = 5;

pub(super) fn check(stage: &Stage, release: &Release) -> Result<String> {
    let mut site = Site::new(stage, release)?;
    stage.step("the server accepts our manifest", || {
        site.api.apply(&super::manifest_file())?;
        let found = site.api.run("get service,poddisruptionbudget,statefulset --output=name")?;
        ensure!(found.lines().count() == 3, "{found}");
        Ok(found.trim().replace('\n', ", "))
    })?;
    stage.step("a forbidden or missing Secret", || {
        site.refuses("is forbidden")?;
        site.grant_secrets()?;
        site.refuses("does not exist")
    })?;
    site.api.set_secret(TRUST, &[("cluster-ca.crt", site.ca.pem())])?;
    (1..=BROKER).try_for_each(|id| site.issue(id, &["127.0.0.1"]))?;
    stage.step("three controllers serve a broker", || {
        site.start(&[1, 2, 3, BROKER], true)?;
        site.cluster.wait_for_broker(BROKER)?;
        round_trip(&site.tools(), "first", &["one", "two"]).map(|()| String::new())
    })?;
    for (count, how) in [(1, End::Terminate), (2, End::Kill), (3, End::Terminate)] {
        stage.step(&format!("restart {count} at once"), || {
            let leader = site.cluster.wait_for_voters()?.leader;
            let ids: Vec<_> = (0..count).map(|next| (leader - 1 + next) % 3 + 1).collect();
            site.restart(&ids, how, true)?;
            site.create_topic(&format!("after-{count}"))
        })?;
    }
    stage.step("DescribeConfigs, back to Java and forth", || site.compare_configs(3))?;
    stage.step("the manual's check", || site.run_documented("Check"))?;
    stage.step("the manual's backup", || site.run_documented("Back up"))?;
    stage.step("the manual's recovery", || site.recover())?;
    stage.step("a renewed Secret and token", || site.renew())?;
    stage.step("the API server fails", || {
        site.api.kill()?;
        for id in 1..=3 {
            site.cluster.wait_for_log(id, "the old content stays in use: cannot get the Secret")?;
            site.connect(id, "localhost")?;
        }
        site.create_topic("last")
    })?;
    ensure!(site.tools().consume("first", 2)? == ["one", "two"], "messages are lost");
    for node in site.cluster.controllers() {
        let leaks = matching_lines(&node.log(), |it| site.secrets.iter().any(|s| it.contains(s)))?;
        ensure!(leaks.is_empty(), "{} has logged a token or a key", node.name());
    }
    Ok("restarts, a renewal and an outage of the API server under a running broker".to_owned())
}

struct Site<'a> {
    release: &'a Release,
    cluster: ProcessCluster,
    api: ApiServer,
    ca: Authority,
    connector: Connector,
    /// The directory in which the commands of the manual run. It has `quorate` and `kubectl`.
    workstation: PathBuf,
    launcher: PathBuf,
    libs: PathBuf,
    /// The tokens, and a line of each private key.
    secrets: Vec<String>,
}

/// The value and the source of each config.
type Configs = BTreeMap<String, (Option<String>, i8)>;

impl<'a> Site<'a> {
    fn new(stage: &Stage, release: &'a Release) -> Result<Site<'a>> {
        let libs = Release::install_with(release.version(), "strimzi", &ARTIFACTS.map(Into::into))?;
        let api = ApiServer::start(&stage.dir.join("kubernetes"))?;
        api.run(&format!("create serviceaccount {KAFKA}"))?;
        let secrets = vec![api.mount_token(KAFKA)?];
        let builder = stage.builder().controllers(vec![NodeSpec::quorate(); 3]);
        let mut cluster = builder.static_voters(true).unformatted()?;
        cluster.add_broker(BROKER, NodeSpec::quorate())?;
        cluster.replace(BROKER, NodeSpec::java(release))?;
        fs::remove_dir_all(cluster.node(BROKER)?.data())?;
        let ca = Authority::new("cluster-ca")?;
        let operator = ca.issue("cluster-operator")?;
        let connector = Connector::new(&Settings::new([
            ("security.protocol", "SSL"),
            ("ssl.keystore.key", operator.key_pem()),
            ("ssl.keystore.certificate.chain", operator.chain_pem()),
            ("ssl.truststore.certificates", ca.pem()),
        ]))?;
        cluster.set_connector(connector.clone());
        let launcher = stage.dir.join("java");
        fs::copy(&stage.binary, &launcher)?;
        let workstation = stage.dir.join("workstation");
        fs::create_dir(&workstation)?;
        symlink(&stage.binary, workstation.join("quorate"))?;
        fs::write(workstation.join("kubectl"), KUBECTL)?;
        fs::set_permissions(workstation.join("kubectl"), fs::Permissions::from_mode(0o755))?;
        Ok(Site { release, cluster, api, ca, connector, workstation, launcher, libs, secrets })
    }

    /// All pods share one Role, which allows only `get` on their Secrets.
    fn grant_secrets(&self) -> Result<()> {
        let names = (1..=BROKER).map(pod).chain([TRUST.to_owned()]);
        let names: String = names.map(|name| format!(" --resource-name={name}")).collect();
        self.api.run(&format!("create role {KAFKA} --verb=get --resource=secrets{names}"))?;
        let account = format!("--serviceaccount={NAMESPACE}:{KAFKA}");
        self.api.run(&format!("create rolebinding {KAFKA} --role={KAFKA} {account}"))?;
        let user = format!("--as=system:serviceaccount:{NAMESPACE}:{KAFKA}");
        let question = format!("auth can-i get secrets/{TRUST} {user}");
        wait_for("the Role to apply", TIMEOUT, || Ok(self.api.run(&question).ok().map(drop)))
    }

    fn issue(&mut self, id: i32, hosts: &[&str]) -> Result<()> {
        let (identity, pod) = (self.ca.sign(&Leaf::new(KAFKA).hosts(hosts))?, pod(id));
        self.secrets.extend(identity.key_pem().lines().nth(2).map(str::to_owned));
        let [crt, key] = ["crt", "key"].map(|kind| format!("{pod}.{kind}"));
        self.api.set_secret(&pod, &[(&crt, identity.chain_pem()), (&key, identity.key_pem())])
    }

    /// Returns the file of a cluster with simple authorization, Strimzi's quotas, and the principal
    /// builder of an OAuth listener. The broker's own listener is plain, for Kafka's tools.
    fn properties(&self, id: i32) -> Result<String> {
        let (node, pod) = (self.cluster.node(id)?, pod(id));
        let (data, endpoint) = (node.data().display().to_string(), node.endpoint());
        let stores = |prefix: &str| {
            format!(
                "{prefix}.ssl.truststore.certificates=${{strimzisecrets:{NAMESPACE}/{TRUST}:cluster-ca.crt}}
{prefix}.ssl.truststore.type=PEM
{prefix}.ssl.keystore.certificate.chain=${{strimzisecrets:{NAMESPACE}/{pod}:{pod}.crt}}
{prefix}.ssl.keystore.key=${{strimzisecrets:{NAMESPACE}/{pod}:{pod}.key}}
{prefix}.ssl.keystore.type=PEM"
            )
        };
        let own = match id {
            BROKER => format!(
                "process.roles=broker
listener.security.protocol.map={LISTENER}:SSL,PLAIN-9092:PLAINTEXT
listeners=PLAIN-9092://{endpoint}
inter.broker.listener.name=PLAIN-9092
log.cleaner.dedupe.buffer.size=2097152"
            ),
            _ => format!(
                "process.roles=controller
listener.security.protocol.map={LISTENER}:SSL
listeners={LISTENER}://{endpoint}
advertised.listeners={LISTENER}://{endpoint}"
            ),
        };
        let listener = format!("listener.name.{}", LISTENER.to_lowercase());
        let quotas = "client.quota.callback.static";
        Ok(format!(
            "node.id={id}
{own}
controller.listener.names={LISTENER}
{voters}metadata.log.dir={data}
log.dirs={data}
{listener_stores}
{listener}.ssl.client.auth=required
sasl.enabled.mechanisms=
ssl.endpoint.identification.algorithm=HTTPS
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:CN={KAFKA};User:CN=cluster-operator;User:ANONYMOUS
client.quota.callback.class=io.strimzi.kafka.quotas.StaticQuotaCallback
{quotas}.kafka.admin.bootstrap.servers={broker}
{quotas}.kafka.admin.security.protocol=SSL
{quota_stores}
{quotas}.produce=10000000
{quotas}.excluded.principal.name.list=User:CN={KAFKA}
config.providers=strimzienv,strimzisecrets
config.providers.strimzienv.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.strimzienv.param.allowlist.pattern=.*
config.providers.strimzisecrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider
metric.reporters=org.apache.kafka.common.metrics.JmxReporter
principal.builder.class=io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder
min.insync.replicas=1
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
group.initial.rebalance.delay.ms=0
{SMALL_JVM}",
            voters = self.cluster.quorum_property(),
            broker = self.cluster.node(BROKER)?.endpoint(),
            listener_stores = stores(&listener),
            quota_stores = stores(&format!("{quotas}.kafka.admin")),
        ))
    }

    /// Returns a pod's command for a class: with the overlay image, `java` is the launcher.
    fn java(&self, is_overlay: bool, class: &str) -> Command {
        let mut java = Command::new(if is_overlay { &*self.launcher } else { "java".as_ref() });
        self.api.enter_pod(&mut java);
        java.args(["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"]);
        java.arg("-cp").arg(self.libs.join("*")).arg(class);
        java
    }

    fn refuses(&self, reason: &str) -> Result<String> {
        let config = self.cluster.node(1)?.config();
        fs::write(&config, self.properties(1)?)?;
        let output = run(self.java(true, SERVER).arg(config), TIMEOUT)?;
        let error = String::from_utf8(output.stderr)?;
        let expected = format!("the Secret {NAMESPACE}/{} {reason}", pod(1));
        ensure!(
            output.status.code() == Some(1) && error.matches(&expected).count() == 1,
            "{error}"
        );
        Ok(error)
    }

    /// Makes the calls of Strimzi's start script, and waits for the voters.
    fn start(&mut self, ids: &[i32], is_overlay: bool) -> Result<()> {
        for &id in ids {
            let node = self.cluster.node(id)?;
            fs::write(node.config(), self.properties(id)?)?;
            let mut format = self.java(is_overlay, STORAGE);
            format.args(["format", &format!("-t={}", self.cluster.cluster_id())]);
            format.arg(format!("-r={}", self.release.family()));
            stdout_of(format.arg(format!("-c={}", node.config().display())).arg("-g"))?;
            let state = node.log_dir().join("quorum-state");
            if state.exists() {
                fs::remove_file(state)?;
            }
        }
        for &id in ids {
            let mut server = self.java(is_overlay, SERVER);
            let node = self.cluster.node_mut(id)?;
            server.arg(node.config());
            node.start_with(|name, _, log| Process::start(name, &mut server, log))?;
        }
        for &id in ids.iter().filter(|&&id| is_overlay && id != BROKER) {
            // Only Quorate has this API. A repair must end before the next restart.
            wait_for(&format!("node {id} to vote"), TIMEOUT, || {
                self.cluster.check()?;
                let view =
                    self.connect(id, "127.0.0.1").and_then(|mut it| Ok(it.describe_replica()?));
                let view = view.ok().filter(|view| view.leader_id >= 0);
                let alarms = view.and_then(|view| view.diagnostics()).map(|it| it.alarms);
                let repair = AlarmKind::UnderRepair.code();
                Ok(alarms.filter(|all| all.iter().all(|it| it.code != repair)).map(drop))
            })?;
        }
        self.cluster.wait_for_voters().map(drop)
    }

    fn restart(&mut self, ids: &[i32], how: End, is_overlay: bool) -> Result<()> {
        for &id in ids {
            self.cluster.node_mut(id)?.take_process()?.end(how)?;
        }
        self.start(ids, is_overlay)
    }

    fn tools(&self) -> Tools {
        Tools::via_brokers(self.release, &self.cluster)
    }

    fn create_topic(&self, name: &str) -> Result<String> {
        // After a long outage, the broker is fenced until its next heartbeat.
        let line = format!("kafka-topics --create --if-not-exists --topic {name}");
        let created = wait_for(&line, TIMEOUT, || Ok(self.tools().succeeds(&line, &[]).ok()))?;
        Ok(created.trim().to_owned())
    }

    fn connect(&self, id: i32, host: &str) -> Result<BlockingConnection> {
        let endpoint = Endpoint::new(host, self.cluster.port(id)?);
        Ok(BlockingConnection::open(&self.connector, &endpoint, TIMEOUT)?)
    }

    /// Runs the manual's commands under a heading, with the file of node 1. Returns their first line.
    fn run_documented(&self, heading: &str) -> Result<String> {
        let page = Page::read(&root().join("docs/operating/strimzi.md"))?;
        let block = page.blocks.iter().find(|it| it.heading == heading && it.language == "sh");
        let script = &block.with_context(|| format!("no commands under {heading}"))?.text;
        let voters = self.cluster.controllers().map(|it| format!("{}@{}", it.id, it.endpoint()));
        let mut shell = Command::new("sh");
        self.api.enter_pod(&mut shell);
        shell.env("PATH", format!("{}:{}", self.workstation.display(), std::env::var("PATH")?));
        shell.env("VOTERS", Vec::from_iter(voters).join(",")).current_dir(&self.workstation);
        shell.args(["-ec", &script.replace("/tmp/strimzi.properties", "\"$0\"")]);
        let output = stdout_of(shell.arg(self.cluster.node(1)?.config()))?;
        Ok(output.lines().next().unwrap_or_default().to_owned())
    }

    /// Two controllers lose their volumes, and all pods are idle.
    fn recover(&mut self) -> Result<String> {
        self.cluster.kill_all();
        for id in [1, 2] {
            fs::remove_dir_all(self.cluster.node(id)?.data())?;
        }
        let hosts =
            self.cluster.nodes().map(|it| format!("{} {}", pod(it.id), it.config().display()));
        fs::write(self.workstation.join("hosts.txt"), Vec::from_iter(hosts).join("\n"))?;
        self.run_documented("Recover the quorum")?;
        self.start(&[1, 2, 3, BROKER], true)?;
        self.create_topic("recovered")
    }

    /// Only the new certificates are valid for `localhost`.
    fn renew(&mut self) -> Result<String> {
        // That invalidates the old token.
        let account = format!("serviceaccount {KAFKA}");
        self.api.run(&format!("delete {account}"))?;
        self.api.run(&format!("create {account}"))?;
        self.secrets.push(self.api.mount_token(KAFKA)?);
        for id in 1..=3 {
            ensure!(self.connect(id, "localhost").is_err(), "the old certificate has that name");
            self.issue(id, &["127.0.0.1", "localhost"])?;
        }
        for id in 1..=3 {
            wait_for("the new certificate", TIMEOUT, || Ok(self.connect(id, "localhost").ok()))?;
        }
        self.create_topic("renewed")
    }

    /// The operator compares the values with its file, and accepts other keys only as defaults. It
    /// does not restart a Java controller, so the same response gives it no reason to.
    fn compare_configs(&mut self, id: i32) -> Result<String> {
        let ours = self.describe_configs(id)?;
        self.restart(&[id], End::Terminate, false)?;
        let java = self.describe_configs(id)?;
        self.restart(&[id], End::Terminate, true)?;
        for (key, _) in self.properties(id)?.lines().filter_map(|line| line.split_once('=')) {
            ensure!(ours.contains_key(key), "the response lacks {key}");
        }
        let differences: Vec<_> = (ours.keys().chain(java.keys()))
            .map(|key| (key, ours.get(key), java.get(key)))
            .filter(|(_, ours, java)| ours != java)
            // Releases have different keys and defaults.
            .filter(|(_, a, b)| a.iter().chain(b).any(|(_, source)| *source != DEFAULT_CONFIG))
            .collect();
        ensure!(differences.is_empty(), "key, Quorate, Java: {differences:?}");
        let set = java.values().filter(|(_, source)| *source != DEFAULT_CONFIG).count();
        Ok(format!("{set} configs are set, with the same values and sources"))
    }

    fn describe_configs(&mut self, id: i32) -> Result<Configs> {
        let resource_name = id.to_string();
        let resource = DescribeConfigsResource {
            resource_type: 4,
            resource_name,
            configuration_keys: None,
            ..Default::default()
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        wait_for("a response with the cluster's dynamic configs", TIMEOUT, || {
            self.cluster.check()?;
            let response = self.connect(id, "127.0.0.1").and_then(|mut it| Ok(it.send(&request)?));
            let Ok(mut response) = response else { return Ok(None) };
            let configs = response.results.pop().context("no result")?.configs.into_iter();
            let configs: Configs =
                configs.map(|it| (it.name, (it.value, it.config_source))).collect();
            // The active controller writes this default when it enables eligible leader replicas.
            const DYNAMIC_DEFAULT: i8 = 3;
            let source = configs.get("min.insync.replicas").map(|(_, source)| *source);
            Ok((source == Some(DYNAMIC_DEFAULT)).then_some(configs))
        })
    }
}

fn pod(id: i32) -> String {
    format!("my-cluster-pool-{id}")
}
