//! Watches a node download its leader's snapshot.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::TIMEOUT;
use quorate_testkit::logs::{self, Log, Snapshot};

/// A snapshot that came from a leader.
#[derive(Debug)]
pub(super) struct Received {
    pub(super) snapshot: Snapshot,
    /// From its first bytes on the disk to its place in the directory.
    pub(super) took: Duration,
    /// The number of different sizes that its unfinished file was seen to have.
    pub(super) sizes_seen: usize,
    /// The number of records that the other nodes committed during the watch.
    pub(super) committed: i64,
}

/// The log directories of the parties to a transfer.
#[derive(Clone, Debug)]
pub(super) struct Parties {
    pub(super) receiver: PathBuf,
    pub(super) leader: PathBuf,
    /// The voter that makes a majority with the leader meanwhile.
    pub(super) other: PathBuf,
}

/// Waits for a node's first snapshot, compares it with the leader's and copies it into `folder`.
pub(super) fn watch(parties: Parties, folder: PathBuf) -> JoinHandle<Result<Received>> {
    thread::spawn(move || {
        let Parties { receiver, leader, other } = &parties;
        let committed = || anyhow::Ok(Log::load(leader)?.end().min(Log::load(other)?.end()));
        let (before, start) = (committed()?, Instant::now());
        let (mut first_seen, mut sizes) = (None, BTreeSet::new());
        let snapshot = loop {
            for size in unfinished(receiver)? {
                first_seen.get_or_insert_with(Instant::now);
                sizes.insert(size);
            }
            if let Some(snapshot) = logs::latest_snapshot(receiver)? {
                break snapshot;
            }
            ensure!(start.elapsed() < TIMEOUT, "{} gets no snapshot", receiver.display());
            thread::sleep(Duration::from_millis(1));
        };
        let took = first_seen.map_or(Duration::ZERO, |at| at.elapsed());
        let name = snapshot.file.name();
        let ours = fs::read(&snapshot.file.path).with_context(|| name.to_owned())?;
        // Kafka renames an obsolete snapshot a minute before it deletes the file.
        let theirs = fs::read(leader.join(name))
            .or_else(|_| fs::read(leader.join(format!("{name}.deleted"))))
            .with_context(|| format!("the leader has no {name}"))?;
        ensure!(ours == theirs, "the received {name} differs from the leader's");
        fs::create_dir_all(&folder)?;
        fs::write(folder.join(name), ours)?;
        Ok(Received { snapshot, took, sizes_seen: sizes.len(), committed: committed()? - before })
    })
}

/// Returns the sizes of the unfinished snapshots.
pub(super) fn unfinished(log_dir: &Path) -> Result<Vec<u64>> {
    let parts = logs::files(log_dir)?.into_iter().filter(|file| file.name().ends_with(".part"));
    Ok(parts.map(|file| file.size).collect())
}
