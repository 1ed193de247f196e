//! False evidence against a broker that runs must lose nothing, and the price of that rule.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::{End, TIMEOUT, stdout_of, wait_for};

use super::crash::{LONG_SESSION, rejoin};
use super::site::{BROKERS, OBSERVATION, SIDECAR_BROKER, Site};
use crate::brokers::clients::Clients;
use crate::brokers::requests::{create_assigned, create_topic};
use crate::brokers::writer::Writer;
use crate::brokers::{kcat, observe};

/// The time in which a controller acts on proof, and the brokers learn of that.
const REACTION: Duration = Duration::from_millis(1500);

/// The end of a sidecar looks exactly like the death of its broker. If the broker's unreplicated
/// topic lost its leader, the coordinator would skip that topic's marker (KAFKA-20734).
pub(super) fn commit_without_sidecar(site: &mut Site<'_>) -> Result<String> {
    let topics = ["replicated", "solo"];
    // The first broker is the coordinator of every transaction.
    let coordinators = std::iter::repeat_n(BROKERS.to_vec(), 3);
    create_assigned(&site.cluster, "__transaction_state", coordinators)?;
    create_topic(&site.cluster, topics[0], 1, &BROKERS)?;
    create_topic(&site.cluster, topics[1], 1, &[SIDECAR_BROKER])?;
    let servers = site.cluster.bootstrap_servers();
    let mut clients = Clients::start(&site.cluster.release, site.cluster.dir(), &servers)?;
    clients.execute(&format!("begin-across {}", topics.join(",")))?;

    site.stop_proxy(SIDECAR_BROKER)?;
    thread::sleep(REACTION);
    clients.execute("commit-across")?;
    thread::sleep(REACTION);
    site.start_proxy(SIDECAR_BROKER)?;

    site.wait_until_whole()?;
    for topic in topics {
        wait_for(&format!("the committed message of {topic}"), TIMEOUT, || {
            let mut consumer = kcat::consumer(&site.cluster, topic);
            let messages = stdout_of(consumer.args(["-X", "isolation.level=read_committed"]))?;
            Ok((messages.trim() == "across").then_some(()))
        })?;
    }
    ensure!(has_withheld_proof(site, SIDECAR_BROKER)?, "the controller never had the false proof");
    Ok("both topics have the committed message".to_owned())
}

/// The price: such a broker's real death waits for its session, or for its next process.
pub(super) fn kill_last_replica(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[1];
    create_topic(&site.cluster, "unreplicated", 1, &[id])?;
    site.cluster.expect_stop(id)?;
    site.cluster.end(id, End::Kill)?;
    wait_for(
        "the proof of the death",
        TIMEOUT,
        || Ok(has_withheld_proof(site, id)?.then_some(())),
    )?;
    thread::sleep(OBSERVATION);
    let broker = site.cluster.read_log()?.broker(id)?;
    ensure!(!broker.fenced, "broker {id} was fenced before its session ended");
    let epoch = broker.epoch;
    site.cluster.start(id)?;
    site.cluster.wait("the next process to register", |history| {
        history.broker(id).is_ok_and(|broker| broker.epoch > epoch)
    })?;
    rejoin(site, id)
}

fn has_withheld_proof(site: &Site<'_>, broker: i32) -> Result<bool> {
    let lines = observe::reports(&site.cluster, "lose its last in-sync replica", broker)?;
    Ok(lines.iter().any(|line| line.contains("refuses connections")))
}

/// A leader that cannot read its fencing would keep acknowledging messages with `acks=1`.
pub(super) fn write_without_controllers(site: &mut Site<'_>) -> Result<String> {
    let id = BROKERS[0];
    // The firewall of the other steps would stop this producer together with the probes.
    site.restart_controllers(&format!("{LONG_SESSION}\nquorate.broker.probes.enable=false"))?;
    create_topic(&site.cluster, "acks-1", 1, &BROKERS)?;
    let writer = Writer::start(&site.cluster, "acks-1", &["acks=1"])?;
    // Closed connections are evidence only after a heartbeat to the present leader.
    thread::sleep(OBSERVATION);

    site.stop_proxy(id)?;
    thread::sleep(2 * OBSERVATION);
    site.start_proxy(id)?;

    site.wait_for_connections()?;
    site.cluster.wait_for_observers(&BROKERS)?;
    let (lost, sent) = writer.finish(&site.cluster)?;
    ensure!(lost == 0, "{lost} of {sent} acknowledged messages are lost");
    site.restart_controllers(LONG_SESSION)?;
    Ok(format!("all {sent} messages are stored"))
}
