//! Three real brokers under the load of two producers, and the delay that the loss of one causes.

mod producer;

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_admin::{BlockingConnection, Endpoint, block_on};
use quorate_testkit::{
    NodeSpec, Process, ProcessCluster, Release, Signal, TIMEOUT, complete_lines, wait_for,
};
use quorate_wire::message::{ElectLeadersRequest, MetadataRequest, MetadataResponsePartition};

use self::producer::Producer;
use crate::load::Watch;
use crate::monitoring::quorum::create_assigned;

const BROKERS: [i32; 3] = [11, 12, 13];
/// Always the same broker, because a survivor that has just restarted is slow to take over.
const VICTIM: i32 = BROKERS[0];
const TOPIC: &str = "messages";
const PARTITIONS: usize = 12;
/// The pause between two Metadata requests to a broker.
const POLL: Duration = Duration::from_millis(10);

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

/// The consequences of one fault.
pub struct Outage {
    /// From the signal until an observer of the log learns that the last ISR change is committed.
    pub committed: Duration,
    /// From the signal until no other broker lists the lost one in an ISR.
    pub applied: Duration,
    /// The longest wait of a message from librdkafka, and from the Java client.
    pub waits: Option<[Duration; 2]>,
}

/// Running controllers, brokers and producers.
pub struct Site {
    pub cluster: ProcessCluster,
    producers: [Producer; 2],
}

impl Site {
    /// Starts the brokers of [`Site::add_brokers`] and the producers. The controllers must be running.
    pub fn start(mut cluster: ProcessCluster, release: &Release) -> Result<Site> {
        BROKERS.into_iter().try_for_each(|id| cluster.start(id))?;
        BROKERS.into_iter().try_for_each(|id| cluster.wait_for_broker(id))?;
        // As after automatic placement, the survivors share the leaderships of a lost broker.
        let replicas = |partition: usize| {
            let step = 1 + partition / BROKERS.len() % 2;
            [0, step, 2 * step].map(|it| BROKERS[(partition + it) % BROKERS.len()]).to_vec()
        };
        create_assigned(&cluster, TOPIC, (0..PARTITIONS).map(replicas))?;
        wait_for_partitions(&mut cluster, "the topic", is_balanced)?;
        let (dir, brokers) = (cluster.dir(), cluster.bootstrap_servers());
        let producers =
            [Producer::librdkafka(dir, &brokers)?, Producer::java(release, dir, &brokers)?];
        Ok(Site { cluster, producers })
    }

    /// Formats the brokers.
    pub fn add_brokers(cluster: &mut ProcessCluster, release: &Release) -> Result<()> {
        let spec = NodeSpec::broker(release, 3).properties("min.insync.replicas=2");
        BROKERS.into_iter().try_for_each(|id| cluster.add_broker(id, spec.clone()))
    }

    /// Restarts lost nodes, and waits until each broker leads its share and gets messages.
    pub fn recover(&mut self) -> Result<()> {
        let cluster = &mut self.cluster;
        cluster.start_controllers()?;
        for id in BROKERS {
            if !cluster.node(id)?.is_running() {
                cluster.start(id)?;
                cluster.wait_for_broker(id)?;
            }
        }
        cluster.wait_for_clean_start()?;
        wait_for_partitions(cluster, "full ISRs", |it| it.isr_nodes.len() == BROKERS.len())?;
        let election = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        block_on(cluster.admin().with_timeout(TIMEOUT).send_to_controller(&election))?;
        wait_for_partitions(cluster, "the preferred leaders", is_balanced)?;
        // After one more message for each partition, the producers know the new leaders.
        sleep(Duration::from_millis(300));
        self.longest_waits(Instant::now()).map(drop)
    }

    /// Stages a fault after `delay`. The lost nodes stay down until [`Site::recover`].
    pub fn lose(&mut self, fault: Fault, delay: Duration) -> Result<Outage> {
        let watch = Watch::start(&mut self.cluster)?;
        sleep(delay);
        let cluster = &mut self.cluster;
        let mut brokers = connect(cluster)?;
        ensure!(all_partitions(&mut brokers, is_balanced)?, "a partition changed without a fault");
        brokers.retain(|(id, _)| *id != VICTIM);
        let controller = cluster.wait_for_leader(0)?.leader;
        let lost = (fault == Fault::KillWithController).then_some(controller).into_iter();
        let lost = lost.chain([VICTIM]).map(|id| cluster.node_mut(id)?.take_process());
        let mut lost = lost.collect::<Result<Vec<_>>>()?;
        let signal = match fault {
            Fault::Kill | Fault::KillWithController => Signal::KILL,
            Fault::Terminate => Signal::TERM,
            Fault::Pause => Signal::STOP,
        };

        let start = Instant::now();
        lost.iter_mut().try_for_each(|process| process.signal(signal))?;
        let is_dropped = |it: &MetadataResponsePartition| {
            it.isr_nodes.len() == BROKERS.len() - 1 && !it.isr_nodes.contains(&VICTIM)
        };
        while !all_partitions(&mut brokers, is_dropped)? {
            ensure!(start.elapsed() < TIMEOUT, "the ISRs do not drop just broker {VICTIM}");
            sleep(POLL);
        }
        let applied = start.elapsed();

        let mut waits = None;
        if fault != Fault::Pause {
            lost.iter_mut().try_for_each(|process| process.wait(TIMEOUT).map(drop))?;
            // New leaders and their followers can still delay later messages.
            sleep(Duration::from_secs(1));
            waits = Some(self.longest_waits(start)?);
        }
        let committed = watch.finish(&mut self.cluster, start)?.last_change;
        Ok(Outage { committed, applied, waits })
    }

    /// Checks that a consumer reads every message once, in order, and at its acknowledged offset.
    /// Returns their number.
    pub fn verify(mut self) -> Result<usize> {
        let sent = self.producers.iter_mut().map(Producer::stop).sum::<Result<usize>>()?;
        let mut kcat = Command::new("kcat");
        kcat.args(["-C", "-b", &self.cluster.bootstrap_servers(), "-t", TOPIC]);
        kcat.args(["-o", "beginning", "-e", "-f", "%p %o %s\n"]);
        let log = self.cluster.dir().join("consumer.log");
        let mut consumer = Process::start_piped("the consumer", &mut kcat, &log)?;
        for line in complete_lines(consumer.take_stdout()?) {
            let mut record = || -> Option<Result<()>> {
                let [partition, offset, name, number, _] = line.split(' ').collect::<Vec<_>>()[..]
                else {
                    return None;
                };
                let producer = self.producers.iter_mut().find(|it| it.name == name)?;
                Some(producer.ledger.record(&format!("stored {partition} {offset} {number}")))
            };
            record().with_context(|| format!("no producer sent {line:?}"))??;
        }
        let status = consumer.wait(TIMEOUT)?;
        ensure!(status.success(), "the consumer ended with {status}");
        self.producers.iter().try_for_each(|it| it.ledger.check_stored().context(it.name))?;
        Ok(sent)
    }

    fn longest_waits(&mut self, since: Instant) -> Result<[Duration; 2]> {
        let [librdkafka, java] = &mut self.producers;
        Ok([librdkafka.longest_wait(since)?, java.longest_wait(since)?])
    }
}

fn is_balanced(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() == BROKERS.len()
        && partition.replica_nodes.first() == Some(&partition.leader_id)
}

fn connect(cluster: &ProcessCluster) -> Result<Vec<(i32, BlockingConnection)>> {
    let open = |id| {
        let endpoint = Endpoint::new("127.0.0.1", cluster.port(id)?);
        Ok((id, BlockingConnection::open(&endpoint, TIMEOUT)?))
    };
    BROKERS.into_iter().map(open).collect()
}

fn wait_for_partitions(
    cluster: &mut ProcessCluster,
    what: &str,
    condition: impl Fn(&MetadataResponsePartition) -> bool,
) -> Result<()> {
    let mut brokers = connect(cluster)?;
    wait_for(what, TIMEOUT, || {
        cluster.check()?;
        Ok(all_partitions(&mut brokers, &condition)?.then_some(()))
    })
}

/// Tells whether each broker describes all partitions in a way that satisfies `condition`.
fn all_partitions(
    brokers: &mut [(i32, BlockingConnection)],
    condition: impl Fn(&MetadataResponsePartition) -> bool,
) -> Result<bool> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    for (_, broker) in brokers {
        let topics = broker.send(&request)?.topics;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.filter(|it| condition(it)).count() != PARTITIONS {
            return Ok(false);
        }
    }
    Ok(true)
}
