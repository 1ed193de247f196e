//! A node that serves requests on a Unix socket, one in each line. `README.md` lists them.

use std::path::Path;
use std::process::ExitCode;

use quorate_node::app::{Recovery, Replicated, Result, SessionId};
use replicated_sqlite::{Database, sql};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};

const USAGE: &str = "usage: replicated-sqlite node DIR ID VOTER_1 [VOTER_2...] | \
                     replicated-sqlite restore DIR VOTER_1 FILE; a voter is HOST:PORT";
const REQUESTS: &str =
    "use write SQL, read SQL, session, once SESSION NUMBER SQL, snapshot, backup FILE or status";
const MAX_LINE_BYTES: u64 = 1 << 20;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        [action, dir, id, voters @ ..] if action == "node" => run(dir.as_ref(), id, voters).await,
        [action, dir, address, file] if action == "restore" => {
            restore(dir.as_ref(), address, file).await
        }
        _ => Err(USAGE.into()),
    };
    if let Err(error) = result {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn restore(dir: &Path, address: &str, file: &str) -> Result<()> {
    let restored = Recovery::new(dir.join("raft"), 1, address).restore(file).await?;
    restored.warnings.iter().for_each(|warning| eprintln!("{warning}"));
    Ok(())
}

async fn run(dir: &Path, id: &str, voters: &[String]) -> Result<()> {
    let id = id.parse().map_err(|_| USAGE)?;
    let builder =
        Replicated::builder(dir.join("raft")).create_or_join("sqlite", id, (1..).zip(voters));
    let node = builder.start(Database::new(&dir.join("state"))?).await?;
    // The node has locked its directory, so an existing socket is that of a dead process.
    let socket = dir.join("socket");
    if socket.exists() {
        std::fs::remove_file(&socket)?;
    }
    let listener = UnixListener::bind(socket)?;
    loop {
        tokio::select! {
            client = listener.accept() => drop(tokio::spawn(serve(node.clone(), client?.0))),
            reason = node.stopped() => return Err(reason.into()),
        }
    }
}

async fn serve(node: Replicated<Database>, client: UnixStream) -> Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let mut line = String::new();
        (&mut client).take(MAX_LINE_BYTES).read_line(&mut line).await?;
        // A part of a line must not run: it could be a DELETE without its WHERE.
        let Some(request) = line.strip_suffix('\n') else { return Ok(()) };
        let response = match respond(&node, request).await {
            Ok(text) => format!("ok {text}\n"),
            Err(error) => format!("error {}\n", error.to_string().replace('\n', " ")),
        };
        client.write_all(response.as_bytes()).await?;
    }
}

async fn respond(node: &Replicated<Database>, request: &str) -> Result<String> {
    let transaction = |statement: &str| vec![(statement.to_owned(), Vec::new())];
    match request.split_once(' ').unwrap_or((request, "")) {
        ("write", statement) => {
            Ok(format!("{:?}", node.write(transaction(statement)).await?.reply?))
        }
        ("read", statement) => Ok(format!("{:?}", read(node, statement.to_owned()).await?)),
        ("session", "") => Ok(node.session().await?.id().to_string()),
        ("once", rest) => {
            let (session, rest) = rest.split_once(' ').ok_or(REQUESTS)?;
            let (number, statement) = rest.split_once(' ').ok_or(REQUESTS)?;
            let session = SessionId(session.parse()?);
            let number = number.parse()?;
            let written = node.write_once(session, number, transaction(statement)).await?;
            Ok(format!("{:?}", written.reply?))
        }
        ("snapshot", "") => Ok(node.snapshot().await?.to_string()),
        ("backup", file) => {
            node.backup(file).await?;
            Ok(file.to_owned())
        }
        ("status", "") => {
            let metrics = node.metrics().await;
            match metrics.not_ready {
                Some(reason) => Err(reason.to_string().into()),
                None => {
                    Ok(format!("voters {:?}, alarms {:?}", metrics.status.voters, metrics.alarms))
                }
            }
        }
        _ => Err(REQUESTS.into()),
    }
}

/// The read is linearizable, and delays no write however long it takes.
async fn read(node: &Replicated<Database>, statement: String) -> Result<sql::Rows> {
    let view = node.read(Database::reader).await??;
    let rows = tokio::task::spawn_blocking(move || sql::query(&view, &statement, &[])).await??;
    Ok(rows)
}
