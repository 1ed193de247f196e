//! Admin clients: they create and delete topics, move partitions and leaders, and describe the quorum.

use std::collections::BTreeSet;

use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, CreatableReplicaAssignment, CreatableTopic,
    CreatableTopicConfig, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    DescribeQuorumRequest, DescribeQuorumRequestTopic, ElectLeadersRequest, ReassignablePartition,
    ReassignableTopic,
};

use super::broker::broker_id;
use super::model::{MIN_ISR, Model, UNCLEAN_ELECTION};
use super::rpc::{Body, Request};
use crate::random::Random;

/// The number of topics at which clients delete one instead of creating more.
const MAX_TOPICS: usize = 6;

#[derive(Default)]
pub(super) struct Admin {
    /// The names of the topics that a client has tried to delete.
    pub(super) deletions: BTreeSet<String>,
    /// The topic, partition and target of each requested reassignment. `None` cancels.
    pub(super) reassignments: BTreeSet<(String, i32, Option<Vec<i32>>)>,
    names: u64,
}

impl Admin {
    pub(super) fn request(
        &mut self,
        model: &Model,
        brokers: usize,
        random: &mut Random,
    ) -> Request {
        let is_forwarded = random.percent(50);
        let timeout_ms = random.pick(&[50, 30_000, 30_000]);
        let is_moving = model.partitions.values().any(|it| it.is_reassigning());
        let reassigns = random.percent(if is_moving { 50 } else { 25 });
        let request = if reassigns && !model.partitions.is_empty() {
            self.reassign(model, brokers, random)
        } else if is_forwarded && random.percent(30) {
            describe_quorum(random)
        } else if random.percent(8) {
            let body =
                ElectLeadersRequest { topic_partitions: None, timeout_ms, ..Default::default() };
            Request::new(random.pick(&[1, 2]), Body::ElectLeaders(body))
        } else if model.topics.len() >= MAX_TOPICS || random.percent(15) {
            self.delete(model, timeout_ms, random)
        } else {
            // Reusing a recent name races with its creation and deletion.
            let count = random.pick(&[1, 1, 2]);
            self.names += if random.percent(75) { count } else { 0 };
            let topics = (0..count).map(|n| topic(self.names + n, brokers, random)).collect();
            let body = CreateTopicsRequest { topics, timeout_ms, ..Default::default() };
            Request::new(random.pick(&[2, 4, 5, 7, 7]), Body::CreateTopics(body))
        };
        Request { is_forwarded, ..request }
    }

    fn reassign(&mut self, model: &Model, brokers: usize, random: &mut Random) -> Request {
        // Reassignments are short, so a random choice would rarely replace or cancel one.
        let moving = model.partitions.iter().find(|(_, it)| it.is_reassigning());
        let moving = moving.map(|(key, _)| key).filter(|_| random.percent(60));
        let keys: Vec<_> = model.partitions.keys().collect();
        let &(topic, partition_index) = moving.unwrap_or_else(|| random.pick(&keys));
        let (first, count) = (random.index(brokers), random.pick(&[1, 2, 2, 3, 3]));
        let replicas: Option<Vec<_>> = (moving.is_none() || random.percent(50))
            .then(|| (0..count).map(|n| broker_id((first + n) % brokers)).collect());
        let name = model.topics[&topic].name.to_string();
        self.reassignments.insert((name.clone(), partition_index, replicas.clone()));
        let partitions =
            vec![ReassignablePartition { partition_index, replicas, ..Default::default() }];
        let topics = vec![ReassignableTopic { name, partitions, ..Default::default() }];
        let body = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        Request::new(random.pick(&[0, 1]), Body::Reassign(body))
    }

    fn delete(&mut self, model: &Model, timeout_ms: i32, random: &mut Random) -> Request {
        // Most deletions hit the youngest topic, so that the others collect a long history.
        let mut names: Vec<&str> = model.topics.values().map(|topic| &*topic.name).collect();
        names.sort_unstable();
        let name = match (random.below(10), names.last()) {
            (0, Some(_)) => random.pick(&names).to_owned(),
            (1..=7, Some(youngest)) => (*youngest).to_owned(),
            _ => topic_name(self.names),
        };
        self.deletions.insert(name.clone());
        let version = random.pick(&[1, 5, 6, 6]);
        let mut body = DeleteTopicsRequest { timeout_ms, ..Default::default() };
        match model.topic_id(&name).filter(|_| random.percent(50)) {
            _ if version < 6 => body.topic_names.push(name),
            Some(topic_id) => body.topics.push(DeleteTopicState { topic_id, ..Default::default() }),
            None => body.topics.push(DeleteTopicState { name: Some(name), ..Default::default() }),
        }
        Request::new(version, Body::DeleteTopics(body))
    }
}

fn topic_name(number: u64) -> String {
    format!("t{number:03}")
}

fn topic(number: u64, brokers: usize, random: &mut Random) -> CreatableTopic {
    let mut topic = CreatableTopic {
        name: topic_name(number),
        num_partitions: random.pick(&[1, 2, 3, 5]),
        replication_factor: random.pick(&[1, 2, 3, 3, 3]),
        ..Default::default()
    };
    if random.percent(20) {
        let replicas = random.pick(&[2, 3, brokers]);
        let assign = |partition_index| {
            let first = random.index(brokers);
            let broker_ids = (0..replicas).map(|n| broker_id((first + n) % brokers)).collect();
            CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
        };
        topic.assignments = (0..topic.num_partitions).map(assign).collect();
        (topic.num_partitions, topic.replication_factor) = (-1, -1);
    }
    let min_isr = random.pick(&["1", "2", "2", "3"]);
    for (percent, name, value) in [(60, MIN_ISR, min_isr), (15, UNCLEAN_ELECTION, "true")] {
        if random.percent(percent) {
            let (name, value) = (name.to_owned(), Some(value.to_owned()));
            topic.configs.push(CreatableTopicConfig { name, value, ..Default::default() });
        }
    }
    topic
}

fn describe_quorum(random: &mut Random) -> Request {
    let topic = DescribeQuorumRequestTopic {
        topic_name: "__cluster_metadata".to_owned(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let body = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    Request::new(random.pick(&[0, 1, 2]), Body::DescribeQuorum(body))
}
