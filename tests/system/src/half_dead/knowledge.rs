//! `can-stop` and a drain beside a fault that `doctor` has named. No partition may lose its writes.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, NodeSpec, TIMEOUT, run, stdout_of, wait_for};
use serde_json::Value;

use super::site::{BROKERS, MAX_WAIT, Site};
use crate::brokers::DISKS;
use crate::brokers::requests::{create_assigned, create_topic, delete_topic};
use crate::brokers::writer::Writer;
use crate::case::Stage;
use crate::network::{self, Cut};

const SHORT_LAG: &str = "replica.lag.time.max.ms=8000";

fn start(stage: &Stage, brokers: &[i32]) -> Result<Site> {
    let mut site = Site::start(stage, vec![NodeSpec::quorate()], brokers, SHORT_LAG, &[])?;
    site.wait_until_clean()?;
    Ok(site)
}

fn wait_for_finding(site: &mut Site, kind: &str) -> Result<()> {
    wait_for(kind, 2 * TIMEOUT, || {
        sleep(Duration::from_secs(1));
        Ok(site.report()?.findings.iter().any(|(found, _)| found == kind).then_some(()))
    })
}

/// Runs a command that must fail and print `reason`.
fn refuses(site: &Site, line: &str, reason: &str) -> Result<String> {
    let output = run(&mut site.quorate(line), TIMEOUT)?;
    let printed = String::from_utf8([output.stderr, output.stdout].concat())?;
    ensure!(output.status.code() == Some(1) && printed.contains(reason), "{line}: {printed}");
    Ok(printed)
}

/// Waits for longer than a write may take, and then until all writers get acknowledgements.
fn check_writes(site: &Site) -> Result<()> {
    sleep(MAX_WAIT);
    wait_for("all writes", TIMEOUT, || {
        let is_prompt = |writer: &Writer| writer.wait() < Duration::from_secs(1);
        Ok(site.writers.iter().all(is_prompt).then_some(()))
    })
}

fn finish_writers(site: &mut Site) -> Result<()> {
    for writer in std::mem::take(&mut site.writers) {
        ensure!(writer.finish(&site.cluster)?.0 == 0, "messages are lost");
    }
    Ok(())
}

/// Two demotions fill all ISRs again, so that the metadata no longer shows the fault.
pub(super) fn broken_link(stage: &Stage) -> Result<()> {
    let mut site = start(stage, &BROKERS)?;
    network::cut(&[(11, 13), (13, 11)], Cut::Packets)?;
    wait_for_finding(&mut site, "under-replicated")?;
    stdout_of(&mut site.quorate("broker demote 11 13"))?;
    wait_for("full ISRs", TIMEOUT, || Ok(site.symptom()?.is_none().then_some(())))?;
    stage.step("broker 12 cannot stop", || {
        let line = "broker can-stop 12 --wait --accept-unavoidable --timeout 10";
        let printed = refuses(&site, line, "broker 13 has not kept up with broker 11")?;
        check_writes(&site).map(|()| printed)
    })?;
    ensure!(network::heal()? > 0, "no packet was dropped");
    stage.step("it can once the link has worked", || {
        stdout_of(&mut site.quorate("broker promote 11 13"))?;
        let printed = stdout_of(&mut site.quorate("broker can-stop 12 --wait"))?;
        site.cluster.end(12, End::Terminate)?;
        check_writes(&site).map(|()| printed)
    })?;
    finish_writers(&mut site)
}

/// The drain would make broker 13 the leader of all its partitions.
pub(super) fn stalled_drain(stage: &Stage) -> Result<()> {
    let mut site = start(stage, &[11, 12, 13, 14])?;
    // Their replicas are on all brokers, so no drain could move them.
    finish_writers(&mut site)?;
    for topic in ["led-by-11", "led-by-12"] {
        delete_topic(&site.cluster, topic)?;
    }
    for number in 0..3 {
        let topic = format!("drained-{number}");
        create_topic(&site.cluster, &topic, 1, &[14, 13, 12])?;
        site.writers.push(Writer::start(&site.cluster, &topic, &[])?);
    }
    check_writes(&site)?;
    network::drop_large_packets(1, 13)?;
    create_topic(&site.cluster, "unrelated", 40, &[11, 12])?;
    wait_for_finding(&mut site, "stalled-broker")?;
    stage.step("the drain waits for the stalled broker", || {
        stdout_of(&mut site.quorate("broker drain 14 --yes"))?;
        check_writes(&site)?;
        check_writes(&site)?;
        let list: Value =
            serde_json::from_str(&stdout_of(&mut site.quorate("broker list --json"))?)?;
        let leaderships = list["brokers"][2]["leaderships"].as_i64().context("no broker 13")?;
        ensure!(leaderships == 0, "the stalled broker leads {leaderships} partitions");
        let printed = stdout_of(&mut site.quorate("moves"))?;
        ensure!(
            printed.contains("3 waiting") && printed.contains("13, which is stalled"),
            "{printed}"
        );
        Ok(printed)
    })?;
    ensure!(network::heal()? > 0, "no packet was dropped");
    stage.step("and then ends", || {
        let printed = stdout_of(&mut site.quorate("moves --wait"))?;
        ensure!(printed.contains("3 of 3 moves done"), "{printed}");
        check_writes(&site).map(|()| printed)
    })?;
    finish_writers(&mut site)
}

/// An unreplicated topic has put `--accept-unavoidable` into the operator's script.
pub(super) fn failed_disk(stage: &Stage) -> Result<()> {
    const SCRIPT: &str = "broker can-stop 12 --wait --accept-unavoidable";
    let mut site = start(stage, &BROKERS)?;
    create_topic(&site.cluster, "unreplicated", 1, &[12])?;
    create_assigned(&site.cluster, "wide", std::iter::repeat_n(BROKERS.to_vec(), 6))?;
    stdout_of(&mut site.quorate(SCRIPT))?;
    site.cluster.fail_disk(13, DISKS[1])?;
    wait_for_finding(&mut site, "failed-directory")?;
    stage.step("the script stops at the failed disk", || {
        let printed = refuses(&site, SCRIPT, "--accept-lost 13")?;
        check_writes(&site).map(|()| printed)
    })?;
    stage.step("its broker can stop", || {
        stdout_of(&mut site.quorate(&format!("{SCRIPT} --accept-lost 13")))?;
        let printed = stdout_of(&mut site.quorate("broker can-stop 13 --wait"))?;
        site.cluster.end(13, End::Terminate)?;
        check_writes(&site).map(|()| printed)
    })?;
    finish_writers(&mut site)
}
