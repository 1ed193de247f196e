//! Frequent changes of the leader. The evidence is in the log, so it survives the nodes' crashes.

use std::collections::VecDeque;

use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::{Epoch, NodeId};
use quorate_rpc::diagnostics::describe_alarm;
use quorate_wire::message::DescribedAlarm;

/// As in the alert `QuorateFrequentElections`. A rolling restart of five voters causes fewer.
const CHANGES: usize = 7;
const WINDOW_MS: i64 = 900_000;

#[derive(Default)]
pub(crate) struct Elections {
    epoch: Option<Epoch>,
    /// The timestamp of the first batch of each recent leader.
    starts_ms: VecDeque<i64>,
    pub(crate) now_ms: i64,
}

impl Elections {
    pub(crate) fn on_batch(&mut self, epoch: Epoch, timestamp_ms: i64) {
        if self.epoch.replace(epoch).is_some_and(|previous| previous != epoch) {
            self.starts_ms.push_front(timestamp_ms);
            self.starts_ms.truncate(CHANGES);
        }
    }

    /// The finding ends once a leader has lasted twice as long as its predecessors on average.
    pub(crate) fn alarm(&self) -> Option<DescribedAlarm> {
        let (last, first) = (*self.starts_ms.front()?, *self.starts_ms.get(CHANGES - 1)?);
        let span = Some(last.saturating_sub(first)).filter(|it| (0..WINDOW_MS).contains(it))?;
        (self.now_ms.abs_diff(last) < 2 * span.unsigned_abs() / (CHANGES as u64 - 1)).then(|| {
            let cause = format!("the leader has changed {CHANGES} times in {} s", span / 1000);
            let step = "Unless you are restarting the controllers, look for crashes and for the \
                        reasons of the elections in their logs";
            describe_alarm(Alarm::new(AlarmKind::FrequentElections, NodeId(-1), cause, step))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seven_quick_changes_are_reported_until_a_leader_lasts() {
        for (changes, gap, age, is_reported) in
            [(7, 5, 9, true), (7, 5, 10, false), (6, 5, 0, false), (20, 150, 0, false)]
        {
            let mut all = Elections::default();
            (0..=changes).for_each(|it| all.on_batch(Epoch(it), i64::from(it * gap) * 1000));
            all.now_ms = i64::from(changes * gap + age) * 1000;
            assert_eq!(all.alarm().is_some(), is_reported, "{changes} {gap} {age}");
        }
    }
}
