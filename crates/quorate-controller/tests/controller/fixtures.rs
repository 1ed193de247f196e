//! Records and requests that several test modules use.

use bytes::Bytes;
use quorate_wire::Uuid;
use quorate_wire::message::*;
use quorate_wire::metadata::{ConfigRecord, MetadataRecord, RegisterBrokerRecord};

use crate::harness::{Harness, decode_response, request_frame};

pub(crate) fn directory(broker: i32) -> Uuid {
    Uuid((1000 + i128::from(broker)).to_be_bytes())
}

/// An unfenced broker with epoch 0, one directory and no rack.
pub(crate) fn broker(id: i32) -> RegisterBrokerRecord {
    let log_dirs = vec![directory(id)];
    RegisterBrokerRecord {
        broker_id: id,
        rack: None,
        fenced: false,
        log_dirs,
        ..Default::default()
    }
}

pub(crate) fn add_brokers(
    h: &mut Harness,
    brokers: impl IntoIterator<Item = RegisterBrokerRecord>,
) {
    h.inherit(&brokers.into_iter().map(MetadataRecord::RegisterBroker).collect::<Vec<_>>());
    h.take_batches();
}

/// An active controller with the brokers 1, 2 and 3.
pub(crate) fn cluster() -> Harness {
    let mut h = Harness::new();
    add_brokers(&mut h, [1, 2, 3].map(broker));
    h
}

pub(crate) fn broker_config(resource: &str, name: &str, value: Option<&str>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: 4,
        resource_name: resource.to_owned(),
        name: name.to_owned(),
        value: value.map(str::to_owned),
        ..Default::default()
    })
}

pub(crate) fn topic(name: &str, num_partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic { name: name.into(), num_partitions, replication_factor, ..Default::default() }
}

/// A topic with one replica and these configs.
pub(crate) fn configured(name: &str, configs: &[(&str, &str)]) -> CreatableTopic {
    let configs = configs.iter().map(|&(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    CreatableTopic { configs: configs.collect(), ..topic(name, 1, 1) }
}

/// A topic with a manual assignment.
pub(crate) fn assigned(name: &str, partitions: &[(i32, &[i32])]) -> CreatableTopic {
    let assignments = partitions.iter().map(|&(partition_index, ids)| CreatableReplicaAssignment {
        partition_index,
        broker_ids: ids.to_vec(),
        ..Default::default()
    });
    CreatableTopic { assignments: assignments.collect(), ..topic(name, -1, -1) }
}

pub(crate) fn creation(topics: impl IntoIterator<Item = CreatableTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest { topics: topics.into_iter().collect(), ..Default::default() }
}

pub(crate) fn create(h: &mut Harness, topic: CreatableTopic) -> CreatableTopicResult {
    let [result] = h.call(&creation([topic])).topics.try_into().unwrap();
    result
}

pub(crate) fn deletion(targets: &[(Option<&str>, Uuid)]) -> DeleteTopicsRequest {
    let topics = targets.iter().map(|&(name, topic_id)| DeleteTopicState {
        name: name.map(str::to_owned),
        topic_id,
        ..Default::default()
    });
    DeleteTopicsRequest { topics: topics.collect(), timeout_ms: 1000, ..Default::default() }
}

/// A request to raise the partition count of a topic.
pub(crate) fn growth(name: &str, count: i32, lists: Option<&[&[i32]]>) -> CreatePartitionsRequest {
    let assign = |ids: &&[i32]| CreatePartitionsAssignment {
        broker_ids: ids.to_vec(),
        ..Default::default()
    };
    let assignments = lists.map(|lists| lists.iter().map(assign).collect());
    let topic =
        CreatePartitionsTopic { name: name.into(), count, assignments, ..Default::default() };
    CreatePartitionsRequest { topics: vec![topic], timeout_ms: 1000, ..Default::default() }
}

/// A request to move partitions to these replicas, or to cancel their reassignments.
pub(crate) fn reassignment(
    name: &str,
    moves: &[(i32, Option<&[i32]>)],
) -> AlterPartitionReassignmentsRequest {
    let partitions = moves.iter().map(|&(partition_index, replicas)| ReassignablePartition {
        partition_index,
        replicas: replicas.map(<[i32]>::to_vec),
        ..Default::default()
    });
    let topic = ReassignableTopic {
        name: name.into(),
        partitions: partitions.collect(),
        ..Default::default()
    };
    AlterPartitionReassignmentsRequest { topics: vec![topic], ..Default::default() }
}

pub(crate) fn election(election_type: i8, topics: &[(&str, &[i32])]) -> ElectLeadersRequest {
    let topics = topics.iter().map(|&(name, partitions)| ElectLeadersTopic {
        topic: name.into(),
        partitions: partitions.to_vec(),
        ..Default::default()
    });
    ElectLeadersRequest {
        election_type,
        topic_partitions: Some(topics.collect()),
        ..Default::default()
    }
}

pub(crate) fn feature_update(upgrade_type: i8, levels: &[(&str, i16)]) -> UpdateFeaturesRequest {
    let updates = levels.iter().map(|&(name, max_version_level)| FeatureUpdateKey {
        feature: name.into(),
        max_version_level,
        upgrade_type,
        ..Default::default()
    });
    UpdateFeaturesRequest { feature_updates: updates.collect(), ..Default::default() }
}

/// Wraps a request frame as a Java broker does for an anonymous client.
pub(crate) fn envelope_of(request_data: Bytes) -> EnvelopeRequest {
    EnvelopeRequest {
        request_data,
        request_principal: Some(Bytes::from_static(b"\0\0\x05User\x0aANONYMOUS\0\0")),
        client_host_address: Bytes::from_static(&[127, 0, 0, 1]),
        ..Default::default()
    }
}

pub(crate) fn envelope<R: Request>(request: &R) -> EnvelopeRequest {
    envelope_of(request_frame(*R::VERSIONS.end(), request))
}

/// Sends a request inside an Envelope, and returns the embedded response.
pub(crate) fn forward<R: Request>(h: &mut Harness, version: i16, request: &R) -> R::Response {
    let response = h.call(&envelope_of(request_frame(version, request)));
    assert_eq!(response.error_code, 0, "{}", R::NAME);
    decode_response::<R>(version, response.response_data.unwrap())
}

/// The record types of each batch, such as `Topic Partition`.
pub(crate) fn take_types(h: &mut Harness) -> Vec<String> {
    let name = |record: &MetadataRecord| record.name().trim_end_matches("Record");
    let batches = h.take_batches();
    batches.iter().map(|batch| batch.iter().map(name).collect::<Vec<_>>().join(" ")).collect()
}
