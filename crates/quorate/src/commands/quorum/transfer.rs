//! `quorate quorum transfer`: makes a chosen voter the leader.

use std::io::Write;

use quorate_admin::{Transfer, block_on};
use serde_json::json;

use crate::client::Bootstrap;
use crate::failure::Failure;
use crate::{client, say};

/// Makes a chosen voter the leader.
///
/// The leader waits until the voter has caught up, pauses writes for the last records, and resigns
/// in its favour. If the voter is down or does not catch up, the leader stays.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Example:
  quorate quorum transfer --to 2 --bootstrap-controller c1:9093

The new leader can be a Java controller. The current leader must run Quorate.

Exit codes: 0 the voter is the leader; 1 the leader stayed, another voter won, or the outcome is
unknown (see stderr).")]
pub(crate) struct Args {
    /// The node id of the new leader.
    #[arg(long, value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
    to: i32,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait for a leader, and for the voter to catch up, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = crate::units::seconds::<u64>(0..=600))]
    timeout: u64,
}

pub(super) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = client::admin(bootstrap, args.timeout)?;
    let Transfer { previous_leader, leader, epoch, .. } = block_on(admin.transfer(args.to))?;
    let changed = previous_leader != leader;
    let text = if args.json {
        let object = json!({
            "changed": changed,
            "leaderId": leader,
            "leaderEpoch": epoch,
            "previousLeaderId": previous_leader,
        });
        object.to_string()
    } else if changed {
        format!("node {leader} took over from node {previous_leader}, and leads epoch {epoch}")
    } else {
        format!("node {leader} already leads epoch {epoch}: nothing was changed")
    };
    say(out, &text)
}
