//! Disturbances that a live broker must survive unfenced. Each one checks that it has happened.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{End, TIMEOUT, matching_lines, wait_for};

use super::site::{BROKERS, CLOSING_BROKER, CONTROLLERS, OBSERVATION, Site};
use crate::brokers::observe;
use crate::brokers::requests::configure_broker;
use crate::network::{self, Reject};

pub(super) fn pause(site: &mut Site<'_>) -> Result<String> {
    pause_for(site, BROKERS[0], Duration::from_secs(5))?;
    Ok(String::new())
}

pub(super) fn pause_for(site: &mut Site<'_>, broker: i32, time: Duration) -> Result<()> {
    site.cluster.pause(broker)?;
    thread::sleep(time);
    let pid = site.cluster.process(broker)?.id();
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    ensure!(status.contains("(stopped)"), "broker {broker} was not paused");
    site.cluster.resume(broker)
}

/// Alternates between the end of the active controller and a transfer. The pauses between them
/// range from too short for a heartbeat to longer than the limit for closed connections.
pub(super) fn failovers(site: &mut Site<'_>, count: usize) -> Result<String> {
    let earlier = site.cluster.read_log()?.leaders.len();
    for round in 0..2 * count {
        match round % 6 {
            0 | 2 => fail_over(site, End::Kill)?,
            4 => fail_over(site, End::Terminate)?,
            _ => transfer(site)?,
        }
        match round % 5 {
            0 | 1 => {}
            2 => thread::sleep(Duration::from_millis(300)),
            3 => _ = site.wait_for_connections()?,
            _ => thread::sleep(Duration::from_millis(3500)),
        }
    }
    let changes = site.cluster.read_log()?.leaders.len() - earlier;
    ensure!(changes >= 2 * count, "the log has only {changes} leader changes");
    Ok(format!("{count} of each, {changes} leader changes"))
}

fn fail_over(site: &mut Site<'_>, how: End) -> Result<()> {
    let before = site.cluster.wait_for_voters()?;
    site.cluster.end(before.leader, how)?;
    site.cluster.wait_for_leader(before.epoch)?;
    site.cluster.start(before.leader)?;
    site.cluster.wait_for_clean_start()
}

fn transfer(site: &mut Site<'_>) -> Result<()> {
    let before = site.cluster.wait_for_voters()?;
    let admin = site.cluster.admin().with_timeout(TIMEOUT);
    block_on(admin.transfer(before.leader % 3 + 1))?;
    site.cluster.wait_for_leader(before.epoch).map(drop)
}

pub(super) fn idle_probes(site: &mut Site<'_>) -> Result<String> {
    for _ in 0..2 {
        let first = CONTROLLERS.map(|id| probe(site, id));
        for (id, first) in CONTROLLERS.into_iter().zip(first) {
            let first = first?;
            wait_for(&format!("controller {id} to open another probe"), TIMEOUT, || {
                Ok((probe(site, id)? != first).then_some(()))
            })?;
        }
    }
    Ok("each controller has replaced its probe twice".to_owned())
}

fn probe(site: &mut Site<'_>, controller: i32) -> Result<u64> {
    observe::wait_for_probe(&mut site.cluster, controller, CLOSING_BROKER)
}

/// The limit is below the heartbeat interval, so the connection closes after every heartbeat.
pub(super) fn idle_connections(site: &mut Site<'_>) -> Result<String> {
    site.restart_controllers("connections.max.idle.ms=1000")?;
    site.wait_until_whole()?;
    let texts = ["heartbeat-channel", "disconnected"];
    wait_for_lines(site, &BROKERS, &texts, 3, |_| Ok(()))?;
    Ok("three heartbeat connections of each broker".to_owned())
}

pub(super) fn reauthentication(site: &mut Site<'_>) -> Result<String> {
    let leader = site.wait_for_connections()?;
    for id in BROKERS {
        let texts = ["is_renewal=true", &format!("User:node-{id}")];
        wait_for_lines(site, &[leader], &texts, 2, |_| Ok(()))?;
    }
    Ok("twice by each broker".to_owned())
}

pub(super) fn reload_certificates(site: &mut Site<'_>) -> Result<String> {
    let issue = |site: &Site<'_>, id| {
        site.authority.settings(&site.stage.dir, &format!("node-{id}")).map(drop)
    };
    wait_for_lines(site, &CONTROLLERS, &[": reloaded"], 1, |site| {
        CONTROLLERS.into_iter().try_for_each(|id| issue(site, id))
    })?;
    wait_for_lines(site, &BROKERS, &["Created new SERVER SSL"], 1, |site| {
        BROKERS.into_iter().try_for_each(|id| {
            issue(site, id)?;
            let file = site.stage.dir.join(format!("node-{id}.keystore.pem"));
            let key = "listener.name.broker.ssl.keystore.location";
            configure_broker(&site.cluster, id, key, file.to_str())
        })
    })?;
    Ok("on every controller and broker".to_owned())
}

/// Runs `cause`, and waits until each of the nodes logs `count` more lines with all of `texts`.
fn wait_for_lines(
    site: &mut Site<'_>,
    nodes: &[i32],
    texts: &[&str],
    count: usize,
    cause: impl FnOnce(&Site<'_>) -> Result<()>,
) -> Result<()> {
    let logged = |id| -> Result<usize> {
        let wanted = |line: &str| texts.iter().all(|text| line.contains(text));
        Ok(matching_lines(&site.cluster.node(id)?.log(), wanted)?.len())
    };
    let before = nodes.iter().map(|&id| logged(id)).collect::<Result<Vec<_>>>()?;
    cause(site)?;
    nodes.iter().zip(before).try_for_each(|(&id, before)| {
        wait_for(&format!("node {id} to log {texts:?}"), TIMEOUT, || {
            Ok((logged(id)? >= before + count).then_some(()))
        })
    })
}

pub(super) fn restart_proxies(site: &mut Site<'_>, brokers: &[i32]) -> Result<String> {
    let mut closed = 0;
    for downtime_ms in [50, 500, 2000] {
        closed += restart_proxy(site, brokers, Duration::from_millis(downtime_ms))?;
    }
    Ok(format!("3 restarts closed {closed} connections"))
}

/// Without a probe, only the broker's quick return shows that it is alive. The silence timeout
/// makes closed connections count.
pub(super) fn restart_unprobed_proxy(site: &mut Site<'_>) -> Result<String> {
    reject_probes(site, &BROKERS[..1], Reject::Reset)?;
    site.restart_controllers("quorate.broker.silence.timeout.ms=8000")?;
    let mut closed = 0;
    for _ in 0..3 {
        closed += restart_proxy(site, &BROKERS[..1], Duration::from_millis(50))?;
    }
    thread::sleep(OBSERVATION);
    Ok(format!("3 restarts closed {closed} connections, {}", admit_probes()?))
}

fn restart_proxy(site: &mut Site<'_>, brokers: &[i32], downtime: Duration) -> Result<usize> {
    site.wait_for_connections()?;
    // The heartbeat follows the connection.
    thread::sleep(Duration::from_millis(500));
    let total = brokers.iter().map(|&id| site.stop_proxy(id)).sum::<Result<usize>>()?;
    thread::sleep(downtime);
    brokers.iter().try_for_each(|&id| site.start_proxy(id))?;
    Ok(total)
}

/// A firewall makes a live broker look dead: its probe ends, its address refuses connections, and
/// after a failover it has no connection to the new leader. With only one such broker, the rule
/// for a missing majority does not help.
pub(super) fn firewalls(site: &mut Site<'_>) -> Result<()> {
    for (name, brokers, how) in [
        ("open probes, ICMP prohibited", &BROKERS[..1], Reject::Prohibited),
        ("closed probes, TCP reset", &[CLOSING_BROKER], Reject::Reset),
        ("all brokers, TCP reset", &BROKERS, Reject::Reset),
        ("all brokers, ICMP port unreachable", &BROKERS, Reject::PortUnreachable),
    ] {
        site.unchanged_by(&format!("a firewall ({name})"), |site| firewall(site, brokers, how))?;
    }
    Ok(())
}

fn firewall(site: &mut Site<'_>, brokers: &[i32], how: Reject) -> Result<String> {
    reject_probes(site, brokers, how)?;
    if brokers.contains(&CLOSING_BROKER) {
        for id in CONTROLLERS {
            wait_for(&format!("controller {id} to lose its probe"), TIMEOUT, || {
                let open = observe::connections(&mut site.cluster, id, CLOSING_BROKER)?;
                Ok(open.is_empty().then_some(()))
            })?;
        }
        // A new leader cannot tell a more recent refusal from a death.
        thread::sleep(Duration::from_secs(3));
    }
    // The pause keeps the broker from reaching the new leader before that one looks for proof.
    let paused = brokers[brokers.len() - 1];
    site.cluster.pause(paused)?;
    transfer(site)?;
    thread::sleep(Duration::from_millis(500));
    site.cluster.resume(paused)?;
    site.wait_for_connections()?;
    fail_over(site, End::Kill)?;
    thread::sleep(OBSERVATION);
    // From here on, no controller has ever reached these brokers.
    site.restart_controllers("")?;
    fail_over(site, End::Kill)?;
    thread::sleep(OBSERVATION);
    admit_probes()
}

pub(super) fn reject_probes(site: &Site<'_>, brokers: &[i32], how: Reject) -> Result<()> {
    let ports = brokers.iter().map(|&id| site.cluster.port(id));
    network::reject_loopback(&ports.collect::<Result<Vec<_>>>()?, how)
}

pub(super) fn admit_probes() -> Result<String> {
    let packets = network::heal_loopback()?;
    ensure!(packets > 0, "the firewall has rejected no probe");
    Ok(format!("{packets} packets rejected"))
}
