//! Lists the replicas in a stopped broker's data directories. The list is small enough to copy to
//! the host that plans the recovery.

mod replica;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use quorate_storage::{FileSystem, LOG_DIR, reseed};
use quorate_wire::Uuid;
use serde::{Deserialize, Serialize};

use self::replica::Reader;
use super::evidence::View;
use super::history::History;
use super::sources::Source;
use super::{Position, stopped_node, unusable};
use crate::{Error, ErrorKind, OnProgress, Progress, Result, clock, log_dir};

const VERSION: u32 = 1;
pub(super) const MAX_FILE_BYTES: u64 = 1 << 30;

/// The contents of an inventory file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Inventory {
    inventory_version: u32,
    pub directories: Vec<Directory>,
}

/// One data directory of a broker.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Directory {
    pub path: String,
    /// The time at which the directory was read, in milliseconds since 1970.
    pub taken_ms: i64,
    pub cluster_id: String,
    pub node_id: i32,
    pub directory_id: Option<String>,
    /// The end of the metadata log, if this directory has one.
    pub metadata_end: Option<Position>,
    /// The topics in that log, or in the log that a plan has moved aside. Release 0.1.1 lacks it.
    #[serde(default)]
    pub(super) metadata: Option<View>,
    /// The history file of the last installed plan.
    #[serde(default)]
    pub(super) history: History,
    /// The start of the last plan that was installed in this directory.
    pub last_recovery: Option<Position>,
    pub replicas: Vec<Replica>,
    /// Releases up to 0.1.2 read no offset checkpoint, and only the last segment of a replica.
    #[serde(default)]
    pub has_read_checkpoints: bool,
    /// The broker's configured directories that are absent or not formatted, from its bundle.
    #[serde(skip)]
    pub(super) unformatted: Vec<String>,
}

/// The state of a partition's log in one directory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[allow(missing_docs)]
pub struct Replica {
    pub topic: String,
    pub topic_id: String,
    pub partition: i32,
    /// The base offset of the first local segment.
    #[serde(default)]
    pub local_start_offset: i64,
    /// The entry in `log-start-offset-checkpoint`.
    pub checkpointed_start_offset: Option<i64>,
    pub end_offset: i64,
    /// Each leader epoch with its first offset, in ascending order.
    pub epochs: Vec<(i32, i64)>,
    /// The time of the last write to the log, in milliseconds since 1970. A copy changes it, so it
    /// decides nothing.
    pub modified_ms: i64,
    /// The highest producer id in the segments that were read.
    pub producer_id: Option<i64>,
    pub damage: Vec<String>,
}

impl Directory {
    /// Stands for a broker whose disks are empty. It has no cluster id.
    pub(super) fn empty(name: &Path, node_id: i32) -> Directory {
        let path = name.display().to_string();
        Directory {
            path,
            node_id,
            taken_ms: clock::now_ms(),
            has_read_checkpoints: true,
            ..Directory::default()
        }
    }

    pub(super) fn id(&self) -> Option<Uuid> {
        self.directory_id.as_ref()?.parse().ok()
    }

    /// Describes each damaged file.
    pub fn damage(&self) -> impl Iterator<Item = String> {
        self.replicas.iter().flat_map(move |Replica { topic, partition, damage, .. }| {
            let broker = self.node_id;
            damage.iter().map(move |it| format!("{topic}-{partition} on broker {broker}: {it}"))
        })
    }
}

impl Replica {
    /// Orders the replicas of a partition. The greatest has every committed message: it has led or
    /// followed the latest epoch, and has the longest log of that epoch.
    pub(super) fn rank(&self) -> (i32, i64) {
        // Kafka drops the epochs beyond the log end when it recovers a log.
        let kept = self.epochs.iter().filter(|(_, start)| *start <= self.end_offset);
        (kept.map(|(epoch, _)| *epoch).max().unwrap_or(-1), self.end_offset)
    }

    /// The offset to which this replica truncates when it follows `leader`, if it does.
    pub(super) fn truncation(&self, leader: &Replica) -> Option<i64> {
        let (last, _) = self.epochs.iter().rfind(|(_, start)| *start < self.end_offset)?;
        let common =
            leader.epochs.iter().rfind(|(epoch, _)| epoch <= last).map_or(*last, |it| it.0);
        let end = self.end_of_epoch(common).min(leader.end_of_epoch(common));
        (end < self.end_offset).then_some(end)
    }

    /// Whether this replica has messages that `other` lacks, and that may have been acknowledged.
    pub(super) fn has_more_than(&self, other: &Replica) -> bool {
        self.rank() > other.rank() && self.truncation(other).is_some()
    }

    /// The offset up to which both logs have the same messages, as far as their epochs show.
    pub(super) fn shared_end(&self, other: &Replica) -> i64 {
        let is_shared = |epoch: &i32| other.epochs.binary_search_by_key(epoch, |it| it.0).is_ok();
        let last = self.epochs.iter().map(|(epoch, _)| *epoch).rfind(is_shared);
        last.map_or(0, |epoch| self.end_of_epoch(epoch).min(other.end_of_epoch(epoch)))
    }

    fn end_of_epoch(&self, epoch: i32) -> i64 {
        let next = self.epochs.iter().find(|(later, _)| *later > epoch);
        next.map_or(self.end_offset, |(_, start)| self.end_offset.min(*start))
    }
}

impl Inventory {
    /// Reads data directories and inventory files.
    pub fn read(
        fs: &impl FileSystem,
        paths: &[PathBuf],
        progress: OnProgress<'_>,
    ) -> Result<Inventory> {
        Inventory::read_beside(fs, paths, &[], progress)
    }

    /// Like [`Inventory::read`], while brokers change the `running` directories.
    pub(super) fn read_beside(
        fs: &impl FileSystem,
        paths: &[PathBuf],
        running: &[PathBuf],
        progress: OnProgress<'_>,
    ) -> Result<Inventory> {
        let mut directories = Vec::new();
        for path in paths {
            match fs.stat(path).is_ok_and(|it| it.is_file) {
                true => directories.extend(read_file(fs, path)?),
                false => {
                    directories.push(read_directory(fs, path, running.contains(path), progress)?)
                }
            }
        }
        let mut seen = BTreeSet::new();
        for dir in &directories {
            if !seen.insert((dir.node_id, dir.directory_id.as_ref().unwrap_or(&dir.path))) {
                let (path, node) = (&dir.path, dir.node_id);
                return Err(ErrorKind::Invalid
                    .error(format!("the directory {path} of broker {node} is given twice"))
                    .next("give each data directory once, or its latest inventory"));
            }
        }
        Ok(Inventory { inventory_version: VERSION, directories })
    }
}

fn read_file(fs: &impl FileSystem, path: &Path) -> Result<Vec<Directory>> {
    let invalid = |reason: String| {
        ErrorKind::Invalid
            .error(format!("{} is not a valid inventory: {reason}", path.display()))
            .next("create it with `quorate recover inventory`")
    };
    let file = log_dir::reader(fs, path).map_err(|error| cannot_read(path, &error))?;
    let inventory: Inventory =
        serde_json::from_reader(file.take(MAX_FILE_BYTES)).map_err(|it| invalid(it.to_string()))?;
    if inventory.inventory_version != VERSION {
        return Err(invalid(format!("version {} is not supported", inventory.inventory_version)));
    }
    for dir in &inventory.directories {
        let is_invalid = |it: &&Replica| {
            let has_id = it.topic_id.parse::<Uuid>().is_ok();
            !has_id || !is_topic(&it.topic) || it.partition < 0 || dir.node_id < 0
        };
        if let Some(Replica { topic, partition, .. }) = dir.replicas.iter().find(is_invalid) {
            return Err(invalid(format!("the entry of {topic}-{partition} is malformed")));
        }
    }
    Ok(inventory.directories)
}

fn read_directory(
    fs: &impl FileSystem,
    dir: &Path,
    is_running: bool,
    progress: OnProgress<'_>,
) -> Result<Directory> {
    let mut names = fs.list(dir).map_err(|error| cannot_read(dir, &error))?;
    names.sort_unstable();
    let meta = stopped_node(fs, dir, "use a directory from the broker's log.dirs")?;
    let marker = reseed::marker(fs, dir).map_err(unusable)?;
    let mut directory = Directory {
        path: dir.display().to_string(),
        taken_ms: clock::now_ms(),
        last_recovery: marker.as_ref().map(|it| it.start.into()),
        history: History::read(fs, dir)?,
        has_read_checkpoints: true,
        cluster_id: meta.cluster,
        node_id: meta.node.0,
        directory_id: meta.directory.map(|id| id.to_string()),
        ..Directory::default()
    };
    let (reader, bytes) = (Reader::open(fs, dir)?, Cell::new(0));
    for (done, name) in names.iter().enumerate() {
        let report = |more: u64| {
            bytes.set(bytes.get() + more);
            progress(Progress::Directory {
                path: dir,
                done,
                total: names.len(),
                bytes: bytes.get(),
            });
        };
        if name == LOG_DIR {
            let source = Source::read(fs, dir, progress)?;
            directory.metadata_end = Some(source.end);
            directory.metadata = Some(source.view(fs, progress));
        } else if let Some((topic, partition)) = parse_name(name)
            && fs.stat(&dir.join(name)).is_ok_and(|it| it.is_dir)
        {
            let replica = match is_running {
                true => reader.read_live(name, topic, partition, &report)?,
                false => reader.read(name, topic, partition, &report)?,
            };
            directory.replicas.extend(replica);
        }
        report(0);
    }
    // Without a log, the broker has not fetched since the last plan was installed.
    if let Some(marker) = marker.filter(|_| directory.metadata.is_none())
        && let Some(old_log) = reseed::old_log_path(fs, dir, &marker.tag).map_err(unusable)?
    {
        let source = Source::read(fs, &old_log, progress).ok();
        directory.metadata = source.map(|source| source.view(fs, progress));
    }
    Ok(directory)
}

/// Whether a data directory has the log of any partition.
pub(super) fn has_replicas(fs: &impl FileSystem, dir: &Path) -> bool {
    fs.list(dir).unwrap_or_default().iter().any(|name| parse_name(name).is_some())
}

/// Names that end in `-delete`, `-future` or `-stray` are not current replicas.
pub(super) fn parse_name(name: &str) -> Option<(&str, i32)> {
    let (topic, partition) = name.rsplit_once('-')?;
    is_topic(topic).then_some((topic, partition.parse().ok()?))
}

fn is_topic(name: &str) -> bool {
    let is_legal = |c: u8| c.is_ascii_alphanumeric() || b"._-".contains(&c);
    (1..=249).contains(&name.len()) && name.bytes().all(is_legal) && name != "__cluster_metadata"
}

pub(super) fn cannot_read(path: &Path, error: &io::Error) -> Error {
    ErrorKind::Directory.error(format!("cannot read {}: {error}", path.display()))
}
