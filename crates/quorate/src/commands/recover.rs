//! `quorate recover` and `quorate restore`: their arguments, and the order of their steps.

mod application;
mod cleanup;
mod hosts;
mod report;
mod shell;

use std::io::{self, ErrorKind, IsTerminal as _, Read as _, Write};
use std::path::{Path, PathBuf};

use clap::Parser as _;
use clap::builder::{PossibleValue, PossibleValuesParser};
use quorate_admin::Connector;
use quorate_offline::recovery::file::PlanFile;
use quorate_offline::recovery::inputs::{self, Inputs};
use quorate_offline::recovery::inventory::{Directory, Inventory};
use quorate_offline::recovery::node::{self, Node};
use quorate_offline::recovery::plan::{self, Margins, PlanOptions};
use quorate_offline::recovery::risks::Kind;
use quorate_offline::recovery::{bundle, install, probe};
use quorate_offline::replay::backup::{self, Backup};
use quorate_server::Config;
use quorate_storage::RealFs;
use serde_json::{Value, json};

use self::hosts::HostArgs;
use self::report::{Origin, Report};
use crate::client::{self, Security};
use crate::failure::Failure;
use crate::progress::printer;
use crate::terminal::{note, say, say_lines};

/// The name of stdin or stdout in place of a file.
const STANDARD_STREAM: &str = "-";
const MAX_PLAN_BYTES: u64 = 4 << 30;

const EXIT_CODES: &str = "\
Exit codes:
  0  the dry run or the step is complete
  1  refused: invalid input, a leader responds, a risk is not accepted, or a host failed
  2  a node is running, or a directory cannot be used";

/// Rebuilds a quorum whose majority is lost for good, from the surviving directories.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = format!("\
Without --output, this is a dry run, which also works while the cluster runs.
  quorate recover --hosts hosts.txt --remote-shell ssh --voters 1@c1:9093,2@c2:9093,3@c3:9093
To recover, stop all brokers, then all controllers, and add --output FILE --execute.
Without a remote shell, use `inventory` on every node, then --source, then `install`.
The runbook is docs/operating/recover.md.

For a program that embeds the library, stop all nodes, and run this on one of them:
  quorate recover --directory DIR --voters 1@host1:7731 --execute

{EXIT_CODES}")
)]
pub(crate) struct Args {
    #[command(subcommand)]
    step: Option<Step>,
    /// Bundles from `quorate recover inventory --config`, or metadata log directories.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    #[arg(required_unless_present_any = ["hosts", "directory"])]
    source: Vec<PathBuf>,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    remote: HostArgs,
    #[command(flatten)]
    application: application::Args,
}

/// Plans a new quorum from a backup.
#[derive(Debug, clap::Args)]
#[command(after_help = format!("\
If any metadata log survives, even a broker's, `quorate recover` loses less.
Without --output, this is a dry run, which also works while the cluster runs.
  quorate restore --backup FILE --hosts hosts.txt --remote-shell ssh --voters 1@c1:9093
To restore, stop all brokers, then all controllers, and add --output FILE --execute.
The runbook is docs/operating/backup.md.

For a program that embeds the library, stop all nodes, and run this on one of them:
  quorate restore --backup FILE --directory DIR --voters 1@host1:7731 --execute

{EXIT_CODES}"))]
pub(crate) struct RestoreArgs {
    /// A file from `quorate backup`.
    #[arg(long, value_name = "FILE")]
    backup: PathBuf,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    remote: HostArgs,
    #[command(flatten)]
    application: application::Args,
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
    /// The topic id that a name keeps. `none` leaves out a topic that only the brokers have.
    #[arg(long, value_name = "NAME=ID")]
    topic: Vec<String>,
    /// Turn on tiered storage for these topics of the risk `tiered-topics`, because they had it.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    tiered: Vec<String>,
    /// Keep the partitions that these uninspected brokers have led offline until they return.
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    wait_for_broker: Vec<i32>,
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
    /// Writes a node's bundle: its metadata log and a list of its replicas.
    #[command(after_help = EXIT_CODES)]
    Inventory {
        /// Instead of a bundle, only list the replicas in these directories of a stopped broker.
        #[arg(value_name = "DIR", required_unless_present = "config")]
        directories: Vec<PathBuf>,
        /// The properties file of the controller or broker.
        #[arg(short, long, value_name = "FILE", conflicts_with = "directories")]
        config: Option<PathBuf>,
        /// Set a key, replacing its value in the file. Can be repeated.
        #[arg(long = "override", value_name = "KEY=VALUE", conflicts_with = "directories")]
        overrides: Vec<String>,
        /// The new file. A bundle contains the cluster's credentials; `-` writes it to stdout.
        #[arg(long, value_name = "FILE")]
        output: PathBuf,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows which plan a node has, and where its metadata log ends. The node may be running.
    #[command(after_help = EXIT_CODES)]
    Status {
        #[command(flatten)]
        config: super::config::Source,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Applies a plan to a stopped controller or broker. It is safe to repeat.
    #[command(after_help = EXIT_CODES)]
    Install {
        /// The file that `quorate recover` or `quorate restore` wrote, or `-` for stdin.
        #[arg(long, value_name = "FILE")]
        plan: PathBuf,
        #[command(flatten)]
        config: super::config::Source,
        /// Change the directory. Without this flag, the command is a dry run.
        #[arg(long)]
        execute: bool,
        /// The risks that you accept for a broker that the plan has not inspected.
        #[arg(long, value_name = "RISKS", value_delimiter = ',', value_parser = risk_parser())]
        accept: Vec<String>,
        /// Print the result as JSON.
        #[arg(long)]
        json: bool,
    },
    Cleanup(cleanup::Args),
    /// Checks a node's configuration against the plan on stdin, for a dry run with --hosts.
    #[command(hide = true)]
    Check(super::config::Source),
    /// Runs a step for --hosts. Its words are percent-encoded.
    #[command(hide = true)]
    Remote {
        #[arg(allow_hyphen_values = true, trailing_var_arg = true)]
        words: Vec<String>,
    },
}

#[derive(clap::Parser)]
#[command(no_binary_name = true)]
struct RemoteStep {
    #[command(subcommand)]
    step: Step,
}

/// Parses one entry of `--accept`. An empty entry accepts nothing.
fn risk_parser() -> PossibleValuesParser {
    let kinds = Kind::ALL.into_iter().map(|kind| PossibleValue::new(kind.name()));
    PossibleValuesParser::new(kinds.chain([PossibleValue::new("").hide(true)]))
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    match &args.step {
        Some(step) => run_step(step, out),
        None if args.application.is_chosen() => {
            application::run(&args.application, &args.plan, &args.remote, &args.source, None, out)
        }
        None => {
            application::refuse_directories(&args.source)?;
            Planner::new(&args.plan, &args.source, None)?.run(&args.remote, out)
        }
    }
}

pub(crate) fn restore(args: &RestoreArgs, out: &mut dyn Write) -> Result<(), Failure> {
    if args.application.is_chosen() || quorate_node::app::Backup::is_of_application(&args.backup) {
        let backup = Some(args.backup.as_path());
        return application::run(&args.application, &args.plan, &args.remote, &[], backup, out);
    }
    let backup = backup::read(&RealFs, &args.backup, &printer())?;
    Planner::new(&args.plan, &[], Some(backup))?.run(&args.remote, out)
}

fn run_step(step: &Step, out: &mut dyn Write) -> Result<(), Failure> {
    match step {
        Step::Inventory { config: Some(file), overrides, output, json, .. } => {
            let config = super::config::Source::new(file, overrides).load_for_recovery()?;
            write_bundle(&config, output, *json, out)
        }
        Step::Inventory { directories, output, json, .. } => {
            let kind = quorate_offline::ErrorKind::Invalid;
            directories.iter().try_for_each(|path| inputs::check_path(path, kind))?;
            let inventory = Inventory::read(&RealFs, directories, &printer())?;
            write_bytes(output, false, report::to_json(&inventory)?.as_bytes())?;
            let damage = inventory.directories.iter().flat_map(Directory::damage);
            damage.for_each(|damage| note(&format!("warning: {damage}")));
            report::inventory(&inventory, None, output, *json, out)
        }
        Step::Status { config, json } => {
            report::status(&Node::read(&config.load_for_recovery()?, &printer())?, *json, out)
        }
        Step::Install { plan, config, execute, accept, json } => {
            // Loading can restart this process, so it must come before stdin is read.
            let (config, plan) = (config.load_for_recovery()?, read_plan(plan)?);
            if let Err(error) = node::check_user(&config) {
                note(&format!("warning: {}", error.message));
            }
            if config.broker && !plan.can_compare_disks() {
                note(
                    "warning: this plan is from Quorate 0.1.1, so this disk is not compared with it",
                );
            }
            let done = install::run(&RealFs, &plan, &config, accept, *execute, &printer())?;
            let accepted = if *execute { done.risks.check_accepted(accept) } else { Ok(()) };
            let is_executed = *execute && accepted.is_ok();
            report::install(&plan.manifest, &config, &done, is_executed, *json, out)?;
            Ok(accepted?)
        }
        Step::Check(config) => {
            let config = config.load_for_recovery()?;
            node::check_user(&config)?;
            Ok(install::check_config(&RealFs, &read_plan(Path::new(STANDARD_STREAM))?, &config)?)
        }
        Step::Cleanup(args) => cleanup::run(args, out),
        Step::Remote { words } => {
            say(out, shell::GREETING)?;
            let words: Option<Vec<_>> = words.iter().map(|word| shell::decode(word)).collect();
            match words.map(RemoteStep::try_parse_from) {
                Some(Ok(RemoteStep { step })) if !matches!(step, Step::Remote { .. }) => {
                    // Nobody sees a warning here, or changes the owner afterwards.
                    if let Step::Install { config, .. } = &step {
                        node::check_user(&config.load_for_recovery()?)?;
                    }
                    run_step(&step, out)
                }
                _ => Err(Failure::new("this release does not know the requested step")
                    .next("use the same release of Quorate on every host")),
            }
        }
    }
}

fn write_bundle(
    config: &Config,
    path: &Path,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_piped = path == Path::new(STANDARD_STREAM);
    let (node, inventory) = match is_piped {
        true if io::stdout().is_terminal() => {
            return Err(Failure::new("a bundle has secrets, and stdout is a terminal")
                .next("name a file with --output, or use a remote shell without a terminal"));
        }
        true => bundle::write(config, out, &printer())?,
        false => write_file(path, false, |file| Ok(bundle::write(config, file, &printer())?))?,
    };
    let damage = inventory.directories.iter().flat_map(Directory::damage);
    let running =
        node.is_running.then(|| "the node is running, so this serves only a rehearsal".into());
    let warnings = node.warnings.iter().cloned().chain(damage).chain(running);
    warnings.for_each(|warning| note(&format!("warning: {warning}")));
    if is_piped { Ok(()) } else { report::inventory(&inventory, Some(&node), path, is_json, out) }
}

fn read_plan(path: &Path) -> Result<PlanFile, Failure> {
    if path != Path::new(STANDARD_STREAM) {
        return Ok(PlanFile::read(&RealFs, path)?);
    }
    let mut bytes = Vec::new();
    let read = io::stdin().take(MAX_PLAN_BYTES).read_to_end(&mut bytes);
    if read.map_err(|error| Failure::new(format!("cannot read stdin: {error}")))? == 0 {
        return Err(Failure::new("there is no plan on stdin")
            .next("a remote shell must pass stdin on: kubectl exec needs -i, and ssh no -n"));
    }
    Ok(PlanFile::decode(bytes.into(), Path::new("stdin"))?)
}

/// Everything from which a plan is made.
struct Planner<'a> {
    args: &'a PlanArgs,
    sources: &'a [PathBuf],
    inputs: Inputs,
    backup: Option<Backup>,
    connector: Connector,
}

impl<'a> Planner<'a> {
    fn new(
        args: &'a PlanArgs,
        sources: &'a [PathBuf],
        backup: Option<Backup>,
    ) -> Result<Self, Failure> {
        let connector = args.security.connector()?;
        Ok(Planner {
            args,
            sources,
            inputs: Inputs::open(sources, &args.broker_data)?,
            backup,
            connector,
        })
    }

    fn run(self, remote: &HostArgs, out: &mut dyn Write) -> Result<(), Failure> {
        if let Some(file) = &remote.hosts {
            return hosts::run(remote, file, self, out);
        }
        let (args, report) = (self.args, self.draft()?);
        let written = args.output.as_ref().map(|path| {
            report.plan.risks.check_accepted(&args.accept)?;
            write_bytes(path, false, &report.plan.file.encode()).map(|()| path.as_path())
        });
        let output = written.as_ref().and_then(|written| written.as_ref().ok().copied());
        match args.json {
            true => say_lines(out, &report::to_json(&report.json(output))?)?,
            false => report.print(output, out)?,
        }
        written.transpose().map(drop)
    }

    /// The options that a resumed run must repeat, because they have shaped its plan.
    fn choices(&self) -> Value {
        let PlanArgs { voters, listener, margin_factor, topic, wait_for_broker, .. } = self.args;
        let mut choices = json!({
            "backupCreatedMs": self.backup.as_ref().map(|backup| backup.header.created_ms),
            "paths": Vec::from_iter(self.sources.iter().chain(&self.args.broker_data).map(|it| it.to_string_lossy())),
            "voters": voters,
            "listener": listener,
            "marginFactor": margin_factor,
            "topic": topic,
            "waitForBroker": wait_for_broker,
        });
        // A plan of release 0.1.2 lacks this key, and can still be resumed.
        if !self.args.tiered.is_empty() {
            choices["tiered"] = json!(self.args.tiered);
        }
        choices
    }

    /// Makes the plan in memory. With --output, it fails at any sign of a running node.
    fn draft(self) -> Result<Report, Failure> {
        let Planner { args, inputs, backup, connector, .. } = self;
        let voters = plan::parse_voters(&args.voters)?;
        let (topics, wait_for) = (&plan::parse_topics(&args.topic)?, &args.wait_for_broker);
        let mut is_rehearsal = false;
        let mut unless_writing = |error: quorate_offline::Error| {
            if args.output.is_some() {
                return Err(error);
            }
            note(&format!("warning: {}; this can only be a rehearsal", error.message));
            is_rehearsal = true;
            Ok(())
        };
        if args.output.is_some() {
            inputs.check_stopped()?;
        }
        let (origin, mut base) = match backup {
            Some(it) => (Origin::BackupCreatedMs(it.header.created_ms), inputs.restore(it)),
            None => inputs.compare(&printer()).map(|(base, it)| (Origin::Comparison(it), base))?,
        };
        let listener = plan::listener(&base.replay, args.listener.as_deref())?;
        let mut endpoints = probe::recorded_endpoints(&base.replay, listener.as_str());
        endpoints.extend(voters.iter().map(|(_, endpoint)| endpoint.clone()));
        for entry in &args.bootstrap_controller {
            endpoints.push(client::endpoint(entry)?);
        }
        note("checking that no leader responds");
        let step = "a quorum with a leader needs no recovery; see `quorate quorum describe`";
        let probed = probe::check_no_leader(endpoints, connector, step);
        for running in probed.or_else(|error| unless_writing(error).map(|()| Vec::new()))? {
            let at = running.endpoint;
            note(&format!("warning: the controller at {at} is running; stop it, and use its log"));
            base.highest.cover(running.highest);
        }
        let directories = inputs.inventory(&printer())?.directories;
        inputs.check_stopped().or_else(unless_writing)?;
        for Directory { path, node_id, .. } in
            directories.iter().filter(|it| !it.has_read_checkpoints)
        {
            note(&format!(
                "warning: an older release has read {path} of broker {node_id}, and may have \
                 missed torn segments and tiered topics; take that inventory again"
            ));
        }
        let margins = Margins::times(args.margin_factor);
        let (voters, found) = (&voters, &directories);
        let options = PlanOptions {
            voters,
            listener,
            directories: found,
            margins,
            topics,
            wait_for,
            tiered: &args.tiered,
        };
        let plan = plan::build(base, &options)?;
        Ok(Report { plan, origin, directories, margins, is_rehearsal })
    }
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn write_bytes(path: &Path, replaces: bool, content: &[u8]) -> Result<(), Failure> {
    write_file(path, replaces, |file| file.write_all(content).map_err(|it| cannot_write(path, it)))
}

/// Creates a file atomically and durably, readable only by its owner. A plan is never replaced,
/// because some nodes may already have installed it.
fn write_file<T>(
    path: &Path,
    replaces: bool,
    fill: impl FnOnce(&mut dyn Write) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let failed = |error| cannot_write(path, error);
    let mut file = tempfile::NamedTempFile::new_in(parent(path)).map_err(failed)?;
    let result = fill(&mut file)?;
    file.as_file().sync_all().map_err(failed)?;
    let renamed = if replaces { file.persist(path) } else { file.persist_noclobber(path) };
    renamed.map_err(|it| failed(it.error))?;
    std::fs::File::open(parent(path)).and_then(|dir| dir.sync_all()).map_err(failed)?;
    Ok(result)
}

fn cannot_write(path: &Path, error: io::Error) -> Failure {
    match error.kind() {
        ErrorKind::AlreadyExists => Failure::new(format!("{} already exists", path.display()))
            .next("it may be from an earlier recovery or rehearsal; choose another --output"),
        _ => Failure::new(format!("cannot write {}: {error}", path.display())),
    }
}
