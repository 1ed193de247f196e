//! The log directory over many records: it stays small, whatever has gone through it.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, logs};

use super::nodes::{Cluster, NODES, PATIENCE, RECORD_BYTES};
use super::{Found, Plan, mib, sample};

/// Far below the defaults, so that all of them work many times.
const SEGMENT: u64 = 4 << 20;
const BETWEEN: u64 = 8 << 20;
const RETENTION: u64 = 32 << 20;
/// Of the state, and of each snapshot.
const STATE: u64 = 2 << 20;
/// What a node keeps ready behind the log's end.
const ROOM: u64 = 4 << 20;

/// Log and snapshots are cleaned to `RETENTION` whenever a snapshot is complete. Until the next one is, the log grows by what
/// lies between two and by what comes while it is written, for which as much again is allowed; the log begins within a segment,
/// and what is cleaned goes by whole segments; the snapshot that is written is there twice with the one before, and so may
/// the segments be that are being removed.
const BOUND: u64 = RETENTION + 2 * BETWEEN + 2 * SEGMENT + ROOM + 2 * STATE + SEGMENT;

const LOOK_EVERY: Duration = Duration::from_millis(50);

pub(super) fn run(binary: &Path, dir: &Path, plan: &Plan) -> Result<Found> {
    let flags = [
        ("--segment-bytes", SEGMENT),
        ("--bytes-between-snapshots", BETWEEN),
        ("--retention-bytes", RETENTION),
    ];
    let flags: Vec<String> =
        flags.iter().flat_map(|(name, bytes)| [(*name).to_owned(), bytes.to_string()]).collect();
    let mut cluster = Cluster::start(binary, dir, &flags)?;
    let leader = cluster.leader()?;
    cluster.fill(leader, STATE)?;
    cluster.bulk(leader, 1000)?;

    let start = Instant::now();
    cluster.ask(leader, &format!("bulk {} {RECORD_BYTES}", plan.records))?;
    let mut most = 0;
    loop {
        for id in NODES {
            most = most.max(size(&cluster.log_dir(id)?)?);
        }
        let said = cluster.describe(leader)?;
        if !said.flag("is_appending")? {
            break;
        }
        ensure!(start.elapsed() < PATIENCE, "not all is committed: {said:?}");
        thread::sleep(LOOK_EVERY);
    }
    let took = start.elapsed();
    let said = cluster.level(leader)?;
    said.check_appends()?;

    ensure!(most <= BOUND, "a log directory had {:.1} MiB, more than {:.0}", mib(most), mib(BOUND));
    let mut starts = Vec::new();
    for id in NODES {
        let other = cluster.describe(id)?;
        starts.push(other.number("log_start")?);
        ensure!(other.state()? == said.state()?, "node {id} has {other:?}, the leader {said:?}");
    }
    let records = u64::from(plan.records);
    ensure!(starts.iter().all(|start| *start > 0), "a log begins at 0: {starts:?}");
    // What is left is worth what has gone.
    let again = NODES.into_iter().find(|id| *id != leader).context("no follower")?;
    cluster.nodes.end(again, End::Terminate)?;
    cluster.start_node(again)?;
    let next = said.number("next")?;
    let other =
        cluster.wait(again, "its state again", |other| Ok(other.number("next")? == next))?;
    ensure!(other.state()? == said.state()?, "node {again} starts with {other:?}");

    let sample = sample(records * RECORD_BYTES)
        .with("Records", records as f64)
        .with("Time, s", took.as_secs_f64())
        .with("Largest directory, MiB", mib(most))
        .with("Limit, MiB", mib(BOUND));
    Ok(vec![("Retention", 1, sample)])
}

fn size(log_dir: &Path) -> Result<u64> {
    Ok(logs::files(log_dir)?.iter().map(|file| file.size).sum())
}
