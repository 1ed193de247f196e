//! The choice among the addresses of a host name, each of which may be another node.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_core::ids::NodeId;
use quorate_core::message::{ErrorCode, Received, Request, Response, Unreachable};
use quorate_core::repair::PROBE_OFFSET;
use tokio::time::Instant;

use crate::peers::MAX_PEERS;

/// How long an address that gave no usable connection is only a last resort. Without this delay,
/// an unroutable IPv6 address of a dual-stack name would slow down every search.
const PENALTY: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 256;

/// The order in which one destination tries addresses: new ones first, as the resolver lists them,
/// and then the one that was passed over longest ago. A shuffled list cannot starve an address.
#[derive(Debug, Default)]
pub(crate) struct Rotation {
    due: HashMap<SocketAddr, Instant>,
}

impl Rotation {
    pub(crate) fn sort(&self, addresses: &mut [SocketAddr]) {
        addresses.sort_by_key(|address| self.due.get(address));
    }

    /// Returns whether the address has been neither passed over since `time` nor penalized.
    pub(crate) fn is_due(&self, address: SocketAddr, time: Instant) -> bool {
        self.due.get(&address).is_none_or(|due| *due < time)
    }

    pub(crate) fn pass_over(&mut self, address: SocketAddr) {
        self.postpone(address, Instant::now());
    }

    pub(crate) fn penalize(&mut self, address: SocketAddr) {
        self.postpone(address, Instant::now() + PENALTY);
    }

    pub(crate) fn keep(&mut self, address: SocketAddr) {
        self.due.remove(&address);
    }

    fn postpone(&mut self, address: SocketAddr, until: Instant) {
        if self.due.insert(address, until).is_none() && self.due.len() > MAX_ADDRESSES {
            let oldest = self.due.values().min().copied();
            self.due.retain(|_, due| Some(*due) != oldest);
        }
    }
}

/// The addresses at which identity probes have found voters, shared by all destinations. The
/// voter's next connection starts there, because another node would raise a wrong-address alarm.
#[derive(Clone, Debug, Default)]
pub(crate) struct FoundVoters(Arc<Mutex<HashMap<NodeId, SocketAddr>>>);

impl FoundVoters {
    pub(crate) fn record(&self, voter: NodeId, address: SocketAddr) {
        let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if found.len() < MAX_PEERS || found.contains_key(&voter) {
            found.insert(voter, address);
        }
    }

    pub(crate) fn get(&self, voter: NodeId) -> Option<SocketAddr> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&voter).copied()
    }

    pub(crate) fn forget(&self, voter: NodeId, address: SocketAddr) {
        let mut found = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        found.retain(|id, at| (*id, *at) != (voter, address));
    }
}

/// The node that a request is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    Leader,
    /// The receiver checks that it is this voter.
    Voter(NodeId),
    /// The response does not show whether the right node has sent it.
    Unchecked,
}

impl Recipient {
    pub(crate) fn of(request: &Request) -> Recipient {
        let voter = match request {
            Request::Vote(request) => request.voter,
            Request::BeginQuorumEpoch(request) => request.voter,
            Request::Fetch(request) if request.offset == PROBE_OFFSET => None,
            Request::Fetch(_)
            | Request::FetchSnapshot(_)
            | Request::UpdateVoter(_)
            | Request::AddVoter(_)
            | Request::RemoveVoter(_) => return Recipient::Leader,
            _ => None,
        };
        voter.map_or(Recipient::Unchecked, |voter| Recipient::Voter(voter.id))
    }

    /// Returns whether a response suggests that the request has reached another node. A leader that
    /// the response names does not make it final, because that leader may be gone.
    pub(crate) fn is_missed(self, response: &Result<Response<Received>, Unreachable>) -> bool {
        let error = match response {
            Ok(Response::Vote(response)) => response.error,
            Ok(Response::BeginQuorumEpoch(response)) => response.error,
            Ok(Response::Fetch(response)) => {
                return self == Recipient::Leader && response.error != ErrorCode::NONE;
            }
            Ok(Response::FetchSnapshot(response)) => response.error,
            Ok(Response::UpdateVoter(response)) => response.error,
            Ok(Response::AddVoter(outcome) | Response::RemoveVoter(outcome)) => outcome.error,
            Ok(Response::TopLevel(_)) | Err(_) => return self != Recipient::Unchecked,
            Ok(_) => return false,
        };
        match self {
            Recipient::Voter(_) => error == ErrorCode::INVALID_VOTER_KEY,
            Recipient::Leader => matches!(
                error,
                ErrorCode::NOT_LEADER_OR_FOLLOWER
                    | ErrorCode::FENCED_LEADER_EPOCH
                    | ErrorCode::UNKNOWN_LEADER_EPOCH
            ),
            Recipient::Unchecked => false,
        }
    }
}
