//! `run` starts a single node that increments the counter named by each line of its input.
//!
//! ```sh
//! cargo run -p counters -- format data 127.0.0.1:9093
//! echo apples | cargo run -p counters -- run data     # repeat: the count grows, the work does not
//! ```
//!
//! `node` starts a member of a cluster. Its input has commands instead: `add NAME`,
//! `put NAME PATH`, `get NAME PATH` and `voter ID HOST:PORT`.
//!
//! ```sh
//! cargo run -p counters -- node data 127.0.0.1:9093 127.0.0.1:9093    # type: put a Cargo.toml
//! cargo run -p counters -- join second 2                              # in another terminal
//! cargo run -p counters -- node second 127.0.0.1:9094 127.0.0.1:9094 127.0.0.1:9093
//! # type: voter 2 127.0.0.1:9094
//! ```

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use counters::{Command, Counters};
use quorate_node::app::{self, Builder, Replicated, Result};

const USAGE: &str = "usage: counters format DIR HOST:PORT | counters run DIR | \
                     counters join DIR ID | counters node DIR LISTEN ADVERTISE [PEER...]";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = dispatch(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    result.inspect_err(|error| eprintln!("error: {error}")).map_or(1, |()| 0).into()
}

#[tokio::main(flavor = "current_thread")]
async fn dispatch(arguments: &[&str]) -> Result<()> {
    let [action, dir, rest @ ..] = arguments else { return Err(USAGE.into()) };
    let (dir, raft) = (Path::new(dir), Path::new(dir).join("raft"));
    match (*action, rest) {
        ("format", [address]) => Ok(app::format(raft, "counters", 1).standalone(address)?),
        ("join", [id]) => Ok(app::format(raft, "counters", node_id(id)?).joining()?),
        ("run", []) => serve(Replicated::builder(raft).snapshot_bytes(4096), dir, increment).await,
        ("node", [listen, advertise, peers @ ..]) => {
            let node = Replicated::builder(raft).listen(listen).advertise(advertise).peers(peers);
            // A read on a new node waits while that node loads the state.
            serve(node.timeout(Duration::from_secs(120)), dir, execute).await
        }
        _ => Err(USAGE.into()),
    }
}

/// Runs a node, and prints the response to each line of its input.
async fn serve(
    builder: Builder<Counters>,
    dir: &Path,
    respond: impl AsyncFn(&Replicated<Counters>, &str) -> Result<String>,
) -> Result<()> {
    let path = dir.join("counters.redb");
    let state = Counters::new(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let node = builder.start(state).await?;
    // Reading stdin blocks, so it must not run on the runtime's only thread.
    while let Some(line) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        println!("{}", respond(&node, &line?).await?);
    }
    Ok(node.shutdown().await?)
}

async fn increment(node: &Replicated<Counters>, name: &str) -> Result<String> {
    node.write(Command::Increment(name.to_owned())).await?;
    let (count, applied, loaded) =
        node.read(|state| (state.get(name), state.applied, state.loaded)).await?;
    Ok(format!("{name}={} (this run: applied {applied}, snapshots loaded {loaded})", count?))
}

/// Runs a command. A failure is a response too, and does not stop the node.
async fn execute(node: &Replicated<Counters>, line: &str) -> Result<String> {
    let response = async {
        match line.splitn(3, ' ').collect::<Vec<_>>()[..] {
            ["add", name] => increment(node, name).await,
            ["put", name, path] => {
                let put = Command::Put(name.to_owned(), std::fs::read(path)?);
                Ok(format!("{name}: {} bytes", node.write(put).await?.reply))
            }
            ["get", name, path] => {
                let content = node.read(|state| state.file(name)).await??.ok_or("no such file")?;
                std::fs::write(path, &content)?;
                Ok(format!("{name}: {} bytes", content.len()))
            }
            ["voter", id, address] => {
                Box::pin(node.add_voter(node_id(id)?, address)).await?;
                Ok(format!("node {id} is a voter"))
            }
            _ => Err("use add NAME, put NAME PATH, get NAME PATH or voter ID HOST:PORT".into()),
        }
    };
    Ok(response.await.unwrap_or_else(|error| format!("error: {line}: {error}")))
}

fn node_id(text: &str) -> Result<i32> {
    Ok(text.parse().map_err(|_| format!("the node id {text:?} is not a number"))?)
}
