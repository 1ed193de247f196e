//! `quorate quorum reassign`: to other voters, one at a time.

use std::collections::BTreeSet;
use std::io::Write;

use quorate_admin::{Cancellation, block_on, join_ids};
use quorate_core::reassignment::Step;
use serde_json::{Value, json};

use super::balance::{table, voters_json};
use crate::failure::Failure;
use crate::{client, say};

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

pub(super) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = client::admin(&args.bootstrap_controller, args.timeout)?;
    let target: BTreeSet<i32> = args.target.iter().copied().collect();
    if args.cancel {
        return say(out, &cancelled(block_on(admin.cancel_reassignment(&target))?, args.json));
    }
    let plan = block_on(admin.plan_reassignment(target.clone()))?;
    let mut rows = vec![("now".to_owned(), plan.before().clone())];
    rows.extend(plan.steps().iter().cloned().map(|(step, voters)| match step {
        Step::Add(id) => (format!("add {id}"), voters),
        Step::Remove(id) => (format!("remove {id}"), voters),
    }));
    if !args.json {
        table(&rows, out)?;
    }
    let is_done = !args.dry_run;
    if is_done {
        let finished = block_on(async {
            tokio::select! {
                done = plan.run() => done.map(Some),
                _ = tokio::signal::ctrl_c() => Ok(None),
            }
        });
        finished?.ok_or_else(interrupted)?;
    }
    if args.json {
        let plan = rows.iter().enumerate().map(|(index, (step, voters))| {
            let mut object = voters_json(voters);
            object["step"] = json!((index > 0).then_some(step));
            object
        });
        let plan: Vec<Value> = plan.collect();
        let object =
            json!({ "target": target, "dryRun": args.dry_run, "done": is_done, "plan": plan });
        return say(out, &object.to_string());
    }
    match is_done {
        true => say(out, &format!("the voters are {}", join_ids(target))),
        false => say(out, "dry run: nothing was changed"),
    }
}

fn interrupted() -> Failure {
    Failure::new("the leader goes on without this command: `quorate quorum describe` shows how far it is").next(
        "to stop it: `quorate quorum reassign --cancel`. With a leader of Kafka it has stopped: ask again to go on",
    )
}

fn cancelled(Cancellation { target, voters, .. }: Cancellation, json: bool) -> String {
    if json {
        let voters: Vec<i32> = voters.ids().collect();
        return json!({ "cancelled": target, "voters": voters }).to_string();
    }
    match target.map(join_ids) {
        Some(target) => format!("the way to {target} is given up: the voters are {voters}"),
        None => format!("no reassignment is in progress: the voters are {voters}"),
    }
}
