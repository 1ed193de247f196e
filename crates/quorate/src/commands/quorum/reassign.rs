//! `quorate quorum reassign`: to other voters, one at a time.
//!
//! A Quorate leader takes the way itself, and has the target in its memory alone: a new leader is told again. A Java leader knows
//! nothing of it, and is led there step by step.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::message::{Changed, ErrorCode};
use quorate_core::reassignment::{Step, plan};
use quorate_network::{Client, ClientError};
use quorate_rpc::alter_quorum::{request_out, response_in};
use serde_json::{Value, json};

use super::balance::{Voters, list, table};
use super::change::{self, Wish, check_reconfigurable};
use super::describe::endpoints;
use super::look::{Quorum, Settling, Watch, block_on};
use super::{add, remove};
use crate::failure::Failure;
use crate::say;

/// Leads the quorum to these voters, one change at a time: new ones are added first, and the leader goes last.
///
/// The plan comes first, with what the quorum tolerates at each step; then the leader goes its way, and waits where a node is missing or has
/// not caught up. Progress is shown on stderr. Ctrl-C ends the command, not the change.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum reassign --target 4,5,6 --dry-run --bootstrap-controller c1:9093     the plan alone
  quorate quorum reassign --target 4,5,6 --bootstrap-controller c1:9093,c4:9093
  quorate quorum reassign --cancel --bootstrap-controller c1:9093                     the voters stay as they are by now

New nodes run already, and observe: see `quorate quorum add --help`. The target is in the leader's memory: after a change of the leader
this command tells the new one, and without it the voters stay as they are then; ask again. With a leader of Kafka the command takes
each step itself, and Ctrl-C ends the change too.

Exit codes: 0 the voters are those; 1 they are not, or not yet: stderr says why, and what to do.")]
pub(crate) struct Args {
    /// The ids of the voters as they are to be.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required_unless_present = "cancel", value_parser = clap::value_parser!(i32).range(0..))]
    target: Vec<i32>,
    /// Give up what was asked for before; with --target, only if it was that.
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Controllers to begin with, any of the quorum: HOST:PORT,...
    #[arg(long, value_name = "HOST:PORT,...", required = true, value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    /// Only print the plan.
    #[arg(long)]
    dry_run: bool,
    /// One JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait while nothing goes forward, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = clap::value_parser!(u64).range(0..=604_800))]
    timeout: u64,
}

const PATIENCE: Duration = Duration::from_secs(10);
/// It was asked for its own view before it led.
const NEW_LEADER: &str = "there is a new leader";

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let known = endpoints(&args.bootstrap_controller)?;
    let mut watch = Watch::new(known, Duration::from_secs(args.timeout));
    let target: BTreeSet<i32> = args.target.iter().copied().collect();
    if args.cancel {
        return block_on(cancel(&target, args.json, &mut watch, out));
    }
    block_on(async {
        let quorum = watch.look().await?;
        check_reconfigurable(&quorum)?;
        let steps = steps(&quorum, &target);
        let rows = rows(&quorum, &steps);
        if !args.json {
            table(&rows, out)?;
        }
        let is_done = !args.dry_run;
        if is_done {
            tokio::select! {
                done = go(&target, &mut watch) => done?,
                _ = tokio::signal::ctrl_c() => return Err(interrupted()),
            }
        }
        if args.json {
            let step = |(row, step): (&(String, Voters), Option<&Step>)| -> Value {
                let mut object = row.1.json();
                object["step"] = step.map_or(Value::Null, |_| json!(row.0));
                object
            };
            let steps = [None].into_iter().chain(steps.iter().map(Some));
            let plan: Vec<Value> = rows.iter().zip(steps).map(step).collect();
            let object =
                json!({ "target": target, "dryRun": args.dry_run, "done": is_done, "plan": plan });
            return say(out, &object.to_string());
        }
        match is_done {
            true => say(out, &format!("the voters are {}", list(target.iter().copied()))),
            false => say(out, "dry run: nothing was changed"),
        }
    })
}

fn interrupted() -> Failure {
    Failure::new("the leader goes on without this command: `quorate quorum describe` shows how far it is").next(
        "to stop it: `quorate quorum reassign --cancel`. With a leader of Kafka it has stopped: ask again to go on",
    )
}

fn steps(quorum: &Quorum, target: &BTreeSet<i32>) -> Vec<Step> {
    let voters = quorum.voters().ids().map(NodeId).collect();
    let target = target.iter().copied().map(NodeId).collect();
    plan(&voters, &target, Some(NodeId(quorum.account.partition.leader_id)))
}

/// The voters at first and after each step.
fn rows(quorum: &Quorum, steps: &[Step]) -> Vec<(String, Voters)> {
    let mut voters = quorum.voters();
    let mut rows = vec![("now".to_owned(), voters.clone())];
    for step in steps {
        let label = match step {
            Step::Add(id) => {
                voters = voters.with(id.0, !quorum.live_observers(id.0).is_empty());
                format!("add {id}")
            }
            Step::Remove(id) => {
                voters = voters.without(id.0);
                format!("remove {id}")
            }
        };
        rows.push((label, voters.clone()));
    }
    rows
}

/// Until the voters are these.
async fn go(target: &BTreeSet<i32>, watch: &mut Watch) -> Result<(), Failure> {
    let mut settling = Settling::default();
    // The leader that was told, by its epoch.
    let mut told: Option<i32> = None;
    let mut before: Option<Voters> = None;
    loop {
        let quorum = watch.look().await?;
        let voters = quorum.voters();
        if before.as_ref().is_some_and(|before| before.ids().ne(voters.ids())) {
            let _ = writeln!(std::io::stderr(), "the voters are {}", voters.list());
            watch.renew();
        }
        before = Some(voters);
        let steps = steps(&quorum, target);
        let epoch = quorum.account.partition.leader_epoch;
        let Some(step) = steps.first() else {
            // An older target would lead away again.
            let is_free = quorum.changes().is_none_or(|changes| changes.target_voters.is_none());
            if settling.is_committed(&quorum) && is_free {
                return Ok(());
            }
            if !is_free && told != Some(epoch) {
                tell(Some(target), &quorum, watch).await?;
                told = Some(epoch);
            }
            watch.wait(not_yet("the last step is not committed yet")).await?;
            continue;
        };
        settling = Settling::default();
        let Some(view) = quorum.leaders_view() else {
            // Who is new comes in any order.
            let is_there = |step: &&Step| matches!(step, Step::Add(id) if !quorum.live_observers(id.0).is_empty());
            by_hand(steps.iter().find(is_there).unwrap_or(step), watch).await?;
            continue;
        };
        let Some(changes) = &view.changes else {
            watch.wait(not_yet(NEW_LEADER)).await?;
            continue;
        };
        if told != Some(epoch) {
            if tell(Some(target), &quorum, watch).await? {
                told = Some(epoch);
            }
            continue;
        }
        let wanted = changes.target_voters.as_ref().map(|ids| ids.iter().copied().collect());
        let wanted: Option<BTreeSet<i32>> = wanted;
        match wanted {
            Some(wanted) if wanted == *target => {
                let waits_for = changes.waits_for.as_deref().or(changes.under_way.as_deref());
                watch.wait(not_yet(waits_for.unwrap_or("the next step comes"))).await?;
            }
            Some(other) => {
                return Err(Failure::new(format!(
                    "somebody wants the voters {} instead",
                    list(other)
                ))
                .next("agree on one target, and ask again"));
            }
            None => {
                return Err(Failure::new("somebody has cancelled it").next(format!(
                    "the voters stay {}: ask again to go on",
                    quorum.voters().list()
                )));
            }
        }
    }
}

fn not_yet(why: &str) -> Failure {
    Failure::new(format!("the voters are not those yet: {why}")).next(
        "a Quorate leader goes on without this command: `quorate quorum describe` shows how far it is, `quorate quorum \
         reassign --cancel` stops it",
    )
}

/// One step with a leader that knows no targets.
async fn by_hand(step: &Step, watch: &mut Watch) -> Result<(), Failure> {
    let (directory, force) = (None, false);
    let wish = match *step {
        Step::Add(NodeId(id)) => Wish::Add(add::Wish { id, directory, endpoint: None, force }),
        Step::Remove(NodeId(id)) => Wish::Remove(remove::Wish { id, directory, force }),
    };
    match change::prepare(&wish, watch).await? {
        Some(proposal) => change::send(&wish, &proposal, watch).await,
        None => Ok(()),
    }
}

/// Tells a Quorate leader where to go, or to stay; false if it leads no more.
async fn tell(
    target: Option<&BTreeSet<i32>>,
    quorum: &Quorum,
    watch: &mut Watch,
) -> Result<bool, Failure> {
    let leader = &quorum.account.endpoint;
    let target: Option<BTreeSet<NodeId>> =
        target.map(|target| target.iter().copied().map(NodeId).collect());
    let answer = match Client::connect(leader, "quorate-quorum", PATIENCE).await {
        Ok(mut client) => client.call(&request_out(target.as_ref())).await,
        Err(error) => Err(error),
    };
    let outcome = match answer {
        Ok((answer, _)) => response_in(answer),
        Err(error @ ClientError::Unsupported { .. }) => {
            return Err(Failure::new(error.to_string())
                .next("`quorate quorum add` and `remove` take the steps one by one"));
        }
        Err(error) => Changed::refused(ErrorCode::NOT_LEADER_OR_FOLLOWER, error.to_string()),
    };
    let message = outcome.message.unwrap_or_default();
    match outcome.error {
        ErrorCode::NONE => Ok(true),
        ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::BROKER_NOT_AVAILABLE => {
            watch.wait(not_yet(&message)).await?;
            Ok(false)
        }
        _ => Err(Failure::new(format!("the leader, {leader}, refuses: {message}"))
            .next("`quorate quorum describe` shows the voters")),
    }
}

/// Gives up the target that is meant, or any if that is empty.
async fn cancel(
    meant: &BTreeSet<i32>,
    json: bool,
    watch: &mut Watch,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let given_up = loop {
        let quorum = watch.look().await?;
        let Some(view) = quorum.leaders_view() else {
            return Err(Failure::new("the leader is a node of Kafka, which knows of no target")
                .next("end the `quorate quorum reassign` that leads it: the voters stay as they are then"));
        };
        let Some(changes) = &view.changes else {
            watch.wait(not_yet(NEW_LEADER)).await?;
            continue;
        };
        let target = changes.target_voters.clone();
        if let Some(other) = target.as_ref().filter(|ids| !meant.is_empty() && ids.iter().ne(meant))
        {
            let other = list(other.iter().copied());
            return Err(Failure::new(format!("the leader is on its way to the voters {other}"))
                .next("leave --target out to give that up"));
        }
        if target.is_none() || tell(None, &quorum, watch).await? {
            break target;
        }
    };
    // A step that was under way may still be committed.
    let voters = watch.look().await?.voters();
    if json {
        let object = json!({ "cancelled": given_up, "voters": voters.ids().collect::<Vec<_>>() });
        return say(out, &object.to_string());
    }
    let now = voters.list();
    match given_up {
        Some(target) => {
            say(out, &format!("the way to {} is given up: the voters are {now}", list(target)))
        }
        None => say(out, &format!("the leader is on no way to other voters: they are {now}")),
    }
}
