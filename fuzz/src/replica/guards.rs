//! What a replica must not do under each guard. These rules restate `docs/protocol`, and do not use
//! the core's table.

use std::collections::BTreeMap;

use quorate_core::Replica;
use quorate_core::guard::Guard;
use quorate_core::ids::Offset;
use quorate_core::io::{Event, Input, Message, Output, RequestId, Write};
use quorate_core::message::{ErrorCode, Request, Response};
use quorate_core::repair::{Loss, PROBE_OFFSET};

#[derive(Debug, Default)]
pub(super) struct GuardRules {
    /// The guards that were active before the current step.
    before: Vec<Guard>,
    /// Whether the step can release requests that were created earlier, under other guards.
    releases_requests: bool,
    /// The requests that must be rejected. A response can wait for a write, and outlast its guard.
    to_reject: BTreeMap<RequestId, Guard>,
}

impl GuardRules {
    /// Checks the output of a start.
    pub(super) fn start(replica: &Replica, output: &Output) -> GuardRules {
        let mut rules = GuardRules { before: replica.guards().collect(), ..GuardRules::default() };
        let is_unverified = rules.before.contains(&Guard::UnverifiedHistory);
        assert!(
            !(is_unverified && becomes(output, "candidate")),
            "resumes an unverified candidacy"
        );
        rules.after(replica, output);
        rules
    }

    pub(super) fn before(&mut self, replica: &Replica, input: &Input) {
        self.before = replica.guards().collect();
        self.releases_requests = matches!(input, Input::Durable { .. });
        if let Input::Request { id, request, .. } = input
            && let Some(guard) = self.before.iter().find(|guard| must_reject(**guard, request))
        {
            self.to_reject.insert(*id, *guard);
        }
    }

    pub(super) fn after(&mut self, replica: &Replica, output: &Output) {
        for message in &output.messages {
            if let Message::Response { id, response } = message
                && let Some(guard) = self.to_reject.remove(id)
            {
                let accepts = matches!(response, Response::Vote(it) if it.granted)
                    || matches!(response, Response::BeginQuorumEpoch(it) if it.error == ErrorCode::NONE);
                assert!(!accepts, "{response:?} under {guard:?}");
            }
        }
        for guard in replica.guards().filter(|guard| self.before.contains(guard)) {
            let may_campaign = matches!(
                guard,
                Guard::ChangedVoterList | Guard::UnverifiedHistory | Guard::RefusedLeader
            );
            assert!(may_campaign || !becomes(output, "prospective"), "campaigns under {guard:?}");
            let stands = becomes(output, "candidate") || replica.leading_epoch().is_some();
            assert!(!(stands && forbids_votes(guard)), "candidate or leader under {guard:?}");
            for (_, write) in &output.writes {
                assert!(may_write(guard, write), "{write:?} under {guard:?}");
            }
            // A repair has been active since the start.
            if !self.releases_requests || matches!(guard, Guard::Repair(_)) {
                for message in &output.messages {
                    if let Message::Request { request, .. } = message {
                        assert!(may_send(guard, request), "{request:?} under {guard:?}");
                    }
                }
            }
        }
    }
}

fn becomes(output: &Output, name: &str) -> bool {
    output.events.iter().any(|event| matches!(event, Event::Role { role, .. } if *role == name))
}

fn has_stopped(guard: Guard) -> bool {
    matches!(guard, Guard::StorageFailed | Guard::IntegrityFault)
}

fn refuses_leader(guard: Guard) -> bool {
    matches!(guard, Guard::UnidentifiedLeader | Guard::RefusedLeader)
}

fn forbids_votes(guard: Guard) -> bool {
    has_stopped(guard)
        || matches!(guard, Guard::Repair(_) | Guard::Retired | Guard::UnidentifiedLeader)
}

fn has_lost_epoch(guard: Guard) -> bool {
    matches!(guard, Guard::Repair(loss) if loss != Loss::Records)
}

fn must_reject(guard: Guard, request: &Request) -> bool {
    match request {
        Request::Vote(vote) if guard == Guard::Repair(Loss::Unknown) => {
            !vote.pre_vote || vote.log_end.offset != Offset::ZERO
        }
        Request::Vote(_) => forbids_votes(guard),
        Request::BeginQuorumEpoch(_) => guard == Guard::StorageFailed || has_lost_epoch(guard),
        _ => false,
    }
}

fn may_send(guard: Guard, request: &Request) -> bool {
    match request {
        Request::Fetch(_) | Request::FetchSnapshot(_) if has_stopped(guard) => false,
        Request::FetchSnapshot(_) if refuses_leader(guard) => false,
        Request::Fetch(fetch) if refuses_leader(guard) => fetch.offset == PROBE_OFFSET,
        Request::Fetch(fetch) if fetch.replica.id.is_replica() => {
            !has_lost_epoch(guard) && guard != Guard::UnverifiedHistory
        }
        // Probes are pre-votes too.
        Request::Vote(vote) if vote.pre_vote => true,
        Request::Vote(_)
        | Request::AddVoter(_)
        | Request::RemoveVoter(_)
        | Request::UpdateVoter(_) => !forbids_votes(guard),
        _ => true,
    }
}

fn may_write(guard: Guard, write: &Write) -> bool {
    match write {
        Write::Append(_) | Write::Install { .. } | Write::Truncate { .. }
            if refuses_leader(guard) =>
        {
            false
        }
        Write::Append(_) | Write::Install { .. } => !has_stopped(guard),
        Write::Truncate { .. } => !has_stopped(guard) && guard != Guard::UnverifiedHistory,
        _ => guard != Guard::StorageFailed,
    }
}
