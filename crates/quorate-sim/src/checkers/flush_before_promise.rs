//! A Fetch acknowledges all below its offset: it leaves only when that is on stable media.

use quorate_core::message::Request;

use super::ensure;
use crate::facts::{Facts, Rpc, Seen};

pub(super) fn check(facts: &Facts, seen: &Seen<'_>) -> Result<(), String> {
    let Seen::Sent { node, message, in_stream, .. } = seen else { return Ok(()) };
    let Rpc::Request { request: Request::Fetch(fetch), .. } = message else {
        return Ok(());
    };
    if !fetch.replica.id.is_replica() {
        // No leader counts an anonymous Fetch.
        return Ok(());
    }
    let node = &facts.nodes[*node];
    let durable = (node.durable.end(), node.durable.last_epoch());
    let asked = (fetch.offset, fetch.last_fetched_epoch);
    // A Fetch must start at the durable end of the log. In a stream, the disk may have moved on.
    let is_below = || {
        let last = node.durable.log[..node.durable.count_below(fetch.offset)].last();
        *in_stream && last.is_some_and(|batch| (batch.end, batch.epoch) == asked)
    };
    ensure(asked == durable || is_below(), || {
        format!(
            "n{} fetches at {}@{}, durable is {}@{}",
            node.id, asked.0, asked.1, durable.0, durable.1
        )
    })
}
