//! The key-value example on openraft, for `cargo xtask bench kv`.
//!
//! It has only what the benchmark needs: fixed voters, writes on the leader, and linearizable reads
//! on every node. `bench/README.md` lists the settings that differ from the libraries' defaults.

mod commands;
mod frames;
mod log;
mod network;
#[path = "../../../examples/kv/src/server.rs"]
mod server;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use clap::Parser;
use openraft::{Config, EmptyNode, SnapshotPolicy};
use tokio::net::TcpListener;
use tokio::runtime::Builder;

use crate::commands::Kv;
use crate::log::Log;
use crate::network::Network;
use crate::store::{Set, Store};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

openraft::declare_raft_types!(Types: D = Set, R = (), Node = EmptyNode);

type Raft = openraft::Raft<Types, Store>;

/// Runs a node of a key-value store on openraft, until it is killed.
#[derive(Parser)]
struct Options {
    /// The data directory, which is created if it does not exist.
    dir: PathBuf,
    /// This node's id.
    #[arg(long)]
    id: u64,
    /// All voters, with their Raft addresses. The lowest id initializes the cluster.
    #[arg(long, value_name = "ID@IP:PORT", value_delimiter = ',', value_parser = voter)]
    #[arg(required = true)]
    voters: Vec<(u64, SocketAddr)>,
    /// The address for Redis clients, which are not authenticated.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The address to bind for other nodes [default: this node's address among the voters].
    #[arg(long, value_name = "IP:PORT")]
    raft: Option<SocketAddr>,
    /// Confirm reads without waiting for the previous confirmation, which suits long round trips.
    #[arg(long)]
    overlap_reads: bool,
    /// Use openraft's default heartbeat interval and election timeouts.
    #[arg(long)]
    default_timers: bool,
    /// The amount of log between snapshots.
    #[arg(long, default_value_t = 32 << 20, value_parser = clap::value_parser!(u64).range(4096..))]
    snapshot_bytes: u64,
    /// The time for which the log collects appends before a sync. With 0, none share a sync.
    #[arg(long, default_value_t = 20)]
    flush_wait_us: u64,
    /// The threads of the runtime [default: this node's share of the cores, at least 1].
    #[arg(long)]
    threads: Option<NonZeroUsize>,
}

fn voter(text: &str) -> Result<(u64, SocketAddr)> {
    let (id, address) = text.split_once('@').context("expected ID@IP:PORT")?;
    Ok((id.parse()?, address.parse()?))
}

fn main() -> Result<()> {
    let options = Options::parse();
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    log.with_writer(std::io::stderr).init();
    let share = std::thread::available_parallelism()?.get() / options.voters.len();
    let runtime = match options.threads.map_or(share, NonZeroUsize::get) {
        0 | 1 => Builder::new_current_thread().enable_all().build(),
        threads => Builder::new_multi_thread().worker_threads(threads).enable_all().build(),
    };
    runtime?.block_on(run(options))
}

async fn run(options: Options) -> Result<()> {
    let Options { dir, id, snapshot_bytes, .. } = &options;
    let voters: BTreeMap<u64, SocketAddr> = options.voters.iter().copied().collect();
    let address = voters.get(id).with_context(|| format!("--voters does not name node {id}"))?;
    let address = options.raft.unwrap_or(*address);
    let (peers, clients) = (listen(address).await?, listen(options.listen).await?);

    let flush_wait = Duration::from_micros(options.flush_wait_us);
    let log = Log::open(&dir.join("log"), *snapshot_bytes, flush_wait)
        .with_context(|| format!("cannot open the log in {}", dir.display()))?;
    let store = Store::open(dir, *snapshot_bytes)
        .with_context(|| format!("cannot load the snapshot in {}", dir.display()))?;
    let (map, snapshot_due) = (store.map(), store.snapshot_due());
    let network = Network(voters.clone());
    let raft = Raft::new(*id, config(&options)?, network, log.clone(), store).await?;
    if voters.keys().next() == Some(id) && !raft.is_initialized().await? {
        raft.initialize(voters.keys().copied().collect::<BTreeSet<_>>()).await?;
    }

    let kv = Kv::start(raft.clone(), map, log, &voters, options.overlap_reads);
    let snapshots = async {
        loop {
            snapshot_due.notified().await;
            if let Err(error) = raft.trigger().snapshot().await {
                return error;
            }
        }
    };
    let wait = raft.wait(None);
    tokio::select! {
        never = server::serve(clients, &kv) => match never {},
        error = network::serve(peers, &kv) => Err(error).context("cannot accept a peer"),
        error = snapshots => Err(error).context("cannot start a snapshot"),
        _ = wait.metrics(|metrics| metrics.running_state.is_err(), "a fatal error") => {
            bail!("openraft has stopped; the log above gives the reason")
        }
    }
}

async fn listen(address: SocketAddr) -> Result<TcpListener> {
    TcpListener::bind(address).await.with_context(|| format!("cannot listen on {address}"))
}

fn config(options: &Options) -> Result<Arc<Config>> {
    let mut timers = Config::default();
    if !options.default_timers {
        // The defaults would start elections on a busy machine. The interval of heartbeats is also
        // their timeout.
        timers.heartbeat_interval = 250;
        timers.heartbeat_min_interval = Some(250);
        timers.election_timeout_min = 1000;
        timers.election_timeout_max = 2000;
    }
    let config = Config {
        install_snapshot_timeout: 10_000,
        // As in openraft's own benchmark.
        max_payload_entries: 1024,
        // The store counts bytes, and requests the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        // A follower that is slightly behind must not need a snapshot.
        max_in_snapshot_log_to_keep: options.snapshot_bytes / 2048,
        ..timers
    };
    Ok(Arc::new(config.validate()?))
}
