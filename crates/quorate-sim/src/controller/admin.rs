//! Admin clients: they create and delete topics, and describe the quorum.

use std::collections::BTreeSet;

use quorate_wire::message::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
    DeleteTopicState, DeleteTopicsRequest, DescribeQuorumRequest, DescribeQuorumRequestTopic,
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
        let request = if is_forwarded && random.percent(30) {
            describe_quorum(random)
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
