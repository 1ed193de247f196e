//! One node's start, up to its first vote.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_admin::{BlockingConnection, Endpoint};
use quorate_testkit::{End, NodeSpec, ProcessCluster};
use quorate_wire::message::{VoteRequest, VoteRequestPartition, VoteRequestTopic};

use crate::bench::harness::mib;

/// A start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    /// From before the process was made until it had granted a vote, which it keeps on disk.
    pub(super) vote_ms: f64,
    /// In use a while after that.
    pub(super) mib: f64,
}

/// How long a start may take.
const PATIENCE: Duration = Duration::from_secs(120);
/// After it memory is looked at; well below the time after which the node would campaign itself.
const SETTLING: Duration = Duration::from_millis(300);
/// How often the listener is tried.
const TRY_EVERY: Duration = Duration::from_micros(200);

/// Starts node 1 alone, asks it for its vote in `epoch`, which must be later than all it knows, and ends it.
pub(super) fn measure(quorum: &mut ProcessCluster, epoch: i32, how: End) -> Result<Start> {
    let endpoint = Endpoint::new("127.0.0.1", quorum.port(1)?);
    let request = request(quorum.cluster_id(), epoch);
    quorum.replace(1, NodeSpec::quorate())?;
    let start = Instant::now();
    quorum.start(1)?;
    let mut connection = loop {
        match BlockingConnection::open(&endpoint, PATIENCE) {
            Ok(connection) => break connection,
            Err(error) if start.elapsed() > PATIENCE => {
                return Err(error).context("node 1 does not listen");
            }
            Err(_) => {
                quorum.check()?;
                thread::sleep(TRY_EVERY);
            }
        }
    };
    let response = connection.send(&request).context("the first vote")?;
    let vote_ms = start.elapsed().as_secs_f64() * 1e3;
    let partition = response.topics.first().and_then(|topic| topic.partitions.first());
    ensure!(
        partition.is_some_and(|partition| partition.error_code == 0 && partition.vote_granted),
        "node 1 does not grant its vote in epoch {epoch}: {response:?}"
    );
    thread::sleep(SETTLING);
    let resident = quorum.usage(1)?.resident_kib;
    quorum.end(1, how)?;
    Ok(Start { vote_ms, mib: mib(resident) })
}

/// Node 2 asks, whose log is longer than any.
fn request(cluster: &str, epoch: i32) -> VoteRequest {
    VoteRequest {
        cluster_id: Some(cluster.to_owned()),
        voter_id: 1,
        topics: vec![VoteRequestTopic {
            topic_name: "__cluster_metadata".to_owned(),
            partitions: vec![VoteRequestPartition {
                replica_epoch: epoch,
                replica_id: 2,
                last_offset_epoch: epoch - 1,
                last_offset: i64::MAX / 2,
                ..Default::default()
            }],
            ..Default::default()
        }],
        ..Default::default()
    }
}
