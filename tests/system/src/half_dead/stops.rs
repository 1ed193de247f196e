//! The stop of a healthy broker, while another one is stalled or is about to be busy.

use std::process::Command;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::{
    End, NodeSpec, Process, Release, SMALL_JVM, Signal, TIMEOUT, matching_lines, run, stdout_of,
    wait_for,
};

use super::KAFKA;
use super::failover::{ALL_BROKERS, ENABLED};
use super::site::{BROKERS, Site};
use crate::brokers::requests::{create_assigned, create_topic};
use crate::brokers::writer::Writer;
use crate::case::Stage;
use crate::network::{self, Cut};

const LEADERSHIPS: usize = 1300;
const SYNC: &str = "23ms";
/// A controlled shutdown waits for the busy broker, which takes minutes on a loaded machine. After
/// five minutes Kafka stops without the controller's consent, which must not count as a pass.
const BUSY_STOP_TIMEOUT: Duration = Duration::from_secs(280);
const ORDERS: [[i32; 3]; 6] =
    [[11, 12, 13], [11, 13, 12], [12, 11, 13], [12, 13, 11], [13, 11, 12], [13, 12, 11]];

/// A wrong MTU stalls broker 13, although its heartbeats, its Fetch requests and its ISRs look well.
pub(super) fn beside_a_stalled_broker(stage: &Stage) -> Result<()> {
    let mut site = Site::start(stage, vec![NodeSpec::quorate()], &BROKERS, "", &[])?;
    site.wait_until_clean()?;
    stage.step("only the brokers reach the controller", || {
        network::cut(&[(network::HUB, 1)], Cut::Packets)?;
        let mut command = Command::new(&stage.binary);
        let broker = site.cluster.node(12)?.endpoint();
        let output = run(
            command.args(["broker", "can-stop", "11", "--bootstrap-server", &broker]),
            TIMEOUT,
        )?;
        network::heal()?;
        let printed = String::from_utf8(output.stderr)?;
        let is_true = printed.contains("a broker has named the controllers at 192.0.2.1:9093");
        ensure!(is_true && !printed.contains("waiting"), "{printed}");
        Ok(printed)
    })?;
    network::drop_large_packets(1, 13)?;
    create_topic(&site.cluster, "unrelated", 40, &[12])?;
    wait_for("the finding", TIMEOUT, || {
        sleep(Duration::from_secs(1));
        Ok(site.report()?.findings.contains(&("stalled-broker".to_owned(), 13)).then_some(()))
    })?;
    stage.step("broker 11 cannot stop", || {
        let output = run(&mut site.quorate("broker can-stop 11 --wait --timeout 5"), TIMEOUT)?;
        let printed = String::from_utf8([output.stderr, output.stdout].concat())?;
        ensure!(
            output.status.code() == Some(1)
                && printed.contains("broker 13 is stalled")
                && printed.contains("led-by-11-0 would have 1"),
            "{printed}"
        );
        Ok(printed)
    })?;
    stage.step("the stalled broker can", || stdout_of(&mut site.quorate("broker can-stop 13")))?;
    ensure!(network::heal()? > 0, "no packet was dropped");
    stage.step("broker 11 can stop once 13 has caught up", || {
        stdout_of(&mut site.quorate("broker can-stop 11 --wait"))?;
        site.cluster.end(11, End::Terminate)?;
        let mut waits = Vec::new();
        for writer in std::mem::take(&mut site.writers) {
            waits.push(writer.longest_wait().as_secs());
            ensure!(writer.finish(&site.cluster)?.0 == 0, "messages are lost");
        }
        Ok(format!("the longest waits were {waits:?} s"))
    })
}

pub(super) fn busy_under_quorate(stage: &Stage) -> Result<()> {
    busy(stage, NodeSpec::quorate().properties(ENABLED))
}

pub(super) fn busy_under_java(stage: &Stage) -> Result<()> {
    busy(stage, NodeSpec::java(&Release::installed(KAFKA)?).properties(SMALL_JVM))
}

/// Broker 12 takes over all leaderships of broker 11, which is about a minute's work.
fn busy(stage: &Stage, controller: NodeSpec) -> Result<()> {
    let mut site = Site::start(stage, vec![controller], &BROKERS, "", &[])?;
    create_assigned(&site.cluster, "many", std::iter::repeat_n(BROKERS.to_vec(), LEADERSHIPS))?;
    let mut writers = Vec::new();
    for (index, replicas) in ORDERS.iter().enumerate() {
        let topic = format!("order-{index}");
        create_topic(&site.cluster, &topic, 1, replicas)?;
        writers.push(Writer::start(&site.cluster, &topic, &["acks=all", ALL_BROKERS])?);
    }
    let all_write = |writers: &[Writer]| {
        wait_for("all writes", 3 * TIMEOUT, || {
            sleep(Duration::from_secs(1));
            Ok(writers.iter().all(|writer| writer.wait() < Duration::from_secs(1)).then_some(()))
        })
    };
    sleep(Duration::from_secs(5));
    all_write(&writers)?;
    site.wait_until_whole()?;
    stage.step("stop broker 11", || {
        let tracers = [slow_syncs(stage, &mut site, 12)?, slow_syncs(stage, &mut site, 13)?];
        writers.iter().for_each(Writer::forget_waits);
        let mut stopping = site.cluster.node_mut(11)?.take_process()?;
        stopping.signal(Signal::TERM)?;
        stopping.wait(BUSY_STOP_TIMEOUT)?;
        sleep(Duration::from_secs(5));
        all_write(&writers)?;
        drop(tracers);
        let log = site.cluster.node(1)?.log();
        let fencings = matching_lines(&log, |line| line.contains("evidence=stalled"))?;
        ensure!(fencings.is_empty(), "a healthy broker was fenced: {fencings:?}");
        let waits = Vec::from_iter(writers.iter().map(|writer| writer.longest_wait().as_secs()));
        ensure!(waits.iter().any(|wait| *wait > 9), "broker 12 was busy for less than a session");
        Ok(format!("the producers of {ORDERS:?} waited {waits:?} s"))
    })?;
    for writer in writers {
        ensure!(writer.finish(&site.cluster)?.0 == 0, "messages are lost");
    }
    Ok(())
}

/// Delays each sync of a broker, until the result is dropped.
fn slow_syncs(stage: &Stage, site: &mut Site, id: i32) -> Result<Process> {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "/dev/null", "-p", &site.cluster.process(id)?.id().to_string()]);
    strace
        .args(["--trace=fsync,fdatasync", &format!("--inject=fsync,fdatasync:delay_enter={SYNC}")]);
    let log = stage.dir.join(format!("strace-{id}.log"));
    let process = Process::start("strace", &mut strace, &log)?;
    wait_for("strace to attach", TIMEOUT, || {
        Ok(matching_lines(&log, |line| line.contains(" attached"))?.pop())
    })?;
    Ok(process)
}
