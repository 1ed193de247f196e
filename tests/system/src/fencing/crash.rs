//! Brokers that die, or seem to. The session is so long that only an early fencing ends a wait.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, Node, NodeSpec, Process, SMALL_JVM, TIMEOUT, free_port, matching_lines, wait_for,
};

use super::site::{BROKERS, OBSERVATION, Site};
use super::steady::{admit_probes, pause_for, reject_probes};
use crate::brokers::KafkaCluster;
use crate::brokers::observe::{self, EarlyFencings};
use crate::brokers::requests::configure_broker;
use crate::interop::history::History;
use crate::network::Reject;

pub(super) const LONG_SESSION: &str = "broker.session.timeout.ms=3600000";
const LONG_SILENCE: &str = "quorate.broker.silence.timeout.ms=1800000";

const DEMOTED: &str = "quorate.demoted";

pub(super) fn kill(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[0];
    fence(site, id, "refused", |cluster| cluster.end(id, End::Kill))?;
    site.produce()?;
    restart(site, id)
}

pub(super) fn kill_with_controller(site: &mut Site<'_>) -> Result<String> {
    let (id, leader) = (BROKERS[1], site.cluster.wait_for_voters()?.leader);
    fence(site, id, "refused", |cluster| {
        // The controller dies first, so that its successor has to find the proof.
        cluster.end(leader, End::Kill)?;
        cluster.end(id, End::Kill)
    })?;
    site.produce()?;
    site.cluster.start(leader)?;
    restart(site, id)
}

pub(super) fn kill_behind_firewall(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[0];
    reject_probes(site, &BROKERS, Reject::Reset)?;
    // Closed connections count only with a silence timeout, and only after a heartbeat to the
    // present leader.
    site.restart_controllers(&format!("{LONG_SESSION}\n{LONG_SILENCE}"))?;
    thread::sleep(OBSERVATION);
    fence(site, id, "disconnected", |cluster| cluster.end(id, End::Kill))?;
    Ok(format!("{}, {}", restart(site, id)?, admit_probes()?))
}

/// The second process claims the live broker's listener and directory id, as a cloned machine does.
pub(super) fn duplicate(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[0];
    let listener = format!("listeners=BROKER://127.0.0.1:{}", free_port()?);
    let (dir, spec) = (site.stage.dir.join("duplicate"), site.spec(id).properties(&listener));
    let mut second = Node::new(&site.stage.binary, &dir, id, spec)?;
    second.configure(&format!("process.roles=broker\n{}", site.cluster.quorum_property()))?;
    fs::create_dir(second.data())?;
    let meta = "meta.properties";
    fs::copy(site.cluster.node(id)?.data().join(meta), second.data().join(meta))?;
    second.start_with(Process::start)?;
    let wait_for_rejection = |second: &Node| {
        let before = observe::rejected_registrations(second)?;
        wait_for("the second process to be rejected", TIMEOUT, || {
            let count = observe::rejected_registrations(second)?;
            Ok((count > before).then_some(count))
        })
    };
    wait_for_rejection(&second)?;
    // A paused broker sends nothing, but it will serve again.
    site.cluster.pause(id)?;
    thread::sleep(OBSERVATION);
    let rejections = wait_for_rejection(&second)?;
    site.cluster.resume(id)?;
    second.end(End::Kill)?;
    Ok(format!("rejected {rejections} times, also during a pause of the first"))
}

pub(super) fn false_alarm(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[1];
    site.restart_controllers(&format!("{LONG_SESSION}\nquorate.broker.silence.timeout.ms=1500"))?;
    thread::sleep(OBSERVATION);
    let epoch = site.cluster.read_log()?.broker(id)?.epoch;
    fence(site, id, "silent", |cluster| cluster.pause(id))?;
    site.cluster.resume(id)?;
    site.wait_until_whole()?;
    let now = site.cluster.history.broker(id)?.epoch;
    ensure!(now == epoch, "broker {id} registered again: its epoch {epoch} became {now}");
    wait_for("a controller to log the false alarm", TIMEOUT, || {
        Ok(observe::reports(&site.cluster, "broker is alive after an early fencing", id)?.pop())
    })?;

    let watch = EarlyFencings::watch(&site.cluster, id)?;
    pause_for(site, id, Duration::from_secs(5))?;
    let lines = watch.lines(&site.cluster)?;
    ensure!(lines.is_empty(), "there was no backoff: {}", lines[0]);
    site.restart_controllers(LONG_SESSION)?;
    Ok("unfenced with the same epoch; the next pause was tolerated".to_owned())
}

/// Java inherits a broker that was fenced early and one that is demoted, and then hands back.
pub(super) fn java_successor(site: &mut Site<'_>) -> Result<String> {
    let (killed, demoted, java) = (BROKERS[0], BROKERS[2], 3);
    site.cluster.end(java, End::Terminate)?;
    ensure!(leads(&site.cluster.history, demoted), "broker {demoted} has no leadership to give up");
    configure_broker(&site.cluster, demoted, DEMOTED, Some("true"))?;
    site.cluster.wait("the demoted broker to lead nothing", |history| !leads(history, demoted))?;
    ensure!(site.cluster.history.is_in_sync(), "the demotion has shrunk an ISR");
    site.wait_until_whole()?;
    fence(site, killed, "refused", |cluster| cluster.end(killed, End::Kill))?;
    ensure!(!leads(&site.cluster.history, demoted), "the demoted broker was elected");

    let spec = NodeSpec::java(&site.cluster.release).properties(SMALL_JVM).properties(LONG_SESSION);
    site.cluster.restart_as(java, spec)?;
    site.cluster.elect(java)?;
    site.produce()?;
    restart(site, killed)?;
    site.produce()?;
    let registration = site.cluster.history.broker(killed)?.epoch;
    let entry = site.cluster.history.entries.iter().find(|it| it.offset == registration);
    let by = entry.context("no record is at the broker's epoch")?.leader;
    ensure!(by == java, "controller {by} has registered the broker, not Java");

    site.cluster.elect(1)?;
    site.cluster
        .wait("the demoted broker to lead nothing again", |history| !leads(history, demoted))?;
    configure_broker(&site.cluster, demoted, DEMOTED, None)?;
    site.cluster.wait("the promoted broker to lead", |history| leads(history, demoted))?;
    for node in site.cluster.nodes().filter(|node| node.is_java()) {
        let is_error =
            |line: &str| [" WARN ", " ERROR ", "Exception"].iter().any(|it| line.contains(it));
        let lines = matching_lines(&node.log(), |line| line.contains(DEMOTED) && is_error(line))?;
        ensure!(lines.is_empty(), "{} logged: {}", node.name(), lines[0]);
    }
    Ok("Java registered and unfenced the broker, and restored its ISRs".to_owned())
}

fn leads(history: &History, broker: i32) -> bool {
    history.partitions.values().any(|partition| partition.leader == broker)
}

/// Stops a broker, and waits until this evidence has removed it from all partitions.
fn fence(
    site: &mut Site<'_>,
    id: i32,
    evidence: &str,
    stop: impl FnOnce(&mut KafkaCluster) -> Result<()>,
) -> Result<()> {
    site.cluster.fence_early(id, evidence, stop)?;
    site.cluster.wait(&format!("broker {id} to be fenced and replaced"), |history| {
        history.broker(id).is_ok_and(|broker| broker.fenced)
            && history.partitions.values().all(|it| it.leader >= 0 && !it.isr.contains(&id))
    })
}

fn restart(site: &mut Site<'_>, id: i32) -> Result<String> {
    site.cluster.start(id)?;
    rejoin(site, id)
}

/// Waits until a broker's new process is in sync.
pub(super) fn rejoin(site: &mut Site<'_>, id: i32) -> Result<String> {
    site.cluster.wait(&format!("broker {id} to be unfenced and in sync"), |history| {
        history.broker(id).is_ok_and(|broker| !broker.fenced) && history.is_in_sync()
    })?;
    observe::check_registered_at_once(site.cluster.node(id)?)?;
    Ok("its restart registered at the first attempt".to_owned())
}
