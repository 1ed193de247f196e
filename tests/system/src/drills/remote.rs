//! The drills of the recovery in one command, over ssh. They run in namespaces of their own.

use std::fs;

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::Release;
use quorate_testkit::{End, FakeBroker, NodeSpec, ProcessCluster, copy_dir, stdout_of};
use quorate_wire::Uuid;
use serde_json::Value;

use super::runbook::{BACKUP_PAGE, RECOVERY_PAGE, Runbook, SINGLE_STEPS};
use super::sshd::Servers;
use crate::brokers::requests::create_topic;
use crate::brokers::topics::Topics;
use crate::case::Stage;
use crate::confine::{self, Confined, Users};
use crate::interop::audit::check_faults;
use crate::network;

pub(crate) const CASES: &[Confined] = &[
    ("ssh", short),
    ("ssh-three-disasters", three_disasters),
    ("ssh-thirty-brokers", thirty_brokers),
    ("ssh-real-brokers", real_brokers),
];

const RECOVER: &str = "Run the recovery";
const PLAN: &str = "recovery.plan";
const USER: &str = "alice";
const VERSION_FILE: &str = "kafka-version";
const CONTROLLERS: [&str; 3] = ["c1", "c2", "c3"];
const BROKERS: [(i32, &str); 3] = [(101, "b1"), (102, "b2"), (103, "b3")];

/// Where the command is killed, and whether it has written the plan by then.
const KILLS: [(&str, bool); 6] = [
    ("before b2 * inventory *", false),
    ("after c2 * install *", false),
    ("before b1 * status *", true),
    ("after b2 * --execute *", true),
    ("inside c3 * --execute *", true),
    ("after c3 * --execute *", true),
];

pub(super) fn run(name: &str, stage: &Stage, version: &str) -> Result<String> {
    fs::write(stage.dir.join(VERSION_FILE), version)?;
    confine::run(name, stage, Users::OnlyRoot)?;
    Ok("one command recovers the cluster".to_owned())
}

struct Fleet<'a> {
    stage: &'a Stage,
    cluster: ProcessCluster,
    servers: Servers,
    runbook: Runbook,
}

/// Each controller has a namespace, and the brokers share three more.
fn start_servers(stage: &Stage, brokers: u8) -> Result<Servers> {
    network::add(6)?;
    let controllers = (1..=3).map(|n| (format!("c{n}"), n));
    let brokers = (1..=brokers).map(|n| (format!("b{n}"), 4 + (n - 1) % 3));
    Servers::start(&stage.dir, &controllers.chain(brokers).collect::<Vec<_>>())
}

fn add_user() -> Vec<String> {
    vec!["--add-scram".to_owned(), format!("SCRAM-SHA-256=[name={USER},password=secret]")]
}

impl<'a> Fleet<'a> {
    fn new(stage: &'a Stage, cluster: ProcessCluster, servers: Servers) -> Result<Fleet<'a>> {
        let lines = cluster.nodes().map(|node| {
            let role = if node.id > 100 { "b" } else { "c" };
            format!("{role}{} {}\n", node.id % 100, node.config().display())
        });
        fs::write(stage.dir.join("hosts.txt"), lines.collect::<String>())?;
        Ok(Fleet { stage, cluster, servers, runbook: Runbook::open(RECOVERY_PAGE, stage)? })
    }

    fn variables(&self) -> Vec<(&'static str, String)> {
        let voters = self.cluster.controllers().map(|it| format!("{}@{}", it.id, it.endpoint()));
        let (voters, backup) = (voters.collect::<Vec<_>>().join(","), "metadata.backup".to_owned());
        vec![("VOTERS", voters), ("CONTROLLERS", self.cluster.bootstrap()), ("BACKUP", backup)]
    }

    fn run(&mut self, heading: &str) -> Result<String> {
        self.runbook.run(heading, &self.variables())
    }

    /// Checks by their system calls that the remote commands neither write nor lock.
    fn rehearse(&mut self) -> Result<String> {
        let (variables, runbook) = (self.variables(), &mut self.runbook);
        let report = self.servers.with_fault("trace *", || runbook.run("Rehearse", &variables))?;
        ensure!(report.contains("This was a rehearsal") && !report.contains("damage"), "{report}");
        let trace = self.servers.log("trace")?;
        let changes =
            ["O_WRONLY", "O_RDWR", "O_CREAT", "SETLK", "flock(", " rename", " unlink", " mkdir"];
        let change = trace.lines().find(|line| changes.iter().any(|it| line.contains(it)));
        ensure!(trace.contains("F_GETLK") && change.is_none(), "a rehearsal has done {change:?}");
        let refusal = self.runbook.attempt(RECOVER, &variables)?;
        let is_written = self.stage.dir.join(PLAN).exists();
        ensure!(refusal.status.code() == Some(2) && !is_written, "{refusal:?}");
        Ok(format!("{} system calls, none of which changes a file", trace.lines().count()))
    }

    fn lose(&mut self, controllers: &[i32]) -> Result<()> {
        self.cluster.kill_all();
        controllers
            .iter()
            .try_for_each(|&id| Ok(fs::remove_dir_all(self.cluster.node(id)?.data())?))
    }

    /// The ids of the nodes in which some plan is installed.
    fn marked(&self) -> Vec<i32> {
        let nodes = self.cluster.nodes().filter(|it| it.data().join("quorate-recovery").exists());
        nodes.map(|node| node.id).collect()
    }

    fn recover_despite_kills(&mut self, kills: &[(&str, bool)]) -> Result<String> {
        let (variables, mut first) = (self.variables(), None);
        for &(fault, has_plan) in kills {
            let output =
                self.servers.with_fault(fault, || self.runbook.attempt(RECOVER, &variables))?;
            ensure!(matches!(output.status.code(), None | Some(137)), "{fault}: {output:?}");
            let plan = fs::read(self.stage.dir.join(PLAN)).ok();
            first = first.or(plan.clone());
            ensure!(plan.is_some() == has_plan && plan == first, "{fault}: the plan has changed");
            let marked = self.marked();
            let are_brokers_done = self.cluster.brokers().all(|node| marked.contains(&node.id));
            ensure!(has_plan || marked.is_empty(), "{fault}: {marked:?} have an unsaved plan");
            ensure!(are_brokers_done || marked.iter().all(|id| *id > 100), "{fault}: {marked:?}");
            let is_whole = self.cluster.node(3)?.data().join("meta.properties").exists();
            ensure!(is_whole != fault.starts_with("inside"), "{fault} has missed its point");
        }
        self.run(RECOVER)?;
        let plan = fs::read(self.stage.dir.join(PLAN))?;
        ensure!(Some(&plan) == first.as_ref(), "the last run has replaced the plan");
        ensure!(String::from_utf8_lossy(&plan).contains(USER), "the plan lacks the credential");
        let logs = self.servers.log("arguments.log")?
            + &fs::read_to_string(self.stage.dir.join("runbook.log"))?;
        ensure!(!logs.contains(USER), "a credential is in the arguments or in the output");
        Ok(format!("killed {} times", kills.len()))
    }

    /// Starts the quorum of this generation, which must have all voters.
    fn start_quorum(&mut self, generation: i64) -> Result<String> {
        self.cluster.start_controllers()?;
        let quorum = self.cluster.wait_for_voters()?;
        ensure!(
            quorum.voters == [1, 2, 3] && quorum.high_watermark >> 48 == generation,
            "{quorum:?}"
        );
        self.run("Start the cluster")
    }

    /// Starts controllers on loopback. The brokers register, and their disks are written here.
    fn simulate(stage: &'a Stage, brokers: u8) -> Result<Fleet<'a>> {
        let servers = start_servers(stage, brokers)?;
        let spec = NodeSpec::quorate().properties("broker.session.timeout.ms=600000");
        let mut cluster =
            stage.builder().controllers(vec![spec; 3]).format_args(add_user()).start()?;
        cluster.wait_for_voters()?;
        let ids: Vec<i32> = (101..).take(brokers.into()).collect();
        for &id in &ids {
            FakeBroker::start(&cluster, id.try_into()?)?.stop()?;
        }
        create_topic(&cluster, "orders", brokers.into(), &ids)?;
        cluster.wait_for_voters()?;
        let mut list = std::process::Command::new(&stage.binary);
        list.args(["metadata", "topics", "--json", "--bootstrap-controller", &cluster.bootstrap()]);
        let topics: Value = serde_json::from_str(&stdout_of(&mut list)?)?;
        let topic = topics["topics"][0]["id"].as_str().context("the topic has no id")?;
        cluster.kill_all();
        for id in ids {
            cluster.add_broker(id, NodeSpec::quorate())?;
            let (node, cluster_id) = (cluster.node(id)?, cluster.cluster_id());
            let directory = Uuid(((1_i128 << 120) + (i128::from(id) << 64)).to_be_bytes());
            let meta = format!(
                "version=1\nnode.id={id}\ncluster.id={cluster_id}\ndirectory.id={directory}\n"
            );
            fs::write(node.data().join("meta.properties"), meta)?;
            copy_dir(&cluster.node(3)?.log_dir(), &node.log_dir())?;
            for partition in 0..brokers {
                let dir = node.data().join(format!("orders-{partition}"));
                fs::create_dir(&dir)?;
                fs::write(
                    dir.join("partition.metadata"),
                    format!("version: 0\ntopic_id: {topic}"),
                )?;
            }
        }
        Fleet::new(stage, cluster, servers)
    }
}

fn short(stage: &Stage) -> Result<()> {
    let mut fleet = Fleet::simulate(stage, 2)?;
    fleet.lose(&[1, 2])?;
    stage.step("recover", || fleet.recover_despite_kills(&KILLS[3..5]))?;
    ensure!(fleet.start_quorum(1)?.contains("orders"), "the topic is lost");
    Ok(())
}

fn three_disasters(stage: &Stage) -> Result<()> {
    let mut fleet = Fleet::simulate(stage, 3)?;
    let mut backups = Runbook::open(BACKUP_PAGE, stage)?;
    stage.step("rehearse", || {
        fleet.cluster.start_controllers()?;
        fleet.cluster.wait_for_voters()?;
        backups.run("Take a backup", &fleet.variables())?;
        backups.run("Verify a backup", &fleet.variables())?;
        let report = backups.run("Test a backup", &fleet.variables())?;
        ensure!(report.contains("This backup is from") && report.contains("rehearsal"), "{report}");
        fleet.rehearse()
    })?;
    fleet.lose(&[1, 2])?;
    stage.step("recover", || fleet.recover_despite_kills(&KILLS))?;
    ensure!(fleet.start_quorum(1)?.contains("orders"), "the topic is lost");

    stage.step("lose the majority again", || {
        fleet.lose(&[1, 2])?;
        let refusal = fleet.runbook.attempt(RECOVER, &fleet.variables())?;
        let is_refused = String::from_utf8_lossy(&refusal.stderr).contains("another --output");
        ensure!(is_refused && !fleet.marked().contains(&1), "the old plan was used: {refusal:?}");
        fs::remove_file(stage.dir.join(PLAN))?;
        fleet.run("Recover through kubectl")?;
        fleet.start_quorum(2).map(|_| "recovered through kubectl".to_owned())
    })?;
    stage.step("restore, with a late host", || {
        fleet.lose(&[1, 2, 3])?;
        fs::remove_file(stage.dir.join(PLAN))?;
        fleet.servers.take_down(6);
        let restore =
            |risks: &str| [&fleet.variables()[..], &[("RISKS", risks.to_owned())]].concat();
        let known = "lost-metadata,unchecked-replicas";
        let (partial, all) = (restore(known), restore(&format!("{known},unreachable-hosts")));
        let refusal = backups.attempt("Restore a backup", &partial)?;
        let is_named = String::from_utf8_lossy(&refusal.stdout).contains("  b3: ssh ended with");
        ensure!(refusal.status.code() == Some(1) && is_named, "{refusal:?}");
        let report = backups.run("Restore a backup", &all)?;
        ensure!(report.contains("When a host returns"), "{report}");
        ensure!(fleet.start_quorum(3)?.contains("orders"), "the topic is lost");
        fleet.servers.bring_up(6)?;
        let report = backups.run("Restore a backup", &all)?;
        ensure!(report.matches("has the plan").count() == 6, "{report}");
        backups.finish(SINGLE_STEPS)
    })
}

fn thirty_brokers(stage: &Stage) -> Result<()> {
    let mut fleet = Fleet::simulate(stage, 30)?;
    fleet.lose(&[1, 2])?;
    stage.step("recover", || {
        let report = fleet.run(RECOVER)?;
        ensure!(report.matches(", 30 replicas").count() == 30, "{report}");
        ensure!(fleet.marked().len() == 33, "only {:?} have the plan", fleet.marked());
        Ok(format!("{} connections", fleet.servers.log("arguments.log")?.lines().count()))
    })?;
    ensure!(fleet.start_quorum(1)?.contains("orders"), "the topic is lost");
    (101..=130).try_for_each(|id| FakeBroker::start(&fleet.cluster, id)?.stop().map(drop))
}

fn real_brokers(stage: &Stage) -> Result<()> {
    let version = fs::read_to_string(stage.binary.with_file_name(VERSION_FILE))?;
    let (release, servers) = (Release::installed(&version)?, start_servers(stage, 3)?);
    let place = |spec: NodeSpec, host, node| spec.host(host).within(&network::command(node));
    let specs = (1..).zip(CONTROLLERS).map(|(node, host)| place(NodeSpec::quorate(), host, node));
    let builder = stage.builder().release(&release).format_args(add_user());
    let mut cluster = builder.controllers(specs.clone()).format()?;
    (1..=3).try_for_each(|id| cluster.node_mut(id).map(|node| node.set_port(9093)))?;
    for (id, spec) in (1..).zip(specs) {
        cluster.replace(id, spec)?;
        cluster.wipe(id)?;
    }
    let (ids, mut topics) = (BROKERS.map(|(id, _)| id), Topics::default());
    for (node, (id, host)) in (4..).zip(BROKERS) {
        let spec = NodeSpec::broker(&release, 1).properties("auto.create.topics.enable=false");
        cluster.add_broker(id, place(spec, host, node))?;
    }
    let mut fleet = Fleet::new(stage, cluster, servers)?;
    let start_brokers = |cluster: &mut ProcessCluster, ids: &[i32]| {
        ids.iter().try_for_each(|&id| cluster.start(id))?;
        ids.iter().try_for_each(|&id| cluster.wait_for_broker(id))
    };
    stage.step("start the cluster, and rehearse", || {
        fleet.cluster.start_controllers()?;
        start_brokers(&mut fleet.cluster, &ids)?;
        topics.create(&fleet.cluster, "orders", &[101, 102, 103])?;
        topics.create(&fleet.cluster, "payments", &[102, 103, 101])?;
        topics.produce(&mut fleet.cluster)?;
        fleet.rehearse()
    })?;
    stage.step("create a topic without the survivor", || {
        fleet.cluster.wait_for_voters()?;
        fleet.cluster.end(3, End::Kill)?;
        fleet.cluster.wait_for_leader(0)?;
        topics.create(&fleet.cluster, "refunds", &[103, 101, 102])?;
        topics.produce(&mut fleet.cluster)?;
        topics.verify(&mut fleet.cluster).map(|count| format!("{count} messages"))
    })?;
    fleet.lose(&[1, 2])?;
    stage.step("recover", || fleet.recover_despite_kills(&KILLS))?;
    fleet.runbook.check_example(RECOVER)?;
    stage.step("start the cluster", || {
        fleet.start_quorum(1)?;
        start_brokers(&mut fleet.cluster, &ids)?;
        let earlier = topics.verify(&mut fleet.cluster)?;
        topics.produce(&mut fleet.cluster)?;
        let all = topics.verify(&mut fleet.cluster)?;
        fleet.run("Resume retention")?;
        ensure!(fleet.run(RECOVER)?.matches("has the plan").count() == 6, "a node lacks the plan");
        Ok(format!("{earlier} earlier and {} new messages on every replica", all - earlier))
    })?;
    stage.step("read a stray", || {
        let mut rescued = Topics::default();
        rescued.create(&fleet.cluster, "rescued", &[101])?;
        rescued.verify(&mut fleet.cluster)?;
        fleet.cluster.end(101, End::Terminate)?;
        // A stray is a replica's directory under another name.
        let data = fleet.cluster.node(101)?.data();
        let dirs =
            [("STRAY", "orders-0"), ("LOG_DIR", "")].map(|(key, name)| (key, data.join(name)));
        fleet
            .runbook
            .run("Get a stray back", &dirs.map(|(key, it)| (key, it.display().to_string())))?;
        start_brokers(&mut fleet.cluster, &[101])?;
        rescued.expect_copy("rescued", &topics, "orders");
        rescued.verify(&mut fleet.cluster).map(|count| format!("{count} messages"))
    })?;
    fleet.cluster.brokers().try_for_each(check_faults)?;
    let others = ["Recover through kubectl", "Keep the pods idle"];
    fleet.runbook.finish(&[SINGLE_STEPS, &others].concat()).map(drop)
}
