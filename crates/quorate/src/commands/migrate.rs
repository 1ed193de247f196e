//! `quorate migrate check`: lists what prevents Quorate from replacing a Java controller.

use std::io::Write;

use quorate_offline::migrate::{self, Report};
use quorate_storage::RealFs;

use super::config::Source;
use crate::failure::Failure;
use crate::progress::printer;
use crate::say;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Lists everything that prevents Quorate from replacing a Java controller.
    #[command(after_help = "\
This takes the steps of `quorate run` in memory, and replays the metadata. It changes
nothing, takes no lock and opens no connection, so the controller can keep running. Run
it on each controller, with the same user, environment, working directory and overrides.

Example:
  quorate migrate check --config /etc/kafka/controller.properties

Exit codes: 0 the node is ready, possibly with warnings; 1 there are problems.")]
    Check(Args),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    source: Source,
    /// Print one JSON object with `ready`, `problems`, `warnings` and the node's details.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(Command::Check(args): &Command, out: &mut dyn Write) -> Result<(), Failure> {
    let (config, problems) = args.source.check()?;
    let mut report = migrate::check(&RealFs, config.as_ref(), problems, &printer());
    report.warnings.extend(crate::launcher::check_java_for_bridge());
    if args.json {
        say(out, &serde_json::json!(report).to_string())?;
    } else {
        print(&report, out)?;
    }
    match report.problems.len() {
        0 => Ok(()),
        1 => Err(Failure::new("1 problem prevents the migration of this node")),
        count => Err(Failure::new(format!("{count} problems prevent the migration of this node"))),
    }
}

fn print(report: &Report, out: &mut dyn Write) -> Result<(), Failure> {
    for (label, value) in [
        ("Node:", report.node_id.map(|id| id.to_string())),
        ("Cluster:", report.cluster_id.clone()),
        ("Directory:", report.directory.clone()),
        ("metadata.version:", report.metadata_version.map(str::to_owned)),
        ("Quorum:", report.quorum.map(|kind| format!("{kind}, voters {:?}", report.voters))),
    ] {
        say(out, &format!("{label:<18}{}", value.as_deref().unwrap_or("unknown")))?;
    }
    for (label, findings) in [("problem", &report.problems), ("warning", &report.warnings)] {
        for finding in findings {
            say(out, "")?;
            say(out, &format!("{label}: {}", finding.message))?;
            say(out, &format!("  {}", finding.next_step))?;
        }
    }
    if report.ready {
        say(out, "")?;
        say(out, "This node is ready. Check that all voters are running and caught up, then stop")?;
        say(
            out,
            "the Java controller and start the launcher or `quorate run` with the same file.",
        )?;
    }
    Ok(())
}
