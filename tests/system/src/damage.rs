//! Damage to the directory of a stopped node, within the fault model of the repair protocol.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use quorate_testkit::logs::Log;
use rand_xoshiro::rand_core::Rng;

const PAGE: usize = 4096;

/// The bytes at the start of a batch that its CRC does not cover.
const UNCHECKED_HEADER: usize = 17;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// A flipped bit in the batch that holds this offset.
    RecordAt(i64),
    FlippedBit,
    FlippedHeaderBit,
    ZeroedPage,
    ShortenedSegment,
    DeletedSegment,
    DeletedSegments,
    DeletedLogDirectory,
    FlippedSnapshotBit,
    DeletedSnapshots,
    FlippedQuorumStateBit,
    DeletedQuorumState,
    ZeroedSyncedFile,
}

impl Damage {
    pub const ALL: [Damage; 12] = [
        Damage::FlippedBit,
        Damage::FlippedHeaderBit,
        Damage::ZeroedPage,
        Damage::ShortenedSegment,
        Damage::DeletedSegment,
        Damage::DeletedSegments,
        Damage::DeletedLogDirectory,
        Damage::FlippedSnapshotBit,
        Damage::DeletedSnapshots,
        Damage::FlippedQuorumStateBit,
        Damage::DeletedQuorumState,
        Damage::ZeroedSyncedFile,
    ];

    /// Damages a log directory and returns the damage done, which is another kind if the directory
    /// has no suitable file.
    pub fn apply(self, log_dir: &Path, random: &mut impl Rng) -> Result<Damage> {
        let log = Log::open(log_dir)?;
        let all = locate_batches(&log);
        // Half of the damage hits the newest batches, of which the quorum has the fewest copies.
        let window = if below(random, 2) == 0 { all.len() } else { all.len().min(20) };
        let batch = match self {
            Damage::RecordAt(offset) => all.iter().find(|batch| batch.end > offset),
            _ => all.iter().nth_back(below(random, window)),
        };
        let state = log_dir.join("quorum-state");
        match (self, batch, log.snapshots.last()) {
            (Damage::RecordAt(_) | Damage::FlippedBit, Some(batch), _) => {
                edit(&batch.path, |file| flip(&mut file[batch.position..][..batch.len], random))?;
            }
            (Damage::FlippedHeaderBit, Some(batch), _) => edit(&batch.path, |file| {
                flip(&mut file[batch.position..][..UNCHECKED_HEADER], random);
            })?,
            (Damage::ZeroedPage, Some(batch), _) => edit(&batch.path, |file| {
                let start = batch.position / PAGE * PAGE;
                file.iter_mut().skip(start).take(PAGE).for_each(|byte| *byte = 0);
            })?,
            (Damage::ShortenedSegment, Some(batch), _) => {
                let kept = below(random, 2) * below(random, batch.len);
                edit(&batch.path, |file| file.truncate(batch.position + kept))?;
            }
            (Damage::DeletedSegment, Some(batch), _) => fs::remove_file(&batch.path)?,
            (Damage::DeletedSegments, ..) => {
                log.segments.iter().try_for_each(|(_, file)| fs::remove_file(&file.path))?;
            }
            (Damage::DeletedLogDirectory, ..) => fs::remove_dir_all(log_dir)?,
            (Damage::FlippedSnapshotBit, _, Some(latest)) => {
                edit(&latest.file.path, |file| flip(file, random))?
            }
            (Damage::DeletedSnapshots, _, Some(_)) => {
                log.snapshots.iter().try_for_each(|it| fs::remove_file(&it.file.path))?
            }
            (Damage::FlippedQuorumStateBit, ..) => edit(&state, |file| flip(file, random))?,
            (Damage::DeletedQuorumState, ..) => fs::remove_file(state)?,
            (Damage::ZeroedSyncedFile, ..) => {
                edit(&log_dir.with_file_name("quorate-synced"), |file| file.fill(0))?;
            }
            _ => return Damage::DeletedSegments.apply(log_dir, random),
        }
        Ok(self)
    }
}

struct Located {
    path: PathBuf,
    position: usize,
    len: usize,
    end: i64,
}

fn locate_batches(log: &Log) -> Vec<Located> {
    let mut found = Vec::new();
    for (_, file) in &log.segments {
        for (position, batch) in file.batches(|_| Ok(())).flatten() {
            let (len, end) = (batch.bytes().len(), batch.end_offset());
            found.push(Located { path: file.path.clone(), position, len, end });
        }
    }
    found
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
    let mut content = fs::read(path).with_context(|| path.display().to_string())?;
    change(&mut content);
    // Snapshots are read-only.
    fs::remove_file(path)?;
    Ok(fs::write(path, content)?)
}

fn flip(bytes: &mut [u8], random: &mut impl Rng) {
    bytes[below(random, bytes.len())] ^= 1 << below(random, 8);
}

fn below(random: &mut impl Rng, bound: usize) -> usize {
    random.next_u32() as usize % bound.max(1)
}
