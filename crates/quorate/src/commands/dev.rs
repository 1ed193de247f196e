//! `quorate dev`: a local quorum of three processes for experiments.
//!
//! The children are `quorate run`, each with a directory and a configuration of its own. They end with this
//! process, however it ends.

mod broker;
mod cluster;
mod escape;
mod screen;
mod snapshot;
mod table;

use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::cluster::Cluster;
use self::screen::{Key, Screen};
use self::snapshot::{Observer, Snapshot};
use crate::failure::{Exit, Failure};
use crate::say;

/// Runs three local controllers and shows how to attach a Kafka broker.
///
/// Use it for development and for trying out failover.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Writes a broker.properties for Apache Kafka 4.0 or later, and prints the commands that start the
broker. The broker uses port 9092 if it is free. The active controller appends 20 NoOp records
per second, which brokers ignore. Each node serves a status page and metrics on a free port of
127.0.0.1, at the URLs in the output.

On a terminal, shows a live table: press a node's id to kill (SIGKILL) or restart it, and q
to quit. Otherwise, prints a line every second and at each leader change.

Examples:
  quorate dev
  quorate dev --dir ./quorum    # keep the data for the next run
  quorate dev --spares 2        # kill a voter, and watch a spare replace it
  quorate dev --json | jq .leaderId

To inspect the running quorum, use an address from the output:
  quorate quorum describe --bootstrap-controller HOST:PORT

Exit codes:
  0  stopped by q, SIGINT or SIGTERM
  1  the directory or the nodes could not be set up")]
pub(crate) struct Args {
    /// The data directory, created if needed and kept on exit [default: a temporary directory].
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Print one JSON object per line, even on a terminal.
    #[arg(long)]
    json: bool,
    /// Also run this many spares. One replaces a voter that has been down for five seconds.
    ///
    /// A directory keeps its spares for later runs.
    #[arg(long, value_name = "COUNT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(..=6))]
    spares: u8,
}

/// How often the nodes are asked.
const POLL: Duration = Duration::from_millis(200);
/// How often a line is printed where stdout is no terminal.
const LINE: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let mut temporary = None;
    let dir = match &args.dir {
        Some(dir) => dir.as_path(),
        None => temporary.insert(temporary_dir()?).path(),
    };
    let mut cluster = Cluster::prepare(dir, args.spares.into())?;
    let first = cluster.first_line();
    say(out, if args.json { &first.json } else { &first.text })?;
    // The children die with the thread that starts them: all of this happens on the main thread.
    let runtime = super::run::runtime()?;
    let shown = runtime.block_on(show(args, &mut cluster, out));
    cluster.stop();
    drop(temporary);
    shown
}

fn temporary_dir() -> Result<tempfile::TempDir, Failure> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o770);
    tempfile::Builder::new().prefix("quorate-dev-").permissions(mode).tempdir().map_err(|error| {
        Failure::new(format!("cannot create a temporary directory: {error}"))
            .next("specify a directory with --dir")
    })
}

async fn show(args: &Args, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    let internal = |error: io::Error| {
        Failure::new(format!("cannot catch signals: {error}")).exit(Exit::Internal)
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(internal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(internal)?;
    let mut hang_up = signal(SignalKind::hangup()).map_err(internal)?;
    cluster.start_all()?;
    let live = io::stdout().is_terminal() && io::stdin().is_terminal() && !args.json;
    let mut screen = if live { Some(Screen::open(cluster.instructions())?) } else { None };
    if !live && !args.json {
        crate::terminal::say_lines(out, &cluster.instructions())?;
    }
    let mut observer = Observer::new();
    let mut ticks = interval(POLL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut printed: Option<(Instant, Option<(i32, i32)>)> = None;
    loop {
        let stop = tokio::select! {
            _ = ticks.tick() => false,
            _ = terminate.recv() => true,
            _ = interrupt.recv() => true,
            _ = hang_up.recv() => true,
        };
        if stop {
            return Ok(());
        }
        let snapshot = observer.look(cluster).await;
        match &mut screen {
            Some(screen) => {
                screen.draw(&snapshot)?;
                match screen.key()? {
                    Some(Key::Quit) => return Ok(()),
                    Some(Key::Node(index)) => cluster.toggle(index)?,
                    None => {}
                }
            }
            None => {
                let leader = snapshot.leader;
                let due =
                    printed.is_none_or(|(when, shown)| when.elapsed() >= LINE || shown != leader);
                if due {
                    print(args, &snapshot, printed.and_then(|(_, shown)| shown), out)?;
                    printed = Some((Instant::now(), leader));
                }
            }
        }
    }
}

fn print(
    args: &Args,
    snapshot: &Snapshot,
    shown: Option<(i32, i32)>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if args.json {
        return say(out, &serde_json::to_string(&snapshot.json()).unwrap_or_default());
    }
    if let Some((leader, epoch)) = snapshot.leader
        && shown != snapshot.leader
    {
        let after = snapshot.last_leaderless.as_secs_f64();
        say(out, &format!("leader node={leader} epoch={epoch} leaderless={after:.1}s"))?;
    }
    say(out, &snapshot.line())
}
