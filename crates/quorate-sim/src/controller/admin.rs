//! Admin clients: they create and delete topics, move partitions and leaders, change the min ISR and
//! the ELR feature, and describe the quorum.

use std::collections::BTreeSet;

use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, CreatableReplicaAssignment, CreatableTopic,
    CreatableTopicConfig, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    DescribeQuorumRequest, DescribeQuorumRequestTopic, ElectLeadersRequest, ElectLeadersTopic,
    FeatureUpdateKey, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource,
    IncrementalAlterableConfig, ReassignablePartition, ReassignableTopic, UpdateFeaturesRequest,
};

use super::broker::broker_id;
use super::model::{
    BROKER_RESOURCE, DEMOTED, ELR_FEATURE, MIN_ISR, Model, PartitionKey, TOPIC_RESOURCE,
    TRANSACTION_TOPIC, UNCLEAN_ELECTION,
};
use super::rpc::{Body, Request};
use super::settings::Settings;
use crate::random::Random;

/// The number of topics at which clients delete one instead of creating more.
const MAX_TOPICS: usize = 6;

/// The election type of ElectLeaders.
pub(super) const UNCLEAN: i8 = 1;
const SET: i8 = 0;
const DELETE: i8 = 1;
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

#[derive(Default)]
pub(super) struct Admin {
    /// The names of the topics that a client has tried to delete.
    pub(super) deletions: BTreeSet<String>,
    /// The topic, partition and target of each requested reassignment. `None` cancels.
    pub(super) reassignments: BTreeSet<(String, i32, Option<Vec<i32>>)>,
    /// Whether a client has tried to change a min ISR or the ELR feature.
    pub(super) has_reconfigured: bool,
    /// The partitions for which an operator has requested an unclean election.
    forced: BTreeSet<PartitionKey>,
    names: u64,
}

impl Admin {
    pub(super) fn request(
        &mut self,
        model: &Model,
        settings: &Settings,
        random: &mut Random,
    ) -> Request {
        let brokers = settings.brokers;
        let is_forwarded = random.percent(50);
        let timeout_ms = random.pick(&[50, 30_000, 30_000]);
        let is_moving = model.partitions.values().any(|it| it.is_reassigning());
        let reassigns = random.percent(if settings.plans > 0 {
            5
        } else if is_moving {
            50
        } else {
            25
        });
        let request = if settings.demotions > 0 && random.percent(settings.demotions) {
            let broker = broker_id(random.index(brokers));
            let value = (!model.demoted.contains(&broker)).then_some("true");
            alter_config((BROKER_RESOURCE, &broker.to_string()), DEMOTED, value, random)
        } else if settings.plans > 0 && model.topics.len() > 1 && random.percent(settings.plans) {
            super::plans::request(model, random)
        } else if random.percent(settings.reconfigurations) {
            self.has_reconfigured = true;
            match settings.supports_elr() && random.percent(40) {
                true => switch_elr(model, random),
                false => set_min_isr(model, random),
            }
        } else if reassigns && !model.partitions.is_empty() {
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
            let mut topics =
                Vec::from_iter((0..count).map(|n| topic(self.names + n, settings, random)));
            if settings.has_transactions && !model.has_transactions() {
                topics[0].name = TRANSACTION_TOPIC.to_owned();
            }
            let body = CreateTopicsRequest { topics, timeout_ms, ..Default::default() };
            Request::new(random.pick(&[2, 4, 5, 7, 7]), Body::CreateTopics(body))
        };
        Request { is_forwarded, ..request }
    }

    /// Whether the topic's config or an operator allows an unclean election.
    pub(super) fn allows_unclean_election(&self, model: &Model, key: PartitionKey) -> bool {
        model.topics[&key.0].allows_unclean_election || self.forced.contains(&key)
    }

    pub(super) fn force_elections(&mut self, model: &Model, keys: &[PartitionKey]) -> Request {
        self.forced.extend(keys);
        let topics = keys.chunk_by(|a, b| a.0 == b.0).map(|keys| ElectLeadersTopic {
            topic: model.topics[&keys[0].0].name.to_string(),
            partitions: keys.iter().map(|key| key.1).collect(),
            ..Default::default()
        });
        let topic_partitions = Some(topics.collect());
        let body =
            ElectLeadersRequest { election_type: UNCLEAN, topic_partitions, ..Default::default() };
        Request::new(2, Body::ElectLeaders(body))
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

/// Sets the cluster default, or sets or deletes the value of a topic. The value can be unchanged.
fn set_min_isr(model: &Model, random: &mut Random) -> Request {
    let names: Vec<&str> = model.topics.values().map(|topic| &*topic.name).collect();
    let (resource_type, name) = match names.is_empty() || random.percent(50) {
        true => (BROKER_RESOURCE, ""),
        false => (TOPIC_RESOURCE, random.pick(&names)),
    };
    let deletes = resource_type == TOPIC_RESOURCE && random.percent(25);
    let value = (!deletes).then(|| random.pick(&["1", "2", "2", "3"]));
    alter_config((resource_type, name), MIN_ISR, value, random)
}

pub(super) fn alter_config(
    (resource_type, name): (i8, &str),
    key: &str,
    value: Option<&str>,
    random: &mut Random,
) -> Request {
    let config = IncrementalAlterableConfig {
        name: key.to_owned(),
        config_operation: if value.is_some() { SET } else { DELETE },
        value: value.map(str::to_owned),
        ..Default::default()
    };
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: vec![config],
        ..Default::default()
    }];
    let body = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    Request::new(random.pick(&[0, 1]), Body::AlterConfigs(body))
}

/// Enables or disables the ELR feature, or sometimes enables it again.
fn switch_elr(model: &Model, random: &mut Random) -> Request {
    let enables = !model.has_elr || random.percent(30);
    let feature_updates = vec![FeatureUpdateKey {
        feature: ELR_FEATURE.to_owned(),
        max_version_level: enables.into(),
        upgrade_type: if enables { UPGRADE } else { SAFE_DOWNGRADE },
        ..Default::default()
    }];
    let body = UpdateFeaturesRequest { feature_updates, ..Default::default() };
    Request::new(random.pick(&[1, 2]), Body::UpdateFeatures(body))
}

fn topic_name(number: u64) -> String {
    format!("t{number:03}")
}

fn topic(number: u64, settings: &Settings, random: &mut Random) -> CreatableTopic {
    let brokers = settings.brokers;
    let mut topic = CreatableTopic {
        name: topic_name(number),
        num_partitions: random.pick(&[1, 2, 3, 5]),
        replication_factor: random.pick(&[1, 2, 3, 3, 3]),
        ..Default::default()
    };
    if settings.favours_disconnections {
        return CreatableTopic { replication_factor: 3, ..topic };
    }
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
