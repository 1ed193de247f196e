//! Three real brokers under the load of clients, and the delay that the loss of one causes.

mod acknowledgements;
mod brokers;
mod comeback;
mod processes;
mod producer;

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{
    End, NodeSpec, Process, ProcessCluster, Release, Signal, TIMEOUT, complete_lines, stdout_of,
    wait_for,
};
use quorate_wire::message::ElectLeadersRequest;

use self::brokers::{Brokers, Condition, is_balanced, is_in_sync, lacks_victim};
pub use self::comeback::Comeback;
use self::processes::{CpuMeter, connection_rank, watch_exit};
use self::producer::Producer;
use crate::brokers::requests::create_assigned;
use crate::brokers::{KafkaCluster, kcat};
use crate::load::Watch;
use crate::size::{Connections, Greeting, KEEP_IDLE_CONNECTIONS, PER_TOPIC, Size, placement};

/// The group id of the controllers' processes, by which a firewall can recognize their packets.
pub const CONTROLLER_GROUP: u32 = 1;

const BROKERS: [i32; 3] = [11, 12, 13];
/// Always the same broker, because a survivor that has just restarted is slow to take over.
const VICTIM: i32 = BROKERS[0];
const SURVIVORS: [i32; 2] = [BROKERS[1], BROKERS[2]];
const TRANSACTIONS: &str = "transactions";
/// Each has one partition, which the victim leads.
const COORDINATORS: [&str; 2] = ["__consumer_offsets", "__transaction_state"];

const BROKER: &str = "min.insync.replicas=2\n\
    group.initial.rebalance.delay.ms=0\n\
    initial.broker.registration.timeout.ms=180000\n\
    offsets.topic.num.partitions=1\n\
    transaction.state.log.num.partitions=1\n";

/// The way in which a broker is lost.
#[derive(Clone, Copy, PartialEq)]
pub enum Fault {
    Kill,
    /// SIGKILL of the active controller and of the broker.
    KillWithController,
    Terminate,
    /// SIGSTOP. Producers notice that only after their request timeout, so they are not measured.
    Pause,
}

/// The consequences of one fault. Times count from the signal.
pub struct Outage {
    /// The share of the broker's connections that precede the active controller's probe.
    pub probe_rank: Option<f64>,
    /// Until an observer of the log learns that the fencing is committed.
    pub fenced: Duration,
    /// Until it learns that the last ISR change is committed.
    pub committed: Duration,
    /// Until no other broker lists the lost one in the ISR of a partition with traffic.
    pub known: Duration,
    /// Until their replicas of these partitions have the new leader epochs.
    pub applied: Duration,
    /// It is missing after [`Fault::Pause`].
    pub clients: Option<ClientOutage>,
}

/// The consequences of a fault that ends the broker's process.
pub struct ClientOutage {
    /// Until the first and the last socket is closed.
    pub closed: [Duration; 2],
    /// Until the first and the last partition has acknowledged a message sent after the signal.
    pub acknowledged: [Duration; 2],
    /// The CPU time until the latter, of the surviving brokers, the controllers and the clients.
    pub cpu: [Duration; 3],
    /// The longest wait of librdkafka, the Java producer, the consumer and a transaction.
    pub waits: [Duration; 4],
    /// The longest wait of the Java producer in the second before the signal.
    pub usual: Duration,
}

/// The conditions of a [`Site`].
pub struct Setup {
    pub size: Size,
    /// The time between two messages of a producer.
    pub pause: Duration,
    /// Whether the brokers share the controllers' disk. Their data is otherwise in memory.
    pub is_on_disk: bool,
    /// A replacement for kcat's own librdkafka.
    pub librdkafka: Option<PathBuf>,
}

/// Running controllers, brokers and clients.
pub struct Site {
    pub cluster: KafkaCluster,
    size: Size,
    /// The time between two messages of a producer.
    pause: Duration,
    is_on_disk: bool,
    /// The topics with messages.
    topics: [String; 2],
    producers: [Producer; 2],
    connections: BTreeMap<i32, Connections>,
}

impl Site {
    /// Specifies a broker, with Kafka's default threads and timeouts.
    pub fn broker(release: &Release) -> NodeSpec {
        NodeSpec::java(release).properties(BROKER).properties(KEEP_IDLE_CONNECTIONS)
    }

    /// Starts formatted controllers, the brokers and the clients. Call [`Site::prepare`] next.
    /// The process must have its own mounts, as in [`crate::confine::network_only`].
    pub fn start(
        cluster: ProcessCluster,
        release: &Release,
        setup: &Setup,
        survivor: &NodeSpec,
        victim: &NodeSpec,
    ) -> Result<Site> {
        let Setup { size, pause, is_on_disk, .. } = *setup;
        size.reserve_files()?;
        let mut cluster = KafkaCluster::new(release, cluster);
        start_controllers(&mut cluster)?;
        cluster.launch_each(&BROKERS, |cluster, id| {
            if !is_on_disk {
                let data = cluster.dir().join(format!("node-{id}/data"));
                fs::create_dir_all(&data)?;
                stdout_of(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(data))?;
            }
            Ok(if id == VICTIM { victim } else { survivor }.clone())
        })?;
        for name in COORDINATORS {
            create_assigned(&cluster, name, placement(BROKERS).take(1))?;
        }
        let topics = size.create_topics(&cluster, BROKERS)?;
        // Brokers learn of this topic only when they have created the logs of the others.
        wait_for_partitions(&mut cluster, size.partitions, "the topics", is_in_sync)?;
        create_assigned(&cluster, TRANSACTIONS, placement(BROKERS))?;
        wait_for_partitions(&mut cluster, all_partitions(size), "the logs", is_in_sync)?;
        let (dir, brokers) = (cluster.dir(), cluster.bootstrap_servers());
        let producers = [
            Producer::librdkafka(dir, &brokers, &topics, setup)?,
            Producer::java(release, dir, &brokers, &topics, pause)?,
        ];
        let mut site = Site {
            cluster,
            size,
            pause,
            is_on_disk,
            topics,
            producers,
            connections: BTreeMap::new(),
        };
        for id in SURVIVORS {
            let mut connections = site.new_connections(id)?;
            connections.add(size.connections)?;
            site.connections.insert(id, connections);
        }
        Ok(site)
    }

    /// Replaces the controllers one by one. The brokers keep running.
    pub fn switch_controllers(&mut self, spec: &NodeSpec) -> Result<()> {
        start_controllers(&mut self.cluster)?;
        for id in self.controllers()? {
            self.cluster.end(id, End::Terminate)?;
            self.cluster.replace(id, spec.clone())?;
            start_controllers(&mut self.cluster)?;
        }
        Ok(())
    }

    /// Restarts lost nodes, and waits until each broker leads its share and has all its clients.
    pub fn prepare(&mut self, victim: &NodeSpec, has_probes: bool) -> Result<()> {
        let (cluster, count) = (&mut self.cluster, all_partitions(self.size));
        start_controllers(cluster)?;
        if !cluster.node(VICTIM)?.is_running() {
            cluster.restart_as(VICTIM, victim.clone())?;
            cluster.wait_for_broker(VICTIM)?;
        }
        wait_for_partitions(cluster, count, "full ISRs", is_in_sync)?;
        let election = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        block_on(cluster.admin().with_timeout(TIMEOUT).send_to_controller(&election))?;
        wait_for_partitions(cluster, count, "the preferred leaders", is_balanced)?;
        self.connect_to_victim(has_probes)?;
        self.connections.values().try_for_each(Connections::wait_until_open)?;
        self.cluster.wait_for_observers(&BROKERS)?;
        self.producers.iter().for_each(|it| it.set_sending(true));
        // After one more message for each partition, the producers know the new leaders.
        sleep(self.pause * 20);
        self.wait_for_clients()
    }

    /// Restarts a controller after each quarter of the connections, so that no probe is the oldest
    /// or the newest. Those two are closed before or after the clients flood the listen queue.
    fn connect_to_victim(&mut self, has_probes: bool) -> Result<()> {
        let (mut connections, mut left) = (self.new_connections(VICTIM)?, self.size.connections);
        for id in self.controllers()?.into_iter().filter(|_| has_probes) {
            // A client takes over the file descriptor of the old probe.
            self.cluster.end(id, End::Terminate)?;
            connections.add(self.size.connections / 4)?;
            left -= self.size.connections / 4;
            start_controllers(&mut self.cluster)?;
            wait_for(&format!("the probe of controller {id}"), TIMEOUT, || self.probe_rank(id))?;
        }
        connections.add(left)?;
        self.connections.insert(VICTIM, connections);
        Ok(())
    }

    /// Stages a fault after `delay`. The lost nodes stay down until [`Site::prepare`].
    pub fn lose(&mut self, fault: Fault, delay: Duration) -> Result<Outage> {
        let (due, count) = (Instant::now() + delay, all_partitions(self.size));
        // This fails at the end if a partition changes before the signal.
        let watch = Watch::start(&mut self.cluster)?;
        let mut survivors = Brokers::connect(&self.cluster, &SURVIVORS)?;
        ensure!(survivors.have(count, is_balanced)?, "a partition changed without a fault");
        let controller = self.cluster.wait_for_leader(0)?.leader;
        let probe_rank = self.probe_rank(controller)?;
        let connections = self.connections.remove(&VICTIM).context("the site is not prepared")?;
        let exit = watch_exit(self.cluster.process(VICTIM)?.id())?;
        let lost = (fault == Fault::KillWithController).then_some(controller).into_iter();
        let lost = lost.chain([VICTIM]).map(|id| self.cluster.node_mut(id)?.take_process());
        let mut lost = lost.collect::<Result<Vec<_>>>()?;
        let signal = match fault {
            Fault::Kill | Fault::KillWithController => Signal::KILL,
            Fault::Terminate => Signal::TERM,
            Fault::Pause => Signal::STOP,
        };
        sleep(due - Instant::now());
        ensure!(connections.first_close().is_none(), "a connection closed without a fault");

        let (meter, start) = (self.start_meter()?, Instant::now());
        lost.iter_mut().try_for_each(|process| process.signal(signal))?;
        let [known, applied] = survivors.wait_for_removal(&self.topics)?.map(|it| it - start);
        let mut clients = None;
        if fault != Fault::Pause {
            let exit = exit.recv_timeout(TIMEOUT).context("the broker does not exit")?;
            // New leaders and their followers can still delay later messages.
            sleep(Duration::from_secs(1));
            self.wait_for_clients()?;
            let first_close = connections.first_close().context("no connection has closed")?;
            let times = || self.producers.iter().flat_map(|it| it.first_acknowledgements(start));
            let (first, last) = times().min().zip(times().max()).context("no acknowledgement")?;
            let [usual, ..] =
                self.producers[1].longest_waits(start - Duration::from_secs(1)..start);
            clients = Some(ClientOutage {
                closed: [first_close.min(exit) - start, exit - start],
                acknowledged: [first - start, last - start],
                cpu: meter.until(last)?,
                waits: self.longest_waits(start),
                usual,
            });
        }
        // Each replica Fetch visits all its partitions, so even this traffic slows a restart down.
        self.producers.iter().for_each(|it| it.set_sending(false));
        wait_for_partitions(&mut self.cluster, count, "all ISRs to shrink", lacks_victim)?;
        let commits = watch.finish(&mut self.cluster, start)?;
        let (fenced, committed) = (commits.fenced, commits.last_change);
        Ok(Outage { probe_rank, fenced, committed, known, applied, clients })
    }

    /// Checks that a consumer reads every message once, in order, and at its acknowledged offset.
    /// Returns their number.
    pub fn verify(mut self) -> Result<usize> {
        let sent = self.producers.iter_mut().map(Producer::stop).sum::<Result<usize>>()?;
        (0..self.topics.len()).try_for_each(|index| self.read_topic(index))?;
        self.producers.iter_mut().try_for_each(|it| it.check_stored().context(it.name))?;
        self.cluster.kill_all();
        if !self.is_on_disk {
            stdout_of(Command::new("umount").args(self.cluster.brokers().map(|node| node.data())))?;
        }
        Ok(sent)
    }

    fn longest_waits(&self, since: Instant) -> [Duration; 4] {
        let [[librdkafka, ..], [java, consumer, transaction]] =
            self.producers.each_ref().map(|it| it.longest_waits(since..));
        [librdkafka, java, consumer, transaction]
    }

    fn read_topic(&mut self, index: usize) -> Result<()> {
        let mut kcat = kcat::consumer(&self.cluster, &self.topics[index]);
        kcat.args(["-f", "%p %o %s\n"]);
        let log = self.cluster.dir().join("consumer.log");
        let mut consumer = Process::start_piped("the consumer", &mut kcat, &log)?;
        for line in complete_lines(consumer.take_stdout()?) {
            let mut record = || -> Option<Result<()>> {
                let [partition, offset, name, number, _] = line.split(' ').collect::<Vec<_>>()[..]
                else {
                    return None;
                };
                let partition = partition.parse::<usize>().ok()? * self.topics.len() + index;
                let producer = self.producers.iter_mut().find(|it| it.name == name)?;
                Some(producer.ledger.record(&format!("stored {partition} {offset} {number}")))
            };
            record().with_context(|| format!("no producer sent {line:?}"))??;
        }
        let status = consumer.wait(TIMEOUT)?;
        ensure!(status.success(), "the consumer ended with {status}");
        Ok(())
    }

    fn wait_for_clients(&mut self) -> Result<()> {
        self.producers.iter_mut().try_for_each(Producer::flush)?;
        let [_, java] = &mut self.producers;
        java.wait_for_consumer_and_transaction()
    }

    /// Returns the controllers, with the active one last.
    fn controllers(&mut self) -> Result<Vec<i32>> {
        let mut quorum = self.cluster.wait_for_leader(0)?;
        quorum.voters.sort_by_key(|id| *id == quorum.leader);
        Ok(quorum.voters)
    }

    fn new_connections(&self, broker: i32) -> Result<Connections> {
        let address = (Ipv4Addr::LOCALHOST, self.cluster.port(broker)?);
        Connections::new(address.into(), Greeting::ApiVersions)
    }

    fn probe_rank(&mut self, controller: i32) -> Result<Option<f64>> {
        let victim = self.cluster.process(VICTIM)?.id();
        connection_rank(self.cluster.process(controller)?.id(), victim, self.cluster.port(VICTIM)?)
    }

    fn start_meter(&mut self) -> Result<CpuMeter> {
        let clients = self.producers.iter().flat_map(Producer::pids).chain([std::process::id()]);
        let mut groups = [Vec::new(), Vec::new(), clients.collect()];
        for id in self.cluster.running() {
            groups[usize::from(!BROKERS.contains(&id))].push(self.cluster.process(id)?.id());
        }
        CpuMeter::start(groups)
    }
}

fn all_partitions(size: Size) -> usize {
    size.partitions + COORDINATORS.len() + PER_TOPIC
}

/// Starts the stopped controllers, and waits until all have caught up.
fn start_controllers(cluster: &mut ProcessCluster) -> Result<()> {
    let stopped = cluster.controllers().filter(|node| !node.is_running());
    for id in Vec::from_iter(stopped.map(|node| node.id)) {
        cluster.node_mut(id)?.start_with(|name, command, log| {
            Process::start(name, command.gid(CONTROLLER_GROUP), log)
        })?;
    }
    cluster.wait_for_clean_start()
}

/// Waits until each running broker describes `count` partitions that satisfy `condition`.
fn wait_for_partitions(
    cluster: &mut ProcessCluster,
    count: usize,
    what: &str,
    condition: Condition,
) -> Result<()> {
    let running = Vec::from_iter(cluster.running().into_iter().filter(|id| BROKERS.contains(id)));
    let mut brokers = Brokers::connect(cluster, &running)?;
    wait_for(what, TIMEOUT, || {
        cluster.check()?;
        if brokers.have(count, condition)? {
            return Ok(Some(()));
        }
        // Describing all partitions takes CPU time from the brokers.
        sleep(Duration::from_millis(count as u64 / 10));
        Ok(None)
    })
}
