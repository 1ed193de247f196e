//! A watch that any node can resume.

use std::convert::Infallible;
use std::time::Duration;

use quorate_node::app::{Replicated, Result};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::{Event, Store};

/// Sends all events after a revision, in order. An empty list says that there is none yet.
///
/// # Errors
/// The node is cut off, outvoted or stopped, and the watch should resume on another one. Or the
/// events were dropped, or the receiver was.
pub async fn watch(
    node: &Replicated<Store>,
    mut after: u64,
    to: mpsc::Sender<Vec<Event>>,
) -> Result<Infallible> {
    let mut status = node.watch();
    loop {
        // Unlike `read_local`, this blocks no thread, and fails on a node that may be stale.
        let events = node.read(|store| store.events_after(after)).await??;
        let last = events.last().map(|event| event.revision);
        to.send(events).await?;
        if let Some(last) = last {
            after = last;
            continue;
        }
        // A node that is cut off is as quiet as an idle one, so read again after a second.
        if let Ok(changed) = timeout(Duration::from_secs(1), status.changed()).await {
            changed.map_err(|_| "the node has stopped")?;
        }
    }
}
