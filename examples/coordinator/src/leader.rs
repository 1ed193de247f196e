//! The task that only the leader runs.

use std::convert::Infallible;
use std::time::Duration;

use quorate_node::app::{Epoch, Replicated, Stopped};
use tokio::time::sleep;

use crate::{Command, Store};

/// The key that the leader's task sets to its epoch and its node, such as `7 2`.
pub const LEADER_KEY: &str = "leader";

/// Runs the task whenever this node leads, until the node stops.
pub async fn lead(node: &Replicated<Store>, interval: Duration) -> Stopped {
    let Err(stopped) = node.while_leading(|epoch| announce(node, epoch, interval)).await;
    stopped
}

async fn announce(node: &Replicated<Store>, epoch: Epoch, interval: Duration) -> Infallible {
    let value = format!("{} {}", epoch.0, node.status().id);
    loop {
        let command = Command::Announce { epoch: epoch.0, value: value.clone() };
        if let Err(error) = node.write(command).await {
            tracing::warn!(%error, "the leader cannot announce itself");
        }
        sleep(interval).await;
    }
}
