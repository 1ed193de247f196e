//! The Redis commands, in terms of [`Replicated`].

use std::fmt::Display;

use quorate_node::app::{Bytes, Metrics, Replicated};
use redis_protocol::resp2::types::OwnedFrame as Frame;

use crate::store::{Command, Store};

/// Executes a request. An error starts with its code: ERR, NOTAPPLIED, UNKNOWN or FAILED.
pub(crate) async fn execute(kv: &Replicated<Store>, request: &[&[u8]]) -> Result<Frame, String> {
    let (name, arguments) = request.split_first().ok_or("ERR empty request")?;
    let own = Bytes::copy_from_slice;
    match (name.to_ascii_uppercase().as_slice(), arguments) {
        (b"GET", [key]) => {
            let value = kv.read(|store| store.get(key)).await.map_err(coded("NOTAPPLIED"))?;
            Ok(value.map_or(Frame::Null, |value| Frame::BulkString(value.to_vec())))
        }
        (b"SET", [key, value]) => {
            write(kv, Command::Set { key: own(key), value: own(value) }).await.map(ok)
        }
        (b"SET", [key, value, options @ ..]) => {
            let (if_absent, ttl_ms) = set_options(options)?;
            let command = Command::SetWith { key: own(key), value: own(value), if_absent, ttl_ms };
            Ok(if write(kv, command).await? == Frame::Integer(1) { ok(()) } else { Frame::Null })
        }
        (b"TTL", [key]) => {
            let seconds = kv.read(|store| store.time_to_live(key, kv.status().time)).await;
            seconds.map(Frame::Integer).map_err(coded("NOTAPPLIED"))
        }
        (b"DELEX", [key, option, expected]) if option.eq_ignore_ascii_case(b"IFEQ") => {
            write(kv, Command::DeleteIf { key: own(key), expected: own(expected) }).await
        }
        (b"DEL", keys @ [_, ..]) => {
            write(kv, Command::Delete { keys: keys.iter().map(|key| own(key)).collect() }).await
        }
        (b"INCR", [key]) | (b"INCRBY", [key, b"1"]) => {
            write(kv, Command::Increment { key: own(key) }).await
        }
        (b"CAS", [key, expected, value]) => {
            let (key, expected, value) = (own(key), own(expected), own(value));
            write(kv, Command::CompareAndSet { key, expected, value }).await
        }
        (b"PING", []) => Ok(Frame::SimpleString("PONG".into())),
        (b"PING", [message]) => Ok(Frame::BulkString(message.to_vec())),
        (b"INFO", [] | [_]) => Ok(Frame::BulkString(info(kv).await.into())),
        (b"ADDVOTER", [id, address]) => {
            let address = String::from_utf8_lossy(address);
            Box::pin(kv.add_voter(node_id(id)?, &address)).await.map(ok).map_err(coded("FAILED"))
        }
        (b"REMOVEVOTER", [id]) => {
            Box::pin(kv.remove_voter(node_id(id)?)).await.map(ok).map_err(coded("FAILED"))
        }
        (b"TRANSFER", [id]) => {
            Box::pin(kv.transfer_leadership(node_id(id)?)).await.map(ok).map_err(coded("FAILED"))
        }
        // redis-benchmark asks for these two settings, and warns if it gets no values.
        (b"CONFIG", [get, key @ (b"save" | b"appendonly")]) if get.eq_ignore_ascii_case(b"GET") => {
            let value: &[u8] = if *key == b"save" { b"" } else { b"yes" };
            Ok(Frame::Array([key, value].map(|text| Frame::BulkString(text.to_vec())).into()))
        }
        _ => Err(format!(
            "ERR cannot run '{}' with {} arguments; use GET key, SET key value [NX] \
             [EX seconds | PX milliseconds], TTL key, DEL key..., DELEX key IFEQ value, \
             INCR key, CAS key expected value, PING, INFO, ADDVOTER id address, REMOVEVOTER id \
             or TRANSFER id",
            excerpt(name),
            arguments.len()
        )),
    }
}

/// Returns whether the key must be absent, and its time to live in milliseconds.
fn set_options(options: &[&[u8]]) -> Result<(bool, Option<u64>), String> {
    let (mut if_absent, mut ttl_ms, mut options) = (false, None, options.iter());
    while let Some(option) = options.next() {
        match option.to_ascii_uppercase().as_slice() {
            b"NX" => if_absent = true,
            unit @ (b"EX" | b"PX") if ttl_ms.is_none() => {
                let text = options.next().copied().unwrap_or_default();
                let count = str::from_utf8(text).ok().and_then(|it| it.parse::<u64>().ok());
                let ms = count.and_then(|it| it.checked_mul(if unit == b"EX" { 1000 } else { 1 }));
                ttl_ms = Some(ms.filter(|ms| *ms > 0).ok_or_else(|| {
                    format!("ERR invalid expire time '{}'; use a positive integer", excerpt(text))
                })?);
            }
            _ => Err(format!("ERR syntax error at '{}'; use NX, and EX or PX", excerpt(option)))?,
        }
    }
    Ok((if_absent, ttl_ms))
}

async fn write(kv: &Replicated<Store>, command: Command) -> Result<Frame, String> {
    match kv.write(command).await {
        Ok(written) => (written.reply.map(Frame::Integer))
            .ok_or_else(|| "ERR value is not an integer or out of range".to_owned()),
        Err(error) if error.is_unknown() => Err(format!("UNKNOWN {error}")),
        Err(error) => Err(format!("NOTAPPLIED {error}")),
    }
}

/// This node's own view, which it can give without a quorum.
async fn info(kv: &Replicated<Store>) -> String {
    let Metrics { status, sync_latency, .. } = Box::pin(kv.metrics()).await;
    let leader = status.leader.map_or("none".to_owned(), |id| id.to_string());
    let voters: Vec<String> = status.voters.iter().map(i32::to_string).collect();
    format!(
        "id:{}\r\nleader:{leader}\r\nepoch:{}\r\nvoters:{}\r\napplied:{}\r\nsyncs:{}\r\n",
        status.id,
        status.epoch.0,
        voters.join(","),
        status.applied.0,
        sync_latency.count()
    )
}

fn node_id(text: &[u8]) -> Result<i32, String> {
    let id = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    id.ok_or_else(|| format!("ERR '{}' is not a node id", excerpt(text)))
}

fn excerpt(text: &[u8]) -> impl Display {
    text[..text.len().min(64)].escape_ascii()
}

fn ok<T>(_: T) -> Frame {
    Frame::SimpleString("OK".into())
}

fn coded<E: Display>(code: &str) -> impl Fn(E) -> String {
    move |error| format!("{code} {error}")
}
