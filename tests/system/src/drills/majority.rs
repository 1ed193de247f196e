//! The drills of `docs/operating/recover.md`.

use std::process::Command;

use anyhow::{Result, ensure};
use quorate_testkit::{
    End, Node, NodeSpec, Probe, Process, ProcessCluster, SMALL_JVM, TIMEOUT, copy_dir, run,
    stdout_of, wait_for,
};
use serde_json::Value;

use super::Setting;
use super::runbook::{ONE_COMMAND, Runbook};
use super::site::{Site, take_bundle};
use crate::brokers::requests::create_topic;
use crate::brokers::topics::describe;

const PAGE: &str = "docs/operating/recover.md";
const LOST: [i32; 2] = [1, 2];
const SURVIVOR: i32 = 3;
/// Keeps a killed broker unfenced, so that a topic which no broker sees can be assigned to it.
const LONG_SESSIONS: &str = "broker.session.timeout.ms=180000";

pub(super) fn lose_disks(setting: &Setting<'_>, controller: NodeSpec) -> Result<()> {
    let mut site =
        Site::start(setting, vec![controller.clone().properties(LONG_SESSIONS); 3], &[11, 12])?;
    site.step("change the metadata without the survivor", |site| outrun_survivor(setting, site))?;
    LOST.into_iter().try_for_each(|id| site.destroy_disk(id))?;
    site.reconfigure(&[], &controller)?;
    site.step("run the runbook", |site| recover(setting, site))?;
    site.step("start the brokers", |site| {
        // The stale replica gets the first chance to lead.
        site.cluster.start_brokers(&[11])?;
        site.cluster.start_brokers(&[12])?;
        let topics = describe(&site.cluster.bootstrap_servers())?;
        ensure!(!topics.contains_key("lost"), "the drill lost no metadata");
        Ok(String::new())
    })?;
    site.verify("lost")
}

/// Stops the survivor, and then commits changes that only the last broker's log has, and a topic
/// that only the other two voters have. Ends with all nodes stopped.
fn outrun_survivor(setting: &Setting<'_>, site: &mut Site<'_>) -> Result<String> {
    let Site { cluster, topics, brokers, .. } = site;
    cluster.wait_for_voters()?;
    cluster.end(SURVIVOR, End::Kill)?;
    cluster.wait_for_leader(0)?;
    topics.create(cluster, "late", brokers)?;
    topics.produce(cluster)?;
    if let [stale, current] = brokers[..] {
        cluster.end(stale, End::Terminate)?;
        topics.wait(cluster, "the ISRs to shrink", |_, partition| partition.isr == [current])?;
        topics.produce(cluster)?;
        ensure!(topics.missing(cluster, stale, "led-by-11")? > 0, "broker {stale} does not lag");
    }
    let last = brokers[brokers.len() - 1];
    cluster.end(last, End::Kill)?;
    create_topic(cluster, "lost", 1, &[last])?;
    cluster.kill_all();

    let has = |id, topic| -> Result<bool> {
        let mut command = Command::new(&setting.stage.binary);
        command.args(["metadata", "topics", "--directory"]).arg(cluster.node(id)?.data());
        Ok(stdout_of(&mut command)?.contains(&format!("  {topic} ")))
    };
    ensure!(!has(SURVIVOR, "late")? && has(last, "late")?, "the survivor does not lag");
    ensure!(!has(last, "lost")? && has(LOST[0], "lost")?, "no metadata will be lost");
    Ok(String::new())
}

fn recover(setting: &Setting<'_>, site: &mut Site<'_>) -> Result<String> {
    let mut runbook = Runbook::open(PAGE, setting.stage)?;
    let sources = [("SOURCES", take_bundle(site.cluster.node(SURVIVOR)?, &mut runbook)?)];
    let summary =
        site.rebuild_quorum(&mut runbook, "Compare the survivors", &sources, &["lost-metadata"])?;
    Ok(format!("{}; {summary}", runbook.finish(ONE_COMMAND)?))
}

/// The lost voters are replaced by Quorate nodes at new addresses, and then start again with their
/// old disks. They still know the survivor's address.
pub(super) fn old_voters_return(setting: &Setting<'_>, old: NodeSpec) -> Result<()> {
    let mut site = Site::start(setting, vec![old.clone().properties(LONG_SESSIONS); 3], &[11])?;
    site.step("change the metadata without the survivor", |site| outrun_survivor(setting, site))?;
    let mut retired = Vec::new();
    for id in LOST {
        let dir = setting.stage.dir.join(format!("old-{id}"));
        let mut node =
            Node::new(&setting.stage.binary, &dir, id, old.clone().properties(SMALL_JVM))?;
        node.set_port(site.cluster.port(id)?);
        node.configure(&site.cluster.quorum_property())?;
        copy_dir(&site.cluster.node(id)?.data(), &node.data())?;
        site.destroy_disk(id)?;
        retired.push(node);
    }
    // With this timeout, a busy machine does not cause an election.
    let patient = NodeSpec::quorate().properties("controller.quorum.fetch.timeout.ms=30000");
    site.reconfigure(&LOST, &patient)?;
    site.step("run the runbook", |site| recover(setting, site))?;
    site.cluster.start(11)?;

    site.cluster.end(SURVIVOR, End::Terminate)?;
    let before = site.cluster.wait_for_leader(0)?;
    site.step("the old voters elect each other", |site| {
        for node in &mut retired {
            node.start_with(Process::start)?;
        }
        let leader = wait_for("a leader among the old voters", TIMEOUT, || {
            let mut views = retired.iter().map(|node| Probe::new(node.port()).describe());
            Ok(views.find_map(|view| view.ok()?.filter(|now| now.high_watermark > 0)))
        })?;
        site.cluster.start(SURVIVOR)?;
        wait_for_alarm(&mut site.cluster)?;
        Ok(format!("node {SURVIVOR} rejects their epoch {} with an alarm", leader.epoch))
    })?;
    site.cluster.wait_for_broker(11)?;
    site.verify("lost")?;
    let after = site.cluster.wait_for_voters()?;
    ensure!(
        (after.leader, after.epoch, &after.voters) == (before.leader, before.epoch, &before.voters),
        "the old voters disturbed the quorum: {before:?} became {after:?}"
    );
    Ok(())
}

fn wait_for_alarm(cluster: &mut ProcessCluster) -> Result<()> {
    wait_for("the alarm retired-voter", TIMEOUT, || {
        cluster.check()?;
        let output = run(&mut cluster.quorum_command(&["describe", "--json"]), TIMEOUT)?;
        let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let mut findings = report["findings"].as_array().into_iter().flatten();
        let names_old_voter = |it: &Value| LOST.iter().any(|&id| it["nodeId"] == id);
        Ok(findings.any(|it| it["kind"] == "retired-voter" && names_old_voter(it)).then_some(()))
    })
}
