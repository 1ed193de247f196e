//! A node's start with a large snapshot and a log behind it, both from disk.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use quorate_testkit::End;
use rustix::fs::{Advice, fadvise};

use super::nodes::{Cluster, NODES, PATIENCE, RECORD_BYTES, files};
use super::{CHECK, Found, Plan, mib, rate, spread};
use crate::step::succeed;

const LOOK_EVERY: Duration = Duration::from_millis(2);

/// One start; times are from before the process was made.
struct Start {
    /// It has read its directory and fetches from the leader.
    follower: Duration,
    /// The state machine has the snapshot.
    loaded: Duration,
    /// And all that the log has.
    caught_up: Duration,
    /// Reading the same files.
    cat: Duration,
}

pub(super) fn run(binary: &Path, dir: &Path, plan: &Plan) -> Result<Found> {
    let mut cluster = Cluster::start(binary, dir, &[])?;
    let leader = cluster.leader()?;
    let node = NODES.into_iter().find(|id| *id != leader).context("no follower")?;
    cluster.fill(leader, plan.size)?;
    cluster.bulk(leader, 1000)?;
    cluster.snapshots(&[node])?;
    cluster.bulk(leader, plan.log / RECORD_BYTES)?;
    let wanted = cluster.describe(leader)?.state()?;
    cluster.nodes.end(node, End::Terminate)?;
    let log_dir = cluster.log_dir(node)?;
    let read: Vec<(PathBuf, u64)> = files(&log_dir)?
        .into_iter()
        .filter(|(name, _)| name.ends_with(".checkpoint") || name.ends_with(".log"))
        .map(|(name, size)| (log_dir.join(name), size))
        .collect();
    let bytes: u64 = read.iter().map(|(_, size)| size).sum();
    let mut starts = Vec::new();
    for number in 1..=plan.starts {
        let cat = cat(&read)?;
        drop_cache(&read)?;
        let start = Instant::now();
        cluster.start_node(node)?;
        let (mut follower, mut loaded) = (None, None);
        let caught_up = loop {
            let said = cluster.describe(node)?;
            let now = start.elapsed();
            if said.text("role")? == "follower" {
                follower.get_or_insert(now);
            }
            if !said.at("/loaded")?.is_null() {
                loaded.get_or_insert(now);
            }
            if said.state()? == wanted {
                break now;
            }
            if now > PATIENCE {
                bail!("node {node} does not have its state again: {said:?}");
            }
            thread::sleep(LOOK_EVERY);
        };
        cluster.nodes.end(node, End::Terminate)?;
        let start = Start {
            follower: follower.context("it never followed")?,
            loaded: loaded.context("it never loaded its snapshot")?,
            caught_up,
            cat,
        };
        println!(
            "{CHECK}: start {number} of {}: follower after {:.2} s, cat {:.2} s",
            plan.starts,
            start.follower.as_secs_f64(),
            start.cat.as_secs_f64()
        );
        starts.push(start);
    }
    let of = |figure: fn(&Start) -> f64, decimals| {
        spread(&starts.iter().map(figure).collect::<Vec<f64>>(), decimals)
    };
    let speed: Vec<f64> = starts.iter().map(|start| rate(bytes, start.cat)).collect();
    let ratio = of(|start| start.follower.as_secs_f64() / start.cat.as_secs_f64(), 2);
    let rows = [
        ("`cat` of the same files, s", of(|start| start.cat.as_secs_f64(), 2)),
        ("the same in MB/s", spread(&speed, 0)),
        ("follower, s", of(|start| start.follower.as_secs_f64(), 2)),
        ("follower, of cat's time", ratio.clone()),
        ("snapshot loaded by the state machine, s", of(|start| start.loaded.as_secs_f64(), 2)),
        ("log applied too, s", of(|start| start.caught_up.as_secs_f64(), 2)),
    ];
    let mut text = format!(
        "A start with {:.0} MiB of snapshot and log, {} times, nothing of them in the page cache.\n\n| figure | measured |\n|---|--:|\n",
        mib(bytes),
        starts.len()
    );
    for (name, figure) in rows {
        text.push_str(&format!("| {name} | {figure} |\n"));
    }
    let figures =
        vec![format!("follower after {} of the time of cat on {:.0} MiB", ratio, mib(bytes))];
    Ok(Found { tables: vec![text], figures, problems: Vec::new() })
}

/// What it takes to read these files from disk.
fn cat(files: &[(PathBuf, u64)]) -> Result<Duration> {
    drop_cache(files)?;
    let start = Instant::now();
    succeed(Command::new("cat").args(files.iter().map(|(path, _)| path)).stdout(Stdio::null()))?;
    Ok(start.elapsed())
}

/// Has the kernel forget what it has of these files.
fn drop_cache(files: &[(PathBuf, u64)]) -> Result<()> {
    for (path, _) in files {
        let problem = || path.display().to_string();
        let file = File::open(path).with_context(problem)?;
        // What is not on disk stays in the cache.
        file.sync_all().with_context(problem)?;
        fadvise(&file, 0, None, Advice::DontNeed).with_context(problem)?;
    }
    Ok(())
}
