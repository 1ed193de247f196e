//! `quorate quorum upgrade`: from configured voters to recorded ones, while the quorum runs (KIP-853).

use std::io::Write;

use quorate_admin::{Upgrade, block_on};
use serde_json::{Value, json};

use super::change::Flags;
use crate::failure::Failure;
use crate::{client, say};

/// Raises kraft.version to 1, after which voters can be added and removed.
///
/// Until then the voters are those of controller.quorum.voters on each node; afterwards they stand in the log, with their directories,
/// and that key counts no more. The quorum runs on meanwhile. There is no way back.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum upgrade --dry-run --bootstrap-controller c1:9093     what stands against it
  quorate quorum upgrade --bootstrap-controller c1:9093
  quorate quorum describe --bootstrap-controller c1:9093              the voters have directories

Every voter has to run, and to support it: Kafka from 4.1 on. At leisure replace controller.quorum.voters by
controller.quorum.bootstrap.servers on each node.

Exit codes: 0 kraft.version is 1, or could be; 1 it is not, or nobody knows yet: stderr has each obstacle, and what to do.")]
pub(crate) struct Args {
    #[command(flatten)]
    flags: Flags,
}

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let flags = &args.flags;
    let admin = client::admin(&flags.bootstrap_controller, flags.timeout)?;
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
            return say(out, "kraft.version can be raised to 1\ndry run: nothing was changed");
        }
        (false, true) => say(out, "kraft.version is 1 already, with the voters")?,
        (true, _) => say(out, "kraft.version is 1 now, with the voters")?,
    }
    for voter in voters {
        let (id, directory) = (voter.replica_id, voter.replica_directory_id);
        say(out, &format!("  {id} with directory {directory}"))?;
    }
    Ok(())
}
