//! The voters change one at a time: a leader appends another set when the one before is committed, and with it a record of its
//! own epoch.

use quorate_core::Epoch;
use quorate_core::voters::VoterSet;
use quorate_storage::StoreWrite;

use super::{Checker, ensure};
use crate::facts::{Facts, Seen, voters_in};

#[derive(Default)]
pub(crate) struct SingleStep {
    /// What is wrong unless the step that changed the voters has committed something before.
    doubt: Option<Doubt>,
}

struct Doubt {
    step: u64,
    epoch: Epoch,
    /// How many batches must be committed: all up to the latest voters.
    committed: usize,
    what: String,
}

impl Checker for SingleStep {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        if let Some(doubt) = self.doubt.take_if(|doubt| doubt.step < facts.step) {
            let latest = facts.committed.iter().rev().find(|(_, by)| *by <= doubt.epoch);
            let has_committed = latest.is_some_and(|(_, by)| *by == doubt.epoch);
            ensure(has_committed && facts.committed.len() >= doubt.committed, || doubt.what)?;
        }
        let Seen::Submitted { node, write: StoreWrite::Append(batch), .. } = seen else {
            return Ok(());
        };
        let Some(next) = voters_in(&batch.bytes) else { return Ok(()) };
        let node = &facts.nodes[*node];
        let known = node.voters();
        let (gone, new) = (lacking(known, &next), lacking(&next, known));
        ensure(known.is_empty() || gone <= 1 && new <= 1, || {
            format!("n{} goes from {known} to {next} in one step", node.id)
        })?;
        // The first leader and one that listens elsewhere write down the voters that there are.
        let is_own = node.is_leader() && node.role_epoch == batch.epoch;
        if is_own && gone + new > 0 {
            let what = format!(
                "n{} goes on to {next} in epoch {} before {known} and a record of that epoch are committed",
                node.id, batch.epoch
            );
            let committed = node.view.voters_end();
            self.doubt = Some(Doubt { step: facts.step, epoch: batch.epoch, committed, what });
        }
        Ok(())
    }
}

/// How many voters of one set the other has not. One without a directory is whoever has its id.
fn lacking(set: &VoterSet, other: &VoterSet) -> usize {
    let is_in = |id| {
        let (Some(key), Some(its)) = (set.key(id), other.key(id)) else { return false };
        key.is_named_by(&its) || its.is_named_by(&key)
    };
    set.ids().filter(|id| !is_in(*id)).count()
}
