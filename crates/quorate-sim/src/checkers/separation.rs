//! Two histories stay apart. No node changes its log for a leader of the other history. A
//! recovered node rejects every request of a retired voter, and never takes one for its leader.

use quorate_core::message::{Request, Response};
use quorate_core::retired::RECOVERY_OFFSET_MARGIN;
use quorate_storage::StoreWrite;

use super::ensure;
use crate::facts::{Facts, Rpc, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let is_recovered = || facts.committed_end().0 >= RECOVERY_OFFSET_MARGIN;
    let (node, peer, action) = match *seen {
        Seen::Submitted {
            node,
            write: StoreWrite::Append(_) | StoreWrite::Truncate { .. } | StoreWrite::Install { .. },
            ..
        } => {
            let election = facts.nodes[node].view.election.as_ref();
            (node, election.and_then(|state| state.leader), "changes its log for")
        }
        Seen::Submitted { node, write: StoreWrite::ElectionState(state), .. } if is_recovered() => {
            (node, state.leader, "follows")
        }
        Seen::Sent {
            node, message: Rpc::Response { response, .. }, asked: Some(request), ..
        } if is_recovered() && !matches!(response, Response::TopLevel(_)) => {
            let sender = match request {
                // A delayed request can date from an empty log, which has no history.
                Request::Vote(vote) if vote.log_end.offset.0 > 0 => vote.replica.id,
                Request::Fetch(fetch) if fetch.offset.0 > 0 => fetch.replica.id,
                Request::FetchSnapshot(fetch) => fetch.replica.id,
                Request::UpdateVoter(update) => update.voter.id,
                Request::BeginQuorumEpoch(begin) => begin.leader,
                Request::EndQuorumEpoch(end) => end.leader,
                _ => return Ok(()),
            };
            (node, Some(sender), "does not reject")
        }
        _ => return Ok(()),
    };
    let Some(peer) = peer else { return Ok(()) };
    ensure(!facts.is_foreign(peer), || {
        format!("n{} {action} n{peer}, which has another history", node + 1)
    })
}
