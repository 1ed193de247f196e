//! The requests that brokers and controllers send, and feature updates.

use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::{BROKERS, Generator};
use crate::oracle::call::Call;
use crate::oracle::mask::uuid;
use crate::oracle::state::State;
use crate::oracle::{CLUSTER_ID, NEWEST, OLDEST, View};

const FEATURES: [(&str, i64, i64); 7] = [
    ("metadata.version", OLDEST, NEWEST),
    ("kraft.version", 0, 1),
    ("eligible.leader.replicas.version", 0, 1),
    ("group.version", 0, 1),
    ("streams.version", 0, 1),
    ("share.version", 0, 2),
    ("transaction.version", 0, 2),
];

fn features() -> Value {
    let range = |(name, min, max)| json!({"name": name, "minSupportedVersion": min, "maxSupportedVersion": max});
    FEATURES.into_iter().map(range).collect()
}

fn listener(name: &str, protocol: i16) -> Value {
    json!({"name": name, "host": "127.0.0.1", "port": "@port", "securityProtocol": protocol})
}

/// Brokers have one to three directories.
fn directories(broker: i64) -> Vec<String> {
    (0..=broker.rem_euclid(3)).map(|index| format!("@dir:{broker}.{index}")).collect()
}

pub(in crate::oracle) fn registration(id: i64) -> Call {
    let body = json!({
        "brokerId": id, "clusterId": CLUSTER_ID, "incarnationId": uuid(500), "rack": null,
        "listeners": [listener("PLAINTEXT", 0)], "features": features(),
        "isMigratingZkBroker": false, "logDirs": directories(id), "previousBrokerEpoch": -1,
    });
    Call::new(BrokerRegistration, body)
}

pub(in crate::oracle) fn heartbeat(id: i64) -> Call {
    let body = json!({
        "brokerId": id, "brokerEpoch": format!("@epoch:{id}"), "currentMetadataOffset": i32::MAX,
        "wantFence": false, "wantShutDown": false, "cordonedLogDirs": [],
    });
    Call::new(BrokerHeartbeat, body)
}

pub(in crate::oracle) fn controller_registration() -> Call {
    let body = json!({
        "controllerId": 2, "incarnationId": uuid(500), "zkMigrationReady": false,
        "listeners": [listener("CONTROLLER", 0)], "features": features(),
    });
    Call::new(ControllerRegistration, body)
}

/// Raises a feature or, with level 0, disables it.
pub(in crate::oracle) fn feature_update(name: &str, level: i64) -> Call {
    let kind = if level == 0 { 2 } else { 1 };
    let update = json!({"feature": name, "maxVersionLevel": level, "upgradeType": kind});
    let body = json!({"timeoutMs": 60_000, "featureUpdates": [update], "validateOnly": false});
    Call::new(UpdateFeatures, body)
}

impl Generator {
    pub(super) fn broker_request(&self, api: ApiKey, version: i16, state: &State) -> Option<Value> {
        let id = self.broker().int();
        Some(match api {
            BrokerRegistration => {
                let missing = BROKERS.into_iter().find(|&id| state.broker(id).is_null());
                self.broker_registration(missing.unwrap_or(id))
            }
            ControllerRegistration => self.vary_registration(controller_registration().body),
            BrokerHeartbeat => self.heartbeat(id, state),
            UnregisterBroker => {
                let stopping =
                    BROKERS.into_iter().find(|&id| state.broker(id)["hasStopped"] == true);
                json!({"brokerId": stopping.unwrap_or(id)})
            }
            UnregisterController => json!({"controllerId": self.pick(&[2, 2, 3, -1])}),
            AllocateProducerIds => json!({"brokerId": id, "brokerEpoch": self.epoch(id)}),
            AlterPartition => self.alter_partition(state),
            AssignReplicasToDirs => {
                let topic = || {
                    let partitions =
                        self.distinct("partitionIndex", || json!({"partitionIndex": self.index()}));
                    let topic = format!("@topic:{}", self.topic(state));
                    json!({"topicId": topic, "partitions": partitions})
                };
                let directory =
                    json!({"id": self.directory(id), "topics": self.distinct("topicId", topic)});
                let directories = self.mostly(vec![directory], json!([[]]));
                json!({"brokerId": id, "brokerEpoch": self.epoch(id), "directories": directories})
            }
            UpdateFeatures => {
                let only_validates = version > 0 && self.chance(40);
                let updates = self.some(|| self.feature(only_validates));
                json!({
                    "timeoutMs": 60_000, "featureUpdates": updates, "validateOnly": only_validates,
                })
            }
            _ => return None,
        })
    }

    fn epoch(&self, broker: i64) -> Value {
        self.mostly(format!("@epoch:{broker}"), json!([-1, 0, i64::MAX]))
    }

    fn directory(&self, broker: i64) -> Value {
        self.mostly(self.pick(&directories(broker)), json!([uuid(0), uuid(1), uuid(2), uuid(777)]))
    }

    fn broker_registration(&self, id: i64) -> Value {
        let mut body = self.vary_registration(registration(if id == 99 { 11 } else { id }).body);
        body["clusterId"] = self.mostly(CLUSTER_ID, json!(["", "other"]));
        body["rack"] = json!(self.chance(60).then(|| self.word("a|b|")));
        body["isMigratingZkBroker"] = self.chance(3).into();
        body["previousBrokerEpoch"] = self.epoch(id);
        let odd = json!([[], [uuid(1)], [uuid(777), uuid(777)], directories(12)]);
        body["logDirs"] = self.mostly(body["logDirs"].take(), odd);
        body
    }

    fn vary_registration(&self, mut body: Value) -> Value {
        body["incarnationId"] = uuid(self.pick(&[500, 500, 501, 0])).into();
        let feature = self.below(FEATURES.len());
        match self.below(100) {
            0..6 => body["features"][feature]["name"] = "unknown.version".into(),
            6..12 => {
                body["features"][feature]["maxSupportedVersion"] =
                    self.pick(&[0, 1, self.level]).into()
            }
            12..15 => body["features"][feature]["minSupportedVersion"] = 1.into(),
            15..17 => body["features"] = json!([]),
            17..19 => body["listeners"] = json!([]),
            19..25 => {
                body["listeners"] = json!([listener("SSL", 1), listener("a", 3), listener("B", 2)])
            }
            _ => {}
        }
        body
    }

    fn heartbeat(&self, id: i64, state: &State) -> Value {
        let mut body = heartbeat(id).body;
        body["brokerEpoch"] = self.epoch(id);
        body["currentMetadataOffset"] = self.mostly(i32::MAX, json!([-1, "@offset"]));
        body["cordonedLogDirs"] = self.mostly(json!([]), json!([null, [self.directory(id)]]));
        let is_stopping =
            ["inControlledShutdown", "hasStopped"].iter().any(|it| state.broker(id)[it] == true);
        body["wantShutDown"] = self.chance(if is_stopping { 97 } else { 7 }).into();
        body["wantFence"] = self.chance(if is_stopping { 3 } else { 30 }).into();
        if self.chance(if state.broker(id)["logDirs"].list().len() > 1 { 10 } else { 1 }) {
            body["offlineLogDirs"] = json!([self.directory(id)]);
        }
        body
    }

    fn alter_partition(&self, state: &State) -> Value {
        let first = self.existing(state, "partition").unwrap_or(&Value::Null);
        let leader = first["leader"].int();
        let sender = if leader > 0 && self.chance(95) { leader } else { self.broker().int() };
        let other = self.existing(state, "partition").filter(|_| self.chance(15));
        let topics = [first].into_iter().chain(other).map(|it| {
            let mut isr: Vec<_> = it["replicas"].list().iter().map(View::int).collect();
            isr.retain(|&id| {
                id == sender
                    || self.chance(if state.broker(id)["fenced"] == false { 70 } else { 10 })
            });
            if self.chance(20) {
                isr.reverse();
            }
            let isr = self.mostly(isr, json!([[], [sender, sender], [sender, 99], [12]]));
            let members = isr
                .list()
                .iter()
                .map(|id| json!({"brokerId": id, "brokerEpoch": self.epoch(id.int())}));
            let near = |epoch: i64| self.mostly(epoch, json!([epoch - 1, epoch + 1]));
            let partition = json!({
                "partitionIndex": self.mostly(it["partitionId"].int(), json!([-1, 99])),
                "leaderEpoch": near(it["leaderEpoch"].int()),
                "partitionEpoch": near(it["partitionEpoch"].int()),
                "newIsr": isr, "newIsrWithEpochs": Value::from_iter(members),
                "leaderRecoveryState": self.mostly(0, json!([1])),
            });
            let topic = it["topicId"].as_str().unwrap_or("@topic:none");
            let topic = self.mostly(topic, json!([uuid(0), uuid(999)]));
            json!({"topicId": topic, "partitions": [partition]})
        });
        let topics = self.mostly(Value::from_iter(topics), json!([[]]));
        json!({"brokerId": sender, "brokerEpoch": self.epoch(sender), "topics": topics})
    }

    /// An upgrade that cannot be undone is only validated.
    fn feature(&self, only_validates: bool) -> Value {
        let (name, ..) = self.pick(&FEATURES[..self.pick(&[3, FEATURES.len()])]);
        let level = match name {
            "metadata.version" if only_validates => self.level + self.pick(&[-9, -2, -1, 0, 1, 5]),
            "metadata.version" => self.level - self.pick(&[0, 1, 1, 2, 6]),
            "kraft.version" if !only_validates => self.configuration.is_dynamic(self.level).into(),
            _ => self.pick(&[0, 0, 1, 1, 1, 2]),
        };
        json!({
            "feature": self.mostly(name, json!(["", "unknown.version"])),
            "maxVersionLevel": self.mostly(level, json!([-1, 0, 99])),
            "allowDowngrade": self.chance(40),
            "upgradeType": self.mostly(self.pick(&[1, 1, 1, 2, 3]), json!([0, 4])),
        })
    }
}
