//! Reads the metadata log as a broker does, with Fetch and FetchSnapshot.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use quorate_testkit::Task;
use quorate_testkit::client::Client;
use quorate_wire::Uuid;
use quorate_wire::batch::{Batch, BatchError};
use quorate_wire::message::{
    FetchPartition, FetchRequest, FetchSnapshotId, FetchSnapshotRequest,
    FetchSnapshotRequestPartition, FetchSnapshotRequestTopic, FetchTopic,
};

const MAX_WAIT_MS: i32 = 500;
const MAX_BYTES: i32 = 8 << 20;

/// The data that an observer has received.
pub(super) enum Fetched {
    /// A snapshot begins, which replaces all earlier batches.
    Snapshot,
    Batch(Batch),
}

type Sink<'a> = &'a mut dyn FnMut(Fetched) -> Result<()>;

pub(super) struct Observer {
    client: Client,
    id: i32,
    leader_epoch: i32,
    last_epoch: i32,
    /// The offset of the next record.
    pub(super) offset: i64,
    pub(super) high_watermark: i64,
}

impl Observer {
    pub(super) fn new(client: Client, id: i32) -> Observer {
        Observer { client, id, leader_epoch: 0, last_epoch: 0, offset: 0, high_watermark: -1 }
    }

    /// Continues after a record of the current leader.
    pub(super) fn skip_to(&mut self, offset: i64, epoch: i32) {
        (self.offset, self.last_epoch, self.leader_epoch) = (offset, epoch, epoch);
    }

    /// Fetches the log in the background. Also returns the end of the fetched records.
    pub(super) fn follow(mut self) -> (Option<Task>, Arc<AtomicI64>) {
        let offset = Arc::new(AtomicI64::new(0));
        let shared = offset.clone();
        let task = Task::repeat(Duration::ZERO, move || {
            self.poll(i64::MAX, &mut |_| Ok(()))?;
            shared.store(self.offset, Relaxed);
            Ok(())
        });
        (Some(task), offset)
    }

    /// Sends one Fetch, and passes on the batches that start before `limit`, or a whole snapshot.
    pub(super) fn poll(&mut self, limit: i64, sink: Sink<'_>) -> Result<()> {
        let mut request = FetchRequest {
            cluster_id: Some(self.client.cluster_id.clone()),
            max_wait_ms: MAX_WAIT_MS,
            max_bytes: MAX_BYTES,
            topics: vec![FetchTopic {
                topic_id: Uuid::METADATA_TOPIC,
                partitions: vec![FetchPartition {
                    current_leader_epoch: self.leader_epoch,
                    fetch_offset: self.offset,
                    last_fetched_epoch: self.last_epoch,
                    high_watermark: self.high_watermark,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        request.replica_state.replica_id = self.id;
        let response = self.client.call(&request, |_| false)?;
        let partition = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        let Some(partition) = partition else {
            self.retry(-1);
            return Ok(());
        };
        if partition.error_code != 0 {
            self.retry(partition.current_leader.leader_epoch);
        } else if partition.snapshot_id.epoch >= 0 {
            self.download(partition.snapshot_id.end_offset, partition.snapshot_id.epoch, sink)?;
        } else if partition.diverging_epoch.epoch >= 0 {
            ensure!(limit == i64::MAX, "committed records before {} were lost", self.offset);
            // Without a copy of the log, only the committed part is known to match.
            (self.offset, self.last_epoch) = (0, 0);
        } else {
            self.high_watermark = partition.high_watermark;
            let mut rest = partition.records.map(|it| it.into_bytes()).unwrap_or_default();
            while let Some(batch) = next_batch(&mut rest)?.filter(|_| self.offset < limit) {
                let base = batch.base_offset();
                ensure!(base == self.offset, "fetched offset {base}, expected {}", self.offset);
                (self.offset, self.last_epoch) = (batch.end_offset(), batch.leader_epoch());
                sink(Fetched::Batch(batch))?;
            }
        }
        Ok(())
    }

    /// Adopts a later epoch, or waits for Kafka's retry backoff and moves to another controller.
    fn retry(&mut self, leader_epoch: i32) {
        if leader_epoch > self.leader_epoch {
            self.leader_epoch = leader_epoch;
        } else {
            std::thread::sleep(Duration::from_millis(20));
            self.client.try_next();
        }
    }

    fn download(&mut self, end_offset: i64, epoch: i32, sink: Sink<'_>) -> Result<()> {
        (self.offset, self.last_epoch) = (0, 0);
        sink(Fetched::Snapshot)?;
        let (mut position, mut rest) = (0, Bytes::new());
        loop {
            let request = FetchSnapshotRequest {
                cluster_id: Some(self.client.cluster_id.clone()),
                replica_id: self.id,
                max_bytes: MAX_BYTES,
                topics: vec![FetchSnapshotRequestTopic {
                    name: "__cluster_metadata".to_owned(),
                    partitions: vec![FetchSnapshotRequestPartition {
                        current_leader_epoch: self.leader_epoch,
                        snapshot_id: FetchSnapshotId { end_offset, epoch, ..Default::default() },
                        position,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let topics = self.client.call(&request, |_| false)?.topics;
            let chunk = topics.into_iter().flat_map(|topic| topic.partitions).next();
            // After a leader change or the snapshot's deletion, the next Fetch starts again.
            let Some(chunk) = chunk.filter(|chunk| chunk.error_code == 0) else {
                return sink(Fetched::Snapshot);
            };
            let (bytes, mut joined) = (chunk.unaligned_records.into_bytes(), BytesMut::from(rest));
            position += i64::try_from(bytes.len())?;
            joined.extend_from_slice(&bytes);
            rest = joined.freeze();
            while let Some(batch) = next_batch(&mut rest)? {
                sink(Fetched::Batch(batch))?;
            }
            if position >= chunk.size {
                ensure!(rest.is_empty(), "snapshot {end_offset}-{epoch} ends inside a batch");
                (self.offset, self.last_epoch) = (end_offset, epoch);
                return Ok(());
            }
        }
    }
}

/// Takes a whole batch from the front. Skips the checksum, to keep 1,000 brokers cheap.
fn next_batch(bytes: &mut Bytes) -> Result<Option<Batch>> {
    match Batch::parse_unchecked(bytes) {
        Ok((batch, rest)) => {
            *bytes = rest;
            Ok(Some(batch))
        }
        Err(BatchError::Incomplete { .. }) => Ok(None),
        Err(error) => Err(error).context("a fetched batch is invalid"),
    }
}
