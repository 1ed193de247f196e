//! Checks that a command is applied at one offset with one reply, and as its client was told.

use std::collections::{BTreeMap, BTreeSet};

use super::checked::Application;
use crate::checkers::ensure;

pub(super) const NAME: &str = "applied-once";

#[derive(Default)]
pub(super) struct History {
    applied: BTreeMap<u64, Application>,
    /// The commands whose clients were told that they will never be applied.
    refused: BTreeSet<u64>,
}

impl History {
    pub(super) fn on_applied(&mut self, now: Application) -> Result<(), String> {
        let Application { command, offset, .. } = now;
        let first = *self.applied.entry(command).or_insert(now);
        ensure(first.offset == offset, || {
            format!("command {command} is applied twice, at {} and at {offset}", first.offset)
        })?;
        ensure(first == now, || format!("replicas have different replies at offset {offset}"))?;
        self.check_refused(command)
    }

    pub(super) fn on_reply(&self, command: u64, reply: u64) -> Result<(), String> {
        ensure(self.applied.get(&command).is_some_and(|applied| applied.reply == reply), || {
            format!(
                "the client of command {command} gets a reply that its application did not give"
            )
        })
    }

    pub(super) fn on_refused(&mut self, command: u64) -> Result<(), String> {
        self.refused.insert(command);
        self.check_refused(command)
    }

    pub(super) fn is_applied(&self, command: u64) -> bool {
        self.applied.contains_key(&command)
    }

    fn check_refused(&self, command: u64) -> Result<(), String> {
        ensure(!(self.is_applied(command) && self.refused.contains(&command)), || {
            format!("command {command} is applied, but its client was told that it is in no log")
        })
    }
}
