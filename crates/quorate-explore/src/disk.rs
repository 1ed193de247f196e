//! A model of a replica's directory: its durable state, and the states that a crash can leave.
//!
//! It follows the storage layer's write barriers. Writes complete in order. An election state or
//! truncation becomes durable after all earlier writes and before all later ones. Any subset of
//! consecutive appends can survive, and recovery keeps those before the first gap.

use quorate_core::config::Recovered;
use quorate_core::contradiction::Contradiction;
use quorate_core::io::ElectionState;
use quorate_core::message::{ControlRecord, KRaftVersion};
use quorate_core::repair::Loss;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch, ReplicaKey};

use crate::batches::{BatchId, Batches};
use crate::cluster::id;
use crate::scenario::Start;

/// The durable state.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Default)]
pub(crate) struct Disk {
    pub(crate) election: Option<ElectionState>,
    pub(crate) log: Vec<BatchId>,
    /// The offset of the voters record that removed this replica.
    pub(crate) removed_at: Option<Offset>,
    pub(crate) is_retired: bool,
    pub(crate) contradiction: Option<Contradiction>,
    /// The repair marker.
    pub(crate) loss: Option<Loss>,
    /// For the invariants: the log before the damage, until the repair ends. A leader cannot know of
    /// the damage, and still counts the acknowledgements.
    pub(crate) undamaged_log: Vec<BatchId>,
    /// For the invariants: the node's vote for itself that was lost. That candidacy cannot win.
    pub(crate) lost_candidacy: Option<(Epoch, ReplicaKey)>,
}

/// A write that a replica asked for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DiskWrite {
    ElectionState(ElectionState),
    Append(BatchId),
    Truncate(Offset),
    Removed(Option<Offset>),
    Retired,
    Contradiction(Option<Contradiction>),
}

impl DiskWrite {
    /// Whether the write is ordered against all before and after it.
    fn is_barrier(&self) -> bool {
        !matches!(self, DiskWrite::Append(_))
    }
}

impl Disk {
    /// The directory on which a node first starts.
    pub(crate) fn initial(place: usize, start: Start, batches: &Batches) -> Disk {
        match start {
            Start::EditedList { previous, batches: counts } if counts[place] > 0 => Disk {
                election: Some(ElectionState {
                    epoch: Epoch(1),
                    leader: Some(id(previous[0])),
                    voted: None,
                    kraft_version: KRaftVersion(0),
                    voters: previous.iter().copied().map(id).collect(),
                }),
                log: batches.inherited[..counts[place]].to_vec(),
                ..Disk::default()
            },
            Start::Empty => Disk { loss: Some(Loss::Unknown), ..Disk::default() },
            Start::Contradicted => {
                let log_end = OffsetAndEpoch::default();
                let contradiction = Some(Contradiction { id: 0, leader: NodeId(1), log_end });
                Disk { contradiction, ..Disk::default() }
            }
            Start::Formatted | Start::EditedList { .. } => Disk::default(),
        }
    }

    /// Does a write on top of all before it.
    pub(crate) fn apply(&mut self, write: &DiskWrite, batches: &Batches) {
        match write {
            DiskWrite::ElectionState(state) => self.election = Some(state.clone()),
            DiskWrite::Removed(at) => self.removed_at = *at,
            DiskWrite::Retired => self.is_retired = true,
            DiskWrite::Contradiction(contradiction) => self.contradiction = *contradiction,
            DiskWrite::Truncate(to) => self.log.retain(|id| batches.get(*id).end <= *to),
            DiskWrite::Append(id) => {
                let batch = batches.get(*id);
                if batch.base > batches.end(&self.log) {
                    // Recovery finds zeros in the gap and truncates there.
                    return;
                }
                // If a truncation was lost, the new batch overwrites old ones and the old tail
                // remains.
                let old = self.log.iter().copied();
                let tail = old.filter(|old| batches.get(*old).base >= batch.end);
                let tail: Vec<BatchId> = tail.collect();
                self.log.retain(|old| batches.get(*old).end <= batch.base);
                self.log.push(*id);
                self.log.extend(tail);
            }
        }
    }

    /// Lists the states that a crash can leave with these writes pending. In the first, none
    /// survived.
    pub(crate) fn after_crash(&self, pending: &[DiskWrite], batches: &Batches) -> Vec<Disk> {
        let mut found: Vec<Disk> = Vec::new();
        let count = u32::try_from(pending.len()).expect("few writes are pending");
        for subset in 0..1u32.checked_shl(count).expect("few writes are pending") {
            let survives = |i: usize| subset & (1 << i) != 0;
            // A write that survived says that whatever is ordered before it survived too.
            let is_possible = (0..pending.len()).all(|later| {
                !survives(later)
                    || (0..later).all(|earlier| {
                        survives(earlier)
                            || !(pending[earlier].is_barrier() || pending[later].is_barrier())
                    })
            });
            if !is_possible {
                continue;
            }
            let mut disk = self.clone();
            for (_, write) in pending.iter().enumerate().filter(|(i, _)| survives(*i)) {
                disk.apply(write, batches);
            }
            if !found.contains(&disk) {
                found.push(disk);
            }
        }
        found
    }

    /// The result of recovery at the next startup.
    pub(crate) fn recovered(&self, bootstrap: Vec<ControlRecord>, batches: &Batches) -> Recovered {
        let mut epochs: Vec<(Epoch, Offset)> = Vec::new();
        for batch in self.log.iter().map(|id| batches.get(*id)) {
            if epochs.last().is_none_or(|(epoch, _)| *epoch < batch.epoch) {
                epochs.push((batch.epoch, batch.base));
            }
        }
        let control = self.log.iter().flat_map(|id| batches.get(*id).control.clone());
        let log_end = OffsetAndEpoch::new(batches.end(&self.log), batches.last_epoch(&self.log));
        Recovered {
            election: self.election.clone(),
            removed_at: self.removed_at,
            log_start: Offset::ZERO,
            log_end: log_end.offset,
            epochs,
            bootstrap,
            control: control.collect(),
            loss: self.loss,
            is_retired: self.is_retired,
            // Like storage, the model takes a contradiction for void once the log has grown.
            contradiction: self.contradiction.filter(|stored| log_end <= stored.log_end),
            ..Recovered::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::io::{Batch, Content};

    use super::*;

    fn election(epoch: i32) -> ElectionState {
        ElectionState {
            epoch: Epoch(epoch),
            leader: None,
            voted: None,
            kraft_version: KRaftVersion(1),
            voters: vec![],
        }
    }

    fn append(batches: &mut Batches, base: i64, epoch: i32) -> BatchId {
        let (base, end) = (Offset(base), Offset(base + 1));
        let content = Content::Data(vec![format!("{base}@{epoch}").into()]);
        batches.intern(Batch { base, end, epoch: Epoch(epoch), encoded_len: 1, content })
    }

    #[test]
    fn a_crash_keeps_a_prefix_of_what_barriers_order() {
        let mut batches = Batches::default();
        let (a, b, c) =
            (append(&mut batches, 0, 1), append(&mut batches, 1, 1), append(&mut batches, 1, 2));
        let disk = Disk { election: Some(election(1)), log: vec![a], ..Disk::default() };
        let pending = [
            DiskWrite::Append(b),
            DiskWrite::ElectionState(election(2)),
            DiskWrite::Truncate(Offset(1)),
            DiskWrite::Append(c),
        ];
        let found = disk.after_crash(&pending, &batches);
        let seen: Vec<(i32, &[BatchId])> = found
            .iter()
            .map(|disk| (disk.election.as_ref().map_or(0, |state| state.epoch.0), &disk.log[..]))
            .collect();
        let expected: [(i32, &[BatchId]); 5] =
            [(1, &[a]), (1, &[a, b]), (2, &[a, b]), (2, &[a]), (2, &[a, c])];
        assert_eq!(seen, expected);
    }

    #[test]
    fn a_gap_between_appends_is_cut() {
        let mut batches = Batches::default();
        let (a, b) = (append(&mut batches, 0, 1), append(&mut batches, 1, 1));
        let pending = [DiskWrite::Append(a), DiskWrite::Append(b)];
        let found = Disk::default().after_crash(&pending, &batches);
        let logs: Vec<&[BatchId]> = found.iter().map(|disk| &disk.log[..]).collect();
        let expected: [&[BatchId]; 3] = [&[], &[a], &[a, b]];
        assert_eq!(logs, expected);
    }
}
