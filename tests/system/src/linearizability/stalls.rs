//! Faults of one node's application, and the time limits that hold during them.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_testkit::wait_for;

use super::cluster::{self, Cluster};
use crate::network::NODES;

/// The longest time without a successful write on a healthy node.
pub(super) const MAX_WRITE_PAUSE: Duration = Duration::from_secs(10);
pub(super) const MAX_SHUTDOWN: Duration = Duration::from_secs(30);
/// A limit that only a hang reaches.
pub(super) const HANG: Duration = Duration::from_secs(90);

/// A method of the application that is slow or does not return.
#[derive(Clone, Copy)]
pub(super) struct Stall {
    /// Its name for `examples/kv/faulty`.
    pub(super) method: &'static str,
    /// The delay of each call, or `None` if it blocks.
    pub(super) delay_ms: Option<u64>,
}

impl Stall {
    pub(super) fn begin(self, cluster: &Cluster, node: u8) -> Result<()> {
        cluster.set_fault(node, &format!("{} {}", self.method, self.delay_ms.unwrap_or(u64::MAX)))
    }
}

/// Writes on all nodes but `victim`, until its fault has been in effect for `lasts`. Returns the
/// longest time that it took until each of them had completed a write.
pub(super) fn keep_writing(cluster: &mut Cluster, victim: u8, lasts: Duration) -> Result<Duration> {
    let (began, mut hit, mut longest) = (Instant::now(), None, Duration::ZERO);
    loop {
        let round = Instant::now();
        if cluster.was_hit(victim) {
            hit.get_or_insert(round);
        }
        ensure!(
            hit.is_some() || began.elapsed() < HANG,
            "node {victim} never reached its fault; --binary must be a kv-faulty"
        );
        // Large values bring the next snapshot closer.
        let command = format!("SET probe {}", "x".repeat(if hit.is_some() { 1 } else { 2000 }));
        let written = write_on_the_others(victim, &command);
        cluster.check()?;
        written?;
        longest = longest.max(round.elapsed());
        if hit.is_some_and(|hit| hit.elapsed() >= lasts) {
            return Ok(longest);
        }
        thread::sleep(Duration::from_millis(100));
    }
}

/// Writes on all nodes but `victim` at once, so that their pauses do not add up.
fn write_on_the_others(victim: u8, command: &str) -> Result<()> {
    let write = |node| {
        let written = wait_for("a write", HANG, || {
            Ok(cluster::connect(node, HANG).and_then(|mut client| client.ok(command)).ok())
        });
        written.map(drop).with_context(|| format!("node {node} cannot write"))
    };
    thread::scope(|scope| {
        let others = NODES.into_iter().filter(|node| *node != victim);
        let writers: Vec<_> = others.map(|node| scope.spawn(move || write(node))).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("a writer panicked"))
    })
}
