//! What the kill of a broker costs.

use std::fmt;

use super::producer::{Outcome, Tally};

/// New leaders and their followers can still delay the messages that follow the fencing.
const AFTERMATH_MS: u64 = 2000;

/// The measurement of one kill.
#[derive(Clone, Default, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outage {
    pub(super) broker_id: i32,
    #[serde(skip)]
    pub(super) broker_epoch: i64,
    /// The time of the signal or, if another program has sent it, of the exit.
    #[serde(skip)]
    pub(super) start: u64,
    pub(super) fenced_after_ms: Option<u64>,
    /// `None` unless the producer ran throughout.
    pub(super) longest_wait_ms: Option<u64>,
    pub(super) failed_messages: u64,
}

impl Outage {
    pub(super) fn add(&mut self, outcome: &Outcome) {
        if outcome.at >= self.start {
            self.longest_wait_ms = self.longest_wait_ms.map(|it| it.max(outcome.wait_ms));
            self.failed_messages += u64::from(outcome.has_failed);
        }
    }

    pub(super) fn is_over(&self, tally: Option<&Tally>) -> bool {
        self.fenced_after_ms.is_some_and(|fenced| {
            self.longest_wait_ms.is_none()
                || tally.and_then(Tally::settled_until) > Some(self.start + fenced + AFTERMATH_MS)
        })
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fenced = self.fenced_after_ms.unwrap_or_default() as f64 / 1e3;
        write!(f, "broker {}: fenced after {fenced:.2} s; ", self.broker_id)?;
        let Some(wait) = self.longest_wait_ms else {
            return f.write_str("the producer was not ready");
        };
        write!(
            f,
            "messages waited up to {:.1} s, and {} failed",
            wait as f64 / 1e3,
            self.failed_messages
        )
    }
}
