//! The `quorate` command.
//!
//! Each subcommand reads its arguments, does its work and returns; what it has to say goes to stdout, and why it
//! failed to stderr, with an exit code that `--help` tells.

mod client;
mod clock;
mod commands;
mod counts;
mod directories;
mod failure;
mod units;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::Parser;
use quorate_server::uuid;

use crate::commands::{dev, format, info, log, quorum, run, snapshot};
use crate::failure::{Exit, Failure};

/// A KRaft controller for Apache Kafka brokers.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "\
A local quorum to try with a broker:    quorate dev
From nothing to a running controller:   quorate format --help, then quorate run --help

Exit codes: 0 done; 1 wrong arguments or configuration, or the command could not do its work;
`run` has more: 2 the directory was refused, 3 its disk failed, 4 an internal error."
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Runs three local controllers and shows how to attach a Kafka broker.
    Dev(dev::Args),
    /// Formats the directories of a node, as kafka-storage does.
    Format(format::Args),
    /// Says which directories are configured, and what their meta.properties say.
    Info(info::Args),
    /// Reads the files of a metadata log.
    #[command(subcommand)]
    Log(log::Command),
    /// Prints a random uuid, for a cluster id or a directory id.
    RandomUuid,
    /// Runs a Kafka controller until SIGTERM or SIGINT.
    Run(run::Args),
    /// Describes a running quorum and changes its voters.
    #[command(subcommand)]
    Quorum(quorum::Command),
    /// Creates, lists, verifies and dumps metadata snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Generates shell completions and man pages.
    #[command(subcommand)]
    Generate(commands::generate::Command),
}

fn main() -> ExitCode {
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            let help = !error.use_stderr();
            // Nowhere to complain to if this fails.
            let _ = error.print();
            return if help { ExitCode::SUCCESS } else { Exit::Refused.into() };
        }
    };
    // Not locked: `run` writes from a thread of its own.
    let out = &mut io::stdout();
    let done = match &arguments.command {
        Command::Run(args) => run::run(args),
        Command::Dev(args) => dev::run(args, out),
        Command::Format(args) => format::run(args, out),
        Command::Info(args) => info::run(args, out),
        Command::Log(command) => log::run(command, out),
        Command::RandomUuid => {
            uuid::random().map_err(Failure::from).and_then(|id| say(out, &id.to_string()))
        }
        Command::Quorum(command) => quorum::run(command, out),
        Command::Snapshot(command) => snapshot::run(command, out),
        Command::Generate(command) => commands::generate::run(command, out),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                let _ = writeln!(io::stderr(), "{failure}");
            }
            failure.exit.into()
        }
    }
}

/// Prints a line. A reader that has gone away ends the command.
fn say(out: &mut dyn Write, line: &str) -> Result<(), Failure> {
    writeln!(out, "{line}")
        .map_err(|error| Failure::new(format!("cannot write to stdout: {error}")))
}
