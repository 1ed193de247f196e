//! The alarms about the apply thread, which the replica cannot see.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::alarms::{Alarm, AlarmKind};
use quorate_core::wording::term;

const STALLED_AFTER: Duration = Duration::from_secs(5);
/// The load of a snapshot is one task, however large it is.
const LOAD_STALLED_AFTER: Duration = Duration::from_secs(600);

/// The condition of the apply thread.
pub struct ApplyState {
    /// The time since the thread last made progress, if it has work.
    pub task_age: Option<Duration>,
    /// Whether it is loading a snapshot.
    pub is_loading: bool,
    /// Whether the service cannot replay the log.
    pub has_replay_failed: bool,
}

impl ApplyState {
    /// The alarms about this node's apply thread.
    pub fn alarms(&self, node: NodeId) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        let limit = if self.is_loading { LOAD_STALLED_AFTER } else { STALLED_AFTER };
        if let Some(age) = self.task_age.filter(|age| *age >= limit) {
            let cause = format!(
                "the apply thread of node {node} has made no progress for {} s, so the node \
                 applies no records and its clients wait",
                age.as_secs(),
            );
            let step = format!(
                "Check its host and its log, and restart it if this lasts. A leader hands over by \
                 itself to a voter that keeps up; if it still leads, check the other voters, or \
                 {}",
                term("run `quorate quorum transfer --to ID`", "call `transfer_leadership`"),
            );
            alarms.push(Alarm::new(AlarmKind::StalledApply, node, cause, step));
        }
        if self.has_replay_failed {
            let cause = format!(
                "node {node} cannot replay the metadata log, so it cannot be the active \
                 controller",
            );
            let step = "Its log names the record; if a newer release wrote that, upgrade this node";
            alarms.push(Alarm::new(AlarmKind::MetadataError, node, cause, step));
        }
        alarms
    }
}
