//! The alarms about the apply thread, which the replica cannot see.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_core::alarms::AlarmKind;
use quorate_core::wording::term;
use quorate_rpc::diagnostics::add_alarm;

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
    /// Adds the alarms to the diagnostics of a DescribeReplica response.
    pub fn add_alarms(&self, encoded: &mut [Bytes], node: NodeId) {
        let [encoded] = encoded else { return };
        let limit = if self.is_loading { LOAD_STALLED_AFTER } else { STALLED_AFTER };
        if let Some(age) = self.task_age.filter(|age| *age >= limit) {
            let message = format!(
                "the apply thread of node {node} has made no progress for {} s, so the node \
                 applies no records and its clients wait. Check its host and its log, and restart \
                 it if this lasts. A leader hands over by itself to a voter that keeps up; if it \
                 still leads, check the other voters, or {}",
                age.as_secs(),
                term("run `quorate quorum transfer --to ID`", "call `transfer_leadership`")
            );
            add_alarm(encoded, AlarmKind::StalledApply, node, message);
        }
        if self.has_replay_failed {
            let message = format!(
                "node {node} cannot replay the metadata log, so it cannot be the active \
                 controller. Its log names the record; if a newer release wrote that, upgrade \
                 this node"
            );
            add_alarm(encoded, AlarmKind::MetadataError, node, message);
        }
    }
}
