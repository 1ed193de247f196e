//! Observers are served in bounded rounds, with pauses while records await their commit. No
//! response to an observer is forgotten, and no response to a voter is throttled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::io::{Event, Input};
use quorate_core::message::Request;
use quorate_core::{Instant, NodeId, Offset, OffsetAndEpoch};

use super::{Checker, ensure};
use crate::facts::{Facts, Seen};

/// The longest sleep of a driver that has responses for observers.
const MAX_SLEEP: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Observers {
    last_round: BTreeMap<usize, Instant>,
    high_watermarks: BTreeMap<usize, Offset>,
    /// The replicas that have downloaded from a node, and have not reached its high watermark.
    catching_up: BTreeSet<(usize, NodeId)>,
    /// The number of their Fetch requests, each of which may get one larger response.
    allowances: BTreeMap<(usize, NodeId), usize>,
}

impl Observers {
    fn on_request(&mut self, node: usize, request: &Request) {
        match request {
            Request::FetchSnapshot(fetch) => {
                self.catching_up.insert((node, fetch.replica.id));
            }
            Request::Fetch(fetch) => {
                let key = (node, fetch.replica.id);
                if self.high_watermarks.get(&node).is_some_and(|end| fetch.offset >= *end) {
                    self.catching_up.remove(&key);
                } else if self.catching_up.contains(&key) {
                    *self.allowances.entry(key).or_default() += 1;
                }
            }
            _ => {}
        }
    }
}

impl Checker for Observers {
    fn check(&mut self, facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
        let limits = &facts.tuning.limits;
        match *seen {
            Seen::Started { node, .. } => {
                self.last_round.remove(&node);
                self.high_watermarks.remove(&node);
                Ok(())
            }
            Seen::Event { node, event: Event::HighWatermark(offset) }
            | Seen::Event {
                node,
                event: Event::Installed { id: OffsetAndEpoch { offset, .. }, .. },
            } => {
                self.high_watermarks.insert(node, *offset);
                Ok(())
            }
            Seen::Stepped { node, step } => {
                match &step.input {
                    Some(Input::Request { request, .. }) => self.on_request(node, request),
                    Some(Input::OfferStream { request, .. } | Input::Acknowledgement(request)) => {
                        self.on_request(node, &Request::Fetch(request.clone()));
                    }
                    _ => {}
                }
                Ok(())
            }
            Seen::Responded { node, reply, records } if reply.is_observer && records.len() > 1 => {
                let bytes: usize = records.iter().map(Bytes::len).sum();
                let mut limit = limits.observer_response_bytes as usize;
                let key = (node, facts.nodes[reply.to.node].id);
                if let Some(left @ 1..) = self.allowances.get_mut(&key).filter(|_| bytes > limit) {
                    (*left, limit) = (*left - 1, limit * 16);
                }
                ensure(bytes <= limit, || {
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
