//! Observers are served in bounded rounds, with pauses while records await their commit. No
//! response to an observer is forgotten, and no response to a voter is throttled.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::Instant;

use super::{Checker, ensure};
use crate::facts::{Facts, Seen};

/// The longest sleep of a driver that has responses for observers.
const MAX_SLEEP: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Observers {
    last_round: BTreeMap<usize, Instant>,
}

impl Checker for Observers {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        let limits = &facts.tuning.limits;
        match *seen {
            Seen::Started { node, .. } => {
                self.last_round.remove(&node);
                Ok(())
            }
            Seen::Responded { node, reply, records } if reply.is_observer && records.len() > 1 => {
                let bytes: usize = records.iter().map(Bytes::len).sum();
                ensure(bytes <= limits.observer_response_bytes as usize, || {
                    format!("n{} sends an observer {bytes} bytes at once", node + 1)
                })
            }
            Seen::ObserverRound { node, now, responses, is_committing } => {
                let gap = self.last_round.insert(node, now).map(|last| now.since(last));
                let has_paused = gap.is_none_or(|gap| gap >= facts.tuning.observer_round * 10);
                ensure(has_paused || !is_committing, || {
                    format!("n{} serves observers again after {gap:?} during a commit", node + 1)
                })?;
                ensure(responses <= limits.observer_round_responses, || {
                    format!("n{} serves {responses} observers in one round", node + 1)
                })
            }
            Seen::Holding { node, held, sleep, is_reading } => {
                ensure(held.iter().all(|reply| reply.is_observer), || {
                    format!("n{} holds back a response to a voter: {held:?}", node + 1)
                })?;
                ensure(is_reading || sleep <= MAX_SLEEP, || {
                    format!("n{} sleeps for {sleep:?} while an observer waits", node + 1)
                })
            }
            _ => Ok(()),
        }
    }
}
