//! `quorate quorum`: questions to a quorum that runs, and changes of its voters.

mod add;
mod balance;
mod change;
mod describe;
mod membership;
mod reassign;
mod remove;
mod report;
mod snapshots;
mod text;
mod upgrade;
mod views;

use std::io::Write;

use crate::failure::Failure;

/// Asks a running quorum, and changes who votes in it.
// Each command's own text says what it does.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Describe(describe::Args),
    Add(add::Args),
    Remove(remove::Args),
    Reassign(reassign::Args),
    Upgrade(upgrade::Args),
}

pub(crate) fn run(command: &Command, out: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::Describe(args) => describe::run(args, out),
        Command::Add(args) => add::run(args, out),
        Command::Remove(args) => remove::run(args, out),
        Command::Reassign(args) => reassign::run(args, out),
        Command::Upgrade(args) => upgrade::run(args, out),
    }
}
