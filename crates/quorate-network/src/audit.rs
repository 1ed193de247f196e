//! The audit lines of the requests that go directly to the Raft layer.
//!
//! A change is logged when it has been authorized, because its client can leave before the outcome.

use quorate_core::message::{Request, UpdateVoterRequest};
use quorate_core::wording::term;
use quorate_core::{Endpoints, NodeId};
use quorate_rpc::audit::{self, CHANGES};
use quorate_rpc::extension::ExtensionRequest;
use quorate_rpc::server::Decoded;

use crate::caller::Caller;

macro_rules! audit {
    ($caller:expr, $($fields:tt)*) => {
        tracing::info!(
            target: CHANGES,
            principal = audit::principal(&$caller.principal),
            address = %$caller.peer.ip().to_canonical(),
            $($fields)*
        )
    };
}

/// An application has one listener, so its log gives only the address.
fn describe(endpoints: &Endpoints) -> String {
    let addresses: Vec<_> = endpoints.values().map(ToString::to_string).collect();
    term(format!("{endpoints:?}"), addresses.join(", "))
}

/// The lines of one connection. Requests that a client repeats are logged once.
#[derive(Default)]
pub(crate) struct Audit {
    has_read: bool,
    has_read_checksums: bool,
    last_update: Option<Box<UpdateVoterRequest>>,
}

impl Audit {
    pub(crate) fn on_request(&mut self, caller: &Caller, decoded: &Decoded) {
        match decoded {
            Decoded::Request(Request::AddVoter(request), _) => {
                let endpoints = describe(&request.endpoints);
                let (voter, endpoints) = (request.voter, &*audit::name(&endpoints));
                audit!(caller, %voter, endpoints, "request to add a voter");
            }
            Decoded::Request(Request::RemoveVoter(voter), _) => {
                audit!(caller, %voter, "request to remove a voter");
            }
            Decoded::Request(Request::UpdateVoter(request), _)
                if self.last_update.as_deref() != Some(request) =>
            {
                self.last_update = Some(Box::new(request.clone()));
                let endpoints = describe(&request.endpoints);
                let (voter, endpoints) = (request.voter, &*audit::name(&endpoints));
                audit!(caller, %voter, endpoints, "request to update a voter");
            }
            Decoded::Request(Request::AlterQuorum(Some(voters)), _) => {
                let voters = format!("{voters:?}");
                audit!(caller, voters = &*audit::name(&voters), "request to reassign the voters");
            }
            Decoded::Request(Request::AlterQuorum(None), _) => {
                audit!(caller, "request to cancel the reassignment of the voters");
            }
            Decoded::Request(Request::UpdateKRaftVersion(request), _) if !request.validate_only => {
                audit!(caller, to = request.version.0, "request to set kraft.version");
            }
            Decoded::Snapshot(wish, _) if wish.awaited.is_none() => {
                audit!(caller, "request to create a snapshot");
            }
            _ => {}
        }
    }

    pub(crate) fn on_extension(&mut self, caller: &Caller, request: ExtensionRequest) {
        match request {
            ExtensionRequest::TransferLeader { to, .. } => {
                audit!(caller, %to, "request to transfer the leadership");
            }
            ExtensionRequest::ChecksumLog { .. } if !self.has_read_checksums => {
                self.has_read_checksums = true;
                audit!(caller, "request for checksums of the log");
            }
            _ => {}
        }
    }

    /// Logs the first response with records. Any client can claim a replica id, so those that have
    /// one are logged too.
    pub(crate) fn on_read(&mut self, caller: &Caller, replica: NodeId) {
        if !std::mem::replace(&mut self.has_read, true) {
            let replica = (replica.0 >= 0).then_some(replica.0);
            audit!(caller, replica, "sending the log or a snapshot");
        }
    }
}
