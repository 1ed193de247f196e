//! The requests of the check.

use quorate_node::app::{Replicated, Result, SessionId, WriteError};
use redis_protocol::resp2::types::OwnedFrame as Frame;

use crate::store::{Command, Store};

pub(crate) async fn execute(node: &Replicated<Store>, request: &[&[u8]]) -> Result<Frame, String> {
    let words: Vec<_> = request.iter().map(|word| str::from_utf8(word).unwrap_or("")).collect();
    match run(node, &words).await {
        Ok(text) => Ok(Frame::SimpleString(text.into())),
        Err(error) => match error.downcast_ref() {
            Some(WriteError::Unknown) => Err(format!("UNKNOWN {error}")),
            Some(WriteError::Unavailable | WriteError::Stopped) => {
                Err(format!("NOTAPPLIED {error}"))
            }
            _ => Err(format!("ERR {error}")),
        },
    }
}

async fn run(node: &Replicated<Store>, words: &[&str]) -> Result<String> {
    Ok(match words {
        ["SESSION"] => node.session().await?.id().to_string(),
        ["WRITE", session, sequence] => {
            let (session, sequence) = (SessionId(session.parse()?), sequence.parse::<u32>()?);
            let amount = f64::from(sequence) * 1010.0 / 67.0;
            let command = Command { amount, bits: amount.to_bits() };
            node.write_once(session, sequence.into(), command).await?.reply
        }
        ["GET", _] => node.read(Store::summary).await?,
        ["ADDVOTER", id, at] => node.add_voter(id.parse()?, at).await.map(|()| "OK")?.to_owned(),
        ["FORMAT"] => node.status().format.to_string(),
        _ => return Err("unknown request".into()),
    })
}
