//! The brokers' own view of the partitions.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_testkit::{ProcessCluster, TIMEOUT};
use quorate_wire::message::{
    FetchPartition, FetchRequest, FetchTopic, MetadataRequest, MetadataRequestTopic,
    MetadataResponsePartition, MetadataResponseTopic,
};

use super::{BROKERS, VICTIM};

/// The pause between two requests for the topics with traffic.
const POLL: Duration = Duration::from_millis(20);
const UNKNOWN_LEADER_EPOCH: i16 = 75;

/// A connection to each of some brokers.
pub(super) struct Brokers(Vec<BlockingConnection>);

fn connect(cluster: &ProcessCluster, id: i32) -> Result<BlockingConnection> {
    Ok(BlockingConnection::open(
        &Connector::plaintext(),
        &Endpoint::new("127.0.0.1", cluster.port(id)?),
        TIMEOUT,
    )?)
}

impl Brokers {
    pub(super) fn connect(cluster: &ProcessCluster, ids: &[i32]) -> Result<Brokers> {
        ids.iter().map(|&id| connect(cluster, id)).collect::<Result<_>>().map(Brokers)
    }

    /// Tells whether each broker describes `count` partitions that satisfy `condition`.
    pub(super) fn have(&mut self, count: usize, condition: Condition) -> Result<bool> {
        Ok(self.count([condition])? >= [count])
    }

    /// Returns for each condition the fewest partitions that satisfy it on any broker.
    pub(super) fn count<const N: usize>(
        &mut self,
        conditions: [Condition; N],
    ) -> Result<[usize; N]> {
        let request = MetadataRequest { topics: None, ..Default::default() };
        let mut counts = [usize::MAX; N];
        for broker in &mut self.0 {
            let topics = broker.send(&request)?.topics;
            for (count, condition) in counts.iter_mut().zip(conditions) {
                *count = partitions(&topics).filter(|it| condition(it)).count().min(*count);
            }
        }
        Ok(counts)
    }

    /// Returns the time at which all brokers describe these topics without the victim, and the time
    /// at which their replicas have the new leader epochs. Kafka updates its cache first.
    pub(super) fn wait_for_removal(&mut self, names: &[String]) -> Result<[Instant; 2]> {
        let topic =
            |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(names.iter().map(topic).collect()),
            ..Default::default()
        };
        let mut topics = Vec::new();
        let known = self.poll("ISRs without the lost broker", |broker| {
            topics = broker.send(&request)?.topics;
            Ok(topics.iter().all(|it| it.error_code == 0) && partitions(&topics).all(lacks_victim))
        })?;
        let partition = |it: &MetadataResponsePartition| FetchPartition {
            partition: it.partition_index,
            current_leader_epoch: it.leader_epoch,
            ..Default::default()
        };
        let topics = topics.iter().map(|it| FetchTopic {
            topic_id: it.topic_id,
            partitions: it.partitions.iter().map(partition).collect(),
            ..Default::default()
        });
        let fetch = FetchRequest { topics: topics.collect(), ..Default::default() };
        let applied = self.poll("the new leader epochs", |broker| {
            let response = broker.send(&fetch)?;
            ensure!(response.error_code == 0, "cannot fetch: {response:?}");
            let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
            Ok(partitions.all(|it| it.error_code != UNKNOWN_LEADER_EPOCH))
        })?;
        Ok([known, applied])
    }

    fn poll(
        &mut self,
        what: &str,
        mut is_done: impl FnMut(&mut BlockingConnection) -> Result<bool>,
    ) -> Result<Instant> {
        let start = Instant::now();
        for broker in &mut self.0 {
            while !is_done(broker)? {
                ensure!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
                sleep(POLL);
            }
        }
        Ok(Instant::now())
    }
}

pub(super) type Condition = fn(&MetadataResponsePartition) -> bool;

pub(super) fn is_in_sync(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() == BROKERS.len()
}

pub(super) fn is_balanced(partition: &MetadataResponsePartition) -> bool {
    is_in_sync(partition) && partition.replica_nodes.first() == Some(&partition.leader_id)
}

pub(super) fn lacks_victim(partition: &MetadataResponsePartition) -> bool {
    partition.isr_nodes.len() == BROKERS.len() - 1 && !partition.isr_nodes.contains(&VICTIM)
}

fn partitions(
    topics: &[MetadataResponseTopic],
) -> impl Iterator<Item = &MetadataResponsePartition> {
    topics.iter().flat_map(|topic| &topic.partitions)
}
