//! The log directory over many records: it stays small, whatever has gone through it.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use quorate_testkit::End;

use super::nodes::{Cluster, NODES, PATIENCE, RECORD_BYTES, files};
use super::{CHECK, Found, Plan, mib};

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
    let before = listing(&cluster.log_dir(leader)?)?;

    let start = Instant::now();
    cluster.ask(leader, &format!("bulk {} {RECORD_BYTES}", plan.records))?;
    let mut sizes: Vec<(u64, u64)> = Vec::new();
    let mut most = 0;
    loop {
        for id in NODES {
            most = most.max(size(&cluster.log_dir(id)?)?);
        }
        let said = cluster.describe(leader)?;
        sizes.push((said.number("committed")?, size(&cluster.log_dir(leader)?)?));
        if !said.flag("is_appending")? {
            break;
        }
        anyhow::ensure!(start.elapsed() < PATIENCE, "not all is committed: {said:?}");
        thread::sleep(LOOK_EVERY);
    }
    let took = start.elapsed();
    let said = cluster.level(leader)?;
    said.check_appends()?;
    let after = listing(&cluster.log_dir(leader)?)?;

    let mut found = Found::default();
    found.hold(most <= BOUND, || {
        format!("a log directory had {:.1} MiB, more than {:.0}", mib(most), mib(BOUND))
    });
    let mut starts = Vec::new();
    for id in NODES {
        let other = cluster.describe(id)?;
        starts.push(other.number("log_start")?);
        found.hold(other.state()? == said.state()?, || {
            format!("node {id} has {other:?}, the leader {said:?}")
        });
    }
    let records = u64::from(plan.records);
    found.hold(starts.iter().all(|start| *start > 0), || format!("a log begins at 0: {starts:?}"));
    // What is left is worth what has gone.
    let again = NODES.into_iter().find(|id| *id != leader).context("no follower")?;
    cluster.nodes.end(again, End::Terminate)?;
    cluster.start_node(again)?;
    let next = said.number("next")?;
    let other =
        cluster.wait(again, "its state again", |other| Ok(other.number("next")? == next))?;
    found.hold(other.state()? == said.state()?, || format!("node {again} starts with {other:?}"));

    let went = records * RECORD_BYTES;
    println!(
        "{CHECK}: {records} records in {:.1} s, at most {:.1} MiB",
        took.as_secs_f64(),
        mib(most)
    );
    let mut text = format!(
        "{records} records of {RECORD_BYTES} bytes ({:.0} MiB) in {:.1} s. Segments of {:.0} MiB, a snapshot of {:.0} MiB after each {:.0} MiB, \
         {:.0} MiB are kept. The most that a directory had: {:.1} MiB; the limits add up to {:.0}.\n\n",
        mib(went),
        took.as_secs_f64(),
        mib(SEGMENT),
        mib(STATE),
        mib(BETWEEN),
        mib(RETENTION),
        mib(most),
        mib(BOUND),
    );
    text.push_str("| records committed | leader's directory, MiB |\n|--:|--:|\n");
    let step = sizes.len().div_ceil(12).max(1);
    for (committed, size) in sizes.iter().step_by(step).chain(sizes.last()) {
        text.push_str(&format!("| {committed} | {:.1} |\n", mib(*size)));
    }
    text.push_str(&format!("\nThe leader's files before:\n\n{before}\nand after:\n\n{after}"));
    found.tables.push(text);
    found.figures.push(format!(
        "{records} records: at most {:.1} MiB in a log directory (bound {:.0}), logs begin at {starts:?}",
        mib(most),
        mib(BOUND)
    ));
    Ok(found)
}

fn size(log_dir: &Path) -> Result<u64> {
    Ok(files(log_dir)?.iter().map(|(_, size)| size).sum())
}

fn listing(log_dir: &Path) -> Result<String> {
    let lines = files(log_dir)?.into_iter().map(|(name, size)| format!("    {size:>10} {name}\n"));
    Ok(lines.collect())
}
