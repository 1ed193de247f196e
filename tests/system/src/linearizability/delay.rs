//! A round trip between all nodes.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::cluster;
use crate::network::{self, NODES};

pub(super) fn start(ms: u64) -> Result<()> {
    NODES.into_iter().try_for_each(|node| {
        network::prepare_delay(node, Duration::from_millis(ms))?;
        network::delay_from(node, NODES)
    })
}

/// Fails if a write on a healthy cluster takes less than a round trip.
pub(super) fn check(ms: u64) -> Result<()> {
    for node in NODES {
        let mut client = cluster::connect(node, Duration::from_secs(10))?;
        let start = Instant::now();
        client.ok("SET health 1")?;
        let took = start.elapsed();
        ensure!(
            took >= Duration::from_millis(ms),
            "a write on node {node} took {took:?}, less than {ms} ms: the nodes bypass the proxies"
        );
    }
    Ok(())
}
