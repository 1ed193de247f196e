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
    /// Takes up the request of a tool, or of a node that lost the disk of this voter.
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

    /// Appends the set without this voter, unless something is against it, in Kafka's order. A leader that removes itself leads on until that is committed.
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
        // Differs from Kafka, where a second node with a voter's id and auto-join stops a quorum that needs that voter.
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
