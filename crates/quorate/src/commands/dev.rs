//! `quorate dev`: a local cluster for experiments.
//!
//! The children are `quorate run` and Kafka, each with a directory and a configuration of its own.

mod broker;
mod brokers;
mod cluster;
mod escape;
mod kafka;
mod outage;
mod process;
mod producer;
mod screen;
mod snapshot;
mod table;
mod watch;

use std::ffi::OsString;
use std::fs;
use std::io::{self, BufRead as _, IsTerminal as _, Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::brokers::{ACTIONS, Action, Brokers, MAX_BROKERS};
use self::cluster::Cluster;
use self::kafka::Kafka;
use self::screen::{Key, Screen};
use self::snapshot::{Observer, Snapshot};
use crate::failure::{Exit, Failure};
use crate::say;
use crate::terminal::note;

/// Runs a local cluster, for development and for trying out failures.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Everything listens on 127.0.0.1, and ends with this command. Each controller serves a status page.
The active one appends 20 NoOp records per second, which brokers ignore. Without --brokers, no Java
is needed, and the output shows how to attach a broker yourself.

On a terminal, a live table takes keys: a controller's id kills (SIGKILL) or restarts it, and q
quits. With --brokers, k kills a broker, s starts it again, a adds one, and r rebalances. Each kill
reports the time to fence, and the producer's longest wait.

Otherwise, it prints a line every second and for each event, such as a broker's address and process
id. The line `ready` means that the brokers serve clients. A pipe on stdin can send the lines kill,
start, add and rebalance.

Examples:
  quorate dev --brokers 3
  quorate dev --brokers 3 --no-early-fencing    # the same with Kafka's timing
  quorate dev --dir ./quorum    # keep the data for the next run
  quorate dev --spares 2        # kill a voter, and watch a spare replace it
  quorate dev --json | jq .leaderId

Exit codes:
  0  stopped by q, SIGINT or SIGTERM
  1  the directory or the nodes could not be set up")]
pub(crate) struct Args {
    /// Also run this many Kafka brokers and a producer, from the jars in $KAFKA_HOME/libs.
    ///
    /// A directory keeps its brokers for later runs with this option.
    #[arg(long, value_name = "COUNT", default_value_t = 0, overrides_with = "brokers")]
    #[arg(value_parser = clap::value_parser!(u8).range(..=i64::from(MAX_BROKERS)))]
    brokers: u8,
    /// Fence a dead broker only when its session expires, as Kafka's controller does.
    #[arg(long)]
    no_early_fencing: bool,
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
    /// Run the command of --exec until this process exits.
    #[arg(long, hide = true)]
    child_of: Option<i32>,
    #[arg(long, hide = true, requires = "child_of", num_args = 1.., allow_hyphen_values = true)]
    exec: Vec<OsString>,
}

/// How often the nodes are asked.
const POLL: Duration = Duration::from_millis(200);
/// How often the metadata is read between a kill and its fencing.
const FENCING_POLL: Duration = Duration::from_millis(10);
/// The time in which brokers shut down cleanly, if their data is kept.
const BROKER_STOP: Duration = Duration::from_secs(15);
/// How often a line is printed where stdout is no terminal.
const LINE: Duration = Duration::from_secs(1);

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(parent) = args.child_of {
        return process::exec(parent, &args.exec);
    }
    let kafka = (args.brokers > 0).then(Kafka::find).transpose()?;
    let mut temporary = None;
    let dir = match &args.dir {
        Some(dir) => dir.as_path(),
        None => temporary.insert(temporary_dir()?).path(),
    };
    let release =
        if kafka.as_ref().is_some_and(|it| it.version.0 < 4) { "3.9" } else { cluster::RELEASE };
    let count = kafka.as_ref().map_or(0, |_| brokers::existing(dir).max(args.brokers.into()));
    let mut cluster = Cluster::prepare(dir, args.spares.into(), release, &settings(args, count))?;
    let mut brokers = kafka.map(|it| Brokers::prepare(it, &cluster, count)).transpose()?;
    let first = cluster.first_line(brokers.as_ref().map(Brokers::addresses).as_deref());
    say(out, if args.json { &first.json } else { &first.text })?;
    // The children die with the thread that starts them: all of this happens on the main thread.
    let runtime = super::run::runtime()?;
    let shown = runtime.block_on(show(args, &mut cluster, brokers.as_mut(), out));
    if let Some(brokers) = brokers.filter(|_| temporary.is_none()) {
        note("stopping the brokers");
        brokers.stop(BROKER_STOP);
    }
    cluster.stop();
    drop(temporary);
    shown
}

fn settings(args: &Args, brokers: usize) -> String {
    let mut lines = String::new();
    if brokers > 0 {
        // A restarted broker soon leads again, so that the next kill has the same effect.
        lines += "leader.imbalance.check.interval.seconds=5\n";
        lines += &format!("default.replication.factor={}\n", brokers.min(3));
    }
    if args.no_early_fencing {
        lines += "quorate.broker.early.fencing.enable=false\n";
    }
    lines
}

/// Also creates the file's directory.
fn write(file: &Path, text: &str) -> Result<(), Failure> {
    file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text)).map_err(
        |error| {
            Failure::new(format!("cannot write {}: {error}", file.display()))
                .next("specify a writable directory with --dir")
        },
    )
}

/// Reads the names of actions from stdin.
fn read_actions() -> Receiver<Action> {
    let (sender, actions) = sync_channel(1);
    std::thread::spawn(move || {
        let mut line = String::new();
        while io::stdin().lock().take(1024).read_line(&mut line).is_ok_and(|it| it > 0) {
            match ACTIONS.iter().find(|(name, _)| *name == line.trim()) {
                Some((_, action)) => _ = sender.send(*action),
                None => note("warning: stdin takes the lines kill, start, add and rebalance"),
            }
            line.clear();
        }
    });
    actions
}

fn temporary_dir() -> Result<tempfile::TempDir, Failure> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o770);
    tempfile::Builder::new().prefix("quorate-dev-").permissions(mode).tempdir().map_err(|error| {
        Failure::new(format!("cannot create a temporary directory: {error}"))
            .next("specify a directory with --dir")
    })
}

async fn show(
    args: &Args,
    cluster: &mut Cluster,
    mut brokers: Option<&mut Brokers>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let internal = |error: io::Error| {
        Failure::new(format!("cannot catch signals: {error}")).exit(Exit::Internal)
    };
    let mut terminate = signal(SignalKind::terminate()).map_err(internal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(internal)?;
    let mut hang_up = signal(SignalKind::hangup()).map_err(internal)?;
    let mut exits = signal(SignalKind::child()).map_err(internal)?;
    cluster.start_all()?;
    let instructions = cluster.instructions(brokers.is_some());
    let actions = (brokers.is_some() && !io::stdin().is_terminal()).then(read_actions);
    let live = io::stdout().is_terminal() && io::stdin().is_terminal() && !args.json;
    let mut screen = if live { Some(Screen::open(instructions.clone())?) } else { None };
    if !live && !args.json {
        crate::terminal::say_lines(out, &instructions)?;
    }
    let mut observer = Observer::new();
    let mut ticks = interval(POLL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut printed: Option<(Instant, Option<(i32, i32)>)> = None;
    loop {
        let is_timing = brokers.as_ref().is_some_and(|it| it.awaits_fencing());
        let is_due = tokio::select! {
            _ = ticks.tick() => true,
            _ = exits.recv() => false,
            () = sleep(FENCING_POLL), if is_timing => false,
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
            _ = hang_up.recv() => return Ok(()),
        };
        brokers.iter_mut().try_for_each(|it| it.poll(cluster))?;
        if !is_due {
            continue;
        }
        let status = brokers.as_ref().map(|it| it.status());
        let snapshot = Snapshot { brokers: status, ..observer.look(cluster).await };
        let events = Vec::from_iter(brokers.iter_mut().flat_map(|it| it.events.drain(..)));
        let mut action = actions.as_ref().and_then(|it| it.try_recv().ok());
        match &mut screen {
            Some(screen) => {
                screen.events.extend(events);
                screen.draw(&snapshot)?;
                match screen.key()? {
                    Some(Key::Quit) => return Ok(()),
                    Some(Key::Node(index)) => cluster.toggle(index)?,
                    Some(Key::Brokers(it)) => action = Some(it),
                    None => {}
                }
            }
            None => {
                for event in &events {
                    if args.json { note(event) } else { say(out, event)? }
                }
                let leader = snapshot.leader;
                let due =
                    printed.is_none_or(|(when, shown)| when.elapsed() >= LINE || shown != leader);
                if due {
                    print(args, &snapshot, printed.and_then(|(_, shown)| shown), out)?;
                    printed = Some((Instant::now(), leader));
                }
            }
        }
        if let Some((brokers, action)) = brokers.as_mut().zip(action) {
            brokers.act(action, cluster)?;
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
