//! Proposals between the caller and their outcome.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::io::ProposalId;
use quorate_core::{Epoch, Offset};

use crate::outcome::{NotAppended, Outcome};

/// Pending proposals, tracked by id while in the open batch and by offset once in the log. `S` is a
/// reply token, which is returned exactly once with the outcome.
#[derive(Debug)]
pub struct Proposals<S> {
    last_id: u64,
    open: BTreeMap<ProposalId, S>,
    /// Ascending by offset.
    appended: VecDeque<Appended<S>>,
}

#[derive(Debug)]
struct Appended<S> {
    base: Offset,
    end: Offset,
    epoch: Epoch,
    who: S,
}

impl<S> Default for Proposals<S> {
    fn default() -> Proposals<S> {
        Proposals { last_id: 0, open: BTreeMap::new(), appended: VecDeque::new() }
    }
}

impl<S> Proposals<S> {
    /// Registers a proposal and returns its id for the core.
    pub fn add(&mut self, who: S) -> ProposalId {
        self.last_id += 1;
        let id = ProposalId(self.last_id);
        self.open.insert(id, who);
        id
    }

    /// Records that a proposal was appended.
    pub fn on_appended(&mut self, id: ProposalId, base: Offset, end: Offset, epoch: Epoch) {
        if let Some(who) = self.open.remove(&id) {
            self.appended.push_back(Appended { base, end, epoch, who });
        }
    }

    /// Completes a proposal that was rejected.
    pub fn on_not_appended(&mut self, id: ProposalId, reason: NotAppended) -> Option<(S, Outcome)> {
        let who = self.open.remove(&id)?;
        Some((who, Outcome::NotAppended(reason)))
    }

    /// Completes the proposals below the high watermark as committed.
    pub fn on_committed(&mut self, high_watermark: Offset) -> Vec<(S, Outcome)> {
        let mut committed = Vec::new();
        while let Some(first) = self.appended.pop_front_if(|first| first.end <= high_watermark) {
            let Appended { base, epoch, who, .. } = first;
            committed.push((who, Outcome::Committed { offset: base, epoch }));
        }
        committed
    }

    /// Completes the appended proposals with an unknown outcome, because leadership has ended.
    pub fn on_leadership_lost(&mut self) -> Vec<(S, Outcome)> {
        let appended = self.appended.drain(..);
        appended
            .map(|Appended { base, epoch, who, .. }| {
                (who, Outcome::OutcomeUnknown { offset: base, epoch })
            })
            .collect()
    }

    /// Completes all proposals, because the node is stopping.
    pub fn on_stopped(&mut self) -> Vec<(S, Outcome)> {
        let mut ended = self.on_leadership_lost();
        let open = std::mem::take(&mut self.open);
        ended.extend(
            open.into_values().map(|who| (who, Outcome::NotAppended(NotAppended::Stopped))),
        );
        ended
    }
}
