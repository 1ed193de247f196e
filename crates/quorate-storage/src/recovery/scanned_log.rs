//! Reads the segments of a log up to the first damage.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use quorate_core::{Epoch, Offset, OffsetAndEpoch};
use quorate_wire::control::ControlRecord;

use super::epochs::{EpochCheck, EpochStart};
use super::truncation::truncate_file;
use crate::error::StorageError;
use crate::fs::{File, FileSystem, OpenHow};
use crate::log::add_epoch;
use crate::log_files::MAX_RETRIES;
use crate::scan::{LogBatch, Scan, zeros_from};
use crate::segment::{self, BatchPlace, Segment};
use crate::store::last_epoch;

/// The intact part of a log, as far as it has been read.
#[derive(Debug)]
pub(crate) struct ScannedLog<F: FileSystem> {
    pub(crate) start: Offset,
    pub(super) segments: Vec<Segment<F>>,
    /// Each epoch with its first offset.
    pub(crate) epochs: Vec<(Epoch, Offset)>,
    /// The KRaftVersion, Voters and LeaderChange records.
    pub(super) control: Vec<ControlAt>,
    pub(super) epoch_check: EpochCheck,
    pub(crate) zeros: Vec<TrailingZeros>,
    /// The first damage. Nothing after it is read.
    pub(crate) damage: Option<LogDamage>,
    /// The damage is a valid batch or segment that is out of order.
    pub(super) is_out_of_order: bool,
    /// The epoch of the record before the start, if a snapshot ends there.
    pub(super) epoch_before: Option<Epoch>,
    /// The end offsets of snapshots at which no batch has ended so far.
    pub(super) unaligned: BTreeSet<Offset>,
    /// The entries of `epochs` that consist of one batch.
    pub(super) single_batch_epochs: Vec<(Epoch, Offset)>,
    pub(super) batches: u64,
    /// The offset of a batch whose epoch is known to be wrong.
    pub(super) altered: Option<Offset>,
    /// The segment and position of the first batch, if the log starts inside a segment.
    pub(super) split: Option<(Offset, u64)>,
}

type ControlAt = (Offset, ControlRecord);

/// The zero bytes after the last batch of a segment.
#[derive(Clone, Debug)]
pub(crate) struct TrailingZeros {
    pub(crate) path: PathBuf,
    pub(crate) position: u64,
    /// The end offset of the segment.
    pub(crate) end: Offset,
    pub(crate) len: u64,
}

/// The place at which the intact part of a log ends.
#[derive(Debug)]
pub(crate) struct LogDamage {
    /// The base offset of the segment.
    pub(crate) base: Offset,
    pub(crate) position: u64,
    pub(crate) reason: String,
}

/// The reason why a batch with a valid CRC cannot be the next batch.
enum Mismatch {
    /// Only this batch is wrong.
    Batch(String),
    /// The epoch of this batch or of the previous batch is wrong.
    Epoch(String),
}

impl<F: FileSystem> ScannedLog<F> {
    /// An empty log that starts at `start`.
    pub(super) fn starting_at(start: Offset) -> ScannedLog<F> {
        ScannedLog {
            start,
            segments: Vec::new(),
            epochs: Vec::new(),
            control: Vec::new(),
            epoch_check: EpochCheck::default(),
            zeros: Vec::new(),
            damage: None,
            is_out_of_order: false,
            epoch_before: None,
            unaligned: BTreeSet::new(),
            single_batch_epochs: Vec::new(),
            batches: 0,
            altered: None,
            split: None,
        }
    }

    pub(super) fn is_damaged(&self) -> bool {
        self.damage.is_some()
    }

    /// The end offset of the intact part.
    pub(crate) fn end(&self) -> Offset {
        self.segments.last().map_or(self.start, |segment| segment.end)
    }

    pub(super) fn last_epoch(&self, snapshot: Option<OffsetAndEpoch>) -> Option<Epoch> {
        last_epoch(&self.epochs, snapshot)
    }

    /// Whether there is a segment, and the segments contain only complete batches.
    pub(super) fn ends_cleanly(&self) -> bool {
        !self.segments.is_empty() && !self.is_damaged() && self.zeros.is_empty()
    }

    /// The KRaftVersion and Voters records after the snapshot.
    pub(super) fn control_since(&self, snapshot: Option<OffsetAndEpoch>) -> Vec<ControlAt> {
        let since = snapshot.map_or(Offset::ZERO, |id| id.offset);
        let is_leader_change = |it: &ControlAt| matches!(it.1, ControlRecord::LeaderChange(_));
        let others = self.control.iter().filter(|it| it.0 >= since && !is_leader_change(it));
        others.cloned().collect()
    }

    /// The first and the last LeaderChange record since the voters in those records last changed.
    pub(super) fn leader_changes(&self) -> Vec<ControlAt> {
        let mut changes = self.control.iter().rev().filter_map(|entry| match &entry.1 {
            ControlRecord::LeaderChange(change) => {
                let voters = change.voters.iter().map(|voter| voter.voter_id);
                Some((entry, voters.collect::<BTreeSet<i32>>()))
            }
            _ => None,
        });
        let Some((last, last_voters)) = changes.next() else { return Vec::new() };
        let first = changes.take_while(|(_, voters)| *voters == last_voters).last();
        first.map(|(first, _)| first).into_iter().chain([last]).cloned().collect()
    }

    /// Reads the segments `bases` up to the first damage, and passes each valid batch to
    /// `on_batch`. With [`OpenHow::Write`], also syncs the segments and truncates trailing zeros.
    pub(crate) fn read(
        &mut self,
        fs: &F,
        dir: &Path,
        bases: &[Offset],
        how: OpenHow,
        on_batch: &mut dyn FnMut(&Path, &LogBatch),
    ) -> Result<(), StorageError> {
        for base in bases {
            if !self.is_damaged() {
                self.read_segment(fs, dir, *base, how, on_batch)?;
            }
        }
        Ok(())
    }

    fn read_segment(
        &mut self,
        fs: &F,
        dir: &Path,
        base: Offset,
        how: OpenHow,
        on_batch: &mut dyn FnMut(&Path, &LogBatch),
    ) -> Result<(), StorageError> {
        let end = self.end();
        if base != end {
            let reason = format!("the segment before it ends at offset {end}");
            self.damage = Some(LogDamage { base, position: 0, reason });
            self.is_out_of_order = true;
            return Ok(());
        }
        let (name, first) = self.split.filter(|_| base == self.start).unwrap_or((base, 0));
        let path = segment::path(dir, name, segment::LOG);
        let file = fs.open(&path, how).map_err(StorageError::io("open", &path))?;
        if how == OpenHow::Write {
            // The node relies on this data from now on, so it must come from the medium. After a
            // kill or a failed sync, the page cache can hold data that is not durable.
            file.sync_data().map_err(StorageError::io("sync", &path))?;
            file.drop_cache().map_err(StorageError::io("read", &path))?;
        }
        let size = file.size().map_err(StorageError::io("read", &path))?;
        let mut segment = Segment::<F>::new(base, file);
        segment.size = first;
        let file = segment.open_file();
        let mut scan = Scan::new(&*file, &path, first, size);
        let zeros = zeros_from(&*file, &path, 0, size)?;
        let mut retries = 0;
        loop {
            let position = segment.size;
            if position >= zeros {
                if position < size {
                    if how == OpenHow::Write {
                        truncate_file(&*file, &path, position)?;
                    }
                    let (path, end, len) = (path.clone(), segment.end, size - position);
                    self.zeros.push(TrailingZeros { path, position, end, len });
                }
                break;
            }
            let reason = match scan.next() {
                Ok(None) => break,
                Ok(Some(batch)) => {
                    let records = scan.control_records(&batch)?;
                    let added = self.add_batch(&mut segment, &batch, records);
                    self.is_out_of_order = added.is_err();
                    match added {
                        Ok(()) => {
                            on_batch(&path, &batch);
                            continue;
                        }
                        Err(Mismatch::Batch(reason)) => reason,
                        Err(Mismatch::Epoch(reason)) => {
                            self.end_at_wrong_epoch(segment, position, reason);
                            return Ok(());
                        }
                    }
                }
                // A running node may have completed this batch since it was read.
                Err(StorageError::Corrupt { .. })
                    if how == OpenHow::Read
                        && scan.has_changed(
                            file.size().map_err(StorageError::io("read", &path))?,
                        )? =>
                {
                    retries += 1;
                    // The node appends faster than this scan reads.
                    if retries == MAX_RETRIES {
                        break;
                    }
                    continue;
                }
                Err(StorageError::Corrupt { reason, .. }) => reason,
                Err(error) => return Err(error),
            };
            self.damage = Some(LogDamage { base, position, reason });
            break;
        }
        segment::push(&mut self.segments, segment);
        Ok(())
    }

    /// Adds the batch to the log if its offset and epoch follow those of the previous batch.
    fn add_batch(
        &mut self,
        segment: &mut Segment<F>,
        batch: &LogBatch,
        records: Vec<ControlAt>,
    ) -> Result<(), Mismatch> {
        let (base, end) = (batch.base(), batch.end());
        if base != segment.end {
            let reason = format!("the batch begins at offset {base}, not {}", segment.end);
            return Err(Mismatch::Batch(reason));
        }
        if end.0 - segment.base.0 > i64::from(i32::MAX) {
            let reason = format!("offset {end} is too far from the segment's base offset");
            return Err(Mismatch::Batch(reason));
        }
        if self.altered == Some(base) {
            let reason = format!("the batch's epoch has changed to {}", batch.epoch());
            return Err(Mismatch::Batch(reason));
        }
        let is_leader_change = matches!(records.first(), Some((_, ControlRecord::LeaderChange(_))));
        let last = self.epochs.last().map(|(last, _)| *last);
        let before = last.or(self.epoch_before).unwrap_or_default();
        self.epoch_check
            .add(before, batch.epoch(), base, is_leader_change)
            .map_err(Mismatch::Epoch)?;
        self.batches += 1;
        if last == Some(batch.epoch()) {
            self.single_batch_epochs.pop_if(|(epoch, _)| *epoch == batch.epoch());
        } else {
            self.single_batch_epochs.push((batch.epoch(), base));
        }
        self.epoch_check.epoch_start =
            (is_leader_change || before != batch.epoch()).then_some(EpochStart {
                segment: segment.base,
                offset: base,
                position: batch.position(),
            });
        add_epoch(&mut self.epochs, batch.epoch(), base);
        self.unaligned.remove(&end);
        self.control.extend(records.into_iter().filter(|(_, record)| {
            use ControlRecord::{KRaftVersion, LeaderChange, Voters};
            matches!(record, KRaftVersion(_) | Voters(_) | LeaderChange(_))
        }));
        segment.add(BatchPlace {
            end,
            max_timestamp: batch.batch().max_timestamp(),
            position: batch.position(),
            len: batch.bytes().len() as u64,
        });
        Ok(())
    }
}
