//! `quorate quorum remove`: a voter becomes an observer.

use std::io::Write;

use quorate_admin::VoterChange;
use quorate_wire::Uuid;

use super::change::{self, Flags};
use crate::client::{self, Bootstrap};
use crate::failure::Failure;

/// Removes a voter, even if it is down or is the leader.
///
/// The command waits until the change is committed. A running node becomes an observer. It works
/// with Quorate and Kafka controllers.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum remove 3 --dry-run --bootstrap-controller c1:9093,c2:9093
  quorate quorum remove 3 --bootstrap-controller c1:9093,c2:9093

After replacing a disk, exchange the voter's old directory id for the new one:
  quorate quorum remove 3 --bootstrap-controller c1:9093
  quorate quorum add 3 --bootstrap-controller c1:9093

Two voters tolerate no failure. If you can, add the new voter before removing the old one.

Exit codes: 0 the node was removed; 1 the change failed or its outcome is unknown (see stderr).")]
pub(crate) struct Args {
    /// The node's id.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    id: i32,
    /// Remove the voter only if it has this directory id.
    #[arg(long, value_name = "UUID")]
    directory: Option<Uuid>,
    /// Proceed even if the quorum would lose its majority. A Quorate leader logs this with the
    /// client's address. It still rejects the removal of a live voter whose id another node uses.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let change = VoterChange::remove(args.id).directory(args.directory);
    let admin = client::admin(bootstrap, args.flags.timeout)?;
    change::run(change.force(args.force), &args.flags, &admin, out)
}
