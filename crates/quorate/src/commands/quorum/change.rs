//! The flags and output that `quorate quorum add` and `remove` share.

use std::io::Write;

use quorate_admin::{Admin, Endpoint, Proposal, VoterChange, block_on};
use quorate_wire::message::Listener;
use serde_json::json;

use super::balance::{table, voters_json};
use crate::failure::Failure;
use crate::say;

/// What `add` and `remove` share.
#[derive(Debug, clap::Args)]
pub(crate) struct Flags {
    /// Check the change and show its effect without making it.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Print one JSON object instead of text.
    #[arg(long)]
    pub(super) json: bool,
    /// How long to wait for a leader, for nodes to catch up and for the commit, such as 30 or 5m.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = crate::units::seconds::<u64>(0..=3600))]
    pub(super) timeout: u64,
}

/// Plans a change, prints the plan and runs it.
pub(super) fn run(
    change: VoterChange,
    flags: &Flags,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let plan = block_on(admin.plan_voter_change(change))?;
    let proposal = plan.proposal().clone();
    let Proposal { id, directory, before, after, notes, warnings, .. } = &proposal;
    let endpoints: Vec<String> = proposal.listeners.iter().map(address).collect();
    let node = format!("node {id} with directory {directory}");
    if !flags.json {
        if proposal.is_noop() {
            let unchanged = format!("nothing was changed (current voters: {before})");
            return say(out, &format!("node {id} is already a voter: {unchanged}"));
        }
        match proposal.is_addition {
            true => say(out, &format!("add {node} at {}", endpoints.join(", ")))?,
            false => say(out, &format!("remove {node}"))?,
        }
        table(&[("now".to_owned(), before.clone()), ("then".to_owned(), after.clone())], out)?;
        notes.iter().try_for_each(|note| say(out, note))?;
    }
    for warning in warnings {
        crate::terminal::note(&format!("warning: overridden by --force: {warning}"));
    }
    if !flags.dry_run {
        block_on(plan.run())?;
    }
    if flags.json {
        let object = json!({
            "nodeId": id,
            "directoryId": directory.to_string(),
            "endpoints": endpoints,
            "changed": !flags.dry_run && !proposal.is_noop(),
            "dryRun": flags.dry_run,
            "forced": !warnings.is_empty(),
            "warnings": warnings,
            "notes": notes,
            "before": voters_json(before),
            "after": voters_json(after),
        });
        return say(out, &object.to_string());
    }
    match (flags.dry_run, proposal.is_addition) {
        (true, _) => say(out, "dry run: nothing was changed"),
        (false, true) => say(out, &format!("added {node}")),
        (false, false) => say(out, &format!("removed {node}")),
    }
}

fn address(listener: &Listener) -> String {
    format!("{}://{}", listener.name, Endpoint::new(&listener.host, listener.port))
}
