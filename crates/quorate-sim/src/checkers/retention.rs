//! Retention does not move the log start up to a new snapshot, and spares a snapshot that is being
//! fetched unless the directory is far beyond its size limit.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::io::Input;
use quorate_core::message::Response;
use quorate_core::{Instant, OffsetAndEpoch};

use super::{Checker, ensure};
use crate::facts::{Facts, Rpc, Seen};

#[derive(Default)]
pub(crate) struct Retention(BTreeMap<usize, Directory>);

#[derive(Default)]
struct Directory {
    /// The last local snapshot, and when it was frozen.
    frozen: Option<(OffsetAndEpoch, Instant)>,
    /// The time at which a chunk of each snapshot was last granted, before the current turn.
    served: BTreeMap<OffsetAndEpoch, Instant>,
    served_in_turn: Vec<OffsetAndEpoch>,
    /// The snapshots that each unfinished check must respect.
    checks: VecDeque<Protected>,
}

struct Protected {
    new: Option<OffsetAndEpoch>,
    fetched: Option<OffsetAndEpoch>,
    /// The size of the directory up to which `fetched` is spared.
    max_bytes: u64,
}

impl Checker for Retention {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        match seen {
            Seen::Started { node, .. } => drop(self.0.remove(node)),
            Seen::Stepped { node, step } => {
                if let Some(Input::SnapshotFrozen { snapshot }) = step.input {
                    self.0.entry(*node).or_default().frozen = Some((snapshot.id, step.now));
                }
            }
            Seen::Sent { node, message: Rpc::Response { response, .. }, .. } => {
                if let Response::FetchSnapshot(response) = response
                    && let Some(chunk) = response.slice.filter(|chunk| chunk.len > 0)
                {
                    self.0.entry(*node).or_default().served_in_turn.push(chunk.id);
                }
            }
            Seen::Woke { node, now, .. } => {
                if let Some(Directory { served, served_in_turn, .. }) = self.0.get_mut(node) {
                    served.extend(served_in_turn.drain(..).map(|id| (id, *now)));
                }
            }
            Seen::RetentionStarted { node, now, known } => {
                let (directory, limits) = (self.0.entry(*node).or_default(), &facts.tuning.limits);
                directory.served.retain(|_, at| now.since(*at) < limits.served_snapshot_grace);
                let new =
                    directory.frozen.filter(|(_, at)| now.since(*at) < limits.new_snapshot_grace);
                let fetched = known.iter().find(|known| directory.served.contains_key(&known.id));
                let latest = known.last().map_or(0, |latest| latest.size);
                let retained = facts.tuning.retention.bytes.unwrap_or(0);
                directory.checks.push_back(Protected {
                    new: new.map(|(id, _)| id),
                    fetched: fetched.map(|fetched| fetched.id),
                    max_bytes: retained.saturating_add(latest.saturating_mul(4)).saturating_mul(2),
                });
            }
            Seen::RetentionEnded { node, bytes, to } => {
                let protected = self.0.entry(*node).or_default().checks.pop_front();
                let (Some(protected), Some(to)) = (protected, *to) else { return Ok(()) };
                let (me, Protected { new, fetched, max_bytes }) =
                    (facts.nodes[*node].id, protected);
                ensure(new != Some(to), || format!("n{me} starts its log at {to}, which is new"))?;
                ensure(*bytes > max_bytes || fetched.is_none_or(|fetched| to <= fetched), || {
                    format!("n{me} starts its log at {to} while {fetched:?} is being fetched")
                })?;
            }
            _ => {}
        }
        Ok(())
    }
}
