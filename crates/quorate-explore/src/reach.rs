//! Records the guards and inputs that the searches have exercised.

use std::collections::HashSet;

use quorate_core::guard::Guard;
use quorate_core::io::{Input, Reply};

type Matcher = fn(&Input) -> bool;

const INPUTS: [(&str, Matcher); 12] = [
    ("Push", |input| matches!(input, Input::Push { .. })),
    ("BeginRead", |input| matches!(input, Input::BeginRead { overlaps: false })),
    ("BeginOverlappingRead", |input| matches!(input, Input::BeginRead { overlaps: true })),
    ("ReadIndex", |input| matches!(input, Input::ReadIndex { .. })),
    ("BeginTransfer", |input| matches!(input, Input::BeginTransfer { .. })),
    ("FetchProgress", |input| matches!(input, Input::FetchProgress(_))),
    ("ForgetSnapshot", |input| matches!(input, Input::ForgetSnapshot(_))),
    ("LastBatch", |input| matches!(input, Input::LastBatch(Some(_)))),
    ("Restart", |input| matches!(input, Input::Restart { .. })),
    ("OfferStream", |input| matches!(input, Input::OfferStream { .. })),
    ("LeaderHost", |input| matches!(input, Input::LeaderHost { .. })),
    ("Acknowledgement", |input| matches!(input, Input::Acknowledgement(_))),
];

#[derive(Default)]
pub(crate) struct Reach {
    /// The guards under which a replica has handled an input.
    pub(crate) guards: HashSet<Guard>,
    /// Whether a replica had two pushes with records ahead of it when it left their epoch.
    pub(crate) has_late_pushes: bool,
    /// Whether a leader had two rounds in flight to one voter after its successor had committed.
    pub(crate) has_deposed_rounds: bool,
    accepted: [bool; INPUTS.len()],
}

impl Reach {
    /// Handles an input, and counts it if the replica accepts it.
    pub(crate) fn count(&mut self, input: Input, step: impl FnOnce(Input) -> Reply) -> Reply {
        let kind = INPUTS.iter().position(|(_, matches)| matches(&input));
        let reply = step(input);
        if let (Some(kind), Reply::Done | Reply::Read(_)) = (kind, &reply) {
            self.accepted[kind] = true;
        }
        reply
    }

    pub(crate) fn missing(&self) -> Vec<String> {
        let guards = Guard::ALL.iter().filter(|guard| !self.guards.contains(guard));
        let inputs = INPUTS.iter().zip(self.accepted).filter(|(_, is_accepted)| !is_accepted);
        let inputs = inputs.map(|((name, _), _)| format!("input {name}"));
        let pushes = (!self.has_late_pushes).then(|| "two pushes across a leader change".into());
        let rounds = (!self.has_deposed_rounds).then(|| "two rounds across a leader change".into());
        guards
            .map(|guard| format!("guard {guard:?}"))
            .chain(inputs)
            .chain(pushes)
            .chain(rounds)
            .collect()
    }
}
