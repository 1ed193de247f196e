//! Disk replacements in a row. A node that is ready before it votes costs the quorum its majority.

use std::time::Instant;

use anyhow::{Context, Result};
use quorate_testkit::{End, NodeSpec};

use super::{Cluster, Figures, Leaders, WORKLOAD};
use crate::case::{Case, Stage};
use crate::monitoring::quorum::Listeners;
use crate::step::{cargo, output};

pub(super) fn case(rounds: u16, is_library: bool) -> Case {
    match is_library {
        true => Case::new("voters::disks::library", move |_| library(rounds)).without_binary(),
        false => Case::new("voters::disks", move |stage| controllers(stage, rounds)),
    }
}

fn controllers(stage: &Stage, rounds: u16) -> Result<String> {
    let listeners = Listeners::reserve()?;
    let specs = listeners.specs(&NodeSpec::quorate().args(&["--workload", WORKLOAD]));
    // Acknowledged records are looked up in the log, so no snapshot may replace it.
    let properties = "controller.quorum.auto.join.enable=true\n\
                      metadata.log.max.record.bytes.between.snapshots=1073741824";
    let mut quorum = stage.builder().controllers(specs).properties(properties).start()?;
    listeners.wait_until_ready()?;
    let leaders = Leaders::watch(&[quorum.port(1)?, quorum.port(2)?, quorum.port(3)?])?;
    let mut figures = Figures::default();
    for id in (1..=3).cycle().take(rounds.into()) {
        let began = Instant::now();
        quorum.end(id, End::Kill)?;
        quorum.lose_disk(id)?;
        quorum.start(id)?;
        listeners.wait_for(id, "/ready", 200, |_| true)?;
        figures.took.push(began.elapsed());
        figures.changes += 1;
    }
    Ok(Cluster { quorum, leaders, figures }.finish(&[1, 2, 3])?.to_string())
}

fn library(rounds: u16) -> Result<String> {
    let mut test = cargo();
    test.args(["test", "--workspace", "--test=node", "disks_are_replaced"]);
    test.args(["--", "--ignored", "--nocapture"]);
    let printed = String::from_utf8(output(test.env("QUORATE_DISK_ROUNDS", rounds.to_string()))?)?;
    let result = printed.lines().find(|line| line.contains("disks replaced"));
    Ok(result.context("the test did not run")?.to_owned())
}
