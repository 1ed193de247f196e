//! Leadership transfers under load, first among three voters and then among five.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_testkit::{ProcessCluster, wait_for};

use super::{Cluster, Figures, PATIENCE, spread};
use crate::case::{Case, Stage};

/// The records that each leader must commit before its transfer, so that the load is running.
const WARM_UP_RECORDS: i64 = 24;

pub(super) fn cases(rounds: u32) -> Vec<Case> {
    let cases = [(3, rounds.div_ceil(2)), (5, rounds / 2)].map(|(voters, count)| {
        let name = format!("voters::transfer::{voters}-voters");
        Case::new(name, move |stage| Ok(summary(&transfers(stage, voters, count)?)))
    });
    cases.into()
}

fn transfers(stage: &Stage, voters: usize, count: u32) -> Result<Figures> {
    let mut cluster = Cluster::start(stage, voters, voters, "")?;
    let ids = cluster.quorum.wait_for_voters()?.voters;
    let mut expected = cluster.leader()?;
    for number in 0..usize::try_from(count)? {
        let start = cluster.quorum.wait_for_leader(0)?.high_watermark;
        let now = wait_for("the leader to commit its load", PATIENCE, || {
            let now = cluster.quorum.describe()?;
            Ok(now.filter(|now| now.high_watermark >= start + WARM_UP_RECORDS))
        })?;
        ensure!((now.leader, now.epoch) == expected, "expected {expected:?}, found {now:?}");
        let others: Vec<i32> = ids.iter().copied().filter(|id| *id != now.leader).collect();
        let began = Instant::now();
        let to = others[(number + number / 3) % others.len()];
        expected = (to, to_voter(&mut cluster.quorum, to)?);
        cluster.figures.took.push(began.elapsed());
    }
    let figures = cluster.finish(&ids)?;
    ensure!(figures.acknowledged > 0, "no record was acknowledged");
    Ok(figures)
}

/// Runs `quorate quorum transfer`, and checks that the target leads. Returns its epoch.
pub(crate) fn to_voter(quorum: &mut ProcessCluster, to: i32) -> Result<i32> {
    let before = quorum.wait_for_leader(0)?;
    let output = quorum.run_quorum_command(&["transfer", "--to", &to.to_string(), "--json"])?;
    let json: serde_json::Value = serde_json::from_str(&output)?;
    let after = quorum.wait_for_leader(before.epoch)?;
    ensure!(
        after.leader == to && json["leaderId"] == to && json["leaderEpoch"] == after.epoch,
        "the transfer to node {to} led from {before:?} to {after:?}, and reported {json}"
    );
    Ok(after.epoch)
}

fn summary(figures: &Figures) -> String {
    let (median, longest) = spread(&figures.leaderless).unwrap_or_default();
    format!(
        "{} transfers, {median} ms without a leader ({longest} at most), {} \
         records acknowledged and all there",
        figures.took.len(),
        figures.acknowledged
    )
}
