//! The log directory over many records: it stays small, whatever has gone through it.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::{End, logs};

use super::nodes::{Cluster, NODES, PATIENCE, RECORD_BYTES, follower_of};
use super::{Found, Options, mib, sample};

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

pub(super) fn run(binary: &Path, dir: &Path, plan: &Options) -> Result<Found> {
    let flags = [
        format!("--segment-bytes={SEGMENT}"),
        format!("--bytes-between-snapshots={BETWEEN}"),
        format!("--retention-bytes={RETENTION}"),
    ];
    let mut cluster = Cluster::start(binary, dir, &flags)?;
    let leader = cluster.leader()?;
    cluster.fill(leader, STATE)?;
    cluster.bulk(leader, 1000)?;

    let start = Instant::now();
    cluster.tell(leader, &format!("bulk {} {RECORD_BYTES}", plan.records))?;
    let mut most = 0;
    loop {
        for id in NODES {
            most = most.max(size(&cluster.log_dir(id)?)?);
        }
        let said = cluster.describe(leader)?;
        if !said.is_appending {
            break;
        }
        ensure!(start.elapsed() < PATIENCE, "not all is committed: {said:?}");
        thread::sleep(LOOK_EVERY);
    }
    let took = start.elapsed();
    let all = cluster.check_states(leader)?;

    ensure!(most <= BOUND, "a log directory had {:.1} MiB, more than {:.0}", mib(most), mib(BOUND));
    let records = u64::from(plan.records);
    ensure!(all.iter().all(|said| said.log_start > 0), "a log begins at 0: {all:?}");
    // What is left is worth what has gone.
    let again = follower_of(leader);
    cluster.nodes.end(again, End::Terminate)?;
    cluster.start_node(again)?;
    let other = cluster.wait(again, "its state again", |other| other.next == all[0].next)?;
    ensure!(other.state() == all[0].state(), "node {again} starts with {other:?}");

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
