//! Compares the JMX bridge with a Java controller, through Kafka's JmxTool and the real Jolokia
//! agent. Then it pauses and kills the bridge and the node.

use std::collections::BTreeMap;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, FakeBroker, NodeSpec, Process, ProcessCluster, Release, SMALL_JVM, Signal, TIMEOUT, Task,
    free_port, matching_lines, run, stdout_of, usage, wait_for,
};
use rustix::process::{Pid, kill_process};
use serde_json::Value;

use super::exporters::documented_gaps;
use super::quorum::get;
use crate::brokers::requests::create_topic;
use crate::case::{LONG_FETCH_TIMEOUT, Stage};
use crate::step::{root, succeed};

const JOLOKIA: &str = "2.6.0";
const PASSWORD: &str = "hunter2";
const ACTIVE: &str = "kafka.controller:type=KafkaController,name=ActiveControllerCount";
const OFFLINE: &str = "kafka.controller:type=KafkaController,name=OfflinePartitionsCount";

/// The MBeans that the bridge must have, by the start of their names.
const REQUIRED: [&str; 5] = [
    "kafka.controller:",
    "kafka.server:type=raft-",
    "kafka.server:type=MetadataLoader",
    "kafka.server:type=SnapshotEmitter",
    "kafka.server:type=node-metrics",
];

/// The types of each attribute, by `MBEAN ATTRIBUTE`.
type Listing = BTreeMap<String, String>;

/// The JMX port and the Jolokia agent of one node.
struct Ports {
    jmx: u16,
    jolokia: u16,
}

impl Ports {
    fn reserve() -> Result<Ports> {
        Ok(Ports { jmx: free_port()?, jolokia: free_port()? })
    }

    /// Returns an operator's options. The key store's password stands for any secret among them.
    fn options(&self, dir: &Path, agent: &Path) -> String {
        let Ports { jmx, jolokia } = self;
        let remote = "-Dcom.sun.management.jmxremote";
        format!(
            "{remote}.port={jmx} {remote}.rmi.port={jmx} {remote}.host=127.0.0.1 {remote}.ssl=false \
             {remote}.password.file={0}/passwords {remote}.access.file={0}/access \
             -Djava.rmi.server.hostname=127.0.0.1 -Djavax.net.ssl.keyStorePassword=it's\"{PASSWORD} \
             -javaagent:{1}=host=127.0.0.1,port={jolokia},discoveryEnabled=false",
            dir.display(),
            agent.display()
        )
    }

    fn url(&self) -> String {
        format!("service:jmx:rmi:///jndi/rmi://127.0.0.1:{}/jmxrmi", self.jmx)
    }

    fn list(&self, release: &Release) -> Result<Listing> {
        let mut java = release.jvm();
        java.arg(root().join("tests/system/src/monitoring/ListMBeans.java"));
        let text = stdout_of(java.args([&self.url(), "monitor", PASSWORD]))?;
        let pairs = text.lines().filter_map(|line| line.split_once('\t'));
        Ok(pairs.map(|(name, types)| (name.to_owned(), types.to_owned())).collect())
    }

    fn jmx_tool(&self, release: &Release, password: &str) -> Command {
        let mut tool = release.java("org.apache.kafka.tools.JmxTool");
        tool.args(["--jmx-url", &self.url(), "--jmx-auth-prop", &format!("monitor={password}")]);
        tool.args(["--object-name", ACTIVE, "--object-name", OFFLINE, "--one-time", "true"]);
        tool.args(["--report-format", "properties"]);
        tool
    }

    fn jolokia(&self, path: &str) -> Result<Value> {
        let (_, body) = get(&format!("http://127.0.0.1:{}/jolokia/read/{path}", self.jolokia))?;
        Ok(serde_json::from_str(&body)?)
    }

    /// Lists the JSON type of each attribute of the controller.
    fn list_with_jolokia(&self) -> Result<Listing> {
        let response = self.jolokia("kafka.controller:*")?;
        let mut listing = Listing::new();
        for (bean, attributes) in response["value"].as_object().context("no MBeans")? {
            for (attribute, value) in attributes.as_object().context("no attributes")? {
                let kind = if value.is_number() { "number".to_owned() } else { value.to_string() };
                listing.insert(format!("{bean} {attribute}"), kind);
            }
        }
        Ok(listing)
    }

    /// With `None`, waits until the agent responds that there is no such MBean.
    fn wait_for(&self, bean: &str, expected: Option<i64>) -> Result<()> {
        wait_for(&format!("{bean} to be {expected:?}"), TIMEOUT, || {
            let response = self.jolokia(&format!("{bean}/Value"));
            Ok(response.ok().filter(|response| response["value"].as_i64() == expected).map(drop))
        })
    }
}

/// Three launched controllers, each with a bridge.
struct Quorum {
    cluster: ProcessCluster,
    ports: BTreeMap<i32, Ports>,
    jar: PathBuf,
}

pub(super) fn check(stage: &Stage, release: &Release) -> Result<String> {
    let agent = prepare(&stage.dir, release)?;
    let jar = stage.dir.join("bridge.jar");
    succeed(Command::new(root().join("packaging/jmx-bridge/build.sh")).arg(&jar))?;
    let ports: BTreeMap<_, _> =
        (1..=3).map(|id| Ok((id, Ports::reserve()?))).collect::<Result<_>>()?;
    let launched = NodeSpec::quorate().through_launcher().properties(LONG_FETCH_TIMEOUT);
    let specs =
        ports.values().map(|ports| launched.clone().kafka_opts(&ports.options(&stage.dir, &agent)));
    let cluster = stage.within("quorate").builder().controllers(specs).format()?;
    let mut quorum = Quorum { cluster, ports, jar };
    stage.step("a port in use", || quorum.start_beside_a_used_port())?;
    let leader = quorum.cluster.wait_for_leader(0)?.leader;
    quorum.ports[&leader].wait_for(OFFLINE, Some(0))?;
    let broker = take_partitions_offline(&quorum.cluster, &quorum.ports[&leader])?;
    stage.step("names and types", || compare(stage, release, &agent, &quorum.ports[&leader]))?;
    broker.stop()?;
    stage.step("a paused and a killed bridge", || quorum.disturb_bridge(leader))?;
    stage.step("a paused node", || quorum.pause_node(leader % 3 + 1))?;
    stage.step("a killed node", || quorum.kill_node(leader))?;
    for node in quorum.cluster.nodes() {
        let leaks = matching_lines(&node.log(), |line| line.contains(PASSWORD))?;
        ensure!(leaks.is_empty(), "the log has a password: {leaks:?}");
    }
    Ok(format!("JmxTool and Jolokia {JOLOKIA} read the same as from Java"))
}

/// Checks an installed binary, which must find its bridge by itself.
pub fn check_installed(binary: &Path, dir: &Path, release: &Release) -> Result<()> {
    let agent = prepare(dir, release)?;
    let ports = Ports::reserve()?;
    let spec = NodeSpec::quorate().through_launcher().kafka_opts(&ports.options(dir, &agent));
    let mut cluster = ProcessCluster::builder(binary, dir).controllers([spec]).format()?;
    start(&mut cluster, 1, Path::new("true"))?;
    ports.wait_for(ACTIVE, Some(1))?;
    let values = stdout_of(&mut ports.jmx_tool(release, PASSWORD))?;
    ensure!(values.contains("ActiveControllerCount:Value=1"), "JmxTool printed {values}");
    cluster.end_all()
}

/// Writes the files of the JMX login, and returns Jolokia's jar.
fn prepare(dir: &Path, release: &Release) -> Result<PathBuf> {
    fs::create_dir_all(dir)?;
    fs::write(dir.join("access"), "monitor readonly\n")?;
    fs::write(dir.join("passwords"), format!("monitor {PASSWORD}\n"))?;
    // Java refuses a file that others can read, and rewrites one that is writable.
    fs::set_permissions(dir.join("passwords"), fs::Permissions::from_mode(0o400))?;
    let artifacts = [
        "org.slf4j:slf4j-simple:1.7.36".to_owned(),
        format!("org.jolokia:jolokia-agent-jvm:{JOLOKIA}:javaagent"),
    ];
    // Several cases can start at once.
    let lock = fs::File::open(release.libs())?;
    lock.lock()?;
    let libs = Release::install_with(release.version(), "jolokia", &artifacts)?;
    Ok(libs.join(format!("jolokia-agent-jvm-{JOLOKIA}-javaagent.jar")))
}

fn start(cluster: &mut ProcessCluster, id: i32, bridge: &Path) -> Result<()> {
    let launch = |name: &str, command: &mut Command, log: &Path| {
        Process::start(name, command.env("QUORATE_JMX_BRIDGE", bridge), log)
    };
    cluster.node_mut(id)?.start_with(launch).map(drop)
}

/// Fences the only broker of three partitions. Returns another broker, which stays.
fn take_partitions_offline(cluster: &ProcessCluster, ports: &Ports) -> Result<FakeBroker> {
    let broker = FakeBroker::start(cluster, 101)?;
    let mut fenced = FakeBroker::start(cluster, 102)?;
    create_topic(cluster, "offline", 3, &[102])?;
    Task::stop_all(fenced.heartbeats().take())?;
    fenced.leave(false)?;
    ports.wait_for(OFFLINE, Some(3))?;
    Ok(broker)
}

fn compare(stage: &Stage, release: &Release, agent: &Path, ours: &Ports) -> Result<String> {
    let java = Ports::reserve()?;
    let options = java.options(&stage.dir, agent);
    let spec = NodeSpec::java(release).properties(SMALL_JVM).kafka_opts(&options);
    let mut cluster =
        stage.within("java").builder().release(release).controllers([spec]).start()?;
    cluster.wait_for_leader(0)?;
    let broker = take_partitions_offline(&cluster, &java)?;

    let expected = java.list(release)?;
    let found = ours.list(release)?;
    let gaps = documented_gaps()?;
    let is_required = |name: &str| {
        let is_gap = gaps.iter().any(|gap| name.ends_with(&format!("raft-channel-metrics {gap}")));
        REQUIRED.iter().any(|start| name.starts_with(start)) && !is_gap
    };
    let missing = expected.keys().filter(|name| is_required(name) && !found.contains_key(*name));
    let different = found.iter().filter(|(name, types)| expected.get(*name) != Some(types));
    let different = different.map(|(name, types)| (name, types, expected.get(name)));
    let missing = Vec::from_iter(missing);
    let different = Vec::from_iter(different);
    ensure!(
        missing.is_empty() && different.is_empty(),
        "only Java has {missing:#?}; the bridge differs in {different:#?}"
    );
    let from_java = java.list_with_jolokia()?;
    let from_bridge = ours.list_with_jolokia()?;
    ensure!(from_java == from_bridge, "Jolokia reads {from_java:#?} and {from_bridge:#?}");

    for ports in [&java, ours] {
        let values = stdout_of(&mut ports.jmx_tool(release, PASSWORD))?;
        let expected = [format!("{ACTIVE}:Value=1"), format!("{OFFLINE}:Value=3")];
        ensure!(expected.iter().all(|line| values.contains(line)), "JmxTool printed {values}");
    }
    let refused = run(&mut ours.jmx_tool(release, "wrong"), TIMEOUT)?;
    let reason = String::from_utf8_lossy(&refused.stderr);
    ensure!(reason.contains("Authentication failed"), "a wrong password gave {refused:?}");
    broker.stop()?;
    Ok(format!("{} attributes over JMX, and {} through Jolokia", found.len(), from_bridge.len()))
}

impl Quorum {
    /// Java would not start at all.
    fn start_beside_a_used_port(&mut self) -> Result<String> {
        let other = TcpListener::bind(("127.0.0.1", self.ports[&1].jmx))?;
        for id in 1..=3 {
            start(&mut self.cluster, id, &self.jar)?;
        }
        self.cluster.wait_for_log(1, "the JMX bridge is not running")?;
        self.cluster.wait_for_log(1, "Address already in use")?;
        self.cluster.wait_for_voters()?;
        drop(other);
        self.ports[&1].wait_for(OFFLINE, Some(0))?;
        Ok(String::new())
    }

    /// Returns the process id of a node's latest bridge.
    fn bridge(&self, id: i32) -> Result<u32> {
        let log = self.cluster.node(id)?.log();
        let starts = matching_lines(&log, |line| line.contains("starting the JMX bridge"))?;
        let pid = starts.last().and_then(|line| line.split("pid=").nth(1));
        Ok(pid.context("no bridge has started")?.trim().parse()?)
    }

    fn signal_bridge(&self, id: i32, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.bridge(id)?.try_into()?).context("invalid process id")?;
        Ok(kill_process(pid, signal)?)
    }

    fn disturb_bridge(&mut self, leader: i32) -> Result<String> {
        let before = self.cluster.wait_for_voters()?;
        let bridge = self.bridge(leader)?;
        let resident_mib = usage::of(bridge)?.resident_kib >> 10;
        let command = fs::read_to_string(format!("/proc/{bridge}/cmdline"))?.to_lowercase();
        ensure!(!command.contains("kafka") && !command.contains(PASSWORD), "ps shows {command}");

        self.signal_bridge(leader, Signal::STOP)?;
        self.cluster.wait_for_log(leader, "the JMX bridge does not read its input")?;
        let broker = FakeBroker::start(&self.cluster, 103)?;
        create_topic(&self.cluster, "beside-a-paused-bridge", 1, &[103])?;
        self.signal_bridge(leader, Signal::CONT)?;
        self.cluster.wait_for_log(leader, "the JMX bridge reads its input again")?;
        self.ports[&leader].wait_for(ACTIVE, Some(1))?;

        self.signal_bridge(leader, Signal::KILL)?;
        self.cluster.wait_for_log(leader, "cause=signal: 9")?;
        self.ports[&leader].wait_for(ACTIVE, Some(1))?;
        broker.stop()?;
        let after = self.cluster.wait_for_voters()?;
        ensure!(after.epoch == before.epoch, "the bridge caused an election");
        Ok(format!("the bridge has {resident_mib} MiB with Jolokia"))
    }

    fn pause_node(&mut self, follower: i32) -> Result<String> {
        self.ports[&follower].wait_for(ACTIVE, Some(0))?;
        self.cluster.process(follower)?.signal(Signal::STOP)?;
        self.ports[&follower].wait_for(ACTIVE, None)?;
        self.cluster.process(follower)?.signal(Signal::CONT)?;
        self.ports[&follower].wait_for(ACTIVE, Some(0))?;
        Ok(String::new())
    }

    /// A paused bridge cannot notice the end of its input.
    fn kill_node(&mut self, leader: i32) -> Result<String> {
        let epoch = self.cluster.wait_for_voters()?.epoch;
        let status = format!("/proc/{}/status", self.bridge(leader)?);
        self.signal_bridge(leader, Signal::STOP)?;
        self.cluster.end(leader, End::Kill)?;
        let Ports { jmx, jolokia } = self.ports[&leader];
        wait_for("the end of the bridge", TIMEOUT, || {
            let is_alive = fs::read_to_string(&status).is_ok_and(|text| !text.contains("zombie"));
            let is_open = |port| TcpStream::connect(("127.0.0.1", port)).is_ok();
            Ok((!is_alive && !is_open(jmx) && !is_open(jolokia)).then_some(()))
        })?;
        let next = self.cluster.wait_for_leader(epoch)?.leader;
        self.ports[&next].wait_for(ACTIVE, Some(1))?;
        start(&mut self.cluster, leader, &self.jar)?;
        self.ports[&leader].wait_for(ACTIVE, Some(0))?;
        Ok(format!("ActiveControllerCount moved from {leader} to {next}"))
    }
}
