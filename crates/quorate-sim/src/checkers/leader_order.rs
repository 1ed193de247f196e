//! A state machine learns of each leader change at its place in the log: after the batches that
//! were committed before it, and before any later batch. An installed snapshot may replace pending
//! changes, but the last of them precedes the load.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::io::Event;
use quorate_core::{Epoch, NodeId, Offset, OffsetAndEpoch};

use super::{Checker, ensure};
use crate::facts::{Facts, Seen};

type Change = (Epoch, Option<NodeId>);

#[derive(Default)]
pub(crate) struct LeaderOrder(BTreeMap<usize, Changes>);

#[derive(Default)]
struct Changes {
    /// Announced by the replica and not delivered, each with the high watermark at that time.
    pending: VecDeque<(Offset, Change)>,
    announced: Change,
    delivered: Change,
    /// A snapshot that is installed and not loaded, and the last change before it.
    installed: Option<(OffsetAndEpoch, Change)>,
}

impl Checker for LeaderOrder {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        let (Seen::Started { node, .. }
        | Seen::Event { node, .. }
        | Seen::LeaderChanged { node, .. }
        | Seen::Applied { node, .. }
        | Seen::Loaded { node, .. }) = seen
        else {
            return Ok(());
        };
        let (changes, node) = (self.0.entry(*node).or_default(), &facts.nodes[*node]);
        let me = node.id;
        match seen {
            Seen::Started { .. } => *changes = Changes::default(),
            Seen::Event { event: Event::Leader { epoch, leader }, .. } => {
                changes.announced = (*epoch, *leader);
                changes.pending.push_back((node.high_watermark, changes.announced));
            }
            Seen::Event { event: Event::Installed { id, .. }, .. } => {
                changes.pending.clear();
                changes.installed = Some((*id, changes.announced));
            }
            Seen::LeaderChanged { leadership, position, .. } => {
                changes.delivered = (leadership.epoch, leadership.leader);
                if changes.installed.is_none() {
                    let expected = changes.pending.pop_front();
                    ensure(expected == Some((*position, changes.delivered)), || {
                        format!("n{me} learns of {leadership:?} at {position}, not {expected:?}")
                    })?;
                }
            }
            Seen::Applied { batch, .. } => {
                let (end, next) = (batch.end_offset(), changes.pending.front());
                ensure(next.is_none_or(|(at, _)| end <= *at), || {
                    format!("n{me} applies up to {end} before the leader change {next:?}")
                })?;
            }
            Seen::Loaded { id, .. } => {
                ensure(changes.delivered.1 != Some(me), || format!("n{me} leads and loads {id}"))?;
                if let Some((_, last)) = changes.installed.take_if(|(latest, _)| latest == id) {
                    ensure(changes.delivered == last, || {
                        format!("n{me} loads {id} before the leader change {last:?}")
                    })?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
