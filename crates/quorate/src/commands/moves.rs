//! `quorate moves`, and the commands that plan moves.

mod brokers;
mod cluster;
mod directories;
mod elect;
mod planning;
mod preview;
mod scope;
mod sizes;
mod status;
pub(crate) mod tasks;

use std::io::Write;

use quorate_maintenance::plans::{LastPlan, RATE, State, config_record};
use quorate_metadata::BROKER_RESOURCE;
use quorate_offline::clock::now_ms;

pub(crate) use self::brokers::MinIsrReading;
use self::cluster::Cluster;
use crate::client::Controllers;
use crate::failure::Failure;
use crate::terminal::note;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate moves --bootstrap-controller c1:9093
  quorate moves rate 100MiB --bootstrap-controller c1:9093

Exit codes: 0 success; 1 the command failed, or with --wait, the plan is paused or has ended
without all its moves, even before the command began.")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    controllers: Controllers,
    #[command(flatten)]
    flags: Flags,
}

// The flags of all commands of this module.
#[derive(Debug, clap::Args)]
struct Flags {
    /// Follow the plan until it ends. Interrupting the command does not stop the plan.
    #[arg(long, global = true)]
    wait: bool,
    /// Print one JSON object instead of text.
    #[arg(long, global = true)]
    json: bool,
    /// How long to wait for a leader, such as 30 or 5m.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 60)]
    #[arg(value_parser = crate::units::seconds(0..=u16::MAX))]
    timeout: u16,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Shows the progress of the plan, and why moves wait. This is the default.
    #[command(aliases = ["list", "show"])]
    Status,
    /// Starts no further moves. The running ones finish.
    Pause,
    /// Continues a paused or expired plan.
    Resume,
    /// Reverts the running moves, and removes the plan and its throttles, also under a Java leader.
    Cancel,
    /// Changes the rate of the plan.
    Rate {
        /// Bytes per second for each receiving broker, such as 52428800 or 50MiB.
        #[arg(value_parser = crate::units::rate)]
        bytes: u64,
    },
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let mut cluster = Cluster::connect(&args.controllers, args.flags.timeout)?;
    cluster.check_same_cluster()?;
    let change = match args.command {
        None | Some(Command::Status) => None,
        Some(Command::Cancel) => return status::print_end(cluster.cancel()?, args.flags.json, out),
        Some(Command::Pause) => Some((State::Paused.record(), "paused the plan".to_owned())),
        Some(Command::Resume) => {
            Some((State::running(now_ms()).record(), "resumed the plan".to_owned()))
        }
        Some(Command::Rate { bytes }) => {
            let record = config_record(BROKER_RESOURCE, "", RATE, Some(bytes.to_string()));
            Some((record, format!("set the rate to {}/s", crate::units::bytes(bytes))))
        }
    };
    if let Some((change, confirmation)) = change {
        let plan = cluster.plan()?.ok_or_else(|| {
            Failure::new("no plan is stored").next("`quorate rebalance` creates one")
        })?;
        if let Some(damage) = plan.damage {
            return Err(Failure::new(format!("the plan is damaged: {damage}"))
                .next("run `quorate moves cancel`, and plan again"));
        }
        cluster.alter(&[change], false)?;
        // The plan can end before its status is printed, which would then look like a failure.
        note(&confirmation);
    }
    if args.flags.wait
        && let Some(plan) = cluster.plan()?
    {
        let outcome = status::follow(&mut cluster, &plan)?;
        status::print_end(Some(outcome), args.flags.json, out)?;
        status::check(outcome)?;
        // That is another plan if this one was the healing that has cancelled it.
        let last = LastPlan::read(&cluster.metadata()?);
        return last.map_or(Ok(()), |last| status::check(last.outcome));
    }
    status::print(&mut cluster, &args.flags, out)
}
