//! `quorate recover` and `quorate restore` for a program that embeds the library.

use std::io::Write;
use std::path::{Path, PathBuf};

use quorate_admin::block_on;
use quorate_core::Offset;
use quorate_node::app::{Recovered, Recovery};
use quorate_offline::recovery::plan::parse_voters;
use serde_json::json;

use super::PlanArgs;
use super::hosts::HostArgs;
use crate::failure::Failure;
use crate::terminal::{note, say};

const USE_DIRECTORY: &str =
    "name the data directory of the one node to start from with --directory";

const CONTROLLER_OPTIONS: [&str; 11] = [
    "hosts",
    "remote_shell",
    "accept_late",
    "output",
    "broker_data",
    "accept",
    "topic",
    "wait_for_broker",
    "listener",
    "margin_factor",
    "tiered",
];

// A doc comment would replace each command's description.
#[derive(Debug, clap::Args)]
#[group(id = "application")]
#[command(next_help_heading = "Programs that embed the library")]
pub(super) struct Args {
    /// The data directory of the one node in --voters. The others join it with empty directories.
    #[arg(long, value_name = "DIR", conflicts_with_all = CONTROLLER_OPTIONS)]
    directory: Option<PathBuf>,
    /// Create a separate copy under this name. The original may keep running.
    #[arg(long, value_name = "NAME", requires = "directory")]
    cluster_id: Option<String>,
    /// Drop the command at this offset and all later ones. The source keeps them.
    #[arg(long, value_name = "OFFSET", requires = "directory")]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    #[arg(conflicts_with_all = CONTROLLER_OPTIONS)]
    end_offset: Option<i64>,
}

impl Args {
    pub(super) fn is_chosen(&self) -> bool {
        self.directory.is_some()
    }
}

/// Fails if a source for the recovery of a controller is an application's directory.
pub(super) fn refuse_directories(sources: &[PathBuf]) -> Result<(), Failure> {
    let Some(dir) = sources.iter().find(|dir| Recovery::is_of_application(dir)) else {
        return Ok(());
    };
    Err(Failure::new(format!("{} belongs to an application", dir.display())).next(USE_DIRECTORY))
}

pub(super) fn run(
    args: &Args,
    plan: &PlanArgs,
    remote: &HostArgs,
    sources: &[PathBuf],
    backup: Option<&Path>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Some(dir) = &args.directory else {
        return Err(Failure::new("this is the backup of an application").next(USE_DIRECTORY));
    };
    let [(node, address)] = &parse_voters(&plan.voters)?[..] else {
        return Err(Failure::new("with --directory, --voters must have exactly one node")
            .next("name the node of that directory; the others join once it is running"));
    };
    let mut recovery = Recovery::new(dir, node.0, address.to_string())
        .peers(&plan.bootstrap_controller)
        .connector(plan.security.connector()?)
        .dry_run(!remote.execute);
    if let Some(name) = &args.cluster_id {
        recovery = recovery.cluster(name);
    }
    if let Some(end) = args.end_offset {
        recovery = recovery.end_offset(Offset(end));
    }
    let recovery = sources.iter().fold(recovery, Recovery::source);
    let Recovered {
        cluster,
        source,
        end,
        source_end,
        dropped_commands,
        start,
        old_log,
        warnings,
        ..
    } = block_on(async {
        Ok(match backup {
            Some(file) => recovery.restore(file).await,
            None => recovery.recover().await,
        })
    })??;
    warnings.iter().for_each(|warning| note(&format!("warning: {warning}")));
    if plan.json {
        let report = json!({
            "clusterId": cluster,
            "source": source.to_string_lossy(),
            "endOffset": end.0,
            "sourceEndOffset": source_end.0,
            "droppedCommands": dropped_commands,
            "startOffset": start.0,
            "oldLog": old_log.as_deref().map(Path::to_string_lossy),
            "warnings": warnings,
            "executed": remote.execute,
        });
        return say(out, &report.to_string());
    }
    say(out, &format!("Cluster id:  {cluster}"))?;
    say(out, &format!("Source:      {}", source.display()))?;
    say(out, &format!("Commands:    those below offset {end}; any later ones are lost"))?;
    if args.end_offset.is_some() {
        let range = format!("from offset {end} to its end at {source_end}");
        say(out, &format!("Dropped:     {dropped_commands} of the source's commands, {range}"))?;
    }
    say(out, &format!("Only voter:  node {node} at {address}, in {}", dir.display()))?;
    if let Some(old_log) = old_log {
        say(out, &format!("Old log:     {}", old_log.display()))?;
    }
    let next = match remote.execute {
        true => "Start this node. Move the directories of the others away, then let them join.",
        false => "This was a dry run. Add --execute to change the directory.",
    };
    say(out, next)
}
