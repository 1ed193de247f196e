//! Recoveries with a broker that is stale or late.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use anyhow::{Result, ensure};
use quorate_testkit::{End, NodeSpec, TIMEOUT, contents, run, wait_for};

use super::Setting;
use super::site::Site;
use super::steps::{Steps, install_line, items};
use crate::brokers::kcat;
use crate::brokers::requests::{create_assigned, delete_topic, reassign};
use crate::brokers::topics::describe;

/// While broker 13 is down, its topics are deleted, created again and moved.
pub(super) fn stale(setting: &Setting<'_>) -> Result<()> {
    let mut site = Site::start(setting, vec![NodeSpec::quorate(); 3], &[11, 12, 13])?;
    let steps = Steps { stage: setting.stage, security: "" };
    site.step("change the topics of a stopped broker", |Site { cluster, topics, .. }| {
        for name in ["erased", "again", "moved"] {
            topics.create(cluster, name, &[13, 11])?;
        }
        topics.produce(cluster)?;
        cluster.end(13, End::Terminate)?;
        for name in ["erased", "again"] {
            delete_topic(cluster, name)?;
            topics.forget(name);
        }
        topics.create(cluster, "again", &[12])?;
        reassign(cluster, "moved", &[11, 12])?;
        topics.wait(cluster, "the changes", |name, it| match name {
            "again" => it.replicas == [12],
            _ => name != "moved" || it.replicas == [11, 12],
        })?;
        topics.produce(cluster)?;
        cluster.wait_for_voters()?;
        cluster.kill_all();
        // As after `cp -r`, the stale files are the newest.
        let stale = cluster.node(13)?.data().join(format!("again-0/{:020}.log", 0));
        File::open(stale)?.set_modified(SystemTime::now() + Duration::from_secs(3600))?;
        Ok(String::new())
    })?;
    [1, 2].into_iter().try_for_each(|id| site.destroy_disk(id))?;
    site.step("plan without the broker that has the live topic", |site| {
        let origin = "recover --source node-3/data node-11/data node-13/data";
        let report = steps.expect(0, &steps.dry_run(&site.cluster, origin, &[11, 13])?)?;
        let waits = "again-0: it is offline until broker 12 returns";
        ensure!(report["accept"] == "lost-metadata,unchecked-replicas", "{report:#}");
        ensure!(items(&report, "unchecked-replicas").contains(&waits), "{report:#}");
        Ok(String::new())
    })?;
    site.step("recover with all brokers", |site| {
        let origin = "recover --source node-3/data node-11/data node-12/data node-13/data";
        let dry_run = steps.dry_run(&site.cluster, origin, &[11, 12, 13])?;
        let report = steps.install(&dry_run, "plan", "lost-metadata", &[11, 12, 13, 1, 2, 3])?;
        ensure!(report["suspended"].as_array().is_some_and(Vec::is_empty), "{report:#}");
        site.cluster.start_controllers()?;
        site.cluster.start_brokers(&[13, 11, 12])?;
        let topics = describe(&site.cluster.bootstrap_servers())?;
        ensure!(!topics.contains_key("erased"), "a deleted topic has returned");
        ensure!(topics.get("moved").is_some_and(|it| it.replicas == [11, 12]), "{topics:?}");
        Ok(String::new())
    })?;
    site.verify("new")
}

/// A backup is restored without broker 11, which alone has the last messages.
pub(super) fn late(setting: &Setting<'_>) -> Result<()> {
    let mut site = Site::start(setting, vec![NodeSpec::quorate()], &[11, 12])?;
    let steps = Steps { stage: setting.stage, security: "" };
    site.step("write messages that only one broker has", |Site { cluster, topics, .. }| {
        topics.wait(cluster, "preferred leaders", |_, it| it.leader == it.replicas[0])?;
        steps.connect(cluster, "backup --output backup")?;
        create_assigned(cluster, "late", [vec![12], vec![12], vec![11]].into_iter())?;
        for partition in ["0", "1", "2"] {
            kcat::produce(cluster, "late", &["only".to_owned()], &["-p", partition])?;
        }
        cluster.end(12, End::Terminate)?;
        topics.wait(cluster, "the ISRs to shrink", |_, partition| partition.isr == [11])?;
        topics.produce(cluster)?;
        cluster.kill_all();
        fs::remove_dir_all(cluster.node(12)?.log_dir())?;
        Ok(String::new())
    })?;
    site.destroy_disk(1)?;
    let risks = "lost-metadata,unchecked-replicas,rebuilt-topics";
    let dry_run = steps.dry_run(&site.cluster, "restore --backup backup", &[12])?;
    let refusal = |site: &Site<'_>, plan: &str, truncated: &[&str]| {
        let before = contents(&site.cluster.node(11)?.data())?;
        let report = steps.expect(1, &install_line(plan, 11))?;
        let truncated = truncated.iter().map(|name| format!("{name}-0 on broker 11: 40 to 20"));
        let mut listed = items(&report, "truncated-replicas");
        listed.sort_unstable();
        let strays = items(&report, "stray-replicas");
        ensure!(truncated.eq(listed), "{report:#}");
        ensure!(matches!(strays[..], [it] if it.starts_with("late-2 on broker 11")), "{report:#}");
        ensure!(contents(&site.cluster.node(11)?.data())? == before, "the refusal changed a file");
        Ok(String::new())
    };
    site.step("the plan and the late broker name the loss", |site| {
        let report = steps.install(&dry_run, "unused", risks, &[])?;
        let item = "led-by-11-0: broker 11 was the leader; broker 12 leads from offset 20";
        ensure!(items(&report, "unchecked-replicas").contains(&item), "{report:#}");
        refusal(site, "unused", &["led-by-11", "led-by-12"])
    })?;
    site.step("a partition waits for the late broker", |site| {
        steps.install(&format!("{dry_run} --wait-for-broker 11"), "first", risks, &[12, 1])?;
        site.cluster.start_controllers()?;
        site.cluster.start_brokers(&[12])?;
        site.topics.wait(&mut site.cluster, "one offline partition", |name, it| {
            it.leader == if name == "led-by-11" { -1 } else { 12 }
        })?;
        refusal(site, "first", &["led-by-12"])
    })?;
    site.step("a second recovery keeps everything", |site| {
        site.cluster.kill_all();
        let origin = "recover --source node-1/data node-12/data";
        let dry_run = steps.dry_run(&site.cluster, origin, &[11, 12])?;
        steps.install(&dry_run, "second", "rebuilt-topics", &[11, 12, 1])?;
        site.cluster.start_controllers()?;
        site.cluster.start_brokers(&[12, 11])?;
        let mut kcat = kcat::consumer(&site.cluster, "late");
        kcat.args(["-p", "2"]);
        wait_for("the message of late-2", TIMEOUT, || {
            Ok((run(&mut kcat, TIMEOUT)?.stdout == b"only\n").then(String::new))
        })
    })?;
    site.verify("new")
}
