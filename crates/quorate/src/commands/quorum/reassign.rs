//! `quorate quorum reassign`: to other voters, one at a time.

use std::collections::BTreeSet;
use std::io::Write;

use quorate_admin::{Cancellation, block_on};
use quorate_core::reassignment::Step;
use quorate_core::wording::join_ids;
use serde_json::{Value, json};

use super::balance::{table, voters_json};
use super::brokers;
use crate::client::{self, Bootstrap};
use crate::failure::Failure;
use crate::say;

/// Changes the voters to a target set, one voter at a time.
///
/// The command prints a plan, adds the new voters and then removes the old ones, the leader last.
/// It waits for nodes that are down or behind, and shows its progress on stderr.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate quorum reassign --target 4,5,6 --dry-run --bootstrap-controller c1:9093
  quorate quorum reassign --target 4,5,6 --bootstrap-controller c1:9093,c4:9093
  quorate quorum reassign --cancel --bootstrap-controller c1:9093

Start the new nodes as observers first: see `quorate quorum add --help`.

The target is stored in the log, so the reassignment continues after Ctrl-C and leader changes.
A Kafka leader cancels the stored target, and only this command takes the steps: if it is no longer
running, run it again to resume.

Exit codes: 0 the target was reached; 1 the reassignment failed or is incomplete (see stderr).")]
pub(crate) struct Args {
    /// The node ids of the target voters.
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required_unless_present = "cancel", value_parser = clap::value_parser!(i32).range(0..))]
    target: Vec<i32>,
    /// Cancel the reassignment, keeping completed steps. With --target, only if the target matches.
    #[arg(long, conflicts_with = "dry_run")]
    cancel: bool,
    /// Only print the plan.
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    json: bool,
    /// How long to wait for each step, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = crate::units::seconds::<u64>(0..=604_800))]
    timeout: u64,
}

pub(super) fn run(
    args: &Args,
    bootstrap: Bootstrap<'_>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = client::admin(bootstrap, args.timeout)?;
    let target: BTreeSet<i32> = args.target.iter().copied().collect();
    if args.cancel {
        return say(out, &cancelled(block_on(admin.cancel_reassignment(&target))?, args.json));
    }
    brokers::refuse(&admin, target.iter().copied(), None)?;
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
    Failure::new("interrupted; a Quorate leader continues the reassignment").next(
        "watch it with `quorate quorum describe`, or stop it with `quorate quorum reassign \
         --cancel`; with a Kafka leader, run this command again to resume",
    )
}

fn cancelled(Cancellation { target, voters, .. }: Cancellation, json: bool) -> String {
    if json {
        let voters: Vec<i32> = voters.ids().collect();
        return json!({ "cancelled": target, "voters": voters }).to_string();
    }
    match target.map(join_ids) {
        Some(target) => format!("cancelled the reassignment to {target}: the voters are {voters}"),
        None => format!("no reassignment is in progress: the voters are {voters}"),
    }
}
