//! RemoveRaftVoter: a voter becomes an observer (KIP-853), perhaps the leader itself.

use alloc::format;

use super::add_voter::is_valid_voter;
use super::voter_errors;
use crate::ids::ReplicaKey;
use crate::io::RequestId;
use crate::message::{Changed, ErrorCode};
use crate::outbox::Context;
use crate::replica::Replica;
use crate::role::{ChangeKind, Role};

impl Replica {
    /// Handles RemoveRaftVoter from an admin client, or a node that auto-joins with a new disk.
    pub(crate) fn on_remove_voter(
        &mut self,
        cx: &mut Context<'_>,
        id: RequestId,
        voter: ReplicaKey,
    ) {
        let client = Some((id, ChangeKind::Remove));
        if let Err(refused) = self.check_leads().and_then(|()| self.begin_remove(cx, client, voter))
        {
            self.respond_to_change(cx, client, refused);
        }
    }

    /// Validates a removal, in Kafka's order of checks, and appends the new voter set. A leader
    /// that removes itself keeps leading until the record is committed.
    pub(crate) fn begin_remove(
        &mut self,
        cx: &mut Context<'_>,
        client: Option<(RequestId, ChangeKind)>,
        voter: ReplicaKey,
    ) -> Result<(), Changed> {
        if !is_valid_voter(&voter) {
            return Err(voter_errors::invalid_voter(false));
        }
        self.check_change(false)?;
        let voters = self.voters.voters();
        if !voters.contains(&voter) || voters.is_only(&voter) {
            return Err(voter_errors::voter_not_found(voter, voters));
        }
        let voters = voters.without(voter.id);
        // Differs from Kafka, where an auto-joining node with a duplicate node id removes the live
        // voter with that id, even if the quorum then has no majority.
        let window = self.liveness_window(cx.now);
        if let Role::Leader(leader) = &self.role
            && leader.has_duplicate(voter.id, &window)
            && leader.live_voters(&voters, &window) < voters.majority()
        {
            let message = format!(
                "{voter} is alive and needed for a majority, but another directory is fetching \
                 with its node id: stop that process, or start the voters that are down"
            );
            return Err(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, message));
        }
        self.append_voters(cx, client, voters);
        Ok(())
    }
}
