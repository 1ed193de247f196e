//! The metadata that a sequence has created, replayed from masked records. The generator uses it to
//! make valid requests. It shares no code with the controller under test.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::View;

/// Returns the name of the entity that a record changes, starting with its kind.
pub(super) fn entity(record: &Value) -> String {
    let (kind, fields): (&str, &[&str]) = match record["type"].text() {
        "Topic" | "RemoveTopic" => ("topic", &["topicId"]),
        "Partition" | "PartitionChange" => ("partition", &["topicId", "partitionId"]),
        "RegisterBroker" | "UnregisterBroker" | "BrokerRegistrationChange" => {
            ("broker", &["brokerId"])
        }
        "RegisterController" | "UnregisterController" => ("controller", &["controllerId"]),
        "Config" => ("config", &["resourceType", "resourceName", "name"]),
        "ClientQuota" => ("quota", &["entity", "key"]),
        "FeatureLevel" => ("feature", &["name"]),
        "AccessControlEntry" | "RemoveAccessControlEntry" => ("acl", &["id"]),
        "UserScramCredential" | "RemoveUserScramCredential" => ("scram", &["name", "mechanism"]),
        "DelegationToken" | "RemoveDelegationToken" => ("token", &["tokenId"]),
        "ClearElr" => ("elr", &["topicName"]),
        other => (other, &[]),
    };
    fields.iter().fold(kind.to_owned(), |name, field| match &record[field] {
        Value::String(text) => format!("{name} {text}"),
        other => format!("{name} {other}"),
    })
}

/// The current record of each entity.
#[derive(Default)]
pub(super) struct State {
    entities: BTreeMap<String, Value>,
    /// The `min.insync.replicas` of the properties file.
    pub static_min_isr: usize,
    /// The registered brokers that have led a partition of several replicas as its only ISR member.
    pub lone_leaders: BTreeSet<i64>,
}

impl State {
    /// Returns null for an unknown entity.
    pub(super) fn get(&self, entity: &str) -> &Value {
        self.entities.get(entity).unwrap_or(&Value::Null)
    }

    pub(super) fn broker(&self, id: i64) -> &Value {
        self.get(&format!("broker {id}"))
    }

    /// Returns the entities whose name starts with `prefix`.
    pub(super) fn all(&self, prefix: &str) -> Vec<&Value> {
        let from = self.entities.range(prefix.to_owned()..);
        from.take_while(|(name, _)| name.starts_with(prefix)).map(|(_, it)| it).collect()
    }

    /// Describes the first entity that differs between Java's metadata and Quorate's.
    pub(super) fn difference(&self, quorate: &State) -> Option<String> {
        const NOT_METADATA: [&str; 5] =
            ["type", "version", "isCatchingUp", "hasReported", "hasStopped"];
        let fields = |state: &State, name: &str| {
            let mut fields = state.get(name).as_object().cloned()?;
            fields.retain(|key, value| !NOT_METADATA.contains(&key.as_str()) && !value.is_null());
            if name == "controller 1" {
                // Each side registers itself, with a random id and its features in its own order.
                fields.remove("incarnationId");
                fields.get_mut("features")?.as_array_mut()?.sort_by_key(Value::to_string);
            }
            Some(fields)
        };
        let mut names =
            self.entities.keys().chain(quorate.entities.keys()).filter(|name| *name != "NoOp");
        let name = names.find(|name| fields(self, name) != fields(quorate, name))?;
        Some(format!(
            "  {name}\n    Java:    {}\n    Quorate: {}",
            self.get(name),
            quorate.get(name)
        ))
    }

    /// Notes the effects of a heartbeat for which there is no record. Call it before applying those
    /// that have one.
    pub(super) fn on_heartbeat(&mut self, id: i64, response: &Value) {
        self.entities.entry(format!("broker {id}")).and_modify(|it| {
            it["hasReported"] = true.into();
            it["hasStopped"] =
                (it["hasStopped"] == true || response["shouldShutDown"] == true).into();
        });
    }

    /// Whether a new ISR adds a replica to a partition that is being reassigned below its minimum.
    pub(super) fn joins_below_min_isr(&self, partition: &Value, isr: &Value) -> bool {
        let topic = partition["topicId"].text().trim_start_matches("@topic:");
        let config = |scope: &str| {
            self.get(&format!("config {scope} min.insync.replicas"))["value"]
                .text()
                .trim()
                .parse()
                .ok()
        };
        let scopes = [&*format!("2 {topic}"), "4 1", "4 "].map(config);
        let min_isr = scopes.into_iter().flatten().next().unwrap_or(self.static_min_isr);
        let before = partition["isr"].list();
        ["addingReplicas", "removingReplicas"].iter().any(|it| !partition[it].list().is_empty())
            && before.len() < min_isr.min(partition["replicas"].list().len())
            && isr.list().iter().any(|id| !before.contains(id))
    }

    pub(super) fn apply(&mut self, record: &Value) {
        self.change(record);
        if record["type"] == "UnregisterBroker" {
            self.lone_leaders.remove(&record["brokerId"].int());
        }
        let changed = self.get(&entity(record));
        if let [only] = changed["isr"].list()
            && *only == changed["leader"]
            && changed["replicas"].list().len() > 1
        {
            self.lone_leaders.insert(only.int());
        }
    }

    fn change(&mut self, record: &Value) {
        let (name, kind) = (entity(record), record["type"].text());
        if kind == "PartitionChange" && self.joins_below_min_isr(self.get(&name), &record["isr"]) {
            self.entities.entry(name.clone()).and_modify(|it| it["isCatchingUp"] = true.into());
        }
        let is_removal = kind.starts_with("Remove")
            || kind.starts_with("Unregister")
            || record["remove"] == true
            || record["featureLevel"] == 0
            || record.get("value").is_some_and(Value::is_null);
        if kind == "RemoveTopic" {
            let configs = format!("config 2 {} ", self.get(&name)["name"].text());
            self.entities.retain(|name, it| {
                it["topicId"] != record["topicId"] && !name.starts_with(&configs)
            });
        } else if kind == "ClearElr" {
            let topic = record["topicName"].text();
            let prefix = format!("partition @topic:{topic} ");
            let prefix = if topic.is_empty() { "partition" } else { &prefix };
            for (_, partition) in
                self.entities.iter_mut().filter(|(name, _)| name.starts_with(prefix))
            {
                partition["eligibleLeaderReplicas"] = Value::Null;
                partition["lastKnownElr"] = Value::Null;
            }
        } else if is_removal {
            self.entities.remove(&name);
        } else if !kind.ends_with("Change") {
            let (old, mut new) = (self.get(&name), record.clone());
            if old["hasStopped"] == true && old["incarnationId"] == new["incarnationId"] {
                new["hasStopped"] = true.into();
            }
            self.entities.insert(name, new);
        } else if let Some(current) = self.entities.get_mut(&name) {
            for (key, value) in record.as_object().into_iter().flatten() {
                current[key] = match key.as_str() {
                    "fenced" | "inControlledShutdown" => (value == 1).into(),
                    _ => value.clone(),
                };
            }
            current.get_mut("hasReported").map(Value::take);
            for (field, epoch) in [("partitionId", "partitionEpoch"), ("leader", "leaderEpoch")] {
                if record.get(field).is_some() {
                    current[epoch] = (current[epoch].int() + 1).into();
                }
            }
        }
    }
}
