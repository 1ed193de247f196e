//! `quorate run`: a controller, from its configuration until it is told to stop.

mod activation;
mod logging;
mod metadata;

use std::path::PathBuf;

use quorate_node::{Directory, Node, StartError, StopReason};
use quorate_server::{Config, Workload, start_workload};
use quorate_storage::fs::FileSystem;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

use self::activation::FirstRecords;
use self::metadata::MetadataLog;
use crate::failure::{Exit, Failure};
use crate::features::LATEST_PRODUCTION;

/// Runs a controller until SIGTERM or SIGINT.
///
/// The directory must have been formatted, by `quorate format` or by Kafka. The log goes to stderr; a node
/// that becomes leader logs a line with `leader epoch=N`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate run --config controller.properties
  quorate run -c controller.properties --log debug --log-format json
  quorate run -c controller.properties --workload inflight=64,size=256,seconds=3,warmup=1

Exit codes:
  0  stopped by SIGTERM or SIGINT, after it handed its leadership over
  1  wrong arguments or configuration, or a listener's address is in use
  2  the directory was refused: not formatted, another node's, in use by a process, or damaged beyond use
  3  a write or a sync failed while it ran: it promised nothing from then on; look at the disk
  4  an internal error: please report it")]
pub(crate) struct Args {
    /// The node's configuration: a controller.properties of Kafka.
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// What to log: error, warn, info, debug, trace, or filters such as info,quorate_node=debug.
    #[arg(long, value_name = "LEVEL", env = "QUORATE_LOG", default_value = "info")]
    log: String,
    /// How log lines look.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: logging::Format,
    /// For tests: while this node leads it appends records itself, inflight=N,size=BYTES,rate=PER-SECOND,
    /// and prints `ack ID OFFSET EPOCH`, `notappended ID REASON` or `unknown ID OFFSET EPOCH` of each. With keys=N
    /// they are configurations under N names in turn, which snapshots keep the last of, instead of nothing at all.
    ///
    /// With seconds=S it measures instead, once: it appends for warmup=S, prints `begins`, goes on for S seconds, prints
    /// `ends`, and then a line of JSON: records committed, latencies in microseconds, syncs, and what failed. Without a
    /// rate, inflight=N records are always on their way (1 unless told), and as many as have committed go into one
    /// append of at most batch=N records (a MiB of them unless told). At a rate a record's latency counts from when it
    /// was due, and inflight=N (100,000 unless told) is only a bound.
    #[arg(long, value_name = "SPEC")]
    workload: Option<Workload>,
    /// Die when this process is gone; for `quorate dev`.
    #[arg(long, value_name = "PID", hide = true)]
    die_with_parent: Option<i32>,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    if let Some(parent) = args.die_with_parent {
        die_with(parent)?;
    }
    let config = Config::load(&args.config)?;
    config.check_can_run()?;
    logging::start(&args.log, args.log_format)?;
    for warning in &config.warnings {
        warn!("{warning}");
    }
    // One thread: all the work is done by the node's own. Signals are caught before the node starts, so
    // that it never dies half-way.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime =
        runtime.map_err(|error| internal(format!("cannot start the runtime: {error}")))?;
    let stopped = runtime.block_on(serve(args, &config))?;
    match stopped {
        StopReason::ShutDown => {
            info!("stopped");
            Ok(())
        }
        StopReason::StorageFailed(error) => Err(Failure::new(error.to_string())
            .exit(Exit::Storage)
            .next("the node promised nothing from then on; repair the disk, then start it again")),
        StopReason::Died => Err(internal("the node died; the log has the reason".to_owned())),
    }
}

async fn serve(args: &Args, config: &Config) -> Result<StopReason, Failure> {
    let catch =
        |kind| signal(kind).map_err(|error| internal(format!("cannot catch signals: {error}")));
    let mut stop_signals = (catch(SignalKind::terminate())?, catch(SignalKind::interrupt())?);
    let options = config.storage_options();
    let directory = Directory::open(disk(), options)
        .map_err(|error| Failure::new(error.to_string()).exit(Exit::Directory))?;
    for note in directory.notes() {
        warn!("{note}");
    }
    let node_config = config.node_config(directory.id())?;
    info!(node = config.node.0, directory = %directory.id(), cluster = directory.cluster_id(), "starting");
    let beginning = first_records(&directory, config)?;
    let state_machine = MetadataLog::new(beginning, config.min_insync_replicas);
    let activations = state_machine.activations();
    // Room for what goes before the first record.
    let max_batch_bytes = node_config.core.max_batch_bytes / 2;
    let node = Node::start(directory, node_config, state_machine).map_err(start_failure)?;
    info!(node = config.node.0, "started");
    let active = activation::start(node.handle().clone(), activations, max_batch_bytes);
    let work = args
        .workload
        .map(|workload| start_workload(workload, config.node, node.handle().clone(), active));
    let work = work.transpose()?;
    let reason = tokio::select! {
        name = first(&mut stop_signals) => {
            info!(signal = name, "stopping");
            node.shutdown().await
        }
        reason = node.stopped() => reason,
    };
    if let Some(work) = work {
        work.finish().await;
    }
    Ok(reason)
}

/// What a log without a `metadata.version` begins with if the directory does not say, as in Kafka. None once the log has
/// records: it has begun with something else.
fn first_records<F: FileSystem>(
    directory: &Directory<F>,
    config: &Config,
) -> Result<Option<FirstRecords>, Failure> {
    if directory.has_data_records() {
        return Ok(None);
    }
    let records = directory.bootstrap_records();
    let first = match records.is_empty() {
        true => FirstRecords::of(LATEST_PRODUCTION),
        false => FirstRecords::new(records, config.min_insync_replicas),
    };
    first.map(Some).map_err(|reason| {
        Failure::new(format!(
            "{}: what this directory was formatted with is of no use: {reason}",
            config.metadata_dir.display()
        ))
        .exit(Exit::Directory)
        .next("the log has nothing yet, so nothing is lost: format an empty directory with `quorate format`")
    })
}

async fn first(signals: &mut (Signal, Signal)) -> &'static str {
    tokio::select! {
        _ = signals.0.recv() => "SIGTERM",
        _ = signals.1.recv() => "SIGINT",
    }
}

/// The disk of this machine.
#[cfg(not(feature = "power-cut"))]
fn disk() -> quorate_storage::RealFs {
    quorate_storage::RealFs
}

/// A disk that loses at SIGKILL what was not synced: a test build.
#[cfg(feature = "power-cut")]
fn disk() -> quorate_storage::power_cut::PowerCutFs {
    warn!("this is a test build: what is not synced is lost when this process is killed");
    quorate_storage::power_cut::PowerCutFs::from_env()
}

fn start_failure(error: StartError) -> Failure {
    use quorate_core::StartError as Replica;
    let exit = match &error {
        StartError::Listen { .. } => Exit::Refused,
        StartError::Replica(Replica::NoPeers | Replica::NotAStaticVoter(_)) => Exit::Refused,
        StartError::Replica(_) | StartError::OtherNode { .. } | StartError::Storage(_) => {
            Exit::Directory
        }
        StartError::Thread(_) => Exit::Internal,
    };
    Failure::new(error.to_string()).exit(exit)
}

fn internal(message: String) -> Failure {
    Failure::new(message).exit(Exit::Internal)
}

/// Has the kernel kill this process when its parent is gone; at once if it is gone already.
fn die_with(parent: i32) -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| internal(format!("cannot bind this process to its parent: {error}")))?;
    let now = getppid().map(|pid| pid.as_raw_nonzero().get());
    match now == Some(parent) {
        true => Ok(()),
        false => Err(internal(format!("process {parent}, which started this node, is gone"))),
    }
}
