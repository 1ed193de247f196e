//! `rebalance --disks` on a nearly full directory, whose largest partition only retention keeps small.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{
    End, NodeSpec, Process, Release, TIMEOUT, matching_lines, stdout_of, wait_for,
};

use super::Site;
use super::disks::launch;
use crate::brokers::requests::{configure_broker, configure_topic, create_topic};
use crate::brokers::{KafkaCluster, kcat};
use crate::case::Stage;

const MIB: usize = 1 << 20;
const MESSAGE_BYTES: usize = MIB / 100;
const RETENTION: [(&str, &str); 3] =
    [("retention.bytes", "50331648"), ("segment.bytes", "1048576"), ("file.delete.delay.ms", "0")];
const OWN_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const RESTART: &str = "Restart broker 13";

pub(super) fn check(stage: &Stage, release: &Release, is_old: bool) -> Result<String> {
    let nodes = stage.builder().controllers([NodeSpec::quorate()]).release(release).start()?;
    let mut cluster = KafkaCluster::new(release, nodes);
    let broker = NodeSpec::broker(release, 1).properties("log.retention.check.interval.ms=1000");
    let volumes = launch(&mut cluster, 13, &[100, 100], broker)?;
    cluster.wait_for_broker(13)?;
    // The broker takes its directories in turn.
    for (topic, megabytes) in [("orders", 49), ("empty", 0), ("other", 38)] {
        create_topic(&cluster, topic, 1, &[13])?;
        if topic == "orders" {
            configure_topic(&cluster, topic, &RETENTION)?;
        }
        let messages = vec!["x".repeat(MESSAGE_BYTES); 100 * megabytes + 1];
        kcat::produce(&cluster, topic, &messages, &["-X", "batch.size=100000"])?;
    }
    let root = cluster.disk(13, "disks");
    let root = PathBuf::from(format!("/proc/{}/root{}", volumes.id(), root.display()));
    let [old, new] = if root.join("a/orders-0").exists() { ["a", "b"] } else { ["b", "a"] };
    let [old, new] = [old, new].map(|name| root.join(name));
    ensure!(old.join("other-0").exists(), "the large partitions are in different directories");

    let mut site = Site { tools: cluster.tools(), cluster, binary: stage.binary.clone() };
    let mut rate = String::new();
    let sent = site.under_writes(200, |site| {
        let line = "rebalance --disks --topics orders --rate";
        let refusal = site.plan(&format!("{line} 600KiB")).err().context("the copy has run")?;
        let refusal = format!("{refusal:#}");
        rate = advised_rate(&refusal).with_context(|| refusal.clone())?;
        configure_broker(&site.cluster, 13, OWN_RATE, Some("614400"))?;
        let refusal =
            site.plan(&format!("{line} {rate}")).err().context("its own rate is ignored")?;
        ensure!(format!("{refusal:#}").contains("it needs --rate"), "{refusal:#}");
        configure_broker(&site.cluster, 13, OWN_RATE, None)?;
        stage.step("another program takes the space", || {
            let warning = cancel(stage, site, &format!("{line} {rate} --yes"), &old)?;
            ensure!(warning.contains(RESTART) == is_old, "{warning}");
            Ok(warning)
        })?;
        if is_old {
            site.cluster.restart_broker(13, End::Terminate)?;
            // The producer first pauses, and then sends its backlog.
            rate = wait_for("steady writes", 2 * TIMEOUT, || {
                let report = site.json(&format!("{line} 600KiB --dry-run"))?;
                Ok(advised_rate(report["warnings"][0].as_str().unwrap_or_default()))
            })?;
        }
        stage.step("the advised rate", || site.plan(&format!("{line} {rate}")))?;
        ensure!(new.join("orders-0").exists(), "the partition has not moved");
        Ok(())
    })?;
    let report = site.json("rebalance --disks --dry-run")?;
    ensure!(report["directories"].as_array().map(Vec::len) == Some(2), "{report}");
    let mut last = kcat::command(&site.cluster, "orders");
    let last: usize = stdout_of(last.args(["-C", "-o", "-1", "-e", "-f", "%o"]))?.trim().parse()?;
    ensure!(last == 4900 + sent, "the last offset is {last}, after {sent} further messages");
    Ok(format!("refused at 600KiB, and moved at {rate}; no directory has failed"))
}

fn advised_rate(message: &str) -> Option<String> {
    let (_, advice) = message.split_once("it needs --rate ")?;
    advice.split_whitespace().next().map(str::to_owned)
}

/// Starts the copy, leaves its old directory 2 MiB, and returns the command's warning.
fn cancel(stage: &Stage, site: &Site, line: &str, directory: &Path) -> Result<String> {
    let log = stage.dir.join("disks.log");
    let mut command = Command::new(&site.binary);
    command.args(line.split(' ')).args(["--bootstrap-server", &site.cluster.bootstrap_servers()]);
    let mut process = Process::start("rebalance --disks", &mut command, &log)?;
    let wait = |text: &str| {
        wait_for(text, TIMEOUT, || Ok(matching_lines(&log, |line| line.contains(text))?.pop()))
    };
    wait("moves to")?;
    let mut stat = Command::new("stat");
    let blocks = stdout_of(stat.args(["--file-system", "--format=%a %S"]).arg(directory))?;
    let free: usize = blocks.split_whitespace().flat_map(str::parse::<usize>).product();
    let foreign = directory.join("foreign");
    fs::write(&foreign, vec![1; free - 2 * MIB])?;
    let warning = wait("would fill the old directory")?;
    fs::remove_file(foreign)?;
    wait_for("the command to end", TIMEOUT, || Ok(process.check().err()))?;
    Ok(warning)
}
