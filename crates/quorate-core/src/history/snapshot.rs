//! The check of a leader that offers a snapshot in place of the batch to compare. A voter first
//! reads the snapshot's voters, by rule 4 of `docs/protocol/two-histories.md`.

use alloc::boxed::Box;

use crate::contradiction::Refusal;
use crate::ids::{Offset, OffsetAndEpoch};
use crate::io::Destination;
use crate::message::{
    ErrorCode, FetchSnapshotRequest, FetchSnapshotResponse, Request, SnapshotSlice,
};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::Role;
use crate::rpc::Handled;
use crate::voters::{BOOTSTRAP_OFFSET, VoterSet};

/// The voters are in a snapshot's first batch. This size holds over a hundred of them.
const HEADER_BYTES: i32 = 16 << 10;

/// A follower's knowledge of the voters in its leader's snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SnapshotCheck {
    NotStarted,
    /// The driver supplies `voters` just before the response with the snapshot's first bytes.
    Pending {
        id: OffsetAndEpoch,
        voters: Option<Box<VoterSet>>,
    },
    Passed,
}

impl Replica {
    /// Whether this replica may truncate its log or download for a leader that has only the
    /// snapshot `id`. If not, this starts the check of its voters, or refuses the leader.
    #[cold]
    pub(crate) fn admit_snapshot(&mut self, id: OffsetAndEpoch) -> bool {
        // The voters from `format` can differ within one history.
        let is_recorded = self.voters_offset().is_some_and(|at| at >= Offset::ZERO);
        let has_voters = is_recorded && self.is_voter();
        let Role::Follower(role) = &mut self.role else { return false };
        if has_voters && role.snapshot_check != SnapshotCheck::Passed {
            role.snapshot_check = SnapshotCheck::Pending { id, voters: None };
            return false;
        }
        // The voters do not tell the two sides of a fork apart (rule 3).
        if self.dispute.stored.is_some() && self.log.end() > Offset::ZERO {
            let leader = role.leader;
            self.refuse(Refusal::Incomparable(leader));
            return false;
        }
        true
    }

    /// Whether an [`Input::SnapshotVoters`](crate::io::Input) must precede a FetchSnapshot
    /// response.
    pub fn needs_snapshot_voters(&self) -> bool {
        self.snapshot_to_check().is_some()
    }

    /// The snapshot whose voters this replica is about to read.
    #[inline]
    pub(crate) fn snapshot_to_check(&self) -> Option<OffsetAndEpoch> {
        match &self.role {
            Role::Follower(role) => match role.snapshot_check {
                SnapshotCheck::Pending { id, .. } => Some(id),
                _ => None,
            },
            _ => None,
        }
    }

    /// Ends a pending check without a result, so that the next Fetch names a current snapshot.
    pub(crate) fn cancel_snapshot_check(&mut self) {
        if let Role::Follower(role) = &mut self.role
            && matches!(role.snapshot_check, SnapshotCheck::Pending { .. })
        {
            role.snapshot_check = SnapshotCheck::NotStarted;
        }
    }

    pub(crate) fn request_snapshot_header(
        &mut self,
        cx: &mut Context<'_>,
        to: Destination,
        snapshot: OffsetAndEpoch,
    ) {
        let request = FetchSnapshotRequest {
            replica: self.config.key(),
            epoch: self.epoch,
            snapshot,
            position: 0,
            max_bytes: HEADER_BYTES,
        };
        self.outbox.request(cx, to, Request::FetchSnapshot(request), self.config.request_timeout);
    }

    pub(crate) fn set_snapshot_voters(&mut self, found: Option<VoterSet>) {
        if let Role::Follower(role) = &mut self.role
            && let SnapshotCheck::Pending { voters, .. } = &mut role.snapshot_check
        {
            *voters = found.map(Box::new);
        }
    }

    /// Ends the check with the leader's response.
    #[cold]
    pub(crate) fn on_snapshot_header(
        &mut self,
        cx: &mut Context<'_>,
        response: &FetchSnapshotResponse<SnapshotSlice>,
    ) -> Handled {
        let Role::Follower(role) = &mut self.role else { return Handled::BackOff };
        let check = core::mem::replace(&mut role.snapshot_check, SnapshotCheck::NotStarted);
        let SnapshotCheck::Pending { id, voters } = check else { return Handled::BackOff };
        let has_header = response.slice.as_ref().is_some_and(|slice| slice.position == 0);
        if response.error != ErrorCode::NONE || response.snapshot != id || !has_header {
            return Handled::BackOff;
        }
        if voters.is_some_and(|voters| self.is_of_another_quorum(&voters)) {
            return self.on_contradiction(cx, self.log.end_and_epoch());
        }
        if let Role::Follower(role) = &mut self.role {
            role.snapshot_check = SnapshotCheck::Passed;
        }
        if self.admit_snapshot(id) {
            self.accept_leader(cx.now);
        }
        Handled::Done
    }

    /// Whether these voters replace one of this replica's by another directory, and have no
    /// directory that it has ever recorded. Successors with new node ids prove nothing.
    fn is_of_another_quorum(&self, theirs: &VoterSet) -> bool {
        let mut recorded = self.voters.recorded_in(BOOTSTRAP_OFFSET, self.log.end());
        let shares_voter = recorded.any(|(_, ours)| {
            ours.ids().filter_map(|id| ours.key(id)).any(|key| theirs.contains(&key))
        });
        let shares_node_id = self.voters().ids().any(|id| theirs.find(id).is_some());
        shares_node_id && !shares_voter
    }
}
