//! One broker's log directories and replicas, from successive DescribeLogDirs responses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_wire::message::DescribeLogDirsResponse;

use super::MAX_SIZE;

const MAX_DIRECTORIES: usize = 256;
/// Elastic file systems report 8 EiB. This keeps every sum within an `i64`.
const MAX_VOLUME: u64 = 1 << 52;
/// One volume's free space changes by less, and by under 1 %, while a broker writes its response.
const SAME_VOLUME: u64 = 64 << 20;
/// Older growth counts half in a write rate.
const RATE_WINDOW_MS: u64 = 60_000;

/// A topic name and a partition index.
pub type Name = (String, i32);

/// How full a volume may become, in percent.
#[derive(Clone, Copy, Debug)]
pub enum Fill {
    /// At the end of a plan.
    Planned = 85,
    /// With a move that starts now.
    Starting = 90,
    /// With the running moves. Above it, they are reverted.
    Running = 95,
}

/// A working log directory.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// The absolute path.
    pub path: String,
    /// The size of its volume.
    pub total: u64,
    /// The free space on its volume.
    pub free: u64,
    /// The bytes of its replicas.
    pub used: u64,
    /// Whether it takes no new replicas.
    pub is_cordoned: bool,
    /// The number of its replicas.
    pub replicas: usize,
}

/// A partition's log on one broker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replica {
    /// The index of its directory.
    pub directory: usize,
    /// The bytes of its local segments.
    pub size: u64,
    /// The growth and the length of the intervals in which it did not shrink.
    grown: u64,
    /// The time over which the growth was measured.
    pub measured_ms: u64,
}

impl Replica {
    /// The bytes by which it grows per second.
    pub fn write_rate(&self) -> u64 {
        (self.grown.saturating_mul(1000) / self.measured_ms.max(1)).min(1 << 36)
    }
}

/// The latest state of a broker's disks.
#[derive(Clone, Debug, Default)]
pub struct Disks {
    /// The working directories.
    pub directories: Vec<Directory>,
    /// The replicas, by topic and partition.
    pub replicas: BTreeMap<String, BTreeMap<i32, Replica>>,
    /// The unfinished copies in other directories.
    pub futures: BTreeMap<Name, Replica>,
    /// The pairs of directories of which the first had more free space, twice in a row.
    diverged: BTreeSet<(usize, usize)>,
    /// Whether an earlier response had the same directories.
    pub has_history: bool,
    /// The broker may still have an earlier choice of the failed directory, which a new one must replace.
    pub has_failed_directory: bool,
}

impl Disks {
    /// Converts a response. `previous` is the state before it, with its age.
    pub fn new(response: DescribeLogDirsResponse, previous: Option<(&Disks, Duration)>) -> Disks {
        let has_failed_directory = response.results.iter().any(|it| it.error_code != 0);
        let mut new = Disks { has_failed_directory, ..Disks::default() };
        let working = response.results.into_iter().filter(|it| it.error_code == 0);
        for (directory, it) in working.take(MAX_DIRECTORIES).enumerate() {
            let [total, free] =
                [it.total_bytes, it.usable_bytes].map(|it| it.cast_unsigned().min(MAX_VOLUME));
            let mut own = Directory {
                path: it.log_dir,
                total,
                free,
                is_cordoned: it.is_cordoned,
                ..Default::default()
            };
            for topic in it.topics {
                let current = new.replicas.entry(topic.name.clone()).or_default();
                for it in topic.partitions {
                    let size = it.partition_size.try_into().unwrap_or(0).min(MAX_SIZE);
                    let replica = Replica { directory, size, ..Default::default() };
                    (own.used, own.replicas) =
                        ((own.used + size).min(MAX_VOLUME), own.replicas + 1);
                    match it.is_future_key {
                        true => new.futures.insert(
                            (topic.name.chars().take(249).collect(), it.partition_index),
                            replica,
                        ),
                        false => current.insert(it.partition_index, replica),
                    };
                }
            }
            new.directories.push(own);
        }
        previous.into_iter().for_each(|(old, age)| new.compare(old, age));
        new
    }

    fn compare(&mut self, old: &Disks, age: Duration) {
        let age_ms = u64::from(u32::try_from(age.as_millis()).unwrap_or(u32::MAX));
        for (topic, replicas) in &mut self.replicas {
            for (index, new) in replicas {
                let Some(old) = old.replica(topic, *index) else { continue };
                let divisor = 1 + old.measured_ms / RATE_WINDOW_MS;
                // Retention and compaction hide the writes of an interval.
                let (grown, ms) = new.size.checked_sub(old.size).map_or((0, 0), |it| (it, age_ms));
                (new.grown, new.measured_ms) =
                    ((old.grown / divisor).saturating_add(grown), old.measured_ms / divisor + ms);
            }
        }
        let (now, before) = (&self.directories, &old.directories);
        self.has_history = now.iter().map(|it| &it.path).eq(before.iter().map(|it| &it.path));
        if self.has_history {
            let differs = |all: &[Directory], a: usize, b: usize| {
                all[a].free > all[b].free + SAME_VOLUME.min(all[a].total / 100)
            };
            let pairs = (0..now.len()).flat_map(|a| (0..now.len()).map(move |b| (a, b)));
            self.diverged = pairs
                .filter(|&(a, b)| {
                    old.diverged.contains(&(a, b)) || (differs(now, a, b) && differs(before, a, b))
                })
                .collect();
        }
    }

    /// Returns the current log of a partition.
    pub fn replica(&self, topic: &str, index: i32) -> Option<Replica> {
        self.replicas.get(topic)?.get(&index).copied()
    }

    /// Whether nothing has shown two directories to be on different volumes.
    pub fn may_share(&self, a: usize, b: usize) -> bool {
        self.directories[a].total == self.directories[b].total
            && !self.diverged.contains(&(a, b))
            && !self.diverged.contains(&(b, a))
    }

    /// Whether it matters which directory gets a new replica.
    pub fn has_choice(&self) -> bool {
        self.directories.len() > 1 || self.has_failed_directory
    }

    /// The directories that take new replicas.
    pub fn open(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.directories.len()).filter(|it| !self.directories[*it].is_cordoned)
    }

    /// The bytes of all replicas that may be on a directory's volume.
    pub fn used(&self, directory: usize) -> u64 {
        let own = (0..self.directories.len()).filter(|it| self.may_share(directory, *it));
        own.map(|it| self.directories[it].used).sum()
    }

    /// The bytes that a directory's volume can take, once the copies between directories have ended.
    /// The percentage leaves out the files of other programs.
    pub fn space(&self, directory: usize, fill: Fill) -> i64 {
        let free = self.directories[directory].free;
        let reserve = (self.used(directory) + free) / 100 * (100 - fill as u64);
        let own = self.futures.iter().filter(|(_, it)| self.may_share(directory, it.directory));
        let missing = own.filter_map(|((topic, index), it)| {
            self.replica(topic, *index)?.size.checked_sub(it.size)
        });
        missing.fold(free.cast_signed() - reserve.cast_signed(), i64::saturating_sub_unsigned)
    }
}
