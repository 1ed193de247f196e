//! The history of a run, against which a scenario checks its expectations.

use quorate_core::message::{Changed, Request};
use quorate_core::{Epoch, Offset};

use crate::clock::Micros;

/// A timeline of the run's main events.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Every change of a role.
    pub roles: Vec<RoleChange>,
    /// High watermark advances: time, node and new offset.
    pub high_watermarks: Vec<(Micros, usize, Offset)>,
    /// Commits acknowledged to clients: proposal time, acknowledgement time and node.
    pub acknowledged: Vec<(Micros, Micros, usize)>,
    /// The submission time of each pending proposal.
    pub proposed: std::collections::BTreeMap<u64, Micros>,
    /// Process starts: time and node.
    pub starts: Vec<(Micros, usize)>,
    /// Fetch requests sent: time, sender and destination.
    pub fetches: Vec<(Micros, usize, usize)>,
    /// Truncations: time, node and new log end.
    pub truncations: Vec<(Micros, usize, Offset)>,
    /// Local snapshots: time and node.
    pub snapshots: Vec<(Micros, usize)>,
    /// Snapshots installed from a leader: time, node and new log start.
    pub installs: Vec<(Micros, usize, Offset)>,
    /// Log start advances: time, node and new offset.
    pub log_starts: Vec<(Micros, usize, Offset)>,
    /// Responses to administrative requests, with their times.
    pub changes: Vec<(Micros, Request, Changed)>,
    /// The indexes of the final voters.
    pub voters: Vec<usize>,
    /// The nodes that the schedule's targets resolved to: time and node.
    pub hits: Vec<(Micros, usize)>,
    /// The time at which the quiet phase ended.
    pub end: Micros,
    /// The end offset of the committed log.
    pub committed: Offset,
}

/// A change of a node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The virtual time.
    pub at: Micros,
    /// The affected node.
    pub node: usize,
    /// The new role.
    pub role: &'static str,
    /// The epoch.
    pub epoch: Epoch,
    /// The reason.
    pub reason: &'static str,
}

impl History {
    /// Returns the elected leaders, with times and epochs.
    pub fn leaders(&self) -> impl Iterator<Item = &RoleChange> {
        self.roles.iter().filter(|change| change.role == "leader")
    }

    /// The largest epoch that any node was in.
    pub fn newest_epoch(&self) -> Epoch {
        self.roles.iter().map(|change| change.epoch).max().unwrap_or_default()
    }

    /// The epochs in which a leader was elected at or after this time.
    pub fn leaders_since(&self, at: Micros) -> usize {
        self.leaders().filter(|change| change.at >= at).count()
    }
}
