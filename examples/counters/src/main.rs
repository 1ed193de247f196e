//! Runs a single node that increments the counter named by each line of its input.
//!
//! ```sh
//! cargo run -p counters -- format data 127.0.0.1:9093
//! echo apples | cargo run -p counters -- run data     # repeat: the count grows, the work does not
//! ```

use std::path::Path;
use std::process::ExitCode;

use counters::Counters;
use quorate_node::app::{self, Replicated, Result};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["format", dir, address] => format(Path::new(dir), address),
        ["run", dir] => run(Path::new(dir)),
        _ => Err("usage: counters format DIR HOST:PORT | counters run DIR".into()),
    };
    result.inspect_err(|error| eprintln!("error: {error}")).map_or(1, |()| 0).into()
}

fn format(dir: &Path, address: &str) -> Result<()> {
    Ok(app::format(dir.join("raft"), "counters", 1).standalone(address)?)
}

#[tokio::main(flavor = "current_thread")]
async fn run(dir: &Path) -> Result<()> {
    let path = dir.join("counters.redb");
    let state = Counters::new(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let node = Replicated::builder(dir.join("raft")).snapshot_bytes(4096).start(state).await?;
    // Reading stdin blocks, so it must not run on the runtime's only thread.
    while let Some(name) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        let name = name?;
        node.write(&name).await?;
        let (count, applied, loaded) =
            node.read(|state| (state.get(&name), state.applied, state.loaded)).await?;
        println!("{name}={} (this run: applied {applied}, snapshots loaded {loaded})", count?);
    }
    Ok(node.shutdown().await?)
}
