//! Timed work. Requests are encoded before the clock starts, and responses are decoded after it
//! stops, so that an unoptimized build generates load cheaply.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::{Bytes, BytesMut};
use quorate_testkit::client::{Connection, decode, encode, exchange, is_retriable};
use quorate_wire::Message;
use quorate_wire::frame::SIZE_LEN;
use quorate_wire::message::{
    AclCreation, AlterPartitionRequest, AlterPartitionRequestPartition, AlterPartitionRequestTopic,
    CreatableTopic, CreateAclsRequest, CreatePartitionsRequest, CreatePartitionsTopic,
    CreateTopicsRequest, DefaultPrincipalData, DeleteTopicState, DeleteTopicsRequest,
    EnvelopeRequest, IsrBrokerState, Request,
};

use super::{FIRST_BROKER, Load};

/// A request may write 10,000 records, one for each partition and each topic.
const PARTITIONS_PER_REQUEST: usize = 5000;
/// The number of entries in other requests.
const ENTRIES_PER_REQUEST: usize = 1000;
const ACLS_PER_REQUEST: usize = 100;
const TIMEOUT_MS: i32 = 180_000;
pub(super) const UNKNOWN_SERVER_ERROR: i16 = -1;
const TOPIC_ALREADY_EXISTS: i16 = 36;

/// The elapsed time of some work, and the CPU time that the active controller used in it.
#[derive(Clone, Copy, Default)]
pub struct Cost {
    pub seconds: f64,
    pub cpu_seconds: f64,
}

/// A topic's name and its number of partitions.
pub(super) type Topic = (String, usize);

impl Load {
    /// Adds `count` partitions in topics of `per_topic`, with large requests on `in_flight`
    /// connections. Huge topics grow with CreatePartitions.
    pub fn fill(&mut self, count: usize, per_topic: usize, in_flight: usize) -> Result<Cost> {
        let topics = self.plan(count, per_topic);
        let created =
            self.create(&topics, (PARTITIONS_PER_REQUEST / per_topic).max(1), in_flight)?;
        let mut requests = Vec::new();
        for (name, size) in &topics {
            for current in (PARTITIONS_PER_REQUEST..*size).step_by(PARTITIONS_PER_REQUEST) {
                let count = (current + PARTITIONS_PER_REQUEST).min(*size);
                requests.push(CreatePartitionsRequest {
                    topics: vec![CreatePartitionsTopic {
                        name: name.clone(),
                        count: count.try_into()?,
                        assignments: None,
                        ..Default::default()
                    }],
                    timeout_ms: TIMEOUT_MS,
                    ..Default::default()
                });
            }
        }
        let grown =
            self.send(requests, 1, |it| it.results.iter().map(|it| it.error_code).collect())?;
        Ok(Cost {
            seconds: created.seconds + grown.seconds,
            cpu_seconds: created.cpu_seconds + grown.cpu_seconds,
        })
    }

    /// Like [`Load::fill`], and verifies the result. Creation and fencing first run twice at a
    /// tenth of the size, so that a JVM has compiled them.
    pub fn fill_warm(&mut self, count: usize, per_topic: usize, in_flight: usize) -> Result<Cost> {
        for _ in 0..2 {
            self.fill(count / 10, per_topic, 1)?;
            self.remove_broker(FIRST_BROKER, false)?;
            self.unfence(FIRST_BROKER)?;
            self.expand_isrs()?;
            self.shrink_to(0)?;
            self.verify()?;
        }
        self.settle()?;
        let cost = self.fill(count, per_topic, in_flight)?;
        self.verify().map(|_| cost)
    }

    /// Like [`Load::fill`], with one request for each topic of at most 5,000 partitions.
    pub fn fill_singly(
        &mut self,
        count: usize,
        per_topic: usize,
        in_flight: usize,
    ) -> Result<Cost> {
        let topics = self.plan(count, per_topic);
        self.create(&topics, 1, in_flight)
    }

    /// Creates topics of one partition, in envelopes that a broker forwards for an ordinary user.
    pub fn create_forwarded(&mut self, count: usize, in_flight: usize) -> Result<Cost> {
        let mut requests = Vec::new();
        for topic in self.plan(count, 1).chunks(1) {
            requests.push(forwarded(&creation(topic))?);
        }
        self.send(requests, in_flight, |envelope| {
            match envelope.response_data.clone().map(decode::<CreateTopicsRequest>) {
                Some(Ok(response)) => response.topics.iter().map(|it| it.error_code).collect(),
                _ => vec![envelope.error_code, UNKNOWN_SERVER_ERROR],
            }
        })
    }

    /// Creates a topic on whichever controller becomes active. Returns the time since `start`.
    pub fn first_write(&mut self, start: Instant) -> Result<Duration> {
        let request = creation(&self.plan(1, 1));
        let response = self
            .client
            .call(&request, |it| it.topics.iter().any(|it| is_retriable(it.error_code)))?;
        let elapsed = start.elapsed();
        // An attempt that got no response may have succeeded.
        let error = response.topics.first().map(|topic| topic.error_code);
        ensure!(matches!(error, Some(0 | TOPIC_ALREADY_EXISTS)), "cannot write: {response:?}");
        let now = self.cluster.wait_for_leader(0)?;
        (self.epoch, self.committed) = (now.epoch, now.high_watermark);
        Ok(elapsed)
    }

    /// Kills and starts all controllers, and verifies their state. Returns the time from their
    /// start to the first write.
    pub fn restart(&mut self) -> Result<Duration> {
        self.check_epoch()?;
        self.cluster.kill_all();
        let start = Instant::now();
        self.cluster.start_controllers()?;
        let elapsed = self.first_write(start)?;
        self.verify_state().map(|()| elapsed)
    }

    /// Like [`Load::verify`], and also checks that a new active controller knows all topics.
    pub fn verify_state(&mut self) -> Result<()> {
        for topics in self.topics.chunks(ENTRIES_PER_REQUEST) {
            let topic = |(name, _): &Topic| CreatableTopic {
                name: name.clone(),
                num_partitions: 1,
                replication_factor: 1,
                ..Default::default()
            };
            let topics = topics.iter().map(topic).collect();
            let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
            for topic in self.client.call(&request, |_| false)?.topics {
                let is_known = topic.error_code == TOPIC_ALREADY_EXISTS;
                ensure!(is_known, "the controller has lost {}", topic.name);
            }
        }
        self.verify().map(drop)
    }

    /// Deletes the oldest topics, until at most `count` partitions remain.
    pub fn shrink_to(&mut self, count: usize) -> Result<Cost> {
        let mut kept = 0;
        let last = self.topics.iter().rposition(|(_, size)| {
            kept += size;
            kept > count
        });
        let topics: Vec<Topic> = self.topics.drain(..last.map_or(0, |index| index + 1)).collect();
        let state =
            |(name, _): &Topic| DeleteTopicState { name: Some(name.clone()), ..Default::default() };
        let requests = topics.chunks(ENTRIES_PER_REQUEST).map(|topics| DeleteTopicsRequest {
            topics: topics.iter().map(state).collect(),
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        });
        self.send(requests, 1, |it| it.responses.iter().map(|it| it.error_code).collect())
    }

    /// Lets `count` users read one topic of a `team` each. Every tenth ACL is for a prefix.
    pub fn create_acls(&mut self, team: &str, count: usize) -> Result<Cost> {
        let acl = |n: usize| AclCreation {
            resource_type: 2,
            resource_name: format!("{team}-{n}-events"),
            resource_pattern_type: if n.is_multiple_of(10) { 4 } else { 3 },
            principal: format!("User:user-{n}"),
            host: "*".to_owned(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        };
        let numbers: Vec<usize> = (self.acls..self.acls + count).collect();
        self.acls += count;
        let requests = numbers.chunks(ACLS_PER_REQUEST).map(|numbers| CreateAclsRequest {
            creations: numbers.iter().copied().map(acl).collect(),
            ..Default::default()
        });
        self.send(requests, 1, |it| it.results.iter().map(|it| it.error_code).collect())
    }

    /// Has all leaders add the broker that has returned to their ISRs, with AlterPartition.
    pub fn expand_isrs(&mut self) -> Result<Cost> {
        self.verify()?;
        let returned = self.absent.take().context("no broker has left")?;
        let member = |&broker_id: &i32| IsrBrokerState {
            broker_id,
            broker_epoch: self.brokers[&broker_id].epoch(),
            ..Default::default()
        };
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for partition in self.image.partitions.values().filter(|it| it.replicas.contains(&returned))
        {
            let entry = AlterPartitionRequestPartition {
                partition_index: partition.partition_id,
                leader_epoch: partition.leader_epoch,
                partition_epoch: partition.partition_epoch,
                new_isr_with_epochs: partition.replicas.iter().map(member).collect(),
                ..Default::default()
            };
            by_leader.entry(partition.leader).or_default().push((partition.topic_id, entry));
        }
        let mut requests = Vec::new();
        for (leader, entries) in &by_leader {
            for entries in entries.chunks(ENTRIES_PER_REQUEST) {
                let topics =
                    entries.chunk_by(|a, b| a.0 == b.0).map(|entries| AlterPartitionRequestTopic {
                        topic_id: entries[0].0,
                        partitions: entries.iter().map(|(_, entry)| entry.clone()).collect(),
                        ..Default::default()
                    });
                requests.push(AlterPartitionRequest {
                    broker_id: *leader,
                    broker_epoch: self.brokers[leader].epoch(),
                    topics: topics.collect(),
                    ..Default::default()
                });
            }
        }
        self.send(requests, by_leader.len(), |response| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|it| it.error_code).chain([response.error_code]).collect()
        })
    }

    /// Names new topics of `per_topic` partitions, `count` in all, and expects them in the log.
    fn plan(&mut self, count: usize, per_topic: usize) -> Vec<Topic> {
        let topic = |first| {
            self.names += 1;
            (format!("topic-{}", self.names), per_topic.min(count - first))
        };
        let topics: Vec<Topic> = (0..count).step_by(per_topic).map(topic).collect();
        self.topics.extend_from_slice(&topics);
        topics
    }

    fn create(&mut self, topics: &[Topic], per_request: usize, in_flight: usize) -> Result<Cost> {
        let requests = topics.chunks(per_request).map(creation);
        self.send(requests, in_flight, |it| it.topics.iter().map(|it| it.error_code).collect())
    }

    /// Sends requests to the active controller. Fails unless all `errors` of all responses are 0.
    pub(super) fn send<R: Request>(
        &mut self,
        requests: impl IntoIterator<Item = R>,
        in_flight: usize,
        errors: impl Fn(&R::Response) -> Vec<i16>,
    ) -> Result<Cost> {
        let frames = requests.into_iter().map(|it| encode(&it)).collect::<Result<Vec<_>>>()?;
        let leader = self.leader()?;
        let port = self.cluster.port(leader)?;
        let connections = (0..in_flight).map(|_| Connection::open(port));
        let mut connections = connections.collect::<Result<Vec<_>>>()?;
        let (before, start) = (self.cluster.usage(leader)?, Instant::now());
        let responses = exchange(&mut connections, &frames).context(R::NAME)?;
        let seconds = start.elapsed().as_secs_f64();
        let cpu_seconds = self.cluster.usage(leader)?.cpu_seconds - before.cpu_seconds;
        self.mark_committed()?;
        for response in responses {
            let error = errors(&decode::<R>(response)?).into_iter().find(|&error| error != 0);
            ensure!(error.is_none(), "{} failed with error code {}", R::NAME, error.unwrap_or(0));
        }
        Ok(Cost { seconds, cpu_seconds })
    }
}

/// Wraps a request as a broker does for an ordinary user.
pub(super) fn forwarded(request: &impl Request) -> Result<EnvelopeRequest> {
    let user = DefaultPrincipalData {
        kind: "User".to_owned(),
        name: "user-1".to_owned(),
        ..Default::default()
    };
    // The principal's version comes first.
    let mut principal = BytesMut::zeroed(2);
    user.encode(0, &mut principal)?;
    Ok(EnvelopeRequest {
        request_data: Bytes::from(encode(request)?).slice(SIZE_LEN..),
        request_principal: Some(principal.freeze()),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
        ..Default::default()
    })
}

fn creation(topics: &[Topic]) -> CreateTopicsRequest {
    let topics = topics.iter().map(|(name, size)| CreatableTopic {
        name: name.clone(),
        num_partitions: PARTITIONS_PER_REQUEST.min(*size).try_into().unwrap_or(i32::MAX),
        replication_factor: 3,
        ..Default::default()
    });
    CreateTopicsRequest { topics: topics.collect(), timeout_ms: TIMEOUT_MS, ..Default::default() }
}
