//! Damage to synced data, within the fault model of `docs/protocol/recovery.md`. No operator helps.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_storage::mem_fs::MemFs;
use quorate_storage::{
    File, FileSystem, OpenHow, ScrubStep, Scrubber, StorageError, checkpoint, quorum_state,
    read_log, repair,
};

use super::{Draw, World};
use crate::clock::Micros;
use crate::counters::{Count, Extra};
use crate::facts::Seen;
use crate::machine::{data_dir, log_dir};
use crate::process::{Inbound, Process};
use crate::random::Random;
use crate::trace::What;
use crate::workload::Workload;

pub(super) const SYNCED_FILE: &str = "quorate-synced";

impl<W: Workload> World<'_, W> {
    /// Damages a disk, under a running process or between two. A repair can be hit again.
    pub(super) fn rot(&mut self, node: usize, live: bool, down: Micros) {
        let Some(process) = &self.machines[node].process else { return };
        // Voters that wait for a new cluster count as damaged, and can be the majority.
        let has_majority = self.lost_voters() <= (self.plan.voters - 1) / 2;
        let is_repeated = !live
            && has_majority
            && self.machines[node].is_rotten
            && process.driver.replica().is_under_repair();
        if process.store_failed || !(is_repeated || self.can_lose(node)) {
            return;
        }
        if !live {
            self.end_process(node, false, None);
            self.start_in(node, down);
        }
        let mut random = self.draw(Draw::Fault, node, self.events);
        let disk = self.machines[node].disk.inner.clone();
        // Damage to the newest writes together with a power cut is outside the fault model.
        sync_position(&disk, live).expect("an open directory has this file");
        let damaged = match live {
            true => flip_a_bit(&disk, &mut random),
            false => damage(&disk, &mut random),
        };
        let Some((how, path)) = damaged else { return };
        self.count(if live { Count::LiveRot } else { Count::BitRot });
        self.note(node, || format!("its disk is damaged: {how} {}", path.display()));
        self.machines[node].damaged_files.insert(path);
        self.mark_damaged(node);
    }

    pub(super) fn mark_damaged(&mut self, node: usize) {
        self.machines[node].is_rotten = true;
        self.facts.nodes[node].is_damaged = true;
        self.last_loss = self.now;
    }

    /// A read may fail only on a file that the run has damaged.
    pub(super) fn on_read_error(&mut self, node: usize, error: &StorageError) {
        let damaged = &self.machines[node].damaged_files;
        if !matches!(error, StorageError::Corrupt { path, .. } if damaged.contains(path)) {
            return self.fail("cold-read", error.to_string());
        }
        self.count(Count::RotRead);
        self.trace.tell(self.now, node, || What::Disk(error.to_string()));
    }

    /// Shows the end of a repair to the checkers.
    pub(super) fn watch_repair(&mut self, node: usize, process: &Process<W::Machine>) {
        if self.facts.nodes[node].loss.is_some() && !process.driver.replica().is_under_repair() {
            self.counters.hit_extra(Extra::Repaired);
            self.note(node, || "its repair is complete".to_owned());
            self.observe(&Seen::Repaired { node });
        }
    }

    /// Runs a scrub step and stores the end of a repair, if the driver asks for it.
    pub(super) fn dispatch_health(&mut self, node: usize, process: &mut Process<W::Machine>) {
        if let Some(job) = process.driver.actions().scrub.take() {
            self.send_to_driver(node, Inbound::Scrubbed(process.reader.scrub(job)));
        }
        if std::mem::take(&mut process.driver.actions().finishes_repair) {
            match process.store.committer().finish_repair() {
                Ok(()) => {
                    let machine = &mut self.machines[node];
                    machine.is_rotten &= std::mem::take(&mut machine.may_lose_votes);
                }
                Err(error) => {
                    process.store_failed = true;
                    self.send_to_driver(node, Inbound::StoreFailed(error));
                }
            }
            self.count_disk_failures(node);
        }
    }

    /// Describes the damage that a node has not healed.
    pub(super) fn unhealed(&self, node: usize) -> Option<String> {
        let machine = &self.machines[node];
        let process = machine.process.as_ref()?;
        let (replica, health) = (process.driver.replica(), process.driver.storage_health());
        if machine.damaged_files.is_empty() && health.damage_found > 0 {
            return Some("has found damage on a sound disk".to_owned());
        }
        if let Some(status) = health.repair {
            return Some(format!("is {status}"));
        }
        if !machine.is_rotten {
            return None;
        }
        let mut scrubber = Scrubber::new(process.store.reader(), process.store.snapshots());
        let latest = replica.snapshots().last().map(|latest| latest.id);
        loop {
            match scrubber.step(replica.log_start(), latest, 1 << 20) {
                Ok(ScrubStep::Checked { .. }) => {}
                Ok(ScrubStep::PassComplete) => return None,
                damage => return Some(format!("still has {damage:?}")),
            }
        }
    }
}

/// Makes the synced position durable. A running store overwrites the newer slot again, which a power
/// cut can tear, so the other slot gets a copy.
fn sync_position(disk: &MemFs, is_running: bool) -> io::Result<()> {
    const SEQUENCE: Range<usize> = 12..20;
    let path = data_dir().join(SYNCED_FILE);
    let file = disk.open(&path, OpenHow::Write)?;
    if let Some(content) = disk.content(&path).filter(|_| is_running) {
        let (first, second) = content.split_at(content.len() / 2);
        let newer = if first[SEQUENCE] > second[SEQUENCE] { first } else { second };
        file.write_all_at(&[IoSlice::new(newer); 2], 0)?;
    }
    file.sync_data()
}

/// The kind of damage, and the file that it hit.
type Damaged = Option<(&'static str, PathBuf)>;

fn damage(disk: &MemFs, random: &mut Random) -> Damaged {
    let segments = files(disk, |name| name.ends_with(".log"));
    let state = log_dir().join(quorum_state::FILE_NAME);
    let synced = data_dir().join(SYNCED_FILE);
    match random.below(12) {
        0..=2 => flip_a_bit(disk, random),
        3 | 4 => {
            let segment = segments.get(random.index(segments.len().max(1)))?;
            damage_file(disk, random, segment)
        }
        5 => damage_file(disk, random, snapshots(disk).last().or(segments.last())?),
        6 => damage_file(disk, random, &state),
        7 => {
            segments.iter().for_each(|path| _ = remove(disk, path));
            Some(("deleted all segments in", log_dir()))
        }
        8 => {
            let len = disk.content(&synced)?.len();
            disk.install(&synced, &vec![0x55; len]);
            remove(disk, &state);
            Some(("destroyed both copies of", state))
        }
        9 => {
            // As Strimzi does after a change of volumes. A removal must outlast it for `stays-out`.
            let all = files(disk, |name| name != "removed-voter");
            all.iter().for_each(|path| _ = remove(disk, path));
            Some(("deleted everything in", log_dir()))
        }
        _ => {
            let all = segments.into_iter().chain(snapshots(disk)).chain([state, synced]);
            all.for_each(|path| _ = remove(disk, &path));
            repair::begin(disk, &data_dir()).expect("the disk works");
            Some(("emptied and marked for repair", log_dir()))
        }
    }
}

fn damage_file(disk: &MemFs, random: &mut Random, path: &Path) -> Damaged {
    let mut content = disk.content(path).filter(|content| !content.is_empty())?;
    // Preallocated zeros hold no data.
    let at = random.index(content.iter().rposition(|byte| *byte != 0)? + 1);
    let how = match random.below(4) {
        0 => {
            remove(disk, path);
            return Some(("deleted", path.to_owned()));
        }
        1 => {
            content.truncate(at);
            "shortened"
        }
        2 => {
            content.iter_mut().skip(at).take(512).for_each(|byte| *byte = 0);
            "zeroed part of"
        }
        _ => {
            content[at] ^= 1;
            "altered"
        }
    };
    disk.install(path, &content);
    Some((how, path.to_owned()))
}

/// Flips a bit in the latest snapshot or in a batch. No CRC covers the first bytes of a batch, so
/// they are hit more often.
fn flip_a_bit(disk: &MemFs, random: &mut Random) -> Damaged {
    let (path, position) = match snapshots(disk).pop().filter(|_| random.percent(30)) {
        Some(path) => {
            let position = random.index(disk.content(&path)?.len());
            (path, position)
        }
        None => {
            let batches: Vec<_> = read_log(disk, &log_dir()).ok()?.map_while(Result::ok).collect();
            let found = batches.get(random.index(batches.len().max(1)))?;
            let len = random.pick(&[24, found.batch.bytes().len()]);
            let start = usize::try_from(found.batch.position()).ok()?;
            ((*found.path).clone(), start + random.index(len))
        }
    };
    let bit = u8::try_from(random.below(8)).ok()?;
    disk.damage(&path, position, bit).then_some(("flipped a bit in", path))
}

fn snapshots(disk: &MemFs) -> Vec<PathBuf> {
    files(disk, |name| checkpoint::parse_file_name(name).is_some_and(|id| id.offset.0 > 0))
}

pub(super) fn files(disk: &MemFs, is_wanted: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let mut names = disk.list(&log_dir()).unwrap_or_default();
    names.sort();
    names.iter().filter(|name| is_wanted(name)).map(|name| log_dir().join(name)).collect()
}

/// Returns whether the file is durably gone.
pub(super) fn remove(disk: &MemFs, path: &Path) -> bool {
    let is_gone = disk.remove(path).is_ok() || disk.content(path).is_none();
    is_gone && disk.sync_dir(path.parent().expect("a file has a directory")).is_ok()
}
