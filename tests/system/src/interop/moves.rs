//! `cargo xtask interop moves`: plans with real brokers.

mod disks;
pub(super) mod receivers;
mod retention;
pub(super) mod upgrade;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, TIMEOUT, Tools, stdout_of, wait_for};
use quorate_wire::metadata::MetadataRecord;
use serde_json::Value;

use super::history::History;
use crate::brokers::KafkaCluster;
use crate::brokers::clients::Clients;
use crate::brokers::requests::create_topic;
use crate::case::{Case, Stage, name_of};

const THROTTLED: &str = "follower.replication.throttled.replicas";

/// Flags of `cargo xtask interop moves`.
#[derive(clap::Args)]
pub(super) struct Options {
    /// The cases to run.
    #[arg(default_values = ["faults", "java", "rate", "disks", "shared-volume", "heal", "heal-secure", "busy",
        "stalled", "password", "retention", "retention-old"])]
    cases: Vec<Kind>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Kind {
    Faults,
    Java,
    Rate,
    Disks,
    SharedVolume,
    Heal,
    HealSecure,
    Busy,
    Stalled,
    Password,
    Retention,
    RetentionOld,
}

pub(super) fn cases(options: &Options) -> Vec<Case> {
    let cases = options.cases.iter().map(|kind| {
        let name = format!("interop::moves::{}", name_of(kind));
        match kind {
            // Later brokers can commit part of a transaction; see docs/reference/limits.md.
            Kind::Faults => Case::with_kafka(&name, "4.2.1", faults),
            Kind::Java => Case::with_kafka(&name, super::BROKER_VERSIONS[0], java),
            Kind::Rate => Case::with_kafka(&name, super::BROKER_VERSIONS[0], rate),
            Kind::Disks => Case::with_kafka(&name, super::BROKER_VERSIONS[0], disks::drain),
            Kind::SharedVolume => {
                Case::with_kafka(&name, super::BROKER_VERSIONS[0], disks::shared_volume)
            }
            Kind::Heal => Case::with_kafka(&name, "4.2.1", |stage, release| {
                disks::heal(stage, release, false)
            }),
            Kind::HealSecure => {
                Case::with_kafka(&name, super::BROKER_VERSIONS[0], |stage, release| {
                    disks::heal(stage, release, true)
                })
            }
            Kind::Busy => Case::with_kafka(&name, super::BROKER_VERSIONS[0], disks::busy),
            Kind::Stalled => Case::with_kafka(&name, super::BROKER_VERSIONS[0], receivers::stalled),
            Kind::Password => {
                Case::with_kafka(&name, super::BROKER_VERSIONS[0], receivers::password)
            }
            Kind::Retention => {
                Case::with_kafka(&name, super::BROKER_VERSIONS[0], |stage, release| {
                    retention::check(stage, release, false)
                })
            }
            Kind::RetentionOld => Case::with_kafka(&name, "3.9.2", |stage, release| {
                retention::check(stage, release, true)
            }),
        }
    });
    cases.collect()
}

struct Site {
    cluster: KafkaCluster,
    binary: PathBuf,
    tools: Tools,
}

impl Site {
    fn start(stage: &Stage, release: &Release, controllers: usize) -> Result<Site> {
        let builder = stage.builder().controllers(vec![NodeSpec::quorate(); controllers]);
        let broker = NodeSpec::broker(release, 3);
        let cluster = KafkaCluster::with_brokers(builder, release, &[11, 12, 13], &broker)?;
        Ok(Site { tools: cluster.tools(), cluster, binary: stage.binary.clone() })
    }

    /// Creates a topic on brokers 11 and 12.
    fn fill(&self, topic: &str, partitions: i32, megabytes: u32) -> Result<String> {
        create_topic(&self.cluster, topic, partitions, &[11, 12])?;
        produce(&self.tools, topic, megabytes * 100, "--record-size 10000 --throughput -1")
    }

    fn run(&self, line: &str) -> Result<String> {
        stdout_of(
            Command::new(&self.binary)
                .args(line.split(' '))
                .args(["--bootstrap-controller", &self.cluster.bootstrap()]),
        )
    }

    fn plan(&self, line: &str) -> Result<String> {
        self.run(&format!("{line} --yes --bootstrap-server {}", self.cluster.bootstrap_servers()))
    }

    /// Returns a running move of this topic.
    fn moving(&self, topic: &str) -> Result<Value> {
        wait_for(&format!("a move of {topic}"), TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            let status: Value = serde_json::from_str(&self.run("moves --json")?)?;
            let moves = status["plan"]["moves"].as_array().context("the plan has ended")?;
            Ok(moves.iter().find(|it| it["topic"] == topic).cloned())
        })
    }

    fn wait_until_empty(&mut self, broker: i32) -> Result<()> {
        wait_for(&format!("broker {broker} to be empty"), 3 * TIMEOUT, || {
            thread::sleep(Duration::from_millis(500));
            let mut all = self.cluster.read_log()?.partitions.values();
            Ok(all.all(|it| !it.replicas.contains(&broker)).then_some(()))
        })
    }

    fn expect_configs(&mut self, expected: &[&str]) -> Result<()> {
        let found = configs(self.cluster.read_log()?);
        ensure!(found == expected, "the configs are {found:?}, expected {expected:?}");
        Ok(())
    }

    fn expect_orders(&self, count: u32) -> Result<()> {
        let ends = self.tools.succeeds("kafka-get-offsets --topic orders", &[])?;
        let stored: u32 =
            ends.lines().filter_map(|line| line.rsplit(':').next()?.parse::<u32>().ok()).sum();
        ensure!(stored == count, "{stored} of {count} orders are left");
        Ok(())
    }

    fn replace_controller(&mut self, id: i32, spec: NodeSpec) -> Result<()> {
        self.cluster.restart_as(id, spec)?;
        self.cluster.wait_for_voters().map(drop)
    }
}

fn produce(tools: &Tools, topic: &str, count: u32, flags: &str) -> Result<String> {
    let line = format!(
        "kafka-producer-perf-test --topic {topic} --num-records {count} {flags} --command-property acks=all"
    );
    tools.succeeds(&line, &[&format!("{count} records sent")])
}

/// Lists the throttles, and all configs of brokers but those that outlast a plan, as `RESOURCE/KEY`.
fn configs(history: &History) -> Vec<String> {
    let mut all = BTreeMap::new();
    for entry in &history.entries {
        if let MetadataRecord::Config(it) = &entry.record {
            let is_list =
                it.name.contains("throttled") && history.topics.contains_key(&it.resource_name);
            let stays = [
                "min.insync.replicas",
                "quorate.last.plan",
                "quorate.heal.healed",
                "quorate.broken.links",
            ];
            let matters = is_list || (it.resource_type == 4 && !stays.contains(&&*it.name));
            all.insert(format!("{}/{}", it.resource_name, it.name), matters && it.value.is_some());
        }
    }
    all.into_iter().filter(|it| it.1).map(|it| it.0).collect()
}

fn faults(stage: &Stage, release: &Release) -> Result<String> {
    let mut site = Site::start(stage, release, 3)?;
    site.fill("orders", 10, 60)?;
    site.fill("doomed", 5, 30)?;
    let mut clients = Clients::start(release, &stage.dir, &site.cluster.bootstrap_servers())?;
    clients.execute("start-persistent messages transactions")?;
    // Brokers throttle between fetches. At 1 MiB each, the plan could end before the faults.
    let receiver = NodeSpec::broker(release, 3).properties("replica.fetch.max.bytes=65536");
    site.cluster.launch_brokers(&[14, 15], &receiver)?;
    clients.wait_for_all_partitions()?;
    stage.step("rebalance", || site.plan("rebalance --rate 16KiB"))?;
    stage.step("delete a moving topic, and erase a list", || {
        site.moving("doomed")?;
        site.tools.succeeds("kafka-topics --delete --topic doomed", &[])?;
        site.moving("orders")?;
        // The test kit knows this tool only by its class in the newest release.
        let newest = Release::installed(super::BROKER_VERSIONS[0])?;
        Tools::via_brokers(&newest, &site.cluster).succeeds(
            &format!("kafka-configs --alter --topic orders --delete-config {THROTTLED}"),
            &[],
        )?;
        let key = format!("orders/{THROTTLED}");
        site.cluster.wait("the list to return", |it| configs(it).contains(&key))?;
        site.run("moves")
    })?;
    stage.step("kill the controller, a receiver and a sender", || {
        let before = site.cluster.wait_for_voters()?;
        site.cluster.fail_over(&before, None, || Ok(()))?;
        for is_sender in [false, true] {
            let index: usize = serde_json::from_value(site.moving("orders")?["partition"].clone())?;
            let partition = site.cluster.read_log()?.topic("orders")[index];
            let id = if is_sender {
                partition.leader
            } else {
                *partition.replicas.iter().max().context("no replica")?
            };
            site.run(&format!("broker can-stop {id} --wait"))?;
            site.cluster.restart_broker(id, End::Kill)?;
        }
        site.run("moves rate 20MiB --wait")
    })?;
    site.expect_configs(&[])?;
    for id in 11..=15 {
        let count = site
            .cluster
            .history
            .topic("orders")
            .iter()
            .filter(|it| it.replicas.contains(&id))
            .count();
        ensure!((3..=5).contains(&count), "broker {id} has {count} of 20 replicas");
    }
    // The clients assign their new topics manually, which overrides a drain.
    clients.execute("assign-topics 11,12,14")?;
    stage.step("drain", || site.plan("broker drain 13 --wait"))?;
    site.wait_until_empty(13)?;
    stage.step("raise a factor", || site.plan("topic replicas orders --factor 3 --wait"))?;
    stage.step("heal", || {
        let spec = NodeSpec::quorate().properties("quorate.broker.heal.after.ms=10000");
        site.cluster.end(15, End::Kill)?;
        site.cluster.wait("the fencing", |it| it.brokers[&15].fenced)?;
        clients.wait_for_traffic()?;
        stage.step("plan for a dead broker", || site.plan("broker drain 15 --dry-run"))?;
        (1..=3).try_for_each(|id| site.replace_controller(id, spec.clone()))?;
        site.wait_until_empty(15)?;
        site.run("moves --wait")
    })?;
    site.cluster
        .wait("three in-sync replicas", |it| it.partitions.values().all(|it| it.isr.len() == 3))?;
    clients.wait_for_all_partitions()?;
    let summary = format!("{}; {}", clients.verify_messages()?, clients.verify_transactions()?);
    site.expect_orders(6000)?;
    site.expect_configs(&["13/quorate.draining"]).map(|()| summary)
}

fn java(stage: &Stage, release: &Release) -> Result<String> {
    let mut site = Site::start(stage, release, 1)?;
    site.fill("orders", 8, 48)?;
    let replicas = |history: &History| {
        Vec::from_iter(history.partitions.values().map(|it| it.replicas.clone()))
    };
    let before = replicas(site.cluster.read_log()?);
    for source in ["log", "snapshot"] {
        stage.step(&format!("Java takes over from the {source}"), || {
            site.plan("broker drain 12 --rate 1KiB")?;
            site.moving("orders")?;
            if source == "snapshot" {
                site.run("snapshot create")?;
            }
            site.replace_controller(1, NodeSpec::java(release).properties(SMALL_JVM))?;
            let status = site.run("moves")?;
            ensure!(
                status.contains("0 of 8 moves done, 5 running") && status.contains("Java"),
                "{status}"
            );
            let printed = site.run("moves cancel")?;
            site.run("broker undrain 12")?;
            site.expect_configs(&[])?;
            ensure!(
                replicas(&site.cluster.history) == before,
                "{:?}",
                site.cluster.history.partitions
            );
            Ok(printed)
        })?;
        if source == "log" {
            site.replace_controller(1, NodeSpec::quorate())?;
        }
    }
    drain_with_kafka(&mut site, 12, "")?;
    Ok("cancelled under Java, and Kafka's tool has executed an exported plan".to_owned())
}

fn drain_with_kafka(site: &mut Site, broker: i32, flags: &str) -> Result<()> {
    let file = site.cluster.dir().join("plan.json");
    site.plan(&format!("broker drain {broker} --dry-run --output {}", file.display()))?;
    site.tools.succeeds(
        &format!("kafka-reassign-partitions --execute --reassignment-json-file plan.json {flags}"),
        &[],
    )?;
    site.wait_until_empty(broker)
}

/// Drains a broker, and moves the same partitions back with Kafka's tool, both under a producer.
fn rate(stage: &Stage, release: &Release) -> Result<String> {
    const RATE: u64 = 4 << 20;
    let mut site = Site::start(stage, release, 1)?;
    site.fill("orders", 20, 400)?;
    let tools = site.cluster.tools();
    let under_load = |drain: &mut dyn FnMut() -> Result<()>| {
        thread::scope(|scope| {
            let producer = scope.spawn(|| {
                produce(
                    &tools,
                    "orders",
                    9000,
                    "--record-size 1000 --throughput 100 --warmup-records 1000",
                )
            });
            thread::sleep(Duration::from_secs(10));
            let start = Instant::now();
            drain()?;
            let (seconds, printed) =
                (start.elapsed().as_secs(), producer.join().ok().context("a panic")??);
            let p99 =
                printed.rsplit(", ").find_map(|it| it.strip_suffix(" 99th")).context("no p99")?;
            anyhow::Ok(format!("{seconds} s, producer's p99 {p99}"))
        })
    };
    let mut percent = 0;
    let ours = under_load(&mut || {
        site.plan(&format!("broker drain 12 --rate {RATE}"))?;
        let (data, start) = (site.cluster.node(13)?.data(), Instant::now());
        let brokers = site.cluster.bootstrap_servers();
        site.moving("orders")?;
        let status = site.run(&format!("moves --bootstrap-server {brokers}"))?;
        ensure!(status.contains(", shrinking"), "{status}");
        thread::sleep(Duration::from_secs(60).saturating_sub(start.elapsed()));
        percent = 100 * log_bytes(&data)? / (start.elapsed().as_secs() * RATE);
        site.wait_until_empty(12)
    })?;
    site.run("moves --wait")?;
    site.run("broker undrain 12")?;
    let kafka = under_load(&mut || drain_with_kafka(&mut site, 13, &format!("--throttle {RATE}")))?;
    let summary = format!(
        "{percent} % of the rate in the first minute; Quorate {ours}; Kafka's tool {kafka}"
    );
    ensure!((75..=125).contains(&percent), "{summary}");
    Ok(summary)
}

fn log_bytes(path: &Path) -> Result<u64> {
    match path.extension() {
        _ if path.is_dir() => fs::read_dir(path)?.map(|entry| log_bytes(&entry?.path())).sum(),
        Some(extension) if extension == "log" => Ok(path.metadata()?.len()),
        _ => Ok(0),
    }
}
