//! What several RPCs share: the one partition, cluster ids, keys, leaders and endpoints.

use quorate_core::ids::{
    DirectoryId, Endpoint, Endpoints, Epoch, ListenerName, NodeId, Offset, ReplicaKey,
};
use quorate_core::message::{Changed, CurrentLeader, ErrorCode, Unreachable};
use quorate_wire::Uuid;
use quorate_wire::message::{Listener, NodeEndpoint};

/// The topic of the metadata log; its id is [`Uuid::METADATA_TOPIC`].
pub(crate) const TOPIC: &str = "__cluster_metadata";
/// Its only partition.
pub(crate) const PARTITION: i32 = 0;

/// The only element; none if there are none or several.
pub(crate) fn only<T>(elements: Vec<T>) -> Option<T> {
    <[T; 1]>::try_from(elements).ok().map(|[element]| element)
}

/// Takes the partition out of a message's topics, if they hold only that of the metadata log.
macro_rules! only_partition {
    ($topics:expr) => {
        $crate::common::only($topics)
            .filter(|topic| topic.topic_name == $crate::common::TOPIC)
            .and_then(|topic| $crate::common::only(topic.partitions))
            .filter(|partition| partition.partition_index == $crate::common::PARTITION)
    };
}

/// The reverse of `only_partition`. Each message has its own type for a topic.
macro_rules! topics {
    ($topic:ident, $partition:expr) => {
        vec![quorate_wire::message::$topic {
            topic_name: $crate::common::TOPIC.to_owned(),
            partitions: vec![$partition],
            ..Default::default()
        }]
    };
}

/// Defines `refusal` and `response_out` for a response that has only an error and its message.
macro_rules! change_responses {
    ($response:ident) => {
        pub(crate) fn refusal(error: quorate_core::message::ErrorCode) -> wire::$response {
            response_out(&Changed::refused(error, $crate::server::error_message(error)))
        }

        pub(crate) fn response_out(outcome: &Changed) -> wire::$response {
            let (error_code, error_message) = (outcome.error.0, outcome.message.clone());
            wire::$response { error_code, error_message, ..Default::default() }
        }
    };
}

pub(crate) use {change_responses, only_partition, topics};

/// Fails if a response has an error at its top level.
pub(crate) fn check_top_level(error_code: i16) -> Result<(), Unreachable> {
    if error_code == 0 { Ok(()) } else { Err(Unreachable::TopLevel(ErrorCode(error_code))) }
}

/// An absent cluster id fits any cluster.
pub(crate) fn check_cluster(theirs: Option<&str>, ours: &str) -> Result<(), ErrorCode> {
    match theirs {
        Some(theirs) if theirs != ours => Err(ErrorCode::INCONSISTENT_CLUSTER_ID),
        _ => Ok(()),
    }
}

/// Like [`check_cluster`], with Kafka's message for AddRaftVoter and RemoveRaftVoter.
pub(crate) fn check_cluster_of_change(theirs: Option<&str>, ours: &str) -> Result<(), Changed> {
    check_cluster(theirs, ours).map_err(|error| {
        // The limit keeps the message within the size of a string field.
        let theirs = theirs.unwrap_or_default();
        let message =
            format!("The given id \"{theirs:.1024}\" doesn't match the cluster id \"{ours}\"");
        Changed::refused(error, message)
    })
}

/// What came of a change of the voters. Older Kafkas say of a success that there was no error.
pub(crate) fn changed(error_code: i16, message: Option<String>) -> Changed {
    match ErrorCode(error_code) {
        ErrorCode::NONE => Changed::DONE,
        error => Changed { error, message },
    }
}

pub(crate) fn key_in(id: i32, directory: Uuid) -> ReplicaKey {
    ReplicaKey::new(NodeId(id), DirectoryId::from_bytes(directory.0))
}

/// A negative id means that nobody in particular is meant.
pub(crate) fn voter_in(id: i32, directory: Uuid) -> Option<ReplicaKey> {
    (id >= 0).then(|| key_in(id, directory))
}

pub(crate) fn voter_out(voter: Option<&ReplicaKey>) -> (i32, Uuid) {
    voter.map_or((-1, Uuid::ZERO), |voter| (voter.id.0, directory_out(voter)))
}

pub(crate) fn directory_out(key: &ReplicaKey) -> Uuid {
    key.directory.map_or(Uuid::ZERO, |directory| Uuid(*directory.as_bytes()))
}

/// Of two endpoints under one name the last counts.
pub(crate) fn endpoints_in(listeners: Vec<Listener>) -> Endpoints {
    listeners
        .into_iter()
        .map(|l| (ListenerName::new(&l.name), Endpoint::new(&l.host, l.port)))
        .collect()
}

pub(crate) fn endpoints_out(endpoints: &Endpoints) -> Vec<Listener> {
    endpoints
        .iter()
        .map(|(name, endpoint)| Listener {
            name: name.as_str().to_owned(),
            host: endpoint.host.to_string(),
            port: endpoint.port,
            ..Listener::default()
        })
        .collect()
}

pub(crate) fn leader_in(id: i32) -> Option<NodeId> {
    Some(NodeId(id)).filter(|id| id.is_replica())
}

pub(crate) fn leader_out(leader: Option<NodeId>) -> i32 {
    leader.map_or(-1, |leader| leader.0)
}

pub(crate) fn offset_in(offset: i64) -> Option<Offset> {
    (offset >= 0).then_some(Offset(offset))
}

/// The leader with its endpoint among those that came along.
pub(crate) fn current_in(leader_id: i32, epoch: i32, nodes: Vec<NodeEndpoint>) -> CurrentLeader {
    let leader = leader_in(leader_id);
    let endpoint = nodes
        .into_iter()
        .find(|node| Some(NodeId(node.node_id)) == leader)
        .map(|node| Endpoint::new(&node.host, node.port));
    CurrentLeader { epoch: Epoch(epoch), leader, endpoint }
}

/// For the versions that have node endpoints: the leader's, if both are known.
pub(crate) fn nodes_out(current: &CurrentLeader) -> Vec<NodeEndpoint> {
    let node =
        current.leader.zip(current.endpoint.as_ref()).map(|(leader, endpoint)| NodeEndpoint {
            node_id: leader.0,
            host: endpoint.host.to_string(),
            port: endpoint.port,
            ..NodeEndpoint::default()
        });
    node.into_iter().collect()
}
