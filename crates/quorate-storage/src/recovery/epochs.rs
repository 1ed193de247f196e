//! Checks the epoch of each batch, which its CRC does not cover.
//!
//! An epoch normally begins with its only LeaderChange record, so an altered epoch breaks that
//! order. Kafka 3.0 to 3.5 break it too: the controller could append before the LeaderChange
//! record, which is missing altogether if the leader then failed. Such an *irregular* batch is sound
//! if `leader-epoch-checkpoint` has its epoch. Both Kafka and Quorate write that file before they
//! append one.
//!
//! Where the file cannot decide, the batch is accepted provisionally. If nothing else confirms it,
//! the log is read again with [strict](EpochEvidence::strict) evidence.

use std::cmp::Ordering;
use std::path::Path;

use quorate_core::{Epoch, Offset};

use super::{Evidence, LogDamage, ScannedLog};
use crate::epoch_checkpoint;
use crate::error::StorageError;
use crate::fs::FileSystem;
use crate::segment::{self, Segment};
use crate::synced::Extent;

/// Evidence about the log's epochs from sources other than its batches.
#[derive(Clone, Debug, Default)]
pub(crate) struct EpochEvidence {
    /// The entries of `leader-epoch-checkpoint`; none if it is unreadable.
    entries: Vec<(Epoch, Offset)>,
    /// The synced part of the log, if `quorate-synced` is current.
    synced: Option<Extent>,
    is_strict: bool,
}

/// The result of comparing a batch with `leader-epoch-checkpoint`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Confirmed,
    /// The batch has the file's last epoch, but the file may lag behind the log.
    Plausible,
    /// The file has no entry at or below the batch.
    Unknown,
    Refuted,
}

impl EpochEvidence {
    pub(crate) fn read<F: FileSystem>(
        fs: &F,
        dir: &Path,
        evidence: Option<&Evidence>,
    ) -> Result<EpochEvidence, StorageError> {
        let entries = epoch_checkpoint::read(fs, dir)?.unwrap_or_default();
        let synced = evidence.filter(|evidence| evidence.is_position_current());
        let synced = synced.and_then(Evidence::synced).map(|synced| synced.log);
        Ok(EpochEvidence { entries, synced, is_strict: false })
    }

    /// The same evidence, but it accepts nothing provisionally.
    pub(crate) fn strict(&self) -> EpochEvidence {
        EpochEvidence { is_strict: true, ..self.clone() }
    }

    fn verdict(&self, epoch: Epoch, base: Offset, is_first: bool) -> Verdict {
        let count = self.entries.partition_point(|(_, start)| *start <= base);
        match self.entries[..count].last() {
            None => Verdict::Unknown,
            Some((named, start)) if *named != epoch || is_first && *start != base => {
                Verdict::Refuted
            }
            Some(_) if is_first || count < self.entries.len() => Verdict::Confirmed,
            Some(_) => Verdict::Plausible,
        }
    }

    /// Whether an epoch other than `epoch` begins at this offset.
    fn begins_another(&self, epoch: Epoch, base: Offset) -> bool {
        let count = self.entries.partition_point(|(_, start)| *start <= base);
        self.entries[..count].last().is_some_and(|(named, start)| {
            // The first entry can be what remains of the deleted records before the log start.
            let is_remainder = count == 1 && base > Offset::ZERO && *named < epoch;
            *start == base && *named != epoch && !is_remainder
        })
    }

    /// Whether the batch is below the synced position; `None` if that is not known.
    fn is_synced(&self, base: Offset) -> Option<bool> {
        self.synced.map(|synced| base < synced.end.offset)
    }
}

/// The state of the check while a log is read.
#[derive(Debug, Default)]
pub(super) struct EpochCheck {
    evidence: EpochEvidence,
    /// The last epoch has had its LeaderChange record.
    has_leader_change: bool,
    /// The log has the first batch of the last epoch.
    has_first_batch: bool,
    /// A batch was accepted provisionally.
    is_provisional: bool,
    /// The epochs of those batches, while they have no LeaderChange record.
    without_leader_change: Vec<Epoch>,
    /// The last batch, if only the next one can reveal that its epoch is wrong.
    pub(super) epoch_start: Option<EpochStart>,
}

/// The place of a batch that is the first of its epoch or has the LeaderChange record.
#[derive(Clone, Copy, Debug)]
pub(super) struct EpochStart {
    pub(super) segment: Offset,
    pub(super) offset: Offset,
    pub(super) position: u64,
}

impl EpochCheck {
    pub(super) fn new(evidence: EpochEvidence) -> EpochCheck {
        EpochCheck { evidence, ..EpochCheck::default() }
    }

    /// Accepts the batch at `base`, which follows one of epoch `last`, or says why its epoch is
    /// wrong.
    pub(super) fn add(
        &mut self,
        last: Epoch,
        epoch: Epoch,
        base: Offset,
        is_leader_change: bool,
    ) -> Result<(), String> {
        match epoch.cmp(&last) {
            _ if epoch < Epoch(1) => {
                return Err(format!("the batch has epoch {epoch}, which cannot have a leader"));
            }
            Ordering::Less => {
                return Err(format!(
                    "the batch has epoch {epoch}, but follows a batch of epoch {last}"
                ));
            }
            Ordering::Equal if is_leader_change => {
                if self.has_leader_change || !self.accepts_irregular(epoch, base, false) {
                    return Err(format!(
                        "a LeaderChange record begins epoch {epoch}, but the previous batch \
                         already has that epoch"
                    ));
                }
            }
            Ordering::Greater if !is_leader_change && last > Epoch(0) => {
                if !self.accepts_irregular(epoch, base, true) {
                    return Err(format!(
                        "epoch {epoch} follows epoch {last} without a LeaderChange record, and \
                         leader-epoch-checkpoint does not confirm that"
                    ));
                }
            }
            _ => {
                // An irregular batch looks regular with the previous or a later epoch.
                let may_be_late =
                    is_leader_change && self.has_first_batch && !self.has_leader_change;
                let is_refuted = self.evidence.begins_another(epoch, base)
                    || may_be_late && self.evidence.verdict(epoch, base, true) == Verdict::Refuted;
                if is_refuted
                    && self.evidence.is_synced(base) != Some(false)
                    && !self.accepts_provisionally(epoch, base, Verdict::Refuted)
                {
                    return Err(format!(
                        "the batch has epoch {epoch}, which contradicts leader-epoch-checkpoint"
                    ));
                }
            }
        }
        self.has_first_batch |= epoch > last && (last > Epoch(0) || base == Offset::ZERO);
        self.has_leader_change = is_leader_change || self.has_leader_change && epoch == last;
        if is_leader_change {
            self.without_leader_change.retain(|other| *other != epoch);
        }
        Ok(())
    }

    fn accepts_irregular(&mut self, epoch: Epoch, base: Offset, is_first: bool) -> bool {
        match self.evidence.verdict(epoch, base, is_first) {
            Verdict::Confirmed => true,
            // Kafka's file never lags, and nothing else describes an unsynced tail.
            Verdict::Plausible if self.evidence.is_synced(base) != Some(true) => true,
            // A late LeaderChange record would be the only evidence for itself.
            Verdict::Unknown if !is_first && !self.has_first_batch => {
                self.accepts_provisionally(epoch, base, Verdict::Refuted)
            }
            verdict => self.accepts_provisionally(epoch, base, verdict),
        }
    }

    fn accepts_provisionally(&mut self, epoch: Epoch, base: Offset, verdict: Verdict) -> bool {
        let is_undecided = self.evidence.is_synced(base).unwrap_or(verdict == Verdict::Unknown);
        if !is_undecided || self.evidence.is_strict {
            return false;
        }
        self.is_provisional = true;
        self.without_leader_change.push(epoch);
        true
    }
}

impl<F: FileSystem> ScannedLog<F> {
    /// Whether the batches that were accepted provisionally are sound: `quorate-synced` has the
    /// same epochs or, without it, each of their epochs has a LeaderChange record.
    pub(crate) fn are_epochs_confirmed(&self) -> bool {
        let check = &self.epoch_check;
        !check.is_provisional
            || match check.evidence.synced {
                Some(synced) => {
                    let end = self.end().min(synced.end.offset);
                    Extent::new(self.start, end, &self.epochs) == synced
                }
                None => check.without_leader_change.is_empty(),
            }
    }

    /// Ends the log at this batch, whose epoch does not fit. If the previous batch opens an epoch,
    /// that one may be the wrong one. It is dropped too, because a log that ends with an epoch that
    /// never existed could win an election.
    pub(super) fn end_at_wrong_epoch(
        &mut self,
        mut segment: Segment<F>,
        position: u64,
        reason: String,
    ) {
        let Some(epoch_start) = self.epoch_check.epoch_start.take() else {
            self.damage = Some(LogDamage { base: segment.base, position, reason });
            segment::push(&mut self.segments, segment);
            return;
        };
        if segment.base == epoch_start.segment {
            segment.truncate(epoch_start.offset, epoch_start.position);
            segment::push(&mut self.segments, segment);
        } else if let Some(before) = self.segments.last_mut() {
            before.truncate(epoch_start.offset, epoch_start.position);
        }
        self.epochs.retain(|(_, start)| *start < epoch_start.offset);
        self.control.retain(|(offset, _)| *offset < epoch_start.offset);
        let reason = format!("this batch opens an epoch, but after it {reason}");
        self.damage =
            Some(LogDamage { base: epoch_start.segment, position: epoch_start.position, reason });
    }
}
