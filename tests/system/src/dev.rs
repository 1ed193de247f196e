//! `cargo xtask dev`: `quorate dev --brokers 3` in a terminal, and then as a test cluster.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{End, Process, Release, TIMEOUT, stdout_of, wait_for};
use serde_json::Value;

use crate::case::{Case, Stage};

/// Flags of `cargo xtask dev`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The release of Apache Kafka.
    #[arg(long, default_value = VERSIONS[0])]
    version: String,
}

pub(crate) fn case(options: &Options) -> Case {
    Case::with_kafka("dev", &options.version, |stage, release| {
        stage.step("in a terminal", || in_a_terminal(stage, release))?;
        stage.step("as a test cluster", || as_a_test_cluster(stage, release))?;
        Ok("kills were measured with and without early fencing, and no process remains".to_owned())
    })
}

fn in_a_terminal(stage: &Stage, release: &Release) -> Result<String> {
    let (screen, mut script) = (stage.dir.join("screen"), Command::new("script"));
    script
        .args(["-qefc", r#"stty cols 80 rows 24; exec "$BINARY" dev --brokers 3 --dir "$DIR""#])
        .arg(&screen);
    script
        .env("KAFKA_HOME", release.home())
        .env("BINARY", &stage.binary)
        .env("DIR", stage.dir.join("dev"));
    let mut dev =
        Process::start_piped("dev", script.env("SHELL", "/bin/sh"), &stage.dir.join("script.log"))?;
    let _lines = dev.stdout_lines()?;
    for (keys, expected) in [
        ("", "with acks=all"),
        ("k", " s, and 0 failed"),
        ("sa", "brokers: 4 active"),
        ("", "14      active"),
        ("r", "rebalance: the plan has ended"),
    ] {
        dev.send_line(keys)?;
        wait_for(expected, TIMEOUT, || {
            dev.check()?;
            Ok(fs::read_to_string(&screen).unwrap_or_default().find(expected))
        })?;
    }
    dev.send_line("q")?;
    ensure!(dev.wait(TIMEOUT)?.success() && processes(stage)?.is_empty(), "an unclean exit");
    ensure!(early_fencings(stage)? == 1, "the broker was not fenced early");
    Ok(String::new())
}

fn as_a_test_cluster(stage: &Stage, release: &Release) -> Result<String> {
    let mut command = Command::new(&stage.binary);
    command
        .args(["dev", "--brokers", "3", "--no-early-fencing", "--json", "--dir"])
        .arg(stage.dir.join("dev"));
    let mut dev = Process::start_piped(
        "dev",
        command.env("KAFKA_HOME", release.home()),
        &stage.dir.join("dev.log"),
    )?;
    let lines = dev.stdout_lines()?;
    let wait = |what, holds: fn(&Value) -> bool| {
        wait_for(what, TIMEOUT, || {
            Ok(Some(serde_json::from_str(&lines.recv_timeout(TIMEOUT)?)?).filter(holds))
        })
    };
    let status =
        wait("readiness", |it| it["ready"] == true && it["brokers"][3]["leaderships"] == 3)?;
    let added = &status["brokers"][3];
    ensure!(added["replicas"] == 9, "{status}");
    for line in
        ["topic list", "broker list", "quorum describe", "rebalance --dry-run", "moves status"]
    {
        let address = added["address"].as_str().context("no address")?;
        stdout_of(
            Command::new(&stage.binary).args(line.split(' ')).args(["--bootstrap-server", address]),
        )?;
    }
    let (own, sockets) = (processes(stage)?, stdout_of(Command::new("ss").arg("-Hltunp"))?);
    let sockets = Vec::from_iter(
        sockets.lines().filter(|it| own.iter().any(|pid| it.contains(&format!("pid={pid},")))),
    );
    ensure!(
        sockets.len() == 10 && sockets.iter().all(|it| it.contains("127.0.0.1")),
        "{sockets:#?}"
    );

    stdout_of(Command::new("kill").args(["-KILL", &added["pid"].to_string()]))?;
    let kill = wait("the report", |it| it["kills"][0]["brokerId"] == 14)?["kills"][0].take();
    // The session must expire first, and a slow machine only adds to that.
    let is_measured =
        ["fencedAfterMs", "longestWaitMs"].iter().all(|it| kill[it].as_u64() > Some(1000));
    ensure!(is_measured && kill["failedMessages"] == 0, "{kill}");
    ensure!(early_fencings(stage)? == 1, "--no-early-fencing had no effect");
    dev.send_line("start")?;
    wait("the restart", |it| it["brokers"][3]["state"] == "active")?;
    dev.end(End::Kill)?;
    wait_for("the children to end", TIMEOUT, || {
        Ok(processes(stage)?.is_empty().then(|| kill.to_string()))
    })
}

/// Returns the ids of the processes that name a file of the cluster.
fn processes(stage: &Stage) -> Result<Vec<String>> {
    let (all, dir) =
        (stdout_of(Command::new("ps").arg("axww"))?, format!("{}/dev/", stage.dir.display()));
    let own = all.lines().filter(|it| it.contains(&dir));
    Ok(own.filter_map(|it| it.split_whitespace().next()).map(str::to_owned).collect())
}

fn early_fencings(stage: &Stage) -> Result<usize> {
    let logs = (1..=3).map(|id| fs::read_to_string(stage.dir.join(format!("dev/node{id}/log"))));
    logs.map(|it| Ok(it?.matches("fenced broker early").count())).sum()
}
