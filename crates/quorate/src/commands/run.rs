//! `quorate run`: a controller, from its configuration until it is told to stop.

pub(crate) mod empty_voter;
mod levels;
mod logging;
mod queue;
mod repeats;
pub(crate) mod signals;
mod state_dump;
mod workload;

use std::path::PathBuf;

use quorate_node::raw::StopReason;
use quorate_server::process::{BRIDGE_VARIABLE, bridge_jar};
use quorate_server::{Config, Server};
use tracing::{info, warn};

use self::workload::Workload;

pub(crate) use self::levels::ALWAYS;
use self::levels::Levels;
pub(crate) use self::state_dump::Started;
use crate::failure::{Exit, Failure};
use crate::log_file::LogFile;
use crate::{counts, memory};

/// Runs a controller until SIGTERM, SIGINT or SIGHUP.
///
/// The directory must have been formatted by `quorate format` or by Kafka. Logs go to stderr; if it
/// is blocked, lines are dropped and counted. A new leader logs `leader epoch=N`. SIGQUIT logs
/// the node's state.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  quorate run --config controller.properties
  quorate run -c controller.properties --log debug --log-format json

Kafka brokers find the quorum through controller.quorum.bootstrap.servers.
TLS and SASL use Kafka's settings. Java plug-ins are refused; StandardAuthorizer
is built in. `quorate config check` validates a configuration without starting.

Exit codes:
  0  stopped by SIGTERM, SIGINT or SIGHUP (a leader first tries to hand over)
  1  invalid arguments or configuration, an address in use, or an unsupported feature level
  2  the directory is unformatted, belongs to another node, is in use or is corrupt
  3  storage failed while running; nothing was acknowledged after the failure
  4  internal error; please report it")]
pub(crate) struct Args {
    #[command(flatten)]
    source: super::config::Source,
    /// Log level: error, warn, info, debug, trace, or filters such as info,quorate_node=debug.
    #[arg(long, value_name = "LEVEL", env = "QUORATE_LOG", default_value = "info")]
    log: String,
    /// Log format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    log_format: logging::Format,
    /// Append test records to the real metadata log. Never use this in production.
    ///
    /// SPEC is inflight=N,size=BYTES,rate=PER-SECOND. While this node is the active
    /// controller it appends NoOp records, and prints `ack ID OFFSET EPOCH`,
    /// `notappended ID REASON` or `unknown ID OFFSET EPOCH` for each. With keys=N it
    /// appends config records for N keys in turn; snapshots keep the last of each.
    ///
    /// With seconds=S it measures once instead: it appends for warmup=S, prints
    /// `begins`, continues for S seconds, and prints `ends` and a line of JSON with
    /// the records committed, latencies in microseconds, syncs and failures.
    /// Without a rate, inflight=N records (default 1) are always in flight, in
    /// appends of at most batch=N records (default 1 MiB). With a rate, latency counts
    /// from when a record was due, and inflight=N (default 100,000) is only a limit.
    ///
    /// Example: --workload inflight=64,size=256,seconds=3,warmup=1
    #[arg(long, value_name = "SPEC", help_heading = "Testing", verbatim_doc_comment)]
    workload: Option<Workload>,
    /// Exit when this process exits.
    #[arg(long, value_name = "PID", hide = true)]
    die_with_parent: Option<i32>,
    /// Keep the broker and partition counts in this file; for `quorate dev`.
    #[arg(long, value_name = "FILE", hide = true)]
    counts_file: Option<PathBuf>,
}

impl Args {
    /// Loads a configuration with which a node can run.
    pub(crate) fn load(&self) -> Result<Config, Failure> {
        let config = self.source.load()?;
        config.check_can_run()?;
        Ok(config)
    }
}

/// The parts of the process that exist before the node, and that the node connects to.
pub(crate) struct Context {
    levels: Levels,
    pub(crate) started: Started,
}

pub(crate) fn run(args: &Args) -> Result<(), Failure> {
    signals::survive_as_a_jvm();
    if let Some(parent) = args.die_with_parent {
        die_with(parent)?;
    }
    with_log(args, None, |context| {
        let config = args.load()?;
        if matches!(bridge_jar(), Ok(Some(_))) {
            warn!(
                "{BRIDGE_VARIABLE} has an effect only under the launcher, so no JMX port or Java \
                 agent is served"
            );
        }
        run_node(args, &config, context, || ())
    })
}

/// Starts the log and the response to SIGQUIT, and logs the failure of `work`.
pub(crate) fn with_log(
    args: &Args,
    file: Option<LogFile>,
    work: impl FnOnce(Context) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (log, levels) = logging::Log::start(&args.log, args.log_format, file)?;
    let started = Started::default();
    log.finish(state_dump::start(started.clone()).and_then(|()| work(Context { levels, started })))
}

/// Runs the node until it stops. Calls `on_start` once its listeners are open.
pub(crate) fn run_node(
    args: &Args,
    config: &Config,
    context: Context,
    on_start: impl FnOnce(),
) -> Result<(), Failure> {
    for warning in &config.warnings {
        warn!("{warning}");
    }
    // The node has its own threads. This one only waits for signals.
    let runtime = runtime()?;
    let stopped = runtime.block_on(serve(args, config, context, on_start))?;
    match stopped {
        StopReason::ShutDown => {
            info!("stopped");
            Ok(())
        }
        StopReason::StorageFailed(error) => {
            Err(Failure::new(error.to_string()).exit(Exit::Storage).next(
                "nothing was acknowledged after this failure; fix the cause, then restart the node",
            ))
        }
        StopReason::Died => {
            Err(internal("the node stopped unexpectedly; see the log above".to_owned()))
        }
    }
}

/// Runs no node, until a signal would stop one. Process 1 of a container has no default handlers.
pub(super) fn idle() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let wait = async {
        let mut stop_signals = signals::StopSignals::install()?;
        crate::terminal::note("The configuration is written. With --idle, the node stays stopped.");
        Ok(stop_signals.next().await)
    };
    let stopped = runtime.and_then(|runtime| runtime.block_on(wait));
    stopped.map(drop).map_err(|error| internal(format!("cannot wait for a signal: {error}")))
}

async fn serve(
    args: &Args,
    config: &Config,
    context: Context,
    on_start: impl FnOnce(),
) -> Result<StopReason, Failure> {
    let mut stop_signals = signals::StopSignals::install()
        .map_err(|error| internal(format!("cannot install signal handlers: {error}")))?;
    let server = Server::start_with_loggers(config, disk(), Some(Box::new(context.levels)))?;
    context.started.get_or_init(|| server.inspector());
    on_start();
    tokio::spawn(memory::resume_huge_pages(server.statistics()));
    if let Some(file) = &args.counts_file {
        tokio::spawn(counts::publish(file.clone(), server.statistics()));
    }
    let work =
        args.workload.map(|workload| workload::drive::start(workload, &server)).transpose()?;
    let node = server.node();
    let reason = tokio::select! {
        name = stop_signals.next() => {
            info!(signal = name, "stopping");
            Ok(node.shutdown().await)
        }
        Some(error) = server.unsupported_level() => match node.shutdown().await {
            StopReason::ShutDown => Err(error.into()),
            failure => Ok(failure),
        },
        reason = node.stopped() => Ok(reason),
    };
    if let Some(work) = work {
        work.finish().await;
    }
    reason
}

/// The disk of this machine.
#[cfg(not(feature = "power-cut"))]
fn disk() -> quorate_storage::RealFs {
    quorate_storage::RealFs
}

/// A disk that loses at SIGKILL what was not synced: a test build.
#[cfg(feature = "power-cut")]
fn disk() -> quorate_storage::power_cut::PowerCutFs {
    warn!("this is a test build: unsynced writes are lost when the process is killed");
    quorate_storage::power_cut::PowerCutFs::from_env()
}

fn internal(message: String) -> Failure {
    Failure::new(message).exit(Exit::Internal)
}

/// Has the kernel kill this process when its parent is gone; at once if it is gone already.
pub(super) fn die_with(parent: i32) -> Result<(), Failure> {
    use rustix::process::{Signal, getppid, set_parent_process_death_signal};
    set_parent_process_death_signal(Some(Signal::KILL))
        .map_err(|error| internal(format!("cannot set the parent death signal: {error}")))?;
    let now = getppid().map(|pid| pid.as_raw_nonzero().get());
    match now == Some(parent) {
        true => Ok(()),
        false => Err(internal(format!("process {parent}, which started this node, has exited"))),
    }
}

/// Starts a runtime that runs its tasks on the calling thread.
pub(super) fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| internal(format!("cannot start the runtime: {error}")))
}
