//! `quorate.broker.impaired.failover.enable`, with the default timeouts of brokers and clients.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{End, NodeSpec, Release, SMALL_JVM, matching_lines, stdout_of};

use super::KAFKA;
use super::site::{BROKERS, Site};
use crate::brokers::requests::create_topic;
use crate::brokers::writer::Writer;
use crate::case::Stage;
use crate::faults::{self, Disk, Fault, Injector};
use crate::network::{self, Cut};
use crate::random::Random;
use crate::size::Size;

pub(super) const ENABLED: &str = "quorate.broker.impaired.failover.enable=true";
/// Connects to every broker, as a producer with many partitions does. A client that is connected
/// only to the hung broker can keep returning to it, as `docs/operating/fencing.md` says.
pub(super) const ALL_BROKERS: &str = "enable.sparse.connections=false";
/// The length of a fault, unless the writes resume.
const FAULT: Duration = Duration::from_secs(120);
/// The time within which a leader drops a follower.
const DROP: Duration = Duration::from_secs(45);

pub(super) fn under_quorate(stage: &Stage) -> Result<()> {
    outages(stage, NodeSpec::quorate().properties(ENABLED), true)
}

pub(super) fn under_java(stage: &Stage) -> Result<()> {
    outages(stage, NodeSpec::java(&Release::installed(KAFKA)?).properties(SMALL_JVM), false)
}

fn outages(stage: &Stage, controller: NodeSpec, is_quorate: bool) -> Result<()> {
    let mut site = Site::start(stage, vec![controller], &BROKERS, "", &[])?;
    let (victim, others) = BROKERS.split_at(1);
    for name in ["hung-disk", "isolated-leader"] {
        // An isolated leader stays, because no follower has its latest `acks=1` messages.
        let fails_over = is_quorate && name == "hung-disk";
        stage.step(name, || {
            let writer = |acks| {
                let topic = format!("{name}-{acks}");
                create_topic(&site.cluster, &topic, 1, &BROKERS)?;
                Writer::start(&site.cluster, &topic, &[&format!("acks={acks}"), ALL_BROKERS])
            };
            let (all, one) = (writer("all")?, writer("1")?);
            sleep(Duration::from_secs(10));
            site.wait_until_whole()?;
            let mut faults = Injector::new("half-dead", &mut site, Random::new(0));
            let active = match name {
                "hung-disk" => faults.begin(Fault::Disk(Disk::Hung), victim)?,
                _ => faults::cut(&[[others, victim]], Cut::Connections)?,
            };
            let (start, has_resumed) = (Instant::now(), || all.longest_wait() > DROP / 2);
            while !has_resumed() && start.elapsed() < FAULT {
                sleep(Duration::from_secs(1));
            }
            ensure!(has_resumed() == fails_over, "writes have resumed: {}", has_resumed());
            let wait = all.longest_wait().max(all.wait()).as_secs();
            sleep(Duration::from_secs(5));
            let report = faults.cluster.report()?;
            ensure!(!is_quorate || report.names(victim[0]), "{report:?}");
            faults.end(active)?;
            let (safe, (lost, sent)) = (all.finish(&site.cluster)?, one.finish(&site.cluster)?);
            ensure!(safe.0 == 0, "{} acks=all messages are lost", safe.0);
            ensure!(fails_over || lost == 0, "{lost} acks=1 messages are lost without a failover");
            Ok(format!(
                "acks=all waited {wait} s, and lost 0 of {}; acks=1 lost {lost} of {sent}",
                safe.1
            ))
        })?;
    }
    Ok(())
}

pub(super) fn no_false_alarm(stage: &Stage) -> Result<()> {
    let pool = [1, 2, 3, 4].map(|id| format!("{id}@{}", network::raft_address(id))).join(",");
    let spec = NodeSpec::quorate().properties(&format!(
        "{ENABLED}\nquorate.voters.pool={pool}\nquorate.voters.count=3\n\
         quorate.voters.replace.after.ms=30000"
    ));
    let mut site = Site::start(stage, vec![spec; 4], &BROKERS, "", &[])?;
    let mut step = |name, work: fn(&mut Site) -> Result<()>| {
        stage.step(name, || {
            work(&mut site)?;
            site.wait_until_clean()?;
            check_no_reaction(&mut site)
        })
    };
    step("a rolling restart", |site| BROKERS.into_iter().try_for_each(|id| restart(site, id)))?;
    step("two more in a row, each with a failover in the middle", |site| {
        for id in BROKERS.into_iter().chain(BROKERS) {
            if id != BROKERS[1] {
                restart(site, id)?;
                continue;
            }
            stdout_of(&mut site.quorate(&format!("broker can-stop {id} --wait")))?;
            site.cluster.end(id, End::Terminate)?;
            let quorum = site.cluster.wait_for_leader(0)?;
            let voters = block_on(site.cluster.admin().leader())?.voters().without(quorum.leader);
            let successor = voters.live_ids().next().context("no other voter")?;
            stdout_of(&mut site.quorate(&format!("quorum transfer --to {successor}")))?;
            site.cluster.start_brokers(&[id])?;
        }
        Ok(())
    })?;
    step("a rebalance", |site| {
        create_topic(&site.cluster, "uneven", 30, &BROKERS[..2])?;
        stdout_of(&mut site.quorate("rebalance --yes --wait")).map(drop)
    })?;
    step("a pause of all brokers", |site| {
        let mut faults = Injector::new("half-dead", site, Random::new(0));
        faults.inject(Fault::Pause, &BROKERS, 45_000..45_001)
    })?;
    step("a failover", |site| {
        let leader = site.cluster.wait_for_leader(0)?.leader;
        Injector::new("half-dead", site, Random::new(0)).inject(Fault::Kill, &[leader], 5000..5001)
    })?;
    step("3,000 new partitions", |site| {
        Size::REAL.create_topics(&site.cluster, BROKERS)?;
        sleep(DROP);
        Ok(())
    })?;
    step(
        "a rolling restart of the controllers, into an idle cluster without no-op records",
        |site| {
            for writer in std::mem::take(&mut site.writers) {
                ensure!(writer.finish(&site.cluster)?.0 == 0, "messages are lost");
            }
            for id in 1..=4 {
                let spec = site.specs[&id].clone().properties(quorate_testkit::NO_IDLE_WRITES);
                site.cluster.restart_as(id, spec)?;
                site.cluster.wait_for_clean_start()?;
            }
            sleep(DROP);
            Ok(())
        },
    )
}

fn restart(site: &mut Site, id: i32) -> Result<()> {
    stdout_of(&mut site.quorate(&format!("broker can-stop {id} --wait")))?;
    site.cluster.restart_broker(id, End::Terminate)
}

fn check_no_reaction(site: &mut Site) -> Result<String> {
    let reactions = ["evidence=stalled", "a voter automatically"];
    for node in site.cluster.controllers() {
        let lines =
            matching_lines(&node.log(), |line| reactions.iter().any(|it| line.contains(it)))?;
        ensure!(lines.is_empty(), "{} has logged {lines:?}", node.name());
    }
    for name in ["QuorateFinding", "QuorateImpairedBroker"] {
        let alerts = format!(r#"ALERTS{{alertstate="firing",alertname="{name}"}}"#);
        let fired = site.prometheus.values(&format!("max_over_time({alerts}[1h])"))?;
        ensure!(fired.is_empty(), "{name} has fired {} times", fired.len());
    }
    // These are wrong even if they end before an alert fires.
    let blaming = r#"quorate_finding{code=~"unstable-broker|isolated-leader"}"#;
    let blamed = site.prometheus.values(&format!("max_over_time({blaming}[1h])"))?;
    ensure!(blamed.is_empty(), "a healthy broker was blamed {} times", blamed.len());
    Ok(String::new())
}
