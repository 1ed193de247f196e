//! Records the guards and commands that the searches have exercised.

use std::collections::HashSet;

use quorate_core::command::{Command, Reply};
use quorate_core::guard::Guard;

type Matcher = fn(&Command) -> bool;

const COMMANDS: [(&str, Matcher); 12] = [
    ("Step", |it| matches!(it, Command::Step(_))),
    ("BeginRead", |it| matches!(it, Command::BeginRead)),
    ("BeginOverlappingRead", |it| matches!(it, Command::BeginOverlappingRead)),
    ("ReadIndex", |it| matches!(it, Command::ReadIndex { .. })),
    ("BeginTransfer", |it| matches!(it, Command::BeginTransfer { .. })),
    ("FetchProgress", |it| matches!(it, Command::FetchProgress(_))),
    ("ForgetSnapshot", |it| matches!(it, Command::ForgetSnapshot(_))),
    ("LastBatch", |it| matches!(it, Command::LastBatch(Some(_)))),
    ("Restart", |it| matches!(it, Command::Restart(..))),
    ("OfferStream", |it| matches!(it, Command::OfferStream { .. })),
    ("LeaderHost", |command| matches!(command, Command::LeaderHost { .. })),
    ("Acknowledge", |it| matches!(it, Command::Acknowledge(_))),
];

#[derive(Default)]
pub(crate) struct Reach {
    /// The guards under which a replica has handled a command.
    pub(crate) guards: HashSet<Guard>,
    /// Whether a replica had two pushes with records ahead of it when it left their epoch.
    pub(crate) has_late_pushes: bool,
    /// Whether a leader had two rounds in flight to one voter after its successor had committed.
    pub(crate) has_deposed_rounds: bool,
    accepted: [bool; COMMANDS.len()],
}

impl Reach {
    /// Handles a command, and counts it if the replica accepts it.
    pub(crate) fn count(
        &mut self,
        command: Command,
        handle: impl FnOnce(Command) -> Reply,
    ) -> Reply {
        let kind = COMMANDS.iter().position(|(_, matches)| matches(&command));
        let reply = handle(command);
        if let (Some(kind), Reply::Done | Reply::Read(_)) = (kind, &reply) {
            self.accepted[kind] = true;
        }
        reply
    }

    pub(crate) fn missing(&self) -> Vec<String> {
        let guards = Guard::ALL.iter().filter(|guard| !self.guards.contains(guard));
        let commands = COMMANDS.iter().zip(self.accepted).filter(|(_, is_accepted)| !is_accepted);
        let commands = commands.map(|((name, _), _)| format!("command {name}"));
        let pushes = (!self.has_late_pushes).then(|| "two pushes across a leader change".into());
        let rounds = (!self.has_deposed_rounds).then(|| "two rounds across a leader change".into());
        guards
            .map(|guard| format!("guard {guard:?}"))
            .chain(commands)
            .chain(pushes)
            .chain(rounds)
            .collect()
    }
}
