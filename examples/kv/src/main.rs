//! A linearizable key-value store that speaks the Redis protocol. See the README.

mod commands;
mod expiry;
mod server;
pub(crate) mod store;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser};
use quorate_node::app::{self, Replicated, Result, VoterPool};
use redis_protocol::resp2::types::OwnedFrame as Frame;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::store::Store;

/// A linearizable key-value store that speaks the Redis protocol.
#[derive(Parser)]
enum Cli {
    /// Prepares a node's data directory, once.
    Format(Format),
    /// Runs a node until SIGTERM or SIGINT.
    Run(Run),
}

#[derive(Args)]
struct Format {
    /// The data directory.
    dir: PathBuf,
    /// A name that all nodes of this cluster share, and no other cluster has.
    #[arg(long)]
    cluster: String,
    /// This node's id.
    #[arg(long)]
    id: i32,
    /// The first voters of a new cluster, with their Raft addresses. The same on each of them.
    #[arg(long, value_name = "ID@HOST:PORT", value_delimiter = ',', value_parser = voter)]
    #[arg(required_unless_present = "joining")]
    voters: Vec<(i32, String)>,
    /// Join an existing cluster as an observer.
    #[arg(long, conflicts_with = "voters")]
    joining: bool,
}

#[derive(Args)]
struct Run {
    /// The data directory.
    dir: PathBuf,
    /// The address for Redis clients, which are not authenticated.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379")]
    listen: String,
    /// The address for other nodes [default: this node's address among the voters].
    #[arg(long, value_name = "HOST:PORT")]
    raft: Option<String>,
    /// The Raft addresses of other nodes. A node that joins needs them.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    peers: Vec<String>,
    /// The voters and their spares. The leader keeps three of them voting. The same on each node.
    #[arg(long, value_name = "ID@HOST:PORT", value_delimiter = ',', value_parser = voter)]
    pool: Vec<(i32, String)>,
    /// The silence after which a spare replaces a voter.
    #[arg(long, default_value_t = 300_000, requires = "pool")]
    replace_after_ms: u64,
    /// The longest time that a read or a write waits for the cluster.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=3_600_000))]
    timeout_ms: u64,
    /// The amount of log between snapshots [default: the library's].
    #[arg(long)]
    snapshot_bytes: Option<u64>,
}

fn voter(text: &str) -> Result<(i32, String)> {
    let (id, address) = text.split_once('@').ok_or("expected ID@HOST:PORT")?;
    Ok((id.parse()?, address.to_owned()))
}

pub(crate) fn main() -> ExitCode {
    let log = tracing_subscriber::fmt().with_ansi(std::io::stderr().is_terminal());
    log.with_writer(std::io::stderr).init();
    let result = match Cli::parse() {
        Cli::Format(options) => format(options),
        Cli::Run(options) => run(options),
    };
    result.inspect_err(|error| eprintln!("error: {error}")).map_or(1, |()| 0).into()
}

fn format(options: Format) -> Result<()> {
    let format = app::format(&options.dir, &options.cluster, options.id);
    Ok(if options.joining { format.joining() } else { format.voters(options.voters) }?)
}

#[tokio::main(flavor = "current_thread")]
async fn run(options: Run) -> Result<()> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let listener = (TcpListener::bind(&options.listen).await)
        .map_err(|error| format!("cannot listen on {}: {error}", options.listen))?;
    let mut builder = Replicated::builder(&options.dir)
        .peers(&options.peers)
        .timeout(Duration::from_millis(options.timeout_ms));
    if let Some(address) = &options.raft {
        builder = builder.listen(address);
    }
    if !options.pool.is_empty() {
        let delay = Duration::from_millis(options.replace_after_ms);
        builder = builder.voter_pool(VoterPool::new(3, options.pool).replace_after(delay));
    }
    if let Some(bytes) = options.snapshot_bytes {
        builder = builder.snapshot_bytes(bytes);
    }
    let kv = builder.start(Store::default()).await?;
    eprintln!("node {} accepts Redis clients on {}", kv.status().id, listener.local_addr()?);
    tokio::select! {
        never = server::serve(listener, &kv) => match never {},
        reason = kv.stopped() => return Err(reason.into()),
        _ = term.recv() => {}
        _ = int.recv() => {}
    }
    Ok(kv.shutdown().await?)
}

impl server::Execute for Replicated<Store> {
    fn execute(&self, request: &[&[u8]]) -> impl Future<Output = Result<Frame, String>> + Send {
        commands::execute(self, request)
    }
}
