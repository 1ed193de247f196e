//! `quorate quorum remove`: a voter becomes an observer.

use std::io::Write;

use quorate_admin::VoterChange;
use quorate_wire::Uuid;

use super::change::{self, Flags};
use crate::failure::Failure;

/// Takes a voter out of the quorum, by its id alone, running or not, the leader too.
///
/// The leader is found through any node, of Quorate or of Kafka, and commits the change before it answers. A node that runs goes on
/// as an observer.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum remove 3 --dry-run --bootstrap-controller c1:9093,c2:9093   what the quorum would tolerate then
  quorate quorum remove 3 --bootstrap-controller c1:9093,c2:9093

A disk was replaced: the node runs with a new directory, and the voters still have the old one.
  quorate quorum remove 3 --bootstrap-controller c1:9093
  quorate quorum add 3 --bootstrap-controller c1:9093

A dead voter counts: with 1 of 3 dead the quorum tolerates no failure, and without it, as 2 of 2, none either. Add the new one
first where you can.

Exit codes: 0 the node was removed; 1 it is a voter still, or was none, or nobody knows yet: stderr says which, and what to do.")]
pub(crate) struct Args {
    /// The node's id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// Its directory id; refused if the voter has another one.
    #[arg(long, value_name = "UUID")]
    directory: Option<Uuid>,
    /// Go on where this would be refused because the quorum would stop. A Quorate leader logs that, with this host's address; it
    /// still refuses while both the voter and another node with its id run.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let change = VoterChange::remove(args.id).directory(args.directory);
    change::run(change.force(args.force), &args.flags, out)
}
