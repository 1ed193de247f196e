//! A node whose state is large and not in memory: so much of what it uses is the node's own.
//!
//! The state is records by a formula, as many as a record of the log says, and a count and a hash of what else the log had.
//! Its snapshots are made by the formula and are checked against it when they are loaded.

mod load;
mod node;
mod state;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Parser};
use quorate_core::{DirectoryId, NodeId};
use quorate_storage::RealFs;
use quorate_storage::meta_properties::{self, MetaProperties};
use tracing_subscriber::EnvFilter;

/// A node with a large state.
#[derive(Parser)]
enum Command {
    /// Makes the directory of a node; its directory id is always the same.
    Format(Format),
    /// Runs a node, which reads commands from stdin.
    Run(Run),
}

#[derive(Args)]
struct Format {
    #[arg(long)]
    dir: PathBuf,
    /// From 1 on.
    #[arg(long)]
    node: i32,
}

/// How a node runs.
#[derive(Args)]
struct Run {
    #[arg(long)]
    dir: PathBuf,
    /// From 1 on.
    #[arg(long)]
    node: i32,
    /// Of all voters, in the order of their ids.
    #[arg(long, value_delimiter = ',', required = true)]
    ports: Vec<u16>,
    /// `metadata.log.segment.bytes`.
    #[arg(long, default_value_t = 1 << 30)]
    segment_bytes: u64,
    /// `metadata.log.max.record.bytes.between.snapshots`; without it snapshots are made when they are asked for.
    #[arg(long)]
    bytes_between_snapshots: Option<u64>,
    /// `metadata.max.retention.bytes`; without it the log never begins later.
    #[arg(long)]
    retention_bytes: Option<u64>,
}

fn main() -> Result<()> {
    match Command::parse() {
        Command::Format(args) => format(&args),
        Command::Run(args) => {
            let log = tracing_subscriber::fmt().with_env_filter(EnvFilter::new("info"));
            log.with_ansi(false).with_writer(std::io::stderr).init();
            node::run(&args)
        }
    }
}

fn format(args: &Format) -> Result<()> {
    std::fs::create_dir_all(&args.dir).with_context(|| args.dir.display().to_string())?;
    let [a, b, c, d] = args.node.to_be_bytes();
    let directory = DirectoryId::from_bytes([1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, a, b, c, d]);
    let meta = MetaProperties {
        cluster: "bench-snapshot".to_owned(),
        node: NodeId(args.node),
        directory: Some(directory.context("no directory id")?),
    };
    Ok(meta_properties::write(&RealFs, &args.dir, &meta, 0)?)
}
