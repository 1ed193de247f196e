//! Admin requests for topics and partitions.

use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::{BROKERS, Generator};
use crate::oracle::View;
use crate::oracle::mask::uuid;
use crate::oracle::state::State;

impl Generator {
    pub(super) fn topic_request(&self, api: ApiKey, state: &State) -> Option<Value> {
        let indexes = || self.some(|| self.index());
        let or_all = |list| if self.chance(30) { Value::Null } else { list };
        let mut body = match api {
            CreateTopics | CreatePartitions => {
                let topics = self.some(|| match api {
                    CreateTopics => self.new_topic(),
                    _ => self.new_partitions(state),
                });
                let is_random = topics.list().iter().any(|it| it["assignments"].list().is_empty());
                json!({"topics": topics, "validateOnly": is_random || self.chance(10)})
            }
            DeleteTopics => {
                let topics = self.some(|| {
                    let (name, id) = (self.topic(state), self.topic(state));
                    let id = format!("@topic:{id}");
                    let by_id = self.chance(50);
                    let by_name = by_id == self.chance(10);
                    let id = if by_id { self.mostly(id, json!([uuid(1)])) } else { uuid(0).into() };
                    json!({"name": by_name.then_some(name), "topicId": id})
                });
                json!({"topics": topics, "topicNames": self.some(|| self.topic(state).into())})
            }
            ElectLeaders => {
                let topic = || json!({"topic": self.topic(state), "partitions": indexes()});
                let kind = self.mostly(self.below(2), json!([2, -1]));
                json!({"electionType": kind, "topicPartitions": or_all(self.some(topic))})
            }
            AlterPartitionReassignments => {
                let partition = || {
                    let replicas = self.chance(70).then(|| self.replicas(1 + self.below(3)));
                    json!({"partitionIndex": self.index(), "replicas": replicas})
                };
                let topics = self.distinct("name", || {
                    let partitions = self.distinct("partitionIndex", partition);
                    json!({"name": self.topic(state), "partitions": partitions})
                });
                json!({"allowReplicationFactorChange": self.chance(75), "topics": topics})
            }
            ListPartitionReassignments => {
                let topic = || json!({"name": self.topic(state), "partitionIndexes": indexes()});
                json!({"topics": or_all(self.some(topic))})
            }
            _ => return None,
        };
        body["timeoutMs"] = 60_000.into();
        Some(body)
    }

    pub(super) fn first_topics(&self) -> Value {
        let topics = ["t0", "t1"].map(|name| {
            let factor = self.pick(&[1, 2, 3, 3, 4]);
            let assignments =
                [0, 1].map(|it| json!({"partitionIndex": it, "brokerIds": self.brokers(factor)}));
            let mut configs = vec![
                json!({"name": "min.insync.replicas", "value": self.word("1|2|2|3")}),
                json!({"name": "unclean.leader.election.enable", "value": self.word("true|false")}),
            ];
            configs.retain(|_| self.chance(65));
            json!({
                "name": name, "numPartitions": -1, "replicationFactor": -1,
                "assignments": assignments, "configs": configs,
            })
        });
        json!({"topics": topics, "timeoutMs": 60_000, "validateOnly": false})
    }

    /// Makes a short array with distinct keys, except that an element is rarely repeated.
    pub(super) fn distinct(&self, key: &str, element: impl Fn() -> Value) -> Value {
        let mut kept: Vec<Value> = Vec::new();
        for element in self.some(element).list() {
            match kept.iter().find(|it| it[key] == element[key]) {
                None => kept.push(element.clone()),
                Some(earlier) if self.chance(5) => kept.push(earlier.clone()),
                Some(_) => {}
            }
        }
        kept.into()
    }

    /// Returns the name of a topic that probably exists.
    pub(super) fn topic(&self, state: &State) -> String {
        let existing = self.existing(state, "topic").filter(|_| self.chance(88));
        existing.map_or_else(|| self.topic_name(), |it| it["name"].text().to_owned())
    }

    fn topic_name(&self) -> String {
        match self.below(40) {
            0 => "x".repeat(self.pick(&[249, 250])),
            1..5 => self
                .word("|.|..|a b|é|__cluster_metadata|__consumer_offsets|_.cluster_metadata")
                .into(),
            5..12 => self.word("a.b|a_b").into(),
            _ => format!("t{}", self.below(12)),
        }
    }

    pub(super) fn index(&self) -> Value {
        self.mostly(self.below(2), json!([-1, 2, 99]))
    }

    fn brokers(&self, count: usize) -> Vec<i64> {
        let mut left = BROKERS.to_vec();
        (0..count.min(BROKERS.len())).map(|_| left.remove(self.below(left.len()))).collect()
    }

    fn replicas(&self, count: usize) -> Value {
        self.mostly(
            self.brokers(count),
            json!([[], [11, 11], [12, 99], [99, -1], [99, 12, 12], [13]]),
        )
    }

    fn new_topic(&self) -> Value {
        let configs = if self.chance(50) { json!([]) } else { self.some(|| self.config(2)) };
        let factor = 1 + self.below(3);
        let (count, factor, assignments) = if self.chance(20) {
            let count = self.mostly(self.pick(&[-1, 1, 3]), json!([0, -2, 10_001]));
            (count, self.pick(&[-2, -1, -1, 0, 1, 2, 3, 4, 5]).into(), Vec::new())
        } else {
            let assignments = (0..=self.below(3)).map(|index| {
                let index = self.mostly(index, json!([-1, 0, 5]));
                json!({"partitionIndex": index, "brokerIds": self.replicas(factor)})
            });
            (self.mostly(-1, json!([0, 1])), self.mostly(-1, json!([0, 1])), assignments.collect())
        };
        json!({
            "name": self.topic_name(), "numPartitions": count, "replicationFactor": factor,
            "assignments": assignments, "configs": configs,
        })
    }

    fn new_partitions(&self, state: &State) -> Value {
        let name = self.topic(state);
        let current = state.all(&format!("partition @topic:{name} "));
        let factor = current.first().map_or(1, |it| it["replicas"].list().len());
        let new = self.some(|| json!({"brokerIds": self.replicas(factor)}));
        let count = self.mostly(current.len() + new.list().len(), json!([-1, 0, 1, 9, 20_000]));
        json!({"name": name, "count": count, "assignments": self.chance(85).then_some(new)})
    }
}
