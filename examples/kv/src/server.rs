//! Connections that speak the Redis protocol. This file does not depend on Quorate, because
//! `bench/openraft` shares it.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use redis_protocol::resp2::types::{OwnedFrame as Frame, RangeFrame, Resp2Frame as _};
use redis_protocol::resp2::{decode::decode_range, encode::encode};
use tokio::io::{self, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

const MAX_CONNECTIONS: usize = 512;
const MAX_REQUEST_BYTES: usize = 1 << 20;
const MAX_ARGUMENTS: usize = 1024;
const BUFFER_BYTES: usize = 16 << 10;

/// A store that executes requests.
pub(crate) trait Execute: Clone + Send + Sync + 'static {
    /// Returns the response to a request's words, or the text of an error.
    fn execute(&self, request: &[&[u8]]) -> impl Future<Output = Result<Frame, String>> + Send;
}

pub(crate) async fn serve(listener: TcpListener, kv: &impl Execute) -> Infallible {
    let slots = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok((mut stream, _)) = listener.accept().await else {
            // The process may be out of file descriptors until a connection closes.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (slot, kv) = (Arc::clone(&slots).try_acquire_owned(), kv.clone());
        tokio::spawn(async move {
            match slot {
                Ok(_slot) => converse(stream, &kv).await,
                Err(_) => Ok(stream.write_all(b"-ERR max number of clients reached\r\n").await?),
            }
        });
    }
}

/// Executes a connection's requests one at a time, so that pipelined requests keep their order.
async fn converse(mut stream: TcpStream, kv: &impl Execute) -> Result<()> {
    stream.set_nodelay(true)?;
    let (mut input, mut output, mut consumed) = (Vec::new(), Vec::new(), 0);
    let mut protocol = 2;
    loop {
        let pending = &input[consumed..input.len().min(consumed + MAX_REQUEST_BYTES)];
        match parse(pending) {
            Ok(Some((request, length))) => {
                let response = match request[0].eq_ignore_ascii_case(b"HELLO") {
                    true => hello(&request[1..], &mut protocol),
                    false => kv.execute(&request).await,
                };
                respond(response, protocol, &mut output)?;
                consumed += length;
                if output.len() >= BUFFER_BYTES {
                    stream.write_all(&output).await?;
                    output.clear();
                }
            }
            Ok(None) if pending.len() < MAX_REQUEST_BYTES => {
                stream.write_all(&output).await?;
                output.clear();
                input.drain(..std::mem::take(&mut consumed));
                input.reserve(BUFFER_BYTES);
                if stream.read_buf(&mut input).await? == 0 {
                    return Ok(());
                }
            }
            failed => {
                let reason = failed.err().unwrap_or("a request is limited to 1 MiB");
                respond(Err(format!("ERR Protocol error: {reason}")), protocol, &mut output)?;
                stream.write_all(&output).await?;
                stream.shutdown().await?;
                // Closing with unread input would reset the connection, and lose the response.
                timeout(Duration::from_secs(5), io::copy(&mut stream, &mut io::sink())).await??;
                return Ok(());
            }
        }
    }
}

/// The words of a request, and its length in bytes.
type Request<'a> = (Vec<&'a [u8]>, usize);

/// Parses one request, if it is complete. The elements are decoded one by one because the decoder
/// would follow nested arrays until the stack overflows.
fn parse(input: &[u8]) -> Result<Option<Request<'_>>, &'static str> {
    const MALFORMED: &str = "expected an array of 1 to 1024 bulk strings";
    let Some(end) = input.windows(2).take(16).position(|pair| pair == b"\r\n") else {
        return if input.len() > 16 { Err(MALFORMED) } else { Ok(None) };
    };
    let (header, mut at) = (&input[..end], end + 2);
    if header.eq_ignore_ascii_case(b"PING") {
        return Ok(Some((vec![header], at)));
    }
    let count = header.strip_prefix(b"*").and_then(|n| str::from_utf8(n).ok()?.parse().ok());
    let count = count.filter(|count| (1..=MAX_ARGUMENTS).contains(count)).ok_or(MALFORMED)?;
    let mut words = Vec::with_capacity(count);
    while words.len() < count {
        let rest = &input[at..];
        if rest.starts_with(b"*") {
            return Err(MALFORMED);
        }
        match decode_range(rest) {
            Ok(None) => return Ok(None),
            Ok(Some((RangeFrame::BulkString((from, to)), length)))
                if rest[to..length] == *b"\r\n" =>
            {
                words.push(&rest[from..to]);
                at += length;
            }
            _ => return Err(MALFORMED),
        }
    }
    Ok(Some((words, at)))
}

/// Selects the version of the protocol.
fn hello(arguments: &[&[u8]], protocol: &mut i64) -> Result<Frame, String> {
    *protocol = match arguments {
        [] => *protocol,
        [b"2"] => 2,
        [b"3"] => 3,
        [_] => return Err("NOPROTO unsupported protocol version".to_owned()),
        _ => return Err("ERR HELLO takes only a version; there is no authentication".to_owned()),
    };
    let names =
        ["server", "kv", "mode", "standalone", "proto"].map(|it| Frame::BulkString(it.into()));
    Ok(Frame::Array(names.into_iter().chain([Frame::Integer(*protocol)]).collect()))
}

fn respond(response: Result<Frame, String>, protocol: i64, output: &mut Vec<u8>) -> Result<()> {
    // A line break would end an error early.
    let frame = response.unwrap_or_else(|error| Frame::Error(error.replace(char::is_control, " ")));
    // Only these two differ in RESP3. Every array here holds names and values.
    let frame = match (protocol, frame) {
        (3, Frame::Null) => {
            output.extend(b"_\r\n");
            return Ok(());
        }
        (3, Frame::Array(pairs)) => {
            output.extend(format!("%{}\r\n", pairs.len() / 2).bytes());
            return pairs.into_iter().try_for_each(|it| respond(Ok(it), protocol, output));
        }
        (_, frame) => frame,
    };
    let start = output.len();
    output.resize(start + frame.encode_len(false), 0);
    // `encode_len` overestimates some large integers.
    let length = encode(&mut output[start..], &frame, false)?;
    output.truncate(start + length);
    Ok(())
}
