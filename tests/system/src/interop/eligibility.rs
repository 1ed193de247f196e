//! `cargo xtask interop eligibility`: the right replica leads after a lost log directory, and
//! after a kill of every process. Each broker has two log directories.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_rpc::service::{RequestContext, ServiceRequest};
use quorate_testkit::{End, NO_SNAPSHOTS, NodeSpec, Release, RequestFilter, copy_dir};
use quorate_wire::message::{ApiKey, BrokerHeartbeatRequest};
use quorate_wire::metadata::PartitionRecord;

use super::history::History;
use super::{BROKER_VERSIONS, audit};
use crate::brokers::{DISKS, KafkaCluster};
use crate::case::{Case, Stage};
use crate::step::step;

const CONTROLLER: i32 = 1;
const BROKERS: [i32; 3] = [11, 12, 13];
const MESSAGES: usize = 1000;

/// The event that comes first when a broker returns with an empty replica.
#[derive(Clone, Copy, Debug)]
enum First {
    Assignment,
    Unfencing,
}

struct Run {
    cluster: KafkaCluster,
    /// The brokers reach the controller through it.
    filter: RequestFilter,
}

pub(super) fn case() -> Case {
    Case::with_kafka("interop::eligibility", BROKER_VERSIONS[0], run)
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    let check = &stage.name;
    let builder = stage.builder().release(release).static_voters(true);
    let cluster = builder.properties(NO_SNAPSHOTS).controllers([NodeSpec::quorate()]).format()?;
    let filter = RequestFilter::start(cluster.port(CONTROLLER)?)?;
    let mut run = Run { cluster: KafkaCluster::new(release, cluster), filter };
    step(check, "start", || {
        run.cluster.start_controllers()?;
        run.cluster.launch_each(&BROKERS, |it, id| Ok(spec(it, &run.filter, id, &DISKS)))?;
        Ok(format!("{} brokers", BROKERS.len()))
    })?;
    step(check, "an empty replica is reported before its broker is unfenced", || {
        run.lose_directory(11, 12, First::Assignment)
    })?;
    let mut summary = "no message lost with a log directory".to_owned();
    step(check, "an empty replica is reported after its broker is unfenced", || {
        run.lose_directory(12, 13, First::Unfencing)
    })?;
    step(check, "every process is killed, and one broker stays away", || {
        let result = run.kill_everything()?;
        summary += &format!("; {result}");
        Ok(result)
    })?;
    step(check, "logs", || audit::finish(check, &mut run.cluster, release))?;
    Ok(summary)
}

/// Specifies a broker. Its metadata log is on neither disk, so it survives their failure.
fn spec(cluster: &KafkaCluster, filter: &RequestFilter, id: i32, disks: &[&str]) -> NodeSpec {
    // The consumer needs its group's offsets, whichever broker is away.
    cluster.on_disks(id, NodeSpec::broker(&cluster.release, 3), disks).properties(&format!(
        "controller.quorum.voters={CONTROLLER}@127.0.0.1:{}\nmetadata.log.dir={}\n\
         replica.high.watermark.checkpoint.interval.ms=200\nbroker.heartbeat.interval.ms=500",
        filter.port(),
        cluster.disk(id, "metadata").display(),
    ))
}

impl Run {
    /// Fails the directory of one replica, stops both brokers, and starts the damaged one first,
    /// without that directory. If its empty replica is elected, the complete copy is truncated.
    fn lose_directory(&mut self, damaged: i32, intact: i32, first: First) -> Result<String> {
        let topic = &format!("lost-{damaged}");
        self.create(topic, &format!("{intact}:{damaged}"))?;
        let holds_replica =
            |disk: &&str| self.cluster.disk(damaged, disk).join(format!("{topic}-0")).exists();
        let (failed, remaining): (Vec<_>, Vec<_>) = DISKS.into_iter().partition(holds_replica);
        self.cluster.fail_disk(damaged, failed.first().context("the replica is on no disk")?)?;
        self.wait(topic, "the failed replica to leave the ISR", |it| it.isr == [intact])?;
        self.cluster.end(intact, End::Terminate)?;
        self.cluster.end(damaged, End::Terminate)?;

        let lost = self.cluster.read_log()?.topic(topic)[0].directories[1];
        let is_assigned = |partition: &PartitionRecord| partition.directories[1] != lost;
        self.filter.block(match first {
            First::Assignment => requests_unfencing,
            First::Unfencing => {
                |frame| parse(frame).is_some_and(|it| it.api() == ApiKey::AssignReplicasToDirs)
            }
        });
        let spec = spec(&self.cluster, &self.filter, damaged, &remaining);
        self.cluster.restart_as(damaged, spec)?;
        match first {
            First::Assignment => self.wait(topic, "the new directory", is_assigned)?,
            First::Unfencing => self.cluster.wait_for_broker(damaged)?,
        }
        let history = self.cluster.read_log()?;
        let is_in_order = history.broker(damaged)?.fenced == is_assigned(history.topic(topic)[0]);
        ensure!(is_in_order, "the proxy did not separate the assignment from the unfencing");
        self.filter.block(|_| false);
        self.cluster.wait_for_broker(damaged)?;
        self.wait(topic, "the new directory", is_assigned)?;
        let leader = self.cluster.history.topic(topic)[0].leader;
        ensure!(leader == -1, "broker {leader} was elected with an empty replica");

        self.cluster.start_brokers(&[intact])?;
        self.wait(topic, "both replicas to be in sync", |it| it.isr.len() == 2)?;
        self.check_messages(topic)
    }

    /// Lets a Java controller and then Quorate recover from the same disks.
    fn kill_everything(&mut self) -> Result<String> {
        let topic = "killed";
        self.create(topic, "11:12:13,12:13:11,13:11:12")?;
        self.cluster.wait("full ISRs", History::is_in_sync)?;
        self.cluster.kill_all();
        let directories: Vec<_> = self.cluster.nodes().map(|node| node.data()).collect();
        directories.iter().try_for_each(|dir| copy_dir(dir, &dir.with_extension("killed")))?;

        let with_java = self.recover(NodeSpec::java(&self.cluster.release))?;
        self.cluster.kill_all();
        // The audit reads this file as the log of a Quorate node.
        self.cluster.rotate_output(CONTROLLER)?;
        for dir in &directories {
            fs::remove_dir_all(dir)?;
            fs::rename(dir.with_extension("killed"), dir)?;
        }
        let with_quorate = self.recover(NodeSpec::quorate())?;
        let missing: Vec<_> = with_java.difference(&with_quorate).collect();
        ensure!(missing.is_empty(), "only Kafka brought these partitions online: {missing:?}");
        // Kafka fences brokers in an arbitrary order, so it may have brought none online.
        let partitions = self.cluster.history.topic(topic);
        ensure!(
            partitions.iter().all(|it| it.leader >= 0),
            "a partition is offline: {partitions:?}"
        );
        self.check_messages(topic)?;
        Ok(format!(
            "{} of {} partitions online after a kill, and {} with Kafka",
            with_quorate.len(),
            self.cluster.history.partitions.len(),
            with_java.len()
        ))
    }

    /// Starts a controller, and all brokers but the first. Returns the partitions with a leader.
    fn recover(&mut self, controller: NodeSpec) -> Result<BTreeSet<(String, i32)>> {
        self.cluster.history = History::default();
        self.cluster.restart_as(CONTROLLER, controller)?;
        self.cluster.wait("all sessions to expire", |history| {
            history.brokers.len() == BROKERS.len() && history.brokers.values().all(|it| it.fenced)
        })?;
        self.cluster.start_brokers(&BROKERS[1..])?;
        // The elections are in the batch of the unfencing.
        let history = self.cluster.read_log()?;
        let online = history.topics.keys().flat_map(|name| {
            let led = history.topic(name).into_iter().filter(|it| it.leader >= 0);
            led.map(|it| (name.clone(), it.partition_id))
        });
        Ok(online.collect())
    }

    /// Creates a topic with a minimum ISR size of 2, and produces with `acks=all`.
    fn create(&mut self, topic: &str, assignment: &str) -> Result<()> {
        self.cluster
            .create_with_tool(topic, &format!("{assignment} --config min.insync.replicas=2"))?;
        let tools = self.cluster.tools();
        tools.produce(topic, &messages().iter().map(String::as_str).collect::<Vec<_>>())?;
        self.cluster.wait("the directories of the replicas", |history| {
            let is_known = |id| history.brokers.values().any(|it| it.directories.contains(id));
            history.topic(topic).iter().all(|it| it.directories.iter().all(is_known))
        })
    }

    fn check_messages(&self, topic: &str) -> Result<String> {
        let read = BTreeSet::from_iter(self.cluster.tools().consume(topic, MESSAGES)?);
        let lost = messages().difference(&read).count();
        ensure!(lost == 0, "{lost} of {MESSAGES} acknowledged messages of {topic} are lost");
        Ok(format!("{MESSAGES} messages"))
    }

    fn wait(
        &mut self,
        topic: &str,
        what: &str,
        holds: impl Fn(&PartitionRecord) -> bool,
    ) -> Result<()> {
        self.cluster.wait(what, |history| holds(history.topic(topic)[0]))
    }
}

fn messages() -> BTreeSet<String> {
    (0..MESSAGES).map(|number| format!("{number:04}")).collect()
}

fn parse(frame: Bytes) -> Option<ServiceRequest> {
    let (listener, address) =
        (quorate_core::ListenerName::new("CONTROLLER"), [127, 0, 0, 1].into());
    let context = RequestContext::anonymous(listener, address, quorate_core::Instant::default());
    ServiceRequest::parse(frame, context).ok()
}

/// Whether a request is the heartbeat of a broker that is ready to be unfenced.
fn requests_unfencing(frame: Bytes) -> bool {
    let request = parse(frame).filter(|request| request.api() == ApiKey::BrokerHeartbeat);
    let heartbeat = request.and_then(|it| it.decode::<BrokerHeartbeatRequest>().ok());
    heartbeat.is_some_and(|heartbeat| !heartbeat.want_fence)
}
