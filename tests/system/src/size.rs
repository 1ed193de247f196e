//! The partitions and client connections that give three brokers the size of a real cluster.

mod connections;

use anyhow::{Context, Result, ensure};
use quorate_admin::block_on;
use quorate_testkit::{ProcessCluster, TIMEOUT};
use quorate_wire::message::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use rustix::process::{Resource, getrlimit, setrlimit};

pub(crate) use self::connections::{Connections, Greeting};

pub(crate) const TOPIC_PREFIX: &str = "data-";
pub(crate) const PER_TOPIC: usize = 6;

/// A broker property. Without it, all [`Connections`] would close together after ten minutes.
pub(crate) const KEEP_IDLE_CONNECTIONS: &str = "connections.max.idle.ms=172800000";

/// The size of a cluster.
#[derive(Clone, Copy, PartialEq)]
pub struct Size {
    /// Each has a replica on every broker.
    pub partitions: usize,
    /// The idle client connections of each broker.
    pub connections: usize,
}

impl Size {
    pub const SMALL: Size = Size { partitions: 12, connections: 8 };
    pub const REAL: Size = Size { partitions: 3000, connections: 4000 };

    /// Lets this process open the connections to three brokers.
    pub(crate) fn reserve_files(self) -> Result<()> {
        let (limit, needed) = (raise_file_limit()?, 3 * self.connections as u64 + 500);
        ensure!(limit >= needed, "{needed} open files are needed, but `ulimit -Hn` is {limit}");
        Ok(())
    }

    /// Creates the partitions. Returns the topics with the lowest and the highest id, which are the
    /// first and the last that a Quorate controller changes when it removes a broker.
    pub(crate) fn create_topics(
        self,
        cluster: &ProcessCluster,
        brokers: [i32; 3],
    ) -> Result<[String; 2]> {
        let assignment = |(partition_index, broker_ids)| CreatableReplicaAssignment {
            partition_index,
            broker_ids,
            ..Default::default()
        };
        let topics = (0..self.partitions / PER_TOPIC).map(|number| CreatableTopic {
            name: format!("{TOPIC_PREFIX}{number}"),
            num_partitions: -1,
            replication_factor: -1,
            configs: vec![CreatableTopicConfig {
                name: "min.insync.replicas".to_owned(),
                value: Some("2".to_owned()),
                ..Default::default()
            }],
            assignments: (0..).zip(placement(brokers)).map(assignment).collect(),
            ..Default::default()
        });
        let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        let admin = cluster.admin().with_timeout(TIMEOUT);
        let mut topics = block_on(admin.send_to_controller(&request))?.topics;
        for topic in &topics {
            ensure!(topic.error_code == 0, "cannot create a topic: {topic:?}");
        }
        topics.sort_by_key(|topic| topic.topic_id);
        let (first, last) = topics.first().zip(topics.last()).context("no topic was created")?;
        Ok([first.name.clone(), last.name.clone()])
    }
}

/// Returns the replicas of a topic's partitions. As after automatic placement, the survivors share
/// the leaderships of a lost broker.
pub(crate) fn placement(brokers: [i32; 3]) -> impl Iterator<Item = Vec<i32>> {
    (0..PER_TOPIC).map(move |partition| {
        let step = 1 + partition / brokers.len();
        [0, step, 2 * step].map(|it| brokers[(partition + it) % brokers.len()]).to_vec()
    })
}

/// Raises the limit on open files as far as allowed, and returns it. Child processes inherit it.
pub(crate) fn raise_file_limit() -> Result<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum.or(limit.current);
    setrlimit(Resource::Nofile, limit).context("cannot raise the limit on open files")?;
    Ok(limit.current.unwrap_or(u64::MAX))
}
