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

use crate::client::{Bootstrap, Security};
use crate::failure::Failure;

/// Describes a running quorum and changes its voters.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The addresses of one or more controllers (required).
    // kafka-metadata-quorum takes it before the subcommand, and clap cannot require a global flag.
    #[arg(long, global = true, value_name = "HOST:PORT,...", value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    #[command(flatten)]
    security: Security,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Describe(describe::Args),
    Add(add::Args),
    Remove(remove::Args),
    Reassign(reassign::Args),
    Transfer(transfer::Args),
    Upgrade(upgrade::Args),
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let bootstrap = Bootstrap { controllers: &args.bootstrap_controller, security: &args.security };
    if bootstrap.controllers.is_empty() {
        return Err(Failure::new("--bootstrap-controller is required")
            .next("for example: --bootstrap-controller c1.example.com:9093"));
    }
    match &args.command {
        Command::Describe(args) => describe::run(args, bootstrap, out),
        Command::Add(args) => add::run(args, bootstrap, out),
        Command::Remove(args) => remove::run(args, bootstrap, out),
        Command::Reassign(args) => reassign::run(args, bootstrap, out),
        Command::Transfer(args) => transfer::run(args, bootstrap, out),
        Command::Upgrade(args) => upgrade::run(args, bootstrap, out),
    }
}
