//! `quorate log`: commands for the files of a metadata log.

mod batches;
pub(super) mod dump;
pub(super) mod repair;
mod verify;

use std::io::Write;

use crate::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Prints the batches and records of segments and checkpoints, as kafka-dump-log does.
    Dump(dump::Args),
    /// Checks a metadata log directory for damage, without changing it.
    Verify(verify::Args),
    /// Shows whether a directory has lost synced data; as a last resort, accepts the loss.
    Repair(repair::Args),
}

pub(crate) fn run(command: &Command, out: &mut dyn Write) -> Result<(), Failure> {
    match command {
        Command::Dump(args) => dump::run(args, out),
        Command::Verify(args) => verify::run(args, out),
        Command::Repair(args) => repair::run(args, out),
    }
}
