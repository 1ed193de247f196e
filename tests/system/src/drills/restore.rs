//! The drills of `docs/operating/backup.md`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, TIMEOUT, wait_for};

use super::Setting;
use super::runbook::{ONE_COMMAND, Runbook};
use super::site::{PLAN, Site, plan_variables, take_inventories};
use crate::brokers::requests::{create_topic, delete_topic, reassign};
use crate::brokers::topics::describe;
use crate::case::Stage;

const PAGE: &str = "docs/operating/backup.md";
const BACKUP: &str = "metadata.backup";
const REVIEW: &str = "Review the restore";

/// The state of the brokers' copies of the metadata log at the time of the restore.
#[derive(Clone, Copy)]
pub(super) enum BrokerLogs {
    Kept,
    Lost,
}

/// In the backup, broker 11 leads `led-by-11` and is the only replica of `moved`. By the time of
/// the restore it lacks messages of both, the topic `late` exists, and `deleted` is gone.
pub(super) fn after_changes(
    setting: &Setting<'_>,
    controllers: Vec<NodeSpec>,
    broker_logs: BrokerLogs,
) -> Result<()> {
    let mut site = Site::start(setting, controllers, &[11, 12])?;
    let mut runbook = Runbook::open(PAGE, setting.stage)?;
    let backup = [("BACKUP", BACKUP.to_owned())];
    site.step("take a backup", |Site { cluster, topics, .. }| {
        create_topic(cluster, "deleted", 1, &[12])?;
        topics.create(cluster, "moved", &[11])?;
        topics.produce(cluster)?;
        topics.wait(cluster, "preferred leaders", |_, it| it.leader == it.replicas[0])?;
        let controllers = [("CONTROLLERS", cluster.bootstrap())];
        runbook.run("Take a backup", &[&backup[..], &controllers].concat())?;
        let report = runbook.run("Verify a backup", &backup)?;
        ensure!(report.contains("2 brokers, 4 topics"), "{report}");
        Ok(String::new())
    })?;
    site.step("change leaders, ISRs and assignments", |Site { cluster, topics, .. }| {
        delete_topic(cluster, "deleted")?;
        reassign(cluster, "moved", &[12])?;
        topics.create(cluster, "late", &[11, 12])?;
        topics.wait(cluster, "the move", |name, it| name != "moved" || it.replicas == [12])?;
        topics.produce(cluster)?;
        cluster.end(11, End::Terminate)?;
        topics.wait(cluster, "the ISRs to shrink", |_, partition| partition.isr == [12])?;
        topics.produce(cluster)?;
        for name in ["led-by-11", "led-by-12", "moved", "late"] {
            ensure!(topics.missing(cluster, 11, name)? > 0, "broker 11 has all of {name}");
        }
        Ok(String::new())
    })?;
    site.cluster.kill_all();
    site.controllers().into_iter().try_for_each(|id| site.destroy_disk(id))?;
    site.reconfigure(&[], &NodeSpec::quorate())?;
    let mut risks = vec!["lost-metadata", "rebuilt-topics", "empty-partitions"];
    match broker_logs {
        BrokerLogs::Kept => risks.push("newer-metadata"),
        BrokerLogs::Lost => {
            site.cluster.brokers().try_for_each(|node| fs::remove_dir_all(node.log_dir()))?
        }
    }
    site.step("run the runbook", |site| {
        let summary = site.rebuild_quorum(&mut runbook, REVIEW, &backup, &risks)?;
        Ok(format!("{}; {summary}", runbook.finish(ONE_COMMAND)?))
    })?;
    site.step("start the stale broker first", |site| {
        site.cluster.start_brokers(&[11])?;
        let topics = describe(&site.cluster.bootstrap_servers())?;
        ensure!(topics.values().all(|it| it.leader != 11), "a stale replica leads: {topics:?}");
        site.cluster.start_brokers(&[12])?;
        Ok(String::new())
    })?;
    site.topics.track("deleted");
    site.verify("new")
}

/// Needs no JVM: the broker's directory is only formatted.
pub(super) fn damaged(stage: &Stage) -> Result<()> {
    let mut cluster = stage.builder().controllers([NodeSpec::quorate()]).format()?;
    cluster.add_broker(11, NodeSpec::quorate())?;
    cluster.start_controllers()?;
    let mut runbook = Runbook::open(PAGE, stage)?;
    let mut variables = vec![("BACKUP", BACKUP.to_owned()), ("CONTROLLERS", cluster.bootstrap())];
    // A new quorum has nothing to back up until its first metadata is committed.
    wait_for("a backup", TIMEOUT, || Ok(runbook.run("Take a backup", &variables).ok()))?;
    cluster.end_all()?;
    variables.extend(plan_variables(&cluster, take_inventories(&cluster, &mut runbook)?));
    variables.push(("RISKS", "lost-metadata".to_owned()));

    let file = stage.dir.join(BACKUP);
    let intact = fs::read(&file)?;
    let mut copies = vec![[&intact[..], b"\n"].concat()];
    for at in [0, 15, 40, intact.len() / 2, intact.len() - 33, intact.len() - 32, intact.len() - 1]
    {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        copies.extend([flipped, intact[..at].to_vec()]);
    }
    stage.step("restore damaged copies", || {
        for (index, copy) in copies.iter().enumerate() {
            fs::write(&file, copy)?;
            let before = contents(&stage.dir)?;
            for heading in ["Verify a backup", REVIEW, "Write the plan"] {
                let output = runbook.attempt(heading, &variables)?;
                let names_file = String::from_utf8_lossy(&output.stderr).contains(BACKUP);
                ensure!(output.status.code() == Some(1) && names_file, "copy {index}: {output:?}");
            }
            ensure!(contents(&stage.dir)? == before, "copy {index} has changed a file");
        }
        Ok(format!("{} refused", copies.len()))
    })?;
    stage.step("restore the intact file", || {
        fs::write(&file, &intact)?;
        runbook.run("Write the plan", &variables)?;
        ensure!(stage.dir.join(PLAN).exists(), "no plan was written");
        Ok(String::new())
    })
}

/// Reads all regular files under a directory, except the drill's own log.
fn contents(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = quorate_testkit::contents(dir)?;
    found.remove(&dir.join("runbook.log"));
    Ok(found)
}
