//! A role is what the rest of a replica's state says: who votes, for whom, and in whose name.

use super::ensure;
use crate::facts::{Facts, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Woke { node, description, .. } = seen else { return Ok(()) };
    let node = &facts.nodes[*node];
    let me = node.id;
    // A removed voter may lead until its removal is committed.
    let may_lead = description.is_voter || node.is_removal_open();
    let is_own_vote = description.voted.is_some_and(|voted| voted.id == me);
    let holds = match description.role {
        "leader" => may_lead && description.leader == Some(me),
        "resigned" => description.leader == Some(me),
        "candidate" => may_lead && is_own_vote && description.leader.is_none(),
        "prospective" => may_lead && description.leader != Some(me),
        "follower" => description.leader.is_some_and(|leader| leader != me),
        "unattached" => description.leader != Some(me),
        _ => false,
    };
    ensure(holds, || {
        format!(
            "n{me} is {} with leader {:?}, vote {:?}, voter {}",
            description.role, description.leader, description.voted, description.is_voter
        )
    })?;
    ensure(node.role == description.role && node.role_epoch == description.epoch, || {
        format!(
            "n{me} told of {} in epoch {} and is {} in {}",
            node.role, node.role_epoch, description.role, description.epoch
        )
    })?;
    ensure(description.log_end.offset == node.view.end(), || {
        format!("n{me} ends at {}, its writes at {}", description.log_end, node.view.end())
    })?;
    ensure(description.durable_end <= node.durable.end().max(node.view.end()), || {
        format!("n{me} takes {} for durable", description.durable_end)
    })
}
