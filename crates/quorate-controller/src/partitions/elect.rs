//! ElectLeaders: preferred and unclean elections that an operator requests (KIP-183, KIP-460).
//!
//! One request can cover the whole cluster, so it is handled in steps. Requests run one after
//! another, so that only one large response is being built.

use std::collections::BTreeMap;

use quorate_maintenance::leaders::Reason;
use quorate_metadata::{NO_LEADER, Partition, PartitionId};
use quorate_wire::message::{
    ElectLeadersRequest, ElectLeadersResponse, ElectLeadersTopic, PartitionElectionResult,
    ReplicaElectionResult,
};

use super::updater::{Target, Updater};
use crate::brokers::Brokers;
use crate::turn::Turn;
use crate::turn::audit::audit;
use crate::turn::error::{ApiError, MAX_MESSAGES, code};
use crate::turn::request::Responder;

/// Validates an ElectLeaders request and queues it.
pub(crate) fn elect_leaders(
    brokers: &mut Brokers,
    turn: &mut Turn<'_, '_>,
    responder: Responder<ElectLeadersRequest>,
) {
    let request = responder.request();
    if request.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
        return responder.respond_now(turn, Ok(ElectLeadersResponse::default()));
    }
    let election = match request.election_type {
        0 => Ok(Reason::Preferred),
        1 => Ok(Reason::Unclean),
        other => {
            Err(ApiError::new(code::INVALID_REQUEST, format!("Unknown election type {other}")))
        }
    };
    match responder.check_timeout(turn, request.timeout_ms).and(election) {
        Ok(election) => {
            let topics = request.topic_partitions.as_ref().map(Vec::len);
            let unclean = election == Reason::Unclean;
            audit!(turn, unclean, topics, "request to elect partition leaders");
            let progress = Progress { election, topics: Vec::new(), cursor: None, errors: 0 };
            brokers.queue_election(PendingElection { responder, progress });
        }
        Err(error) => responder.respond_now(turn, Err(error)),
    }
}

/// An ElectLeaders request and its results so far.
pub(crate) struct PendingElection {
    responder: Responder<ElectLeadersRequest>,
    progress: Progress,
}

struct Progress {
    election: Reason,
    /// The results of the topics visited so far. The last topic can be incomplete.
    topics: Vec<ReplicaElectionResult>,
    /// The last partition visited for a request that covers all partitions.
    cursor: Option<PartitionId>,
    errors: usize,
}

impl PendingElection {
    /// Handles the next partitions. Returns the request if more remain, and responds otherwise.
    pub(crate) fn step(mut self, brokers: &mut Brokers, turn: &mut Turn<'_, '_>) -> Option<Self> {
        let mut updater = Updater::new(turn, brokers.removals());
        let is_done = match &self.responder.request().topic_partitions {
            Some(topics) => self.progress.visit_listed(turn, &mut updater, topics),
            None => self.progress.visit_all(turn, &mut updater),
        };
        let records = updater.into_records();
        let result = brokers.append(turn, records);
        if result.is_ok() && !is_done {
            return Some(self);
        }
        let replica_election_results = self.progress.topics;
        let response = ElectLeadersResponse { replica_election_results, ..Default::default() };
        self.responder.respond(turn, result.map(|()| response));
        None
    }
}

impl Progress {
    /// Visits the next partitions of the cluster. Returns whether it has reached the end.
    fn visit_all(&mut self, turn: &Turn<'_, '_>, updater: &mut Updater<'_, '_, '_>) -> bool {
        let mut rest = turn.latest().partitions(self.cursor);
        for partition in rest.by_ref().take(turn.config().step_partitions.max(1)) {
            let id = partition.id();
            if self.cursor.replace(id).is_none_or(|last| last.topic != id.topic) {
                self.start_topic(turn.latest().topic(id.topic).map_or("", |topic| topic.name()));
            }
            match elect(updater, partition, self.election) {
                Outcome::NotNeeded => {}
                outcome => self.add_result(id.index, outcome),
            }
        }
        rest.next().is_none()
    }

    /// Visits the next entries of the request. Returns whether it has reached the end.
    fn visit_listed(
        &mut self,
        turn: &Turn<'_, '_>,
        updater: &mut Updater<'_, '_, '_>,
        requested: &[ElectLeadersTopic],
    ) -> bool {
        let mut outcomes = BTreeMap::new();
        let mut budget = turn.config().step_partitions.max(1);
        let current = self.topics.len().saturating_sub(1);
        for (position, entry) in requested.iter().enumerate().skip(current) {
            if position == self.topics.len() {
                self.start_topic(&entry.topic);
            }
            let topic = turn.latest().topic_by_name(&entry.topic);
            for &index in &entry.partitions[self.topics[position].partition_result.len()..] {
                let Some(rest) = budget.checked_sub(1) else { return false };
                budget = rest;
                let id = topic.map(|topic| PartitionId::new(topic.id(), index));
                let outcome = match id.map(|id| turn.latest().partition(id)) {
                    None => Outcome::UnknownTopic,
                    Some(None) => Outcome::UnknownPartition,
                    Some(Some(partition)) => *outcomes
                        .entry(partition.id())
                        .or_insert_with(|| elect(updater, partition, self.election)),
                };
                self.add_result(index, outcome);
            }
        }
        true
    }

    fn start_topic(&mut self, name: &str) {
        self.topics.push(ReplicaElectionResult { topic: name.to_owned(), ..Default::default() });
    }

    fn add_result(&mut self, partition_id: i32, outcome: Outcome) {
        let Some(results) = self.topics.last_mut() else { return };
        self.errors += usize::from(outcome != Outcome::Elected);
        let has_message = self.errors <= MAX_MESSAGES;
        let error = outcome.describe(if has_message { &results.topic } else { "" }, partition_id);
        results.partition_result.push(PartitionElectionResult {
            partition_id,
            error_code: error.code,
            error_message: error.message.filter(|_| has_message),
            ..Default::default()
        });
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Outcome {
    Elected,
    NotNeeded,
    NoPreferredLeader,
    NoEligibleLeader,
    UnknownTopic,
    UnknownPartition,
}

impl Outcome {
    fn describe(self, topic: &str, index: i32) -> ApiError {
        let unknown = |message| ApiError::new(code::UNKNOWN_TOPIC_OR_PARTITION, message);
        match self {
            Outcome::Elected => ApiError::bare(code::NONE),
            Outcome::NotNeeded => ApiError::new(
                code::ELECTION_NOT_NEEDED,
                "Leader election not needed for topic partition.",
            ),
            Outcome::NoPreferredLeader => ApiError::new(
                code::PREFERRED_LEADER_NOT_AVAILABLE,
                "The preferred leader was not available.",
            ),
            Outcome::NoEligibleLeader => ApiError::new(
                code::ELIGIBLE_LEADERS_NOT_AVAILABLE,
                "Eligible topic partition leaders are not available.",
            ),
            Outcome::UnknownTopic => unknown(format!("No such topic as {topic}")),
            Outcome::UnknownPartition => unknown(format!("No such partition as {topic}-{index}")),
        }
    }
}

fn elect(updater: &mut Updater<'_, '_, '_>, partition: Partition<'_>, election: Reason) -> Outcome {
    let leader = partition.leader();
    let (is_needed, failure) = match election {
        Reason::Preferred => {
            (partition.replicas().first() != Some(&leader), Outcome::NoPreferredLeader)
        }
        _ => (leader == NO_LEADER, Outcome::NoEligibleLeader),
    };
    if !is_needed {
        return Outcome::NotNeeded;
    }
    // Differs from Kafka, which also reports success if the record only changes other fields.
    match updater.change(partition, Target { election: Some(election), ..Target::default() }) {
        Some(record) if record.leader >= 0 && record.leader != leader => Outcome::Elected,
        _ => failure,
    }
}
