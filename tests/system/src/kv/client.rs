//! A blocking client of `examples/kv`.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use redis_protocol::resp2::types::{OwnedFrame, Resp2Frame as _};
use redis_protocol::resp2::{decode::decode, encode::encode};

/// One connection. After an error it must be dropped, because a late response may still arrive.
pub struct Client(TcpStream);

impl Client {
    /// Connects, with `timeout` for this and for each later response.
    pub fn connect(address: SocketAddr, timeout: Duration) -> Result<Client> {
        let stream = TcpStream::connect_timeout(&address, timeout)
            .with_context(|| format!("cannot connect to {address}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(Client(stream))
    }

    /// Sends a command whose arguments are separated by spaces.
    pub fn call(&mut self, command: &str) -> Result<OwnedFrame> {
        let words = command.split(' ').map(|word| OwnedFrame::BulkString(word.into()));
        let request = OwnedFrame::Array(words.collect());
        let mut bytes = vec![0; request.encode_len(false)];
        encode(&mut bytes, &request, false)?;
        self.0.write_all(&bytes)?;
        bytes.clear();
        loop {
            let mut chunk = [0; 1024];
            let read = self.0.read(&mut chunk).context("no response")?;
            ensure!(read > 0, "the connection was closed");
            bytes.extend(&chunk[..read]);
            if let Some((response, _)) = decode(&bytes)? {
                return Ok(response);
            }
        }
    }

    /// Sends a command that must return OK.
    pub fn ok(&mut self, command: &str) -> Result<()> {
        match self.call(command).with_context(|| command.to_owned())? {
            OwnedFrame::SimpleString(text) if text == b"OK" => Ok(()),
            other => bail!("{command} returned {other:?}"),
        }
    }

    /// Returns the node's own view of the cluster.
    pub fn status(&mut self) -> Result<Status> {
        let response = self.call("INFO")?;
        let text = response.as_str().with_context(|| format!("INFO returned {response:?}"))?;
        let fields: BTreeMap<_, _> = text.lines().filter_map(|line| line.split_once(':')).collect();
        let field = |name| fields.get(name).with_context(|| format!("no {name} in {text:?}"));
        Ok(Status {
            leader: field("leader")?.parse().ok(),
            epoch: field("epoch")?.parse()?,
            voters: field("voters")?
                .split_terminator(',')
                .map(str::parse)
                .collect::<Result<_, _>>()?,
        })
    }
}

/// Part of the response to INFO.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub leader: Option<u8>,
    pub epoch: u32,
    pub voters: Vec<u8>,
}
