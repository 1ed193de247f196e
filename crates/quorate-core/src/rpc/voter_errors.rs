//! The errors for an invalid AddRaftVoter or RemoveRaftVoter, with Kafka's messages.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::ids::{Endpoints, ListenerName, ReplicaKey};
use crate::message::{Changed, ErrorCode};
use crate::voters::VoterSet;

pub(super) fn invalid_voter(is_addition: bool) -> Changed {
    let verb = if is_addition { "Add" } else { "Remove" };
    let message = format!("{verb} voter request didn't include a valid voter");
    Changed::refused(ErrorCode::INVALID_REQUEST, message)
}

pub(super) fn missing_endpoint(endpoints: &Endpoints, listener: &ListenerName) -> Changed {
    let endpoints = join(endpoints.iter().map(|(name, endpoint)| {
        format!("ListenerName({name})={}/<unresolved>:{}", endpoint.host, endpoint.port)
    }));
    // The limit keeps the message within the size of a string field.
    let message = format!(
        "Add voter request didn't include the endpoint (Endpoints(endpoints={{{endpoints:.1024}}})) \
         for the default listener ListenerName({listener})"
    );
    Changed::refused(ErrorCode::INVALID_REQUEST, message)
}

pub(super) fn static_quorum(is_addition: bool) -> Changed {
    let verb = if is_addition { "adding" } else { "removing" };
    let message =
        format!("Cluster doesn't support {verb} voter because the kraft.version feature is 0");
    Changed::refused(ErrorCode::UNSUPPORTED_VERSION, message)
}

pub(super) fn duplicate_voter(voter: ReplicaKey, voters: &VoterSet) -> Changed {
    let (voter, voters) = (key(voter), keys(voters));
    let message =
        format!("The voter id for {voter} is already part of the set of voters [{voters}].");
    Changed::refused(ErrorCode::DUPLICATE_VOTER, message)
}

/// Also the error for the removal of the only voter.
pub(super) fn voter_not_found(voter: ReplicaKey, voters: &VoterSet) -> Changed {
    let (voter, voters) = (key(voter), keys(voters));
    let message = format!("Cannot remove voter {voter} from the set of voters [{voters}]");
    Changed::refused(ErrorCode::VOTER_NOT_FOUND, message)
}

fn key(key: ReplicaKey) -> String {
    let directory = key.directory.map_or_else(|| "<undefined>".into(), |id| id.to_string());
    format!("ReplicaKey(id={}, directoryId={directory})", key.id)
}

fn keys(voters: &VoterSet) -> String {
    join(voters.iter().map(|(id, voter)| key(ReplicaKey::new(id, voter.directory))))
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
