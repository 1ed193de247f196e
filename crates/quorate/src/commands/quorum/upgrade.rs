//! `quorate quorum upgrade`: from configured voters to recorded ones, while the quorum runs (KIP-853).

use std::io::Write;

use quorate_admin::{Upgrade, block_on};
use serde_json::{Value, json};

use super::change::Flags;
use crate::client::Bootstrap;
use crate::failure::Failure;
use crate::{client, say};

/// Upgrades kraft.version to 1, so that voters can be added and removed.
///
/// The voters are then stored in the metadata log, and controller.quorum.voters is ignored. The
/// upgrade needs no downtime. It cannot be undone.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum upgrade --dry-run --bootstrap-controller c1:9093
  quorate quorum upgrade --bootstrap-controller c1:9093

Every voter must be running Quorate, or Kafka 4.1 or newer. Afterwards, replace
controller.quorum.voters with controller.quorum.bootstrap.servers on each node.

Exit codes: 0 kraft.version is 1, or the dry run passed; 1 the upgrade failed or its outcome is
unknown (see stderr).")]
pub(crate) struct Args {
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let flags = &args.flags;
    let admin = client::admin(bootstrap, flags.timeout)?;
    let Upgrade { changed, kraft_version, description, .. } =
        block_on(admin.upgrade(flags.dry_run))?;
    let voters = &description.partition.current_voters;
    if flags.json {
        let voter = |voter: &quorate_wire::message::ReplicaState| -> Value {
            json!({ "nodeId": voter.replica_id, "directoryId": voter.replica_directory_id.to_string() })
        };
        let voters: Vec<Value> = voters.iter().map(voter).collect();
        let object = json!({
            "kraftVersion": kraft_version,
            "changed": changed,
            "dryRun": flags.dry_run,
            "voters": voters,
        });
        return say(out, &object.to_string());
    }
    match (changed, kraft_version > 0) {
        (false, false) => {
            say(out, "kraft.version can be raised to 1")?;
            return say(out, "dry run: nothing was changed");
        }
        (false, true) => say(out, "kraft.version is already 1; the voters are:")?,
        (true, _) => say(out, "kraft.version is now 1; the voters are:")?,
    }
    for voter in voters {
        let (id, directory) = (voter.replica_id, voter.replica_directory_id);
        say(out, &format!("  {id} with directory {directory}"))?;
    }
    Ok(())
}
