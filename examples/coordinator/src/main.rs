//! Runs one node of the coordination service. See the README.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use coordinator::{Store, lead, serve};
use quorate_node::app::{Replicated, Result, Tls};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

/// Runs one node of a coordination service, until SIGTERM or SIGINT.
#[derive(Parser)]
struct Options {
    /// The data directory. An empty one creates the cluster, or joins it.
    dir: PathBuf,
    /// A name that all nodes of this cluster share, and no other cluster has.
    #[arg(long)]
    cluster: String,
    /// This node's id.
    #[arg(long)]
    id: i32,
    /// All voters, including this node. The same on each of them.
    #[arg(long, value_name = "ID@HOST:PORT", value_delimiter = ',', value_parser = voter)]
    #[arg(required = true)]
    voters: Vec<(i32, String)>,
    /// The address to bind [default: this node's address among the voters].
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// The silence after which the voters replace a leader.
    #[arg(long, default_value_t = 2000)]
    failure_timeout_ms: u32,
    /// The time between two writes of the leader's task.
    #[arg(long, default_value_t = 10_000)]
    announce_ms: u32,
    /// The amount of log between snapshots [default: the library's].
    #[arg(long)]
    snapshot_bytes: Option<u64>,
    /// A directory with node.pem, key.pem and ca.pem, for mutual TLS between the nodes.
    #[arg(long, value_name = "DIR")]
    tls: Option<PathBuf>,
}

fn voter(text: &str) -> Result<(i32, String)> {
    let (id, address) = text.split_once('@').ok_or("expected ID@HOST:PORT")?;
    Ok((id.parse()?, address.to_owned()))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();
    if let Err(error) = run(Options::parse()).await {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn run(options: Options) -> Result<()> {
    let own = options.voters.iter().find(|(id, _)| *id == options.id);
    let (_, advertised) = own.ok_or(format!("--voters lacks this node, {}", options.id))?;
    let address = options.listen.as_ref().unwrap_or(advertised);
    let failure_timeout = Duration::from_millis(options.failure_timeout_ms.into());

    let mut builder = Replicated::builder(&options.dir)
        .create_or_join(&options.cluster, options.id, options.voters.clone())
        .listen("127.0.0.1:0")
        .failure_timeout(failure_timeout)
        .timeout(failure_timeout * 5);
    if let Some(dir) = &options.tls {
        let tls =
            Tls::from_pem_files(dir.join("node.pem"), dir.join("key.pem"), dir.join("ca.pem"))?;
        builder = builder.tls(tls);
    }
    if let Some(bytes) = options.snapshot_bytes {
        builder = builder.snapshot_bytes(bytes);
    }
    let node = builder.start(Store::default()).await?;
    // A port that is bound earlier would keep the other nodes waiting while this one starts.
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;

    // The other nodes reach this one through `serve`, so it must also run during the shutdown.
    tokio::select! {
        never = serve(listener, &node) => match never {},
        result = run_until_signal(&node, options.announce_ms) => result,
    }
}

async fn run_until_signal(node: &Replicated<Store>, announce_ms: u32) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        stopped = lead(node, Duration::from_millis(announce_ms.into())) => return Err(stopped.into()),
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(node.shutdown().await?)
}
