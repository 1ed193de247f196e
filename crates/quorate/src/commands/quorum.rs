//! `quorate quorum`: describes a running quorum and changes its voters.

mod add;
mod balance;
mod brokers;
mod change;
mod describe;
pub(super) mod findings;
mod membership;
mod reassign;
mod remove;
mod report;
mod snapshots;
mod text;
mod transfer;
mod upgrade;
mod views;

use std::io::Write;

use crate::client::Controllers;
use crate::failure::Failure;

/// Describes a running quorum and changes its voters.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    controllers: Controllers,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    #[command(visible_alias = "status")]
    Describe(describe::Args),
    Add(add::Args),
    Remove(remove::Args),
    Reassign(reassign::Args),
    Transfer(transfer::Args),
    Upgrade(upgrade::Args),
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let bootstrap = args.controllers.bootstrap();
    match &args.command {
        Command::Describe(args) => describe::run(args, bootstrap, out),
        Command::Add(args) => add::run(args, bootstrap, out),
        Command::Remove(args) => remove::run(args, bootstrap, out),
        Command::Reassign(args) => reassign::run(args, bootstrap, out),
        Command::Transfer(args) => transfer::run(args, bootstrap, out),
        Command::Upgrade(args) => upgrade::run(args, bootstrap, out),
    }
}
