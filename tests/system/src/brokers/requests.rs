//! Admin requests that go straight to the active controller, and so need no JVM and no broker.

use anyhow::{Result, ensure};
use quorate_admin::block_on;
use quorate_metadata::{BROKER_RESOURCE, TOPIC_RESOURCE};
use quorate_testkit::client::is_retriable;
use quorate_testkit::{ProcessCluster, TIMEOUT};
use quorate_wire::message::{
    AlterPartitionReassignmentsRequest, CreatableReplicaAssignment, CreatableTopic,
    CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig, ReassignablePartition,
    ReassignableTopic,
};

const REQUEST_TIMEOUT_MS: i32 = 60_000;

/// Creates a topic whose partitions all have these replicas.
pub(crate) fn create_topic(
    cluster: &ProcessCluster,
    name: &str,
    partitions: i32,
    replicas: &[i32],
) -> Result<()> {
    let rotated = |partition: i32| {
        let mut broker_ids = replicas.to_vec();
        broker_ids.rotate_left(partition.unsigned_abs() as usize % replicas.len());
        broker_ids
    };
    create_assigned(cluster, name, (0..partitions).map(rotated))
}

/// Creates a topic with these replicas for each partition.
pub(crate) fn create_assigned(
    cluster: &ProcessCluster,
    name: &str,
    replicas: impl Iterator<Item = Vec<i32>>,
) -> Result<()> {
    let assignments = (0..).zip(replicas).map(|(partition_index, broker_ids)| {
        CreatableReplicaAssignment { partition_index, broker_ids, ..Default::default() }
    });
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: assignments.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    let response = block_on(cluster.admin().with_timeout(TIMEOUT).send_to_controller(&request))?;
    ensure!(
        response.topics.iter().all(|it| it.error_code == 0),
        "cannot create {name}: {response:?}"
    );
    Ok(())
}

pub(crate) fn delete_topic(cluster: &ProcessCluster, name: &str) -> Result<()> {
    let topics = vec![DeleteTopicState { name: Some(name.to_owned()), ..Default::default() }];
    let request =
        DeleteTopicsRequest { topics, timeout_ms: REQUEST_TIMEOUT_MS, ..Default::default() };
    let response = block_on(cluster.admin().with_timeout(TIMEOUT).send_to_controller(&request))?;
    ensure!(response.responses.iter().all(|topic| topic.error_code == 0), "{response:?}");
    Ok(())
}

/// Moves partition 0. Unlike Kafka's tool, it accepts a target that is not running.
pub(crate) fn reassign(cluster: &ProcessCluster, name: &str, replicas: &[i32]) -> Result<()> {
    let partitions =
        vec![ReassignablePartition { replicas: Some(replicas.to_vec()), ..Default::default() }];
    let topics =
        vec![ReassignableTopic { name: name.to_owned(), partitions, ..Default::default() }];
    let request = AlterPartitionReassignmentsRequest {
        topics,
        timeout_ms: REQUEST_TIMEOUT_MS,
        ..Default::default()
    };
    let response = block_on(cluster.admin().with_timeout(TIMEOUT).send_to_controller(&request))?;
    let results = response.responses.iter().flat_map(|topic| &topic.partitions);
    ensure!(response.error_code == 0 && results.map(|it| it.error_code).eq([0]), "{response:?}");
    Ok(())
}

pub(crate) fn configure_topic(
    cluster: &ProcessCluster,
    topic: &str,
    configs: &[(&str, &str)],
) -> Result<()> {
    configure(cluster, TOPIC_RESOURCE, topic, configs.iter().map(|&(key, it)| (key, Some(it))))
}

/// Sets a dynamic config of one broker, or deletes it.
pub(crate) fn configure_broker(
    cluster: &ProcessCluster,
    id: i32,
    key: &str,
    value: Option<&str>,
) -> Result<()> {
    configure(cluster, BROKER_RESOURCE, &id.to_string(), [(key, value)].into_iter())
}

fn configure<'a>(
    cluster: &ProcessCluster,
    resource_type: i8,
    name: &str,
    configs: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Result<()> {
    let configs = configs.map(|(key, value)| IncrementalAlterableConfig {
        name: key.to_owned(),
        config_operation: value.is_none().into(),
        value: value.map(str::to_owned),
        ..Default::default()
    });
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configs: configs.collect(),
        ..Default::default()
    }];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let admin = cluster.admin().with_timeout(TIMEOUT);
    let response = block_on(admin.send_to_controller_with(&request, |response| {
        response.responses.iter().any(|it| is_retriable(it.error_code))
    }))?;
    ensure!(response.responses.iter().map(|it| it.error_code).eq([0]), "{response:?}");
    Ok(())
}
