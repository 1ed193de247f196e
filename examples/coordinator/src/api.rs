//! The service's protocol: one line of JSON for each request and each response.

use quorate_node::app::{Replicated, Result, WriteError};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use crate::{Command, LEADER_KEY, Store, watch};

const MAX_REQUEST_BYTES: u64 = 16 << 10;

type Client = BufReader<TcpStream>;

/// A request of a client.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Applies a command.
    Write(Command),
    /// Reads a key.
    Get(String),
    /// Reads all keys, and the revision from which to watch them.
    List,
    /// Sends the events after this revision, until the connection ends.
    Watch(u64),
    /// Describes this node.
    Status,
    /// Removes a voter.
    RemoveVoter(i32),
}

pub(crate) async fn serve(stream: TcpStream, node: Replicated<Store>) -> Result<()> {
    let mut client = BufReader::new(stream);
    loop {
        let mut line = Vec::new();
        if (&mut client).take(MAX_REQUEST_BYTES).read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
        if !line.ends_with(b"\n") {
            let error =
                format!("a request must end with a newline within {MAX_REQUEST_BYTES} bytes");
            return send(&mut client, json!({ "error": error })).await;
        }
        let response = respond(&line, &node, &mut client).await.unwrap_or_else(|error| {
            let is_unknown = error.downcast_ref().is_some_and(WriteError::is_unknown);
            let field = if is_unknown { "unknown" } else { "error" };
            json!({ field: error.to_string() })
        });
        send(&mut client, response).await?;
    }
}

async fn respond(line: &[u8], node: &Replicated<Store>, client: &mut Client) -> Result<Value> {
    let result = match serde_json::from_slice(line)? {
        Request::Write(command) if is_for_leader(&command) => {
            return Err(format!("only the leader's task changes the key {LEADER_KEY}").into());
        }
        Request::Write(command) => match node.write(command).await?.reply {
            Ok(number) => json!(number),
            Err(refusal) => return Ok(json!({ "refused": refusal })),
        },
        Request::Get(key) => node.read(|store| json!(store.entries.get(&key))).await?,
        Request::List => {
            node.read(|store| json!({ "revision": store.revision, "entries": store.entries }))
                .await?
        }
        Request::Watch(after) => {
            let (to, mut batches) = mpsc::channel(1);
            let forward = async move {
                while let Some(events) = batches.recv().await {
                    send(client, json!({ "ok": events })).await?;
                }
                Result::<()>::Ok(())
            };
            let (Err(error), forwarded) = tokio::join!(watch(node, after, to), forward);
            forwarded?;
            return Err(error);
        }
        Request::Status => {
            let metrics = node.metrics().await;
            let status = &metrics.status;
            json!({ "leader": status.leader, "voters": status.voters, "ready": metrics.is_ready() })
        }
        Request::RemoveVoter(id) => {
            node.remove_voter(id).await?;
            json!(id)
        }
    };
    Ok(json!({ "ok": result }))
}

fn is_for_leader(command: &Command) -> bool {
    match command {
        Command::Put { key, .. } | Command::Delete { key } => key == LEADER_KEY,
        Command::Announce { .. } => true,
        Command::Grant { .. } | Command::Renew { .. } | Command::Revoke { .. } => false,
    }
}

async fn send(client: &mut Client, response: Value) -> Result<()> {
    Ok(client.write_all(format!("{response}\n").as_bytes()).await?)
}
