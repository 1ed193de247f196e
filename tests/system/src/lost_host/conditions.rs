//! The conditions under which the leader's host is alive, and could seem lost.

use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_admin::Connector;
use quorate_security::Settings;
use quorate_testkit::NodeSpec;
use quorate_testkit::pki::Authority;

use super::links;
use super::quorum::{Quorum, VOTERS};
use crate::case::Stage;
use crate::network;
use crate::random::Random;
use crate::secure::pki;

const SECOND: Duration = Duration::from_secs(1);

fn writer(workload: &str) -> NodeSpec {
    NodeSpec::quorate().args(&["--workload", workload])
}

pub(super) fn paused_leader(stage: &Stage) -> Result<()> {
    // An idle leader holds a Fetch for 0.5 s, so the longest pause would race the fetch timeout.
    let quorum = Quorum::start(stage, &writer("inflight=1,size=100,rate=20"))?;
    // A full accept queue has this effect. Only the acknowledgements can then save the leader.
    links::drop_incoming(quorum.leader, "tcp flags == syn")?;
    quorum.endure(
        |quorum| {
            for ms in [90, 200, 400, 1000, 1500] {
                quorum.pause(&[quorum.leader], Duration::from_millis(ms))?;
                sleep(SECOND);
            }
            Ok(())
        },
        |_| {
            network::heal()?;
            Ok("pauses of 90 to 1,500 ms".to_owned())
        },
    )
}

/// A CPU quota stops a process for the rest of each period. Signals do that without a cgroup, for
/// which the check would need root.
pub(super) fn throttled(stage: &Stage) -> Result<()> {
    let mut random = Random::new(1);
    Quorum::start(stage, &NodeSpec::quorate())?.endure(
        |quorum| {
            for nodes in [vec![quorum.leader], quorum.followers(), VOTERS.to_vec()] {
                for _ in 0..15 {
                    quorum.pause(&nodes, random.millis(80..400))?;
                    sleep(Duration::from_millis(20));
                }
            }
            Ok(())
        },
        |_| Ok("runs for 20 ms after every 80 to 400 ms".to_owned()),
    )
}

/// The quorum is idle, so that few records make up for lost acknowledgements.
pub(super) fn packet_loss(stage: &Stage) -> Result<()> {
    let quorum = Quorum::start(stage, &NodeSpec::quorate())?;
    for node in VOTERS {
        links::drop_incoming(node, "numgen random mod 100 < 5")?;
    }
    quorum.endure(wait, |_| {
        let dropped = network::heal()?;
        ensure!(dropped > 0, "no packet was dropped");
        Ok(format!("5 % each way, {dropped} packets"))
    })
}

/// A packet passes two links, so it takes 50 to 150 ms.
pub(super) fn jitter(stage: &Stage) -> Result<()> {
    VOTERS.into_iter().try_for_each(|node| links::delay(&stage.dir, node, 50, 25))?;
    Quorum::start(stage, &NodeSpec::quorate())?.endure(wait, slow_round_trip)
}

/// Other programs fill the queues of all links at once, again and again.
pub(super) fn saturated(stage: &Stage) -> Result<()> {
    for node in VOTERS {
        links::delay(&stage.dir, node, 1, 0)?;
        links::limit_rate(node)?;
    }
    Quorum::start(stage, &NodeSpec::quorate())?.endure(
        |quorum| {
            saturate(quorum)?;
            sleep(10 * SECOND);
            Ok(())
        },
        saturate,
    )
}

fn saturate(quorum: &Quorum<'_>) -> Result<String> {
    let mut transfers = Vec::new();
    for follower in quorum.followers() {
        transfers.push(links::transfer(quorum.leader, follower)?);
        transfers.push(links::transfer(follower, quorum.leader)?);
    }
    thread::scope(|scope| {
        let senders: Vec<_> =
            transfers.into_iter().map(|send| scope.spawn(|| send(8 * SECOND))).collect();
        sleep(3 * SECOND);
        let effect = slow_round_trip(quorum);
        senders.into_iter().try_for_each(|sender| sender.join().expect("a sender panicked"))?;
        effect
    })
}

/// Each batch takes 0.6 s to pass, and the acknowledgements wait behind it.
pub(super) fn saturated_by_leader(stage: &Stage) -> Result<()> {
    VOTERS.into_iter().try_for_each(|node| links::delay(&stage.dir, node, 1, 0))?;
    let quorum = Quorum::start(stage, &writer("inflight=1,size=300000,rate=1"))?;
    VOTERS.into_iter().try_for_each(links::limit_rate)?;
    quorum.endure(wait, |quorum| {
        let delayed = links::delayed_packets(quorum.followers()[0])?;
        ensure!(delayed > 1000, "the rate limit delayed only {delayed} packets");
        Ok("a batch of 300 kB each second, at 4 Mbit/s".to_owned())
    })
}

/// With one follower gone, a hint cannot elect anybody. The other follower must fetch again before
/// the leader resigns, although its attempts to connect during the gap were lost.
pub(super) fn short_gaps(stage: &Stage) -> Result<()> {
    let mut quorum = Quorum::start(stage, &writer("inflight=1,size=100,rate=20"))?;
    quorum.kill(quorum.followers()[0])?;
    quorum.endure(
        |quorum| {
            for ms in [350, 1350] {
                links::isolate(quorum.leader)?;
                sleep(Duration::from_millis(ms));
                ensure!(network::heal()? > 0, "no packet was dropped");
                sleep(3 * SECOND);
            }
            Ok(())
        },
        |_| Ok("gaps of 350 and 1,350 ms, with a voter down".to_owned()),
    )
}

/// The probes pass TLS and SASL, renew their sessions, and leave no warning.
pub(super) fn short_sessions(stage: &Stage) -> Result<()> {
    const LOGIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required \
        username=\"node\" password=\"secret\" user_node=\"secret\";";
    let authority = Authority::new("ca")?;
    let connector = Connector::new(&Settings::new([
        ("security.protocol", "SASL_SSL"),
        ("ssl.truststore.certificates", authority.pem()),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", LOGIN),
    ]))?;
    let listener = format!(
        "listener.security.protocol.map=CONTROLLER:SASL_SSL\nsasl.enabled.mechanisms=PLAIN\n\
         sasl.mechanism.controller.protocol=PLAIN\nconnections.max.reauth.ms=4000\n\
         listener.name.controller.plain.sasl.jaas.config={LOGIN}"
    );
    let quorum = Quorum::start_with(stage, connector, |node| {
        let host = network::ip(node).to_string();
        let stores = pki::host_properties(&stage.dir, node.into(), &authority, &host)?;
        Ok(NodeSpec::quorate().properties(&listener).properties(&stores))
    })?;
    const WARNING: &str = "WARN quorate_network";
    let before = quorum.count_lines(WARNING)?;
    quorum.endure(
        |quorum| {
            // A follower confirms a silence with such a connection.
            links::round_trip(quorum.followers()[0], quorum.leader)?;
            wait(quorum)
        },
        |quorum| {
            ensure!(quorum.count_lines(WARNING)? == before, "a node has warned of a connection");
            Ok("SASL_SSL with sessions of 4 s".to_owned())
        },
    )
}

fn wait(_: &mut Quorum<'_>) -> Result<()> {
    sleep(SECOND);
    Ok(())
}

fn slow_round_trip(quorum: &Quorum<'_>) -> Result<String> {
    let mut longest = Duration::ZERO;
    for follower in quorum.followers() {
        longest = longest.max(links::round_trip(follower, quorum.leader)?);
    }
    ensure!(longest >= SECOND / 10, "the links are not impaired: a round trip takes {longest:?}");
    Ok(format!("{} ms to connect", longest.as_millis()))
}
