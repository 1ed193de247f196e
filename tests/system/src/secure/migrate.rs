//! Moves a running cluster from PLAINTEXT to TLS, with the settings that the manual shows. A full
//! run has a Java controller and a broker too.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::{Admin, Endpoint, block_on};
use quorate_testkit::pki::Authority;
use quorate_testkit::{
    End, NodeSpec, ProcessCluster, Release, SMALL_JVM, TIMEOUT, Tools, free_port, wait_for,
};

use super::pki::{Stores, connector};
use super::{audit, loaded_voter, wait_for_progress};
use crate::case::Stage;
use crate::step::root;

const PAGE: &str = "docs/operating/enable-tls.md";
const BROKER: i32 = 10;

pub(super) fn run(stage: &Stage, release: Option<Release>, is_static: bool) -> Result<String> {
    let page = fs::read_to_string(root().join(PAGE)).context(PAGE)?;
    let blocks = page.split("```properties\n").skip(1).filter_map(|rest| rest.split("```").next());
    let [add, switch, brokers, remove] = blocks.collect::<Vec<_>>()[..] else {
        bail!("{PAGE} must have four blocks of properties");
    };
    let third =
        release.as_ref().map_or_else(loaded_voter, |it| NodeSpec::java(it).properties(SMALL_JVM));
    let mut specs = BTreeMap::from([(1, loaded_voter()), (2, loaded_voter()), (3, third)]);
    let builder =
        super::builder(stage).static_voters(is_static).controllers(specs.values().cloned());
    let mut cluster = builder.start()?;
    let first = wait_for_progress(&mut cluster)?;
    if let Some(release) = &release {
        let spec = NodeSpec::broker(release, 1);
        cluster.launch_brokers(&[BROKER], &spec)?;
        specs.insert(BROKER, spec);
    }
    let ca = Authority::new("ca")?;
    specs.keys().try_for_each(|&id| Stores::create(&stage.dir, id, &ca).map(drop))?;
    let ports = (1..=3).map(|id| Ok((id, [cluster.port(id)?, free_port()?])));
    let ports = ports.collect::<Result<_>>()?;
    let mut moving = Move { cluster, specs, ports, is_static, release, topics: Vec::new() };

    moving.roll(add, 2).context("step 1")?;
    moving.cluster.set_connector(connector(&ca.issue("admin")?, ca.pem())?);
    for (&id, &[_, tls]) in &moving.ports {
        moving.cluster.node_mut(id)?.set_port(tls);
    }
    moving.check_discovery()?;
    moving.roll(switch, 2).context("step 2")?;
    if moving.release.is_some() {
        moving.restart(BROKER, brokers).context("step 3")?;
        moving.cluster.wait_for_broker(BROKER)?;
    }
    moving.roll(remove, 1).context("step 4")?;

    for [plaintext, _] in moving.ports.values() {
        ensure!(TcpStream::connect(("127.0.0.1", *plaintext)).is_err(), "port {plaintext} is open");
    }
    if let Some(release) = &moving.release {
        let topics: Vec<&str> = moving.topics.iter().map(String::as_str).collect();
        Tools::via_brokers(release, &moving.cluster).succeeds("kafka-topics --list", &topics)?;
    }
    let epochs = wait_for_progress(&mut moving.cluster)?.epoch - first.epoch;
    Ok(format!("9 restarts in {epochs} epochs, {}", audit(moving.cluster)?))
}

struct Move {
    cluster: ProcessCluster,
    /// Each node with all the changes so far.
    specs: BTreeMap<i32, NodeSpec>,
    /// Each controller's plaintext and TLS port.
    ports: BTreeMap<i32, [u16; 2]>,
    is_static: bool,
    release: Option<Release>,
    topics: Vec<String>,
}

impl Move {
    /// Restarts the controllers, the leader last. Each then has this many `listeners`.
    fn roll(&mut self, changes: &str, listeners: usize) -> Result<()> {
        let leader = self.cluster.wait_for_leader(0)?.leader;
        for id in [leader % 3 + 1, (leader + 1) % 3 + 1, leader] {
            self.restart(id, changes)?;
            wait_for_progress(&mut self.cluster).with_context(|| format!("after node {id}"))?;
        }
        if !self.is_static {
            wait_for("the voter set to have the new endpoints", TIMEOUT, || {
                let Ok(quorum) = block_on(self.cluster.admin().leader()) else { return Ok(None) };
                let updated = quorum.nodes.iter().filter(|node| node.listeners.len() == listeners);
                Ok((updated.count() == 3).then_some(()))
            })?;
        }
        if let Some(release) = &self.release {
            let topic = format!("topic-{}", self.topics.len());
            let tools = Tools::via_brokers(release, &self.cluster);
            tools.succeeds(&format!("kafka-topics --create --topic {topic}"), &["Created"])?;
            self.topics.push(topic);
        }
        Ok(())
    }

    /// From one TLS port of a dynamic quorum, a tool finds the TLS ports of the other voters.
    fn check_discovery(&mut self) -> Result<()> {
        if self.is_static {
            return Ok(());
        }
        let follower = if self.cluster.wait_for_leader(0)?.leader == 1 { 2 } else { 1 };
        let admin = Admin::new([Endpoint::new("127.0.0.1", self.cluster.port(follower)?)])
            .with_connector(self.cluster.admin().connector().clone());
        wait_for("a tool to reach all voters with TLS", TIMEOUT, || {
            let Ok((survey, leader)) = block_on(admin.describe()) else { return Ok(None) };
            Ok((leader.is_some() && survey.unreachable.is_empty()).then_some(()))
        })
    }

    fn restart(&mut self, id: i32, changes: &str) -> Result<()> {
        let lines: Vec<String> = changes.lines().map(|line| self.localize(id, line)).collect();
        let spec = self.specs.get_mut(&id).context("no such node")?;
        *spec = spec.clone().properties(&lines.join("\n"));
        self.cluster.end(id, End::Terminate)?;
        if id != BROKER {
            // The other two must commit without this one, whichever step each has reached.
            let before = self.cluster.wait_for_leader(0)?.high_watermark;
            wait_for(&format!("a commit without node {id}"), TIMEOUT, || {
                Ok(self.cluster.describe()?.filter(|now| now.high_watermark > before))
            })?;
        }
        self.cluster.replace(id, spec.clone())?;
        self.cluster.start(id)
    }

    /// Replaces the manual's hosts, ports and files by those of this cluster and node.
    fn localize(&self, id: i32, line: &str) -> String {
        let mut line = line.to_owned();
        if line.starts_with("listeners=") {
            line = line.replace("c1.", &format!("c{id}."));
        }
        let has_voters = self.is_static && line.contains("bootstrap.servers");
        if has_voters {
            line = line.replace("bootstrap.servers", "voters");
        }
        for (voter, ports) in &self.ports {
            let prefix = if has_voters { format!("{voter}@") } else { String::new() };
            for (shown, port) in [9093, 9094].into_iter().zip(ports) {
                let shown = format!("c{voter}.example.com:{shown}");
                line = line.replace(&shown, &format!("{prefix}127.0.0.1:{port}"));
            }
        }
        let stores = Stores::of(self.cluster.dir(), id);
        match line.split_once(".location=") {
            Some((key, _)) => {
                let path = if key.ends_with("keystore") { stores.keys } else { stores.trust };
                format!("{key}.location={}", path.display())
            }
            None => line,
        }
    }
}
