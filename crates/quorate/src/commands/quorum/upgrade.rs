//! `quorate quorum upgrade`: from configured voters to recorded ones, while the quorum runs (KIP-853).

use std::io::Write;
use std::time::Duration;

use quorate_core::message::{Changed, ErrorCode, KRaftVersion, UpdateKRaftVersionRequest};
use quorate_network::{Client, ClientError};
use quorate_rpc::update_features::{request_out, response_in};
use serde_json::{Value, json};

use super::balance::is_live;
use super::change::{Flags, NOT_CONTROLLER};
use super::describe::endpoints;
use super::look::{Quorum, Settling, Watch, block_on, glance};
use crate::failure::Failure;
use crate::say;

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

const VERSION: KRaftVersion = KRaftVersion(1);
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let flags = &args.flags;
    let known = endpoints(&flags.bootstrap_controller)?;
    let mut watch = Watch::new(known, Duration::from_secs(flags.timeout));
    let (quorum, changed) = block_on(upgrade(flags.dry_run, &mut watch))?;
    let voters = &quorum.account.partition.current_voters;
    if flags.json {
        let voter = |voter: &quorate_wire::message::ReplicaState| -> Value {
            json!({ "nodeId": voter.replica_id, "directoryId": voter.replica_directory_id.to_string() })
        };
        let voters: Vec<Value> = voters.iter().map(voter).collect();
        let object = json!({
            "kraftVersion": if quorum.is_reconfigurable() { 1 } else { 0 },
            "changed": changed,
            "dryRun": flags.dry_run,
            "voters": voters,
        });
        return say(out, &object.to_string());
    }
    match (changed, quorum.is_reconfigurable()) {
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

/// Whether something was changed, and how the quorum looks then.
async fn upgrade(dry_run: bool, watch: &mut Watch) -> Result<(Quorum, bool), Failure> {
    let mut settling = Settling::default();
    let (mut is_asked, mut is_done) = (false, false);
    loop {
        let quorum = watch.look().await?;
        if quorum.is_reconfigurable() {
            if settling.is_committed(&quorum) {
                return Ok((quorum, is_asked));
            }
            watch.wait_for_commit("kraft.version is 1").await?;
            continue;
        }
        if quorum.voters().ids().any(|id| quorum.is_in_doubt(id)) {
            glance().await;
            continue;
        }
        let outcome = match is_done {
            true => Changed::refused(ErrorCode::REQUEST_TIMED_OUT, "it does not show yet"),
            false => ask_if_all_live(dry_run, &quorum).await?,
        };
        is_done |= outcome == Changed::DONE;
        if dry_run && is_done {
            return Ok((quorum, false));
        }
        is_asked = !dry_run;
        if outcome != Changed::DONE {
            watch.wait(obstacles(&outcome)).await?;
        }
    }
}

/// A leader with a long fetch timeout, or one of Kafka, counts on a voter that is seen to be dead from here: then it is asked
/// only what else stands against it.
async fn ask_if_all_live(dry_run: bool, quorum: &Quorum) -> Result<Changed, Failure> {
    let partition = &quorum.account.partition;
    let dead = partition.current_voters.iter().find(|voter| !is_live(partition, voter));
    let outcome = ask(dry_run || dead.is_some(), quorum).await?;
    Ok(match dead {
        Some(voter) if outcome == Changed::DONE => {
            let message = format!("voter {} has not fetched of late", voter.replica_id);
            Changed::refused(ErrorCode::INVALID_UPDATE_VERSION, message)
        }
        _ => outcome,
    })
}

async fn ask(validate_only: bool, quorum: &Quorum) -> Result<Changed, Failure> {
    let leader = &quorum.account.endpoint;
    let request = request_out(&UpdateKRaftVersionRequest { version: VERSION, validate_only });
    let answer = match Client::connect(leader, "quorate-quorum", PATIENCE).await {
        Ok(client) if is_too_old(&client) => {
            return Err(Failure::new(format!(
                "the leader, {leader}, runs Kafka 4.0, which cannot do this"
            ))
            .next("upgrade all controllers to Kafka 4.1 or newer first"));
        }
        Ok(mut client) => client.call(&request).await,
        Err(error) => Err(error),
    };
    match answer {
        Ok((answer, _)) => Ok(response_in(&answer)),
        Err(error @ (ClientError::Unsupported { .. } | ClientError::Encode { .. })) => {
            Err(Failure::new(error.to_string()).next("upgrade the controllers first"))
        }
        Err(error) => Ok(Changed::refused(ErrorCode::REQUEST_TIMED_OUT, error.to_string())),
    }
}

/// Kafka 4.0 takes kraft.version for a feature as any other: it says that all is well, and the voters stay configured.
fn is_too_old(client: &Client) -> bool {
    const NEWEST_OF_4_0: i16 = 25;
    let levels = client.versions().feature("metadata.version");
    levels.is_some_and(|(_, newest)| newest <= NEWEST_OF_4_0)
}

/// Why not, a line each.
fn obstacles(outcome: &Changed) -> Failure {
    let message = outcome.message.as_deref().unwrap_or_default();
    let mut lines = message.split("; ");
    let first = lines.next().unwrap_or_default();
    let failure = Failure::new(format!("kraft.version is not raised: {first}"));
    let failure = lines.fold(failure, Failure::next);
    match outcome.error {
        ErrorCode::REQUEST_TIMED_OUT | ErrorCode::NOT_LEADER_OR_FOLLOWER | NOT_CONTROLLER => {
            failure.next("ask again: whoever asks twice does no harm")
        }
        _ => failure
            .next("see that every voter runs, with a version that supports it, and ask again"),
    }
}
