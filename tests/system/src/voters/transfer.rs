//! Leadership transfers under load, first among three voters and then among five.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use quorate_testkit::{ProcessCluster, wait_for};

use super::{Cluster, Figures, PATIENCE, Round, spread};
use crate::step::step;

/// The records that each leader must commit before its transfer, so that the load is running.
const WARM_UP_RECORDS: i64 = 24;

pub(super) fn run(check: &str, binary: &Path, dir: &Path, rounds: u32) -> Result<String> {
    let mut all = Figures::default();
    for (voters, count) in [(3, rounds.div_ceil(2)), (5, rounds / 2)] {
        let dir = dir.join(format!("{voters}-voters"));
        let round = Round { binary: binary.to_owned(), dir: dir.clone(), number: 1 };
        step(check, &format!("{count} transfers among {voters} voters"), || {
            let figures = transfers(&round, voters, count);
            let figures = figures.with_context(|| format!("see {}", dir.display()))?;
            let text = summary(&figures);
            all.add(figures);
            Ok(text)
        })?;
        std::fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())?;
    }
    Ok(summary(&all))
}

fn transfers(round: &Round, voters: usize, count: u32) -> Result<Figures> {
    let mut cluster = Cluster::start(round, voters, voters, "")?;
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
        expected = in_one_epoch(&mut cluster.quorum, others[(number + number / 3) % others.len()])?;
        cluster.figures.took.push(began.elapsed());
    }
    let figures = cluster.finish(&ids)?;
    ensure!(figures.acknowledged > 0, "no record was acknowledged");
    Ok(figures)
}

/// Runs `quorate quorum transfer`, and checks that the target leads the next epoch. Returns both.
pub(crate) fn in_one_epoch(quorum: &mut ProcessCluster, to: i32) -> Result<(i32, i32)> {
    let before = quorum.wait_for_leader(0)?;
    let output = quorum.run_quorum_command(&["transfer", "--to", &to.to_string(), "--json"])?;
    let json: serde_json::Value = serde_json::from_str(&output)?;
    let (after, epoch) = (quorum.wait_for_leader(before.epoch)?, before.epoch + 1);
    ensure!(
        (after.leader, after.epoch) == (to, epoch)
            && json["leaderId"] == to
            && json["leaderEpoch"] == epoch,
        "the transfer to node {to} led from {before:?} to {after:?}, and reported {json}"
    );
    Ok((to, epoch))
}

fn summary(figures: &Figures) -> String {
    let (median, longest) = spread(&figures.leaderless).unwrap_or_default();
    format!(
        "{} transfers, each in one epoch, {median} ms without a leader ({longest} at most), {} \
         records acknowledged and all there",
        figures.took.len(),
        figures.acknowledged
    )
}
