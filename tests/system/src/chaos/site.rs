//! Five controllers and four brokers with mutual TLS, each in a network namespace of its own.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_admin::{BlockingConnection, Endpoint, block_on};
use quorate_storage::{RealFs, repair};
use quorate_testkit::pki::Authority;
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, logs, matching_lines, wait_for};

use super::KAFKA;
use crate::brokers::clients::Clients;
use crate::brokers::{DISKS, KafkaCluster};
use crate::case::Stage;
use crate::damage::Damage;
use crate::interop::audit::check_faults;
use crate::network::{self, RAFT_PORT};
use crate::random::Random;
use crate::secure::pki;
use crate::size::{Connections, Greeting, KEEP_IDLE_CONNECTIONS, Size};

/// The first three are the initial voters.
pub(super) const CONTROLLERS: [i32; 5] = [1, 2, 3, 4, 5];
/// These begin with all partitions, and have the client connections.
pub(super) const BROKERS: [i32; 3] = [11, 12, 13];
pub(super) const NEW_BROKER: i32 = 14;

/// The round trip between controllers whose ids differ modulo three, as in three zones.
const ROUND_TRIP: Duration = Duration::from_millis(10);

/// The times after which the leader replaces a dead voter, and a dead broker's replicas.
pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(30);
pub(super) const HEAL_AFTER: Duration = Duration::from_secs(90);

/// The limit for each step of a recovery.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

const TLS: &str = "listener.security.protocol.map=CONTROLLER:SSL,BROKER:SSL\n\
    ssl.client.auth=required\n";

/// Frequent snapshots, and leaders that return to the preferred replicas between the faults.
const CONTROLLER: &str = "min.insync.replicas=2\n\
    leader.imbalance.check.interval.seconds=30\n\
    metadata.log.max.record.bytes.between.snapshots=16384\n";

/// A short log, so that snapshots are downloaded. Kafka logs an error for such small segments.
const QUORATE: &str = "internal.metadata.log.segment.bytes=8192\n\
    metadata.max.retention.bytes=16384\n";

/// A client must not hide a lost topic by creating it again.
const BROKER: &str = "auto.create.topics.enable=false\n\
    inter.broker.listener.name=BROKER\n\
    replica.lag.time.max.ms=10000\n\
    replica.socket.timeout.ms=10000\n";

/// A producer never gives a message up, so each must be stored exactly once.
///
/// Kafka's producer limits its requests for each connection, not for each partition. While a batch
/// waits at an old leader, five later ones can reach the new leader. That broker then no longer
/// recognizes the retry, and rejects it forever as out of order. One request at a time prevents this.
const CLIENT: &str = "security.protocol=SSL\n\
    max.in.flight.requests.per.connection=1\n\
    request.timeout.ms=10000\n\
    delivery.timeout.ms=1800000\n\
    max.block.ms=1800000\n";

pub(super) struct Site {
    pub(super) cluster: KafkaCluster,
    pub(super) binary: PathBuf,
    pub(super) brokers: Vec<i32>,
    pub(super) clients: Clients,
    /// The topics of the messages and of the transactions.
    pub(super) topics: [String; 2],
    connections: Vec<Connections>,
    /// The number of damaged disks that needed a repair.
    pub(super) repairs: u32,
    pub(super) rounds_with_plan: u32,
    specs: Specs,
    /// The controllers that may be under repair.
    damaged: BTreeSet<i32>,
    /// The nodes whose current process has met a full or failed disk.
    failing: BTreeSet<i32>,
}

struct Specs {
    release: Release,
    authority: Authority,
    dir: PathBuf,
}

impl Specs {
    fn controller(&self, id: i32, is_java: bool) -> Result<NodeSpec> {
        let spec = match is_java {
            true => NodeSpec::java(&self.release).properties(SMALL_JVM),
            false => NodeSpec::quorate().properties(QUORATE).properties(&self.automation(id)?),
        };
        self.place(id, spec.properties(CONTROLLER))
    }

    /// Returns the properties for spares, healing and the fencing of stalled brokers. Healing needs
    /// a client file to read the brokers' disks.
    fn automation(&self, id: i32) -> Result<String> {
        let client = self.dir.join(format!("node-{id}.client.properties"));
        let stores = pki::host_properties(&self.dir, id, &self.authority, &host(id)?)?;
        fs::write(&client, format!("security.protocol=SSL\n{stores}"))?;
        let pool = network::NODES.map(|id| format!("{id}@{}", network::raft_address(id))).join(",");
        Ok(format!(
            "quorate.voters.pool={pool}\nquorate.voters.count=3\n\
             quorate.voters.replace.after.ms={}\nquorate.broker.heal.after.ms={}\n\
             quorate.broker.client.config={}\n\
             quorate.broker.impaired.failover.enable=true\nreplica.lag.time.max.ms=10000\n",
            REPLACE_AFTER.as_millis(),
            HEAL_AFTER.as_millis(),
            client.display()
        ))
    }

    fn broker(&self, id: i32) -> Result<NodeSpec> {
        let own = format!("listeners=BROKER://{}:{RAFT_PORT}", host(id)?);
        let spec = NodeSpec::broker(&self.release, 3).kafka_opts("-Xmx1g").properties(BROKER);
        self.place(id, spec.properties(KEEP_IDLE_CONNECTIONS).properties(&own))
    }

    /// Brokers use the controllers' port too, because the partitions select packets by it.
    fn place(&self, id: i32, spec: NodeSpec) -> Result<NodeSpec> {
        let host = host(id)?.leak();
        let stores = pki::host_properties(&self.dir, id, &self.authority, host)?;
        let spec = spec.host(host).port(RAFT_PORT).within(&network::command(id.try_into()?));
        Ok(spec.properties(TLS).properties(&stores))
    }
}

/// A killed controller has no delay, so that its peers are refused, and elect a leader at once.
fn set_delay(id: i32, is_on: bool) -> Result<()> {
    if !CONTROLLERS.contains(&id) {
        return Ok(());
    }
    let node = u8::try_from(id)?;
    network::delay_from(node, network::NODES.into_iter().filter(|it| is_on && it % 3 != node % 3))
}

fn host(id: i32) -> Result<String> {
    Ok(network::ip(id.try_into()?).to_string())
}

impl Site {
    /// Starts the cluster and the clients.
    pub(super) fn start(stage: &Stage, size: Size, has_new_broker: bool) -> Result<Site> {
        size.reserve_files()?;
        for node in network::NODES {
            network::prepare_delay(node, ROUND_TRIP)?;
            set_delay(node.into(), true)?;
        }
        let (release, authority) = (Release::installed(KAFKA)?, Authority::new("ca")?);
        let specs = Specs { release, authority, dir: stage.dir.clone() };
        let Specs { release, authority, dir } = &specs;
        let controllers = CONTROLLERS.into_iter().map(|id| specs.controller(id, false));
        let builder = stage.builder().release(release).initial_voters(3);
        let builder = builder.controllers(controllers.collect::<Result<Vec<_>>>()?);
        let mut cluster = KafkaCluster::new(release, builder.start()?);
        cluster.set_connector(pki::connector(&authority.issue("admin")?, authority.pem())?);
        let brokers =
            Vec::from_iter(BROKERS.into_iter().chain(has_new_broker.then_some(NEW_BROKER)));
        for &id in &brokers {
            network::add(id.try_into()?)?;
            let spec = cluster.on_disks(id, specs.broker(id)?, &DISKS);
            cluster.add_broker(id, spec)?;
            cluster.start(id)?;
        }
        let properties = CLIENT.to_owned() + &pki::store_properties(dir, 0, authority)?;
        let servers = cluster.bootstrap_servers();
        let clients = Clients::start_with(release, dir, &servers, &properties, RECOVERY_TIMEOUT)?;
        let (topics, connections, damaged, failing) = Default::default();
        let mut site = Site {
            cluster,
            binary: stage.binary.clone(),
            brokers,
            clients,
            topics,
            connections,
            repairs: 0,
            rounds_with_plan: 0,
            specs,
            damaged,
            failing,
        };
        site.wait_for_brokers(&BROKERS)?;
        site.topics = size.create_topics(&site.cluster, BROKERS)?;
        for id in BROKERS {
            let address = network::raft_address(id.try_into()?);
            let mut connections = Connections::new(address, Greeting::Nothing)?;
            connections.add(size.connections)?;
            site.connections.push(connections);
        }
        site.clients.execute(&format!("start-persistent {}", site.topics.join(" ")))?;
        site.wait_until_recovered()?;
        Ok(site)
    }

    pub(super) fn all_nodes(&self) -> impl Iterator<Item = i32> + use<> {
        CONTROLLERS.into_iter().chain(self.brokers.clone())
    }

    pub(super) fn java_controllers(&self) -> Vec<i32> {
        self.cluster.controllers().filter(|node| node.is_java()).map(|node| node.id).collect()
    }

    pub(super) fn kill(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|&id| set_delay(id, false))?;
        ids.iter().try_for_each(|&id| self.cluster.end(id, End::Kill))
    }

    /// Damages the directory of a stopped controller, and returns the damage done.
    pub(super) fn damage(&mut self, id: i32, how: Damage, random: &mut Random) -> Result<Damage> {
        self.close_log(id)?;
        self.damaged.insert(id);
        how.apply(&self.cluster.node(id)?.log_dir(), &mut random.0)
    }

    /// Checks the log of a node whose disk is about to fail. From then on, it may log that error.
    pub(super) fn expect_disk_failure(&mut self, id: i32) -> Result<()> {
        self.failing.insert(id);
        check_faults(self.cluster.node(id)?)
    }

    /// Starts a stopped node.
    pub(super) fn restart(&mut self, id: i32) -> Result<()> {
        self.close_log(id)?;
        set_delay(id, true)?;
        self.cluster.start(id)
    }

    /// Switches controllers to the other implementation, as the migration runbook says. Does not
    /// wait for the last one.
    pub(super) fn switch(&mut self, ids: &[i32], to_java: bool) -> Result<()> {
        for &id in ids {
            self.wait_for_controllers()?;
            self.cluster.end(id, End::Terminate)?;
            self.close_log(id)?;
            self.cluster.restart_as(id, self.specs.controller(id, to_java)?)?;
        }
        Ok(())
    }

    /// Checks the log of a stopped node, and moves it aside so that each process has its own.
    fn close_log(&mut self, id: i32) -> Result<()> {
        if !self.cluster.node(id)?.log().exists() {
            return Ok(());
        }
        self.check_log(id)?;
        self.damaged.remove(&id);
        self.cluster.rotate_output(id)
    }

    fn check_log(&mut self, id: i32) -> Result<()> {
        let node = self.cluster.node(id)?;
        if !self.failing.remove(&id) {
            check_faults(node)?;
        } else if !node.is_java() {
            let others = matching_lines(&node.log(), |line| {
                let is_injected = line.contains("(os error 5)") || line.contains("(os error 28)");
                line.contains("panicked") || line.contains(" ERROR ") && !is_injected
            })?;
            ensure!(others.is_empty(), "node {id} logged more than its disk's error: {others:?}");
        }
        let is_report = |line: &str| line.contains("under repair and not voting");
        let reports = matching_lines(&node.log(), is_report)?;
        if let Some(line) = reports.first() {
            ensure!(self.damaged.contains(&id), "node {id} was not damaged, but logged: {line}");
            self.repairs += 1;
        }
        Ok(())
    }

    /// Waits until every node and partition works, and checks that the controllers' logs agree.
    pub(super) fn wait_until_recovered(&mut self) -> Result<()> {
        let mut wait = || {
            self.wait_for_controllers()?;
            self.wait_for_brokers(&self.brokers.clone())?;
            self.clients.wait_for_all_partitions()?;
            self.wait_for_full_isrs()?;
            self.connections.iter().try_for_each(Connections::wait_until_open)?;
            logs::compare_committed(&mut self.cluster).map(drop)
        };
        let result = wait();
        // A node that has exited explains a timeout.
        self.cluster.check().and(result)
    }

    /// Waits until all controllers have fetched a new record, and none is under repair.
    fn wait_for_controllers(&mut self) -> Result<()> {
        let admin = self.cluster.admin().with_timeout(Duration::ZERO);
        let (mut old_end, mut waiting) = (None, CONTROLLERS.to_vec());
        let result = wait_for("the controllers to catch up", RECOVERY_TIMEOUT, || {
            self.cluster.check()?;
            thread::sleep(Duration::from_millis(200));
            let Ok(quorum) = block_on(admin.leader()) else { return Ok(None) };
            let quorum = quorum.partition;
            let replicas = || quorum.current_voters.iter().chain(&quorum.observers);
            old_end = old_end.or(replicas().map(|replica| replica.log_end_offset).max());
            waiting.clear();
            for node in self.cluster.controllers() {
                let has_fetched = replicas()
                    .any(|it| it.replica_id == node.id && Some(it.log_end_offset) > old_end);
                if !has_fetched || repair::status(&RealFs, &node.data())?.is_some() {
                    waiting.push(node.id);
                }
            }
            Ok((waiting.is_empty() && Some(quorum.high_watermark) > old_end).then_some(()))
        });
        result.with_context(|| format!("controllers {waiting:?}"))
    }

    /// Waits until brokers serve clients.
    pub(super) fn wait_for_brokers(&mut self, ids: &[i32]) -> Result<()> {
        ids.iter().try_for_each(|&id| {
            wait_for(&format!("broker {id} to serve clients"), RECOVERY_TIMEOUT, || {
                self.cluster.check()?;
                Ok(self.is_serving(id)?.then_some(()))
            })
        })
    }

    pub(super) fn is_serving(&self, id: i32) -> Result<bool> {
        let (endpoint, timeout) = (Endpoint::new(&host(id)?, RAFT_PORT), Duration::from_secs(5));
        Ok(BlockingConnection::open(self.cluster.admin().connector(), &endpoint, timeout).is_ok())
    }

    pub(super) fn wait_for_full_isrs(&mut self) -> Result<()> {
        let mut degraded = None;
        let result =
            wait_for("a leader and a full ISR in every partition", RECOVERY_TIMEOUT, || {
                self.cluster.check()?;
                thread::sleep(Duration::from_millis(500));
                degraded = self.clients.degraded_topics()?;
                Ok(degraded.as_ref().is_some_and(Vec::is_empty).then_some(()))
            });
        result.with_context(|| format!("the topics {degraded:?}"))
    }

    /// Stops the producers, and checks everything that the clients were promised.
    pub(super) fn verify(&mut self, stage: &Stage) -> Result<String> {
        let twice = |summary: String| (summary.clone(), summary);
        let clients = &mut self.clients;
        let messages = stage.step_for("messages", || clients.verify_messages().map(twice))?;
        let transactions =
            stage.step_for("transactions", || clients.verify_transactions().map(twice))?;
        stage.step("topics", || clients.verify_created_topics())?;
        stage.step("replicas", || self.compare_replicas())?;
        stage.step("logs", || {
            self.cluster.check()?;
            self.all_nodes().try_for_each(|id| self.check_log(id))?;
            Ok(format!("{} repairs", self.repairs))
        })?;
        Ok(format!("messages: {messages}; {transactions}"))
    }
}
