//! A node, and what it is told on stdin: one command a line, one line of JSON in answer.
//!
//! | command | does |
//! |---|---|
//! | `describe` | tells what the node has, and what it is at |
//! | `fill SEED RECORDS` | has all nodes take so many records for their state |
//! | `rate PER-SECOND BYTES` | appends at a rate, and one record at a time beside that, until `stop` |
//! | `bulk RECORDS BYTES` | appends so many as fast as it goes |
//! | `stop` | ends `rate` or `bulk`, and waits for all that was appended |
//! | `window` | latencies since the last `window` |
//! | `snapshot` | has a snapshot made; `describe` tells how that went |
//!
//! SIGTERM has it hand over and end.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use quorate_core::message::KRaftVersion;
use quorate_core::voters::{Voter, VoterSet};
use quorate_core::{Endpoint, Endpoints, ListenerName, NodeId};
use quorate_node::{
    Directory, Handle, LeaderToken, Node, NodeConfig, Outcome, Retention, SnapshotTriggers,
};
use quorate_storage::{Options, RealFs, RollLimits};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::Run;
use crate::load::Writer;
use crate::state::{State, fill};

const HOST: &str = "127.0.0.1";
const LISTENER: &str = "CONTROLLER";

/// Runs until told to quit, or nobody is there any more to tell anything.
pub(crate) fn run(args: &Run) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(serve(args))
}

async fn serve(args: &Run) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let limits = RollLimits { segment_bytes: args.segment_bytes, ..RollLimits::default() };
    let options = Options { dir: args.dir.clone(), node: NodeId(args.node), limits };
    let directory = Directory::open(RealFs, options)?;
    let config = config(args, &directory)?;
    let state = State::default();
    let node = Node::start(directory, config, state.clone())?;
    let handle = node.handle().clone();
    let writer = Writer::new(handle.clone(), 0);
    let mut session = Session { handle, state, writer, work: None, made: Arc::default() };
    let mut commands = stdin();
    loop {
        let line = tokio::select! {
            line = commands.recv() => line.context("stdin has ended")?,
            reason = node.stopped() => bail!("the node has stopped: {reason:?}"),
            _ = terminate.recv() => {
                node.shutdown().await;
                return Ok(());
            }
        };
        let answer = session.answer(&line).await.with_context(|| line.clone())?;
        println!("{answer}");
    }
}

fn config(args: &Run, directory: &Directory<RealFs>) -> Result<NodeConfig> {
    let place = usize::try_from(args.node - 1).ok().and_then(|place| args.ports.get(place));
    let port = *place.context("no port for this node")?;
    let mut config = NodeConfig::new(directory.id(), args.node, LISTENER, HOST, port);
    let voters = (1..).zip(&args.ports).map(|(id, port)| {
        let endpoint = Endpoint::new(HOST, *port);
        let endpoints = Endpoints::from([(ListenerName::new(LISTENER), endpoint)]);
        let version = KRaftVersion(0);
        let kraft_versions = (version, version);
        (NodeId(id), Voter { directory: None, endpoints, kraft_versions })
    });
    config.core.static_voters = VoterSet::new(voters).context("no voters")?;
    config.core.seed = u64::try_from(args.node).unwrap_or(0) ^ u64::from(std::process::id());
    config.snapshots = SnapshotTriggers {
        bytes_between: args.bytes_between_snapshots.unwrap_or(u64::MAX),
        interval: None,
    };
    config.retention = Retention { bytes: args.retention_bytes, age: None };
    Ok(config)
}

/// Lines of stdin, as they come.
fn stdin() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut lines = std::io::stdin().lines().map_while(Result::ok);
        lines.try_for_each(|line| sender.blocking_send(line))
    });
    lines
}

/// What came of the last `snapshot`: nothing yet, or how large it is and how long it took, or why there is none.
type Made = Option<Result<Value, String>>;

struct Session {
    handle: Handle,
    state: State,
    writer: Writer,
    /// `rate` or `bulk`.
    work: Option<(watch::Sender<bool>, JoinHandle<()>)>,
    made: Arc<Mutex<Made>>,
}

impl Session {
    async fn answer(&mut self, line: &str) -> Result<Value> {
        let mut words = line.split_ascii_whitespace();
        let command = words.next().unwrap_or_default();
        let numbers: Vec<u64> = words.map(str::parse).collect::<Result<_, _>>()?;
        match (command, &numbers[..]) {
            ("describe", []) => self.describe().await,
            ("fill", [seed, records]) => {
                let pending = self.handle.append(&self.token()?, vec![fill(*seed, *records)]);
                match pending.await {
                    Outcome::Committed { .. } => Ok(json!({})),
                    outcome => bail!("{outcome:?}"),
                }
            }
            ("rate", [rate, size]) => {
                let (rate, size) = (u32::try_from(*rate)?, usize::try_from(*size)?);
                let (token, writer) = (self.token()?, self.writer());
                self.begin(|stop| writer.at_rate(token, rate, size, stop))
            }
            ("bulk", [count, size]) => {
                let (count, size) = (*count, usize::try_from(*size)?);
                let (token, writer) = (self.token()?, self.writer());
                self.begin(|_| writer.bulk(token, count, size))
            }
            ("stop", []) => {
                if let Some((stop, work)) = self.work.take() {
                    stop.send_replace(true);
                    work.await?;
                }
                Ok(json!({}))
            }
            ("window", []) => Ok(self.writer.window()),
            ("snapshot", []) => {
                let (handle, made) = (self.handle.clone(), self.made.clone());
                *made.lock().unwrap_or_else(PoisonError::into_inner) = None;
                tokio::spawn(async move {
                    let began = Instant::now();
                    let result = handle.snapshot().await;
                    let result = result.map(|it| {
json!({ "offset": it.id.offset.0, "size": it.size, "took": began.elapsed() })
});
                    let result = result.map_err(|error| error.to_string());
                    *made.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
                });
                Ok(json!({}))
            }
            _ => bail!("no such command"),
        }
    }

    fn token(&self) -> Result<LeaderToken> {
        self.handle.leadership().borrow().token.clone().context("this node does not lead")
    }

    /// Goes on where the log's numbers are, unless it appended them itself.
    fn writer(&mut self) -> Writer {
        if self.writer.committed() == 0 {
            self.writer = Writer::new(self.handle.clone(), self.state.summary().next);
        }
        self.writer.clone()
    }

    fn begin<W>(&mut self, work: impl FnOnce(watch::Receiver<bool>) -> W) -> Result<Value>
    where
        W: Future<Output = ()> + Send + 'static,
    {
        if self.work.as_ref().is_some_and(|(_, work)| !work.is_finished()) {
            bail!("something is being appended already");
        }
        let (stop, stopped) = watch::channel(false);
        self.work = Some((stop, tokio::spawn(work(stopped))));
        Ok(json!({}))
    }

    async fn describe(&self) -> Result<Value> {
        let replica = self.handle.describe().await.context("the node has stopped")?;
        let summary = self.state.summary();
        let made = self.made.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let (failed, reason) = self.writer.failed();
        Ok(json!({
            "role": replica.role,
            "has_token": self.token().is_ok(),
            "epoch": replica.epoch.0,
            "log_start": replica.log_start.0,
            "download": replica.download.map(|download| json!({
                "position": download.position, "size": download.size,
            })),
            "records": summary.records,
            "next": summary.next,
            "hash": summary.hash,
            "is_loaded": self.state.is_loaded(),
            "made": made,
            "is_appending": self.work.as_ref().is_some_and(|(_, work)| !work.is_finished()),
            "committed": self.writer.committed(),
            "failed": failed,
            "reason": reason,
        }))
    }
}
