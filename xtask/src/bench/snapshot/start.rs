//! A node's start with a large snapshot and a log behind it, both from disk.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{End, logs};
use rustix::fs::{Advice, fadvise};

use super::nodes::{Cluster, PATIENCE, RECORD_BYTES, follower_of};
use super::{CHECK, Found, Options, rate, sample};
use crate::step::succeed;

const LOOK_EVERY: Duration = Duration::from_millis(2);

pub(super) fn run(binary: &Path, dir: &Path, plan: &Options) -> Result<Found> {
    let mut cluster = Cluster::start(binary, dir, &[])?;
    let leader = cluster.leader()?;
    let node = follower_of(leader);
    cluster.fill(leader, plan.size)?;
    cluster.bulk(leader, 1000)?;
    cluster.snapshots(&[node])?;
    cluster.bulk(leader, plan.log / RECORD_BYTES)?;
    let wanted = cluster.describe(leader)?.state();
    cluster.nodes.end(node, End::Terminate)?;
    let log_dir = cluster.log_dir(node)?;
    let read: Vec<(PathBuf, u64)> = logs::files(&log_dir)?
        .into_iter()
        .filter(|file| file.name().ends_with(".checkpoint") || file.name().ends_with(".log"))
        .map(|file| (file.path, file.size))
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
            if said.role == "follower" {
                follower.get_or_insert(now);
            }
            if said.is_loaded {
                loaded.get_or_insert(now);
            }
            if said.state() == wanted {
                break now;
            }
            ensure!(now <= PATIENCE, "node {node} does not have its state again: {said:?}");
            thread::sleep(LOOK_EVERY);
        };
        cluster.nodes.end(node, End::Terminate)?;
        let follower = follower.context("it never followed")?.as_secs_f64();
        let loaded = loaded.context("it never loaded its snapshot")?;
        println!("{CHECK}: start {number} of {}: follower after {follower:.2} s", plan.starts);
        let sample = sample(bytes)
            .with("`cat` of the same files, s", cat.as_secs_f64())
            .with("`cat`, MB/s", rate(bytes, cat))
            .with("Time to follower, s", follower)
            .with("Relative to `cat`", follower / cat.as_secs_f64())
            .with("Time to snapshot loaded, s", loaded.as_secs_f64())
            .with("Time to log applied, s", caught_up.as_secs_f64());
        starts.push(("Startup with a cold page cache", number, sample));
    }
    Ok(starts)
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
