//! The `quorate` command.
//!
//! Subcommands print results on stdout and errors on stderr. `--help` lists the exit codes.

mod client;
mod commands;
mod counts;
mod failure;
mod help;
mod kerberos;
mod launcher;
mod log_file;
mod memory;
mod progress;
mod terminal;
mod units;

use std::io::{self, Write};
use std::process::ExitCode;

use clap::{FromArgMatches as _, Parser};
use quorate_server::uuid;

use crate::commands::{config, dev, format, info, log, metadata, migrate, quorum, run, snapshot};
use crate::failure::{Exit, Failure};
use crate::terminal::say;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A KRaft controller for Apache Kafka brokers.
#[derive(Debug, Parser)]
#[command(
    version,
    after_help = "\
Try a local cluster:   quorate dev --brokers 3
Set up a controller:   quorate format --help, then quorate run --help

Environment, for the commands that need a running quorum:
  QUORATE_BOOTSTRAP_CONTROLLER  the default of --bootstrap-controller
  QUORATE_COMMAND_CONFIG        the default of --command-config

Exit codes:
  0  success
  1  invalid arguments or configuration, or the command failed
  2  a log directory cannot be used
  3  a disk write failed while the controller was running
  4  internal error"
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Saves the committed metadata of a running quorum to a file, or verifies such a file.
    Backup(commands::backup::Args),
    /// Lists, demotes, drains and unregisters brokers, and checks whether they can stop.
    #[command(alias = "brokers")]
    Broker(commands::broker::Args),
    /// Checks a configuration file and shows its effective values.
    #[command(subcommand)]
    Config(config::Command),
    /// Configures, formats and runs a controller from environment variables.
    Container(commands::container::Args),
    /// Runs a local cluster: three controllers, and with --brokers, real Kafka brokers.
    Dev(dev::Args),
    /// Finds out what is wrong with a running quorum, and what to do next.
    #[command(visible_alias = "status")]
    Doctor(commands::doctor::Args),
    /// Formats the directories of a node, as kafka-storage does.
    Format(format::Args),
    /// Shows the configured directories and their meta.properties.
    Info(info::Args),
    /// Reads the files of a metadata log.
    #[command(subcommand)]
    Log(log::Command),
    /// Shows the brokers, controllers, topics, configs, ACLs and features of a cluster.
    Metadata(metadata::Args),
    /// Prepares the replacement of a Java controller.
    #[command(subcommand)]
    Migrate(migrate::Command),
    /// Shows, pauses, resumes or cancels the running plan of partition moves.
    Moves(commands::moves::Args),
    /// Evens out replicas, leaders and bytes over the brokers, and fills new ones.
    Rebalance(commands::moves::tasks::Rebalance),
    /// Lists topics, changes their replication factor, and brings offline partitions back.
    #[command(alias = "topics")]
    Topic(commands::moves::tasks::Topic),
    /// Prints a random UUID to use as a cluster id or a directory id.
    RandomUuid,
    /// Rebuilds a quorum whose majority is lost for good, from the surviving directories.
    Recover(commands::recover::Args),
    /// Plans a new quorum from a backup.
    Restore(commands::recover::RestoreArgs),
    /// Runs a Kafka controller until SIGTERM, SIGINT or SIGHUP.
    Run(run::Args),
    /// Describes a running quorum and changes its voters.
    Quorum(quorum::Args),
    /// Creates, lists, verifies and dumps metadata snapshots.
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Generates shell completions and man pages.
    #[command(subcommand)]
    Generate(commands::generate::Command),
}

fn main() -> ExitCode {
    memory::suspend_huge_pages();
    memory::release_small_ranges();
    quorate_core::wording::use_controller_terms();
    if launcher::is_active() {
        return exit_code(launcher::run());
    }
    let width = help::width();
    let matches = help::command(width).try_get_matches();
    let arguments = match matches.and_then(|it| Arguments::from_arg_matches(&it)) {
        Ok(arguments) => arguments,
        Err(error) if error.use_stderr() => {
            error.to_string().lines().for_each(terminal::note);
            return Exit::Refused.into();
        }
        Err(page) => {
            // A reader such as `head` may close the pipe early.
            let _ = help::print(&page, width);
            return ExitCode::SUCCESS;
        }
    };
    // Not locked: `run` writes from a thread of its own.
    let out = &mut io::stdout();
    let done = match &arguments.command {
        Command::Run(args) => run::run(args),
        Command::Backup(args) => commands::backup::run(args, out),
        Command::Broker(args) => commands::broker::run(args, out),
        Command::Config(command) => config::run(command, out),
        Command::Container(args) => commands::container::run(args),
        Command::Dev(args) => dev::run(args, out),
        Command::Doctor(args) => commands::doctor::run(args, out),
        Command::Format(args) => format::run(args, out),
        Command::Info(args) => info::run(args, out),
        Command::Log(command) => log::run(command, out),
        Command::Metadata(args) => metadata::run(args, out),
        Command::Migrate(command) => migrate::run(command, out),
        Command::Moves(args) => commands::moves::run(args, out),
        Command::Rebalance(args) => args.run(out),
        Command::Topic(args) => args.run(out),
        Command::RandomUuid => {
            uuid::random().map_err(Failure::from).and_then(|id| say(out, &id.to_string()))
        }
        Command::Recover(args) => commands::recover::run(args, out),
        Command::Restore(args) => commands::recover::restore(args, out),
        Command::Quorum(command) => quorum::run(command, out),
        Command::Snapshot(command) => snapshot::run(command, out),
        Command::Generate(command) => commands::generate::run(command, out),
    };
    exit_code(done)
}

fn exit_code(result: Result<(), Failure>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.message.is_empty() {
                let _ = writeln!(io::stderr(), "{failure}");
            }
            failure.exit.into()
        }
    }
}
