//! `quorate recover` and `quorate restore`: their arguments, and the order of their steps.

mod report;

use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::builder::{PossibleValue, PossibleValuesParser};
use quorate_offline::recovery::file::PlanFile;
use quorate_offline::recovery::inventory::{Directory, Inventory};
use quorate_offline::recovery::plan::{self, Margins, PlanOptions};
use quorate_offline::recovery::risks::Kind;
use quorate_offline::recovery::{Base, install, probe, sources};
use quorate_offline::replay::backup;
use quorate_storage::{LOG_DIR, RealFs};

use self::report::{Origin, Report};
use crate::client::{self, Security};
use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::note;

const EXIT_CODES: &str = "\
Exit codes:
  0  the dry run or the step is complete
  1  refused: invalid input, a leader responds, or a risk is not accepted
  2  a directory is locked by a running process, or cannot be used";

/// Rebuilds a quorum whose majority is lost for good, from the surviving directories.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = format!("\
Stop all brokers first, then all controllers. Without --output, this is a dry run.
  quorate recover --source /var/lib/quorate broker-101-metadata \\
    --broker-data broker-101.json --voters 1@c1:9093,2@c2:9093,3@c3:9093
Add --output and --accept to write the plan. Then, on every controller and broker:
  quorate recover install --plan FILE --config FILE --execute
The runbook is docs/operating/recover.md.

{EXIT_CODES}")
)]
pub(crate) struct Args {
    #[command(subcommand)]
    step: Option<Step>,
    /// Metadata log directories of controllers and brokers, or copies of them.
    #[arg(long, value_name = "DIR", num_args = 1.., required = true)]
    source: Vec<PathBuf>,
    #[command(flatten)]
    plan: PlanArgs,
}

/// Plans a new quorum from a backup.
#[derive(Debug, clap::Args)]
#[command(after_help = format!("\
If any metadata log survives, even a broker's, `quorate recover` loses less.
Stop all brokers first, then all controllers. Without --output, this is a dry run.
  quorate restore --backup FILE --broker-data broker-101.json --voters 1@c1:9093
Add --output and --accept to write the plan. Then, on every controller and broker:
  quorate recover install --plan FILE --config FILE --execute

{EXIT_CODES}"))]
pub(crate) struct RestoreArgs {
    /// A file from `quorate backup`.
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    plan: PlanArgs,
}

// The options that `recover` and `restore` share.
#[derive(Debug, clap::Args)]
struct PlanArgs {
    /// The new voters, as ID@HOST:PORT. Old ids and addresses can be reused.
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    voters: Vec<String>,
    /// The brokers' data directories, or files from `quorate recover inventory`.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    broker_data: Vec<PathBuf>,
    /// Write the plan to this new file. It contains the cluster's credentials.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The risks that you accept, as the dry run names them.
    #[arg(long, value_name = "RISKS", value_delimiter = ',', value_parser = risk_parser())]
    accept: Vec<String>,
    /// The first of the new voters' controller.listener.names [default: as in the old quorum]
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    /// Further addresses at which an old leader could be running.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    bootstrap_controller: Vec<String>,
    /// Multiply the margins by which offsets, epochs and producer ids advance.
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    margin_factor: u8,
    #[command(flatten)]
    security: Security,
    /// Print the result as JSON, with complete lists.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Subcommand)]
enum Step {
    /// Lists the replicas of a stopped broker in a file for --broker-data.
    #[command(after_help = EXIT_CODES)]
    Inventory {
        /// All directories in the broker's log.dirs, and its metadata.log.dir.
        #[arg(value_name = "DIR", required = true)]
        directories: Vec<PathBuf>,
        /// The new file.
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Applies a plan to a stopped controller or broker. It is safe to repeat.
    #[command(after_help = EXIT_CODES)]
    Install {
        /// The file that `quorate recover` or `quorate restore` wrote.
        #[arg(long, value_name = "FILE")]
        plan: PathBuf,
        #[command(flatten)]
        config: super::config::Source,
        /// Change the directory. Without this flag, the command is a dry run.
        #[arg(long)]
        execute: bool,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
}

/// Parses one entry of `--accept`. An empty entry accepts nothing.
fn risk_parser() -> PossibleValuesParser {
    let kinds = Kind::ALL.into_iter().map(|kind| PossibleValue::new(kind.name()));
    PossibleValuesParser::new(kinds.chain([PossibleValue::new("").hide(true)]))
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    match &args.step {
        Some(Step::Inventory { directories, output, json }) => {
            let inventory = Inventory::read(&RealFs, directories, &printer())?;
            write_new(output, &report::to_json(&inventory)?.into_bytes())?;
            let damage = inventory.directories.iter().flat_map(Directory::damage);
            damage.for_each(|damage| note(&format!("warning: {damage}")));
            report::inventory(&inventory, output, *json, out)
        }
        Some(Step::Install { plan, config, execute, json }) => {
            let (plan, config) = (PlanFile::read(&RealFs, plan)?, config.load()?);
            let action = install::run(&RealFs, &plan, &config, *execute, &printer())?;
            report::install(&plan.manifest, &config, action, *execute, *json, out)
        }
        None => {
            let mut paths = args.source.clone();
            let brokers = args.plan.broker_data.iter().filter(|dir| dir.join(LOG_DIR).is_dir());
            paths.extend(brokers.filter(|dir| !args.source.contains(dir)).cloned());
            let (base, comparison) = sources::compare(&RealFs, &paths, &printer())?;
            plan(&args.plan, base, Origin::Comparison(comparison), out)
        }
    }
}

pub(crate) fn restore(args: &RestoreArgs, out: &mut dyn Write) -> Result<(), Failure> {
    let backup = backup::read(&RealFs, &args.backup, &printer())?;
    let origin = Origin::BackupCreatedMs(backup.header.created_ms);
    plan(&args.plan, backup.into(), origin, out)
}

fn plan(
    args: &PlanArgs,
    mut base: Base,
    origin: Origin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let voters = plan::parse_voters(&args.voters)?;
    let listener = plan::listener(&base.replay, args.listener.as_deref())?;
    let mut endpoints = probe::recorded_endpoints(&base.replay, listener.as_str());
    endpoints.extend(voters.iter().map(|(_, endpoint)| endpoint.clone()));
    for entry in &args.bootstrap_controller {
        endpoints.push(client::endpoint(entry)?);
    }
    note("checking that no leader responds");
    let step = "a quorum with a leader needs no recovery; see `quorate quorum describe`";
    for running in probe::check_no_leader(endpoints, args.security.connector()?, step)? {
        let at = running.endpoint;
        note(&format!("warning: the controller at {at} is running; stop it, and use its log"));
        base.highest.cover(running.highest);
    }
    let directories = &Inventory::read(&RealFs, &args.broker_data, &printer())?.directories;
    let margins = Margins::times(args.margin_factor);
    let plan = plan::build(base, &PlanOptions { voters: &voters, listener, directories, margins })?;
    let written = args.output.as_ref().map(|path| {
        plan.risks.check_accepted(&args.accept)?;
        write_new(path, &plan.file.encode()).map(|()| path.as_path())
    });
    let output = written.as_ref().and_then(|written| written.as_ref().ok().copied());
    Report { plan: &plan, origin, directories, margins, output }.print(args.json, out)?;
    written.transpose().map(drop)
}

/// Creates a file atomically and durably, readable only by its owner. It never replaces a
/// file: some nodes may already have installed that plan.
fn write_new(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written = tempfile::NamedTempFile::new_in(dir).and_then(|mut file| {
        file.write_all(content)?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        std::fs::File::open(dir)?.sync_all()
    });
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::new(format!("{} already exists", path.display()))
            .next("it may be from an earlier recovery or rehearsal; choose another --output"),
        _ => Failure::new(format!("cannot write {}: {error}", path.display())),
    })
}
