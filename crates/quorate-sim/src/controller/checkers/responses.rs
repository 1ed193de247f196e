//! A response reports only what is committed when it is sent, and only errors that a correct client
//! can get. Committed records survive by the Raft checkers, and their effect by the image checker.

use quorate_core::Offset;
use quorate_wire::Uuid;
use quorate_wire::message::{
    AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsResponseDirectory,
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, CreatableTopic, CreatableTopicResult,
    DeletableTopicResult, DescribeQuorumResponse, IncrementalAlterConfigsResource,
    ReassignableTopic, ReplicaElectionResult,
};

use crate::checkers::ensure;
use crate::controller::admin::UNCLEAN;
use crate::controller::model::{DEMOTED, MIN_ISR, Model, NO_LEADER, Partition, Timeline};
use crate::controller::plans::{STATE, THROTTLED};
use crate::controller::rpc::{Body, Response, code};

pub(crate) const NAME: &str = "committed-responses";

/// The committed states that a response can be based on.
pub(crate) struct Window<'a> {
    pub(crate) timeline: &'a Timeline,
    /// The end of what the node had applied when the request arrived.
    pub(crate) start: Offset,
    /// The end of the committed log.
    pub(crate) end: Offset,
    pub(crate) node_id: i32,
    /// The number of controllers.
    pub(crate) nodes: usize,
    /// The incarnations that are registering at the node. Each already excludes the others.
    pub(crate) registering: Vec<(i32, Uuid)>,
}

impl Window<'_> {
    pub(crate) fn check(&self, request: &Body, response: &Response) -> Result<(), String> {
        ensure(self.justifies(request, response), || {
            let Window { node_id, start, end, .. } = self;
            format!(
                "n{node_id} sends a response that fits no committed state from offset {start} to \
                 {end}: {request:?}, {response:?}"
            )
        })
    }

    fn any(&self, holds: impl FnMut(&Model) -> bool) -> bool {
        self.timeline.since(self.start).any(holds)
    }

    /// Whether something was false and later became true.
    fn becomes(&self, holds: impl Fn(&Model) -> bool) -> bool {
        self.timeline.since(self.start).skip_while(|model| holds(model)).any(&holds)
    }

    fn justifies(&self, request: &Body, response: &Response) -> bool {
        match (request, response) {
            (Body::Register(request), Response::Register(response)) => match response.error_code {
                code::NONE => self.any(|model| {
                    let found = model.registration(request.broker_id, response.broker_epoch);
                    found.is_some_and(|it| it.incarnation == request.incarnation_id)
                }),
                code::DUPLICATE_BROKER_REGISTRATION => self.any(|model| {
                    let found = model.brokers.get(&request.broker_id);
                    found.is_some_and(|it| it.incarnation != request.incarnation_id)
                        || self.is_being_replaced(request.broker_id, request.incarnation_id)
                }),
                error => is_retriable(error),
            },
            (Body::Heartbeat(request), Response::Heartbeat(response)) => {
                match response.error_code {
                    code::NONE => self.heartbeat(request, response),
                    error => self.rejects(error, request.broker_id, request.broker_epoch),
                }
            }
            (Body::AlterPartition(request), Response::AlterPartition(response)) => {
                match response.error_code {
                    code::NONE => self.alter_partition(request, response),
                    error => self.rejects(error, request.broker_id, request.broker_epoch),
                }
            }
            (Body::ProducerIds(request), Response::ProducerIds(response)) => {
                let start = response.producer_id_start;
                match response.error_code {
                    code::NONE => self.becomes(|model| model.next_producer_id > start),
                    error => self.rejects(error, request.broker_id, request.broker_epoch),
                }
            }
            (Body::CreateTopics(request), Response::CreateTopics(response)) => {
                request.topics.iter().all(|topic| {
                    let result = response.topics.iter().find(|result| result.name == topic.name);
                    result.is_some_and(|result| self.create_topic(topic, result))
                })
            }
            (_, Response::DeleteTopics(response)) => {
                matches!(&response.responses[..], [result] if self.delete_topic(result))
            }
            (Body::Reassign(request), Response::Reassign(response)) => {
                self.reassign(&request.topics[0], response.responses[0].partitions[0].error_code)
            }
            (Body::AlterConfigs(request), Response::AlterConfigs(response)) => {
                let (resource, error) = (&request.resources[0], response.responses[0].error_code);
                match resource.configs[0].name.as_str() {
                    DEMOTED => self.demote(resource, error),
                    MIN_ISR => self.set_min_isr(resource, error),
                    _ => self.change_plan(resource, error),
                }
            }
            (Body::UpdateFeatures(request), Response::UpdateFeatures(response)) => {
                let enables = request.feature_updates[0].max_version_level > 0;
                match response.error_code {
                    code::NONE => self.any(|model| model.has_elr == enables),
                    // A voter has not registered.
                    code::INVALID_UPDATE_VERSION => {
                        self.any(|model| model.controllers.len() < self.nodes)
                    }
                    error => is_retriable(error),
                }
            }
            (Body::ElectLeaders(request), Response::ElectLeaders(response)) => {
                match response.error_code {
                    code::NONE if request.election_type == UNCLEAN => {
                        response.replica_election_results.iter().all(|it| self.force_election(it))
                    }
                    code::NONE => response.replica_election_results.iter().all(|it| self.elect(it)),
                    error => is_retriable(error),
                }
            }
            (Body::AssignDirectories(request), Response::AssignDirectories(response)) => {
                match response.error_code {
                    code::NONE => {
                        response.directories.iter().all(|it| self.assign(request.broker_id, it))
                    }
                    error => self.rejects(error, request.broker_id, request.broker_epoch),
                }
            }
            (_, Response::DescribeQuorum(response)) => self.describe_quorum(response),
            (Body::RegisterController(request), Response::RegisterController(response)) => {
                let (id, incarnation) = (request.controller_id, request.incarnation_id);
                match response.error_code {
                    code::NONE => self.any(|it| it.controllers.get(&id) == Some(&incarnation)),
                    error => is_retriable(error),
                }
            }
            (_, Response::EnvelopeError(error)) => is_retriable(*error),
            _ => false,
        }
    }

    fn is_being_replaced(&self, broker: i32, incarnation: Uuid) -> bool {
        self.registering.iter().any(|(id, other)| *id == broker && *other != incarnation)
    }

    fn rejects(&self, error: i16, broker: i32, epoch: i64) -> bool {
        match error {
            code::STALE_BROKER_EPOCH => self.any(|model| {
                let found = model.registration(broker, epoch);
                found.is_none_or(|it| self.is_being_replaced(broker, it.incarnation))
            }),
            error => is_retriable(error),
        }
    }

    fn heartbeat(
        &self,
        request: &BrokerHeartbeatRequest,
        response: &BrokerHeartbeatResponse,
    ) -> bool {
        self.any(|model| {
            model.registration(request.broker_id, request.broker_epoch).is_some_and(|broker| {
                broker.is_fenced == response.is_fenced
                    && (broker.is_fenced || !response.should_shut_down)
                    && (request.current_metadata_offset >= broker.offset.0
                        || !response.is_caught_up)
            })
        })
    }

    fn alter_partition(
        &self,
        request: &AlterPartitionRequest,
        response: &AlterPartitionResponse,
    ) -> bool {
        let mut changes = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|change| ((topic.topic_id, change.partition_index), change))
        });
        changes.all(|(key, change)| {
            let topics = response.topics.iter().filter(|topic| topic.topic_id == key.0);
            let mut results = topics.flat_map(|topic| &topic.partitions);
            let Some(result) = results.find(|it| it.partition_index == key.1) else { return false };
            let was = |holds: &dyn Fn(&Partition) -> bool| {
                self.any(|model| model.partitions.get(&key).is_some_and(|state| holds(state)))
            };
            let members = change.new_isr_with_epochs.iter().map(|member| &member.broker_id);
            match result.error_code {
                code::NONE => {
                    result.partition_epoch == change.partition_epoch + 1
                        && was(&|it| {
                            // The change can complete a reassignment, which removes replicas.
                            let proposed = members.clone().chain(&change.new_isr);
                            proposed.filter(|id| it.replicas.contains(id)).eq(&result.isr)
                                && (it.leader, it.leader_epoch)
                                    == (request.broker_id, result.leader_epoch)
                                && (it.epoch, &it.isr) == (result.partition_epoch, &result.isr)
                        })
                }
                code::UNKNOWN_TOPIC_ID => self.any(|model| !model.topics.contains_key(&key.0)),
                code::NEW_LEADER_ELECTED => was(&|it| {
                    it.epoch == change.partition_epoch + 1 && it.leader != request.broker_id
                }),
                code::FENCED_LEADER_EPOCH => was(&|it| it.leader_epoch > change.leader_epoch),
                code::INVALID_UPDATE_VERSION => was(&|it| it.epoch > change.partition_epoch),
                // Kafka's leader takes this to mean that no earlier attempt has succeeded.
                code::INELIGIBLE_REPLICA => was(&|it| it.epoch == change.partition_epoch),
                error => is_retriable(error),
            }
        })
    }

    fn reassign(&self, topic: &ReassignableTopic, error: i16) -> bool {
        let entry = &topic.partitions[0];
        self.any(|model| {
            match (error, model.partition(&topic.name, entry.partition_index), &entry.replicas) {
                (code::UNKNOWN_TOPIC_OR_PARTITION, None, _) => true,
                (code::NONE, Some(it), Some(target)) => {
                    it.replicas_without(&it.removing) == *target
                }
                (code::NONE | code::NO_REASSIGNMENT_IN_PROGRESS, Some(it), None) => {
                    !it.is_reassigning()
                }
                (code::INVALID_REPLICA_ASSIGNMENT, _, Some(target)) => {
                    target.iter().any(|id| !model.brokers.contains_key(id))
                }
                (code::INVALID_REPLICA_ASSIGNMENT, Some(it), None) => {
                    it.isr.iter().all(|id| it.adding.contains(id))
                }
                _ => is_retriable(error),
            }
        })
    }

    fn elect(&self, results: &ReplicaElectionResult) -> bool {
        results.partition_result.iter().all(|result| {
            let models = self.timeline.since(self.start);
            let mut states =
                models.filter_map(|it| it.partition(&results.topic, result.partition_id));
            let Some(old) = states.find(|it| it.leader != it.replicas[0]) else { return false };
            match result.error_code {
                code::NONE => states.any(|new| new.leader != old.leader),
                error => error == code::PREFERRED_LEADER_NOT_AVAILABLE,
            }
        })
    }

    fn force_election(&self, results: &ReplicaElectionResult) -> bool {
        results.partition_result.iter().all(|result| {
            self.any(|model| {
                match (result.error_code, model.partition(&results.topic, result.partition_id)) {
                    (code::NONE | code::ELECTION_NOT_NEEDED, Some(it)) => it.leader != NO_LEADER,
                    (error, state) => error == code::UNKNOWN_TOPIC_OR_PARTITION && state.is_none(),
                }
            })
        })
    }

    fn demote(&self, resource: &IncrementalAlterConfigsResource, error: i16) -> bool {
        let id = resource.resource_name.parse().expect("a broker id");
        self.any(|model| match error {
            code::NONE => model.demoted.contains(&id) == resource.configs[0].value.is_some(),
            code::INVALID_CONFIG | code::BROKER_ID_NOT_REGISTERED => {
                !model.brokers.contains_key(&id)
            }
            error => is_retriable(error),
        })
    }

    fn change_plan(&self, resource: &IncrementalAlterConfigsResource, error: i16) -> bool {
        let (key, value) = (resource.configs[0].name.as_str(), resource.configs[0].value.as_ref());
        self.any(|model| {
            let is_cancelled = model.plan_configs.get(STATE).is_some_and(|it| it == "cancelled");
            let topic = model.topic_id(&resource.resource_name).map(|id| &model.topics[&id]);
            match error {
                code::NONE if key == THROTTLED => topic.is_some_and(|it| it.throttled.is_none()),
                code::NONE => {
                    model.plan_configs.get(key) == value || (value.is_none() && is_cancelled)
                }
                code::INVALID_CONFIG => {
                    is_cancelled || model.plan_configs.is_empty() == (key == STATE)
                }
                code::UNKNOWN_TOPIC_OR_PARTITION => topic.is_none(),
                error => is_retriable(error),
            }
        })
    }

    fn set_min_isr(&self, resource: &IncrementalAlterConfigsResource, error: i16) -> bool {
        let value = resource.configs[0].value.as_ref().and_then(|value| value.parse().ok());
        self.any(|model| {
            let found = match resource.resource_name.as_str() {
                "" => Some(Some(model.default_min_isr)),
                name => model.topic_id(name).map(|id| model.topics[&id].min_isr),
            };
            match error {
                code::NONE => found == Some(value),
                code::UNKNOWN_TOPIC_OR_PARTITION => found.is_none(),
                error => is_retriable(error),
            }
        })
    }

    fn assign(&self, broker: i32, directory: &AssignReplicasToDirsResponseDirectory) -> bool {
        let (topic, result) = (&directory.topics[0], &directory.topics[0].partitions[0]);
        // The assignment's record can complete a reassignment that removes this replica. All added
        // replicas that it does not also remove were then in sync already.
        let key = (topic.topic_id, result.partition_index);
        let states = || self.timeline.since(self.start).filter_map(|it| it.partitions.get(&key));
        let is_removed = states().zip(states().skip(1)).any(|(old, new)| {
            old.removing.contains(&broker)
                && old.adding.iter().all(|id| old.isr.contains(id) || old.removing.contains(id))
                && !new.replicas.contains(&broker)
        });
        if result.error_code == code::NONE && is_removed {
            return true;
        }
        self.any(|model| {
            match (
                result.error_code,
                model.partitions.get(&(topic.topic_id, result.partition_index)),
            ) {
                (code::NONE, Some(it)) => it.directory(broker) == Some(directory.id),
                (code::NOT_LEADER_OR_FOLLOWER, Some(it)) => !it.replicas.contains(&broker),
                (error, state) => error == code::UNKNOWN_TOPIC_ID && state.is_none(),
            }
        })
    }

    fn create_topic(&self, topic: &CreatableTopic, result: &CreatableTopicResult) -> bool {
        let assigned = topic.assignments.last().map(|last| last.partition_index);
        let last_index = assigned.unwrap_or(topic.num_partitions - 1);
        match result.error_code {
            code::NONE => self.becomes(|model| {
                model.topic_id(&topic.name).is_some_and(|id| {
                    [id, Uuid::ZERO].contains(&result.topic_id)
                        && model.partitions.contains_key(&(id, last_index))
                })
            }),
            code::TOPIC_ALREADY_EXISTS => self.any(|model| model.topic_id(&topic.name).is_some()),
            // Too few brokers are registered or active.
            code::INVALID_REPLICATION_FACTOR => assigned.is_none(),
            code::INVALID_REPLICA_ASSIGNMENT => assigned.is_some(),
            error => is_retriable(error),
        }
    }

    fn delete_topic(&self, result: &DeletableTopicResult) -> bool {
        let is_absent = |model: &Model| match (result.topic_id, &result.name) {
            (Uuid::ZERO, Some(name)) => model.topic_id(name).is_none(),
            (id, _) => !model.topics.contains_key(&id),
        };
        match result.error_code {
            code::NONE => self.becomes(is_absent),
            code::UNKNOWN_TOPIC_OR_PARTITION | code::UNKNOWN_TOPIC_ID => self.any(is_absent),
            error => is_retriable(error),
        }
    }

    fn describe_quorum(&self, response: &DescribeQuorumResponse) -> bool {
        match response.topics.first().and_then(|topic| topic.partitions.first()) {
            Some(quorum) if quorum.error_code == code::NONE => {
                quorum.leader_id == self.node_id && quorum.high_watermark <= self.end.0
            }
            Some(quorum) => quorum.error_code == code::NOT_LEADER_OR_FOLLOWER,
            None => is_retriable(response.error_code),
        }
    }
}

fn is_retriable(error: i16) -> bool {
    matches!(error, code::NOT_CONTROLLER | code::REQUEST_TIMED_OUT)
}
