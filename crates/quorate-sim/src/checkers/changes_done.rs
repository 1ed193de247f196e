//! Whoever asks for a change and hears that it is done can rely on it: it is committed, or in the leader's log if that is all
//! that was asked for (KIP-853, KIP-1186).

use quorate_core::message::{Changed, Request, Response};

use super::ensure;
use crate::facts::{Facts, Rpc, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Sent { node, message: Rpc::Response { response, .. }, asked: Some(asked), .. } = seen
    else {
        return Ok(());
    };
    let (Response::AddVoter(outcome)
    | Response::RemoveVoter(outcome)
    | Response::UpdateKRaftVersion(outcome)) = response
    else {
        return Ok(());
    };
    if *outcome != Changed::DONE {
        return Ok(());
    }
    let node = &facts.nodes[*node];
    let committed = node.view.voters_below(node.high_watermark).unwrap_or(&node.first_voters);
    let holds = match asked {
        Request::AddVoter(add) if add.ack_when_committed => committed.contains(&add.voter),
        Request::AddVoter(add) => node.voters().contains(&add.voter),
        Request::RemoveVoter(voter) => !committed.contains(voter),
        Request::UpdateKRaftVersion(_) => {
            committed.iter().all(|(_, voter)| voter.directory.is_some())
        }
        _ => true,
    };
    ensure(holds, || format!("n{} has done {asked:?}, committed is {committed}", node.id))
}
