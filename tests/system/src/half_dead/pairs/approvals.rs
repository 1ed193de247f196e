//! The judge of approvals. After a stop that `can-stop` has approved, no partition loses its writes
//! beyond what the command has announced.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::truth::{LINK_FAULTS, MIN_ISR, Truth};
use crate::half_dead::site::BROKERS;

/// A partition has lost its writes after this time. A session, an election of the quorum and the
/// client's timeouts together are shorter.
const LOSS: Duration = Duration::from_secs(30);

pub(super) struct Approval {
    /// The topics that must keep their writes.
    pub(super) promised: Vec<String>,
    /// The brokers with a fault that no controller could see.
    hidden: Vec<i32>,
}

impl Approval {
    /// `truth` is the state at the time of the command's `response`.
    pub(super) fn new(truth: &Truth, response: &Value) -> Approval {
        let announced = response["unavoidable"]["partitions"].as_array();
        let mut promised = Vec::new();
        for (topic, partition) in &truth.partitions {
            let is_announced = announced.into_iter().flatten().any(|own| own["topic"] == **topic);
            let is_writable = !partition.is_failing() && partition.isr.len() >= MIN_ISR;
            if is_writable && !is_announced {
                promised.push(topic.clone());
            }
        }
        // A broken link leaves the heartbeats alone, so only a change of an ISR shows it. See
        // "Faults that a controller cannot see" in docs/reference/limits.md.
        let is_shown = |id: i32| {
            truth.partitions.values().any(|partition| {
                !partition.isr.contains(&id)
                    || (partition.leader == id && truth.shows_isolation(partition))
            })
        };
        let mut hidden = Vec::from(BROKERS);
        hidden.retain(|id| truth.has(*id, &LINK_FAULTS) && !is_shown(*id));
        Approval { promised, hidden }
    }

    /// Fails if a promise is broken. Returns the topics whose loss a hidden fault explains.
    pub(super) fn check(&self, truth: &Truth) -> Result<Vec<&String>> {
        let mut excused = Vec::new();
        for topic in &self.promised {
            let partition = &truth.partitions[topic];
            if partition.wait < LOSS {
                continue;
            }
            let is_hidden = |id: &i32| *id == partition.leader || !partition.isr.contains(id);
            ensure!(
                self.hidden.iter().any(is_hidden),
                "{topic} takes no writes after an approved stop: {truth}"
            );
            excused.push(topic);
        }
        Ok(excused)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::faults::Disk;
    use crate::half_dead::table::Row;

    /// Returns whether the judge accepts that `t` takes no writes under broker 12.
    fn accepts_loss(before: &Truth, response: &Value) -> bool {
        let approval = Approval::new(before, response);
        approval.check(&Truth::with(&[], 12, &[12], 60)).is_ok()
    }

    #[test]
    fn a_writable_partition_may_lose_its_writes_only_if_that_was_announced() {
        let hung = [(12, Row::Disk(Disk::Hung))];
        let writable = Truth::with(&hung, 11, &BROKERS, 0);
        assert!(!accepts_loss(&writable, &json!({})));
        let announcing = json!({ "unavoidable": { "partitions": [{ "topic": "t" }] } });
        assert!(accepts_loss(&writable, &announcing));
        assert!(accepts_loss(&Truth::with(&hung, 11, &BROKERS, 10), &json!({})));
        assert!(accepts_loss(&Truth::with(&hung, 11, &[11], 0), &json!({})));
        let pausing = Truth::with(&hung, 12, &[12, 13], 10);
        let approval = Approval::new(&writable, &json!({}));
        assert!(approval.check(&pausing).is_ok());
    }

    #[test]
    fn a_broken_link_excuses_a_loss_only_until_an_isr_shows_it() {
        let faults = [(12, Row::OneWayLink)];
        let mut truth = Truth::with(&faults, 11, &BROKERS, 0);
        assert!(accepts_loss(&truth, &json!({})));
        let isolated = Truth::with(&faults, 12, &[12], 10).partitions.into_values();
        truth.partitions.extend(isolated.map(|partition| ("other".to_owned(), partition)));
        assert!(!accepts_loss(&truth, &json!({})));
    }
}
